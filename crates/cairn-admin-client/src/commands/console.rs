//! `cairn admin console`: a one-time link to the administrators' pages (K4).

use cairn_admin_api::{Empty, LinkScope, endpoints};

use crate::output::Output;
use crate::{Client, ClientResult};

/// Prints the link. If `tenant` is given, the link signs the browser in as an administrator of that tenant.
pub async fn run(client: &Client, output: Output, tenant: Option<String>) -> ClientResult<()> {
    let role =
        tenant.as_ref().map_or_else(|| "an administrator".to_owned(), |name| format!("an administrator of the tenant {name}"));
    let link = client.call(endpoints::CreateConsoleLink(LinkScope { tenant }, Empty {})).await?;
    let minutes = link.expires_in_seconds / 60;
    output.remark(&format!("Open this link within {minutes} minutes. It signs one browser in as {role}."));
    output.result(&link, || format!("{}\n", link.url))
}
