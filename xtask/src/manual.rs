//! `cargo xtask manual`: builds the manual as a static site with mdBook, and checks its links.
//!
//! The site keeps the layout of the repository, so the same relative links work in both.

mod admin_api;
mod commands;
mod sidebar;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::{Command, ExitCode};

use anyhow::Context as _;

use crate::dist::write;
use crate::e2e::fresh_directory;
use crate::provision::MDBOOK;
use crate::steps::Context;
use crate::style::sources::Sources;
use crate::workspace::Workspace;

/// The pages and anchors that the programs and charts of the releases since 0.2.0 name.
const NAMED_PAGES: &str = "tests/fixtures/named-pages.txt";

/// The text of each page, by its path from the root of the repository.
type Pages = BTreeMap<String, String>;

/// Builds the site and prints its path.
pub fn run(workspace: &Workspace) -> anyhow::Result<ExitCode> {
    let (mut context, log) = Context::of_command("manual", workspace, 60)?;
    println!("building; the output is in {}", log.display());
    MDBOOK.provide(&mut context).context("cannot install mdBook")?;
    // The reference of commands comes from the binary, and the README's build is the one that is most likely to exist.
    context.run(&mut workspace.cargo(&["build", "--locked", "--release", "--package", "cairn"]))?;
    println!("open {}", build(&mut context)?.join("index.html").display());
    Ok(ExitCode::SUCCESS)
}

/// The test suite. It fails for a broken link or anchor, and for a page that the index does not lead to.
pub fn check(context: &mut Context<'_>) -> anyhow::Result<()> {
    context.check("the manual builds, and its links work", |context| build(context).map(drop))
}

/// Returns the directory of the site.
fn build(context: &mut Context<'_>) -> anyhow::Result<PathBuf> {
    let root = context.workspace.root();
    let target = context.workspace.target();
    let book = target.join("xtask").join("manual");
    let site = target.join("manual");
    fresh_directory(&book)?;
    let sources = Sources::read(root)?;
    let mut pages: Pages =
        sources.all().filter(|file| file.is("md")).map(|file| (file.path.clone(), file.text.clone())).collect();
    let api = serde_json::from_slice(&std::fs::read(root.join("docs/reference/openapi.json"))?)?;
    let generated = [
        ("docs/reference/commands.md", commands::page(&context.cairn())?),
        ("docs/reference/admin-api-routes.md", admin_api::page(&api)),
    ];
    let references = generated.each_ref().map(|(path, _)| *path);
    pages.extend(generated.map(|(path, text)| (path.to_owned(), text)));
    let summary = sidebar::summary(&pages, &references)?;
    write(&book.join("src/SUMMARY.md"), summary)?;
    for (path, text) in &pages {
        write(&book.join("src").join(path), text)?;
        for linked in links(path, text).filter(|linked| !pages.contains_key(linked) && root.join(linked).is_file()) {
            write(&book.join("src").join(&linked), std::fs::read(root.join(&linked))?)?;
        }
    }
    for name in ["book.toml", "manual.css", "mermaid-init.js"] {
        std::fs::copy(root.join("docs/site").join(name), book.join(name))?;
    }

    let programs = MDBOOK.program(&context.workspace.tools()).with_file_name("");
    let tool = |name: &str| {
        let mut command = Command::new(programs.join(name));
        command.current_dir(&book).env("PATH", &programs);
        command
    };
    context.run(tool("mdbook-mermaid").arg("install"))?;
    context.run(tool("mdbook").args(["build", "--dest-dir"]).arg(&site))?;
    let options = ["--offline", "--include-fragments", "--no-progress", "--index-files=index.html", "--root-dir"];
    let named = book.join("named-pages.html");
    let settings: toml::Table = std::fs::read_to_string(book.join("book.toml"))?.parse()?;
    let redirects = settings["output"]["html"].get("redirect");
    write(&named, links_to_site(&std::fs::read_to_string(root.join(NAMED_PAGES))?, redirects))?;
    context.run(tool("lychee").args(options).arg(&site).arg(&site).arg(&named))?;
    Ok(site)
}

/// Returns HTML that links to the site's page for each line, which is a path from the root. The link checker does not follow
/// mdBook's redirects, so a link leads to the redirect's target, which must have the anchor.
fn links_to_site(paths: &str, redirects: Option<&toml::Value>) -> String {
    let link = |path: &str| {
        let (page, anchor) = path.split_at(path.find('#').unwrap_or(path.len()));
        let mut page = format!("/{}", page.replace(".md", ".html"));
        if let Some(target) = redirects.and_then(|all| all.get(page.as_str())).and_then(toml::Value::as_str) {
            page = format!("{}/{target}", page.rsplit_once('/').map_or("", |(directory, _)| directory));
        }
        format!("<a href=\"{page}{anchor}\">{path}</a>")
    };
    paths.lines().map(link).collect::<Vec<_>>().join("\n")
}

/// The targets of the relative links in `text`, which is part of the page `path`, as paths from the root.
fn links<'text>(path: &'text str, text: &'text str) -> impl Iterator<Item = String> + 'text {
    let targets = text.split("](").skip(1).filter_map(|rest| rest.split([')', '#']).next());
    targets.filter(|target| !target.is_empty() && !target.contains(':')).map(move |target| {
        let mut parts: Vec<&str> = path.split('/').collect();
        parts.pop();
        for part in target.split('/') {
            if part == ".." {
                parts.pop();
            } else {
                parts.push(part);
            }
        }
        parts.join("/")
    })
}
