//! Finds macros that mark unfinished work.

use super::sources::{SourceFile, Sources};

/// The names of the macros, without their `!`, so that this file has none.
const UNFINISHED: &[&str] = &["todo", "unimplemented", "dbg"];

/// Reports each line that calls one of the macros.
pub fn unfinished(sources: &Sources) -> Vec<String> {
    sources.rust().flat_map(calls).collect()
}

fn calls(file: &SourceFile) -> impl Iterator<Item = String> + '_ {
    file.text.lines().enumerate().filter_map(|(index, line)| {
        let name = UNFINISHED.iter().find(|name| calls_macro(line, name))?;
        Some(format!("{}:{}: {name}!", file.path, index + 1))
    })
}

fn calls_macro(line: &str, name: &str) -> bool {
    let is_in_name = |character: char| character.is_alphanumeric() || character == '_';
    line.match_indices(name).any(|(at, _)| line[at + name.len()..].starts_with('!') && !line[..at].ends_with(is_in_name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unfinished_work_is_found() {
        let findings = |text: &str| unfinished(&Sources::of(&[("src/a.rs", text)]));
        assert_eq!(findings(&format!("fn f() {{\n    {}!()\n}}\n", "todo")), [format!("src/a.rs:2: {}!", "todo")]);
        assert_eq!(findings("my_todo!(todo)"), Vec::<String>::new());
    }
}
