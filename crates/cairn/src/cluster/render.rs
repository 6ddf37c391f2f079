//! Renders every generated file from its template.

use std::path::Path;

use minijinja::syntax::SyntaxConfig;
use minijinja::value::Serde;
use minijinja::{AutoEscape, Environment, Error, UndefinedBehavior, Value, context};
use serde::Serialize;

use super::backup::{Backup, Bucket};
use super::layout::{ClusterFile, Host};
use super::output::{Files, HOSTS};
use super::ports::{self, HealthPort};
use super::rotation::{Generation, Rotation, secret_name};
use super::secrets::Secrets;
use crate::config::values::{ParseError, error_at};

/// The gateway's configuration file, in `/etc/cairn`.
pub const GATEWAY_FILE: &str = "cairn.toml";
const GATEWAY_TEMPLATE: &str = include_str!("templates/cairn.toml");
const BALANCER_TEMPLATE: &str = include_str!("templates/haproxy.cfg");
const VOLUME_SLOTS: &str = include_str!("../../../../charts/cairn/files/volume-slots.sh");
const GATEWAY_UNIT: &str = include_str!("../../../../packaging/cairn.service");
/// The directories below which that unit can write.
const GATEWAY_WRITES: [&str; 2] = ["/mnt", "/srv"];
/// The S3 certificate and its key. They share one file so that they change atomically.
const S3_CERTIFICATE: &str = "s3.pem";
const BACKUP_CREDENTIALS: &str = "backup-credentials";
const BACKUP_CA: &str = "backup-ca.crt";
/// The files that the gateway reads again without a restart.
pub const RELOADED_FILES: [&str; 3] = [S3_CERTIFICATE, BACKUP_CREDENTIALS, BACKUP_CA];
/// The modules of the command `cairn-host`.
const HOST_PROGRAM: &[(&str, &str)] = &[
    ("archive.py", include_str!("../../../../packaging/hosts/cairn-host/archive.py")),
    ("backup.py", include_str!("../../../../packaging/hosts/cairn-host/backup.py")),
    ("disks.py", include_str!("../../../../packaging/hosts/cairn-host/disks.py")),
    ("etcd.py", include_str!("../../../../packaging/hosts/cairn-host/etcd.py")),
    ("gate.py", include_str!("../../../../packaging/hosts/cairn-host/gate.py")),
    ("installation.py", include_str!("../../../../packaging/hosts/cairn-host/installation.py")),
    ("log_queue.py", include_str!("../../../../charts/cairn/files/log_queue.py")),
    ("machine.py", include_str!("../../../../packaging/hosts/cairn-host/machine.py")),
    ("main.py", include_str!("../../../../packaging/hosts/cairn-host/main.py")),
    ("maintenance.py", include_str!("../../../../packaging/hosts/cairn-host/maintenance.py")),
    ("recovery.py", include_str!("../../../../packaging/hosts/cairn-host/recovery.py")),
    ("restore.py", include_str!("../../../../packaging/hosts/cairn-host/restore.py")),
    ("rotation.py", include_str!("../../../../packaging/hosts/cairn-host/rotation.py")),
    ("standby.py", include_str!("../../../../packaging/hosts/cairn-host/standby.py")),
    ("survey.py", include_str!("../../../../packaging/hosts/cairn-host/survey.py")),
    ("upgrade.py", include_str!("../../../../packaging/hosts/cairn-host/upgrade.py")),
    ("upgrade_state.py", include_str!("../../../../packaging/hosts/cairn-host/upgrade_state.py")),
    ("versions.json", include_str!("../../../../packaging/hosts/cairn-host/versions.json")),
    ("versions.py", include_str!("../../../../packaging/hosts/cairn-host/versions.py")),
];
/// PostgreSQL's `max_connections` is sized for at least this many gateways, even in a cluster that has fewer.
const GATEWAYS_MIN: usize = 10;

/// A systemd service of one host.
#[derive(Debug, Serialize)]
pub struct Service {
    pub unit: String,
    /// Selects the service's command in the template of the unit.
    kind: &'static str,
    user: &'static str,
    /// Its directory below `/etc/cairn`.
    pub configuration: &'static str,
    /// The mount point or directory that must exist, and the data directory below it.
    parent: String,
    data: String,
    /// The port of a volume server.
    port: Option<usize>,
}

/// A host's services, in the order in which they start.
pub fn services(layout: &ClusterFile, host: &Host) -> Vec<Service> {
    let service = |unit: &str, kind, user, configuration, parent: &str, data: &str| Service {
        unit: unit.to_owned(),
        kind,
        user,
        configuration,
        parent: parent.to_owned(),
        data: format!("{parent}/{data}"),
        port: None,
    };
    let mut services = Vec::new();
    if let Some(database) = &host.database {
        services.push(service("cairn-etcd", "etcd", "cairn-etcd", "etcd", "/var/lib", "cairn-etcd"));
        // install.sh follows this order, so the hook and the wrappers exist before Patroni's file names them.
        services.push(service("cairn-promotion-gate", "gate", "postgres", "promotion-gate", database, "cairn-postgresql"));
        services.push(service("cairn-patroni", "patroni", "postgres", "patroni", database, "cairn-postgresql"));
        services.push(service("cairn-master", "master", "cairn-seaweedfs", "seaweedfs", "/var/lib", "cairn-master"));
    }
    for disk in &host.disks {
        let unit = format!("cairn-volume-{}", disk.number);
        let server = service(&unit, "volume", "cairn-seaweedfs", "seaweedfs", &disk.path, "cairn-volumes");
        services.push(Service { port: Some(8079 + disk.number), ..server });
    }
    services.push(service("cairn", "gateway", "cairn", "gateway", "/var/lib", "cairn"));
    if layout.backup.is_some()
        && let Some(database) = &host.database
    {
        services.push(service("cairn-backup", "backup", "postgres", "backup", database, "cairn-backup"));
    }
    services.push(service("cairn-upkeep", "upkeep", "root", "upkeep", "/var/lib", "cairn-upkeep"));
    services
}

/// PostgreSQL's `max_connections` for this many hosts. Each host's gateway opens up to 36 connections.
pub fn connections(hosts: usize) -> usize {
    100 + 40 * hosts.max(GATEWAYS_MIN)
}

fn environment(layout: &ClusterFile, rotation: Rotation) -> Result<Environment<'static>, Error> {
    let mut environment = Environment::new();
    environment.set_syntax(SyntaxConfig::builder().trim_blocks(true).keep_trailing_newline(true).build()?);
    environment.set_auto_escape_callback(|_| AutoEscape::None);
    environment.set_undefined_behavior(UndefinedBehavior::Strict);
    environment.add_global("cluster", Value::from(Serde(layout)));
    environment.add_global("first_hosts", Value::from(Serde(layout.first_hosts().collect::<Vec<_>>())));
    environment.add_global("domains", Value::from(Serde(layout.domains().collect::<Vec<_>>())));
    environment.add_global("scheme", if layout.tls { "https" } else { "http" });
    environment.add_global("connections", connections(layout.hosts.len()));
    environment.add_global("rotation", rotation.0);
    environment.add_global("used", Value::from(Serde(Generation::of(rotation.used()))));
    environment.add_global("accepted", Value::from(Serde(rotation.accepted().map(Generation::of).collect::<Vec<_>>())));
    let health = HealthPort::of(layout);
    environment.add_global("health_port", Value::from(Serde(health.number())));
    environment.add_global("generates_health_port", health == HealthPort::Generated);
    environment.add_global("proxy_protocol_port", ports::PROXY_PROTOCOL);
    environment.add_global("header", "Generated by `cairn cluster init`. The next installation replaces this file.");
    Ok(environment)
}

/// The template values that are specific to one host. `first` is the database host of its zone.
fn of_host(layout: &ClusterFile, host: &Host) -> Value {
    let first = layout.first_hosts().find(|first| first.zone == host.zone);
    context! { host => Serde(host), first => Serde(first), services => Serde(services(layout, host)) }
}

/// Renders one gateway's configuration file and checks it as the gateway does. An error in the administrator's
/// `gateway_settings` is reported at the corresponding line of the cluster file.
pub fn check_gateway_settings(layout: &ClusterFile) -> Result<(), ParseError> {
    let (Some(host), Some(start)) = (layout.hosts.first(), layout.gateway_settings_lines.first()) else { return Ok(()) };
    if let Some(key) = ports::proxy_protocol_conflict(layout) {
        let port = ports::PROXY_PROTOCOL;
        return error_at(*start, format!("gateway_settings: {key} has port {port}, which load_balancers needs. Choose another"));
    }
    let text = environment(layout, Rotation::default())
        .and_then(|environment| environment.render_str(GATEWAY_TEMPLATE, of_host(layout, host)));
    let text = text.or_else(|error| error_at(*start, error.to_string()))?;
    let error = match crate::config::read::settings(&text, Path::new("/etc/cairn")).map(crate::config::check) {
        Ok(checked) => return checked.or_else(|message| error_at(*start, format!("gateway_settings: {message}"))),
        Err(error) => error,
    };
    // The error's offset is in the rendered file. Convert it to a line of `gateway_settings`.
    let settings_start = text.rfind(&layout.gateway_settings);
    let before_error = settings_start.and_then(|at| text.get(at..error.offset));
    let line = before_error.map_or(0, |before| before.matches('\n').count());
    let offset = layout.gateway_settings_lines.get(line).unwrap_or(start);
    let advice = if error.message.contains("duplicate") {
        ". Write keys with dots, such as s3.region = \"eu-1\", and omit those that this command sets"
    } else {
        ""
    };
    error_at(*offset, format!("gateway_settings: {}{advice}", error.message))
}

/// Renders the files of all hosts, the load balancer and the clients.
pub fn all(layout: &ClusterFile, secrets: &Secrets, output: &Path) -> Result<Files, Error> {
    let mut environment = environment(layout, secrets.rotation)?;
    let trimmed: std::collections::BTreeMap<_, _> = secrets.files.iter().map(|(name, text)| (name, text.trim())).collect();
    environment.add_global("secrets", Value::from(Serde(trimmed)));
    let render = |template, values: &Value| environment.render_str(template, values.clone());
    let client = output.join("client").display().to_string().replace('\'', r"'\''");
    // Without a `site`, the template renders the load balancer that is outside the three datacentres.
    let shared = context! { client, site => () };
    let mut files = Files::from([
        (".gitignore".to_owned(), "*\n".to_owned()),
        ("haproxy.cfg".to_owned(), render(BALANCER_TEMPLATE, &shared)?),
        ("client/env".to_owned(), render(include_str!("templates/env"), &shared)?),
        ("client/credentials".to_owned(), crate::root_key::text(&secrets.root_key)),
    ]);
    for Host { zone, .. } in layout.first_hosts() {
        files.insert(format!("haproxy-{zone}.cfg"), render(BALANCER_TEMPLATE, &context! { site => zone })?);
    }
    if layout.tls {
        files.insert("client/ca.crt".to_owned(), secrets.authorities());
    }
    for host in &layout.hosts {
        let values = of_host(layout, host);
        let mut add = |path: &str, text: String| files.insert(format!("{HOSTS}/{}/{path}", host.name), text);
        add("install.sh", include_str!("../../../../packaging/hosts/install.sh").to_owned());
        add("needrestart.conf", include_str!("../../../../packaging/hosts/needrestart.conf").to_owned());
        add("etc/rotation", format!("{}\n", secrets.rotation.0));
        add("sysctl.conf", render(include_str!("templates/sysctl.conf"), &values)?);
        add("host.env", render(include_str!("templates/host.env"), &values)?);
        add("etc/host.json", render(include_str!("templates/host.json"), &values)?);
        for &(name, text) in HOST_PROGRAM {
            add(&format!("cairn-host/{name}"), text.to_owned());
        }
        add(&format!("etc/{GATEWAY_FILE}"), render(GATEWAY_TEMPLATE, &values)?);
        for service in services(layout, host) {
            let unit = match service.kind {
                "gateway" => gateway_unit(layout),
                _ => render(include_str!("templates/unit.service"), &context! { service => Serde(&service), ..values.clone() })?,
            };
            add(&format!("units/{}.service", service.unit), unit);
            for (name, text) in service_files(&environment, &values, layout, secrets, host, &service)? {
                add(&format!("etc/{}/{name}", service.configuration), text);
            }
        }
    }
    Ok(files)
}

/// The files of a service's directory below `/etc/cairn`, by name. `values` are those of its host.
fn service_files(
    environment: &Environment<'_>,
    values: &Value,
    layout: &ClusterFile,
    secrets: &Secrets,
    host: &Host,
    service: &Service,
) -> Result<Vec<(&'static str, String)>, Error> {
    let render = |template| environment.render_str(template, values.clone());
    let mut files = match service.configuration {
        "gateway" => gateway_secrets(secrets, host, layout.backup.as_ref().and_then(Backup::gateway_bucket)),
        "backup" => {
            let ca = layout.backup.iter().find_map(|backup| backup.bucket.as_ref()?.ca.clone());
            let file = ("pgbackrest.conf", render(include_str!("templates/pgbackrest.conf"))?);
            let script = ("pgbackrest-push.sh", render(include_str!("templates/archive.sh.j2"))?);
            [file, script].into_iter().chain(ca.map(|ca| ("repository-ca.crt", ca))).collect()
        }
        "patroni" => vec![
            ("patroni.yml", render(include_str!("templates/patroni.yml"))?),
            ("create-database.sql", render(include_str!("templates/create-database.sql"))?),
            ("roles.sql", render(include_str!("templates/roles.sql"))?),
        ],
        "promotion-gate" => gate_files(environment)?,
        "etcd" if layout.tls => vec![("start.sh", include_str!("../../../../packaging/hosts/start-etcd.sh").to_owned())],
        "seaweedfs" => vec![
            ("security.toml", render(include_str!("templates/security.toml"))?),
            ("volume-slots.sh", VOLUME_SLOTS.to_owned()),
        ],
        _ => Vec::new(),
    };
    if !matches!(service.kind, "backup" | "gate")
        && let Some(tls) = tls_files(secrets, host)
    {
        files.extend(tls);
    }
    Ok(files)
}

fn gate_files(environment: &Environment<'_>) -> Result<Vec<(&'static str, String)>, Error> {
    let template = include_str!("templates/gated-program.sh.j2");
    let wrapper = |program| Ok((program, environment.render_str(template, context! { program })?));
    ["pg_rewind", "pg_basebackup"].into_iter().map(wrapper).collect()
}

/// The unit of the Debian package, with the root key and a check of the configuration file.
fn gateway_unit(layout: &ClusterFile) -> String {
    let start = r#"EnvironmentFile=/etc/cairn/gateway/root-key.env
# A package upgrade can replace the file with the default one, which would start an empty embedded store.
ExecStartPre=/bin/sh -c 'grep -q "^# Generated by .cairn cluster init" /etc/cairn/cairn.toml || \
    { echo "/etc/cairn/cairn.toml is not the generated file. Run install.sh again." >&2; exit 1; }'
ExecStart=/usr/local/lib/cairn/cairn"#;
    let unit = GATEWAY_UNIT.replace("ExecStart=/usr/bin/cairn", start).replace("Documentation=man:cairn-serve(1)\n", "");
    let directory = layout.backup.as_ref().and_then(Backup::store_directory);
    if directory.is_none_or(|directory| GATEWAY_WRITES.iter().any(|parent| directory.starts_with(parent))) {
        return unit;
    }
    // With the directory in `ReadWritePaths`, a dead mount would block the gateway's start.
    unit.replace("ProtectSystem=strict", "ProtectSystem=full")
}

fn gateway_secrets(secrets: &Secrets, host: &Host, bucket: Option<&Bucket>) -> Vec<(&'static str, String)> {
    let id = &secrets.root_key.access_key_id;
    let secret = String::from_utf8_lossy(secrets.root_key.secret.expose());
    let mut files = vec![
        ("master-key", secrets.get("master-key").to_owned()),
        ("postgresql-password", secrets.get(&secret_name(secrets.rotation.used(), "cairn-password")).to_owned()),
        ("root-key.env", format!("CAIRN_ROOT_ACCESS_KEY_ID={id}\nCAIRN_ROOT_SECRET_ACCESS_KEY={secret}\n")),
    ];
    files.extend(secrets.files.get(&format!("s3-{}.pem", host.name)).map(|pem| (S3_CERTIFICATE, pem.clone())));
    if let Some(bucket) = bucket {
        files.push((BACKUP_CREDENTIALS, bucket.credentials()));
        files.extend(bucket.ca.clone().map(|ca| (BACKUP_CA, ca)));
    }
    files
}

/// The files for TLS between the hosts, or `None` if the cluster does not use TLS.
fn tls_files(secrets: &Secrets, host: &Host) -> Option<[(&'static str, String); 3]> {
    // The file has a comment line, the certificate and then the key.
    let (_, pair) = secrets.get(&format!("host-{}.pem", host.name)).split_once('\n')?;
    let (certificate, key) = pair.split_at(pair.rfind("-----BEGIN")?);
    Some([("ca.crt", secrets.authorities()), ("host.crt", certificate.to_owned()), ("host.key", key.to_owned())])
}
