//! What comes next for zones that are not as they should be: for whoever looks at `zone status` and asks whether to wait or to act.

use std::fmt::Write;

use cairn_admin_api::{StoreStatus, Zone, ZonePhase};

/// A line for each zone that is not well, and what must not be done meanwhile. Nothing where all is well.
pub fn steps(status: &StoreStatus) -> String {
    let mut text = String::new();
    let voting = status.zones.iter().filter(|zone| matches!(zone.phase, ZonePhase::Voting | ZonePhase::Serving)).count();
    for zone in &status.zones {
        if let Some(step) = step(zone, voting) {
            let _ = writeln!(text, "Next, {}: {step}.", zone.name);
        }
    }
    if !text.is_empty() {
        text.push_str(
            "Do nothing to another zone before this one is well and nothing is left to repair: the others hold the only copies.\n",
        );
    } else if status.repair.is_at_work() {
        text.push_str("Do nothing to any zone before nothing is left to repair: some chunks have fewer than three good copies until then.\n");
    }
    text
}

/// What comes next for a zone beside so many that vote.
fn step(zone: &Zone, voting: usize) -> Option<String> {
    Some(match &zone.phase {
        ZonePhase::Opening => "once its log is read, it catches up with the others and votes; wait".to_owned(),
        ZonePhase::CatchingUp { at, of } => {
            let done = (u128::from(*at) * 100).checked_div(u128::from(*of)).unwrap_or(0);
            format!("at {done} % of the log; at its end it votes; wait")
        }
        ZonePhase::Rebuilding { .. } => {
            "once it has the catalog it votes, and its chunks are copied from the other zones; wait".to_owned()
        }
        // Two zones make a third anew, and one makes none: an empty disk would only take the place of what is missed.
        ZonePhase::Away { .. } if voting < 2 => format!(
            "it is tried again every few seconds; put right what is said of it, or {} back with all that is in it: an empty disk does not do while \
             fewer than two zones vote",
            zone.path
        ),
        ZonePhase::Away { .. } => format!(
            "it is tried again every few seconds; put right what is said of it, or {} back; only if its disk is lost, put an empty one there, and it \
             is rebuilt",
            zone.path
        ),
        ZonePhase::Refused { .. } => format!("put right what is said of {}; it is looked at again every few seconds", zone.path),
        ZonePhase::Unreachable { .. } => {
            format!(
                "it is asked every second; bring its cluster ({}) back with all that is in it, and what it missed is copied to it",
                zone.path
            )
        }
        ZonePhase::Unproven { .. } => {
            "it is looked at again every few seconds; if all of its volume servers are there, see docs/getting-started/three-datacentres.md".to_owned()
        }
        ZonePhase::Voting | ZonePhase::Serving if zone.is_full && !zone.takes_writes => {
            "make room on its disk, or delete objects; it is tried every second, and what it missed is copied to it".to_owned()
        }
        ZonePhase::Serving if zone.chunks.is_none() || !zone.takes_writes || !zone.takes_reads => {
            "it is tried from time to time, and used again once it answers well; if this stays, look at its volume servers"
                .to_owned()
        }
        ZonePhase::Voting if zone.chunks.is_none() => {
            "its chunks are opened again and again; if this stays, look at its disk".to_owned()
        }
        ZonePhase::Voting if !zone.takes_writes || !zone.takes_reads => {
            "it is tried from time to time, and used again once it answers well; if this stays, look at its disk".to_owned()
        }
        ZonePhase::Voting | ZonePhase::Serving => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::tests::{status, voting};

    #[test]
    fn where_all_is_well_nothing_comes_next() {
        assert_eq!(steps(&status(vec![voting("geneva", 1, 1)])), "");
    }

    /// Whoever goes on to the next disk now loses data: all three zones vote, and one has next to nothing.
    #[test]
    fn while_copies_are_made_no_zone_may_be_touched() {
        let mut repairing = status(vec![voting("geneva", 1, 1), voting("gland", 0, 0), voting("lucerne", 1, 1)]);
        repairing.repair.incomplete_blobs = 1000;
        assert!(steps(&repairing).starts_with("Do nothing to any zone before nothing is left to repair"));
    }

    #[test]
    fn a_full_disk_is_called_full() {
        let full = Zone { is_full: true, takes_writes: false, ..voting("gland", 1, 1) };
        assert!(steps(&status(vec![full])).starts_with("Next, gland: make room on its disk"));
    }

    #[test]
    fn whoever_looks_learns_whether_to_wait_or_to_act() {
        let next = |phase| {
            let zone = Zone { phase, chunks: None, ..voting("gland", 0, 0) };
            let text = steps(&status(vec![voting("geneva", 1, 1), zone, voting("lucerne", 1, 1)]));
            let (first, rest) = text.split_once('\n').unwrap();
            assert!(rest.starts_with("Do nothing to another zone") && rest.lines().count() == 1, "{text}");
            first.to_owned()
        };
        assert_eq!(
            next(ZonePhase::CatchingUp { at: 1200, of: 5000 }),
            "Next, gland: at 24 % of the log; at its end it votes; wait."
        );
        assert!(next(ZonePhase::CatchingUp { at: 0, of: 0 }).contains("at 0 %"));
        assert!(next(ZonePhase::Away { reason: "x".to_owned() }).contains("or /srv/gland back"));
        assert!(next(ZonePhase::Refused { reason: "x".to_owned() }).contains("put right what is said of /srv/gland"));
        assert!(next(ZonePhase::Rebuilding { reason: "x".to_owned(), rows: 1 }).ends_with("wait."));
        assert!(next(ZonePhase::Opening).ends_with("wait."));
        assert!(next(ZonePhase::Voting).contains("look at its disk"));
    }

    #[test]
    fn an_empty_disk_is_advised_only_where_two_zones_can_make_it_whole() {
        let away = |name| Zone { phase: ZonePhase::Away { reason: "x".to_owned() }, chunks: None, ..voting(name, 0, 0) };
        let one = steps(&status(vec![voting("geneva", 1, 1), away("gland"), voting("lucerne", 1, 1)]));
        assert!(one.contains("only if its disk is lost, put an empty one there, and it is rebuilt"), "{one}");
        let two = steps(&status(vec![voting("geneva", 1, 1), away("gland"), away("lucerne")]));
        assert_eq!(two.matches("with all that is in it: an empty disk does not do").count(), 2, "{two}");
        assert!(!two.contains("rebuilt"), "{two}");
    }
}
