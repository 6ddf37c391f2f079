//! Translates the fields of a spec into the documents that the gateway stores. No I/O.

use quick_xml::escape::escape;

use crate::bucket::{BucketSpec, CorsRule, Encryption, LifecycleRule, Notification, Replication, Transition, Website};
use crate::gateway::Field;

/// Returns the document that the spec asks for, or `None` if the field is unset or its list is empty.
pub fn wanted(field: Field, spec: &BucketSpec) -> Option<String> {
    let root = |name, rules: String| (!rules.is_empty()).then(|| element(name, &rules));
    match field {
        Field::Public => {
            let public = spec.public.as_ref().filter(|public| !public.prefixes.is_empty())?;
            Some(serde_json::json!(public.prefixes).to_string())
        }
        Field::Cors => root("CORSConfiguration", spec.cors.iter().map(cors_rule).collect()),
        Field::Website => spec.website.as_ref().map(website),
        Field::ObjectOwnership => {
            let ownership = text("ObjectOwnership", &format!("{:?}", spec.object_ownership?));
            root("OwnershipControls", element("Rule", &ownership))
        }
        Field::Lifecycle => root("LifecycleConfiguration", spec.lifecycle.iter().enumerate().map(lifecycle_rule).collect()),
        Field::Encryption => spec.encryption.as_ref().map(encryption),
        Field::Notifications => root("NotificationConfiguration", spec.notifications.iter().map(notification).collect()),
        Field::Replication => spec.replication.as_ref().map(replication),
    }
}

/// `children` is XML.
fn element(name: &str, children: &str) -> String {
    format!("<{name}>{children}</{name}>")
}

fn text(name: &str, text: &str) -> String {
    element(name, &escape(text))
}

fn number(name: &str, number: Option<i32>) -> String {
    number.map(|number| element(name, &number.to_string())).unwrap_or_default()
}

fn cors_rule(rule: &CorsRule) -> String {
    let methods = rule.allowed_methods.iter().map(|method| format!("{method:?}").to_uppercase()).collect();
    let lists = [
        ("AllowedOrigin", &rule.allowed_origins),
        ("AllowedMethod", &methods),
        ("AllowedHeader", &rule.allowed_headers),
        ("ExposeHeader", &rule.expose_headers),
    ];
    let children: String = lists.into_iter().flat_map(|(name, list)| list.iter().map(move |item| text(name, item))).collect();
    element("CORSRule", &(children + &number("MaxAgeSeconds", rule.max_age_seconds)))
}

fn website(website: &Website) -> String {
    let mut children = element("IndexDocument", &text("Suffix", website.index_document.as_deref().unwrap_or("index.html")));
    children.extend(website.error_document.as_ref().map(|key| element("ErrorDocument", &text("Key", key))));
    element("WebsiteConfiguration", &children)
}

fn lifecycle_rule((index, rule): (usize, &LifecycleRule)) -> String {
    let filter = element("Filter", &text("Prefix", &rule.prefix.0));
    let mut children = [text("ID", &format!("spec.lifecycle.{index}")), filter, text("Status", "Enabled")].concat();
    let expiration = match (rule.expire_days, rule.noncurrent_expire_days) {
        // Otherwise the delete marker of each deleted object would remain after its versions. `Days` removes it too.
        (None, Some(_)) => text("ExpiredObjectDeleteMarker", "true"),
        (days, _) => number("Days", days),
    };
    let kept = number("NewerNoncurrentVersions", rule.keep_noncurrent_versions);
    let transition = |days, transition: Option<&Transition>| {
        transition.map(|to| number(days, Some(to.days)) + &text("StorageClass", &to.storage_class)).unwrap_or_default()
    };
    let actions = [
        ("Transition", transition("Days", rule.transition.as_ref())),
        ("NoncurrentVersionTransition", transition("NoncurrentDays", rule.noncurrent_transition.as_ref())),
        ("Expiration", expiration),
        ("NoncurrentVersionExpiration", number("NoncurrentDays", rule.noncurrent_expire_days) + &kept),
        ("AbortIncompleteMultipartUpload", number("DaysAfterInitiation", rule.abort_upload_days)),
    ];
    children.extend(actions.iter().filter(|(_, action)| !action.is_empty()).map(|(name, action)| element(name, action)));
    element("Rule", &children)
}

fn encryption(encryption: &Encryption) -> String {
    let default = match &encryption.kms_key {
        Some(key) => text("SSEAlgorithm", "aws:kms") + &text("KMSMasterKeyID", key),
        None => text("SSEAlgorithm", "AES256"),
    };
    element("ServerSideEncryptionConfiguration", &element("Rule", &element("ApplyServerSideEncryptionByDefault", &default)))
}

fn notification(rule: &Notification) -> String {
    let defaults = ["s3:ObjectCreated:*", "s3:ObjectRemoved:*"].into_iter().filter(|_| rule.events.is_empty());
    let events: String = rule.events.iter().map(String::as_str).chain(defaults).map(|name| text("Event", name)).collect();
    let filters: String = [("prefix", rule.prefix.as_ref().map(|prefix| &prefix.0)), ("suffix", rule.suffix.as_ref())]
        .into_iter()
        .filter_map(|(name, value)| Some(element("FilterRule", &(text("Name", name) + &text("Value", value?)))))
        .collect();
    let queue = text("Queue", &format!("arn:aws:sqs:::{}", rule.remote));
    element("QueueConfiguration", &[queue, events, element("Filter", &element("S3Key", &filters))].concat())
}

fn replication(replication: &Replication) -> String {
    let option =
        |name, value: Option<bool>| element(name, &text("Status", if value == Some(false) { "Disabled" } else { "Enabled" }));
    let rule = [
        text("ID", "spec.replication"),
        text("Status", "Enabled"),
        element("Filter", &text("Prefix", replication.prefix.as_ref().map_or("", |prefix| &prefix.0))),
        option("DeleteMarkerReplication", replication.delete_markers),
        option("ExistingObjectReplication", replication.existing_objects),
        element("Destination", &text("Bucket", &replication.bucket)),
    ];
    element("ReplicationConfiguration", &(text("Role", &replication.remote) + &element("Rule", &rule.concat())))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn document(field: Field, value: &Value) -> Option<String> {
        wanted(field, &serde_json::from_value(json!({ field.name(): value })).unwrap())
    }

    #[test]
    fn unset_fields_and_empty_lists_ask_for_nothing() {
        assert!(Field::ALL.iter().all(|field| wanted(*field, &BucketSpec::default()).is_none()));
        for (field, empty) in
            [(Field::Public, json!({ "prefixes": [] })), (Field::Cors, json!([])), (Field::Lifecycle, json!([]))]
        {
            assert_eq!(document(field, &empty), None, "{field:?}");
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
        let found = document(Field::Lifecycle, &json!([{ "prefix": "</Prefix>&", "expireDays": 1 }])).unwrap();
        assert!(found.contains("<Filter><Prefix>&lt;/Prefix&gt;&amp;</Prefix></Filter>"), "{found}");
    }
}
