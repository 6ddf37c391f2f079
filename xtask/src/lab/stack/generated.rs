//! Runs `cairn cluster init` for the lab's three hosts, and turns its systemd units into components.
//!
//! The lab takes the place of `install.sh` and systemd. It moves every path into the component's directory. It turns TLS off,
//! because its proxy finds the responses to drop by their text. The `hosts-*` suites install the output unchanged.

use std::fmt::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};

use super::{ACCESS_KEY_ID, Programs, SECRET_ACCESS_KEY, Shape, Stack, configure, gate, gateway, patroni};
use crate::lab::component::{self, Component, Home};
use crate::lab::namespaces;
use crate::lab::plan::{Name, Place, Zone, ports};
use crate::process::capture;

/// The master key of a lab's gateways. It protects only stores inside a lab.
const MASTER_KEY: &str = "6c61622d6c61622d6c61622d6c61622d6c61622d6c61622d6c61622d6c61622d";

/// The output of `cairn cluster init`.
pub struct Generated<'a> {
    lab: &'a Name,
    programs: &'a Programs,
    directory: PathBuf,
}

/// A generated service, and the component that it becomes.
pub struct Unit<'a> {
    /// The unit's name, without `.service`.
    pub name: &'a str,
    /// Its directory below `/etc/cairn`, which becomes the component's directory.
    pub configuration: &'a str,
    /// Its data directory on a real host.
    pub data_on_host: &'a str,
    /// The path in the component's directory that replaces that directory.
    pub data_in_lab: &'a str,
    pub component: &'a str,
    pub phase: u8,
}

impl<'a> Generated<'a> {
    pub fn new(lab: &'a Name, shape: &Shape, programs: &'a Programs) -> anyhow::Result<Self> {
        let file = lab.directory().join("cluster.toml");
        let directory = lab.directory().join("cluster");
        let has_proxy_protocol = speaks_proxy_protocol(shape, programs)?;
        let help = capture(Command::new(&programs.generator).args(["cluster", "init", "--help"]))?;
        // A generator that knows the key requires it.
        let no_balancers = if !has_proxy_protocol && help.contains("load_balancers") { "load_balancers = []\n" } else { "" };
        std::fs::write(&file, format!("{no_balancers}{}", cluster_file(shape, has_proxy_protocol)?))?;
        // Fixed secrets let every lab command connect without reading them.
        let secrets = directory.join("secrets");
        std::fs::create_dir_all(&secrets)?;
        std::fs::write(secrets.join("master-key"), format!("{MASTER_KEY}\n"))?;
        let root_key = format!("aws_access_key_id = {ACCESS_KEY_ID}\naws_secret_access_key = {SECRET_ACCESS_KEY}\n");
        std::fs::write(secrets.join("root-credentials"), root_key)?;
        for role in [patroni::USER, patroni::ADMINISTRATOR] {
            std::fs::write(secrets.join(format!("{role}-password")), patroni::PASSWORD)?;
        }
        capture(Command::new(&programs.generator).args(["cluster", "init"]).arg(file).env_clear())?;
        let generated = Self { lab, programs, directory };
        if !has_proxy_protocol {
            generated.balance_without_proxy_protocol()?;
        }
        Ok(generated)
    }

    /// Points the load balancers at the ordinary S3 port, for gateways that have no other.
    fn balance_without_proxy_protocol(&self) -> anyhow::Result<()> {
        for entry in std::fs::read_dir(&self.directory)? {
            let path = entry?.path();
            if path.extension().is_some_and(|extension| extension == "cfg") {
                std::fs::write(&path, self.read(&path)?.replace(":9003 send-proxy-v2", &format!(":{}", ports::S3)))?;
            }
        }
        Ok(())
    }

    /// Reads a generated file.
    pub fn read(&self, path: impl AsRef<Path>) -> anyhow::Result<String> {
        let path = self.directory.join(path);
        std::fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))
    }

    /// Whether a host has this service. That depends on the release of the generator.
    pub fn has(&self, zone: Zone, unit: &Unit<'_>) -> bool {
        self.directory.join(format!("hosts/{}/units/{}.service", zone.name(), unit.name)).exists()
    }

    /// Sets a host's kernel parameters in its network. Releases up to 0.3.0 generate none.
    pub fn apply_sysctls(&self, zone: Zone) -> anyhow::Result<()> {
        let text = self.read(format!("hosts/{}/sysctl.conf", zone.name())).unwrap_or_default();
        let mut settings = text.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once(" = "));
        settings.try_for_each(|(name, value)| namespaces::set_sysctl(&self.lab.namespace(Place::Zone(zone)), name, value))
    }

    /// Copies a service's configuration into its component's directory, and returns the component.
    pub fn component(&self, zone: Zone, unit: &Unit<'_>) -> anyhow::Result<Component> {
        let home = Home::Zone(zone);
        let host = Path::new("hosts").join(zone.name());
        let directory = component::directory(self.lab, home, unit.component);
        std::fs::create_dir_all(directory.join(unit.data_in_lab))?;
        // These two services name each other's files.
        let [of_patroni, of_gate] = [patroni::NAME, gate::NAME].map(|name| component::directory(self.lab, home, name));
        let shared = [
            ("/usr/local/lib/cairn/cairn", &*self.programs.cairn),
            ("/usr/local/lib/cairn/etcd", &self.programs.etcd),
            ("/usr/local/lib/cairn/patroni", &self.programs.patroni),
            ("/usr/local/lib/cairn/postgresql", Path::new(patroni::PROGRAMS)),
            ("/usr/local/lib/cairn/promotion-gate/cairn", &self.programs.generator),
            ("/usr/local/lib/cairn/weed", &self.programs.weed),
            ("/etc/cairn/patroni", &of_patroni),
            ("/etc/cairn/promotion-gate", &of_gate),
        ];
        let etc = format!("/etc/cairn/{}", unit.configuration);
        let data = directory.join(unit.data_in_lab);
        let own = [(&*etc, &*directory), ("/etc/cairn/cairn.toml", &directory.join("cairn.toml")), (unit.data_on_host, &data)];
        let relocate = |text: String| {
            own.iter()
                .chain(&shared)
                .fold(text, |text, (from, to)| text.replace(from, to.to_string_lossy().trim_end_matches('/')))
        };
        let sources = std::fs::read_dir(self.directory.join(&host).join("etc").join(unit.configuration)).into_iter().flatten();
        let mut sources = sources.map(|entry| Ok(entry?.path())).collect::<anyhow::Result<Vec<_>>>()?;
        if unit.name == "cairn" {
            sources.push(host.join("etc/cairn.toml"));
        }
        for source in sources {
            let name = source.file_name().context("a file has no name")?.to_string_lossy();
            let path = configure(self.lab, home, unit.component, &name, &relocate(self.read(&source)?))?;
            let mode = if name.starts_with("pg_") { 0o700 } else { 0o600 };
            std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode))?;
        }
        let text = relocate(self.read(host.join(format!("units/{}.service", unit.name)))?).replace("\\\n", " ");
        let setting = |key: &str| text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
        let variables = setting("EnvironmentFile").map(|file| self.read(file)).transpose()?.unwrap_or_default();
        let variables = variables.lines().filter_map(|line| line.split_once('='));
        Ok(Component {
            home,
            name: unit.component.to_owned(),
            command: setting("ExecStart").context("a unit has no ExecStart")?.split_whitespace().map(str::to_owned).collect(),
            environment: variables.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
            as_postgres: setting("User") == Some("postgres"),
            phase: unit.phase,
        })
    }
}

/// Replaces a part of a generated text, which must have it.
pub fn adapt(text: &str, from: &str, to: &str) -> anyhow::Result<String> {
    ensure!(text.contains(from), "the output of `cairn cluster init` no longer has {from:?}");
    Ok(text.replace(from, to))
}

/// The mount point of a host's disk, from 1.
pub fn disk(number: u16) -> String {
    format!("/mnt/disk{number}")
}

/// Custom gateways and older releases have no port for it.
fn speaks_proxy_protocol(shape: &Shape, programs: &Programs) -> anyhow::Result<bool> {
    if shape.stack != Stack::Cairn || shape.gateway != gateway::CAIRN || shape.gateway_config.is_some() {
        return Ok(false);
    }
    Ok(capture(Command::new(&programs.cairn).args(["serve", "--help"]))?.contains("--proxy-protocol-listen"))
}

fn cluster_file(shape: &Shape, has_proxy_protocol: bool) -> anyhow::Result<String> {
    let mut text = format!("tls = false\nendpoints = [\"s3.localhost\"]\nvolume_size = \"{}MiB\"\n", shape.volume_mib);
    if has_proxy_protocol {
        // Connections come from a border's address through the lab's proxy, and benchmarks start load balancers in the zones.
        let addresses: Vec<_> =
            Place::ALL.iter().flat_map(|place| [place.address(), place.border()]).map(|ip| ip.to_string()).collect();
        writeln!(text, "load_balancers = {addresses:?}")?;
    }
    // Stock SeaweedFS has no health port. With one on loopback, the load balancer checks the S3 port.
    let health = if shape.stack == Stack::SeaweedFs { "127.0.0.1" } else { "" };
    writeln!(text, "gateway_settings = '''\nhealth.listen = \"{health}:{}\"", ports::ADMIN)?;
    writeln!(text, "metrics.listen = \":{}\"", ports::METRICS)?;
    for number in 1..shape.databases {
        writeln!(text, "[[additional_databases]]\nconnection = {:?}\nschema = \"cairn_{number}\"", patroni::connection_string())?;
    }
    text.push_str("'''\n");
    let disks: Vec<_> = (1..=shape.volume_servers).map(disk).collect();
    for zone in Zone::ALL {
        writeln!(
            text,
            "\n[[hosts]]\nname = {0:?}\nzone = {0:?}\naddress = \"{1}\"\ndisks = {disks:?}",
            zone.name(),
            zone.address()
        )?;
    }
    Ok(text)
}
