use cairn_disk::zone_directory::{Identity, ZoneState};
use cairn_testkit::zone_identity::{self, names};
use cairn_types::{StoreId, ZoneIndex};

use super::super::batch::{Marks, Position, ZoneMark};
use super::super::outline::Outline;
use super::{Found, Member, Role, Start, decide};

const STORE: StoreId = StoreId(1);

fn identity(zone: usize) -> Identity {
    Identity { promise: 4, ..zone_identity::identity(STORE, zone) }
}

fn mark(incarnation: u64, log_index: u64) -> ZoneMark {
    ZoneMark { incarnation, log_index, segment_position: 0 }
}

#[allow(clippy::unnecessary_box_returns, reason = "Found holds a box")]
fn member(zone: usize, epoch: u64, index: u64) -> Box<Member> {
    let last = Position { index, epoch, checksum: u128::from(index * 1000 + epoch) };
    let marks: Marks = [mark(1, index.saturating_sub(1)); 3];
    Box::new(Member { identity: identity(zone), last, cut_epoch: 0, marks, outline: Outline::default(), is_in_place: true })
}

fn members(ends: [(u64, u64); 3]) -> [Found; 3] {
    [0, 1, 2].map(|zone| Found::Member(member(zone, ends[zone].0, ends[zone].1)))
}

fn serve(found: &[Found; 3]) -> (ZoneIndex, u64, [Role; 3]) {
    match decide(&names(), found) {
        Start::Serve { source, epoch, roles, .. } => (source, epoch, roles),
        other => panic!("{other:?}"),
    }
}

fn refused(found: &[Found; 3]) -> String {
    match decide(&names(), found) {
        Start::Refuse(refusal) => refusal.to_string(),
        other => panic!("{other:?}"),
    }
}

fn edit(found: &mut Found, change: impl FnOnce(&mut Member)) {
    if let Found::Member(member) = found {
        change(member);
    }
}

#[test]
fn three_empty_zones_are_initialized() {
    assert_eq!(decide(&names(), &[Found::Empty, Found::Empty, Found::Empty]), Start::Form { store: None });
}

#[test]
fn interrupted_initialization_keeps_its_store_id() {
    let mut found = [Found::Empty, Found::Member(member(1, 0, 0)), Found::Empty];
    edit(&mut found[1], |member| member.identity.state = ZoneState::Forming);
    assert_eq!(decide(&names(), &found), Start::Form { store: Some(STORE) });
    // The second phase: two zones are initialized, one is not, and no batch exists.
    let mut found = members([(0, 0); 3]);
    edit(&mut found[2], |member| member.identity.state = ZoneState::Forming);
    assert_eq!(decide(&names(), &found), Start::Form { store: Some(STORE) });
}

/// L8: two initialized zones without a batch do not serve while the third may still be initializing.
#[test]
fn nothing_is_served_before_all_three_zones_are_initialized() {
    let mut found = members([(0, 0); 3]);
    found[2] = Found::Offline("timed out".to_owned());
    assert!(refused(&found).contains("Start once with all three zones"));
    // Any acknowledged batch would be in one of these two zones, so there is none. The store is initialized again.
    found[2] = Found::Empty;
    assert_eq!(decide(&names(), &found), Start::Form { store: Some(StoreId(1)) });
    // One zone alone proves nothing about what the other two may have acknowledged and lost.
    found[1] = Found::Empty;
    assert!(refused(&found).contains("needs two zones that can vote"));
    // Unless it never finished initializing.
    let Found::Member(member) = &mut found[0] else { unreachable!() };
    member.identity.state = ZoneState::Forming;
    assert_eq!(decide(&names(), &found), Start::Form { store: Some(StoreId(1)) });
    // Any batch may have been acknowledged.
    let mut found = members([(1, 1), (0, 0), (0, 0)]);
    found[2] = Found::Empty;
    assert!(!matches!(decide(&names(), &found), Start::Form { .. }));
}

/// L8, L9: one initialized zone and two empty ones are a store that lost two zones, not a new store.
#[test]
fn two_lost_zones_are_refused_and_not_reinitialized() {
    let mut found = members([(3, 10); 3]);
    found[0] = Found::Empty;
    found[1] = Found::Empty;
    let message = refused(&found);
    assert!(message.contains("needs two zones that can vote, and 1 can. Nothing was changed."), "{message}");
    assert!(message.contains("geneva: empty") && message.contains("lucerne: has a log up to batch 10"), "{message}");
}

/// L3: the newest epoch wins, not the longest log.
#[test]
fn the_newest_epoch_wins_over_the_longest_log() {
    let (source, ..) = serve(&members([(3, 20), (4, 12), (4, 11)]));
    assert_eq!(source, ZoneIndex(1));
}

/// L2: the new epoch is above every promise, also of a zone that cannot vote.
#[test]
fn the_epoch_is_above_every_promise() {
    let mut found = members([(3, 10); 3]);
    edit(&mut found[0], |member| member.identity.promise = 9);
    assert_eq!(serve(&found).1, 10);
    let mut voteless = identity(0);
    voteless.promise = 30;
    found[0] = Found::Voteless(Box::new(voteless), "damaged".to_owned());
    assert_eq!(serve(&found).1, 31);
}

/// L7: a zone whose log ends before another zone's mark for it is an old copy.
#[test]
fn a_zone_behind_its_recorded_position_has_lost_data() {
    let mut found = members([(3, 50), (3, 50), (3, 20)]);
    let (_, _, roles) = serve(&found);
    assert!(matches!(&roles[2], Role::Lost(reason) if reason.contains("ends with batch 20")), "{roles:?}");
    // With one of the other zones offline it still cannot vote, because the remaining zone has the same mark.
    found[0] = Found::Offline("off".to_owned());
    assert!(refused(&found).contains("lucerne: has lost its data"));
}

/// A truncation in a later epoch may have removed what an older batch recorded. That is not data loss.
#[test]
fn marks_of_an_older_epoch_are_ignored_after_a_truncation() {
    let mut found = members([(5, 18), (3, 50), (5, 18)]);
    edit(&mut found[0], |member| member.marks = [mark(1, 17); 3]);
    edit(&mut found[2], |member| member.marks = [mark(1, 17); 3]);
    let (source, _, roles) = serve(&found);
    assert_eq!(source, ZoneIndex(2));
    assert_eq!(roles, [Role::Voter, Role::Voter, Role::Voter]);
    // Only the truncation has reached the zone, and no batch of the later epoch.
    let mut found = members([(3, 18), (3, 50), (3, 50)]);
    edit(&mut found[0], |member| member.cut_epoch = 4);
    assert_eq!(serve(&found).2[0], Role::Voter);
}

/// L7: an older incarnation cannot vote, whatever its log holds.
#[test]
fn a_retired_incarnation_has_no_vote() {
    let mut found = members([(3, 50), (3, 50), (3, 50)]);
    edit(&mut found[0], |member| member.marks[2] = mark(2, 0));
    let (source, _, roles) = serve(&found);
    assert_ne!(source, ZoneIndex(2));
    assert!(matches!(&roles[2], Role::Lost(reason) if reason.contains("incarnation 2")), "{roles:?}");
}

/// L9: foreign or swapped zones are refused, not rebuilt.
#[test]
fn foreign_and_swapped_zones_are_refused() {
    let mut found = members([(3, 50); 3]);
    edit(&mut found[1], |member| member.identity.store = StoreId(2));
    let (_, _, roles) = serve(&found);
    assert!(matches!(&roles[1], Role::Out(reason) if reason.contains("another store")), "{roles:?}");

    let mut found = members([(3, 50); 3]);
    found.swap(0, 1);
    let message = refused(&found);
    assert!(message.contains("holds the zone gland, not geneva: were directories swapped?"), "{message}");

    let mut found = members([(3, 50); 3]);
    edit(&mut found[0], |member| member.identity.store = StoreId(2));
    edit(&mut found[1], |member| member.identity.store = StoreId(3));
    assert!(refused(&found).contains("another store"));

    let mut found = members([(3, 50); 3]);
    found[0] = Found::Refused("it holds \"photos\", which does not belong in a zone".to_owned());
    assert!(matches!(serve(&found).2[0], Role::Out(_)));
}

#[test]
fn a_corrupt_zone_keeps_its_incarnation_and_gets_a_new_catalog() {
    let mut found = members([(3, 50); 3]);
    found[1] = Found::Voteless(Box::new(identity(1)), "the log is damaged".to_owned());
    let (_, _, roles) = serve(&found);
    assert!(matches!(roles[1], Role::RebuildCatalog(_)));
    found[2] = Found::DataLost("the file identity is missing".to_owned());
    assert!(refused(&found).contains("1 can"));
}

/// Startup serves only with two voters of one store, and the source is one of them.
#[test]
fn no_combination_serves_with_fewer_than_two_voters() {
    let variants = |zone: usize| {
        let mut old = member(zone, 3, 5);
        old.marks = [mark(1, 4); 3];
        let mut foreign = member(zone, 3, 50);
        foreign.identity.store = StoreId(9);
        let mut forming = member(zone, 0, 0);
        forming.identity.state = ZoneState::Forming;
        [
            Found::Empty,
            Found::DataLost(String::new()),
            Found::Offline(String::new()),
            Found::Refused(String::new()),
            Found::Voteless(Box::new(identity(zone)), String::new()),
            Found::Member(member(zone, 3, 50)),
            Found::Member(member(zone, 4, 51)),
            Found::Member(old),
            Found::Member(foreign),
            Found::Member(forming),
        ]
    };
    let mut served = 0;
    for first in variants(0) {
        for second in variants(1) {
            for third in variants(2) {
                let found = [first.clone(), second.clone(), third];
                if let Start::Serve { source, epoch, roles, store } = decide(&names(), &found) {
                    served += 1;
                    assert!(roles.iter().filter(|role| **role == Role::Voter).count() >= 2, "{found:?}");
                    assert_eq!(roles[source.get()], Role::Voter);
                    assert!(epoch > 4);
                    for (role, found) in roles.iter().zip(&found) {
                        if let (Role::Voter, Found::Member(member)) = (role, found) {
                            assert_eq!(member.identity.store, store);
                        }
                    }
                }
            }
        }
    }
    assert!(served > 50, "{served}");
}
