//! `cairn admin replication policy`: the least that a remote's key needs at each kind of destination (N5).

use cairn_admin_api::Failure;
use clap::{Args, ValueEnum};
use serde_json::{Value, json};

use crate::ClientResult;
use crate::output::Output;

const BUCKET_ACTIONS: [&str; 4] =
    ["s3:GetBucketObjectLockConfiguration", "s3:GetBucketVersioning", "s3:ListBucket", "s3:ListBucketVersions"];
const OBJECT_ACTIONS: [&str; 12] = [
    "s3:AbortMultipartUpload",
    "s3:GetObject",
    "s3:GetObjectLegalHold",
    "s3:GetObjectRetention",
    "s3:GetObjectTagging",
    "s3:GetObjectVersion",
    "s3:GetObjectVersionTagging",
    "s3:PutObject",
    "s3:PutObjectLegalHold",
    "s3:PutObjectRetention",
    "s3:PutObjectTagging",
    "s3:PutObjectVersionTagging",
];

/// The software of a destination.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Kind {
    /// Amazon S3, and services that follow its policies
    Aws,
    /// Another Cairn
    Cairn,
    /// MinIO
    Minio,
}

/// The arguments of `cairn admin replication policy`.
#[derive(Debug, Clone, Args)]
pub struct PolicyArguments {
    /// The name of the destination bucket
    #[arg(value_name = "DESTINATION", value_parser = crate::arguments::bucket)]
    bucket: String,
    /// The software of the destination
    #[arg(long, ignore_case = true)]
    kind: Kind,
    /// Leave out s3:DeleteObject, for rules that do not replicate delete markers
    #[arg(long)]
    without_delete_markers: bool,
}

fn policy(&PolicyArguments { ref bucket, kind, without_delete_markers }: &PolicyArguments) -> Value {
    let objects = format!("arn:aws:s3:::{bucket}/*");
    let mut actions = OBJECT_ACTIONS.to_vec();
    if !without_delete_markers {
        actions.push("s3:DeleteObject");
    }
    if kind != Kind::Aws {
        actions.push("s3:ReplicateObject");
    }
    actions.sort_unstable();
    let mut statements = vec![
        json!({ "Effect": "Allow", "Action": BUCKET_ACTIONS, "Resource": format!("arn:aws:s3:::{bucket}") }),
        json!({ "Effect": "Allow", "Action": actions, "Resource": objects }),
    ];
    if kind == Kind::Minio {
        // MinIO lets s3:DeleteObject delete a version, and s3:PutObject replace the version that a request names.
        let names_version = json!({ "StringLike": { "s3:versionid": "?*" } });
        statements.push(json!({ "Effect": "Deny", "Action": "s3:DeleteObjectVersion", "Resource": objects }));
        statements.push(json!({ "Effect": "Deny", "Action": "s3:PutObject", "Resource": objects, "Condition": names_version }));
    }
    json!({ "Version": "2012-10-17", "Statement": statements })
}

pub(super) fn run(output: Output, arguments: &PolicyArguments) -> ClientResult<()> {
    let bucket = &arguments.bucket;
    let is_valid = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-.".contains(&byte);
    if bucket.is_empty() || !bucket.bytes().all(is_valid) {
        return Err(Failure::invalid(format!(
            "{bucket:?} is not the name of a bucket. Name one destination bucket, without its remote"
        )));
    }
    if arguments.kind == Kind::Minio && !arguments.without_delete_markers {
        output.remark(&format!(
            "Create the bucket with `mc mb --with-lock ALIAS/{bucket}`. Without Object Lock, s3:DeleteObject also allows MinIO's \
             forced deletion of all versions, which no policy can deny."
        ));
    }
    Output::Json.result(&policy(arguments), String::new)
}
