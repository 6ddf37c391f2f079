//! Formats API responses as tables and sentences.

pub mod facts;
pub mod next;
pub mod root_keys;
pub mod verdict;

use std::collections::BTreeSet;
use std::fmt::Write;

use cairn_admin_api::{
    Access, Account, Bucket, Chunks, CreatedKey, Grant, Key, KeyScope, List, Rebuild, Repair, Role, Scope, StoreStatus, Tenant,
    Versioning, Zone, ZonePhase, describe_outage, name_databases,
};
use cairn_config::escape;

/// The number of a key's grants that a table row shows.
const GRANTS_SHOWN_MAX: usize = 3;
/// The table cell for a value that is stored in an unavailable catalog database.
pub const UNKNOWN: &str = "unknown";

/// Aligns rows in columns. The last cell of a row can be long, so it does not widen its column.
pub fn table(rows: &[Vec<String>]) -> String {
    let rows: Vec<Vec<_>> = rows.iter().map(|row| row.iter().map(String::as_str).map(escape::line).collect()).collect();
    let mut widths: Vec<usize> = Vec::new();
    for row in &rows {
        for (index, cell) in row.iter().enumerate().take(row.len().saturating_sub(1)) {
            if index == widths.len() {
                widths.push(0);
            }
            widths[index] = widths[index].max(cell.chars().count());
        }
    }
    let mut text = String::new();
    for row in &rows {
        let mut line = String::new();
        for (index, cell) in row.iter().enumerate() {
            if index + 1 == row.len() {
                line.push_str(cell);
            } else {
                let _ = write!(line, "{cell:<width$}  ", width = widths[index]);
            }
        }
        text.push_str(line.trim_end());
        text.push('\n');
    }
    text
}

/// A table with a header and a row for each item, or the text `if_empty`.
pub fn table_of<T, const COUNT: usize>(
    items: &[T],
    if_empty: &str,
    header: [&str; COUNT],
    cells: impl Fn(&T) -> Vec<String>,
) -> String {
    if items.is_empty() {
        return if_empty.to_owned();
    }
    table(&std::iter::once(row(header)).chain(items.iter().map(cells)).collect::<Vec<_>>())
}

/// Formats a list's items, and names the unavailable databases whose items are missing. If such an incomplete list is empty,
/// `text` is not used, because it would claim that no items exist.
pub fn known<T>(list: &List<T>, text: impl FnOnce(&[T]) -> String) -> String {
    match describe_outage(&list.unavailable_databases) {
        None => text(&list.items),
        Some(outage) if list.items.is_empty() => format!("The available databases have no entry.\n{}", rest_unknown(&outage)),
        Some(outage) => format!("{}\n{}", text(&list.items), rest_unknown(&outage)),
    }
}

/// The last line of a partial report. `outage` is from [`describe_outage`].
pub fn rest_unknown(outage: &str) -> String {
    format!("The rest is unknown, because {outage}; see `cairn admin catalog status`.\n")
}

/// One line for each distinct `problem` of some items.
pub fn problems<'a>(effect: &str, all: impl Iterator<Item = &'a Option<String>>) -> String {
    let distinct: BTreeSet<_> = all.flatten().collect();
    let mut text = String::new();
    for problem in distinct {
        let _ = writeln!(text, "\n{effect}: {}.", escape::line(problem));
    }
    text
}

/// Qualifies the statement that writes are accepted.
pub fn except_unavailable(status: &StoreStatus) -> String {
    match status.unavailable_databases.as_slice() {
        [] => String::new(),
        numbers => format!(", except in the buckets of {}", name_databases(numbers)),
    }
}

pub fn row<const COUNT: usize>(cells: [&str; COUNT]) -> Vec<String> {
    cells.map(str::to_owned).into()
}

/// Formats a number with thousands separators: `1,234`.
pub fn number(value: u64) -> String {
    indicatif::HumanCount(value).to_string()
}

/// Formats a count with a singular or plural noun.
pub fn count(value: u64, one: &str, more: &str) -> String {
    format!("{} {}", number(value), if value == 1 { one } else { more })
}

/// Formats a size in binary units: `512 B`, `4.50 MiB`.
pub fn bytes(value: u64) -> String {
    indicatif::HumanBytes(value).to_string()
}

/// Formats a duration in whole minutes, hours or days.
pub fn span(seconds: u64) -> String {
    match seconds {
        ..7200 => count(((seconds + 30) / 60).max(1), "minute", "minutes"),
        7200..259_200 => count((seconds + 1800) / 3600, "hour", "hours"),
        _ => count(seconds.saturating_add(43_200) / 86_400, "day", "days"),
    }
}

/// Like [`span`], but a short time is in seconds.
pub fn lag(seconds: u64) -> String {
    if seconds < 120 { count(seconds, "second", "seconds") } else { span(seconds) }
}

/// Describes the progress of a drain in one sentence.
pub fn drain(drain: &cairn_admin_api::Drain) -> String {
    if drain.done {
        return format!("{} is drained and can be turned off.", drain.server);
    }
    format!(
        "{} is being drained: {} left, {}.",
        drain.server,
        count(drain.volumes_left, "volume", "volumes"),
        bytes(drain.bytes_left)
    )
}

/// Formats a table cell: `3, 1.00 KiB`, or `none`.
pub fn count_and_size(items: u64, size: u64) -> String {
    if items == 0 { "none".to_owned() } else { format!("{}, {}", number(items), bytes(size)) }
}

/// Escapes an object key for one line. It escapes backslashes too, so that the result stands for only one key.
pub fn printable(text: &str) -> String {
    escape::line(&text.replace('\\', r"\\")).into_owned()
}

/// Shortens an ISO 8601 time to the minute.
pub fn minute(iso8601: &str) -> String {
    iso8601.get(..16).map_or_else(|| iso8601.to_owned(), |minute| minute.replace('T', " "))
}

// -- zones ----------------------------------------------------------------------------------------------------------------------

/// One row per zone, then whether writes are accepted, the progress of repair, and what to do next.
pub fn store_status(status: &StoreStatus) -> String {
    store_with_rows(status, zone)
}

/// Like [`store_status`], but it calls a healthy zone healthy, and leaves out the details of its replication.
pub fn store_health(status: &StoreStatus) -> String {
    store_with_rows(status, |found| match found.chunks {
        Some(held) if status.is_fully_replicated() => {
            vec![found.name.clone(), "healthy".to_owned(), chunks(held, found), found.path.clone()]
        }
        _ => zone(found),
    })
}

fn store_with_rows(status: &StoreStatus, row: impl Fn(&Zone) -> Vec<String>) -> String {
    let rows: Vec<_> = status.zones.iter().map(row).collect();
    let mut text = table(&rows);
    text.push('\n');
    if let Some(found) = &status.verdict {
        let _ = writeln!(text, "Data: {}. {}", verdict::state(found.state), verdict::sentences(found).join(" "));
    }
    match &status.reason {
        None => {
            let _ = writeln!(text, "Writes are accepted{}.", except_unavailable(status));
        }
        Some(reason) => {
            let _ = writeln!(text, "Writes are REJECTED: {reason}.");
        }
    }
    for notice in &status.notices {
        let _ = writeln!(text, "{notice}.");
    }
    if !status.unavailable_databases.is_empty() {
        let _ = writeln!(text, "The sizes of the zones may lack the share of {}.", name_databases(&status.unavailable_databases));
    }
    let is_online = |zone: &Zone| zone.phase.is_online() && zone.chunks.is_some();
    text.push_str(&repair(&status.repair, status.zones.iter().all(is_online)));
    if let Some(coding) = &status.erasure_coding {
        let _ = writeln!(text, "{}", crate::commands::storage_class::protection(coding));
    }
    text.extend(status.zones.iter().map(|zone| zone_findings(zone, status)));
    text.extend(status.zones.iter().map(kept_directories));
    text.extend(status.quorum_findings().into_iter().map(|finding| finding + "\n"));
    if let Some(notice) = catalog_time_notice(status) {
        let _ = writeln!(text, "{notice}");
    }
    text + &next::steps(status)
}

/// A line for each of a zone's notices, slow disks and drains.
fn zone_findings(zone: &Zone, status: &StoreStatus) -> String {
    let mut text = String::new();
    for notice in &zone.notices {
        let _ = writeln!(text, "{}: {notice}.", zone.name);
    }
    for finding in slow_disks(zone).chain(missing_tls(zone)) {
        let _ = writeln!(text, "{}: {finding}", zone.name);
    }
    for progress in &zone.drains {
        let state = match describe_outage(&status.unavailable_databases) {
            None => drain(progress),
            Some(outage) => format!("Whether {} is drained is unknown, because {outage}. Keep it running.", progress.server),
        };
        let _ = writeln!(text, "{}: {state}", zone.name);
    }
    text
}

/// The next step for a zone that has not changed over to TLS yet.
pub fn missing_tls(zone: &Zone) -> Option<String> {
    zone.awaits_tls.then(|| {
        format!(
            "SeaweedFS has no TLS yet. When all gateways are upgraded and `cairn admin zone can-stop {}` succeeds, restart this \
             zone's servers (docs/operations/kubernetes.md#restart-seaweedfs).",
            zone.name
        )
    })
}

/// Describes the directories in which a zone keeps the data of earlier incarnations.
fn kept_directories(zone: &Zone) -> String {
    let Zone { name, path, kept_aside, .. } = zone;
    let mut text = String::new();
    let (diverged, retired): (Vec<&str>, Vec<&str>) =
        kept_aside.iter().map(String::as_str).partition(|directory| directory.starts_with("diverged-"));
    if !retired.is_empty() {
        let _ = writeln!(
            text,
            "{name}: data from before the rebuild is kept in {} under {path}. It may hold last copies: do not delete \
             it. Cairn does so when no chunk is lost or lacks a copy.",
            retired.join(", ")
        );
    }
    if !diverged.is_empty() {
        let _ = writeln!(
            text,
            "{name}: another history of the store is kept in {} under {path}. `cairn admin zone export DIR` lists its \
             objects. Delete it when `zone wait` succeeds and you do not need that history.",
            diverged.join(", ")
        );
    }
    text
}

/// Describes each slow disk of a zone, with the next step.
pub fn slow_disks(zone: &Zone) -> impl Iterator<Item = String> {
    zone.slow_disks.iter().map(|slow| {
        let disk = &slow.disk;
        let times =
            format!("a {} took {} ms, against {} ms on the others", slow.operation, number(slow.time_ms), number(slow.usual_ms));
        if *disk == zone.path {
            return format!("the disk of {disk} is slow: {times}. Check it, and replace it if this persists.");
        }
        format!(
            "the volume server {disk} is slow: {times}. Cairn avoids it until it recovers.\n\
             Check its disk, or retire it with `cairn admin zone drain {} {disk}`.",
            zone.name
        )
    })
}

/// Explains a difference of more than five minutes between catalog time and the gateway's clock.
pub fn catalog_time_notice(status: &StoreStatus) -> Option<String> {
    let lag = status.catalog_time_lag_seconds.filter(|lag| lag.unsigned_abs() > 300)?;
    let difference = span(lag.unsigned_abs());
    let catching_up = span(lag.unsigned_abs().saturating_mul(24));
    Some(if lag > 0 {
        format!(
            "Catalog time is {difference} behind the clock: the store was stopped, or the clock is ahead. It catches up in \
             {catching_up}. Until then, older locks, lifecycle rules and the trash end late."
        )
    } else {
        format!("Catalog time is {difference} ahead of the clock. Check the clock: it is behind now, or it was ahead earlier.")
    })
}

fn zone(zone: &Zone) -> Vec<String> {
    if zone.phase.is_online()
        && let Some(opening) = zone.opening
    {
        return vec![zone.name.clone(), "opening".to_owned(), format!("{} ({})", next::progress(opening), zone.path)];
    }
    let (state, message) = match &zone.phase {
        _ if zone.is_read_only => ("read-only", format!("its disk refuses writes ({})", zone.path)),
        ZonePhase::Voting | ZonePhase::Serving => return online_zone(zone),
        ZonePhase::Opening => ("opening", zone.path.clone()),
        ZonePhase::CatchingUp { at, of } => {
            let behind = count(of.saturating_sub(*at), "batch", "batches");
            ("catching up", format!("at log batch {} of {}, {behind} to go", number(*at), number(*of)))
        }
        ZonePhase::Rebuilding { reason, rows } => {
            ("rebuilding", format!("copying the catalog: {} so far ({reason})", count(*rows, "row", "rows")))
        }
        ZonePhase::Away { reason } => ("offline", reason.clone()),
        ZonePhase::Refused { reason } => ("rejected", format!("{reason} ({})", zone.path)),
        ZonePhase::Unreachable { reason } => ("offline", format!("{reason} ({})", zone.path)),
        ZonePhase::Unproven { reason } => ("unverified", format!("{reason} ({})", zone.path)),
    };
    vec![zone.name.clone(), state.to_owned(), message]
}

fn online_zone(zone: &Zone) -> Vec<String> {
    let state = if zone.rebuild.is_some() {
        "rebuilding"
    } else if zone.phase == ZonePhase::Voting {
        "voting"
    } else {
        "serving"
    };
    let incarnation = format!("incarnation {}", zone.incarnation);
    let Some(held) = zone.chunks else {
        let reason = zone.chunks_reason.as_deref().unwrap_or("no reason given");
        return row([&zone.name, state, &incarnation, &format!("chunk store unavailable: {reason} ({})", zone.path)]);
    };
    row([&zone.name, state, &incarnation, &chunks(held, zone), &zone.path])
}

fn chunks(chunks: Chunks, zone: &Zone) -> String {
    let free = chunks.free_bytes.map_or_else(String::new, |free| format!(", {} free", bytes(free)));
    let of_total = |rebuild: Rebuild| format!(" of {} copied ({}%)", bytes(rebuild.total_bytes), rebuild.percent);
    let progress = zone.rebuild.map_or_default(of_total);
    let held = format!("{}, {}{progress}{free}", count(chunks.count, "chunk", "chunks"), bytes(chunks.bytes));
    match (zone.takes_writes, zone.takes_reads) {
        (true, true) => held,
        (false, _) if zone.is_full => format!("{held}, full: skipped for writes"),
        (false, true) => format!("{held}, slow or failing: skipped for writes"),
        (true, false) => format!("{held}, slow or failing: skipped for reads"),
        (false, false) => format!("{held}, slow or failing: skipped for reads and writes"),
    }
}

fn repair(repair: &Repair, all_online: bool) -> String {
    let mut text = String::new();
    let copied = match repair.copies_made {
        0 => String::new(),
        made => format!("; {} ({}) created since the gateway started", count(made, "copy", "copies"), bytes(repair.copied_bytes)),
    };
    if !repair.known {
        text.push_str(
            "Repair: status unknown, because the catalog is not responding. Do not take a zone offline until it is known.\n",
        );
    } else if repair.rebuilding {
        let _ = writeln!(text, "Repair: copying lost chunks back to a rebuilt zone{copied}.");
    } else if repair.incomplete_blobs > 0 {
        // The server stops counting at 1,000.
        let at_least = if repair.incomplete_blobs >= 1000 { "at least " } else { "" };
        let incomplete = count(repair.incomplete_blobs, "object or part has", "objects or parts have");
        let _ = writeln!(text, "Repair: {at_least}{incomplete} fewer than three copies{copied}.");
    } else if repair.damage_waiting == 0 {
        // An offline zone may turn out to lack data when it returns.
        let where_ = if all_online { "" } else { " in the online zones" };
        let _ = writeln!(text, "Repair: nothing to repair{where_}{copied}.");
    } else {
        let _ = writeln!(text, "Repair: all chunks have three copies, but some copies may be corrupt{copied}.");
    }
    if repair.damage_waiting > 0 {
        let waiting = count(repair.damage_waiting, "corrupt copy is", "corrupt copies are");
        let _ = writeln!(text, "Repair: {waiting} waiting to be rechecked and replaced.");
    }
    if let Some(pace) = repair_pace(repair) {
        let _ = writeln!(text, "Repair: {pace}.");
    }
    if repair.copies_failed > 0 && repair.is_at_work() {
        let failed = count(repair.copies_failed, "copy", "copies");
        let _ = writeln!(text, "Repair: {failed} failed and will be retried.");
    }
    if repair.damage_found > 0 {
        let found = count(repair.damage_found, "corrupt copy", "corrupt copies");
        let _ = writeln!(text, "Repair: {found} found since the gateway started, {} replaced.", number(repair.damage_cleared));
    }
    if let Some(warning) = wrong_versions(repair) {
        let _ = writeln!(text, "ATTENTION: {warning}");
    }
    text + &lost_chunks(repair.chunks_without_copy)
}

/// The rate of repair and the time left. `None` if no copy is known to be missing.
pub(crate) fn repair_pace(repair: &Repair) -> Option<String> {
    if !repair.rebuilding && repair.incomplete_blobs == 0 {
        return None;
    }
    let left = match (repair.bytes_left, repair.seconds_left) {
        (Some(left), Some(seconds)) if left > 0 => format!("{} left, about {}", bytes(left), span(seconds)),
        _ => "time left unknown".to_owned(),
    };
    let rate = repair.bytes_per_second.map_or_else(|| "rate unknown".to_owned(), |rate| format!("at {}/s", bytes(rate)));
    let limit = repair.limit_bytes_per_second.map(|limit| format!(" (this gateway's limit is {}/s)", bytes(limit)));
    Some(format!("{left}, {rate}{}", limit.unwrap_or_default()))
}

/// A warning about the versions in which an audit has found wrong bytes. `None` if there are none.
pub(crate) fn wrong_versions(repair: &Repair) -> Option<String> {
    if repair.wrong_versions == 0 {
        return None;
    }
    let versions = count(repair.wrong_versions, "object version", "object versions");
    Some(format!("An audit has found {versions} with other bytes than were stored; see `cairn admin data-audit status`."))
}

/// A warning about chunks that have no intact copy. Empty if there are none.
pub fn lost_chunks(chunks: u64) -> String {
    if chunks == 0 {
        return String::new();
    }
    format!(
        "ATTENTION: {} no intact copy in any reachable zone.\n\
         `cairn admin loss list` names the objects, and says whether they wait for an offline zone or server.\n\
         Do not delete any zone's files.\n",
        count(chunks, "chunk has", "chunks have")
    )
}

// -- keys -----------------------------------------------------------------------------------------------------------------------

fn access(access: Access) -> &'static str {
    match access {
        Access::Read => "read only",
        Access::Write => "read and write",
        Access::Administer => "full access",
    }
}

fn grant(grant: &Grant) -> String {
    match (grant.scope, &grant.bucket) {
        (Scope::Store, _) => "everything (root)".to_owned(),
        (Scope::Tenant, _) => format!("every bucket ({})", access(grant.access)),
        (Scope::Bucket, Some(name)) => format!("{name} ({})", access(grant.access)),
        (Scope::Bucket, None) => "a deleted bucket".to_owned(),
    }
}

/// Lists the first `shown_max` grants, or `otherwise` if there are none. The restrictions of `scope` follow in brackets.
pub fn permissions(grants: &[Grant], otherwise: &str, scope: &KeyScope, shown_max: usize) -> String {
    let mut shown: Vec<_> = grants.iter().take(shown_max).map(grant).collect();
    if grants.len() > shown_max {
        shown.push(format!("and {} more", grants.len() - shown_max));
    }
    if shown.is_empty() {
        shown.push(otherwise.to_owned());
    }
    let mut limits = Vec::new();
    if let Some(prefix) = &scope.prefix {
        limits.push(format!("prefix {prefix}"));
    }
    if scope.no_delete {
        limits.push(match &scope.allow_delete {
            Some(prefix) => format!("no delete except {prefix}"),
            None => "no delete".to_owned(),
        });
    }
    if scope.policy.is_some() {
        limits.push("policy".to_owned());
    }
    if limits.is_empty() { shown.join(", ") } else { format!("{} [{}]", shown.join(", "), limits.join(", ")) }
}

pub fn permissions_of(key: &Key, shown_max: usize) -> String {
    let without_grants = match &key.user {
        Some(user) => format!("what the user {user} may use"),
        None if key.own_buckets => "its account's buckets".to_owned(),
        None => "nothing".to_owned(),
    };
    permissions(&key.grants, &without_grants, &key.scope, shown_max) + if key.manage_users { " and the IAM API" } else { "" }
}

/// Summarizes a key's permissions for a table.
pub fn key_permissions(key: &Key) -> String {
    match &key.user {
        _ if !key.enabled => "nothing (disabled)".to_owned(),
        Some(user) if key.user_disabled => format!("nothing (the user {user} is disabled)"),
        _ => permissions_of(key, GRANTS_SHOWN_MAX),
    }
}

/// Describes a key's access in one sentence.
pub fn key_sentence(key: &Key) -> String {
    let access = permissions_of(key, usize::MAX);
    let until = key.expires.as_deref().map_or_default(|ends| format!(" until {} UTC", minute(ends)));
    format!("The key {} has access to {access} in the tenant {}{until}.", key.access_key_id, key.tenant)
}

/// Names the keys that the ended key `id` has created, if there are any.
pub fn created_keys(id: &str, keys: &[Key]) -> Option<String> {
    let describe = |key: &Key| {
        let state = if key.enabled { "" } else { ", disabled" };
        format!("{} (user {}{state})", key.access_key_id, key.user.as_deref().unwrap_or("-"))
    };
    let all = keys.iter().map(describe).collect::<Vec<_>>().join(", ");
    (!keys.is_empty())
        .then(|| format!("The keys that {id} has created do not end with it: {all}. If it has leaked, delete them too."))
}

/// Describes a role's access in one sentence.
pub fn role_sentence(role: &Role) -> String {
    let access = permissions(&role.grants, "nothing", &role.scope, usize::MAX);
    format!("The role {} has access to {access} in the tenant {}.", role.name, role.tenant)
}

fn minute_or_dash(time: Option<&str>) -> String {
    time.map_or_else(|| "-".to_owned(), minute)
}

/// The earlier of a key's own expiry and the deadline of its person.
fn key_expiry(key: &Key) -> String {
    match &key.sign_on_deadline {
        Some(deadline) if key.expires.as_ref().is_none_or(|own| own > deadline) => {
            format!("{} without a sign-in", minute(deadline))
        }
        _ => minute_or_dash(key.expires.as_deref()),
    }
}

/// A table of roles.
pub fn roles(roles: &[Role]) -> String {
    table_of(roles, "No roles.\n", ["ARN", "ACCESS", "LAST USED (UTC)", "ISSUER", "SUBJECTS", "NOTE"], |role| {
        let access = permissions(&role.grants, "nothing", &role.scope, GRANTS_SHOWN_MAX);
        let claims = role.claims.iter().map(|(name, value)| format!("[{name}={value}]"));
        let subjects: Vec<_> = role.subjects.iter().cloned().chain(claims).collect();
        row([
            &role.arn,
            &access,
            &minute_or_dash(role.last_used.as_deref()),
            &role.issuer,
            &subjects.join(" "),
            &role.description,
        ])
    })
}

/// Formats a key as lines of an AWS credentials file.
pub fn credentials(made: &CreatedKey) -> String {
    let secret = made.secret_access_key.as_ref().map_or_default(|secret| secret.0.as_str());
    format!("aws_access_key_id = {}\naws_secret_access_key = {secret}\n", made.key.access_key_id)
}

/// A table of keys.
pub fn keys(keys: &[Key]) -> String {
    table_of(
        keys,
        "No keys.\n",
        ["ACCESS KEY ID", "ACCESS", "TENANT", "ACCOUNT", "CREATED (UTC)", "EXPIRES", "LAST USED", "CREATED BY", "NOTE"],
        |key| {
            let expires = key_expiry(key);
            let used = minute_or_dash(key.last_used.as_deref());
            row([
                &key.access_key_id,
                &key_permissions(key),
                &key.tenant,
                &key.account,
                &minute(&key.created),
                &expires,
                &used,
                key.created_by.as_deref().unwrap_or("-"),
                &key.description,
            ])
        },
    )
}

// -- tenants, accounts, buckets -------------------------------------------------------------------------------------------------

/// A table of tenants.
pub fn tenants(tenants: &[Tenant]) -> String {
    table_of(tenants, "No tenants.\n", ["TENANT", "CREATED (UTC)", "MAX BUCKETS", "STATE", "UID"], |tenant| {
        let buckets = tenant.buckets_max.map_or_else(|| "-".to_owned(), number);
        let deletion = tenant
            .termination
            .as_ref()
            .map(|termination| format!(", deletion {}", crate::commands::limits::deletion(termination)));
        let state = format!("{}{}", crate::commands::limits::state(tenant.state), deletion.unwrap_or_default());
        row([&tenant.name, &minute(&tenant.created), &buckets, &state, tenant.uid.as_deref().unwrap_or_default()])
    })
}

/// A table of accounts.
pub fn accounts(accounts: &[Account]) -> String {
    table_of(accounts, "No accounts.\n", ["ACCOUNT", "TENANT", "CREATED (UTC)", "NUMBER", "ID"], |account| {
        row([&account.name, &account.tenant, &minute(&account.created), &account.number, &account.id])
    })
}

/// A table of buckets.
pub fn buckets(buckets: &[Bucket]) -> String {
    table_of(
        buckets,
        "No buckets.\n",
        ["BUCKET", "OBJECTS", "SIZE", "NONCURRENT", "VERSIONING", "OWNER", "CREATED (UTC)", "PUBLIC"],
        |bucket| {
            if bucket.problem.is_some() {
                return row([&bucket.name, UNKNOWN, UNKNOWN, UNKNOWN, UNKNOWN, &bucket.owner, &minute(&bucket.created), UNKNOWN]);
            }
            let usage = &bucket.usage;
            let versioning = match bucket.versioning {
                Versioning::Unversioned => "off",
                Versioning::Enabled => "on",
                Versioning::Suspended => "suspended",
            };
            let noncurrent = count_and_size(usage.noncurrent_versions, usage.noncurrent_bytes);
            let objects = match bucket.quota.objects {
                Some(quota) => format!("{} of {}", number(usage.objects), number(quota)),
                None => number(usage.objects),
            };
            // A quota also counts noncurrent versions and incomplete uploads.
            let size = match bucket.quota.bytes {
                Some(quota) => format!("{} of {}", bytes(usage.total_bytes), bytes(quota)),
                None => bytes(usage.object_bytes),
            };
            let public = match bucket {
                Bucket { public: true, .. } => "yes",
                Bucket { objects_can_be_public: true, .. } => "by object ACL",
                _ => "no",
            };
            row([&bucket.name, &objects, &size, &noncurrent, versioning, &bucket.owner, &minute(&bucket.created), public])
        },
    ) + &unknown(buckets)
}

/// One sentence for each bucket whose catalog database is unavailable.
pub fn unknown<'a>(buckets: impl IntoIterator<Item = &'a Bucket>) -> String {
    let mut text = String::new();
    for bucket in buckets {
        if let Some(problem) = &bucket.problem {
            let _ = writeln!(text, "The usage and the settings of {} are unknown: {problem}.", bucket.name);
        }
    }
    text
}

#[cfg(test)]
pub mod tests;
