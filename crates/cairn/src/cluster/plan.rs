//! Tells the administrator what to do with the generated files: what to install, and what to restart in which order.

use super::layout::{ClusterFile, Host};
use super::output::{Files, HOSTS, Output};
use super::ports::{HealthPort, PROXY_PROTOCOL};
use super::render::{GATEWAY_FILE, RELOADED_FILES, Service, connections, services};
use super::rotation::{Rotation, Step, secret_name};
use super::state::InstalledCluster;

const ADMIN: &str = "sudo cairn admin --config /etc/cairn/cairn.toml";
const BACK_UP: &str = "sudo cairn backup --config /etc/cairn/cairn.toml create --ignore-existing";
const RESTORE_REMINDER: &str = "\nbackup.restore_from is set. Until the store is restored, skip `cairn-host restart`. \
    Afterwards, remove the key.\n";
const NO_BACKUP: &str = "\nwarning: the catalog has no backup, and the objects cannot be read without it. Set backup.destination \
    (docs/operations/clustered-backup.md#on-hosts).\n";
const PATRONICTL: &str = "sudo patronictl -c /etc/cairn/patroni";

/// Returns the instructions for the administrator. This function compares the new files with those in the output directory, so
/// the caller must call it before writing them.
pub fn describe(output: &Output, layout: &ClusterFile, previous: Option<&InstalledCluster>, files: &Files) -> String {
    let directory = output.directory.display();
    let mut text = if let Some(previous) = previous {
        let steps = update_steps(output, layout, previous, files);
        let reminders = update_reminders(output, layout, previous);
        if steps.is_empty() {
            return format!("{directory} is up to date. Finish any steps that an earlier run printed.\n{reminders}");
        }
        let heading = format!("Updated {directory}, and kept its secrets. Do this in order, one host at a time:");
        numbered(&heading, steps) + &reminders
    } else {
        numbered(&format!("Wrote {directory} for {} hosts. Next:", layout.hosts.len()), first_steps(output, layout))
    };
    if layout.backup.is_none() {
        text.push_str(NO_BACKUP);
    }
    text
}

/// The steps that install a new cluster.
fn first_steps(output: &Output, layout: &ClusterFile) -> Vec<String> {
    let directory = output.directory.display();
    let mut steps = vec![format!("Back up {directory}. It holds the master key, and every later run needs it.")];
    steps.extend(layout.hosts.iter().map(|host| installation(output, host)));
    if let Some(restore) = layout.restore() {
        steps.push(format!("On any host, wait for the restore of {}: {ADMIN} zone wait --timeout 24h", restore.address));
        steps.push(format!("Review the store, as this command explains: {ADMIN} catalog status"));
    } else {
        steps.push(format!("On any host, wait for the store: {ADMIN} zone wait --timeout 5m"));
    }
    steps.extend(store_backup_steps(layout, None));
    steps.push(format!("Point the AWS tools at it: . {directory}/client/env"));
    if !layout.load_balancers.is_empty() {
        steps.push(format!("Put a load balancer in front of the gateways: {}", balancer_advice(output, layout)));
    }
    if layout.restore().is_some() {
        steps.push("Remove restore_from and restore_generation from the cluster file, and run this command again.".to_owned());
    }
    steps
}

/// The steps that complete the store's first backup at a new address. `previous` is the address of the previous run.
fn store_backup_steps(layout: &ClusterFile, previous: Option<&str>) -> Vec<String> {
    let Some(store) = layout.store_backup().filter(|store| previous != Some(store.address.as_str())) else { return Vec::new() };
    vec![
        format!("On any host, confirm that you have a copy of the master key: {ADMIN} master-key confirm-backup"),
        format!("On any host, wait for the first backup to {}: {BACK_UP}", store.address),
    ]
}

/// The steps that bring an installed cluster up to date.
fn update_steps(output: &Output, layout: &ClusterFile, previous: &InstalledCluster, files: &Files) -> Vec<String> {
    let directory = output.directory.display();
    let mut steps = Vec::new();
    if layout.backup.is_some() && !previous.has_backup_passphrase {
        steps.push(format!("Back up {directory} again. It has a new passphrase, without which no backup can be restored."));
    }
    // A load balancer must leave a port before the gateways close it, and must not use one before they have opened it.
    if previous.has_proxy_protocol && layout.load_balancers.is_empty() {
        steps.push(format!("Move the clients off the load balancers, because the gateways will close port {PROXY_PROTOCOL}."));
    }
    let needed = connections(layout.hosts.len());
    if needed > connections(previous.hosts.len()) {
        steps.push(format!("On one zone's database host: {PATRONICTL} edit-config -p max_connections={needed}"));
        steps.push("On each zone's database host: sudo cairn-host restart".to_owned());
    }
    for name in removed_hosts(layout, previous) {
        steps.push(format!("On {name}, stop and disable every service whose name starts with cairn, and delete /etc/cairn."));
    }
    for host in layout.hosts.iter().filter(|host| has_changed(output, files, &format!("{HOSTS}/{}/", host.name))) {
        steps.push(installation(output, host));
        if services(layout, host).iter().any(|service| needs_restart(output, files, host, service)) {
            steps.push(format!("On {}: sudo cairn-host restart", host.name));
        }
    }
    if !layout.load_balancers.is_empty() && has_changed(output, files, "haproxy") {
        steps.push(format!("Update the load balancers, and reload them: {}", balancer_advice(output, layout)));
    }
    steps.extend(store_backup_steps(layout, previous.store_backup.as_deref()));
    steps
}

/// The notes that follow the steps of an update.
fn update_reminders(output: &Output, layout: &ClusterFile, previous: &InstalledCluster) -> String {
    let hosts = layout.hosts.len();
    let needed = connections(hosts);
    // An earlier run added the hosts and told the administrator to raise `max_connections`, but that step may have been skipped.
    let connections_min = connections(0);
    let was_raised_earlier = needed > connections_min && needed <= connections(previous.hosts.len());
    let mut text = if was_raised_earlier {
        format!("\n{hosts} hosts need max_connections={needed} or more. Check it with: {PATRONICTL} show-config\n")
    } else {
        String::new()
    };
    for name in removed_hosts(layout, previous) {
        text.extend(["\nThe files of ", name, " stay valid until you rotate the secrets (docs/operations/hosts.md).\n"]);
        let next_generation_directory = secret_name(previous.rotation.accepted().start() + 1, "");
        if output.secret_path(&next_generation_directory).exists() {
            text.push_str("It may have the secrets of an unfinished rotation too. Finish that, and then run another.\n");
        }
    }
    if layout.restore().is_some() {
        text.push_str(RESTORE_REMINDER);
    }
    text
}

/// The names of the previous run's hosts that the cluster file no longer has.
fn removed_hosts<'a>(layout: &ClusterFile, previous: &'a InstalledCluster) -> Vec<&'a str> {
    let names = previous.hosts.iter().map(|known| known.name.as_str());
    names.filter(|name| layout.hosts.iter().all(|host| host.name != *name)).collect()
}

/// The paths with this prefix whose files differ from the previous run's.
fn changed_paths<'a>(output: &Output, files: &'a Files, prefix: &str) -> Vec<&'a String> {
    let below = files.range(prefix.to_owned()..).take_while(|(path, _)| path.starts_with(prefix));
    below.filter(|(path, text)| !output.has(path, text)).map(|(path, _)| path).collect()
}

fn has_changed(output: &Output, files: &Files, prefix: &str) -> bool {
    !changed_paths(output, files, prefix).is_empty()
}

/// Whether the administrator must restart a service after installing the host's new files.
fn needs_restart(output: &Output, files: &Files, host: &Host, service: &Service) -> bool {
    let root = format!("{HOSTS}/{}", host.name);
    let unit = format!("{root}/units/{}.service", service.unit);
    let is_installed = output.directory.join(&unit).exists();
    // install.sh itself restarts the services that serve no requests.
    let is_restarted_by_script = matches!(service.configuration, "backup" | "upkeep" | "promotion-gate");
    if !is_installed || is_restarted_by_script {
        return false;
    }
    let changed_settings = changed_paths(output, files, &format!("{root}/etc/{}/", service.configuration));
    let have_settings_changed = changed_settings.iter().any(|path| !RELOADED_FILES.iter().any(|name| path.ends_with(*name)));
    let is_gateway_changed = service.unit == "cairn" && has_changed(output, files, &format!("{root}/etc/{GATEWAY_FILE}"));
    has_changed(output, files, &unit) || have_settings_changed || is_gateway_changed
}

/// Returns the instructions for one step of a rotation. Every run lists all of them, even if no file has changed, so that the
/// administrator can resume an interrupted step.
pub fn describe_rotation(output: &Output, layout: &ClusterFile, rotation: Rotation, files: &Files) -> String {
    let step = rotation.step();
    let directory = output.directory.display();
    let mut steps = vec![format!("Back up {directory} again.")];
    for host in &layout.hosts {
        steps.extend([installation(output, host), format!("On {}: sudo cairn-host restart", host.name)]);
    }
    steps.extend(layout.hosts.first().map(|host| format!("On {}: sudo cairn-host check-rotation", host.name)));
    if !layout.load_balancers.is_empty()
        && files.iter().any(|(path, text)| path.starts_with("haproxy") && !output.has(path, text))
    {
        steps.push(format!("Update the load balancers, and reload them: {}", balancer_advice(output, layout)));
    }
    if layout.tls && step != Some(Step::Switch) {
        let balancers = if HealthPort::of(layout).number().is_none() { " and load balancer" } else { "" };
        let why =
            if step == Some(Step::Trust) { "They need its second CA for the next step" } else { "It no longer has the old CA" };
        steps.push(format!("Give {directory}/client/ca.crt to every S3 client{balancers}. {why}."));
    }
    let next = match step {
        Some(Step::Trust) => "Run this command with --rotate switch.",
        Some(Step::Switch) => "Run this command with --rotate retire. Until then, the old secrets stay valid.",
        _ => "If a host was compromised, also replace the keys that docs/operations/hosts.md lists.",
    };
    steps.push(next.to_owned());
    numbered(&format!("{directory} has {rotation}. Do this in order, one host at a time, and skip what you have done:"), steps)
}

pub fn rotation_reminder(rotation: Rotation) -> &'static str {
    match rotation.step() {
        Some(Step::Trust) => "\nwarning: a rotation of the secrets is unfinished. Resume it with --rotate trust.\n",
        Some(Step::Switch) => "\nwarning: a rotation of the secrets is unfinished. Resume it with --rotate switch.\n",
        _ => "",
    }
}

fn installation(output: &Output, host: &Host) -> String {
    let directory = output.directory.display();
    format!("Copy {directory}/{HOSTS}/{0} to {1}, and run there: sudo sh {0}/install.sh", host.name, host.address)
}

fn numbered(heading: &str, steps: Vec<String>) -> String {
    let lines = (1..).zip(steps).map(|(number, step)| format!("{number:3}. {step}\n"));
    std::iter::once(format!("{heading}\n\n")).chain(lines).collect()
}

fn balancer_advice(output: &Output, layout: &ClusterFile) -> String {
    let directory = output.directory.display();
    let s3 = PROXY_PROTOCOL;
    let ports = HealthPort::of(layout).number().map_or(format!("port {s3}"), |health| format!("ports {s3} and {health}"));
    format!(
        "open {ports} of each host to HAProxy. Use {directory}/haproxy-ZONE.cfg in a datacentre, and {directory}/haproxy.cfg \
         elsewhere."
    )
}
