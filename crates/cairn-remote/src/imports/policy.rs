//! Translates a bucket policy. What has no exact translation allows less, and never more (I8).

use cairn_policy::Policy;
use cairn_policy::foreign::from_minio_bucket_policy;
use cairn_store::api::{Bucket, BucketConfigChange};
use cairn_types::codec::Record as _;
use cairn_types::records::{ImportRecord, PolicyRecord};
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_128;

use super::source::Software;

/// The entry of [`ImportRecord::documents`] that says that the policy was read by the rules of its server.
pub const TRANSLATED: &str = "translated-policy";

/// Translates a policy that release 0.3.0 imported and that has not changed since, on the assumption that it came from MinIO.
/// Returns `None` for any other policy, or if the translation changes nothing. Returns an empty text if no statement remains.
pub fn suggested_policy(bucket: &Bucket) -> Option<String> {
    let import = bucket.config.get::<ImportRecord>().ok()??;
    let policy = bucket.config.get::<PolicyRecord>().ok()??;
    let imported = ("policy".to_owned(), xxh3_128(&policy.encode()).to_be_bytes());
    if !import.documents.contains(&imported) || import.documents.iter().any(|(name, _)| name == TRANSLATED) {
        return None;
    }
    let change = translate(&policy.text, &import.source_bucket, Software::Minio, false, &mut Vec::new());
    let suggested = change.and_then(|change| PolicyRecord::decode(&change.value?).ok()).map(|record| record.text);
    Some(suggested.unwrap_or_default()).filter(|text| *text != policy.text)
}

/// Returns the change that stores the policy, or `None` if no statement remains.
pub fn translate(
    text: &str,
    bucket: &str,
    software: Software,
    blocks_public: bool,
    notes: &mut Vec<String>,
) -> Option<BucketConfigChange> {
    let source: Value = serde_json::from_str(text).unwrap_or_default();
    let document = |statements: &[Value]| {
        json!({ "Version": source.get("Version").cloned().unwrap_or(json!("2008-10-17")), "Statement": statements }).to_string()
    };
    let parse = |statements: &[Value]| Policy::parse_bucket_policy(&document(statements), bucket);
    let statements = match source.get("Statement") {
        Some(Value::Array(statements)) => statements.clone(),
        Some(statement) => vec![statement.clone()],
        // A policy that cannot be read may deny anything. The code below treats this invalid statement as an unreadable Deny.
        None => vec![Value::Null],
    };
    let arn = format!("arn:aws:s3:::{bucket}");
    let deny_all = json!({ "Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": [arn, format!("{arn}/*")] });
    let mut kept = Vec::new();
    if software != Software::Conformant {
        let translated = read_as_minio(&statements, bucket, software, notes);
        if !translated.is_empty() {
            match parse(&translated) {
                Ok(policy) if policy.is_public() && blocks_public => {
                    notes.push("The policy's grants are left out: Block Public Access forbids them".to_owned());
                }
                Ok(_) => kept = translated,
                Err(error) => notes.push(format!("The policy's grants are left out: {error}")),
            }
        }
    }
    let is_read_as_aws = |statement: &Value| match software {
        Software::Conformant => true,
        Software::Minio => false,
        Software::Seaweedfs | Software::Unknown => statement["Effect"] != "Allow",
    };
    for (number, statement) in (1..).zip(&statements).filter(|(_, statement)| is_read_as_aws(statement)) {
        let problem = match parse(std::slice::from_ref(statement)) {
            Err(error) => error.to_string(),
            Ok(_) if !is_about_everyone(statement) => "it names accounts of the source".to_owned(),
            Ok(policy) if policy.is_public() && blocks_public => "Block Public Access forbids it".to_owned(),
            Ok(_) => {
                kept.push(statement.clone());
                continue;
            }
        };
        if statement["Effect"] == "Allow" {
            notes.push(format!("Statement {number} of the policy is left out: {problem}"));
            continue;
        }
        notes.push(format!("Statement {number} of the policy now denies more, so correct it: {problem}"));
        kept.push(broader_deny(statement, &deny_all, |candidate| parse(std::slice::from_ref(candidate)).is_ok()));
    }
    if kept.is_empty() {
        return None;
    }
    let text = if kept == statements { text.to_owned() } else { document(&kept) };
    let fallback = document(&[deny_all]);
    // The first of these that fits is stored.
    for text in [text, document(&kept), fallback.clone()] {
        let Ok(policy) = Policy::parse_bucket_policy(&text, bucket) else { continue };
        if text == fallback && kept.len() > 1 {
            notes.push("The policy is too large, and now denies everything, so correct it".to_owned());
        }
        return Some(policy.bucket_change(&text));
    }
    None
}

/// Rewrites the statements so that they allow nothing that MinIO denies, and notes a change.
fn read_as_minio(statements: &[Value], bucket: &str, software: Software, notes: &mut Vec<String>) -> Vec<Value> {
    let is_minio = software == Software::Minio;
    let translated = from_minio_bucket_policy(statements, bucket, !is_minio, notes);
    if translated == statements {
        return translated;
    }
    if is_minio {
        notes.push("The policy is rewritten to apply only to anonymous clients, as it does on MinIO".to_owned());
    } else {
        let readings = "a Deny applies to every client as on AWS, and to versions as on MinIO";
        notes.push(format!("Cairn does not know how the source reads its policy, and takes the narrower reading: {readings}"));
    }
    translated
}

/// Replaces a Deny that has no translation. It starts from `deny_all`, and takes each field of the statement that is valid here.
fn broader_deny(statement: &Value, deny_all: &Value, is_valid: impl Fn(&Value) -> bool) -> Value {
    let mut broader = deny_all.clone();
    for (field, opposite) in [("Action", "NotAction"), ("Resource", "NotResource"), ("Condition", "Condition")] {
        let mut candidate = broader.clone();
        if let Some(name) = [field, opposite].into_iter().find(|name| statement.get(name).is_some())
            && let Some(fields) = candidate.as_object_mut()
        {
            fields.remove(field);
            fields.insert(name.to_owned(), statement[name].clone());
        }
        let depends_on_accounts = field == "Condition" && names_accounts(&candidate);
        if !depends_on_accounts && is_valid(&candidate) {
            broader = candidate;
        }
    }
    broader
}

/// Whether a statement means the same for the accounts of any service.
fn is_about_everyone(statement: &Value) -> bool {
    let principal = statement["Principal"].get("AWS").unwrap_or(&statement["Principal"]);
    (*principal == json!("*") || *principal == json!(["*"])) && !names_accounts(statement)
}

fn names_accounts(statement: &Value) -> bool {
    let text = statement.to_string().to_ascii_lowercase();
    ["aws:principal", "aws:userid", "aws:username", "aws:sourceaccount", "aws:sourcearn"].iter().any(|key| text.contains(key))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn translated(statements: &Value, blocks_public: bool) -> (Value, usize) {
        let text = json!({ "Version": "2012-10-17", "Statement": statements }).to_string();
        let mut notes = Vec::new();
        let stored = translate(&text, "data", Software::Conformant, blocks_public, &mut notes)
            .map(|change| PolicyRecord::decode(&change.value.unwrap()).unwrap());
        (
            stored.map_or(Value::Null, |stored| serde_json::from_str::<Value>(&stored.text).unwrap()["Statement"].take()),
            notes.len(),
        )
    }

    #[test]
    fn a_translated_policy_never_allows_more() {
        let statement = |effect: &str, principal: Value, action: &str| json!({ "Effect": effect, "Principal": principal, "Action": action, "Resource": "arn:aws:s3:::data/a/*" });
        let public = statement("Allow", json!({ "AWS": ["*"] }), "s3:GetObject");
        let user = json!({ "AWS": "arn:aws:iam::111122223333:root" });
        assert_eq!(translated(&json!([public]), false), (json!([public]), 0));
        assert_eq!(translated(&json!([public]), true), (Value::Null, 1));
        assert_eq!(translated(&json!([public, statement("Allow", user.clone(), "s3:PutObject")]), false), (json!([public]), 1));
        let everyone = statement("Deny", json!("*"), "s3:DeleteObject");
        assert_eq!(translated(&json!([statement("Deny", user, "s3:DeleteObject")]), false), (json!([everyone]), 1));
        let anything = statement("Deny", json!("*"), "s3:*");
        assert_eq!(translated(&json!([statement("Deny", json!("*"), "s3:Unheard")]), false), (json!([anything]), 1));
    }

    /// I8.
    #[test]
    fn an_unknown_server_gets_the_denials_of_both_readings() {
        let statement = |effect: &str, action: &str| json!({ "Effect": effect, "Principal": "*", "Action": action, "Resource": "arn:aws:s3:::data/*" });
        let deny = statement("Deny", "s3:GetObject");
        let text = json!({ "Statement": [statement("Allow", "s3:Get*"), deny] }).to_string();
        let mut notes = Vec::new();
        let change = translate(&text, "data", Software::Unknown, false, &mut notes).unwrap();
        let stored: Value = serde_json::from_str(&PolicyRecord::decode(&change.value.unwrap()).unwrap().text).unwrap();
        let denials: Vec<_> = stored["Statement"].as_array().unwrap().iter().filter(|found| found["Effect"] == "Deny").collect();
        assert_eq!(denials[0]["Action"], json!(["s3:GetObject", "s3:GetObjectVersion"]));
        assert_eq!(*denials[1], deny);
        assert!(notes.iter().any(|note| note.contains("narrower reading")), "{notes:?}");
        // The condition on anonymous clients must not hide a public grant.
        assert!(translate(&text, "data", Software::Minio, true, &mut notes).is_none());
    }
}
