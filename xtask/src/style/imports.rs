//! Checks that no module that the admin server's handlers import can reach its router, which imports the handlers.
//!
//! A directory counts as one module. A name that `lib.rs` re-exports counts as an import of the module that defines it.

use std::collections::{BTreeMap, VecDeque};

use super::rust::is_unit_test;
use super::sources::Sources;

const SOURCE: &str = "crates/cairn-admin-server/src/";

/// Reports the shortest chain of imports from `handlers` to `router`.
pub fn cycle_through_router(sources: &Sources) -> Vec<String> {
    let files = sources.rust().filter(|file| !is_unit_test(&file.path));
    let files: BTreeMap<_, _> = files.filter_map(|file| Some((file.path.strip_prefix(SOURCE)?, code(&file.text)))).collect();
    let (Some(lib), true) = (files.get("lib.rs"), files.contains_key("router.rs") && files.contains_key("handlers/mod.rs"))
    else {
        return vec![format!("{SOURCE} lacks lib.rs, router.rs or handlers/mod.rs; update xtask/src/style/imports.rs")];
    };
    let mut seen = vec!["handlers"];
    let mut chains = VecDeque::from([("handlers", String::new())]);
    while let Some((module, chain)) = chains.pop_front() {
        if module == "router" {
            return vec![format!("{chain}so move what the handlers need into a module that does not import the router")];
        }
        for (path, text) in files.iter().filter(|(path, _)| first_word(path) == module) {
            for imported in names_from_root(path, text).into_iter().filter_map(|name| module_of(name, lib)) {
                if !seen.contains(&imported) {
                    seen.push(imported);
                    chains.push_back((imported, format!("{chain}{path} imports {imported}, ")));
                }
            }
        }
    }
    Vec::new()
}

/// A file without its comments and its unit tests.
fn code(text: &str) -> String {
    let lines = text.lines().take_while(|line| *line != "mod tests {").filter(|line| !line.trim_start().starts_with("//"));
    lines.collect::<Vec<_>>().join(" ")
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|character: char| !character.is_alphanumeric() && character != '_').filter(|word| !word.is_empty())
}

fn first_word(text: &str) -> &str {
    words(text).next().unwrap_or_default()
}

/// The names that a file takes from the root of the crate.
fn names_from_root<'a>(path: &str, code: &'a str) -> Vec<&'a str> {
    let depth = path.trim_end_matches("/mod.rs").split('/').count();
    let relative_root = if path == "lib.rs" { "self::".to_owned() } else { "super::".repeat(depth) };
    let mut names = Vec::new();
    for rest in code.split("crate::").skip(1).chain(code.split(&relative_root).skip(1)) {
        match rest.strip_prefix('{').and_then(|group| group.split_once(';')) {
            Some((group, _)) => names.extend(group.split(',').map(first_word)),
            None => names.push(first_word(rest)),
        }
    }
    names
}

/// The module behind a name of the crate's root. `None` if the name belongs to another crate.
fn module_of<'a>(name: &'a str, lib: &'a str) -> Option<&'a str> {
    let statement = lib.split(';').find(|statement| words(statement).any(|word| word == name))?;
    match statement.split_once("use ") {
        Some((_, path)) => path.strip_prefix("self::").map(first_word),
        None if statement.ends_with(&format!("mod {name}")) => Some(name),
        None => Some("lib"),
    }
}

#[test]
fn an_import_that_leads_from_a_handler_to_the_router_is_reported() {
    let findings = |caller| {
        let files = [
            ("caller", caller),
            ("handlers/keys", "use super::network; use crate::caller::Caller;"),
            ("handlers/mod", ""),
            ("lib", "mod caller; mod network; mod router; pub use self::network::Peer; use self::router::api; struct Admin;"),
            ("network/mod", "use super::router;"),
            ("router", ""),
        ];
        let files = files.map(|(name, text)| (format!("{SOURCE}{name}.rs"), text));
        cycle_through_router(&Sources::of(&files.each_ref().map(|(path, text)| (path.as_str(), *text)))).concat()
    };
    assert_eq!(findings("// crate::router\nmod tests {\nuse crate::router;"), "");
    for planted in ["use crate::network::Peer;", "use super::{Other, Peer};", "fn f(_: crate::Peer) {}"] {
        let chain = "handlers/keys.rs imports caller, caller.rs imports network, network/mod.rs imports router, ";
        assert!(findings(planted).starts_with(chain), "{planted}");
    }
    assert!(findings("use crate::Admin;").contains("caller.rs imports lib, lib.rs imports router"));
}
