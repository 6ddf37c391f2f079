//! Derives the site's sidebar from the lists in `docs/README.md`, so that there is one list of pages.

use std::collections::BTreeSet;

use anyhow::{Context as _, ensure};

use super::{Pages, links};

const INDEX: &str = "docs/README.md";

/// Returns mdBook's `SUMMARY.md`. The first link of a row is a chapter, and the pages that have no row of their own go
/// below the row that links to them, or to their directory's README.
pub fn summary(pages: &Pages, references: &[&str]) -> anyhow::Result<String> {
    let index = pages.get(INDEX).context("the index is missing")?.clone();
    let rows = || index.lines().filter(|line| line.starts_with("- ["));
    let mut listed: BTreeSet<String> = rows().filter_map(|row| links(INDEX, row).next()).collect();
    listed.extend(["README.md", INDEX].iter().chain(references).map(|&path| path.to_owned()));
    let mut lines = vec!["[Cairn](README.md)".to_owned(), format!("[All pages]({INDEX})")];
    for line in index.lines() {
        if let Some(part) = line.strip_prefix("## ") {
            lines.push(format!("\n# {part}\n"));
            if part == "Reference" {
                lines.extend(references.iter().map(|path| entry(pages, path, "")));
            }
        }
        let Some((name, _)) = line.strip_prefix("- [").and_then(|rest| rest.split_once(']')) else { continue };
        let chapter = links(INDEX, line).next().with_context(|| format!("this row links to no page: {line}"))?;
        ensure!(pages.contains_key(&chapter), "{INDEX} links to {chapter}, which is not a page");
        let directory = format!("{}/", chapter.trim_end_matches("/README.md"));
        let within = pages.keys().filter(|path| path.starts_with(&directory)).cloned();
        let mut below: Vec<String> = within.chain(links(INDEX, line)).collect();
        below.retain(|path| pages.contains_key(path) && listed.insert(path.clone()));
        lines.push(format!("- [{name}]({chapter})"));
        lines.extend(below.iter().map(|path| entry(pages, path, "  ")));
    }
    let missing: Vec<_> = pages.keys().filter(|path| !listed.contains(*path)).collect();
    ensure!(missing.is_empty(), "add these pages to {INDEX}: {missing:?}");
    Ok(lines.join("\n") + "\n")
}

fn entry(pages: &Pages, path: &str, indent: &str) -> String {
    let title = pages[path].lines().find_map(|line| line.strip_prefix("# ")).unwrap_or(path);
    format!("{indent}- [{title}]({path})")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_page_is_in_the_sidebar_once() {
        let index = "## Use\n- [One](one.md): [two](two.md#a), [a record](adr/1.md)\n- [Records](adr/README.md): [One](one.md)";
        let named = [("README.md", ""), (INDEX, index), ("docs/one.md", ""), ("docs/two.md", "# Two")];
        let records = [("docs/adr/README.md", ""), ("docs/adr/1.md", "# First"), ("docs/adr/2.md", "# Second")];
        let mut pages: Pages = named.iter().chain(&records).map(|&(path, text)| (path.to_owned(), text.to_owned())).collect();
        let chapters = "- [One](docs/one.md)\n  - [Two](docs/two.md)\n  - [First](docs/adr/1.md)\n\
                        - [Records](docs/adr/README.md)\n  - [Second](docs/adr/2.md)\n";
        assert_eq!(summary(&pages, &[]).unwrap().split_once("# Use\n\n").unwrap().1, chapters);
        pages.insert("docs/orphan.md".to_owned(), String::new());
        assert!(summary(&pages, &[]).unwrap_err().to_string().contains("docs/orphan.md"));
    }
}
