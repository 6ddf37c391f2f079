use std::collections::BTreeSet;

use serde_json::Value;

use super::*;
use crate::router::{API, openapi_document as document, openapi_text as text};

const GOLDEN: &str = include_str!("../../../../docs/reference/openapi.json");

/// Collects every `$ref` in a document.
fn references(value: &Value, found: &mut BTreeSet<String>) {
    match value {
        Value::Object(fields) => {
            if let Some(Value::String(reference)) = fields.get("$ref") {
                found.insert(reference.clone());
            }
            fields.values().for_each(|value| references(value, found));
        }
        Value::Array(items) => items.iter().for_each(|value| references(value, found)),
        _ => {}
    }
}

#[test]
fn the_published_document_is_current() {
    assert_eq!(text(), GOLDEN, "the API has changed; run `cairn admin openapi > docs/reference/openapi.json`");
}

#[test]
fn the_document_is_consistent() {
    let document = Value::from(document());
    let mut found = BTreeSet::new();
    references(&document, &mut found);
    assert!(found.len() > 10, "{found:?}");
    for reference in &found {
        let pointer = reference.strip_prefix('#').unwrap();
        assert!(document.pointer(pointer).is_some(), "{reference} does not resolve");
    }
    for name in document["components"]["schemas"].as_object().unwrap().keys() {
        assert!(found.contains(&format!("#/components/schemas/{name}")), "{name} is unused");
    }

    let operations: Vec<&Value> =
        document["paths"].as_object().unwrap().values().flat_map(|path| path.as_object().unwrap().values()).collect();
    let ids: BTreeSet<&str> = operations.iter().map(|operation| operation["operationId"].as_str().unwrap()).collect();
    assert_eq!(ids.len(), operations.len(), "an operation ID is used twice");
    for (path, _, operation) in API.1.operations() {
        let id = operation.operation_id.as_deref().unwrap();
        let parameters = json!(operation.parameters);
        let names = |location: &str| -> Vec<&str> {
            let located = parameters.as_array().unwrap().iter().filter(|parameter| parameter["in"] == location);
            located.map(|parameter| parameter["name"].as_str().unwrap()).collect()
        };
        let mut in_braces: Vec<&str> = path.split(['{', '}']).skip(1).step_by(2).collect();
        in_braces.sort_unstable();
        assert_eq!(names("path"), in_braces, "{id}");
        assert_eq!(names("query").contains(&"limit"), id.starts_with("list"), "{id}");
    }
    for operation in operations {
        let responses = operation["responses"].as_object().unwrap();
        for status in ["200", "400", "401", "429", "503"] {
            assert!(responses.contains_key(status), "{operation} has no {status}");
        }
    }
}

/// Requests reject unknown fields. Responses may gain fields.
#[test]
fn only_requests_reject_unknown_fields() {
    let document = Value::from(document());
    for (name, schema) in document["components"]["schemas"].as_object().unwrap() {
        let is_request = [
            "NewAudit",
            "NewBackup",
            "NewRestore",
            "NewMigration",
            "NewTenant",
            "NewAccount",
            "NewKey",
            "NewRole",
            "NewDomain",
            "NewKmsKey",
            "SetEncryption",
            "RewrapMasterKeys",
            "NewIdentityImport",
            "NewRemote",
            "KafkaTopic",
            "RemoteGrant",
            "RewindBucket",
            "VerifyReplica",
            "LockReplicas",
            "ScheduleVerification",
            "RetryReplication",
            "EventSelection",
            "SetStorageClass",
            "NewImport",
            "CancelImport",
            "AcceptFinding",
            "LeftOutBucket",
            "RemoteChange",
            "SetBucketConfig",
            "PublicPrefixes",
            "PublicAccessBlock",
            "KeyScope",
            "Credentials",
            "Grant",
            "ReplaceZone",
            "ReplaceMissing",
            "GiveUpVolumes",
            "DrainServer",
            "ReviewedCatalog",
            "RestoredCatalog",
            "PreviewLifecycle",
            "TraceQuery",
            "NewBucket",
            "NewJobRate",
            "AppliedField",
            "DeclaredUsers",
            "AccessKeyIds",
            "PlannedSettings",
            "AdoptTenant",
            "TenantQuota",
            "RateLimit",
            "SizeQuota",
            "NarrowKey",
            "ExpireKey",
            "ExpireNow",
            "PurgeKeptVersions",
            "UndoPeriod",
            "RotateKey",
            "DefaultRetention",
            "ObjectLock",
            "RestoreBucket",
            "Quota",
            "SetVersioning",
            "AcceptLosses",
            "EntityChange",
            "KeyState",
            "NewTenantState",
            "NewTermination",
            "RetentionLimit",
            "PromoteServer",
            "BackupRemote",
            "MasterKeyExport",
        ]
        .contains(&name.as_str());
        assert_eq!(schema["additionalProperties"] == Value::Bool(false), is_request, "{name}");
    }
}
