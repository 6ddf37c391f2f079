//! `cairn promotion-gate`: the commands that run beside Patroni.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};

use crate::logging::LogFormat;

#[derive(Debug, Subcommand)]
pub enum PromotionGateCommand {
    /// Decide whether this member may be promoted; this is Patroni's pre_promote hook
    ///
    /// It exits with 0 once it has recorded the approval in etcd, or if no other member has this database. It retries for up
    /// to Patroni's `ttl`.
    Approve(MemberOptions),
    /// Create the record of approvals, resolve blocked elections and publish the servers' state, until stopped
    Watch(MemberOptions),
    /// Run pg_rewind or pg_basebackup, but only if the source is the approved primary
    Run {
        #[command(flatten)]
        member: MemberOptions,
        /// The program and its arguments
        #[arg(value_name = "PROGRAM", required = true, trailing_var_arg = true, allow_hyphen_values = true)]
        command: Vec<OsString>,
    },
    /// Delete the record of approvals before a restore; the store stops until `enable`
    Disable(MemberOptions),
    /// Let the members create a new record of approvals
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
            .map(|()| log.announce("The record of approvals is deleted. The store serves nothing until you enable the gate.")),
        PromotionGateCommand::Enable(member) => cairn_promotion::enable(&member.patroni_config).map(|()| {
            log.announce("The gate creates its record once a standby follows the primary. See `cairn status`.");
        }),
    }
}
