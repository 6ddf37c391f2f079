//! The load balancer: HAProxy in front of the gateways of all datacentres. It health-checks each gateway and sends new
//! connections to the ready ones. It runs in TCP mode, so clients see exactly what a gateway sent. It closes the connections to a
//! dead gateway, so that their clients retry elsewhere.

use std::io::{Read as _, Write as _};
use std::net::SocketAddrV4;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};

use super::generated::{Generated, adapt};
use super::{Shape, Stack, configure, words};
use crate::lab::component::{self, Component, Home};
use crate::lab::plan::{Name, Place, Zone, ports};

/// The component's name.
pub const NAME: &str = "haproxy";

/// The load balancer's component.
///
/// # Errors
/// If its configuration cannot be written.
pub fn component(lab: &Name, generated: &Generated<'_>, shape: &Shape, program: &Path) -> anyhow::Result<Component> {
    let mut text = generated.read("haproxy.cfg")?;
    if shape.stack == Stack::SeaweedFs {
        text = adapt(&text, "/minio/health/ready", "/status")?;
        text = adapt(&text, &format!(":{}", ports::S3), &format!(":{}", ports::SEAWEEDFS_S3))?;
    }
    with_configuration(lab, Home::Client, NAME, &text, SocketAddrV4::new(Place::Client.address(), ports::S3), program)
}

/// Starts another load balancer inside a datacentre, with this generated file. Returns its address.
pub fn start_in(lab: &Name, zone: Zone, file: &str, port: u16, program: &Path) -> anyhow::Result<SocketAddrV4> {
    let text = std::fs::read_to_string(lab.directory().join("cluster").join(file))?;
    with_configuration(lab, Home::Zone(zone), file, &text, zone.at(port), program)?.start(lab)?;
    Ok(zone.at(port))
}

fn with_configuration(
    lab: &Name,
    home: Home,
    name: &str,
    text: &str,
    address: SocketAddrV4,
    program: &Path,
) -> anyhow::Result<Component> {
    let text = adapt(text, "/run/haproxy/admin.sock", "unix@./stats")?;
    let text = adapt(&text, "    user haproxy\n    group haproxy\n", "")?;
    let path = configure(lab, home, name, "haproxy.cfg", &adapt(&text, "bind :80", &format!("bind {address}"))?)?;
    let command = words(program, ["-db".to_owned(), "-f".to_owned(), path]);
    Ok(Component { home, name: name.to_owned(), command, environment: Vec::new(), as_postgres: false, phase: 7 })
}

/// Each gateway's state in the load balancer: `UP`, `DOWN` or a transition.
///
/// # Errors
/// If the load balancer does not respond.
pub fn servers(lab: &Name) -> anyhow::Result<Vec<(Zone, String)>> {
    Ok(parse(&run(lab, "show stat")?))
}

/// Stops sending new connections to a gateway. Also suspends its health check, whose failure would cut the requests that the
/// gateway finishes while it stops. These are the commands of docs/operations/upgrade.md.
///
/// # Errors
/// If the load balancer does not respond or rejects a command.
pub fn drain(lab: &Name, zone: Zone) -> anyhow::Result<()> {
    change(lab, &format!("set server cairn/{0} state drain; disable health cairn/{0}", zone.name()))
}

/// Reverses [`drain`].
///
/// # Errors
/// If the load balancer does not respond or rejects a command.
pub fn resume(lab: &Name, zone: Zone) -> anyhow::Result<()> {
    change(lab, &format!("enable health cairn/{0}; set server cairn/{0} state ready", zone.name()))
}

/// Runs commands that print nothing when they succeed.
fn change(lab: &Name, commands: &str) -> anyhow::Result<()> {
    let output = run(lab, commands)?;
    ensure!(output.trim().is_empty(), "the load balancer rejected {commands:?}: {output}");
    Ok(())
}

/// Sends a line to HAProxy's runtime API and returns its output.
fn run(lab: &Name, line: &str) -> anyhow::Result<String> {
    let path = component::directory(lab, Home::Client, NAME).join("stats");
    let mut stream =
        UnixStream::connect(&path).with_context(|| format!("cannot reach the load balancer at {}", path.display()))?;
    stream.set_read_timeout(Some(Duration::from_secs(3)))?;
    stream.write_all(format!("{line}\n").as_bytes())?;
    let mut output = String::new();
    stream.read_to_string(&mut output)?;
    Ok(output)
}

/// Parses the gateways' rows from HAProxy's CSV statistics.
fn parse(table: &str) -> Vec<(Zone, String)> {
    let mut lines = table.lines();
    let header: Vec<&str> = lines.next().unwrap_or_default().trim_start_matches("# ").split(',').collect();
    let column = |name: &str| header.iter().position(|column| *column == name);
    let (Some(server), Some(status)) = (column("svname"), column("status")) else {
        return Vec::new();
    };
    lines
        .filter(|line| line.starts_with("cairn,"))
        .filter_map(|line| {
            let values: Vec<&str> = line.split(',').collect();
            Some((Zone::named(values.get(server)?)?, (*values.get(status)?).to_owned()))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::{Zone, parse};

    #[test]
    fn statistics_are_parsed_by_column_name() {
        let table = "# pxname,svname,qcur,status,weight,\ns3,FRONTEND,,OPEN,,\ncairn,geneva,0,UP,1,\ncairn,gland,0,DOWN 1/2,1,\ncairn,BACKEND,0,UP,1,\nunchecked,gland,0,no check,1,\n\n";
        assert_eq!(parse(table), [(Zone::Geneva, "UP".to_owned()), (Zone::Gland, "DOWN 1/2".to_owned())]);
        assert!(parse("").is_empty());
    }
}
