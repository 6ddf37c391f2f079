//! Reads the JSON that other tools export.

use std::borrow::Cow;

use serde_json::Value;

use super::json::Json;

/// Where the AWS CLI (`get-bucket-policy`, and `get-policy-version` and `get-user-policy` of IAM) and mc (`admin policy info`,
/// `anonymous get-json`) put a policy, as JSON pointers.
const POINTERS: [&str; 5] = ["/Policy", "/PolicyVersion/Document", "/PolicyDocument", "/policyInfo/Policy", "/anonymous"];

/// Parses JSON, and rejects an object that has the same key twice.
pub fn parse_json(text: &str) -> serde_json::Result<Value> {
    // `Json` rejects duplicate keys, whereas `Value` would keep the last one.
    serde_json::from_str::<Json>(text)?;
    serde_json::from_str(text)
}

/// Returns the policy inside a tool's output. Any other text is returned unchanged, so that the policy parser reports its errors.
pub fn exported_policy(text: &str) -> Cow<'_, str> {
    let Ok(export) = parse_json(text.trim_start_matches('\u{feff}')) else { return text.into() };
    // A statement beside the policy must not be dropped, and one of two policies must not be chosen.
    let has_statement = export.as_object().is_some_and(|members| members.keys().any(|key| key.eq_ignore_ascii_case("Statement")));
    if has_statement {
        return text.into();
    }
    let policies: Vec<&Value> = POINTERS.iter().filter_map(|path| export.pointer(path)).collect();
    match policies.as_slice() {
        [Value::String(policy)] => policy.clone().into(),
        [policy @ Value::Object(_)] => policy.to_string().into(),
        _ => text.into(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_policy_is_taken_out_of_an_export() {
        let policy = json!({ "Statement": [{ "Effect": "Deny" }] });
        for export in [
            json!({ "Policy": policy.to_string() }),
            json!({ "Bucket": "photos", "Policy": policy.to_string() }),
            json!({ "PolicyVersion": { "Document": policy, "VersionId": "v2" } }),
            json!({ "UserName": "ann", "PolicyName": "own", "PolicyDocument": policy }),
            json!({ "PolicyName": "own", "Policy": policy }),
            json!({ "status": "success", "policy": "own", "policyInfo": { "Policy": policy } }),
            json!({ "operation": "get-json", "status": "success", "anonymous": policy }),
        ] {
            assert_eq!(exported_policy(&format!("\u{feff}{export:#}")), policy.to_string());
        }
    }

    #[test]
    fn an_ambiguous_export_is_left_to_the_policy_parser() {
        for text in [
            "{ \"Statement\": [] }",
            r#"{"Policy": "{}", "Statement": []}"#,
            r#"{"Policy": "{}", "PolicyDocument": {}}"#,
            r#"{"Policy": {"Statement": [], "Statement": []}}"#,
            r#"{"Policy": null}"#,
            "{",
        ] {
            assert_eq!(exported_policy(text), text);
        }
    }
}
