//! `cairn admin public-access`.

use cairn_admin_api::{BlockLevel, PublicAccessBlock, PublicAccessBlocks, endpoints};
use clap::{Args, Subcommand};

use crate::output::Output;
use crate::render::{row, table};
use crate::{Client, ClientResult};

/// Selects a bucket, a tenant or the whole service.
#[derive(Debug, Clone, Args)]
pub struct Level {
    /// The whole service
    #[arg(long, conflicts_with_all = ["tenant", "bucket"])]
    all: bool,
    /// This tenant
    #[arg(long)]
    tenant: Option<String>,
    /// This bucket, in --tenant or the default tenant
    #[arg(long)]
    bucket: Option<String>,
}

/// The subcommands of `cairn admin public-access`.
#[derive(Debug, Clone, Subcommand)]
pub enum PublicAccessCommand {
    /// Turn on all four Block Public Access settings for the service, a tenant or a bucket
    ///
    /// Public policies, prefixes and ACLs are kept but have no effect, and new ones are rejected. A bucket's owner can lift the
    /// block of the bucket, but not that of its tenant or the service.
    Block(Level),
    /// Turn them off at that level; a block at another level still applies
    Unblock(Level),
    /// Show the settings of each level, and which ones apply
    Show(Level),
}

/// Runs the command.
pub async fn run(client: &Client, output: Output, command: PublicAccessCommand) -> ClientResult<()> {
    let query = |Level { tenant, bucket, .. }| BlockLevel { tenant, bucket };
    let set = |level: Level, block| {
        if !level.all && level.tenant.is_none() && level.bucket.is_none() {
            output.remark("Warning: without --bucket or --tenant, this applies to the whole service. Say so with --all.");
        }
        client.call(endpoints::SetPublicAccessBlock(query(level), block))
    };
    let blocks = match command {
        PublicAccessCommand::Block(level) => set(level, PublicAccessBlock::ALL).await?,
        PublicAccessCommand::Unblock(level) => set(level, PublicAccessBlock::default()).await?,
        PublicAccessCommand::Show(level) => client.call(endpoints::GetPublicAccessBlock(query(level))).await?,
    };
    output.result(&blocks, || {
        let levels = [
            ("service", Some(blocks.service)),
            ("tenant", blocks.tenant),
            ("bucket", blocks.bucket),
            ("effective", Some(blocks.effective)),
        ];
        let mut rows = vec![row(["LEVEL", "BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets"])];
        let state = |is_on: bool| if is_on { "on" } else { "off" };
        for (level, block) in levels {
            let Some(block) = block else { continue };
            rows.push(row([
                level,
                state(block.block_public_acls),
                state(block.ignore_public_acls),
                state(block.block_public_policy),
                state(block.restrict_public_buckets),
            ]));
        }
        table(&rows)
    })
}

/// The levels that block public access, on one line.
pub(super) fn summary(blocks: &PublicAccessBlocks) -> String {
    let levels = [("service", Some(blocks.service)), ("tenant", blocks.tenant), ("bucket", blocks.bucket)];
    let blocking = levels.into_iter().filter(|(_, block)| block.unwrap_or_default() != PublicAccessBlock::default());
    let blocking: Vec<_> = blocking.map(|(level, _)| level).collect();
    let extent = if blocks.effective == PublicAccessBlock::ALL { "blocked" } else { "partly blocked" };
    if blocking.is_empty() { "not blocked".to_owned() } else { format!("{extent} for the {}", blocking.join(" and the ")) }
}
