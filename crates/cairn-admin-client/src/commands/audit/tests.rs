use super::*;
use cairn_admin_api::{AuditedBucket, AuditedObjects, DamagedObject, UncheckedVersions};

fn zone(name: &str) -> AuditedZone {
    let good = 1200;
    let good_bytes = 4 << 20;
    AuditedZone { name: name.to_owned(), good, good_bytes, listed: Some(1201), listed_bytes: 5 << 20, ..AuditedZone::default() }
}

fn audit() -> Audit {
    Audit {
        state: AuditState::Done,
        reason: None,
        started: None,
        paused: false,
        awaits_review: false,
        seconds: 61,
        whole: true,
        bucket: None,
        contents: AuditedContents { verified: 1500, ..AuditedContents::default() },
        objects: AuditedObjects { buckets: 2, versions: 1500, bytes: 3 << 20, broken: 0 },
        chunks: 1200,
        chunks_without_copy: 0,
        zones: ["geneva", "gland", "lucerne"].map(zone).into(),
        findings: Vec::new(),
        damaged_object_count: 0,
        damaged_objects: Vec::new(),
        damaged_objects_truncated: false,
        unavailable_databases: Vec::new(),
    }
}

#[test]
fn a_healthy_audit_is_rendered() {
    let mut audit = audit();
    (audit.zones[2].waiting, audit.zones[2].waiting_bytes) = (1, 1 << 20);
    assert_eq!(
        text(&audit),
        "\
Healthy: all objects are complete, and every chunk is intact in all three zones.
Checked 1,500 objects in 2 buckets (3.00 MiB, including noncurrent versions) and 1,200 chunks in 61 s.

ZONE     INTACT           MISSING  CORRUPT  NOT READ  UNCOMMITTED  ORPHANED
geneva   1,200, 4.00 MiB  0        0        0         none         none
gland    1,200, 4.00 MiB  0        0        0         none         none
lucerne  1,200, 4.00 MiB  0        0        0         1, 1.00 MiB  none
"
    );
}

#[test]
fn problems_are_rendered() {
    let mut audit = Audit { whole: false, chunks_without_copy: 1, ..audit() };
    audit.objects.broken = 2;
    (audit.zones[0].damaged, audit.zones[0].replaced, audit.zones[1].absent) = (1, 3, 1);
    (audit.zones[1].left_over, audit.zones[1].left_over_bytes, audit.zones[2].listed) = (1, 512, None);
    audit.findings = vec!["geneva: chunk 1.2.0 is corrupt".to_owned()];
    let text = text(&audit);
    for line in [
        "PROBLEMS FOUND.",
        "ATTENTION: 2 objects refer to data that no online zone can read.",
        "ATTENTION: 1 chunk has no intact copy in any reachable zone.",
        "Do not delete any zone's files.",
        "geneva   1,200, 4.00 MiB  0        1 (3 replaced)  0         none         none",
        "gland    1,200, 4.00 MiB  1        0               0         none         1, 512 B",
        "lucerne  1,200, 4.00 MiB  0        0               0         none         not listed",
        "geneva: chunk 1.2.0 is corrupt",
    ] {
        assert!(text.lines().any(|own| own == line), "{line}\n{text}");
    }
    let running = Audit { state: AuditState::Copies, whole: false, ..audit };
    assert!(
        super::text(&running).starts_with("The audit is running. Reading copies: 12.00 MiB read, 1,200 chunks so far."),
        "{}",
        super::text(&running)
    );
}

#[test]
fn only_an_audit_that_has_checked_everything_says_healthy() {
    let unchecked = UncheckedVersions { customer_key: 2, key_unavailable: 1, ..UncheckedVersions::default() };
    let encrypted = Audit { contents: AuditedContents { unchecked, ..AuditedContents::default() }, ..audit() };
    let bucket = AuditedBucket { tenant: "acme".to_owned(), name: "films".to_owned(), intact: true };
    let limited = Audit { whole: false, bucket: Some(bucket), ..audit() };
    for (audit, reason) in [
        (&encrypted, "The content of 2 objects was not checked: only the client has the SSE-C key."),
        (&encrypted, "The content of 1 object was not checked: the KMS key is disabled or deleted."),
        (&limited, "covers only the bucket films of the tenant acme"),
    ] {
        let text = text(audit);
        assert!(text.starts_with("No problem was found") && text.contains(reason), "{text}");
    }
    assert!(check_scope(&limited, &AuditOptions::default()).is_err());
    assert!(check_scope(&limited, &AuditOptions { bucket: Some("films".to_owned()), ..AuditOptions::default() }).is_ok());
}

/// P5, B12.
#[test]
fn damaged_objects_are_kept_until_the_sweep_if_copies_may_be_unreferenced() {
    let [tenant, bucket, key, version_id, problem] = ["default", "films", "a", "null", "lost"].map(str::to_owned);
    let damaged_objects = vec![DamagedObject { tenant, bucket, trash_id: None, key, version_id, problem }];
    let mut audit = Audit { whole: false, chunks_without_copy: 1, damaged_object_count: 1, damaged_objects, ..audit() };
    assert!(text(&audit).contains("upload these objects again"));
    let unreviewed = text(&Audit { awaits_review: true, ..audit.clone() });
    assert!(unreviewed.contains("0         unknown      unknown\n"), "{unreviewed}");
    audit.zones[0].left_over = 3;
    for (text, advice) in [(unreviewed, "Review the catalog, wait for the next sweep"), (text(&audit), "Wait for the next sweep")]
    {
        assert!(text.contains(advice) && !text.contains("upload these objects again"), "{text}");
    }
}

#[test]
fn a_wait_is_rounded_up_to_seconds() {
    for (text, seconds) in [("0", 0), ("3600", 3600), ("90s", 90), ("5m", 300), ("1h", 3600), ("500ms", 1)] {
        assert_eq!(parse_settle(text), Ok(seconds), "{text}");
    }
    assert!(["3601", "2h", "-1", "soon"].iter().all(|text| parse_settle(text).is_err()));
}

#[test]
fn an_audit_that_lacks_a_database_has_no_result() {
    let text = text(&Audit { state: AuditState::Failed, whole: false, unavailable_databases: vec![1], ..audit() });
    assert!(text.starts_with("The result is unknown, because catalog database 1 is unavailable."), "{text}");
}
