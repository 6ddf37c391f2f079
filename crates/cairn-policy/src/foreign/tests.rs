//! Checks the decisions for translated keys. `tests/gateway/imports/test_users.py` compares more of them with a real MinIO.

use serde_json::{Value, json};

use super::*;
use crate::testing::{Case, OWNER};
use crate::{Access, Action, Authority, Policy, PolicyKind};

const SECRET: &str = "the-secret-value";

fn statement(effect: &str, action: &str, path: &str) -> Value {
    json!({"Effect": effect, "Action": [action], "Resource": [format!("arn:aws:s3:::{path}")]})
}

fn with(mut value: Value, name: &str, member: Value) -> Value {
    value[name] = member;
    value
}

/// An export in which the user `ann` has the statements. `changes` replaces files.
fn export(statements: &Value, changes: &[(&str, Value)], root: Option<&str>) -> Result<Vec<ForeignIdentity>, InvalidExport> {
    let files = [
        ("policies.json", json!({"p": {"Statement": statements}})),
        ("users.json", json!({"ann": {"secretKey": SECRET, "status": "enabled"}})),
        ("user_mappings.json", json!({"ann": {"policy": "p"}})),
        ("groups.json", json!({})),
        ("group_mappings.json", json!({})),
        ("svcaccts.json", Value::Null),
    ];
    let texts: Vec<_> = files.iter().chain(changes).map(|(name, value)| (*name, value.to_string())).collect();
    from_minio(&texts.iter().map(|(name, text)| (*name, text.as_str())).collect(), root).map(|export| export.identities)
}

fn user(statements: &Value) -> ForeignIdentity {
    export(statements, &[], None).unwrap().remove(0)
}

fn service_account(statements: &Value, changes: &Value, root: Option<&str>) -> ForeignIdentity {
    let mut account = json!({"parent": "ann", "secretKey": SECRET, "status": "on", "claims": {"sa-policy": "inherited-policy"}});
    account.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    export(statements, &[("svcaccts.json", json!({"app": account}))], root).unwrap().remove(1)
}

/// Decides a request for the bucket `assets`.
fn allows(identity: &ForeignIdentity, action: Action, key: &str) -> bool {
    let mut case = Case::anonymous().signed(OWNER, Authority::Grants(Some(Access::Administer)));
    case.scope.policy = Some(Policy::parse(&identity.key.as_ref().unwrap().policy, PolicyKind::Key).unwrap().into());
    case.allows(action, key)
}

#[test]
fn a_pattern_for_all_objects_includes_the_bucket() {
    let allowed = |path| allows(&user(&json!([statement("Allow", "s3:*", path)])), Action::ListBucket, "");
    assert!(allowed("assets/*") && allowed("assets") && allowed("as*") && allowed("*ts/*"));
    assert!(!allowed("assets/a*") && !allowed("*ts"));
    assert!(!allows(&user(&json!([statement("Allow", "s3:*", "*-logs/*")])), Action::GetObject, "a-logs"));
    let denied = user(&json!([statement("Allow", "s3:*", "*"), statement("Deny", "s3:*", "assets/*")]));
    assert!(!allows(&denied, Action::PutBucketPolicy, ""));
}

#[test]
fn a_deny_covers_versions_and_acls() {
    for (denied, action) in [
        ("s3:GetObject", Action::GetObjectVersion),
        ("s3:DeleteObject", Action::DeleteObjectVersion),
        ("s3:PutObjectTagging", Action::PutObjectVersionTagging),
        ("s3:PutBucketPolicy", Action::PutObjectAcl),
        ("s3:PutBucketPolicy", Action::PutBucketPublicAccessBlock),
    ] {
        let identity = user(&json!([statement("Allow", "s3:*", "*"), statement("Deny", denied, "assets/*")]));
        assert!(!allows(&identity, action, "a") && allows(&identity, Action::PutObject, "a"), "{denied}");
    }
    assert!(!allows(&user(&json!([statement("Allow", "s3:*", "assets/home/*")])), Action::PutObjectAcl, "home/a"));
}

#[test]
fn what_cannot_be_translated_narrows_and_is_reported() {
    let unknown = |effect| {
        let condition = json!({"StringEquals": {"jwt:groups": ["a"]}});
        let mut negated = with(statement(effect, "s3:GetObject", ""), "NotResource", json!("arn:aws:s3:::${jwt:sub}/*"));
        negated["Resource"].take();
        [
            with(statement(effect, "s3:GetObject", "*"), "Condition", condition),
            statement(effect, "s3:GetObject", "${x}/*"),
            negated,
        ]
    };
    let allowing = unknown("Allow").map(|allow| json!([allow, statement("Allow", "s3:GetObjectTagging", "*")]));
    let denying = unknown("Deny").map(|deny| json!([deny, statement("Allow", "s3:*", "*")]));
    for statements in allowing.iter().chain(&denying) {
        let identity = user(statements);
        assert!(!allows(&identity, Action::GetObject, "a") && allows(&identity, Action::GetObjectTagging, "a"), "{statements}");
        assert!(identity.notes.iter().any(|note| note.starts_with("Policy \"p\", statement 1")), "{identity:?}");
    }
    let unreadable = with(statement("Deny", "s3:GetObject", "*"), "Unless", json!(1));
    assert!(user(&json!([statement("Allow", "s3:*", "*"), unreadable])).key.is_err());
    assert!(user(&json!([{"Effect": "Allow", "Action": "admin:*"}])).key.is_err());
}

#[test]
fn a_deny_that_matches_a_missing_header_on_minio_still_applies() {
    let deny = with(statement("Deny", "s3:GetObject", "*"), "Condition", json!({"StringLike": {"aws:Referer": "*"}}));
    assert!(!allows(&user(&json!([statement("Allow", "s3:*", "*"), deny])), Action::GetObject, "a"));
}

#[test]
fn many_buckets_fit_one_policy_in_any_order() {
    let mut statements: Vec<_> = (0..50).map(|index| statement("Allow", "s3:*", &format!("bucket-{index}/*"))).collect();
    let first = user(&json!(statements)).key.unwrap();
    statements.reverse();
    assert_eq!(user(&json!(statements)).key.unwrap(), first);
}

#[test]
fn a_service_account_has_what_both_policies_allow() {
    let parent = json!([statement("Allow", "s3:*", "assets/${aws:username}/*")]);
    let inline = json!({"Statement": [statement("Allow", "s3:GetObject", "*.txt")]});
    let identity = service_account(&parent, &json!({"sessionPolicy": inline, "expiration": "2030-01-01T00:00:00Z"}), None);
    assert!(allows(&identity, Action::GetObject, "ann/a.txt"));
    assert!(["ann/a.png", "app/a.txt"].iter().all(|key| !allows(&identity, Action::GetObject, key)));
    assert!(!allows(&identity, Action::PutObject, "ann/a.txt"));
    assert_eq!(identity.key.unwrap().expires, Some(1_893_456_000));
}

#[test]
fn a_service_account_with_unknown_permissions_is_skipped() {
    let all = json!([statement("Allow", "s3:*", "*")]);
    for changes in [
        json!({"status": "off"}),
        json!({"parent": "root"}),
        json!({"claims": {"sa-policy": "inherited-policy", "ldapUser": "ann"}}),
        json!({"claims": {"sa-policy": "embedded-policy"}}),
        json!({"sessionPolicy": {"Statement": []}}),
        json!({"expiration": "soon"}),
    ] {
        assert!(service_account(&all, &changes, None).key.is_err(), "{changes}");
    }
    assert!(allows(&service_account(&all, &json!({"parent": "root"}), Some("root")), Action::CreateBucket, ""));
    assert!(export(&all, &[], Some("ann")).is_err());
}

#[test]
fn no_error_or_debug_output_has_a_secret() {
    let errors = [
        export(&json!([]), &[("users.json", json!({"ann": SECRET}))], None).unwrap_err(),
        from_seaweedfs(&json!({"identities": [{"credentials": SECRET}]}).to_string()).unwrap_err(),
        from_minio(&BTreeMap::new(), None).unwrap_err(),
    ];
    assert!(!format!("{errors:?} {:?}", user(&json!([statement("Allow", "s3:*", "*")]))).contains(SECRET));
}

fn seaweedfs_identity(name: &str, actions: &[&str]) -> Value {
    json!({"name": name, "credentials": [{"accessKey": name, "secret_key": SECRET}], "actions": actions})
}

#[test]
fn seaweedfs_actions_keep_their_buckets_and_prefixes() {
    let allowed = |entry, action, key| {
        let configuration = json!({"identities": [seaweedfs_identity("ann", &[entry, "DeleteBucket:other"])]});
        allows(&from_seaweedfs(&format!("master: a:9333 filer: \n> {configuration}\n> ")).unwrap().identities[0], action, key)
    };
    for entry in ["Read", "Read:assets", "Read:as*", "Read:assets/a/*", "Admin:assets", "Admin"] {
        assert!(allowed(entry, Action::GetObject, "a/b"), "{entry}");
    }
    for entry in ["Write", "read", "Read:asset", "Read:assets/a/b", "Read:assets/b/*", "Read:", "*"] {
        assert!(!allowed(entry, Action::GetObject, "a/b"), "{entry}");
    }
    assert!(allowed("List:assets", Action::ListBucket, "") && !allowed("List:assets", Action::ListAllMyBuckets, ""));
    assert!(["Read", "List:assets/*", "Admin:assets/a/*"].iter().all(|entry| !allowed(entry, Action::ListBucket, "")));
    for action in [Action::PutBucketPolicy, Action::DeleteBucketPolicy] {
        assert!(["Write", "Write:assets", "Write:assets/*"].iter().all(|entry| !allowed(entry, action, "")));
        assert!(allowed("Admin:assets", action, ""));
    }
}

#[test]
fn seaweedfs_identities_with_unknown_permissions_are_skipped() {
    let admin = |name| seaweedfs_identity(name, &["Admin"]);
    let configuration = json!({
        "identities": [
            {"name": "anonymous", "actions": ["Read"]}, with(admin("off"), "disabled", json!(true)),
            admin("twice"), admin("twice"), with(admin("attached"), "policyNames", json!(["p"])),
            admin("member"), admin("parent"),
        ],
        "groups": [{"members": ["member"], "policy_names": ["p"]}],
        "serviceAccounts": [
            {"parentUser": "parent", "credential": {"accessKey": "app", "secretKey": SECRET}, "expiration": "1900000000"},
            {"parentUser": "parent", "credential": {"accessKey": "old", "secretKey": SECRET, "status": "Inactive"}},
            {"parentUser": "off", "credential": {"accessKey": "child", "secretKey": SECRET}},
        ],
    });
    let identities = from_seaweedfs(&configuration.to_string()).unwrap().identities;
    let kept = identities.iter().filter_map(|found| Some((found.access_key_id.as_deref()?, found.key.as_ref().ok()?.expires)));
    assert_eq!(kept.collect::<Vec<_>>(), [("parent", None), ("app", Some(1_900_000_000))]);
}
