//! `cairn admin tenant`.

use cairn_admin_api::{
    AdoptTenant, BlockLevel, Failure, KeyFilter, NewTenant, NewTenantState, RetentionLimit, SizeQuota, TenantLimits, TenantQuota,
    TenantSearch, TenantState, endpoints,
};
use clap::{Args, Subcommand};

use super::existing::{Existing, Found};
use super::limits::{self, RateOptions};
use super::{Steps, public_access};
use crate::arguments::{CHANGES, OrNone, any_count, changes, days, or_none};
use crate::output::Output;
use crate::render::facts::{Facts, names};
use crate::{Client, ClientResult, render};

/// The subcommands of `cairn admin tenant`.
#[derive(Debug, Clone, Subcommand)]
pub enum TenantCommand {
    /// Create a tenant
    #[command(group = changes().required(false))]
    Create {
        /// The tenant's name: a-z, 0-9, '-' and '.'
        name: String,
        /// The UID of the tenant's owner, such as a Kubernetes namespace
        #[arg(long)]
        uid: Option<String>,
        /// Accept the name of a deleted tenant. First remove that tenant's lines from every roles file and token file
        #[arg(long)]
        reuse_name: bool,
        /// Whether it may exist.
        #[command(flatten)]
        existing: Existing,
        /// Its limits.
        #[command(flatten)]
        limits: LimitOptions,
    },
    /// List tenants with their states
    List,
    /// Show a tenant's state, limits, usage and keys
    Show {
        /// The tenant's name
        name: String,
    },
    /// Change some of a tenant's quotas and rate limits, and keep the others
    ///
    /// Buckets, data and locks above a new limit are kept.
    #[command(group = changes())]
    Set {
        /// The tenant's name
        name: String,
        /// Its limits.
        #[command(flatten)]
        limits: LimitOptions,
    },
    /// Transfer a tenant and all it owns to another UID, such as that of a recreated namespace
    Adopt {
        /// The tenant's name
        name: String,
        /// The new UID. For a namespace: kubectl get namespace NAME -o jsonpath={.metadata.uid}
        #[arg(long)]
        uid: String,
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
    /// Delete a tenant that has no buckets, keys, roles, users, groups or policies, and its accounts
    Delete {
        /// The tenant's name
        name: String,
    },
}

/// The limits of a tenant.
#[derive(Debug, Clone, Copy, Args)]
pub struct LimitOptions {
    /// Quota on all versions and incomplete uploads, such as 10TiB, or none
    #[arg(long, group = CHANGES, value_parser = or_none(cairn_config::value::size))]
    size: Option<OrNone<u64>>,
    /// Quota on the number of buckets, or none
    #[arg(long, value_name = "COUNT", group = CHANGES, value_parser = or_none(any_count))]
    buckets: Option<OrNone<u64>>,
    #[command(flatten)]
    rates: RateOptions,
    /// The longest retention that the tenant may set with Object Lock, such as 90d, or none
    #[arg(long, value_name = "DURATION", group = CHANGES, value_parser = or_none(days))]
    max_retention: Option<OrNone<u32>>,
}

impl LimitOptions {
    /// Checks, before a tenant is created, that the gateway will accept these limits.
    fn validate(self) -> ClientResult<()> {
        const RETENTION_DAYS_MAX: u32 = 36_500;
        if OrNone::or_keep(self.max_retention, None).is_some_and(|days| days > RETENTION_DAYS_MAX) {
            return Err(Failure::invalid(format!("--max-retention must be at most {RETENTION_DAYS_MAX} days")));
        }
        Ok(())
    }

    async fn apply(self, client: &Client, tenant: &str, mut steps: Steps) -> ClientResult<()> {
        let name = || tenant.to_owned();
        // The limit that needs the newest store format is set first. A gateway that accepts the first step therefore has no cause
        // to refuse a later one.
        if let Some(OrNone(days)) = self.max_retention {
            steps.record("--max-retention", client.call(endpoints::SetTenantRetention(name(), RetentionLimit { days })).await)?;
        }
        if self.rates.names_any() {
            let change = |old: TenantLimits| Ok(endpoints::SetTenantLimits(name(), self.rates.applied_to(old.rate)));
            steps.record("rate limits", client.update(endpoints::GetTenantLimits(name()), change).await)?;
        }
        if let Some(OrNone(bytes)) = self.size {
            steps.record("--size", client.call(endpoints::SetTenantSizeQuota(name(), SizeQuota { bytes })).await)?;
        }
        if let Some(OrNone(buckets)) = self.buckets {
            steps.record("--buckets", client.call(endpoints::SetTenantQuota(name(), TenantQuota { buckets })).await)?;
        }
        Ok(())
    }
}

/// Accepts an existing tenant in place of a new one, if it is active and has the same UID. A tenant that stores nothing yet
/// gets the limits that it lacks. Other differences in the limits cause a warning.
async fn reuse(client: &Client, output: Output, NewTenant { name, uid, .. }: NewTenant, named: LimitOptions) -> ClientResult<()> {
    let mut tenant = client.call(endpoints::GetTenant(name.clone())).await?;
    let current = client.call(endpoints::GetTenantLimits(name.clone())).await?;
    let mut found = Found::new("tenant", &name).unfinished(current.used_bytes == 0);
    let advice = format!("See `cairn admin tenant show {name}`.");
    if tenant.uid != uid {
        return Err(found.conflict("its owner has another --uid", &advice));
    }
    if current.state != TenantState::Active {
        return Err(found.conflict(&format!("is {}", limits::state(current.state)), &advice));
    }
    let missing = LimitOptions {
        size: found.limit("--size", named.size, current.bytes_max, cairn_config::value::format_size),
        buckets: found.limit("--buckets", named.buckets, current.buckets_max, render::number),
        rates: named.rates.missing(&mut found, current.rate),
        max_retention: found.limit("--max-retention", named.max_retention, current.retention_days_max, |days| format!("{days}d")),
    };
    missing.apply(client, &name, Steps::default()).await?;
    tenant.buckets_max = OrNone::or_keep(missing.buckets, tenant.buckets_max);
    found.warn(output, &format!("tenant set {name}"));
    found.print(output, &tenant)
}

async fn show(client: &Client, output: Output, name: String) -> ClientResult<()> {
    let found = client.call(endpoints::GetTenantLimits(name.clone())).await?;
    let tenant = client.call(endpoints::GetTenant(name.clone())).await?;
    let mut facts = Facts::default();
    facts.time("Created", Some(&tenant.created), "").optional("UID", tenant.uid);
    let blocks = client.call(endpoints::GetPublicAccessBlock(BlockLevel { tenant: Some(name.clone()), bucket: None })).await;
    facts.fetched("Public access", blocks, public_access::summary);
    let keys = client.list(endpoints::ListKeys(KeyFilter { tenant: Some(name), ..KeyFilter::default() })).await;
    facts.fetched("Keys", keys, |all| names(all.iter().map(|key| &key.access_key_id)));
    output.result(&found, || format!("{}\n{}", limits::of_tenant(&found), facts.text()))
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
        TenantCommand::Create { name, uid, reuse_name, existing, limits } => {
            limits.validate()?;
            let request = NewTenant { name, uid, reuse_name };
            let Some(mut made) = existing.accept(client.call(endpoints::CreateTenant(request.clone())).await)? else {
                return reuse(client, output, request, limits).await;
            };
            limits.apply(client, &made.name, Steps::after("the new tenant")).await?;
            made.buckets_max = OrNone::or_keep(limits.buckets, made.buckets_max);
            output.result(&made, || format!("Created the tenant {}.\n", made.name))
        }
        TenantCommand::Adopt { name, uid } => {
            let adopted = client.call(endpoints::AdoptTenant(name, AdoptTenant { uid })).await?;
            output.result(&adopted, || {
                let name = &adopted.name;
                let uid = adopted.uid.as_deref().unwrap_or_default();
                let operator = name.split_once('.').map(|(namespace, cluster)| {
                    format!(" If that is the Kubernetes namespace {namespace}, run the operator with --cluster-name {cluster}.\n")
                });
                format!("The tenant {name} now belongs to the UID {uid}.{}", operator.unwrap_or_else(|| "\n".to_owned()))
            })
        }
        TenantCommand::Show { name } => show(client, output, name).await,
        TenantCommand::Set { name, limits } => {
            limits.apply(client, &name, Steps::default()).await?;
            let set = client.call(endpoints::GetTenantLimits(name)).await?;
            output.result(&set, || limits::of_tenant(&set))
        }
        TenantCommand::Terminate(arguments) => super::terminate::run(client, output, arguments).await,
        TenantCommand::Suspend { name, read_only } => {
            set_state(client, output, name, if read_only { TenantState::ReadOnly } else { TenantState::Suspended }).await
        }
        TenantCommand::Resume { name } => set_state(client, output, name, TenantState::Active).await,
        TenantCommand::List => output.list(client.list(endpoints::ListTenants(TenantSearch::default())).await?, render::tenants),
        TenantCommand::Delete { name } => {
            let done = client.call(endpoints::DeleteTenant(name.clone())).await?;
            output.result(&done, || format!("Deleted the tenant {name}.\n"))
        }
    }
}
