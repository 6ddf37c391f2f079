//! The principals of bucket policies, and their conditions on temporary credentials and on KMS keys.

use cairn_store::api::{Author, ObjectStore as _};
use cairn_store::entities::Edit;
use cairn_testkit::s3_client::S3Request;
use cairn_types::records::{EntityKind, EntityRecord, KeyDetails, KindChange, PolicyRecord};
use cairn_types::{TenantId, WallTime};
use serde_json::{Value, json};

use super::world::{MockIssuer, ROLE, Signer, World};
use crate::access::{policy, statement};
use crate::common::{bucket, object};

async fn deny(world: &World, action: &str, condition: Value) {
    assert_eq!(world.s3(&world.root, policy(&[statement("Deny", action, "/*", &condition)])).await.status, 204);
}

fn naming(effect: &str, principal: &str) -> Value {
    json!({"Effect": effect, "Principal": {"AWS": principal}, "Action": "s3:GetObject", "Resource": "arn:aws:s3:::bucket/*"})
}

/// A7.
#[tokio::test]
async fn a_deny_names_a_role_by_the_arn_that_opens_it() {
    let issuer = MockIssuer::start().await;
    let world = World::new(&[issuer.config()]).await;
    world.role(&issuer.url, &[]).await;
    let session = Signer::issued(&world.assume_with_token(ROLE, &issuer.signer.sign(&world.claims(&issuer.url))).await);
    for (principal, expected) in [
        (ROLE, "AccessDenied"),
        ("arn:aws:sts::default:assumed-role/web/session", "AccessDenied"),
        ("arn:aws:iam::acme:role/web", ""),
    ] {
        assert_eq!(world.s3(&world.root, policy(&[naming("Deny", principal)])).await.status, 204);
        assert_eq!(world.read(&session).await, expected, "{principal}");
        let bucket = world.store.bucket(TenantId::DEFAULT, "bucket").await.unwrap().unwrap();
        let warnings = world.store.entities_of(TenantId::DEFAULT).principal_warnings(&bucket.config).await.unwrap();
        assert_eq!(warnings.is_empty(), !expected.is_empty(), "{warnings:?}");
    }
}

/// A7: a policy from before store format 5 has no binding, and names the users that had its names when the format rose.
#[tokio::test]
async fn a_policy_without_a_binding_names_the_first_holders() {
    let world = World::new(&[]).await;
    let entities = world.store.entities_of(TenantId::DEFAULT);
    let now = WallTime(1);
    let account = world.new_key(KeyDetails::default()).account;
    let create = async |name: &str| {
        let user = entities.create(Author::TEST, EntityRecord::new(EntityKind::User, name, account, now), &[]).await.unwrap();
        Signer::of(&entities.create_key(Author::TEST, &user, "test".to_owned()).await.unwrap().1)
    };
    let rename = async |old: &str, new: &str| {
        entities.edit(Author::TEST, EntityKind::User, old, &[Edit::Rename(new.to_owned())], now).await.unwrap();
    };

    let statements = [naming("Allow", "arn:aws:iam::root:user/ann"), naming("Allow", "arn:aws:iam::default:user/cy")];
    let early = create("early").await;
    let cy = create("cy").await;
    let ann = create("ann").await;
    let text = json!({"Version": "2012-10-17", "Statement": statements}).to_string();
    let id = world.store.bucket(TenantId::DEFAULT, "bucket").await.unwrap().unwrap().id;
    world.store.change_bucket_config(Author::TEST, id, KindChange::put(&PolicyRecord { text, binding: None })).await.unwrap();
    let bucket = world.store.bucket_by_id(id).await.unwrap().unwrap();

    rename("ann", "anna").await;
    let late = create("ann").await;
    let reads = async || [world.read(&early).await, world.read(&ann).await, world.read(&late).await, world.read(&cy).await];
    assert_eq!(reads().await, ["AccessDenied", "", "AccessDenied", "AccessDenied"]);
    let warnings = entities.principal_warnings(&bucket.config).await.unwrap();
    assert!(warnings[0].contains("renamed to anna") && warnings[1].contains("Set the policy again"), "{warnings:?}");
    assert_eq!(world.s3(&world.root, policy(&statements)).await.status, 204);
    assert_eq!(reads().await, ["AccessDenied", "", "AccessDenied", ""]);
}

/// A4.
#[tokio::test]
async fn a_deny_on_a_key_binds_its_temporary_credentials() {
    let world = World::new(&[]).await;
    let key = world.key(KeyDetails::default()).await;
    let session = Signer::issued(&world.assume(&key, &[]).await);
    assert_eq!(world.read(&session).await, "");
    deny(&world, "s3:GetObject", json!({"StringEquals": {"aws:userid": key.id}})).await;
    assert_eq!([world.read(&key).await, world.read(&session).await], ["AccessDenied"; 2]);
}

#[tokio::test]
async fn a_policy_sees_the_kms_key_that_encrypts_the_object() {
    const KEY: &str = "x-amz-server-side-encryption-aws-kms-key-id";
    let world = World::new(&[]).await;
    world.store.ensure_store_key().await.unwrap();
    for name in ["app", "other"] {
        world.store.create_named_key(Author::TEST, TenantId::DEFAULT, name, WallTime(1)).await.unwrap();
    }
    let status = async |request: S3Request| world.s3(&world.root, request).await.status;
    let set_default = async |id: &str| {
        let document = format!(
            "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>aws:kms</SSEAlgorithm>\
             <KMSMasterKeyID>{id}</KMSMasterKeyID></ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>"
        );
        assert_eq!(status(bucket("PUT").query("encryption", "").body(document)).await, 200);
    };
    let with = |algorithm: &str| object("PUT", "k").header("x-amz-server-side-encryption", algorithm);
    let condition_key = format!("s3:{KEY}");

    deny(&world, "s3:PutObject", json!({"StringEquals": {&condition_key: ["app", "alias/aws/s3"]}})).await;
    for (id, expected) in [("app", 403), ("alias/app", 403), ("arn:aws:kms:eu-west-1:1:key/app", 403), ("other", 200)] {
        assert_eq!(status(with("aws:kms").header(KEY, id)).await, expected, "{id}");
        set_default(id).await;
        assert_eq!(status(object("PUT", "k")).await, expected, "{id} by default");
        assert_eq!([status(with("AES256")).await, status(with("aws:kms")).await], [200, 403]);
    }

    // AWS's example of a policy that requires one key.
    deny(&world, "s3:PutObject", json!({"ArnNotEqualsIfExists": {&condition_key: "arn:aws:kms:eu-west-1:1:key/other"}})).await;
    assert_eq!([status(object("PUT", "k")).await, status(with("AES256")).await], [200, 403]);
    let upload = world.s3(&world.root, object("POST", "k").query("uploads", "")).await.element("UploadId").unwrap();
    assert_eq!(status(object("PUT", "k").query("uploadId", upload).query("partNumber", "1")).await, 200);
}
