//! `cairn admin access`.

use std::fmt::Write as _;
use std::net::IpAddr;

use cairn_admin_api::{AccessExplanation, AccessQuery, endpoints};
use cairn_config::escape;
use clap::{Args, Subcommand};

use crate::output::Output;
use crate::{Client, ClientResult};

/// The subcommands of `cairn admin access`.
#[derive(Debug, Clone, Subcommand)]
pub enum AccessCommand {
    /// Show whether a request would be allowed, and which statement, ACL, block, grant or scope decides that
    ///
    /// The request is not performed. It is anonymous unless you name a key, a user or a role.
    Explain(Box<ExplainOptions>),
}

/// The options of `cairn admin access explain`.
#[derive(Debug, Clone, Args)]
pub struct ExplainOptions {
    /// The bucket or the object; in a listing, KEY is the prefix
    #[arg(value_name = "BUCKET[/KEY]", required_unless_present = "action")]
    resource: Option<String>,
    /// The IAM action, such as s3:PutObject [default: s3:GetObject for an object, s3:ListBucket for a bucket]
    #[arg(long, value_name = "NAME")]
    action: Option<String>,
    /// The access key that signs the request
    #[arg(long, value_name = "ID")]
    access_key_id: Option<String>,
    /// The role whose temporary credentials sign the request
    #[arg(long, value_name = "NAME", conflicts_with = "access_key_id")]
    role: Option<String>,
    /// The user whose key signs the request
    #[arg(long, value_name = "NAME", conflicts_with_all = ["access_key_id", "role"])]
    user: Option<String>,
    /// The tenant of the bucket, the user and the role [default: the key's tenant, or the default tenant]
    #[arg(long)]
    tenant: Option<String>,
    /// The version of the object [default: the current one]
    #[arg(long, value_name = "ID")]
    version_id: Option<String>,
    /// The client's IP address
    #[arg(long, value_name = "ADDRESS")]
    source_ip: Option<IpAddr>,
    /// The client uses TLS
    #[arg(long)]
    tls: bool,
    /// A request header; can be repeated
    #[arg(long, value_name = "NAME: VALUE")]
    header: Vec<String>,
    /// A tag that the request sets; can be repeated
    #[arg(long, value_name = "NAME=VALUE")]
    tag: Vec<String>,
}

/// Runs the command.
pub async fn run(client: &Client, output: Output, AccessCommand::Explain(options): AccessCommand) -> ClientResult<()> {
    let ExplainOptions { resource, action, access_key_id, role, user, tenant, version_id, source_ip, tls, header, tag } =
        *options;
    let resource = resource.as_deref().map_or("", |text| text.strip_prefix("s3://").unwrap_or(text));
    let (bucket, key) = resource.split_once('/').unwrap_or((resource, ""));
    let who = if let Some(id) = &access_key_id {
        format!("the key {id}")
    } else if let Some(role) = &role {
        format!("the role {role}")
    } else if let Some(user) = &user {
        format!("the user {user}")
    } else {
        "an anonymous client".to_owned()
    };
    let unless_empty = |text: &str| if text.is_empty() { None } else { Some(text.to_owned()) };
    let query = AccessQuery {
        bucket: unless_empty(bucket),
        key: unless_empty(key),
        action,
        access_key_id,
        role,
        user,
        tenant,
        version_id,
        source_ip: source_ip.map(|address| address.to_string()),
        tls: tls.then(|| "true".to_owned()),
        headers: unless_empty(&header.join("\n")),
        tags: unless_empty(&tag.join("\n")),
    };
    let explanation = client.call(endpoints::ExplainAccess(query)).await?;
    output.result(&explanation, || {
        let AccessExplanation { allowed, action, reason, notes, .. } = &explanation;
        let verdict = if *allowed { "Allowed" } else { "Denied" };
        let on = if resource.is_empty() { String::new() } else { format!(" on {resource}") };
        let on = escape::line(&on);
        let reason = escape::line(reason);
        let mut text = format!("{verdict}: {action}{on} for {who}.\nReason: {reason}.\n");
        for note in notes {
            let _ = writeln!(text, "Note: {}", escape::line(note));
        }
        text
    })
}
