//! `cairn promotion-gate`: the commands that run beside Patroni.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};

use crate::logging::LogFormat;

#[derive(Debug, Subcommand)]
pub enum PromotionGateCommand {
    /// Decide whether this member may be promoted; Patroni's pre_promote script runs it
    ///
    /// It exits with 0 only after it has recorded the approval in etcd. It retries for up to Patroni's `ttl`.
    Approve(MemberOptions),
    /// Turn the gate on, resolve blocked elections and publish the servers' state, until stopped
    Watch(MemberOptions),
    /// Run pg_rewind or pg_basebackup, but only if the source is the approved primary
    Run {
        #[command(flatten)]
        member: MemberOptions,
        /// The program and its arguments
        #[arg(value_name = "PROGRAM", required = true, trailing_var_arg = true, allow_hyphen_values = true)]
        command: Vec<OsString>,
    },
    /// Turn the gate off for all members, for example before a rollback
    Disable(MemberOptions),
    /// Let the members turn the gate on again
    Enable(MemberOptions),
}

#[derive(Debug, Args)]
pub struct MemberOptions {
    /// Patroni's configuration file or directory
    #[arg(value_name = "PATRONI_CONFIG")]
    patroni_config: PathBuf,
}

pub fn run(command: &PromotionGateCommand, log: LogFormat) -> Result<(), String> {
    match command {
        PromotionGateCommand::Approve(member) => cairn_promotion::approve(&member.patroni_config),
        PromotionGateCommand::Watch(member) => cairn_promotion::watch(&member.patroni_config),
        PromotionGateCommand::Run { member, command } => {
            let (program, arguments) = command.split_first().ok_or("name the program to run")?;
            cairn_promotion::run(&member.patroni_config, Path::new(program), arguments)
        }
        PromotionGateCommand::Disable(member) => cairn_promotion::disable(&member.patroni_config)
            .map(|()| log.announce("The promotion gate is off, and stays off until you enable it.")),
        PromotionGateCommand::Enable(member) => cairn_promotion::enable(&member.patroni_config).map(|()| {
            log.announce("The gate turns itself on once the cluster is healthy and needs no review. See `cairn status`.");
        }),
    }
}
