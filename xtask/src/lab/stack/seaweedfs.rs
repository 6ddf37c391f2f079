//! SeaweedFS in one datacentre. For Cairn it is an independent cluster. In the stock stack it is part of one cluster across all
//! datacentres, with a filer and an S3 gateway.

use std::path::Path;

use anyhow::Context as _;
use serde_json::json;

use super::generated::{self, Generated, Unit};
use super::{ACCESS_KEY_ID, SECRET_ACCESS_KEY, Shape, configure, words};
use crate::lab::component::{Component, Home};
use crate::lab::plan::{Name, Zone, ports};

/// The master's component name.
pub const MASTER: &str = "seaweedfs-master";
/// The volume servers' component name, followed by a number.
pub const VOLUME: &str = "seaweedfs-volume";
/// The filer's component name, in the stock stack.
pub const FILER: &str = "seaweedfs-filer";
/// The S3 gateway's component name, in the stock stack.
pub const S3: &str = "seaweedfs-s3";

/// SeaweedFS's default volume size limit, MiB.
pub const VOLUME_MIB: u32 = 30_000;
/// Volume slots of each server: enough for the collections of several stores and of the scenarios.
pub const VOLUME_SLOTS: u32 = 64;

/// The names and ports of a datacentre's volume servers.
pub fn volume_servers(shape: &Shape) -> impl Iterator<Item = (String, u16)> + use<> {
    (0..shape.volume_servers).map(|number| (format!("{VOLUME}-{}", number + 1), ports::VOLUME + number))
}

/// The master and the volume servers of a zone.
pub fn components(generated: &Generated<'_>, shape: &Shape, zone: Zone) -> anyhow::Result<Vec<Component>> {
    let master = Unit {
        name: "cairn-master",
        configuration: "seaweedfs",
        data_on_host: "/var/lib/cairn-master",
        data_in_lab: "data",
        component: MASTER,
        phase: 1,
    };
    let mut components = vec![generated.component(zone, &master)?];
    for (number, (component, _)) in (1..).zip(volume_servers(shape)) {
        let name = format!("cairn-volume-{number}");
        let data = format!("{}/cairn-volumes", generated::disk(number));
        let mut server = generated.component(
            zone,
            &Unit { name: &name, data_on_host: &data, data_in_lab: "data", component: &component, phase: 2, ..master },
        )?;
        // All volume servers share one disk, so the script that derives the slots from its size is left out.
        let start = server.command.iter().position(|word| Path::new(word).ends_with("weed")).context("the unit runs no weed")?;
        server.command.drain(..start);
        server.command.push(format!("-max={}", shape.volume_slots));
        components.push(server);
    }
    Ok(components)
}

/// A datacentre's part of the stock cluster.
pub fn stock_components(lab: &Name, shape: &Shape, zone: Zone, weed: &Path) -> anyhow::Result<Vec<Component>> {
    let home = Home::Zone(zone);
    let component = |name: &str, phase: u8, port: u16, mut arguments: Vec<String>| -> anyhow::Result<Component> {
        // SeaweedFS does not create its data directory.
        std::fs::create_dir_all(crate::lab::component::directory(lab, home, name).join("data"))?;
        let command = name.strip_prefix("seaweedfs-").unwrap_or_default().split('-').next().unwrap_or_default().to_owned();
        let mut all = words(weed, [command, format!("-port={port}"), format!("-port.grpc={}", port + ports::GRPC)]);
        all.append(&mut arguments);
        Ok(Component { home, name: name.to_owned(), command: all, environment: Vec::new(), as_postgres: false, phase })
    };
    let ip = format!("-ip={}", zone.address());
    let bind = format!("-ip.bind={}", zone.address());
    let masters = Zone::ALL.map(|zone| zone.at(ports::MASTER).to_string()).join(",");
    let of_master = vec![
        ip.clone(),
        bind.clone(),
        "-mdir=data".to_owned(),
        "-defaultReplication=200".to_owned(),
        format!("-peers={masters}"),
        format!("-volumeSizeLimitMB={}", shape.volume_mib),
        "-telemetry=false".to_owned(),
    ];
    let mut components = vec![component(MASTER, 1, ports::MASTER, of_master)?];
    for (name, port) in volume_servers(shape) {
        let arguments = vec![
            ip.clone(),
            bind.clone(),
            "-dir=data".to_owned(),
            format!("-max={}", shape.volume_slots),
            format!("-dataCenter={}", zone.name()),
            format!("-master={masters}"),
        ];
        components.push(component(&name, 2, port, arguments)?);
    }
    let arguments = vec![
        ip,
        bind.clone(),
        "-defaultStoreDir=data".to_owned(),
        format!("-dataCenter={}", zone.name()),
        format!("-master={masters}"),
        "-localSocket=socket".to_owned(),
    ];
    // Start the filers one at a time: a filer queries its peers, and exits if one of them is still starting.
    let phase = 3 + Zone::ALL.iter().position(|other| *other == zone).unwrap_or_default() as u8;
    components.push(component(FILER, phase, ports::FILER, arguments)?);
    let key = json!({"accessKey": ACCESS_KEY_ID, "secretKey": SECRET_ACCESS_KEY});
    let actions = ["Admin", "Read", "List", "Tagging", "Write"];
    let identities = json!({"identities": [{"name": "lab", "credentials": [key], "actions": actions}]});
    let config = configure(lab, home, S3, "s3.json", &format!("{identities:#}\n"))?;
    let mut arguments = vec![
        bind,
        format!("-filer={}", zone.at(ports::FILER)),
        format!("-dataCenter={}", zone.name()),
        format!("-config={config}"),
        "-port.iceberg=0".to_owned(),
        "-localSocket=socket".to_owned(),
    ];
    // Only newer versions have this listener, and older ones reject the flag.
    let help = std::process::Command::new(weed).args(["s3", "-h"]).output()?;
    if String::from_utf8_lossy(&[help.stdout, help.stderr].concat()).contains("-port.lance") {
        arguments.push("-port.lance=0".to_owned());
    }
    components.push(component(S3, 6, ports::SEAWEEDFS_S3, arguments)?);
    Ok(components)
}
