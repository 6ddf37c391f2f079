//! `cairn admin domain`.

use cairn_admin_api::{Domain, NewDomain, Page, endpoints};
use clap::Subcommand;

use super::existing::Existing;
use crate::output::Output;
use crate::render::{UNKNOWN, problems, row, table_of};
use crate::{Client, ClientResult};

/// The subcommands of `cairn admin domain`.
#[derive(Debug, Clone, Subcommand)]
pub enum DomainCommand {
    /// Serve one bucket on a host name; this makes nothing public
    ///
    /// Every request to that host then addresses the bucket, so do not add a name that clients use as their S3 endpoint. DNS and
    /// the TLS certificate must cover the name.
    Create {
        /// The host name, such as cdn.example.org
        domain: String,
        /// The bucket's name
        #[arg(long)]
        bucket: String,
        /// The tenant [default: the default tenant]
        #[arg(long)]
        tenant: Option<String>,
        /// Serve the bucket's website instead of its S3 API
        #[arg(long)]
        website: bool,
        /// Whether it may exist.
        #[command(flatten)]
        existing: Existing,
    },
    /// List the custom domains
    List {
        /// Only this tenant [default: all tenants]
        #[arg(long)]
        tenant: Option<String>,
    },
    /// Show which bucket a custom domain serves
    Show {
        /// The host name
        domain: String,
    },
    /// Delete a custom domain; its bucket stays
    Delete {
        /// The host name
        domain: String,
    },
}

/// Runs the command.
pub async fn run(client: &Client, output: Output, command: DomainCommand) -> ClientResult<()> {
    match command {
        // `--ignore-existing` has no effect here. The gateway always accepts an identical domain again, and returns `Exists` only
        // if the domain serves something else.
        DomainCommand::Create { domain, bucket, tenant, website, existing: _ } => {
            let added = client.call(endpoints::AddDomain(NewDomain { domain, bucket, tenant, website })).await?;
            output.result(&added, || domains(std::slice::from_ref(&added)))
        }
        DomainCommand::List { tenant } => {
            let mut all = client.list(endpoints::ListDomains(Page::default())).await?;
            if let Some(tenant) = tenant {
                let tenant = Some(client.call(endpoints::GetTenant(tenant)).await?.name);
                // Also keep each domain whose tenant is unknown, because it may belong to the selected tenant.
                all.retain(|domain| domain.tenant == tenant || domain.problem.is_some());
            }
            output.list(all, domains)
        }
        DomainCommand::Show { domain } => {
            let all = client.list(endpoints::ListDomains(Page::default())).await?;
            let found = all.iter().find(|item| item.domain.eq_ignore_ascii_case(domain.trim().trim_end_matches('.')));
            let found = found.ok_or_else(|| super::not_found("domain", &domain))?;
            output.result(found, || domains(std::slice::from_ref(found)))
        }
        DomainCommand::Delete { domain } => {
            let removed = client.call(endpoints::RemoveDomain(domain.clone())).await?;
            output.result(&removed, || format!("Removed the domain {domain}.\n"))
        }
    }
}

fn domains(items: &[Domain]) -> String {
    let table = table_of(items, "No custom domains.\n", ["DOMAIN", "BUCKET", "TENANT", "SERVES"], |item| {
        let (no_bucket, no_tenant) = if item.problem.is_some() { (UNKNOWN, UNKNOWN) } else { ("(not found)", "-") };
        let bucket = item.bucket.as_deref().unwrap_or(no_bucket);
        let tenant = item.tenant.as_deref().unwrap_or(no_tenant);
        row([&item.domain, bucket, tenant, if item.website { "website" } else { "S3 API" }])
    });
    table + &problems("Some buckets are unknown", items.iter().map(|item| &item.problem))
}
