//! The commands of the pages about Kubernetes.

use anyhow::ensure;

use super::super::Suite;
use super::fixture::{self, Fixture};
use super::{configuration, status};
use crate::pages::Kind;

const PAGES: &[&str] = &[
    "getting-started/kubernetes.md",
    "operations/kubernetes.md",
    "operations/upgrade-kubernetes.md",
    "operations/recover-kubernetes.md",
    "how-to/kubernetes-platforms.md",
];

/// The suites with real nodes run these blocks.
const NEED_PODS: &[&str] = &[
    "prepare CloudNativePG",
    "upgrade PostgreSQL",
    "drain a node",
    "replace a standby",
    "define the functions",
    "preview a disk's replacement",
    "replace a disk",
    "replace a zone's volume",
    "delete the lost nodes",
    "preview a zone's replacement",
    "replace a zone",
    "preview the restore",
    "restore the catalog",
];

/// Runs the shell blocks of the Kubernetes pages verbatim.
pub fn scenario(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let mut blocks = Vec::new();
    for page in PAGES {
        blocks.extend(fixture::page(suite, page)?);
    }
    fixture.default_key(suite, "my-data")?;
    // A reader types later blocks into the same shell, so they inherit the settings.
    let mut settings = String::new();
    let mut ran = 0;
    for block in blocks {
        match block.kind {
            Kind::Run(name) if name.starts_with("settings") => settings.push_str(&block.text),
            Kind::Run(name) if name != status::HEALTH && !NEED_PODS.contains(&name.as_str()) => {
                suite.context.say(&format!("running the block {name:?}"))?;
                fixture.shell(suite, &format!("{settings}{}", block.text))?;
                ran += 1;
            }
            _ => {}
        }
    }
    ensure!(ran == 1 && !settings.is_empty(), "{ran} blocks were run");
    configuration::documented_prefix(fixture, suite)
}
