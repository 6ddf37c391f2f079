//! `cairn admin tenant`.

use cairn_admin_api::{AdoptTenant, Empty, List, NewTenant, Tenant, TenantQuota};
use clap::Subcommand;

use crate::output::Output;
use crate::{Client, ClientResult, encode, render};

/// About tenants.
#[derive(Debug, Clone, Subcommand)]
pub enum TenantCommand {
    /// Make a tenant.
    Create {
        /// Its name: a-z, 0-9, '-' and '.'.
        name: String,
        /// The identity behind the name, such as a namespace's UID.
        #[arg(long)]
        uid: Option<String>,
    },
    /// Give a tenant to another identity, such as a namespace that was made again, which inherits all that it has.
    Adopt {
        /// Its name.
        name: String,
        /// The identity: kubectl get namespace NAME -o jsonpath={.metadata.uid}
        #[arg(long)]
        uid: String,
    },
    /// Say how many buckets a tenant may have. Those that it has stay.
    SetQuota {
        /// Its name.
        name: String,
        /// How many; as many as it likes when not given.
        #[arg(long)]
        buckets: Option<u64>,
    },
    /// Show the tenants.
    List,
    /// Remove a tenant that has no buckets and no accounts.
    Delete {
        /// Its name.
        name: String,
    },
}

/// Runs the command.
pub async fn run(client: &Client, output: Output, command: TenantCommand) -> ClientResult<()> {
    match command {
        TenantCommand::Create { name, uid } => {
            let made: Tenant = client.post("/v1/tenants", &NewTenant { name, uid }).await?;
            output.result(&made, || format!("Made the tenant {}.\n", made.name))
        }
        TenantCommand::Adopt { name, uid } => {
            let adopted: Tenant = client.post(&format!("/v1/tenants/{}/adopt", encode(&name)), &AdoptTenant { uid }).await?;
            output.result(&adopted, || {
                let (name, uid) = (&adopted.name, adopted.uid.as_deref().unwrap_or_default());
                let operator = name.split_once('.').map(|(namespace, cluster)| {
                    format!(" If that is a Kubernetes namespace, {namespace}, the operator has to be called {cluster} (--cluster-name).\n")
                });
                format!("The tenant {name} is of {uid} now.{}", operator.unwrap_or_else(|| "\n".to_owned()))
            })
        }
        TenantCommand::SetQuota { name, buckets } => {
            let path = format!("/v1/tenants/{}/quota", encode(&name));
            let tenant: Tenant = client.post(&path, &TenantQuota { buckets }).await?;
            output.result(&tenant, || match tenant.buckets_max {
                Some(buckets) => format!("The tenant {} may have {buckets} buckets now.\n", tenant.name),
                None => format!("The tenant {} may have any number of buckets now.\n", tenant.name),
            })
        }
        TenantCommand::List => {
            let items: Vec<Tenant> = client.list("/v1/tenants").await?;
            output.result(&List { items: items.clone(), next: None }, || render::tenants(&items))
        }
        TenantCommand::Delete { name } => {
            let done: Empty = client.delete(&format!("/v1/tenants/{}", encode(&name))).await?;
            output.result(&done, || format!("Removed the tenant {name}.\n"))
        }
    }
}
