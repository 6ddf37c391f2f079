//! Translates the fields of a spec into the documents that the gateway stores. No I/O.

use cairn_s3_wire::xml::{Element, leaf, node};

use crate::bucket::{BucketSpec, CorsRule, Encryption, LifecycleRule, Logging, Notification, Replication, Transition, Website};
use crate::gateway::Field;

/// Returns the document that the spec asks for, or `None` if the field is unset or its list is empty.
pub fn wanted(field: Field, spec: &BucketSpec) -> Option<String> {
    let root = match field {
        Field::Public if spec.public_read == Some(true) => return Some(serde_json::json!([""]).to_string()),
        Field::Public => {
            let public = spec.public.as_ref().filter(|public| !public.prefixes.is_empty())?;
            return Some(serde_json::json!(public.prefixes).to_string());
        }
        Field::Cors => node("CORSConfiguration", spec.cors.iter().flatten().map(cors_rule)),
        Field::Website => website(spec.website.as_ref()?),
        Field::ObjectOwnership => {
            node("OwnershipControls", [node("Rule", [leaf("ObjectOwnership", format!("{:?}", spec.object_ownership?))])])
        }
        Field::Lifecycle => node(
            "LifecycleConfiguration",
            spec.lifecycle.iter().flatten().enumerate().map(|(index, rule)| lifecycle_rule(index, rule)),
        ),
        Field::Encryption => encryption(spec.encryption.as_ref()?),
        Field::Notifications => node("NotificationConfiguration", spec.notifications.iter().flatten().map(notification)),
        Field::Replication => replication(spec.replication.as_ref()?),
        Field::Logging => logging(spec.logging.as_ref()?),
    };
    // Released operators escape apostrophes. The text must stay the same, because `status.applied` holds a digest of it.
    (!root.children.is_empty()).then(|| root.to_compact().replace('\'', "&apos;"))
}

/// Whether the field is an empty list, which says that the bucket has no such configuration.
pub fn is_empty_list(field: Field, spec: &BucketSpec) -> bool {
    match field {
        Field::Public => spec.public.as_ref().is_some_and(|public| public.prefixes.is_empty()),
        Field::Cors => spec.cors.as_ref().is_some_and(Vec::is_empty),
        Field::Lifecycle => spec.lifecycle.as_ref().is_some_and(Vec::is_empty),
        Field::Notifications => spec.notifications.as_ref().is_some_and(Vec::is_empty),
        Field::Website | Field::ObjectOwnership | Field::Encryption | Field::Replication | Field::Logging => false,
    }
}

fn number(name: &str, number: Option<i32>) -> Option<Element> {
    Some(leaf(name, number?))
}

fn cors_rule(rule: &CorsRule) -> Element {
    let methods = rule.allowed_methods.iter().map(|method| format!("{method:?}").to_uppercase()).collect();
    let lists = [
        ("AllowedOrigin", &rule.allowed_origins),
        ("AllowedMethod", &methods),
        ("AllowedHeader", &rule.allowed_headers),
        ("ExposeHeader", &rule.expose_headers),
    ];
    let children = lists.into_iter().flat_map(|(name, list)| list.iter().map(move |item| leaf(name, item)));
    node("CORSRule", children.chain(number("MaxAgeSeconds", rule.max_age_seconds)))
}

fn website(website: &Website) -> Element {
    let index = node("IndexDocument", [leaf("Suffix", website.index_document.as_deref().unwrap_or("index.html"))]);
    let error = website.error_document.as_ref().map(|key| node("ErrorDocument", [leaf("Key", key)]));
    node("WebsiteConfiguration", [index].into_iter().chain(error))
}

fn lifecycle_rule(index: usize, rule: &LifecycleRule) -> Element {
    let filter = node("Filter", [leaf("Prefix", &rule.prefix.0)]);
    let children = [leaf("ID", format!("spec.lifecycle.{index}")), filter, leaf("Status", "Enabled")];
    let expiration = match (rule.expire_days, rule.noncurrent_expire_days) {
        // Without this, the delete marker of each deleted object would remain after its versions have expired. A rule with `Days`
        // removes such markers anyway.
        (None, Some(_)) => Some(leaf("ExpiredObjectDeleteMarker", true)),
        (days, _) => number("Days", days),
    };
    let kept = number("NewerNoncurrentVersions", rule.keep_noncurrent_versions);
    let transition = |days, to: Option<&Transition>| {
        to.map(|to| [leaf(days, to.days), leaf("StorageClass", &to.storage_class)]).into_iter().flatten()
    };
    let actions = [
        node("Transition", transition("Days", rule.transition.as_ref())),
        node("NoncurrentVersionTransition", transition("NoncurrentDays", rule.noncurrent_transition.as_ref())),
        node("Expiration", expiration),
        node("NoncurrentVersionExpiration", number("NoncurrentDays", rule.noncurrent_expire_days).into_iter().chain(kept)),
        node("AbortIncompleteMultipartUpload", number("DaysAfterInitiation", rule.abort_upload_days)),
    ];
    node("Rule", children.into_iter().chain(actions.into_iter().filter(|action| !action.children.is_empty())))
}

fn encryption(encryption: &Encryption) -> Element {
    let default = match &encryption.kms_key {
        Some(key) => vec![leaf("SSEAlgorithm", "aws:kms"), leaf("KMSMasterKeyID", key)],
        None => vec![leaf("SSEAlgorithm", "AES256")],
    };
    node("ServerSideEncryptionConfiguration", [node("Rule", [node("ApplyServerSideEncryptionByDefault", default)])])
}

fn notification(rule: &Notification) -> Element {
    let defaults: &[&str] = if rule.events.is_empty() { &["s3:ObjectCreated:*", "s3:ObjectRemoved:*"] } else { &[] };
    let events = rule.events.iter().map(String::as_str).chain(defaults.iter().copied()).map(|name| leaf("Event", name));
    let filters = [("prefix", rule.prefix.as_ref().map(|prefix| &prefix.0)), ("suffix", rule.suffix.as_ref())]
        .into_iter()
        .filter_map(|(name, value)| Some(node("FilterRule", [leaf("Name", name), leaf("Value", value?)])));
    let queue = leaf("Queue", format!("arn:aws:sqs:::{}", rule.remote));
    node("QueueConfiguration", [queue].into_iter().chain(events).chain([node("Filter", [node("S3Key", filters)])]))
}

fn replication(replication: &Replication) -> Element {
    let option = |name, value| node(name, [leaf("Status", if value == Some(false) { "Disabled" } else { "Enabled" })]);
    let rule = [
        leaf("ID", "spec.replication"),
        leaf("Status", "Enabled"),
        node("Filter", [leaf("Prefix", replication.prefix.as_ref().map_or("", |prefix| &prefix.0))]),
        option("DeleteMarkerReplication", replication.delete_markers),
        option("ExistingObjectReplication", replication.existing_objects),
        node("Destination", [leaf("Bucket", &replication.bucket)]),
    ];
    node("ReplicationConfiguration", [leaf("Role", &replication.remote), node("Rule", rule)])
}

fn logging(logging: &Logging) -> Element {
    let prefix = leaf("TargetPrefix", logging.prefix.as_ref().map_or("", |prefix| &prefix.0));
    let partitioned = |date| node("PartitionedPrefix", [leaf("PartitionDateSource", format!("{date:?}"))]);
    let format = logging.partition_by.map(|date| node("TargetObjectKeyFormat", [partitioned(date)]));
    node(
        "BucketLoggingStatus",
        [node("LoggingEnabled", [leaf("TargetBucket", &logging.bucket), prefix].into_iter().chain(format))],
    )
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn document(field: Field, value: &Value) -> Option<String> {
        wanted(field, &serde_json::from_value(json!({ field.name(): value })).unwrap())
    }

    #[test]
    fn unset_fields_and_empty_lists_have_no_document_but_differ() {
        assert!(Field::ALL.iter().all(|field| wanted(*field, &BucketSpec::default()).is_none()));
        let empty = json!({ "public": { "prefixes": [] }, "cors": [], "lifecycle": [], "notifications": [] });
        let spec: BucketSpec = serde_json::from_value(empty.clone()).unwrap();
        for field in Field::ALL {
            assert_eq!((wanted(field, &spec), is_empty_list(field, &spec)), (None, empty.get(field.name()).is_some()));
        }
    }

    #[test]
    fn fields_become_s3_documents() {
        for (field, value, expected) in [
            (Field::Public, json!({ "prefixes": ["", "a\"b"] }), r#"["","a\"b"]"#),
            (
                Field::Cors,
                json!([{ "allowedOrigins": ["*"], "allowedMethods": ["GET", "PUT"], "exposeHeaders": ["ETag"], "maxAgeSeconds": 0 }]),
                "<CORSConfiguration><CORSRule><AllowedOrigin>*</AllowedOrigin><AllowedMethod>GET</AllowedMethod>\
                 <AllowedMethod>PUT</AllowedMethod><ExposeHeader>ETag</ExposeHeader><MaxAgeSeconds>0</MaxAgeSeconds>\
                 </CORSRule></CORSConfiguration>",
            ),
            (
                Field::Website,
                json!({}),
                "<WebsiteConfiguration><IndexDocument><Suffix>index.html</Suffix></IndexDocument></WebsiteConfiguration>",
            ),
            (
                Field::ObjectOwnership,
                json!("BucketOwnerPreferred"),
                "<OwnershipControls><Rule><ObjectOwnership>BucketOwnerPreferred</ObjectOwnership></Rule></OwnershipControls>",
            ),
            (
                Field::Encryption,
                json!({ "kmsKey": "archive" }),
                "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>aws:kms</SSEAlgorithm>\
                 <KMSMasterKeyID>archive</KMSMasterKeyID></ApplyServerSideEncryptionByDefault></Rule>\
                 </ServerSideEncryptionConfiguration>",
            ),
            (
                Field::Notifications,
                json!([{ "remote": "hook", "suffix": "<" }]),
                "<NotificationConfiguration><QueueConfiguration><Queue>arn:aws:sqs:::hook</Queue><Event>s3:ObjectCreated:*</Event>\
                 <Event>s3:ObjectRemoved:*</Event><Filter><S3Key><FilterRule><Name>suffix</Name><Value>&lt;</Value></FilterRule>\
                 </S3Key></Filter></QueueConfiguration></NotificationConfiguration>",
            ),
            (
                Field::Logging,
                json!({ "bucket": "logs", "prefix": "a/", "partitionBy": "EventTime" }),
                "<BucketLoggingStatus><LoggingEnabled><TargetBucket>logs</TargetBucket><TargetPrefix>a/</TargetPrefix>\
                 <TargetObjectKeyFormat><PartitionedPrefix><PartitionDateSource>EventTime</PartitionDateSource>\
                 </PartitionedPrefix></TargetObjectKeyFormat></LoggingEnabled></BucketLoggingStatus>",
            ),
            (
                Field::Replication,
                json!({ "remote": "far", "bucket": "copy", "deleteMarkers": false }),
                "<ReplicationConfiguration><Role>far</Role><Rule><ID>spec.replication</ID><Status>Enabled</Status>\
                 <Filter><Prefix></Prefix></Filter><DeleteMarkerReplication><Status>Disabled</Status></DeleteMarkerReplication>\
                 <ExistingObjectReplication><Status>Enabled</Status></ExistingObjectReplication>\
                 <Destination><Bucket>copy</Bucket></Destination></Rule></ReplicationConfiguration>",
            ),
        ] {
            assert_eq!(document(field, &value).as_deref(), Some(expected));
        }
    }

    #[test]
    fn a_lifecycle_rule_has_only_the_requested_actions() {
        for (rule, actions) in [
            (json!({ "prefix": "", "expireDays": 9 }), "<Expiration><Days>9</Days></Expiration>"),
            (
                json!({ "prefix": "", "noncurrentExpireDays": 7, "keepNoncurrentVersions": 2 }),
                "<Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>\
                 <NoncurrentVersionExpiration><NoncurrentDays>7</NoncurrentDays>\
                 <NewerNoncurrentVersions>2</NewerNoncurrentVersions></NoncurrentVersionExpiration>",
            ),
            (
                json!({ "prefix": "", "transition": { "days": 0, "storageClass": "GLACIER" } }),
                "<Transition><Days>0</Days><StorageClass>GLACIER</StorageClass></Transition>",
            ),
            (
                json!({ "prefix": "", "abortUploadDays": 1 }),
                "<AbortIncompleteMultipartUpload><DaysAfterInitiation>1</DaysAfterInitiation></AbortIncompleteMultipartUpload>",
            ),
        ] {
            let found = document(Field::Lifecycle, &json!([rule])).unwrap();
            assert!(found.ends_with(&format!("<Status>Enabled</Status>{actions}</Rule></LifecycleConfiguration>")), "{found}");
        }
    }

    #[test]
    fn markup_in_a_prefix_stays_text() {
        let found = document(Field::Lifecycle, &json!([{ "prefix": "</Prefix>&'\"", "expireDays": 1 }])).unwrap();
        assert!(found.contains("<Filter><Prefix>&lt;/Prefix&gt;&amp;&apos;&quot;</Prefix></Filter>"), "{found}");
    }
}
