//! The networks of a lab. Each datacentre, and the clients' side, is a network namespace with one veth link and no route to or
//! from the machine's own network.
//!
//! The link leads to a *border*: a namespace in which the addresses of the other networks are local. Traffic for another network
//! arrives there, and the [`super::wire`] proxy forwards it from the destination's border. Each network therefore has one address
//! for all peers, services are unaware of the proxy, and latency can be added on a kernel without `netem`. With
//! [`Link::Packets`], a border instead routes those addresses to [`super::packets`].
//!
//! A partition happens in the kernel: the link goes down at the border, and the network's address is removed from the other
//! borders. Packets then vanish in both directions, as on a broken fibre. When the link returns, connections that have not timed
//! out continue.

use std::fs::File;
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, bail, ensure};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use super::plan::{Link, Name, Place};
use crate::process::capture;

/// The directory in which iproute2 names namespaces.
const NAMES: &str = "/run/netns";
/// The interface names at the two ends of a link.
const INSIDE: &str = "cable";
const BORDER: &str = "place";

/// Checks that this machine can create the namespaces.
///
/// # Errors
/// If it cannot. The message names the next step.
pub fn are_possible() -> anyhow::Result<()> {
    ensure!(
        rustix::process::geteuid().is_root(),
        "the lab creates network namespaces and must run as root, for example `sudo -E env PATH=\"$PATH\" cargo xtask lab …`"
    );
    let probe = format!("cairn-probe-{}", std::process::id());
    ip(&["netns", "add", &probe])
        .context("cannot create a network namespace; a container needs --privileged (or CAP_SYS_ADMIN and CAP_NET_ADMIN)")?;
    let cable = ip(&["link", "add", INSIDE, "netns", &probe, "type", "veth", "peer", "name", BORDER, "netns", &probe]);
    ip(&["netns", "delete", &probe])?;
    cable.context("this kernel has no veth")?;
    capture(Command::new("unshare").args(["--user", "--ipc", "--map-user=1", "--map-group=1", "true"]))
        .context("cannot create a user namespace, which PostgreSQL needs because it refuses to run as root")?;
    Ok(())
}

/// Creates all networks and links each to its border.
///
/// # Errors
/// If one cannot be created. Those created so far remain.
pub fn make(lab: &Name, link: Link) -> anyhow::Result<()> {
    for place in Place::ALL {
        let inside = lab.namespace(place);
        let border = lab.border_namespace(place);
        ip(&["netns", "add", &inside])?;
        ip(&["netns", "add", &border])?;
        ip(&["link", "add", INSIDE, "netns", &inside, "type", "veth", "peer", "name", BORDER, "netns", &border])?;
        let address = place.address().to_string();
        let gateway = place.border().to_string();
        let hardware = place.hardware_address(false);
        let hardware_border = place.hardware_address(true);
        let ends = [
            (&inside, INSIDE, &address, &hardware, &gateway, &hardware_border),
            (&border, BORDER, &gateway, &hardware_border, &address, &hardware),
        ];
        for (namespace, device, own, own_hardware, peer, peer_hardware) in ends {
            ip(&["-n", namespace, "link", "set", "lo", "up"])?;
            ip(&["-n", namespace, "link", "set", device, "address", own_hardware, "up"])?;
            ip(&["-n", namespace, "address", "add", &format!("{own}/24"), "dev", device])?;
            ip(&["-n", namespace, "neighbour", "replace", peer, "lladdr", peer_hardware, "nud", "permanent", "dev", device])?;
            // For the proxy, a border must drop packets for other addresses, whatever the machine's default is.
            set_sysctl(namespace, "net.ipv4.ip_forward", if link == Link::Packets && device == BORDER { "1" } else { "0" })?;
        }
        if link == Link::Packets {
            // The default of Linux, which this machine may have replaced.
            ip(&["-n", &inside, "route", "add", "default", "via", &gateway, "congctl", "cubic"])?;
            continue;
        }
        ip(&["-n", &inside, "route", "add", "default", "via", &gateway])?;
        for other in place.others() {
            let address = format!("{}/32", other.address());
            ip(&["-n", &border, "address", "add", &address, "dev", "lo"])?;
        }
    }
    Ok(())
}

/// Sets a kernel parameter of one namespace.
pub fn set_sysctl(namespace: &str, name: &str, value: &str) -> anyhow::Result<()> {
    ensure!(name.starts_with("net."), "{name} would change the whole machine");
    within(namespace, || std::fs::write(Path::new("/proc/sys").join(name.replace('.', "/")), value))?
        .with_context(|| format!("cannot set {name} in {namespace}"))
}

/// The bytes that a network has sent to the others.
pub fn bytes_sent(lab: &Name, place: Place) -> anyhow::Result<u64> {
    let link: serde_json::Value =
        serde_json::from_str(&ip(&["-n", &lab.namespace(place), "-json", "-stats", "link", "show", INSIDE])?)?;
    link[0]["stats64"]["tx"]["bytes"].as_u64().context("the link has no counters")
}

/// Removes a lab's remaining networks.
///
/// # Errors
/// If one cannot be removed.
pub fn remove(lab: &Name) -> anyhow::Result<()> {
    for namespace in existing(lab) {
        let deleted = ip(&["netns", "delete", &namespace]);
        // Another process may have removed it in the meantime.
        if path(&namespace).exists() {
            deleted?;
        }
    }
    Ok(())
}

/// A lab's existing namespaces.
pub fn existing(lab: &Name) -> Vec<String> {
    lab.namespaces().into_iter().filter(|namespace| path(namespace).exists()).collect()
}

/// The file used to enter a namespace.
pub fn path(namespace: &str) -> PathBuf {
    Path::new(NAMES).join(namespace)
}

/// Partitions a network from all others.
///
/// # Errors
/// If the lab does not exist.
pub fn cut(lab: &Name, place: Place) -> anyhow::Result<()> {
    // Update the other borders first, so that no new connection reaches this one.
    for other in place.others() {
        let border = lab.border_namespace(other);
        let address = format!("{}/32", place.address());
        if addresses(&border)?.contains(&format!("inet {address} ")) {
            ip(&["-n", &border, "address", "delete", &address, "dev", "lo"])?;
        }
    }
    ip(&["-n", &lab.border_namespace(place), "link", "set", BORDER, "down"])?;
    Ok(())
}

/// Reconnects a partitioned network.
///
/// # Errors
/// If the lab does not exist.
pub fn reconnect(lab: &Name, place: Place, link: Link) -> anyhow::Result<()> {
    let border = lab.border_namespace(place);
    ip(&["-n", &border, "link", "set", BORDER, "up"])?;
    // Taking the interface down dropped its neighbour entry.
    let address = place.address().to_string();
    let hardware = place.hardware_address(false);
    ip(&["-n", &border, "neighbour", "replace", &address, "lladdr", &hardware, "nud", "permanent", "dev", BORDER])?;
    if link == Link::Proxy {
        for other in place.others() {
            let address = format!("{}/32", place.address());
            ip(&["-n", &lab.border_namespace(other), "address", "replace", &address, "dev", "lo"])?;
        }
    }
    Ok(())
}

/// Makes the clients' `connect` to a network fail at once, or work again. The proxy would accept a connection to a dead gateway,
/// so the load balancer could not try another.
///
/// # Errors
/// If the lab does not exist.
pub fn refuse_clients(lab: &Name, place: Place, refuses: bool) -> anyhow::Result<()> {
    let (verb, kind) = if refuses { ("replace", "unreachable") } else { ("flush", "exact") };
    ip(&["-n", &lab.namespace(Place::Client), "route", verb, kind, &format!("{}/32", place.address())]).map(drop)
}

/// Whether a network is partitioned.
///
/// # Errors
/// If the lab does not exist.
pub fn is_cut(lab: &Name, place: Place) -> anyhow::Result<bool> {
    let link = ip(&["-n", &lab.border_namespace(place), "-brief", "link", "show", "dev", BORDER])?;
    let flags = link.rsplit_once('<').and_then(|(_, rest)| rest.split_once('>')).map_or("", |(flags, _)| flags);
    Ok(!flags.split(',').any(|flag| flag == "UP"))
}

/// The processes in a namespace, unordered. Threads of outside processes are not counted.
///
/// # Errors
/// If `/proc` cannot be read.
pub fn processes(namespace: &str) -> anyhow::Result<Vec<i32>> {
    let Ok(wanted) = std::fs::metadata(path(namespace)) else {
        return Ok(Vec::new());
    };
    let mut found = Vec::new();
    for entry in std::fs::read_dir("/proc").context("/proc cannot be read")? {
        let entry = entry.context("/proc cannot be read")?;
        let Some(process) = entry.file_name().to_str().and_then(|name| name.parse::<i32>().ok()) else {
            continue;
        };
        // Skip a process that has just exited.
        if let Ok(of_process) = std::fs::metadata(entry.path().join("ns").join("net"))
            && (of_process.dev(), of_process.ino()) == (wanted.dev(), wanted.ino())
        {
            found.push(process);
        }
    }
    Ok(found)
}

/// Whether this process is inside the lab, in which case it must not remove the lab.
pub fn are_we_inside(lab: &Name) -> bool {
    let own = i32::try_from(std::process::id()).unwrap_or_default();
    lab.namespaces().iter().any(|namespace| processes(namespace).is_ok_and(|found| found.contains(&own)))
}

/// Runs `work` in a namespace. Sockets created there stay in it.
///
/// # Errors
/// If the namespace cannot be entered.
pub fn within<T: Send>(namespace: &str, work: impl FnOnce() -> T + Send) -> anyhow::Result<T> {
    let file = File::open(path(namespace)).with_context(|| format!("there is no namespace {namespace}"))?;
    // Entering a namespace changes the thread, so use a temporary one.
    let result = std::thread::scope(|scope| {
        scope
            .spawn(move || -> io::Result<T> {
                move_into_link_name_space(file.as_fd(), Some(LinkNameSpaceType::Network))?;
                Ok(work())
            })
            .join()
    });
    match result {
        Ok(result) => result.with_context(|| format!("{namespace} cannot be entered")),
        Err(panic) => std::panic::resume_unwind(panic),
    }
}

fn addresses(namespace: &str) -> anyhow::Result<String> {
    ip(&["-n", namespace, "-oneline", "address", "show", "dev", "lo"])
}

pub(super) fn ip(arguments: &[&str]) -> anyhow::Result<String> {
    let mut command = Command::new("ip");
    match capture(command.args(arguments)) {
        Ok(response) => Ok(response),
        Err(error) if error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::NotFound) => {
            bail!("the lab needs the program ip (Debian: iproute2)")
        }
        Err(error) => Err(error),
    }
}
