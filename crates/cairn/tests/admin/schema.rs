//! A small validator for the subset of JSON Schema that the OpenAPI document uses. It fails on any other keyword.
//!
//! It is stricter than JSON Schema in one way: a field that the schema does not list is an error, so responses cannot have
//! undocumented fields.

use std::collections::BTreeSet;

use serde_json::Value;

/// Validates a value.
pub fn check(document: &Value, schema: &Value, value: &Value) -> Result<(), String> {
    let mut declared = BTreeSet::new();
    check_value(document, schema, value, &mut declared)?;
    let undeclared = value.as_object().into_iter().flatten().map(|(name, _)| name).find(|name| !declared.contains(*name));
    match undeclared {
        // A schema without properties accepts any object.
        Some(name) if !declared.is_empty() => Err(format!("the field {name:?} is not in the schema")),
        _ => Ok(()),
    }
}

/// Validates a value, and adds the schema's properties to `declared`.
fn check_value(document: &Value, schema: &Value, value: &Value, declared: &mut BTreeSet<String>) -> Result<(), String> {
    for (keyword, operand) in schema.as_object().ok_or("there is no schema")? {
        match keyword.as_str() {
            "description" | "format" | "default" | "additionalProperties" => {}
            "$ref" => {
                let target = operand.as_str().and_then(|reference| document.pointer(reference.strip_prefix('#')?));
                check_value(document, target.ok_or("a reference does not resolve")?, value, declared)?;
            }
            "type" => {
                let is = |name: &Value| match name.as_str() {
                    Some("object") => value.is_object(),
                    Some("array") => value.is_array(),
                    Some("string") => value.is_string(),
                    Some("boolean") => value.is_boolean(),
                    Some("integer") => value.is_u64() || value.is_i64(),
                    Some("null") => value.is_null(),
                    _ => false,
                };
                if !(is(operand) || operand.as_array().is_some_and(|names| names.iter().any(is))) {
                    return Err(format!("{value} is not of the type {operand}"));
                }
            }
            "const" if operand == value => {}
            "const" => return Err(format!("{value} is not {operand}")),
            "enum" if operand.as_array().is_some_and(|values| values.contains(value)) => {}
            "enum" => return Err(format!("{value} is none of {operand}")),
            "minimum" if value.as_i64().zip(operand.as_i64()).is_none_or(|(value, least)| value >= least) => {}
            "minimum" => return Err(format!("{value} is less than {operand}")),
            "maximum" if value.as_i64().zip(operand.as_i64()).is_none_or(|(value, most)| value <= most) => {}
            "maximum" => return Err(format!("{value} is more than {operand}")),
            "required" => {
                let missing = operand.as_array().into_iter().flatten().find(|name| value.get(name.as_str().unwrap()).is_none());
                if let Some(name) = missing {
                    return Err(format!("the field {name} is missing"));
                }
            }
            "properties" => {
                for (name, schema) in operand.as_object().into_iter().flatten() {
                    declared.insert(name.clone());
                    if let Some(field) = value.get(name) {
                        check(document, schema, field).map_err(|error| format!("{name}: {error}"))?;
                    }
                }
            }
            "items" => {
                for item in value.as_array().into_iter().flatten() {
                    check(document, operand, item)?;
                }
            }
            "oneOf" | "anyOf" => {
                let mut fitting = Vec::new();
                for branch in operand.as_array().into_iter().flatten() {
                    let mut declared = BTreeSet::new();
                    if check_value(document, branch, value, &mut declared).is_ok() {
                        fitting.push(declared);
                    }
                }
                if fitting.is_empty() || keyword == "oneOf" && fitting.len() > 1 {
                    return Err(format!("{value} fits {} of the schemas of {keyword}", fitting.len()));
                }
                declared.extend(fitting.into_iter().flatten());
            }
            other => return Err(format!("the keyword {other:?} is not supported")),
        }
    }
    Ok(())
}

#[test]
fn the_validator_rejects_mismatches() {
    let document = serde_json::json!({ "s": { "type": "object", "properties": { "a": { "type": ["integer", "null"], "minimum": 0 } }, "required": ["a"],
        "oneOf": [{ "properties": { "k": { "const": "x" } } }, { "properties": { "k": { "const": "y" }, "n": { "type": "string" } }, "required": ["n"] }] } });
    let schema = serde_json::json!({ "$ref": "#/s" });
    let is_right = |value: Value| check(&document, &schema, &value).is_ok();
    assert!(is_right(serde_json::json!({ "a": 1, "k": "x" })) && is_right(serde_json::json!({ "a": null, "k": "y", "n": "" })));
    for wrong in ["1", "{}", r#"{"a":-1,"k":"x"}"#, r#"{"a":1,"k":"z"}"#, r#"{"a":1,"k":"y"}"#, r#"{"a":1,"k":"x","b":1}"#] {
        assert!(!is_right(serde_json::from_str(wrong).unwrap()), "{wrong}");
    }
    assert!(check(&document, &serde_json::json!({ "pattern": "a" }), &Value::Null).is_err());
}
