//! Parses the pages of `docs/tools`. Tests run their shell blocks, and their code examples must match the test programs, so no
//! page shows untested code.
//!
//! The comment on the line above each fenced block declares its kind:
//!
//! - `<!-- run: NAME -->`: shell code that the tool's end-to-end suite runs under this name.
//! - `<!-- from: PATH NAME -->`: the lines of a file between the comments `page: NAME` and `page end`.
//! - `<!-- file: NAME -->`: the contents of a file that later blocks use.
//! - `<!-- prints: NAME -->`: output of the block with this name; see [`shows`].
//! - `<!-- not run: REASON -->`: code that no test can run.

use std::path::Path;

/// The directory of the pages, relative to the root.
pub const DIRECTORY: &str = "docs/tools/";

/// The kind of a fenced block.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Kind {
    /// Shell code that a test runs, with its name.
    Run(String),
    /// An excerpt, with the path of its file and its name there.
    From(String, String),
    /// The contents of a file, with its name.
    File(String),
    /// Expected output, with the name of the block that prints it.
    Prints(String),
    /// Untested code, with the reason.
    NotRun(String),
}

/// A fenced block.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Block {
    pub kind: Kind,
    /// The word after the opening fence.
    pub language: String,
    /// The lines between the fences, with their line ends.
    pub text: String,
    /// The line number of the opening fence, from 1.
    pub line: usize,
}

/// The blocks of a page, in order. Fails, with the line number, at a block that has no kind or no closing fence.
pub fn blocks(page: &str) -> Result<Vec<Block>, (usize, String)> {
    let mut blocks = Vec::new();
    let mut before = "";
    let mut lines = page.lines().enumerate();
    while let Some((number, line)) = lines.next() {
        if let Some(language) = line.strip_prefix("```") {
            let number = number + 1;
            let kind = kind(before).ok_or((number, "the block has no comment that declares its kind".to_owned()))?;
            let mut text = String::new();
            loop {
                match lines.next() {
                    None => return Err((number, "the block has no closing fence".to_owned())),
                    Some((_, "```")) => break,
                    Some((_, line)) => text.extend([line, "\n"]),
                }
            }
            blocks.push(Block { kind, language: language.to_owned(), text, line: number });
        }
        before = line;
    }
    Ok(blocks)
}

/// Writes each of a page's scripts and files into a directory, under its name.
pub fn write_blocks(root: &Path, page: &str, directory: &Path) -> anyhow::Result<()> {
    let blocks = blocks(&std::fs::read_to_string(root.join(page))?);
    for block in blocks.map_err(|(line, error)| anyhow::anyhow!("{page}:{line}: {error}"))? {
        if let Kind::Run(name) | Kind::File(name) = block.kind {
            std::fs::write(directory.join(name), block.text)?;
        }
    }
    Ok(())
}

/// Parses the comment above a block.
fn kind(comment: &str) -> Option<Kind> {
    let output = comment.strip_prefix("<!-- ")?.strip_suffix(" -->")?;
    let (what, of) = output.split_once(": ")?;
    match what {
        "run" => Some(Kind::Run(of.to_owned())),
        "from" => of.split_once(' ').map(|(path, name)| Kind::From(path.to_owned(), name.to_owned())),
        "file" => Some(Kind::File(of.to_owned())),
        "prints" => Some(Kind::Prints(of.to_owned())),
        "not run" => Some(Kind::NotRun(of.to_owned())),
        _ => None,
    }
}

/// Whether the lines of `expected` appear in `output`, in order. `...` matches any text, and spacing is ignored.
pub fn shows(output: &str, expected: &str) -> bool {
    let squeezed = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
    let mut lines = output.lines().map(squeezed);
    expected.lines().map(squeezed).all(|pattern| pattern.is_empty() || lines.any(|line| is_match(&line, &pattern)))
}

fn is_match(line: &str, pattern: &str) -> bool {
    let Some((literal, rest)) = pattern.split_once("...") else { return line == pattern };
    line.strip_prefix(literal)
        .is_some_and(|tail| (0..=tail.len()).filter_map(|at| tail.get(at..)).any(|tail| is_match(tail, rest)))
}

/// The dedented lines between the comments `page: NAME` and `page end` of a program.
pub fn excerpt(program: &str, name: &str) -> Option<String> {
    let opening = format!("page: {name}");
    let mut lines = program.lines().skip_while(|line| comment(line) != Some(opening.as_str())).skip(1).peekable();
    lines.peek()?;
    let mut found: Vec<&str> = Vec::new();
    loop {
        let line = lines.next()?;
        if comment(line) == Some("page end") {
            break;
        }
        found.push(line);
    }
    let indent = |line: &&str| line.len() - line.trim_start().len();
    let shift = found.iter().filter(|line| !line.trim().is_empty()).map(indent).min().unwrap_or(0);
    Some(found.iter().flat_map(|line| [line.get(shift..).unwrap_or("").trim_end(), "\n"]).collect())
}

/// The line numbers, from 1, and the names of a program's excerpts.
pub fn excerpts(program: &str) -> impl Iterator<Item = (usize, &str)> {
    program.lines().enumerate().filter_map(|(number, line)| Some((number + 1, comment(line)?.strip_prefix("page: ")?)))
}

/// The text of a line that holds only a `//` or `#` comment.
fn comment(line: &str) -> Option<&str> {
    let line = line.trim();
    line.strip_prefix("// ").or_else(|| line.strip_prefix("# "))
}

#[cfg(test)]
mod tests;
