//! `cargo xtask lab`: three datacentres on one machine, for trying Cairn and injecting faults. Each datacentre is a network
//! namespace with a SeaweedFS cluster, a PostgreSQL member under Patroni, an etcd member and a gateway, all real programs. A
//! fourth namespace holds the clients and a load balancer. The machine's own network cannot reach the lab, and `down` leaves
//! nothing behind.
//!
//! These commands and the tests both work through [`life::Lab`].

pub mod component;
pub mod database;
mod faults;
pub mod guard;
mod http;
pub mod life;
pub mod namespaces;
mod packets;
pub mod plan;
pub mod scenarios;
pub mod stack;
mod status;
mod suite;
mod wal_disk;
pub mod wire;

use std::io::Write as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode};

use anyhow::Context as _;
use clap::Subcommand;

use crate::steps::Context;
use crate::workspace::Workspace;
use crate::{clock, wait};
use life::Lab;
pub use namespaces::are_possible;
use plan::{Link, Name, Place, Zone, ports};
use stack::{Programs, Shape};
pub use suite::{NEEDS as TRIAL_NEEDS, run as trial};

/// The tools that a lab needs.
const NEEDS: &[&crate::provision::Tool] = Programs::TOOLS;

/// Timeout for fetching the tools.
const TOOLS_MINUTES_MAX: u64 = 30;
/// Timeout for a healed datacentre to become healthy.
const HEAL_SECONDS_MAX: u64 = 300;

/// Arguments of `cargo xtask lab`.
#[derive(clap::Args)]
pub struct Arguments {
    /// The lab's name. Several labs can run at once.
    #[arg(long, global = true, default_value = "lab")]
    name: Name,
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Start a lab and print how to use it.
    Up(Shape),
    /// Show the state of every component.
    Status {
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Partition a datacentre from the network. Its processes keep running.
    Cut {
        /// The datacentre.
        zone: Zone,
    },
    /// Kill all processes of a datacentre (SIGKILL).
    Kill {
        /// The datacentre.
        zone: Zone,
        /// Only this component, by its name in `status`.
        #[arg(long, value_name = "COMPONENT")]
        only: Option<String>,
    },
    /// Suspend all processes of a datacentre (SIGSTOP).
    Hang {
        /// The datacentre.
        zone: Zone,
        /// Only this component, by its name in `status`.
        #[arg(long, value_name = "COMPONENT")]
        only: Option<String>,
    },
    /// Reconnect, resume and restart datacentres, and wait until they are healthy.
    Heal {
        /// The datacentre. Default: all.
        zone: Option<Zone>,
    },
    /// Set the round-trip time between datacentres.
    Delay {
        /// Milliseconds.
        round_trip_ms: u64,
    },
    /// Drop responses between datacentres: each next response from a port that contains a text, together with its connection.
    Lose {
        /// The port, such as 5432.
        port: u16,
        /// The text, with \0 for a zero byte. PostgreSQL responds to a COMMIT with COMMIT\0.
        text: String,
        /// How many responses to drop.
        #[arg(long, default_value_t = 1)]
        times: u64,
    },
    /// Open a shell in the clients' network or in a datacentre.
    Shell {
        /// In this datacentre.
        #[arg(long, value_name = "ZONE")]
        zone: Option<Zone>,
    },
    /// Run a command in the clients' network or in a datacentre: `exec -- aws s3 ls`.
    Exec {
        /// In this datacentre.
        #[arg(long, value_name = "ZONE")]
        zone: Option<Zone>,
        /// The command.
        #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
        command: Vec<String>,
    },
    /// Remove a lab, whatever state it is in.
    Down,
    /// Run the proxy between the networks. Started by the lab.
    #[command(hide = true)]
    Wire {
        #[arg(long)]
        round_trip_ms: u64,
        #[arg(long, value_enum)]
        link: Link,
    },
    /// Remove labs when standard input closes.
    #[command(hide = true)]
    Guard {
        /// The labs.
        labs: Vec<Name>,
    },
}

/// Runs a lab command.
///
/// # Errors
/// If the command fails. The message names the next step.
pub fn run(workspace: anyhow::Result<Workspace>, arguments: Arguments) -> anyhow::Result<ExitCode> {
    let name = arguments.name;
    match arguments.task {
        Task::Up(shape) => up(&workspace?, &name, shape)?,
        Task::Status { json } => {
            let lab = Lab::find(&name)?;
            let status = status::query(&lab)?;
            if json {
                println!("{:#}", status.json(&lab));
            } else {
                print!("{}", status.table(&lab));
            }
        }
        Task::Cut { zone } => {
            Lab::find(&name)?.cut(zone)?;
            println!("{} is partitioned; `cargo xtask lab heal {}` reconnects it", zone.name(), zone.name());
        }
        Task::Kill { zone, only } => {
            let processes = Lab::find(&name)?.kill(zone, only.as_deref())?;
            println!("killed {processes} processes in {}; `cargo xtask lab heal {}` restarts them", zone.name(), zone.name());
        }
        Task::Hang { zone, only } => {
            let processes = Lab::find(&name)?.hang(zone, only.as_deref())?;
            println!("suspended {processes} processes in {}; `cargo xtask lab heal {}` resumes them", zone.name(), zone.name());
        }
        Task::Heal { zone } => heal(&Lab::find(&name)?, zone)?,
        Task::Delay { round_trip_ms } => {
            wire::ask(Lab::find(&name)?.name(), &format!("round-trip {round_trip_ms}"))?;
            println!("the round trip between datacentres is now {round_trip_ms} ms");
        }
        Task::Lose { port, text, times } => {
            lose(&Lab::find(&name)?, port, &text, times)?;
            println!("the next {times} responses from port {port} that contain {text:?} will be dropped; `status` counts them");
        }
        Task::Shell { zone } => {
            let shell = std::env::var("SHELL").unwrap_or_else(|_| "/bin/sh".to_owned());
            let lab = Lab::find(&name)?;
            println!("in {}; leave with exit", zone.map_or(Place::Client, Place::Zone).name());
            return enter(workspace.ok().as_ref(), &lab, zone, &[shell]);
        }
        Task::Exec { zone, command } => return enter(workspace.ok().as_ref(), &Lab::find(&name)?, zone, &command),
        Task::Down => {
            let removed = life::remove(&name)?;
            if removed == life::Removed::default() {
                println!("there is no lab {name}");
            } else {
                println!(
                    "removed the lab {name}: {} processes, {} networks, {}",
                    removed.processes,
                    removed.namespaces,
                    name.directory().display()
                );
            }
        }
        Task::Wire { round_trip_ms, link } => wire::run(&name, round_trip_ms, link)?,
        Task::Guard { labs } => guard::run(&labs)?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints a line. A closed pipe does not interrupt the command.
fn say(line: &str) {
    let _ = writeln!(std::io::stdout(), "{line}");
}

fn up(workspace: &Workspace, name: &Name, shape: Shape) -> anyhow::Result<()> {
    let (mut context, log_path) = Context::of_command("lab.tools", workspace, TOOLS_MINUTES_MAX)?;
    for tool in NEEDS {
        tool.provide(&mut context).with_context(|| format!("cannot install {} (see {})", tool.name, log_path.display()))?;
    }
    let mut programs = Programs::of(&context);
    if let Some(binary) = &shape.binary {
        programs.cairn = binary.canonicalize().with_context(|| format!("cannot find {}", binary.display()))?;
        programs.generator.clone_from(&programs.cairn);
    } else {
        say("building the gateway in release mode");
        let mut build = workspace.cargo(&["build", "--locked", "--release", "--package", "cairn"]);
        context.run(&mut build).with_context(|| format!("the gateway cannot be built (see {})", log_path.display()))?;
    }
    let started = clock::now();
    let lab = Lab::up(name, shape, &programs, &workspace.logs().join(name.prefix()), &mut say)?;
    say(&format!("\n{} in three datacentres, up after {:.0} s.\n", lab.shape().stack.title(), started.elapsed().as_secs_f64()));
    for (what, endpoint) in life::endpoints(&lab) {
        say(&format!("  {what:<26}{endpoint}"));
    }
    let other_name = if name.to_string() == "lab" { String::new() } else { format!("--name {name} ") };
    say("\nThese addresses exist only inside the lab. Commands:\n");
    let example = if lab.shape().speaks_s3() { "aws s3 ls" } else { "psql -c 'SELECT now()'" };
    for (line, what) in [
        ("shell".to_owned(), "a shell in the clients' network, set up for aws and psql"),
        (format!("exec -- {example}"), "one command there"),
        ("status".to_owned(), "the state of every component"),
        ("cut geneva".to_owned(), "or kill, or hang; then heal"),
        ("down".to_owned(), "remove the lab"),
    ] {
        say(&format!("  {:<52}{what}", format!("cargo xtask lab {other_name}{line}")));
    }
    Ok(())
}

/// Makes the proxy drop responses that contain this text, in which `\0` is a zero byte.
fn lose(lab: &Lab, port: u16, text: &str, times: u64) -> anyhow::Result<()> {
    anyhow::ensure!(lab.shape().link == Link::Proxy, "only the proxy can drop responses: start the lab without --link packets");
    let bytes = text.replace("\\0", "\0").into_bytes();
    let hex: Vec<String> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    wire::ask(lab.name(), &format!("lose {port} {} {times}", hex.concat())).map(drop)
}

fn heal(lab: &Lab, zone: Option<Zone>) -> anyhow::Result<()> {
    let zones: Vec<Zone> = zone.map_or_else(|| Zone::ALL.to_vec(), |zone| vec![zone]);
    for zone in &zones {
        lab.heal(*zone)?;
    }
    for zone in &zones {
        let took = wait::until("SeaweedFS is healthy", HEAL_SECONDS_MAX, || lab.has_volume_servers(*zone))?;
        println!("{}: SeaweedFS is healthy after {:.1} s", zone.name(), took.as_secs_f64());
    }
    let mut others = Zone::ALL.into_iter().filter(|zone| !zones.contains(zone));
    // With another datacentre offline, two standbys and three gateways can never be reached.
    if others.any(|zone| lab.is_offline(zone)) {
        println!("another datacentre is still offline: see `cargo xtask lab status`");
        return Ok(());
    }
    if lab.shape().has_postgresql() {
        let took = wait::until("PostgreSQL is healthy", HEAL_SECONDS_MAX, || lab.has_quorum())?;
        println!("PostgreSQL has a primary and two streaming standbys after {:.1} s", took.as_secs_f64());
    }
    if lab.shape().speaks_s3() {
        let took = wait::until("the load balancer sees all gateways", HEAL_SECONDS_MAX, || lab.balancer_is_up())?;
        println!("the load balancer sees three gateways after {:.1} s", took.as_secs_f64());
    }
    Ok(())
}

/// Replaces this process with a command in one of the lab's networks.
fn enter(workspace: Option<&Workspace>, lab: &Lab, zone: Option<Zone>, command: &[String]) -> anyhow::Result<ExitCode> {
    let namespace = lab.name().namespace(zone.map_or(Place::Client, Place::Zone));
    let mut path = std::env::var("PATH").unwrap_or_default();
    if let Some(workspace) = workspace {
        // Append, so that the machine's own tools take precedence.
        for environment in [&crate::provision::AWS_CLI_1, &crate::provision::PATRONI, &crate::provision::SEAWEEDFS] {
            if let Some(directory) = environment.program(&workspace.tools()).parent() {
                path = format!("{path}:{}", directory.display());
            }
        }
    }
    let hosts = Zone::ALL.map(|zone| zone.address().to_string()).join(",");
    let mut entered = Command::new("nsenter");
    entered.arg(format!("--net={}", namespaces::path(&namespace).display())).arg("--").args(command).envs([
        ("PATH", path.as_str()),
        ("AWS_ENDPOINT_URL", &format!("http://{}:{}", Place::Client.address(), ports::S3)),
        ("AWS_ACCESS_KEY_ID", stack::ACCESS_KEY_ID),
        ("AWS_SECRET_ACCESS_KEY", stack::SECRET_ACCESS_KEY),
        ("AWS_DEFAULT_REGION", "us-east-1"),
        ("PGHOST", &hosts),
        ("PGPORT", &ports::POSTGRESQL.to_string()),
        ("PGUSER", stack::patroni::USER),
        ("PGPASSWORD", stack::patroni::PASSWORD),
        ("PGDATABASE", stack::patroni::USER),
        ("PGTARGETSESSIONATTRS", "read-write"),
        ("PGCONNECT_TIMEOUT", "3"),
    ]);
    for proxy in ["http_proxy", "https_proxy", "HTTP_PROXY", "HTTPS_PROXY"] {
        // The lab has no route to a proxy.
        entered.env_remove(proxy);
    }
    Err(anyhow::Error::new(entered.exec()).context("nsenter (util-linux) cannot be started"))
}
