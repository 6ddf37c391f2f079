//! `cairn admin tenant terminate`.

use std::time::Duration;

use cairn_admin_api::{
    BucketFilter, BucketSearch, Failure, KeyFilter, Locks, NewTermination, Retained, TenantFilter, Termination, endpoints,
};
use cairn_config::value::{InvalidValue, check_not_ambiguous, duration_in, format_duration};
use clap::Args;
use serde::Serialize;

use crate::arguments::Confirmation;
use crate::output::Output;
use crate::render::{bytes, count, minute, number, row, table_of};
use crate::{Client, ClientResult};

/// The arguments of the command.
#[derive(Debug, Clone, Args)]
pub struct TerminateArguments {
    /// The tenant's name
    name: String,
    /// How long the termination can be undone, such as 14d [default: 30d, or the date that is already set]
    #[arg(long, value_name = "DURATION", value_parser = grace)]
    grace: Option<Duration>,
    /// Also delete versions under a GOVERNANCE retention or a legal hold; nothing lifts COMPLIANCE
    #[arg(long)]
    lift_locks: bool,
    /// Let the tenant read its data during the grace period
    #[arg(long)]
    read_only: bool,
    #[command(flatten)]
    confirmation: Confirmation,
}

/// Refuses an ambiguous unit such as `1m`. If a month were read as a minute, there would be no time to undo the termination.
fn grace(text: &str) -> Result<Duration, InvalidValue> {
    check_not_ambiguous(text)?;
    duration_in(Duration::ZERO..=NewTermination::GRACE_MAX)(text)
}

/// The output of the command.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct TerminationReport {
    tenant: String,
    applied: bool,
    buckets: Vec<Contents>,
    keys: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    termination: Option<Termination>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Contents {
    name: String,
    in_trash: bool,
    objects: u64,
    total_bytes: u64,
    locks: Locks,
}

/// Runs the command.
pub async fn run(client: &Client, output: Output, arguments: TerminateArguments) -> ClientResult<()> {
    let tenant = arguments.name.clone();
    if tenant == super::DEFAULT_TENANT {
        return Err(Failure::invalid("the default tenant cannot be deleted"));
    }
    let mut termination = client.call(endpoints::GetTenantLimits(tenant.clone())).await?.termination;
    let buckets = contents(client, &tenant).await?;
    let keys = client.list(endpoints::ListKeys(KeyFilter { tenant: Some(tenant.clone()), ..KeyFilter::default() })).await?.len();
    if arguments.confirmation.apply {
        let TerminateArguments { grace, lift_locks, read_only, .. } = arguments;
        let request = NewTermination { grace_seconds: grace.map(|grace| grace.as_secs()), lift_locks, read_only };
        termination = client.call(endpoints::TerminateTenant(tenant.clone(), request)).await?.termination;
    }
    let report = TerminationReport { tenant, applied: arguments.confirmation.apply, buckets, keys: keys as u64, termination };
    output.result(&report, || as_text(&report, &arguments))
}

async fn contents(client: &Client, tenant: &str) -> ClientResult<Vec<Contents>> {
    let filter = || BucketFilter::of(Some(tenant.to_owned()));
    let mut all = Vec::new();
    for bucket in client.list(endpoints::ListBuckets(BucketSearch::of(Some(tenant.to_owned())))).await? {
        let mut locks = Locks::default();
        let may_have_locks = bucket.object_lock.is_some() || bucket.problem.is_some();
        let parts =
            if may_have_locks { client.list(endpoints::ListLocks(bucket.name.clone(), filter())).await? } else { Vec::new() };
        for part in parts {
            locks.compliance.add(part.compliance);
            locks.governance.add(part.governance);
            locks.legal_holds += part.legal_holds;
        }
        let objects = bucket.usage.objects;
        let total_bytes = bucket.usage.total_bytes;
        all.push(Contents { name: bucket.name, in_trash: false, objects, total_bytes, locks });
    }
    let of_tenant = TenantFilter { tenant: Some(tenant.to_owned()), ..TenantFilter::default() };
    for bucket in client.list(endpoints::ListTrash(of_tenant)).await? {
        let objects = bucket.objects;
        let total_bytes = bucket.total_bytes;
        all.push(Contents { name: bucket.name, in_trash: true, objects, total_bytes, locks: Locks::default() });
    }
    Ok(all)
}

/// A sentence for each kind of lock in a bucket. `liftable` is what happens to the versions whose lock can be lifted.
fn locked_versions(bucket: &Contents, liftable: &str) -> Vec<String> {
    let Locks { compliance, governance, legal_holds } = &bucket.locks;
    let retention = |mode: &str, retained: &Retained| {
        format!("a {mode} retention until {} UTC", minute(retained.until.as_deref().unwrap_or_default()))
    };
    let mut sentences = Vec::new();
    for (versions, lock, fate) in [
        (compliance.versions, retention("COMPLIANCE", compliance), "will be kept until then"),
        (governance.versions, retention("GOVERNANCE", governance), liftable),
        (*legal_holds, "a legal hold".to_owned(), liftable),
    ] {
        if versions > 0 {
            sentences.push(format!("In {}, {} under {lock} {fate}.", bucket.name, count(versions, "version", "versions")));
        }
    }
    sentences
}

/// The clause on when `--apply` would delete the tenant. It is empty if an earlier termination decides that.
fn planned_deletion(earlier: Option<&Termination>, grace: Option<Duration>) -> String {
    if earlier.is_some_and(|earlier| earlier.has_begun || grace.is_none()) {
        return String::new();
    }
    let grace = grace.unwrap_or(NewTermination::GRACE_DEFAULT);
    if grace.is_zero() {
        ", and is deleted at once".to_owned()
    } else {
        format!(", and is deleted after {}", format_duration(grace))
    }
}

fn as_text(report: &TerminationReport, arguments: &TerminateArguments) -> String {
    let table = table_of(&report.buckets, "The tenant has no buckets.\n", ["BUCKET", "OBJECTS", "SIZE"], |bucket| {
        let name = if bucket.in_trash { format!("{} (in the trash)", bucket.name) } else { bucket.name.clone() };
        row([&name, &number(bucket.objects), &bytes(bucket.total_bytes)])
    });
    let keys = count(report.keys, "key", "keys");
    let mut lines = vec![table, format!("The deletion includes its {keys}, and its users, roles, domains and encryption keys.")];
    let liftable = if arguments.lift_locks {
        "will be deleted"
    } else if report.termination.as_ref().is_some_and(|earlier| earlier.lifts_locks) {
        "will be deleted, unless you repeat --apply without --lift-locks"
    } else {
        "will be kept, unless you add --lift-locks"
    };
    for bucket in &report.buckets {
        lines.extend(locked_versions(bucket, liftable));
    }
    let tenant = &report.tenant;
    if let Some(termination) = &report.termination {
        lines.push(if termination.has_begun {
            format!("The deletion of {tenant} has begun. It ends when no locked version is left.")
        } else if report.applied && arguments.grace == Some(Duration::ZERO) {
            format!("The deletion of {tenant} begins now.")
        } else {
            format!(
                "The tenant {tenant} will be deleted after {} UTC. To undo this, run `cairn admin tenant resume {tenant}`.",
                minute(&termination.due)
            )
        });
    }
    let state = if arguments.read_only { "read-only" } else { "suspended" };
    if report.applied {
        lines.push(format!("The tenant is now {state}."));
    } else {
        let when = planned_deletion(report.termination.as_ref(), arguments.grace);
        lines.push(format!("Nothing was changed. With --apply, the tenant is {state}{when}."));
    }
    lines.join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grace_period_is_never_guessed() {
        assert_eq!(["0", "60s", "14d"].map(|text| grace(text).unwrap().as_secs()), [0, 60, 14 * 86_400]);
        for text in ["1m", " 3 M ", "30", "9999d"] {
            assert!(grace(text).is_err(), "{text}");
        }
    }
}
