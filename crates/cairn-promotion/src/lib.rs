//! The Patroni driver of the promotion gate (ADR 108), which runs on each member as `cairn promotion-gate`.
//!
//! [`cairn_catalog::postgres::gate`] makes the decisions. This crate collects their inputs and acts on their results:
//!
//! - **Processes:** `approve` is Patroni's `pre_promote` hook. `wrapper` guards rewinds and copies. `watch` runs all the time,
//!   and also runs `overriding` and `readmission`, for an administrator's choice.
//! - **The first record** (ADR 122): the hook and the watcher call `creation`, which rules out old `permits` and `holds`.
//! - **Upkeep:** `watch` also runs `rejoining` after a failed rewind, `settings` against unsafe ones, and `compaction` of etcd.
//! - **Failed promotions** (ADR 118): `failures` orders the candidates. The hook checks its `disk`, and the watcher ends a hung
//!   promotion with a `revocation`.
//! - **Clients:** `config` reads Patroni's file, from which `member` makes the clients. `keys` reads a `cluster` from etcd, and
//!   writes to it. `survey` queries the servers.
//!
//! Every request has a timeout. Every error is a message for an administrator.

mod address;
mod approve;
mod cluster;
mod compaction;
mod config;
mod creation;
mod disk;
mod failures;
mod holds;
mod keys;
mod member;
mod new_copy;
mod overriding;
mod permits;
mod readmission;
mod refusal;
mod rejoining;
mod revocation;
mod settings;
mod survey;
mod tls;
mod watch;
mod wrapper;

use std::ffi::OsString;
use std::path::Path;

use cairn_catalog::postgres::gate_view::{OFF_KEY, RECORD_KEY};

use crate::keys::Change;
use crate::member::Member;

/// Succeeds if this member may promote its server. `config` is Patroni's configuration file or directory.
pub fn approve(config: &Path) -> Result<(), String> {
    let member = Member::load(config)?;
    block_on(approve::run(&member)).map_err(|reason| format!("{} is not promoted, because {reason}", member.name))
}

/// Returns only if the configuration is unusable at the start.
pub fn watch(config: &Path) -> Result<(), String> {
    block_on(watch::run(config))
}

/// Replaces this process with `pg_rewind` or `pg_basebackup`, if the record permits the source in the arguments.
/// Returns `Ok` for a refused rewind.
pub fn run(config: &Path, program: &Path, arguments: &[OsString]) -> Result<(), String> {
    wrapper::run(config, program, arguments)
}

/// Deletes the record, and keeps the members from creating another one. Gateways then use no primary.
pub fn disable(config: &Path) -> Result<(), String> {
    switch(config, &[Change::Delete(RECORD_KEY.to_owned()), Change::put(OFF_KEY, "true")])
}

/// Lets the members create a record again.
pub fn enable(config: &Path) -> Result<(), String> {
    switch(config, &[Change::Delete(OFF_KEY.to_owned())])
}

fn switch(config: &Path, changes: &[Change]) -> Result<(), String> {
    let keys = Member::load(config)?.keys;
    block_on(async { keys.transact(&keys.read().await?, &[], changes).await.map(drop) })
}

fn block_on<T>(work: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| format!("cannot start the runtime: {error}"))?;
    let result = runtime.block_on(work);
    // Dropping the runtime would wait for a hung lookup of a host name.
    runtime.shutdown_background();
    result
}
