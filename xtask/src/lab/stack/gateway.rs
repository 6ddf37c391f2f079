//! The gateway of each datacentre. A custom command and a configuration template can replace the generated ones. The lab assumes
//! only that it serves S3 and its health checks on the usual ports.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};

use super::generated::{Generated, Unit, adapt};
use super::{Shape, configure, patroni};
use crate::lab::component::{self, Component, Home};
use crate::lab::plan::{Name, Zone, ports};

/// The command that means no gateways.
pub const NONE: &str = "none";
/// The default command.
pub const CAIRN: &str = "{cairn} serve --config {config}";
/// The start phase: after the storage services and before the load balancer.
pub const PHASE: u8 = 3;
/// The component's name.
pub const NAME: &str = "gateway";

/// The gateway of a datacentre.
///
/// # Errors
/// If the configuration cannot be read or written, or has an unknown placeholder.
pub fn component(lab: &Name, generated: &Generated<'_>, shape: &Shape, zone: Zone, program: &Path) -> anyhow::Result<Component> {
    let unit = Unit {
        name: "cairn",
        configuration: NAME,
        data_on_host: "/var/lib/cairn",
        data_in_lab: "data",
        component: NAME,
        phase: PHASE,
    };
    let mut component = generated.component(zone, &unit)?;
    let directory = component.directory(lab);
    let mut known = words(zone, &directory.to_string_lossy());
    let paths = [("cairn", program), ("master_key", &directory.join("master-key")), ("config", &directory.join("cairn.toml"))];
    known.extend(paths.map(|(word, path)| (word.to_owned(), path.to_string_lossy().into_owned())));
    let path = shape.gateway_config.clone().unwrap_or_else(|| directory.join("cairn.toml"));
    let text = std::fs::read_to_string(&path).with_context(|| format!("{} cannot be read", path.display()))?;
    let mut text = fill(&text, &known).with_context(|| path.display().to_string())?;
    if shape.skip_index_sync {
        text = adapt(&text, "[[zones]]", "[[zones]]\nskip_index_sync = true")?;
    }
    configure(lab, Home::Zone(zone), NAME, "cairn.toml", &text)?;
    if shape.gateway != CAIRN {
        component.command = shape.gateway.split_whitespace().map(|word| fill(word, &known)).collect::<anyhow::Result<_>>()?;
        ensure!(!component.command.is_empty(), "--gateway is empty; a lab without gateways is --gateway {NONE}");
    }
    component.environment.extend(shape.gateway_variables.iter().cloned());
    if shape.spare_first_database {
        component.environment.push(("CAIRN_POSTGRESQL_NEW_BUCKETS".to_owned(), "false".to_owned()));
    }
    Ok(component)
}

/// The data directory of a datacentre's gateway.
pub fn data(lab: &Name, zone: Zone) -> PathBuf {
    component::directory(lab, Home::Zone(zone), NAME).join("data")
}

/// `cairn admin` for the gateway on this data directory.
fn admin_command(cairn: &Path, data: &Path) -> Command {
    let mut command = crate::process::without_cairn_variables(cairn);
    command.args(["admin", "--json", "--data"]).arg(data);
    command
}

/// Runs `cairn admin`, and returns its JSON whatever its exit status.
pub fn administer(cairn: &Path, data: &Path, arguments: &[&str]) -> anyhow::Result<serde_json::Value> {
    let output = admin_command(cairn, data).args(arguments).output()?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let errors = String::from_utf8_lossy(&output.stderr).into_owned();
    serde_json::from_str(&text).with_context(|| format!("{arguments:?} said {text:?}, {errors:?}"))
}

/// Runs `zone wait`, whose success promises that every zone has all its data (B16).
pub fn zone_wait(cairn: &Path, data: &Path, timeout_seconds: u64) -> anyhow::Result<()> {
    let output = admin_command(cairn, data).args(["zone", "wait", "--timeout", &format!("{timeout_seconds}s")]).output()?;
    let status = String::from_utf8_lossy(&output.stdout);
    anyhow::ensure!(output.status.success(), "{}: {status}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(())
}

/// The placeholders of commands and configurations, with their values.
fn words(zone: Zone, directory: &str) -> Vec<(String, String)> {
    let mut words = vec![
        ("zone".to_owned(), zone.name().to_owned()),
        ("address".to_owned(), zone.address().to_string()),
        ("port".to_owned(), ports::S3.to_string()),
        ("admin_port".to_owned(), ports::ADMIN.to_string()),
        ("metrics_port".to_owned(), ports::METRICS.to_string()),
        ("directory".to_owned(), directory.to_owned()),
        ("postgresql".to_owned(), patroni::connection_string()),
    ];
    words.extend(Zone::ALL.map(|zone| (format!("master.{}", zone.name()), zone.at(ports::MASTER).to_string())));
    // The local etcd member comes first.
    let etcd = std::iter::once(zone).chain(zone.others()).map(|zone| format!("\"http://{}\"", zone.at(ports::ETCD)));
    words.push(("etcd".to_owned(), etcd.collect::<Vec<_>>().join(", ")));
    words
}

/// Replaces each `{placeholder}`. Braces around anything but letters, dots and underscores stay, because TOML uses them for
/// tables.
fn fill(text: &str, words: &[(String, String)]) -> anyhow::Result<String> {
    let mut filled = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('{') {
        filled.push_str(before);
        let word = after.split_once('}').map(|(word, _)| word).filter(|word| {
            !word.is_empty() && word.chars().all(|character| character.is_ascii_lowercase() || "._".contains(character))
        });
        if let Some(word) = word {
            let (_, meaning) = words.iter().find(|(known, _)| known == word).with_context(|| {
                let known: Vec<String> = words.iter().map(|(known, _)| format!("{{{known}}}")).collect();
                format!("unknown placeholder {{{word}}}; the known ones are {}", known.join(", "))
            })?;
            filled.push_str(meaning);
            rest = &after[word.len() + 1..];
        } else {
            filled.push('{');
            rest = after;
        }
    }
    filled.push_str(rest);
    Ok(filled)
}

#[cfg(test)]
mod tests {
    use super::{fill, words};
    use crate::lab::plan::Zone;

    #[test]
    fn a_configuration_is_filled_for_its_datacentre() {
        let words = words(Zone::Gland, "/d");
        let text = "zone = \"{zone}\"\nlisten = \"{address}:{port}\"\nmasters = { geneva = [\"{master.geneva}\"] }\n";
        let filled = "zone = \"gland\"\nlisten = \"10.90.2.1:9000\"\nmasters = { geneva = [\"10.90.1.1:9333\"] }\n";
        assert_eq!(fill(text, &words).expect("filled"), filled);
        assert_eq!(fill("{}{ }{", &words).expect("filled"), "{}{ }{");
        let error = fill("{zoen}", &words).expect_err("not known").to_string();
        assert!(error.contains("{zoen}") && error.contains("{admin_port}"), "{error}");
    }
}
