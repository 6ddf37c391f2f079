//! The default benchmark: Cairn in embedded mode beside its peers, all on one machine.
//!
//! Each round starts the services on empty directories, which limits disk use.

use std::path::PathBuf;

use anyhow::Context as _;

use super::peers::{Peer, Service, garage};
use super::report::Results;
use super::subject::{self, Subject};
use super::{Arguments, cases, fresh_scratch, machine};
use crate::e2e::release::upgrade::PREVIOUS_BINARY;
use crate::provision;
use crate::steps::Context;

/// Installs the peers and measures all rounds.
pub fn measure(context: &mut Context<'_>, arguments: &Arguments, peers: &[Peer]) -> anyhow::Result<Results> {
    let cases = cases::select(&arguments.only, &arguments.connections)?;
    let previous = if peers.contains(&Peer::Previous) { Some(previous_binary(arguments)?) } else { None };
    if peers.contains(&Peer::SeaweedFs) {
        provision::SEAWEEDFS_LARGE_DISK.provide(context).context("cannot install SeaweedFS")?;
    }
    if peers.contains(&Peer::MinIo) {
        provision::MINIO.provide(context).context("cannot install MinIO")?;
    }
    if peers.contains(&Peer::Garage) {
        garage::provide(context).context("cannot install Garage")?;
    }
    let scratch = fresh_scratch(context)?;
    let machine = machine::describe(&scratch)?;
    println!("{machine}");
    let mut results = Results::new(machine, peers.to_vec());
    for round in 0..arguments.rounds {
        let mut subjects = Vec::new();
        for peer in peers {
            let service = Service::start(context, *peer, &scratch.join(peer.name()), previous.as_deref())?;
            let subject = Subject::new(context, service, arguments)?;
            subject.endpoint.is_redundant(subject::WARM_UP_BYTES)?;
            subjects.push(subject);
        }
        subject::run_round(context, &mut subjects, &cases, round, &mut results)?;
        subjects.into_iter().try_for_each(|subject| subject.endpoint.remove())?;
    }
    std::fs::remove_dir_all(&scratch).with_context(|| format!("cannot remove {}", scratch.display()))?;
    Ok(results)
}

/// The absolute path of the binary of the peer `previous`.
pub fn previous_binary(arguments: &Arguments) -> anyhow::Result<PathBuf> {
    let path = arguments.previous.clone().or_else(|| std::env::var_os(PREVIOUS_BINARY).map(PathBuf::from));
    let path = path.with_context(|| format!("the peer `previous` needs a binary: pass --previous or set {PREVIOUS_BINARY}"))?;
    path.canonicalize().with_context(|| format!("cannot find the previous binary {}", path.display()))
}
