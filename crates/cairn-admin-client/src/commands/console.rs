//! `cairn admin console`: a one-time link to the administrators' pages (K4).

use cairn_admin_api::{Empty, endpoints};

use crate::output::Output;
use crate::{Client, ClientResult};

/// Prints the link.
pub async fn run(client: &Client, output: Output) -> ClientResult<()> {
    let link = client.call(endpoints::CreateConsoleLink(Empty {})).await?;
    let minutes = link.expires_in_seconds / 60;
    output.remark(&format!("Open this link within {minutes} minutes. It signs one browser in as an administrator."));
    output.result(&link, || format!("{}\n", link.url))
}
