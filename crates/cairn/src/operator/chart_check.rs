//! The hidden command `cairn chart-check`, with which the Helm chart's hook stops an unsafe installation or upgrade.

use cairn_engines::ServeError;
use cairn_operator::OperatorError;
use cairn_operator::preflight::{Plan, check};
use clap::Args;

/// The options of `cairn chart-check`.
#[derive(Debug, Clone, Args)]
pub struct ChartCheckOptions {
    /// What the chart is about to apply
    #[arg(long, value_name = "JSON", value_parser = |text: &str| serde_json::from_str::<Plan>(text))]
    plan: Plan,
}

/// Fails if the plan is unsafe in this cluster.
pub fn run(options: ChartCheckOptions) -> Result<(), ServeError> {
    super::block_on(async move { check(&options.plan).await.map_err(|OperatorError(message)| ServeError(message)) })
}
