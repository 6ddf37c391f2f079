//! Compares the documents that the gateway stores with a spec, and translates them back into its fields. No I/O.

use std::collections::BTreeSet;

use cairn_s3_wire::xml::Element;
use cairn_s3_wire::xml::reader::parse_any;
use serde_json::{Value, json};

use super::document;
use crate::bucket::blanks::without_nulls;
use crate::bucket::{BucketSpec, LifecycleRule};
use crate::gateway::Field;

/// Whether two documents have the same effect. They may differ in the IDs of rules, and in how they write a default.
pub fn is_same(field: Field, wanted: &str, stored: &str) -> bool {
    canonical(field, stored).is_some_and(|stored| canonical(field, wanted) == Some(stored))
}

/// Returns the value of the field that has exactly the effect of a document, if there is one.
pub fn field_value(field: Field, stored: &str) -> Option<Value> {
    let value = without_nulls(nearest_value(field, stored)?);
    let spec: BucketSpec = serde_json::from_value(json!({ field.name(): value })).ok()?;
    is_same(field, &document::wanted(field, &spec)?, stored).then_some(value)
}

/// Formats a document for messages: as a value of the spec's field if the field can express it, and otherwise as it is stored.
pub fn shown(field: Field, stored: &str) -> Value {
    field_value(field, stored).unwrap_or_else(|| stored.into())
}

/// Whether a document of [`Field::ObjectOwnership`] enables ACLs.
pub fn enables_acls(stored: &str) -> bool {
    !stored.contains(">BucketOwnerEnforced<")
}

/// The enabled rules of a lifecycle configuration, without the elements that the spec's field lacks.
pub(super) fn enabled_lifecycle_rules(stored: &str) -> Vec<LifecycleRule> {
    let Some(mut root) = parse_any(stored.as_bytes()) else { return Vec::new() };
    normalize(&mut root);
    let enabled = root.children_named("Rule").filter(|rule| text(rule, "Status") == Some("Enabled"));
    enabled.filter_map(|rule| serde_json::from_value(lifecycle_rule(rule)).ok()).collect()
}

/// A text that is equal for documents with the same effect.
pub(super) fn canonical(field: Field, document: &str) -> Option<String> {
    if field == Field::Public {
        return Some(json!(serde_json::from_str::<BTreeSet<String>>(document).ok()?).to_string());
    }
    // The gateway appends a comment to a configuration that must be set again, so such a document equals no other.
    if document.contains("<!--") {
        return None;
    }
    let mut root = parse_any(document.as_bytes())?;
    normalize(&mut root);
    Some(root.to_compact())
}

/// Removes only what is known to have no effect, so an unknown element makes two documents differ.
fn normalize(element: &mut Element) {
    for mut child in std::mem::take(&mut element.children) {
        normalize(&mut child);
        match (child.name.as_str(), child.text.as_str()) {
            ("ID" | "Id" | "Priority", _) | ("BucketKeyEnabled", "false") | ("Prefix" | "TargetPrefix" | "SimplePrefix", "") => {}
            ("Filter" | "And" | "S3Key" | "TargetObjectKeyFormat", _) => element.children.append(&mut child.children),
            _ => element.children.push(child),
        }
    }
    // The sort is stable, because the first CORS rule that matches applies.
    element.children.sort_by(|first, second| first.name.cmp(&second.name));
    if matches!(element.name.as_str(), "Bucket" | "Role" | "Queue") {
        element.text = name_in_arn(&element.text).to_owned();
    }
}

/// The name of a bucket or a remote, which is the last component of an ARN. MinIO's ARNs end with the type of the destination, so
/// there the name is the component before it.
fn name_in_arn(arn: &str) -> &str {
    let mut from_end = arn.rsplit([':', '/']);
    if arn.starts_with("arn:minio:") {
        from_end.next();
    }
    from_end.next().unwrap_or(arn)
}

/// Reads the parts of a document that the field has, and ignores the others.
fn nearest_value(field: Field, stored: &str) -> Option<Value> {
    let root = || {
        let mut root = parse_any(stored.as_bytes())?;
        normalize(&mut root);
        Some(root)
    };
    let each = |name, convert: fn(&Element) -> Value| Some(root()?.children_named(name).map(convert).collect::<Value>());
    match field {
        Field::Public => Some(json!({ "prefixes": serde_json::from_str::<Value>(stored).ok()? })),
        Field::Lifecycle => each("Rule", lifecycle_rule),
        Field::Cors => each("CORSRule", cors_rule),
        Field::Notifications => each("QueueConfiguration", notification),
        Field::ObjectOwnership => Some(json!(text(&root()?, "Rule/ObjectOwnership"))),
        Field::Encryption => Some(json!({ "kmsKey": text(&root()?, "Rule/ApplyServerSideEncryptionByDefault/KMSMasterKeyID") })),
        Field::Website => root().map(|root| {
            json!({ "indexDocument": text(&root, "IndexDocument/Suffix"), "errorDocument": text(&root, "ErrorDocument/Key") })
        }),
        Field::Replication => root().map(|root| replication(&root)),
        Field::Logging => root()?.child("LoggingEnabled").map(|logging| {
            let partition = text(logging, "PartitionedPrefix/PartitionDateSource");
            json!({ "bucket": text(logging, "TargetBucket"), "prefix": text(logging, "TargetPrefix"), "partitionBy": partition })
        }),
    }
}

/// The text of the descendant at a path such as `Expiration/Days`.
fn text<'a>(element: &'a Element, path: &str) -> Option<&'a str> {
    Some(&path.split('/').try_fold(element, Element::child)?.text)
}

fn number(element: &Element, path: &str) -> Option<i32> {
    text(element, path)?.parse().ok()
}

fn texts<'a>(element: &'a Element, name: &'a str) -> Option<Vec<&'a str>> {
    let all: Vec<_> = element.children_named(name).map(|child| child.text.as_str()).collect();
    (!all.is_empty()).then_some(all)
}

fn cors_rule(rule: &Element) -> Value {
    json!({
        "allowedOrigins": texts(rule, "AllowedOrigin"),
        "allowedMethods": texts(rule, "AllowedMethod"),
        "allowedHeaders": texts(rule, "AllowedHeader"),
        "exposeHeaders": texts(rule, "ExposeHeader"),
        "maxAgeSeconds": number(rule, "MaxAgeSeconds"),
    })
}

fn lifecycle_rule(rule: &Element) -> Value {
    let transition =
        |name, days| rule.child(name).map(|to| json!({ "days": number(to, days), "storageClass": text(to, "StorageClass") }));
    json!({
        "prefix": text(rule, "Prefix").unwrap_or_default(),
        "expireDays": number(rule, "Expiration/Days"),
        "noncurrentExpireDays": number(rule, "NoncurrentVersionExpiration/NoncurrentDays"),
        "keepNoncurrentVersions": number(rule, "NoncurrentVersionExpiration/NewerNoncurrentVersions"),
        "abortUploadDays": number(rule, "AbortIncompleteMultipartUpload/DaysAfterInitiation"),
        "transition": transition("Transition", "Days"),
        "noncurrentTransition": transition("NoncurrentVersionTransition", "NoncurrentDays"),
    })
}

fn notification(rule: &Element) -> Value {
    let filter = |name| rule.children_named("FilterRule").find(|filter| text(filter, "Name") == Some(name));
    let value = |name| filter(name).and_then(|filter| text(filter, "Value"));
    json!({ "remote": text(rule, "Queue"), "events": texts(rule, "Event"), "prefix": value("prefix"), "suffix": value("suffix") })
}

fn replication(root: &Element) -> Value {
    let unless_enabled = |path| (text(root, path) != Some("Enabled")).then_some(false);
    json!({
        "remote": text(root, "Role"),
        "bucket": text(root, "Rule/Destination/Bucket"),
        "prefix": text(root, "Rule/Prefix"),
        "deleteMarkers": unless_enabled("Rule/DeleteMarkerReplication/Status"),
        "existingObjects": unless_enabled("Rule/ExistingObjectReplication/Status"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lifecycle(rule: &str) -> Option<Value> {
        field_value(Field::Lifecycle, &format!("<LifecycleConfiguration><Rule><ID>x</ID>{rule}</Rule></LifecycleConfiguration>"))
    }

    #[test]
    fn each_form_of_a_filter_gives_the_same_field() {
        let rest = "<Status>Enabled</Status><Expiration><Days>3</Days></Expiration>";
        for filter in
            ["<Prefix>a/</Prefix>", "<Filter><Prefix>a/</Prefix></Filter>", "<Filter><And><Prefix>a/</Prefix></And></Filter>"]
        {
            assert_eq!(lifecycle(&format!("{filter}{rest}")), Some(json!([{ "prefix": "a/", "expireDays": 3 }])), "{filter}");
        }
        assert_eq!(lifecycle(&format!("<Filter></Filter>{rest}")), Some(json!([{ "prefix": "", "expireDays": 3 }])));
    }

    /// An approximation of any of these rules would delete objects that the rule keeps.
    #[test]
    fn a_rule_that_the_field_cannot_express_has_no_value() {
        let days = "<Expiration><Days>3</Days></Expiration>";
        for rule in [
            format!("<Filter><Tag><Key>a</Key><Value></Value></Tag></Filter><Status>Enabled</Status>{days}"),
            format!("<Filter><ObjectSizeGreaterThan>9</ObjectSizeGreaterThan></Filter><Status>Enabled</Status>{days}"),
            format!("<Filter></Filter><Status>Disabled</Status>{days}"),
            "<Status>Enabled</Status><Expiration><Date>2030-01-01T00:00:00Z</Date></Expiration>".to_owned(),
        ] {
            assert_eq!(lifecycle(&rule), None, "{rule}");
        }
    }

    #[test]
    fn the_order_of_cors_rules_matters_and_that_of_public_prefixes_does_not() {
        let rule =
            |origin| format!("<CORSRule><AllowedOrigin>{origin}</AllowedOrigin><AllowedMethod>GET</AllowedMethod></CORSRule>");
        let cors = |first, second| format!("<CORSConfiguration>{}{}</CORSConfiguration>", rule(first), rule(second));
        assert!(
            is_same(Field::Cors, &cors("a", "b"), &cors("a", "b")) && !is_same(Field::Cors, &cors("a", "b"), &cors("b", "a"))
        );
        assert!(
            is_same(Field::Public, r#"["b/","a/","a/"]"#, r#"["a/","b/"]"#) && !is_same(Field::Public, r#"["a/"]"#, r#"[""]"#)
        );
    }
}
