//! The gateway of each datacentre. It is defined by a command and a configuration template, which default to Cairn's. The lab
//! assumes only that it serves S3 on one port and `/readyz` on another.

use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};

use super::{ACCESS_KEY_ID, SECRET_ACCESS_KEY, Shape, configure, patroni};
use crate::lab::component::{self, Component, Home};
use crate::lab::plan::{Name, Zone, ports};

/// The command that means no gateways.
pub const NONE: &str = "none";
/// The default command.
pub const CAIRN: &str = "{cairn} serve --config {config}";
/// The default configuration template.
const CONFIGURATION: &str = include_str!("gateway.toml");
/// The master key of a lab's gateways. It protects only stores inside a lab.
const MASTER_KEY: &str = "6c61622d6c61622d6c61622d6c61622d6c61622d6c61622d6c61622d6c61622d";
/// The start phase: after the storage services and before the load balancer.
pub const PHASE: u8 = 3;
/// The component's name.
pub const NAME: &str = "gateway";

/// The gateway of a datacentre, if the lab has gateways.
///
/// # Errors
/// If the configuration cannot be read or written, or has an unknown placeholder.
pub fn component(lab: &Name, shape: &Shape, zone: Zone, program: &Path) -> anyhow::Result<Option<Component>> {
    if shape.gateway == NONE {
        return Ok(None);
    }
    let directory = component::directory(lab, Home::Zone(zone), NAME);
    let mut known = words(zone, &directory.to_string_lossy());
    known.push(("cairn".to_owned(), program.to_string_lossy().into_owned()));
    known.push(("master_key".to_owned(), master_key(&directory)?.to_string_lossy().into_owned()));
    let (text, whose) = if let Some(path) = &shape.gateway_config {
        let text = std::fs::read_to_string(path).with_context(|| format!("{} cannot be read", path.display()))?;
        (text, path.display().to_string())
    } else {
        let zone_table = if shape.skip_index_sync { "[[zones]]\nskip_index_sync = true" } else { "[[zones]]" };
        let text = CONFIGURATION.replace("[[zones]]", zone_table) + &additional_databases(shape.databases);
        (text, "the lab's own configuration".to_owned())
    };
    let filled = fill(&text, &known).context(whose)?;
    known.push(("config".to_owned(), configure(lab, Home::Zone(zone), NAME, "cairn.toml", &filled)?));
    let command = shape.gateway.split_whitespace().map(|word| fill(word, &known)).collect::<anyhow::Result<Vec<_>>>()?;
    ensure!(!command.is_empty(), "--gateway is empty; a lab without gateways is --gateway {NONE}");
    Ok(Some(Component {
        home: Home::Zone(zone),
        name: NAME.to_owned(),
        command,
        environment: vec![
            ("CAIRN_ROOT_ACCESS_KEY_ID".to_owned(), ACCESS_KEY_ID.to_owned()),
            ("CAIRN_ROOT_SECRET_ACCESS_KEY".to_owned(), SECRET_ACCESS_KEY.to_owned()),
            // A variable, because release 0.1.0 rejects an unknown key. A custom file decides for itself.
            ("CAIRN_PATRONI_EARLY_FAILOVER".to_owned(), if shape.gateway_config.is_none() { "true" } else { "" }.to_owned()),
        ],
        as_postgres: false,
        phase: PHASE,
    }))
}

/// The configuration of the additional catalog databases.
fn additional_databases(databases: u8) -> String {
    let further = (1..databases)
        .map(|number| format!("\n[[further_databases]]\nconnection = \"{{postgresql}}\"\nschema = \"cairn_{number}\"\n"));
    further.collect()
}

/// Writes the shared master key, readable only by its owner, and returns its path.
fn master_key(directory: &Path) -> anyhow::Result<PathBuf> {
    let path = directory.join("master-key");
    std::fs::create_dir_all(directory).with_context(|| format!("{} cannot be created", directory.display()))?;
    let opened = std::fs::OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&path);
    let written = opened.and_then(|mut file| writeln!(file, "{MASTER_KEY}"));
    written.with_context(|| format!("{} cannot be written", path.display()))?;
    Ok(path)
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
