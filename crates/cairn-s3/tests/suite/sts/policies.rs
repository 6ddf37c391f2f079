//! The conditions of bucket policies on temporary credentials and on KMS keys.

use cairn_testkit::s3_client::S3Request;
use cairn_types::TenantId;
use cairn_types::records::KeyDetails;
use serde_json::{Value, json};

use super::world::{Signer, World};
use crate::access::{policy, statement};
use crate::common::{bucket, object};

async fn deny(world: &World, action: &str, condition: Value) {
    assert_eq!(world.s3(&world.root, policy(&[statement("Deny", action, "/*", &condition)])).await.status, 204);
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
        world.store.create_named_key(TenantId::DEFAULT, name, cairn_types::WallTime(1)).await.unwrap();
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
