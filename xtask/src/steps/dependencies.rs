//! Checks the workspace's dependencies against `deny.toml`: allowed licences, banned crates, and the registry as the only source.
//!
//! cargo-deny checks the same file more thoroughly (licence texts, wildcards). It takes minutes to build, so the default
//! tier does without it.

use std::process::Command;

use anyhow::{Context as _, ensure};
use serde::Deserialize;
use spdx::{Expression, ParseMode};

use super::Context;
use crate::provision;

/// The relevant parts of `deny.toml`.
#[derive(Deserialize)]
struct Rules {
    graph: Graph,
    licenses: Licences,
    bans: Bans,
}

#[derive(Deserialize)]
struct Graph {
    targets: Vec<String>,
}

#[derive(Deserialize)]
struct Licences {
    allow: Vec<String>,
}

#[derive(Deserialize)]
struct Bans {
    deny: Vec<Banned>,
}

#[derive(Deserialize)]
struct Banned {
    #[serde(rename = "crate")]
    name: String,
}

/// The relevant fields of a package in `cargo metadata`. Workspace members have no source.
#[derive(Deserialize)]
struct Package {
    name: String,
    version: String,
    license: Option<String>,
    source: Option<String>,
}

/// Checks every package that is built for a target in `deny.toml`.
pub fn check(context: &mut Context<'_>) -> anyhow::Result<()> {
    context.check("every dependency is permitted", check_packages)
}

fn check_packages(context: &mut Context<'_>) -> anyhow::Result<()> {
    let text = std::fs::read_to_string(context.workspace.root().join("deny.toml")).context("cannot read deny.toml")?;
    let rules: Rules = toml::from_str(&text).context("deny.toml")?;
    let mut arguments = vec!["--all-features"];
    for target in &rules.graph.targets {
        arguments.extend(["--filter-platform", target]);
    }
    let packages = context.workspace.metadata(&arguments)?["packages"].take();
    let packages: Vec<Package> = serde_json::from_value(packages).context("the packages of cargo metadata")?;
    let mut faults = Vec::new();
    for package in packages.iter().filter(|package| package.source.is_some()) {
        if let Err(error) = validate(package, &rules) {
            faults.push(format!("{} {}: {error:#}", package.name, package.version));
        }
    }
    context.say(&format!("{} third-party packages", packages.iter().filter(|package| package.source.is_some()).count()))?;
    ensure!(faults.is_empty(), "{}", faults.join("\n"));
    Ok(())
}

fn validate(package: &Package, rules: &Rules) -> anyhow::Result<()> {
    ensure!(package.source.as_ref().is_some_and(|source| source.starts_with("registry+")), "it does not come from the registry");
    ensure!(!rules.bans.deny.iter().any(|banned| banned.name == package.name), "deny.toml bans it");
    let licence = package.license.as_deref().context("it names no licence")?;
    ensure!(is_allowed(licence, &rules.licenses.allow)?, "deny.toml does not allow its licence, {licence}");
    Ok(())
}

/// Whether these licences satisfy an SPDX expression. Old packages write a slash for OR.
fn is_allowed(expression: &str, allowed: &[String]) -> anyhow::Result<bool> {
    let parsed = Expression::parse_mode(expression, ParseMode::LAX).with_context(|| format!("the licence {expression:?}"))?;
    Ok(parsed.evaluate(|asked| allowed.contains(&asked.to_string())))
}

/// Runs the checks of cargo-deny that need only the registry.
pub fn cargo_deny(context: &mut Context<'_>) -> anyhow::Result<()> {
    run_cargo_deny(context, "cargo-deny accepts every dependency", &["licenses", "bans", "sources"])
}

/// Looks up known vulnerabilities. Their database is on a git host, which a machine with only a registry cannot reach.
pub fn advisories(context: &mut Context<'_>) -> anyhow::Result<()> {
    run_cargo_deny(context, "no advisory affects a dependency", &["advisories"])
}

fn run_cargo_deny(context: &mut Context<'_>, name: &str, checks: &[&str]) -> anyhow::Result<()> {
    let mut command = Command::new(provision::CARGO_DENY.program(&context.workspace.tools()));
    command.current_dir(context.workspace.root()).args(["--locked", "--workspace", "check"]).args(checks);
    context.check(name, |context| context.run(&mut command))
}

#[cfg(test)]
mod tests {
    use super::{Package, Rules, is_allowed, validate};

    fn rules() -> Rules {
        let text = "[graph]\ntargets = []\n[licenses]\nallow = [\"MIT\", \"Apache-2.0 WITH LLVM-exception\"]\n[bans]\ndeny = [{ crate = \"bad\" }]";
        toml::from_str(text).unwrap()
    }

    #[test]
    fn a_licence_is_allowed_where_one_of_its_choices_is() {
        let allowed = rules().licenses.allow;
        for (expression, expected) in [
            ("MIT", true),
            ("MIT/Apache-2.0", true),
            ("GPL-3.0-only OR MIT", true),
            ("Apache-2.0 WITH LLVM-exception", true),
            ("Apache-2.0", false),
            ("(MIT OR Apache-2.0) AND Unicode-3.0", false),
            ("AGPL-3.0-only", false),
        ] {
            assert_eq!(is_allowed(expression, &allowed).unwrap(), expected, "{expression}");
        }
        assert!(is_allowed("whatever", &allowed).is_err());
    }

    #[test]
    fn packages_come_from_the_registry_have_a_licence_and_are_not_banned() {
        let package = |name: &str, license: Option<&str>, source: &str| Package {
            name: name.to_owned(),
            version: "1.0.0".to_owned(),
            license: license.map(str::to_owned),
            source: Some(source.to_owned()),
        };
        assert!(validate(&package("good", Some("MIT"), "registry+https://registry"), &rules()).is_ok());
        assert!(validate(&package("bad", Some("MIT"), "registry+https://registry"), &rules()).is_err());
        assert!(validate(&package("good", None, "registry+https://registry"), &rules()).is_err());
        assert!(validate(&package("good", Some("MIT"), "git+https://somewhere"), &rules()).is_err());
    }
}
