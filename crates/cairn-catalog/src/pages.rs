//! Reads a listing page by page.

use crate::Page;

/// The pages of a listing that continues after its last entry. Nothing is read ahead.
pub struct Pages<T, Cursor, Fetch> {
    fetch: Fetch,
    cursor_of: fn(&T) -> Cursor,
    after: Option<Cursor>,
    is_finished: bool,
}

impl<T, Cursor: Clone, Fetch> Pages<T, Cursor, Fetch> {
    /// `cursor_of` gives the position of an entry. `fetch` reads the page after a position, or the first page for `None`.
    pub fn new<Fetched>(cursor_of: fn(&T) -> Cursor, fetch: Fetch) -> Self
    where
        Fetch: FnMut(Option<Cursor>) -> Fetched,
    {
        Self { fetch, cursor_of, after: None, is_finished: false }
    }

    /// The entries of the next page, or `None` after the last page. After an error, another call reads the same page again.
    pub async fn next_page<Fetched, E>(&mut self) -> Result<Option<Vec<T>>, E>
    where
        Fetch: FnMut(Option<Cursor>) -> Fetched,
        Fetched: Future<Output = Result<Page<T>, E>>,
    {
        if self.is_finished {
            return Ok(None);
        }
        let page = (self.fetch)(self.after.clone()).await?;
        self.after = page.next_after().map(self.cursor_of);
        self.is_finished = self.after.is_none();
        Ok(Some(page.entries))
    }

    /// The entries of all remaining pages.
    pub async fn all<Fetched, E>(mut self) -> Result<Vec<T>, E>
    where
        Fetch: FnMut(Option<Cursor>) -> Fetched,
        Fetched: Future<Output = Result<Page<T>, E>>,
    {
        let mut all = Vec::new();
        while let Some(entries) = self.next_page().await? {
            all.extend(entries);
        }
        Ok(all)
    }
}

impl<T> Page<T> {
    /// The entry after which the next page starts. `None` on the last page.
    #[must_use]
    pub fn next_after(&self) -> Option<&T> {
        if self.is_truncated { self.entries.last() } else { None }
    }
}

impl crate::RowPage {
    /// The key after which the next page starts. `None` on the last page.
    #[must_use]
    pub fn next_after(&self) -> Option<&bytes::Bytes> {
        if self.is_truncated { self.rows.last().map(|(key, _)| key) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn each_page_is_read_once_and_a_failed_one_again() {
        let mut requests = Vec::new();
        let fetch = |after: Option<u32>| {
            requests.push(after);
            let first = after.map_or(0, |last| last + 1);
            let page = Page { entries: vec![first, first + 1], is_truncated: first < 4 };
            std::future::ready(if requests.len() == 2 { Err("unavailable") } else { Ok(page) })
        };
        let mut pages = Pages::new(|entry: &u32| *entry, fetch);
        assert_eq!(pages.next_page().await, Ok(Some(vec![0, 1])));
        assert_eq!(pages.next_page().await, Err("unavailable"));
        assert_eq!(pages.all().await, Ok(vec![2, 3, 4, 5]));
        assert_eq!(requests, [None, Some(1), Some(1), Some(3)]);
    }
}
