use super::*;

fn server(name: &str, position: Lsn) -> History {
    History { server: name.to_owned(), position, ..History::default() }
}

/// P11.
#[test]
fn a_primary_overtakes_neither_its_standbys_nor_without_limit() {
    let primary = server("b", 10);
    assert_eq!(compare(&primary, &[server("a", 10)]), Comparison::default());
    assert_eq!(compare(&primary, &[server("a", 30), server("c", 20)]).overtake, Some(30));
    let foreign = History { opened_ms: 1, replayed: Some(9), ..server("a", 10) };
    assert_eq!(compare(&primary, &[foreign]).overtake, Some(9), "another history, which is just behind");
    let far = compare(&primary, &[server("a", 11 + OVERTAKE_MAX), server("c", 20)]);
    assert_eq!(far, Comparison { overtake: Some(20), too_far_ahead: vec!["a".to_owned()] });
    assert_eq!(compare(&History { claimed: 15, ..primary }, &[]).overtake, Some(15), "an unreachable standby");
}

/// P6.
#[test]
fn half_a_record_stops_reads_only_until_the_promotion() {
    let standby = Progress { received: 20, replayed: 18, is_promoted: false };
    let promoted = Progress { is_promoted: true, ..standby };
    assert_eq!(reader(&[standby, standby], None), None);
    assert_eq!(reader(&[standby, promoted], None), Some(1));
    assert_eq!(reader(&[Progress { replayed: 20, ..standby }, promoted], None), None, "the record was whole");
    assert_eq!(reader(&[standby, promoted].map(|server| Progress { replayed: 20, ..server }), None), Some(1));
}
