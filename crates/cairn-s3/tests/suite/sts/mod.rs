//! Temporary credentials (A4), keys that cannot delete (A5), and the expiry (T1) and last use of keys.

mod policies;
mod web_identity;
mod world;

use std::time::Duration;

use cairn_disk::{Clock as _, Environment};
use cairn_store::administration::{
    AccessKeyChange, AdministrationError, ConfiguredRootKey, Credentials, KeySource, RootKeySource,
};
use cairn_store::api::Author;
use cairn_store::entities::Refusal;
use cairn_store::secrets::{KeyRing, MasterKey};
use cairn_store::test_support::Unchecked as _;
use cairn_testkit::s3_client::S3Request;
use cairn_types::records::{KeyDetails, KeyScopeRecord};
use cairn_types::{AccountId, WallTime};
use serde_json::json;

use self::world::{Signer, World, form};

const READ_A: &str =
    r#"{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":"s3:GetObject","Resource":"arn:aws:s3:::bucket/a/*"}]}"#;
const ANYTHING: &str = r#"{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":"s3:*","Resource":"*"}]}"#;

fn put(path: &str) -> S3Request {
    S3Request::new("PUT", path)
}

fn scoped(scope: KeyScopeRecord) -> KeyDetails {
    KeyDetails { scope, ..KeyDetails::default() }
}

fn expiring(world: &World, seconds: u64) -> KeyDetails {
    KeyDetails { expires_wall: Some(WallTime((world.wall.wall().as_secs() + seconds) * 1000)), ..KeyDetails::default() }
}

/// A4: a session policy narrows its parent and never widens it.
#[tokio::test]
async fn a_session_has_what_both_its_parent_and_its_policy_allow() {
    let world = World::new(&[]).await;
    let reader = Signer::issued(&world.assume(&world.root, &[("Policy", READ_A)]).await);
    assert_eq!(world.read(&reader).await, "");
    assert_eq!(world.s3(&reader, put("/bucket/a/2")).await.code(), "AccessDenied");

    let parent = world.key(scoped(KeyScopeRecord { prefix: Some("b/".to_owned()), ..KeyScopeRecord::default() })).await;
    let session = Signer::issued(&world.assume(&parent, &[("Policy", ANYTHING)]).await);
    assert_eq!(world.s3(&session, put("/bucket/b/1")).await.status, 200);
    assert_eq!(world.read(&session).await, "AccessDenied");
    assert_eq!(world.s3(&session, put("/another")).await.code(), "AccessDenied");
    // A second session would shed the policy.
    assert_eq!(world.assume(&reader, &[]).await.code(), "AccessDenied");
}

/// A4: a token works only unchanged, with its own ID and secret, and under its master key.
#[tokio::test]
async fn a_session_token_cannot_be_altered_or_moved() {
    let world = World::new(&[]).await;
    let narrow = Signer::issued(&world.assume(&world.root, &[("Policy", READ_A)]).await);
    let wide = Signer::issued(&world.assume(&world.root, &[]).await);
    assert_eq!([world.read(&narrow).await, world.read(&wide).await], ["", ""]);
    let token = narrow.token.clone().unwrap();
    let with = |token: String| Signer { token: Some(token), ..narrow.clone() };
    for at in (0..token.len()).step_by(29) {
        let mut altered = token.clone();
        altered.replace_range(at..=at, if token[at..].starts_with('A') { "B" } else { "A" });
        assert_eq!(world.read(&with(altered)).await, "InvalidToken", "at {at}");
    }
    assert_eq!(world.read(&with(token[..40].to_owned())).await, "InvalidToken");
    assert_eq!(world.read(&with(wide.token.clone().unwrap())).await, "InvalidToken");
    assert_eq!(world.read(&Signer { secret: narrow.secret.clone(), ..wide.clone() }).await, "SignatureDoesNotMatch");
    assert_eq!(world.read(&Signer { secret: world.root.secret.clone(), ..wide.clone() }).await, "SignatureDoesNotMatch");
    assert_eq!(world.read(&Signer { token: None, ..narrow.clone() }).await, "InvalidAccessKeyId");
    assert_eq!(world.read(&Signer { token: Some(token), ..world.root.clone() }).await, "InvalidToken");
    world.store.set_keys(KeyRing::new(MasterKey::generate(&*Environment::real().random)));
    assert_eq!(world.read(&wide).await, "InvalidToken");
}

/// A4: a session ends when its parent is disabled, revoked, recreated or given another secret.
#[tokio::test]
async fn a_session_ends_with_its_parent() {
    let world = World::new(&[]).await;
    let parent = world.key(KeyDetails::default()).await;
    let session = Signer::issued(&world.assume(&parent, &[]).await);
    for (enabled, expected) in [(false, "InvalidToken"), (true, "")] {
        let change = AccessKeyChange { enabled: Some(enabled), ..AccessKeyChange::default() };
        world.store.update_access_key(Author::TEST, &parent.id, change).await.unwrap();
        assert_eq!(world.read(&session).await, expected);
    }
    world.store.revoke_access_key(Author::TEST, &parent.id).await.unwrap();
    assert_eq!(world.read(&session).await, "InvalidToken");
    world.catalog_clock.advance(1);
    // An import would be refused (K6).
    let again = Credentials { source: KeySource::Generated, ..Credentials::existing(&parent.id, &parent.secret).unwrap() };
    world.store.import_access_key(Author::TEST, world.new_key(KeyDetails::default()), &again).await.unwrap();
    assert_eq!([world.read(&parent).await, world.read(&session).await], ["", "InvalidToken"]);

    let of_root = Signer::issued(&world.assume(&world.root, &[]).await);
    let replaced = Credentials::existing(&world.root.id, "another secret").unwrap();
    let source = RootKeySource::Variables;
    let configured = ConfiguredRootKey { credentials: &replaced, source, follows_older_release: false, now: WallTime(0) };
    // The first start of an upgraded store only records the key.
    for _ in 0..2 {
        world.store.configure_root_key(configured).await.unwrap();
    }
    assert_eq!(world.read(&of_root).await, "InvalidToken");
}

/// T1: either clock alone ends a key and a session. Catalog time stands still during downtime, and wall time can be set back.
#[tokio::test]
async fn credentials_expire_by_the_earlier_clock() {
    for is_wall in [true, false] {
        let world = World::new(&[]).await;
        let clock = if is_wall { &world.wall } else { &world.catalog_clock };
        let key = world.key(expiring(&world, 1000)).await;
        let session = Signer::issued(&world.assume(&world.root, &[("DurationSeconds", "1000")]).await);
        let issued = world.assume(&key, &[("DurationSeconds", "43200")]).await;
        assert_eq!(issued.element("Expiration").unwrap(), "2026-01-01T00:16:40.000Z", "the parent ends first");
        let child = Signer::issued(&issued);
        clock.advance(990);
        assert_eq!([world.read(&key).await, world.read(&session).await, world.read(&child).await], ["", "", ""]);
        clock.advance(10);
        assert_eq!([world.read(&key).await, world.read(&session).await], ["InvalidAccessKeyId", "ExpiredToken"]);
        assert_eq!(world.read(&child).await, if is_wall { "ExpiredToken" } else { "InvalidToken" });
        let identity = world.unsigned(&world.signed(&session, "sts", &[("Action", "GetCallerIdentity")])).await;
        assert_eq!((identity.status, identity.code().as_str()), (403, "ExpiredToken"));
    }
}

#[tokio::test]
async fn a_signature_must_be_for_sts_and_cover_the_body() {
    let world = World::new(&[]).await;
    let parameters = [("Action", "AssumeRole"), ("Policy", READ_A)];
    assert_eq!(world.unsigned(&world.signed(&world.root, "s3", &parameters)).await.code(), "SignatureDoesNotMatch");
    let shortened = world.signed(&world.root, "sts", &parameters).body("Action=AssumeRole");
    assert_eq!(world.unsigned(&shortened).await.code(), "SignatureDoesNotMatch");
    let old = world.signed(&world.root, "sts", &parameters);
    world.wall.advance(901);
    assert!(world.unsigned(&old).await.element("Message").unwrap().starts_with("Signature expired"));
    let unknown = Signer { id: "UNKNOWN".to_owned(), ..world.root.clone() };
    assert_eq!(world.assume(&unknown, &[]).await.code(), "InvalidClientTokenId");
    let anonymous = world.unsigned(&form(&parameters)).await;
    assert_eq!((anonymous.status, anonymous.code().as_str()), (403, "MissingAuthenticationToken"));
    assert!(anonymous.text().contains("<ErrorResponse xmlns=\"https://sts.amazonaws.com/doc/2011-06-15/\"><Error><Type>Sender<"));
}

#[tokio::test]
async fn invalid_and_unsupported_parameters_are_rejected() {
    let world = World::new(&[]).await;
    let long = format!("{READ_A}{}", " ".repeat(2049 - READ_A.len()));
    let huge = "a".repeat(50_000);
    assert_eq!(world.read(&Signer::issued(&world.assume(&world.root, &[("Policy", &long[..2048])]).await)).await, "");
    for (name, value, expected) in [
        ("Policy", "", "ValidationError"),
        ("Policy", &long, "ValidationError"),
        ("Policy", &huge, "MaxMessageLengthExceeded"),
        ("Policy", "{", "MalformedPolicyDocument"),
        ("policy", READ_A, "ValidationError"),
        ("PolicyArns.member.1.arn", "arn:aws:iam::aws:policy/ReadOnlyAccess", "ValidationError"),
        ("SerialNumber", "arn:aws:iam::111122223333:mfa/ann", "ValidationError"),
        ("ProvidedContexts.member.1.ContextAssertion", "context", "ValidationError"),
        ("ExternalId", "a b", "ValidationError"),
        ("SourceIdentity", "aws:ann", "ValidationError"),
        ("Tags.member.1.Key", "no value", "ValidationError"),
        ("Tags.member.2.Key", "after a gap", "ValidationError"),
        ("DurationSeconds", "899", "ValidationError"),
        ("DurationSeconds", "43201", "ValidationError"),
        ("RoleSessionName", "a/b", "ValidationError"),
        ("Action", "GetCallerIdentity", "ValidationError"),
        ("Version", "2010-05-08", "InvalidAction"),
        ("RoleArn", "arn:aws:iam::default:role/reader", "AccessDenied"),
    ] {
        assert_eq!(world.assume(&world.root, &[(name, value)]).await.code(), expected, "{name}");
    }
    assert_eq!(world.unsigned(&form(&[("Action", "AssumeRoleWithSAML")])).await.code(), "InvalidAction");
    assert_eq!(world.unsigned(&form(&[])).await.code(), "MissingAction");
}

/// R3: recording a use must not empty the caches of all gateways.
#[tokio::test]
async fn the_last_use_is_recorded_rarely_and_keeps_the_settings_epoch() {
    let world = World::new(&[]).await;
    let key = world.key(KeyDetails::default()).await;
    let epoch = world.catalog.settings_epoch().await.unwrap();
    let start = world.wall.wall().as_secs();
    let last_use = async || {
        tokio::time::sleep(Duration::from_millis(50)).await;
        let info = world.store.access_key_info(&key.id).await.unwrap().unwrap();
        info.details.last_used.map(|time| time.0 / 1000 - start)
    };
    assert_eq!(world.read(&Signer { secret: "wrong".to_owned(), ..key.clone() }).await, "SignatureDoesNotMatch");
    assert_eq!(last_use().await, None);
    for (seconds, expected) in [(0, 0), (899, 0), (1, 900)] {
        world.wall.advance(seconds);
        assert_eq!(world.read(&key).await, "");
        assert_eq!(last_use().await, Some(expected));
    }
    assert_eq!(world.catalog.settings_epoch().await.unwrap(), epoch);
}

/// A5: the commit refuses to replace a version, for a key and its sessions, unless versioning is enabled at that moment.
#[tokio::test]
async fn a_key_that_cannot_delete_never_replaces_a_version() {
    let world = World::new(&[]).await;
    let key = world.key(scoped(KeyScopeRecord { no_delete: true, ..KeyScopeRecord::default() })).await;
    let session = Signer::issued(&world.assume(&key, &[]).await);
    let set_versioning = async |status: &str| {
        let body = format!("<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>");
        assert_eq!(world.s3(&world.root, put("/bucket").query("versioning", "").body(body)).await.status, 200);
    };
    let overwrites = async |signer: &Signer| {
        let copy = put("/bucket/a/1").header("x-amz-copy-source", "/bucket/new");
        [world.s3(signer, put("/bucket/a/1")).await.status, world.s3(signer, copy).await.status]
    };
    assert_eq!(world.s3(&key, put("/bucket/new")).await.status, 200);
    assert_eq!([overwrites(&key).await, overwrites(&session).await], [[403; 2]; 2]);
    assert_eq!(world.s3(&key, put("/bucket/a/1").header("if-match", "*")).await.status, 403);
    set_versioning("Enabled").await;
    assert_eq!(overwrites(&key).await, [200; 2]);
    assert_eq!(world.s3(&world.root, S3Request::new("DELETE", "/bucket/a/1")).await.status, 204);
    set_versioning("Suspended").await;
    // The key looks absent, but a write would replace its `null` version.
    assert_eq!(overwrites(&key).await, [403; 2]);
}

#[tokio::test]
async fn a_key_policy_is_stored_without_its_padding() {
    let world = World::new(&[]).await;
    let key = world.new_key(scoped(KeyScopeRecord { policy: Some(format!("{READ_A:30000}")), ..KeyScopeRecord::default() }));
    let padded = world.store.create_access_key(Author::TEST, key).await.unwrap();
    let stored = world.store.access_key_info(&padded.access_key_id).await.unwrap().unwrap();
    assert_eq!(stored.details.scope.policy.as_deref(), Some(READ_A));
}

/// The statements are shaped like those of Apache Polaris and Unity Catalog.
#[tokio::test]
async fn catalogs_vend_credentials_for_one_table() {
    let world = World::new(&[]).await;
    let table =
        json!({"Effect": "Allow", "Action": ["s3:GetO*", "s3:PutO*", "s3:*Multipart*"], "Resource": "arn:aws:s3:::bucket/a/*"});
    for kms in [
        json!({"Effect": "Allow", "Action": ["kms:DescribeKey", "kms:Decrypt"], "Resource": "arn:aws:kms:us-east-1:default:key/*"}),
        json!({"Effect": "Allow", "Action": ["kms:Decrypt", "kms:GenerateDataKey*"], "Resource": ["*"], "Condition": {"StringLike": {
            "kms:ViaService": "s3.*.amazonaws.com", "kms:EncryptionContext:aws:s3:arn": ["arn:aws:s3:::bucket"]}}}),
    ] {
        let policy = json!({"Version": "2012-10-17", "Statement": [table, kms]}).to_string();
        let session = Signer::issued(&world.assume(&world.root, &[("Policy", &policy), ("ExternalId", "lake/7:a")]).await);
        assert_eq!(world.read(&session).await, "");
        assert_eq!(world.s3(&session, put("/bucket/b/1")).await.code(), "AccessDenied");
    }
}

/// ADR 37: a policy that names a number must match one account. It matches only in the policy's tenant.
#[tokio::test]
async fn a_new_account_never_gets_a_number_that_is_in_use() {
    let world = World::new(&[]).await;
    let tenant = world.store.create_tenant(Author::TEST, "shop".parse().unwrap(), None).await.unwrap();
    let derived = world.store.ensure_own_account(&tenant, "own").await.unwrap().id;
    world.store.delete_account(Author::TEST, derived).await.unwrap();
    let mut twin = AccountId([0; 32]);
    twin.0[24..].copy_from_slice(&derived.number().to_string().parse::<u64>().unwrap().to_be_bytes());
    assert_eq!(twin.number(), derived.number());
    for (id, name) in [(twin, "twin".to_owned()), (AccountId([1; 32]), derived.number().to_string())] {
        #[allow(clippy::disallowed_methods, reason = "the test needs a row that the store would not write")]
        world.catalog.commits().create_account(cairn_catalog::CreateAccount { id, tenant: tenant.id, name }).await.unwrap();
        let own = world.store.ensure_own_account(&tenant, "own").await.unwrap();
        assert_ne!(own.id.number(), derived.number());
        assert_eq!(world.store.ensure_own_account(&tenant, "own").await.unwrap(), own);
        let created = world.store.create_account(Author::TEST, tenant.id, &own.id.number().to_string()).await;
        assert!(matches!(created, Err(AdministrationError::Refused(Refusal::Invalid, _))), "{created:?}");
        world.store.delete_account(Author::TEST, own.id).await.unwrap();
        world.store.delete_account(Author::TEST, id).await.unwrap();
    }
    world.store.create_account(Author::TEST, tenant.id, "111122223333").await.unwrap();
}

#[tokio::test]
async fn concurrent_changes_of_bucket_tags_are_all_kept() {
    let world = World::new(&[]).await;
    let identity = world.unsigned(&world.signed(&world.root, "sts", &[("Action", "GetCallerIdentity")])).await;
    let headers = S3Request::new("GET", "/").header("x-amz-account-id", identity.element("Account").unwrap()).headers;
    let add = |number: u8| S3Request { headers: headers.clone(), ..crate::control::tag("bucket", &[(&number.to_string(), "v")]) };
    let responses = futures::future::join_all((0..12).map(|number| world.s3(&world.root, add(number)))).await;
    assert!(responses.iter().all(|response| response.status == 204));
    let tags = world.s3(&world.root, S3Request::new("GET", "/bucket").query("tagging", "")).await.text();
    assert_eq!(tags.matches("<Tag>").count(), 12, "{tags}");
}

/// A4.
#[tokio::test]
async fn a_key_gets_credentials_without_a_role() {
    let world = World::new(&[]).await;
    let call =
        async |signer: &Signer, parameters: &[(&str, &str)]| world.unsigned(&world.signed(signer, "sts", parameters)).await;
    let federate = [("Action", "GetFederationToken"), ("Name", "ann"), ("Policy", READ_A), ("DurationSeconds", "129600")];
    let issued = call(&world.root, &federate).await;
    assert_eq!(issued.element("Expiration").unwrap(), "2026-01-01T12:00:00.000Z");
    assert!(issued.element("Arn").unwrap().ends_with(":federated-user/ann"));
    let reader = Signer::issued(&issued);
    assert_eq!(call(&reader, &[("Action", "GetCallerIdentity")]).await.element("Arn"), issued.element("Arn"));
    assert_eq!([world.read(&reader).await, world.s3(&reader, put("/bucket/a/2")).await.code()], ["", "AccessDenied"]);
    assert_eq!(world.read(&Signer::issued(&call(&world.root, &federate[..2]).await)).await, "AccessDenied");
    assert_eq!(call(&world.root, &federate[..1]).await.code(), "ValidationError");

    let get_session = [("Action", "GetSessionToken")];
    assert_eq!(world.read(&Signer::issued(&call(&world.root, &get_session).await)).await, "");
    assert_eq!(call(&world.root, &[get_session[0], ("Policy", READ_A)]).await.code(), "ValidationError");
    assert_eq!([call(&reader, &federate).await.code(), call(&reader, &get_session).await.code()], ["AccessDenied"; 2]);
}

/// A4: any key can choose any tags, so they must never open what the key itself is denied.
#[tokio::test]
async fn session_tags_narrow_and_never_widen() {
    let world = World::new(&[]).await;
    let assume = async |team: &str, more: &[(&str, &str)]| {
        let tag = [("Tags.member.1.Key", "Team"), ("Tags.member.1.Value", team), ("TransitiveTagKeys.member.1", "Team")];
        world.assume(&world.root, &[&tag[..], more].concat()).await
    };
    let own_prefix = READ_A.replace("/a/", "/${aws:PrincipalTag/team}/");
    for (team, expected) in [("a", ""), ("b", "AccessDenied")] {
        assert_eq!(world.read(&Signer::issued(&assume(team, &[("Policy", &own_prefix)]).await)).await, expected);
    }
    let issued = assume("a", &[("SourceIdentity", "ann")]).await;
    assert_eq!(issued.element("SourceIdentity").unwrap(), "ann");
    for (operator, team, expected) in
        [("StringEquals", "b", ""), ("StringEquals", "a", "AccessDenied"), ("StringNotEquals", "a", "AccessDenied")]
    {
        let policy = json!({"Statement": {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject",
            "Resource": "arn:aws:s3:::bucket/*", "Condition": {operator: {"aws:PrincipalTag/team": team}}}});
        assert_eq!(world.s3(&world.root, put("/bucket").query("policy", "").body(policy.to_string())).await.status, 204);
        assert_eq!(world.read(&Signer::issued(&issued)).await, expected, "{operator} {team}");
    }
    assert_eq!(assume("a", &[("Tags.member.2.Key", "team"), ("Tags.member.2.Value", "b")]).await.code(), "ValidationError");
    for (count, length, expected) in [(50, 30, ""), (51, 1, "ValidationError"), (9, 256, "PackedPolicyTooLarge")] {
        let tag =
            |at: u8| [(format!("Tags.member.{at}.Key"), at.to_string()), (format!("Tags.member.{at}.Value"), "v".repeat(length))];
        let tags: Vec<_> = (1..=count).flat_map(tag).collect();
        let tags: Vec<_> = tags.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        assert_eq!(world.assume(&world.root, &tags).await.code(), expected, "{count}");
    }
}

/// A4.
#[tokio::test]
async fn a_session_cannot_change_bucket_tags_that_its_parent_is_denied() {
    let world = World::new(&[]).await;
    let issued = world.assume(&world.root, &[("Policy", &ANYTHING.replace("s3:*", "s3:TagResource"))]).await;
    let account = issued.element("Arn").unwrap().split(':').nth(4).unwrap().to_owned();
    let add =
        S3Request { headers: Vec::new(), ..crate::control::tag("bucket", &[("a", "b")]) }.header("x-amz-account-id", account);
    assert_eq!(world.s3(&Signer::issued(&issued), add.clone()).await.status, 204);
    let policy = json!({"Statement": {"Effect": "Deny", "Principal": "*", "Action": "s3:PutBucketTagging",
        "Resource": "arn:aws:s3:::bucket", "Condition": {"StringEquals": {"aws:userid": world.root.id}}}});
    assert_eq!(world.s3(&world.root, put("/bucket").query("policy", "").body(policy.to_string())).await.status, 204);
    assert_eq!(world.s3(&Signer::issued(&issued), add).await.status, 403);
}
