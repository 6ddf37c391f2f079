//! Tells the administrator what to do with the generated files: what to install, and what to restart in which order.

use super::layout::{ClusterFile, Host};
use super::output::{Files, HOSTS, Output};
use super::ports::{HealthPort, PROXY_PROTOCOL};
use super::render::{GATEWAY_FILE, S3_CERTIFICATE, Service, connections, services};
use super::state::State;

const WAIT: &str = "sudo cairn admin --config /etc/cairn/cairn.toml zone wait";
const NO_BACKUP: &str = "\nwarning: the catalog has no backup, and the objects cannot be read without it. Set backup.destination \
    (docs/operations/hosts-backup.md).\n";
const NO_BALANCERS: &str = "\nwarning: behind a load balancer, policies and logs see its address instead of the client's. Set \
    load_balancers to the addresses that it connects from (docs/how-to/reverse-proxy.md).\n";
const PATRONICTL: &str = "sudo patronictl -c /etc/cairn/patroni";

/// Compares the new files with those in the output directory, so it must run before they are written.
pub fn describe(output: &Output, layout: &ClusterFile, previous: Option<&State>, files: &Files) -> String {
    let directory = output.directory.display();
    let install = |host: &Host| {
        format!("Copy {directory}/{HOSTS}/{0} to {1}, and run there: sudo sh {0}/install.sh", host.name, host.address)
    };
    let changed_below = |prefix: &str| -> Vec<&String> {
        let below = files.range(prefix.to_owned()..).take_while(|(path, _)| path.starts_with(prefix));
        below.filter(|(path, text)| !output.has(path, text)).map(|(path, _)| path).collect()
    };
    let has_changed = |prefix: &str| !changed_below(prefix).is_empty();
    let has_changed_settings = |prefix: &str| changed_below(prefix).iter().any(|path| !path.ends_with(S3_CERTIFICATE));
    let balancers = balancer_advice(output, layout);
    let mut steps = Vec::new();
    let mut reminder = String::new();
    let heading = if let Some(previous) = previous {
        if layout.backup.is_some() && !previous.has_backup_passphrase {
            steps.push(format!("Back up {directory} again. It has a new passphrase, without which no backup can be restored."));
        }
        // A load balancer must leave a port before the gateways close it, and must not use one before they have opened it.
        let are_balancers_first = previous.has_proxy_protocol && layout.load_balancers.is_empty();
        let mut update = has_changed("haproxy").then(|| format!("Update the load balancers, and reload them: {balancers}"));
        steps.extend(update.take_if(|_| are_balancers_first));
        let (hosts, needed) = (layout.hosts.len(), connections(layout.hosts.len()));
        if needed > connections(previous.hosts.len()) {
            steps.push(format!("On one zone's first host: {PATRONICTL} edit-config -p max_connections={needed}"));
            steps.push("On each zone's first host: sudo cairn-host restart".to_owned());
        } else if needed > connections(0) {
            // The administrator may not have followed the steps of the run that added the hosts.
            reminder =
                format!("\n{hosts} hosts need max_connections={needed} or more. Check it with: {PATRONICTL} show-config\n");
        }
        for known in previous.hosts.iter().filter(|known| layout.hosts.iter().all(|host| host.name != known.name)) {
            let name = &known.name;
            steps.push(format!("On {name}, stop and disable every service whose name starts with cairn, and delete /etc/cairn."));
        }
        for host in layout.hosts.iter().filter(|host| has_changed(&format!("{HOSTS}/{}/", host.name))) {
            steps.push(install(host));
            let root = format!("{HOSTS}/{}", host.name);
            let needs_restart = |service: &Service| {
                let unit = format!("{root}/units/{}.service", service.unit);
                let is_installed = output.directory.join(&unit).exists();
                let is_gateway_changed = service.unit == "cairn" && has_changed(&format!("{root}/etc/{GATEWAY_FILE}"));
                // install.sh restarts the services of `cairn-host` itself.
                is_installed
                    && !matches!(service.configuration, "backup" | "upkeep")
                    && (has_changed(&unit)
                        || has_changed_settings(&format!("{root}/etc/{}/", service.configuration))
                        || is_gateway_changed)
            };
            if services(layout, host).iter().any(needs_restart) {
                steps.push(format!("On {}: sudo cairn-host restart", host.name));
            }
        }
        steps.extend(update);
        if steps.is_empty() {
            return format!("{directory} is up to date. Finish any steps that an earlier run printed.\n{reminder}");
        }
        format!("Updated {directory}, and kept its secrets. Do this in order, one host at a time:")
    } else {
        steps.push(format!("Back up {directory}. It holds the master key, and every later run needs it."));
        steps.extend(layout.hosts.iter().map(install));
        steps.push(format!("On any host, wait for the store: {WAIT} --timeout 5m"));
        steps.push(format!("Point the AWS tools at it: . {directory}/client/env"));
        steps.push(format!("Put a load balancer in front of the gateways: {balancers}"));
        format!("Wrote {directory} for {} hosts. Next:", layout.hosts.len())
    };
    if layout.backup.is_none() {
        reminder.push_str(NO_BACKUP);
    }
    if layout.load_balancers.is_empty() {
        reminder.push_str(NO_BALANCERS);
    }
    let lines = (1..).zip(steps).map(|(number, step)| format!("{number:3}. {step}\n"));
    std::iter::once(heading + "\n\n").chain(lines).chain([reminder]).collect()
}

fn balancer_advice(output: &Output, layout: &ClusterFile) -> String {
    let directory = output.directory.display();
    let s3 = if layout.load_balancers.is_empty() { 9000 } else { PROXY_PROTOCOL };
    let ports = HealthPort::of(layout).number().map_or(format!("port {s3}"), |health| format!("ports {s3} and {health}"));
    format!(
        "open {ports} of each host to HAProxy. Use {directory}/haproxy-ZONE.cfg in a datacentre, and {directory}/haproxy.cfg \
         elsewhere."
    )
}
