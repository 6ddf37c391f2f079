//! `cairn admin tenant`.

use cairn_admin_api::{
    AdoptTenant, NewTenant, NewTenantState, RetentionLimit, SizeQuota, TenantFilter, TenantQuota, TenantState, endpoints,
};
use clap::Subcommand;

use super::limits::{self, LimitOptions};
use crate::output::Output;
use crate::{Client, ClientResult, render};

/// The subcommands of `cairn admin tenant`.
#[derive(Debug, Clone, Subcommand)]
pub enum TenantCommand {
    /// Create a tenant
    Create {
        /// The tenant's name: a-z, 0-9, '-' and '.'
        name: String,
        /// The UID of the tenant's owner, such as a Kubernetes namespace
        #[arg(long)]
        uid: Option<String>,
    },
    /// Transfer a tenant and all it owns to another UID, such as that of a recreated namespace
    Adopt {
        /// The tenant's name
        name: String,
        /// The new UID. For a namespace: kubectl get namespace NAME -o jsonpath={.metadata.uid}
        #[arg(long)]
        uid: String,
    },
    /// Limit the number and the total size of a tenant's buckets
    ///
    /// Each option leaves the other limit as it is. Without any, the limit on buckets is removed. Buckets and data above a new
    /// limit are kept.
    SetQuota {
        /// The tenant's name
        name: String,
        /// Maximum number of buckets
        #[arg(long)]
        buckets: Option<u64>,
        /// Maximum size of all versions and incomplete uploads, such as 10TiB or 500GB, or none; a bare number is bytes
        #[arg(long, value_parser = limits::size_quota)]
        size: Option<SizeQuota>,
    },
    /// Limit a tenant's requests and bytes per second; an omitted limit is removed
    SetLimit {
        /// The tenant's name
        name: String,
        /// The limits.
        #[command(flatten)]
        limits: LimitOptions,
    },
    /// Limit the retention that a tenant may set with Object Lock; existing locks are kept
    SetMaxRetention {
        /// The tenant's name
        name: String,
        /// Whole days, such as 90d, or none
        #[arg(value_parser = limits::retention_limit)]
        period: RetentionLimit,
    },
    /// Show a tenant's rate limits, quota and state
    ShowLimit {
        /// The tenant's name
        name: String,
    },
    /// Stop a tenant's keys, public buckets, websites and administrators within a second
    ///
    /// Its data is kept and metered, and its lifecycle rules pause.
    Suspend {
        /// The tenant's name
        name: String,
        /// Refuse only changes, apart from those that take access away
        #[arg(long)]
        read_only: bool,
    },
    /// End a tenant's suspension, and undo its termination; its lifecycle rules then expire what is due
    Resume {
        /// The tenant's name
        name: String,
    },
    /// Delete a tenant with everything that it has, after a grace period
    ///
    /// Without --apply, it only shows what would be deleted and what is locked. During the grace period the tenant is suspended,
    /// and `cairn admin tenant resume` undoes the termination. The usage history is kept.
    Terminate(super::terminate::TerminateArguments),
    /// List tenants with their states
    List,
    /// Delete a tenant that has no buckets, keys, roles, users, groups or policies, and its accounts
    Delete {
        /// The tenant's name
        name: String,
    },
}

async fn set_state(client: &Client, output: Output, name: String, state: TenantState) -> ClientResult<()> {
    let set = client.call(endpoints::SetTenantState(name, NewTenantState { state })).await?;
    output.result(&set, || {
        let deletion = if set.termination.is_some() { " It is still to be deleted." } else { "" };
        format!("The tenant {} is {}.{deletion}\n", set.tenant, limits::state(set.state))
    })
}

/// Runs the command.
pub async fn run(client: &Client, output: Output, command: TenantCommand) -> ClientResult<()> {
    match command {
        TenantCommand::Create { name, uid } => {
            let made = client.call(endpoints::CreateTenant(NewTenant { name, uid })).await?;
            output.result(&made, || format!("Created the tenant {}.\n", made.name))
        }
        TenantCommand::Adopt { name, uid } => {
            let adopted = client.call(endpoints::AdoptTenant(name, AdoptTenant { uid })).await?;
            output.result(&adopted, || {
                let (name, uid) = (&adopted.name, adopted.uid.as_deref().unwrap_or_default());
                let operator = name.split_once('.').map(|(namespace, cluster)| {
                    format!(" If that is the Kubernetes namespace {namespace}, run the operator with --cluster-name {cluster}.\n")
                });
                format!("The tenant {name} now belongs to the UID {uid}.{}", operator.unwrap_or_else(|| "\n".to_owned()))
            })
        }
        TenantCommand::SetQuota { name, buckets, size: Some(size) } => {
            let mut set = client.call(endpoints::SetTenantSizeQuota(name.clone(), size)).await?;
            if buckets.is_some() {
                set.buckets_max = client.call(endpoints::SetTenantQuota(name, TenantQuota { buckets })).await?.buckets_max;
            }
            output.result(&set, || limits::of_tenant(&set))
        }
        TenantCommand::SetQuota { name, buckets, size: None } => {
            let tenant = client.call(endpoints::SetTenantQuota(name, TenantQuota { buckets })).await?;
            output.result(&tenant, || match tenant.buckets_max {
                Some(buckets) => format!("The tenant {} can now have up to {buckets} buckets.\n", tenant.name),
                None => format!("The tenant {} can now have any number of buckets.\n", tenant.name),
            })
        }
        TenantCommand::SetLimit { name, limits } => {
            let set = client.call(endpoints::SetTenantLimits(name, limits.request())).await?;
            output.result(&set, || limits::of_tenant(&set))
        }
        TenantCommand::SetMaxRetention { name, period } => {
            let set = client.call(endpoints::SetTenantRetention(name, period)).await?;
            output.result(&set, || limits::of_tenant(&set))
        }
        TenantCommand::Terminate(arguments) => super::terminate::run(client, output, arguments).await,
        TenantCommand::ShowLimit { name } => {
            let found = client.call(endpoints::GetTenantLimits(name)).await?;
            output.result(&found, || limits::of_tenant(&found))
        }
        TenantCommand::Suspend { name, read_only } => {
            set_state(client, output, name, if read_only { TenantState::ReadOnly } else { TenantState::Suspended }).await
        }
        TenantCommand::Resume { name } => set_state(client, output, name, TenantState::Active).await,
        TenantCommand::List => output.list(client.list(endpoints::ListTenants(TenantFilter::default())).await?, render::tenants),
        TenantCommand::Delete { name } => {
            let done = client.call(endpoints::DeleteTenant(name.clone())).await?;
            output.result(&done, || format!("Deleted the tenant {name}.\n"))
        }
    }
}
