//! Garage with three nodes in three zones and replication factor 3. With its other defaults it syncs neither metadata nor data.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context as _, ensure};

use super::{ACCESS_KEY_ID, SECRET_ACCESS_KEY, Service, accepts_connections};
use crate::ports;
use crate::process;
use crate::provision;
use crate::steps::Context;

/// The nodes' shared secret. They listen only on loopback for one run.
const RPC_SECRET: &str = "00000000000000000000000000000000000000000000000000000000ca112bec";
/// Each node's declared capacity. It only weights the data distribution, and is the same for all.
const CAPACITY: &str = "100GB";
/// The absolute path of a Garage 2 binary to measure instead of the pinned one.
const PROGRAM_VARIABLE: &str = "CAIRN_BENCH_GARAGE";

/// Installs Garage if necessary and prints its version.
pub fn provide(context: &mut Context<'_>) -> anyhow::Result<()> {
    if std::env::var_os(PROGRAM_VARIABLE).is_none() {
        provision::GARAGE.provide(context)?;
    }
    print!("{}", process::capture(Command::new(program(context)).arg("--version"))?);
    Ok(())
}

fn program(context: &Context<'_>) -> PathBuf {
    std::env::var_os(PROGRAM_VARIABLE).map_or_else(|| provision::GARAGE.program(&context.workspace.tools()), PathBuf::from)
}

/// Starts and joins the nodes, and allows the benchmark's key to create a bucket. The first node serves S3 on `port`.
pub fn start(service: &mut Service, context: &mut Context<'_>, port: u16) -> anyhow::Result<()> {
    let mut addresses = Vec::new();
    for number in 1..=3 {
        let directory = service.directory.join(format!("node-{number}"));
        std::fs::create_dir_all(&directory)?;
        let rpc = ports::port();
        let s3 = if number == 1 { port } else { ports::port() };
        let settings = format!(
            "metadata_dir = \"node-{number}/meta\"\ndata_dir = \"node-{number}/data\"\nreplication_factor = 3\n\
             rpc_bind_addr = \"127.0.0.1:{rpc}\"\nrpc_public_addr = \"127.0.0.1:{rpc}\"\nrpc_secret = \"{RPC_SECRET}\"\n\n\
             [s3_api]\ns3_region = \"us-east-1\"\napi_bind_addr = \"127.0.0.1:{s3}\"\n"
        );
        std::fs::write(directory.join("garage.toml"), settings)?;
        let mut command = garage(service, context, number, &["server"]);
        service.spawn(context, &format!("node-{number}"), &mut command)?;
        addresses.push(format!("127.0.0.1:{rpc}"));
        addresses.push(format!("127.0.0.1:{s3}"));
    }
    service.wait_for(|| addresses.iter().all(|address| accepts_connections(address)))?;
    let mut ids = Vec::new();
    for number in 1..=3 {
        let id = ask(service, context, number, &["node", "id", "--quiet"])?;
        ids.push(id.trim().to_owned());
    }
    for (id, zone) in ids.iter().zip(["zone-1", "zone-2", "zone-3"]) {
        if *id != ids[0] {
            ask(service, context, 1, &["node", "connect", id])?;
        }
        let (node, _) = id.split_once('@').with_context(|| format!("invalid node ID {id:?}"))?;
        ask(service, context, 1, &["layout", "assign", "--zone", zone, "--capacity", CAPACITY, node])?;
    }
    ask(service, context, 1, &["layout", "apply", "--version", "1"])?;
    ask(service, context, 1, &["key", "import", "--yes", "-n", "bench", ACCESS_KEY_ID, SECRET_ACCESS_KEY])?;
    ask(service, context, 1, &["key", "allow", "--create-bucket", ACCESS_KEY_ID])?;
    Ok(())
}

fn garage(service: &Service, context: &Context<'_>, number: usize, arguments: &[&str]) -> Command {
    let mut command = Command::new(program(context));
    command.args(["-c", &format!("node-{number}/garage.toml")]).args(arguments).current_dir::<&PathBuf>(&service.directory);
    command
}

fn ask(service: &Service, context: &mut Context<'_>, number: usize, arguments: &[&str]) -> anyhow::Result<String> {
    let mut command = garage(service, context, number, arguments);
    command.env_clear().env("PATH", "/usr/bin:/bin").env("HOME", &service.directory);
    context.say(&format!("$ {}", process::shown(&command)))?;
    let output = process::capture(&mut command).with_context(|| format!("garage {} failed", arguments.join(" ")))?;
    ensure!(!output.is_empty(), "garage {} printed nothing", arguments.join(" "));
    Ok(output)
}
