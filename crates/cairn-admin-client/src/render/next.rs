//! The advice at the end of `cairn admin zone status`: for each unhealthy zone, whether to wait or what to do.

use std::fmt::Write;

use cairn_admin_api::{DataState, Quorum, StoreStatus, Zone, ZoneOpening, ZonePhase};

/// Advice for each unhealthy zone, and a warning against touching the others. Empty if the store is healthy.
pub fn steps(status: &StoreStatus) -> String {
    let mut text = String::new();
    for zone in &status.zones {
        if let Some(step) = step(zone, status) {
            let _ = writeln!(text, "\nZone {} {step}", zone.name);
        }
    }
    if !text.is_empty() {
        text.push_str("\nDo not take another zone offline until all three are healthy and repair has finished.\n");
    } else if matches!(status.data_state(), DataState::Degraded | DataState::AtRisk) {
        text.push_str(
            "Do not take any zone offline until repair has finished: some chunks have fewer than three intact copies.\n",
        );
    } else if status.verdict.is_some_and(|verdict| verdict.state == DataState::Unknown) {
        text.push_str("Do not take any zone offline until the state of the data is known.\n");
    } else if let Some(reason) = status.placement_wait() {
        let _ = writeln!(text, "{reason} Do not take a zone offline until `cairn admin zone wait` succeeds.");
    } else if !status.quorums.iter().all(Quorum::is_complete) {
        text.push_str("Do not take a zone offline until `cairn admin zone wait` succeeds.\n");
    }
    text
}

/// Formats the progress of an opening: `12 of 10,000 segments checked`.
pub(super) fn progress(opening: ZoneOpening) -> String {
    match opening.total_segments {
        0 => "listing its segments".to_owned(),
        total => format!("{} of {} checked", super::number(opening.checked_segments), super::count(total, "segment", "segments")),
    }
}

/// The advice for one zone, as the rest of the sentence "Zone NAME …". `None` if the zone needs no advice.
pub fn step(zone: &Zone, status: &StoreStatus) -> Option<String> {
    step_with(zone, status, "shown above")
}

/// Like [`step`]. `shown` is the phrase that tells the reader where to find the zone's error, such as "shown above".
pub fn step_with(zone: &Zone, status: &StoreStatus, shown: &str) -> Option<String> {
    let path = &zone.path;
    let online = status.zones.iter().filter(|zone| zone.phase.is_online()).count();
    let may_hold_last_copies = status.data_state() == DataState::Unreadable;
    let reassurance = reassurance(status);
    if zone.phase.is_online()
        && let Some(opening) = zone.opening
    {
        let service = if zone.chunks.is_some() { "already serves requests" } else { "serves no requests yet" };
        return Some(format!("is opening: {}. It {service}.", progress(opening)));
    }
    Some(match &zone.phase {
        _ if zone.is_read_only => {
            let step = if online < 2 {
                "Copy the data away before you stop Cairn, which cannot start on read-only disks"
            } else {
                "Repair its file system, or replace the disk"
            };
            format!("serves only reads, because {path} is read-only.\n{step} (docs/operations/read-only-disks.md).")
        }
        ZonePhase::Opening => format!("is opening.{reassurance}"),
        ZonePhase::CatchingUp { at, of } => {
            let done = (u128::from(*at) * 100).checked_div(u128::from(*of)).unwrap_or(0);
            format!("is catching up on the writes it missed ({done}% of the log).{reassurance}")
        }
        ZonePhase::Rebuilding { .. } => {
            format!("is being rebuilt from the other zones: first its catalog, then its chunks.{reassurance}")
        }
        ZonePhase::Away { .. } => {
            // A rebuild needs two zones. With fewer, an empty disk would only take the place of data that is still needed.
            let if_lost = if online < 2 {
                "Do not use an empty disk: Cairn needs two zones online to restore a third."
            } else if may_hold_last_copies {
                "Keep its disk: it may hold the last copies of unreadable data."
            } else {
                "If the disk is lost, mount an empty one there and Cairn rebuilds the zone."
            };
            format!("is offline. Remount {path}, or fix the error {shown}. Cairn retries every few seconds.\n{if_lost}")
        }
        ZonePhase::Refused { .. } => format!(
            "is rejected: Cairn does not use or modify {path}, for the reason {shown}.\n\
             Mount the right disk there, or correct the path. Cairn checks again every few seconds."
        ),
        ZonePhase::Unreachable { .. } => {
            let if_lost = if online < 2 {
                "Keep its data: Cairn needs two zones online to restore a third.".to_owned()
            } else if may_hold_last_copies {
                "Keep its data: it may hold the last copies of unreadable data.".to_owned()
            } else {
                format!(
                    "If the cluster is permanently lost, start an empty one and run `cairn admin zone replace {} --missing`.",
                    zone.name
                )
            };
            format!("is offline. Bring its cluster back ({path}), and Cairn copies the writes it missed.\n{if_lost}")
        }
        ZonePhase::Unproven { .. } => {
            let if_lost = if online < 2 || may_hold_last_copies {
                String::new()
            } else {
                format!("\nIf you have replaced its disks, run `cairn admin zone replace {} --missing`.", zone.name)
            };
            format!(
                "is unverified: its cluster responds, but may not be the right one, so Cairn does not write to it.\n\
                 Start all of its volume servers and check the master addresses (docs/operations/zones.md).{if_lost}"
            )
        }
        ZonePhase::Voting | ZonePhase::Serving => return step_for_online(zone, status),
    })
}

/// Says that no action is needed, unless repair is paused or data may be unreadable.
fn reassurance(status: &StoreStatus) -> &'static str {
    if status.repair.paused {
        return " Repair is paused: run `cairn admin job resume repair`.";
    }
    let may_be_unreadable = match status.data_state() {
        DataState::Unreadable => true,
        DataState::Unknown => status.verdict.is_some(),
        DataState::AtRisk => status.verdict.and_then(|verdict| verdict.figures).is_none(),
        DataState::Healthy | DataState::Degraded => false,
    };
    if may_be_unreadable { "" } else { " No action is needed." }
}

/// The advice for a zone that is voting or serving. `None` if it needs none.
fn step_for_online(zone: &Zone, status: &StoreStatus) -> Option<String> {
    let state = status.data_state();
    let is_embedded = zone.phase == ZonePhase::Voting;
    let hardware = if is_embedded { "disk" } else { "volume servers" };
    let has_stopped_rebuild = is_embedded && zone.is_full && state != DataState::Healthy && !zone.kept_aside.is_empty();
    let advice = if has_stopped_rebuild {
        let needed = match status.verdict.and_then(|verdict| verdict.figures) {
            Some(figures) => format!("up to {} more", super::bytes(figures.degraded.bytes)),
            None => "more".to_owned(),
        };
        format!(
            "is full, and its rebuild has stopped. It needs {needed} space: enlarge its disk, or delete objects.\n\
             Cairn deletes only the retired files that are safe elsewhere. The others may hold last copies."
        )
    } else if zone.is_full && !zone.takes_writes {
        "is full. Add space or delete objects, and Cairn copies the writes it missed.\n\
         The space of deleted objects returns within minutes, unless a backup, a review or a raised grace period holds it."
            .to_owned()
    } else if zone.chunks.is_none() {
        format!("has an unavailable chunk store. Cairn keeps retrying. If this persists, check its {hardware}.")
    } else if !zone.takes_writes || !zone.takes_reads {
        format!("is slow or failing. Cairn uses it again when it recovers. If this persists, check its {hardware}.")
    } else if state == DataState::Unreadable && zone.rebuild.is_some() {
        "is being rebuilt from the other zones. The rebuild cannot finish while data is unreadable.".to_owned()
    } else if is_embedded && zone.has_corrupt_catalog {
        "has a corrupt catalog. Cairn replaces it while both other zones are online and its disk has space for a second copy.\n\
         If all three are corrupt, delete or accept what `cairn admin loss list` names."
            .to_owned()
    } else if let Some(rebuild) = zone.rebuild {
        let reassurance = reassurance(status);
        format!("is being rebuilt from the other zones: about {}% of its data is copied.{reassurance}", rebuild.percent)
    } else if is_embedded && !zone.notices.is_empty() {
        "needs its shares of the master keys. Cairn checks them every few seconds. If this persists, check its disk.".to_owned()
    } else {
        return None;
    };
    Some(advice)
}

#[cfg(test)]
mod tests {
    use cairn_admin_api::{Amount, Figures, Rebuild, Verdict};

    use super::*;
    use crate::render::tests::{status, voting};

    #[test]
    fn an_opening_zone_shows_its_progress_and_is_not_healthy() {
        let opening = Some(ZoneOpening { checked_segments: 12, total_segments: 900 });
        let serving = Zone { opening, ..voting("geneva", 1, 1) };
        assert!(!serving.is_healthy());
        let waiting = Zone { opening, chunks: None, ..voting("gland", 1, 1) };
        let text = steps(&status(vec![serving, waiting]));
        assert!(text.contains("geneva is opening: 12 of 900 segments checked. It already serves"), "{text}");
        assert!(text.contains("gland is opening: 12 of 900 segments checked. It serves no"), "{text}");
    }

    #[test]
    fn a_corrupt_catalog_is_recognized_in_any_wording() {
        let zone = Zone { has_corrupt_catalog: true, notices: vec!["reworded".to_owned()], ..voting("geneva", 1, 1) };
        let advice = step(&zone, &status(vec![zone.clone()])).unwrap();
        assert!(advice.contains("has a corrupt catalog"), "{advice}");
    }

    #[test]
    fn a_rebuild_needs_action_while_repair_is_paused() {
        let zone = Zone { rebuild: Some(Rebuild { copied_bytes: 1, total_bytes: 2, percent: 50 }), ..voting("geneva", 1, 1) };
        let mut store = status(vec![zone.clone()]);
        store.repair.paused = true;
        let advice = step(&zone, &store).unwrap();
        assert!(advice.ends_with("Repair is paused: run `cairn admin job resume repair`."), "{advice}");
    }

    #[test]
    fn a_healthy_store_gets_no_advice() {
        assert_eq!(steps(&status(vec![voting("geneva", 1, 1)])), "");
    }

    /// All three zones vote, but one is nearly empty. Replacing the next disk now would lose data.
    #[test]
    fn no_zone_may_go_offline_during_repair() {
        let mut repairing = status(vec![voting("geneva", 1, 1), voting("gland", 0, 0), voting("lucerne", 1, 1)]);
        repairing.repair.incomplete_blobs = 1000;
        assert!(steps(&repairing).starts_with("Do not take any zone offline until repair has finished"));
    }

    /// B14, B16.
    #[test]
    fn a_rebuild_that_cannot_finish_gets_no_reassurance() {
        let advice = |zone: Zone, state| {
            let figures = Some(Figures { degraded: Amount { chunks: 1, bytes: 5 << 20 }, ..Figures::default() });
            steps(&StoreStatus {
                verdict: Some(Verdict { state, figures, found: None, age_seconds: 0, catalog: None, master_key: None }),
                ..status(vec![zone])
            })
        };
        let rebuilding = || Zone { rebuild: Some(Rebuild::default()), ..voting("gland", 1, 1) };
        assert!(advice(rebuilding(), DataState::Degraded).contains("No action is needed."));
        for state in [DataState::Unknown, DataState::Unreadable] {
            assert!(!advice(rebuilding(), state).contains("No action"), "{state:?}");
        }
        let full = Zone { is_full: true, kept_aside: vec!["retired-1-0".to_owned()], ..rebuilding() };
        assert!(advice(full, DataState::AtRisk).contains("its rebuild has stopped. It needs up to 5.00 MiB more space"));
    }

    #[test]
    fn a_full_disk_is_reported_as_full() {
        let full = Zone { is_full: true, takes_writes: false, ..voting("gland", 1, 1) };
        assert!(steps(&status(vec![full])).starts_with("\nZone gland is full. Add space"));
    }

    #[test]
    fn each_state_says_whether_to_wait_or_to_act() {
        let next = |phase| {
            let zone = Zone { phase, chunks: None, ..voting("gland", 0, 0) };
            let text = steps(&status(vec![voting("geneva", 1, 1), zone, voting("lucerne", 1, 1)]));
            let (first, rest) = text.trim_start().split_once("\n\n").unwrap();
            assert!(rest.starts_with("Do not take another zone offline") && rest.lines().count() == 1, "{text}");
            first.to_owned()
        };
        assert_eq!(
            next(ZonePhase::CatchingUp { at: 1200, of: 5000 }),
            "Zone gland is catching up on the writes it missed (24% of the log). No action is needed."
        );
        assert!(next(ZonePhase::CatchingUp { at: 0, of: 0 }).contains("(0% "));
        assert!(next(ZonePhase::Away { reason: "x".to_owned() }).contains("Remount /srv/gland"));
        assert!(next(ZonePhase::Refused { reason: "x".to_owned() }).contains("does not use or modify /srv/gland"));
        assert!(next(ZonePhase::Unreachable { reason: "x".to_owned() }).contains("`cairn admin zone replace gland --missing`"));
        assert!(next(ZonePhase::Rebuilding { reason: "x".to_owned(), rows: 1 }).ends_with("No action is needed."));
        assert!(next(ZonePhase::Opening).ends_with("No action is needed."));
        assert!(next(ZonePhase::Voting).contains("check its disk"));
        assert!(next(ZonePhase::Serving).contains("check its volume servers"));
    }

    #[test]
    fn an_empty_disk_is_advised_only_if_two_zones_can_rebuild_it() {
        let reason = || "x".to_owned();
        for (phase, replace, keep) in [
            (ZonePhase::Away { reason: reason() }, "If the disk is lost, mount an empty one", "Do not use an empty disk"),
            (ZonePhase::Unreachable { reason: reason() }, "start an empty one", "Keep its data"),
        ] {
            let offline = |name| Zone { phase: phase.clone(), chunks: None, ..voting(name, 0, 0) };
            let one = steps(&status(vec![voting("geneva", 1, 1), offline("gland"), voting("lucerne", 1, 1)]));
            assert!(one.contains(replace), "{one}");
            let two = steps(&status(vec![voting("geneva", 1, 1), offline("gland"), offline("lucerne")]));
            assert_eq!(two.matches(keep).count(), 2, "{two}");
            assert!(!two.contains(replace) && !two.contains("rebuil"), "{two}");
        }
    }
}
