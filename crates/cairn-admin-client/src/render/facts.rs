//! The output of the `show` commands: one labelled fact on each line.

use cairn_admin_api::FailureCode;

use super::{minute, row, table};
use crate::ClientResult;

/// The most names that one fact lists.
const NAMES_MAX: usize = 10;

#[derive(Default)]
pub struct Facts(Vec<Vec<String>>);

impl Facts {
    /// Adds a fact, which can have several lines. An empty one is left out.
    pub fn add(&mut self, label: &str, text: impl AsRef<str>) -> &mut Self {
        let mut label = format!("{label}:");
        // Only the first line gets the label.
        for line in text.as_ref().lines() {
            self.0.push(row([&std::mem::take(&mut label), line]));
        }
        self
    }

    pub fn optional(&mut self, label: &str, text: Option<impl AsRef<str>>) -> &mut Self {
        if let Some(text) = text { self.add(label, text) } else { self }
    }

    pub fn time(&mut self, label: &str, time: Option<&str>, otherwise: &str) -> &mut Self {
        self.add(label, time.map_or_else(|| otherwise.to_owned(), |time| format!("{} UTC", minute(time))))
    }

    /// Adds a fact that took another request, and returns the response. The fact is left out if the request was forbidden.
    pub fn fetched<T>(&mut self, label: &str, response: ClientResult<T>, text: impl FnOnce(&T) -> String) -> Option<T> {
        match &response {
            Ok(found) => self.add(label, text(found)),
            Err(failure) if failure.code == FailureCode::Forbidden => self,
            Err(failure) => self.add(label, format!("unknown: {}", failure.message)),
        };
        response.ok()
    }

    pub fn text(&self) -> String {
        table(&self.0)
    }
}

/// Lists the first names, and counts the rest.
pub fn names<'a>(all: impl IntoIterator<Item = &'a String>) -> String {
    let all: Vec<&str> = all.into_iter().map(String::as_str).collect();
    match all.len() {
        0 => "none".to_owned(),
        1..=NAMES_MAX => all.join(", "),
        count => format!("{} and {} more", all[..NAMES_MAX].join(", "), count - NAMES_MAX),
    }
}
