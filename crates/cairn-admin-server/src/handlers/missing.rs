//! Finds what a zone has lost with a disk, a host or its datacentre, and declares exactly that lost (L7).

mod findings;

use std::collections::BTreeSet;

use cairn_admin_api::{Figures, GiveUpVolumes, MissingReplacement, ReplaceMissing, ReplaceZone, endpoints};
use cairn_types::ZoneIndex;
use cairn_zone::seaweedfs::{RecordedVolume, SeaweedZone};
use cairn_zone::{Zone as _, ZoneError};

use self::findings::Findings;
use super::clusters::{self, OUTAGE_MIN, find, refused};
use super::impact;
use crate::error::{ApiError, ApiResult};
use crate::routes::Routes;
use crate::{Admin, Database, Services};

pub(crate) fn routes(routes: Routes) -> Routes {
    routes.on(async |context, endpoints::ReplaceMissing(name, body)| {
        replace(&context.admin, context.services()?, &name, body).await
    })
}

/// What one catalog database has recorded in the zone.
struct Share<'a> {
    database: &'a Database,
    cluster: SeaweedZone,
    volumes: Vec<RecordedVolume>,
}

impl Share<'_> {
    fn incarnation(&self) -> Option<u64> {
        self.cluster.incarnation().map(|incarnation| incarnation.0)
    }
}

async fn replace(admin: &Admin, services: &Services, name: &str, request: ReplaceMissing) -> ApiResult<MissingReplacement> {
    let ReplaceMissing { confirm, lost_servers, accept_data_loss } = request;
    let (zone, _) = find(admin, &services.first, name)?;
    impact::refresh(services).await?;
    let mut result = MissingReplacement { name: name.to_owned(), ..MissingReplacement::default() };
    let shares = match shares(admin, services, name).await? {
        Ok(shares) => shares,
        Err(cause) => {
            result.waits_for = vec![format!("The zone's SeaweedFS master must respond: {cause}.")];
            result.whole_zone = true;
            if !confirm {
                let losses: Vec<impact::Loss<'_>> = services.databases().map(|database| (database, None)).collect();
                result.impact = clusters::check_replacement(admin, zone, &losses, accept_data_loss).await?;
            }
            return Ok(result);
        }
    };
    let volumes: Vec<RecordedVolume> = shares.iter().flat_map(|share| share.volumes.iter().cloned()).collect();
    let findings = Findings::of(&volumes, &lost_servers).map_err(ApiError::invalid)?;
    result.whole_zone = !volumes.is_empty() && findings.affected.len() == volumes.len();
    result.servers = findings.servers;
    result.waits_for = findings.waits_for;
    if result.whole_zone && result.waits_for.is_empty() {
        result.waits_for.extend(outage_wait(admin, &shares, name)?);
    }
    if !confirm {
        let affected = if result.whole_zone { None } else { Some(&findings.affected) };
        result.impact = preview(admin, zone, &shares, affected, accept_data_loss).await?;
        return Ok(result);
    }
    if !result.waits_for.is_empty() {
        return Ok(result);
    }
    if result.whole_zone {
        // The request names the incarnation that was inspected, so two concurrent requests replace the zone only once.
        let life = shares.first().and_then(Share::incarnation);
        result.impact = clusters::replace(admin, services, name, ReplaceZone { life, confirm, accept_data_loss }).await?.impact;
    } else if !findings.affected.is_empty() {
        let volumes: Vec<u32> = findings.affected.into_iter().collect();
        let request = GiveUpVolumes { volumes: volumes.clone(), dry_run: false, accept_data_loss };
        result.impact = clusters::decommission(admin, services, name, request).await?.impact;
        tracing::warn!(zone = name, ?volumes, "an administrator has declared missing volumes lost");
    }
    // Volume growth resumes last. If a step above refuses, it tells the caller to bring volumes back, and a master that creates
    // volumes could reuse their numbers.
    if let Some(share) = shares.first() {
        result.resumed_growth = share.cluster.resume_growth().await.map_err(|error| {
            ApiError::unavailable(format!(
                "Cairn is restoring what the zone has lost, but cannot resume the master's volume growth: {error}. Repeat the command"
            ))
        })?;
    }
    Ok(MissingReplacement { done: true, ..result })
}

/// The volumes that each database has recorded in the zone. The inner error says why the zone's cluster cannot list them.
async fn shares<'a>(admin: &Admin, services: &'a Services, name: &str) -> ApiResult<Result<Vec<Share<'a>>, String>> {
    let mut shares = Vec::new();
    for database in services.databases() {
        let (_, state) = find(admin, database, name)?;
        let Some(cluster) = state.zone() else { return Ok(Err("the gateway has not reached it".to_owned())) };
        let missing = state.missing();
        let volumes = match cluster.inventory(&missing).await {
            Ok(volumes) => volumes,
            Err(ZoneError::Refused(why)) => return refused(&format!("zone {name} is read-only: {why}")),
            Err(ZoneError::Offline(why)) => return Ok(Err(why)),
            Err(error) => return Ok(Err(error.to_string())),
        };
        shares.push(Share { database, cluster, volumes });
    }
    // An interrupted replacement has advanced only some databases. It continues with the others.
    let oldest = shares.iter().map(Share::incarnation).min().flatten();
    shares.retain(|share| share.incarnation() == oldest);
    Ok(Ok(shares))
}

/// A whole zone can be replaced only after an outage of [`OUTAGE_MIN`]. Returns a sentence with the time that remains, if any.
fn outage_wait(admin: &Admin, shares: &[Share<'_>], name: &str) -> ApiResult<Option<String>> {
    let mut lasts = OUTAGE_MIN;
    for share in shares {
        let (_, state) = find(admin, share.database, name)?;
        lasts = lasts.min(state.lasts());
    }
    let left = OUTAGE_MIN.saturating_sub(lasts);
    if left.is_zero() {
        return Ok(None);
    }
    Ok(Some(format!("The zone must stay without its volumes for another {} s.", left.as_secs() + 1)))
}

/// Runs the checks of the replacement without changing anything. `affected` has the volumes that it would abandon, or is `None`
/// for the whole zone.
async fn preview(
    admin: &Admin,
    zone: ZoneIndex,
    shares: &[Share<'_>],
    affected: Option<&BTreeSet<u32>>,
    accept_data_loss: bool,
) -> ApiResult<Option<Figures>> {
    let Some(affected) = affected else {
        let losses: Vec<impact::Loss<'_>> = shares.iter().map(|share| (share.database, None)).collect();
        return clusters::check_replacement(admin, zone, &losses, accept_data_loss).await;
    };
    let mut losses: Vec<impact::Loss<'_>> = Vec::new();
    for share in shares {
        let lost: Vec<u32> =
            share.volumes.iter().map(|volume| volume.number).filter(|number| affected.contains(number)).collect();
        if !lost.is_empty() {
            losses.push((share.database, Some(lost)));
        }
    }
    if losses.is_empty() {
        return Ok(None);
    }
    impact::check(admin, zone, &losses, accept_data_loss).await
}
