//! Validates a spec with the CRD's schema, as the Kubernetes API server does for the operator.

use std::collections::HashMap;

use cairn_config::suggest::{did_you_mean, nearest};
use regex::Regex;
use serde_json::{Map, Value};

use crate::bucket::path::Step;
use crate::bucket::{ApiGroup, blanks, definition};
use crate::quantity;

/// What is wrong with the value at a path.
#[derive(Debug, PartialEq, Eq)]
pub struct Fault {
    pub path: Vec<Step>,
    pub message: String,
}

/// The schema of `spec`.
pub struct Schema {
    spec: Value,
    patterns: HashMap<String, Regex>,
}

impl Schema {
    pub fn new() -> Self {
        let crd = serde_json::json!(definition(&ApiGroup::default()));
        let spec = crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"].clone();
        let patterns = parts(&spec).into_iter().filter_map(|part| part["pattern"].as_str());
        let patterns = patterns.filter_map(|pattern| Some((pattern.to_owned(), Regex::new(pattern).ok()?))).collect();
        Self { spec, patterns }
    }

    /// The names of the spec's fields.
    pub fn fields(&self) -> impl Iterator<Item = &str> {
        self.spec["properties"].as_object().into_iter().flat_map(Map::keys).map(String::as_str)
    }

    /// Removes the fields that are null, and returns all faults.
    pub fn check(&self, spec: &mut Value) -> Vec<Fault> {
        let mut walk = Walk { patterns: &self.patterns, path: vec!["spec".into()], faults: Vec::new() };
        walk.value(&self.spec, spec);
        walk.faults
    }
}

/// A schema and all schemas below it.
fn parts(schema: &Value) -> Vec<&Value> {
    let fields = schema["properties"].as_object().into_iter().flat_map(Map::values);
    let below = fields.chain(schema.get("items")).chain(schema.get("additionalProperties"));
    below.flat_map(parts).chain([schema]).collect()
}

fn strings(list: &Value) -> impl Iterator<Item = &str> + Clone {
    list.as_array().into_iter().flatten().filter_map(Value::as_str)
}

/// A CEL rule of the CRD.
struct CelRule<'a> {
    expression: &'a str,
    message: &'a str,
}

fn rules(schema: &Value) -> impl Iterator<Item = CelRule<'_>> {
    let all = schema["x-kubernetes-validations"].as_array().into_iter().flatten();
    all.filter_map(|rule| Some(CelRule { expression: rule["rule"].as_str()?, message: rule["message"].as_str()? }))
}

/// Evaluates a CEL rule of the CRD with equivalent Rust code. The start of the expression identifies the rule. Returns `None` for
/// an unknown rule, and a test checks that the CRD has none.
fn holds(expression: &str, value: &Value) -> Option<bool> {
    let has = |field| value.get(field).is_some();
    let text = value.as_str().unwrap_or_default();
    let is_suspended = value["versioning"] == false;
    let has_fixed_retention = value["locking"] == true && value["lockingDefaultRetention"] != false;
    let has_users = value["users"].as_object().is_some_and(|users| !users.is_empty());
    let actions = ["expireDays", "noncurrentExpireDays", "abortUploadDays", "transition", "noncurrentTransition"];
    let results = [
        ("!has(self.locking) || !self.locking || !has(self.versioning)", value["locking"] != true || !is_suspended),
        // These rules need the previous value. The comparison with the store refuses or shows such a change.
        ("(has(oldSelf.locking)", true),
        ("(!has(oldSelf.lockingDefaultRetention)", true),
        ("!has(self.retention) || !has(self.versioning)", !has("retention") || !is_suspended),
        ("!has(self.retention) || !has(self.locking)", !has("retention") || !has_fixed_retention),
        ("!has(self.replication) || !has(self.versioning)", !has("replication") || !is_suspended),
        ("!has(self.publicRead)", !has("publicRead") || !has("public")),
        ("!has(self.defaultUser)", value["defaultUser"] != false || has_users),
        // The nulls are removed by now, and the reader has reported them.
        (blanks::RULE_START, true),
        ("isQuantity(self)", quantity::parse(text).is_ok()),
        ("!self.startsWith('/')", !text.starts_with('/') && !text.contains('*')),
        ("has(self.expireDays)", actions.into_iter().any(has)),
        ("!has(self.keepNoncurrentVersions)", !has("keepNoncurrentVersions") || has("noncurrentExpireDays")),
    ];
    results.into_iter().find(|(start, _)| expression.starts_with(start)).map(|(_, holds)| holds)
}

/// The message for a key that is not one of `known`.
pub fn unknown_field<'a>(name: &str, known: impl Iterator<Item = &'a str> + Clone) -> String {
    match nearest(name, known.clone()) {
        Some(field) => format!("unknown field.{}", did_you_mean(Some(field))),
        None => format!("unknown field. The fields here are {}", known.collect::<Vec<_>>().join(", ")),
    }
}

/// The message for a key that belongs one level further down.
pub fn unindented(parent: &str) -> String {
    format!("belongs into {parent}. Indent it below {parent}:")
}

/// The message for a key that is probably not indented enough, because it belongs inside exactly one of its sibling fields.
fn misplaced(name: &str, schema: &Value) -> Option<String> {
    let mut parents = schema["properties"].as_object()?.iter().filter(|(_, field)| field["properties"].get(name).is_some());
    let (parent, _) = parents.next()?;
    parents.next().is_none().then(|| unindented(parent))
}

struct Walk<'a> {
    patterns: &'a HashMap<String, Regex>,
    path: Vec<Step>,
    faults: Vec<Fault>,
}

impl Walk<'_> {
    fn fault(&mut self, message: impl Into<String>) {
        self.faults.push(Fault { path: self.path.clone(), message: message.into() });
    }

    fn below(&mut self, step: Step, check: impl FnOnce(&mut Self)) {
        self.path.push(step);
        check(self);
        self.path.pop();
    }

    fn value(&mut self, schema: &Value, value: &mut Value) {
        let before = self.faults.len();
        // Helm prints a million as 1e+06, which the API server accepts too.
        if let Some(number) = value.as_f64().filter(|number| value.is_f64() && number.fract() == 0.0 && number.abs() < 1e15) {
            *value = Value::from(number as i64);
        }
        match (schema["type"].as_str().unwrap_or_default(), &mut *value) {
            ("object", Value::Object(fields)) => self.object(schema, fields),
            ("array", Value::Array(items)) => {
                self.length(schema, "Items", items.len(), "items");
                for (index, item) in items.iter_mut().enumerate() {
                    self.below(Step::Index(index), |walk| walk.value(&schema["items"], item));
                }
            }
            ("string", Value::String(text)) => self.text(schema, text),
            ("integer", Value::Number(number)) if number.is_i64() => self.range(schema, number.as_f64().unwrap_or_default()),
            ("boolean", Value::Bool(_)) => {}
            ("object", _) => self.fault("expected a map of fields, or {} for their defaults"),
            ("array", _) => self.fault("expected a list, such as [a, b]"),
            ("string", _) => self.fault("expected a string. Put quotes around a number, true, false, yes or no"),
            ("integer", _) => self.fault("expected a whole number, without quotes or a unit"),
            _ => self.fault("expected true or false, without quotes"),
        }
        // After a misspelt field, a rule would report a second fault with the same cause.
        if self.faults.len() == before {
            for rule in rules(schema).filter(|rule| holds(rule.expression, value) != Some(true)) {
                self.fault(rule.message);
            }
        }
    }

    fn object(&mut self, schema: &Value, fields: &mut Map<String, Value>) {
        let known = schema["properties"].as_object().into_iter().flat_map(Map::keys).map(String::as_str);
        fields.retain(|name, value| !value.is_null() || schema["properties"].get(name).is_none());
        self.length(schema, "Properties", fields.len(), "entries");
        for (name, value) in fields.iter_mut() {
            self.below(name.as_str().into(), |walk| {
                match schema["properties"].get(name).or(schema.get("additionalProperties")) {
                    Some(schema) => walk.value(schema, value),
                    None => walk.fault(misplaced(name, schema).unwrap_or_else(|| unknown_field(name, known.clone()))),
                }
            });
        }
        for name in strings(&schema["required"]).filter(|name| !fields.contains_key(*name)) {
            let hint = if name == "prefix" { ". Name one. Write prefix: \"\" only if the rule is for every object" } else { "" };
            self.fault(format!("the field {name} is required{hint}"));
        }
    }

    fn text(&mut self, schema: &Value, text: &str) {
        self.length(schema, "Length", text.chars().count(), "characters");
        let choices: Vec<_> = strings(&schema["enum"]).collect();
        if !choices.is_empty() && !choices.contains(&text) {
            self.fault(format!("expected one of {}", choices.join(", ")));
        }
        if let Some(pattern) = schema["pattern"].as_str()
            && !text.is_empty()
            && !self.patterns.get(pattern).is_some_and(|pattern| pattern.is_match(text))
        {
            self.fault(format!("has a character that is not allowed there; it must match {pattern}"));
        }
    }

    /// Checks the keywords `minSUFFIX` and `maxSUFFIX`.
    fn length(&mut self, schema: &Value, suffix: &str, length: usize, unit: &str) {
        let limit = |bound| schema[format!("{bound}{suffix}")].as_u64();
        if let Some(least) = limit("min").filter(|least| (length as u64) < *least) {
            self.fault(format!("has {length} {unit}, and needs at least {least}"));
        }
        if let Some(most) = limit("max").filter(|most| length as u64 > *most) {
            self.fault(format!("has {length} {unit}, and the limit is {most}"));
        }
    }

    fn range(&mut self, schema: &Value, number: f64) {
        if let Some(least) = schema["minimum"].as_f64().filter(|least| number < *least) {
            self.fault(format!("must be at least {least}"));
        }
        if let Some(most) = schema["maximum"].as_f64().filter(|most| number > *most) {
            self.fault(format!("must be at most {most}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A new keyword or rule in the CRD must not be enforced only on Kubernetes.
    #[test]
    fn every_keyword_and_rule_of_the_crd_is_evaluated() {
        let evaluated = "type properties additionalProperties items required enum pattern minimum maximum minLength maxLength \
            minItems maxItems maxProperties x-kubernetes-validations";
        // Only `serviceAccounts` is a list with keys, and a manifest cannot have it.
        let without_effect = "description default format nullable x-kubernetes-list-type x-kubernetes-list-map-keys";
        let schema = Schema::new();
        let parts = parts(&schema.spec);
        assert!(parts.len() > 60, "{}", parts.len());
        for part in parts {
            for keyword in part.as_object().unwrap().keys() {
                assert!(evaluated.split(' ').chain(without_effect.split(' ')).any(|known| known == keyword), "{keyword}");
            }
            assert!(part["pattern"].as_str().is_none_or(|pattern| schema.patterns.contains_key(pattern)), "{part}");
            assert_eq!(rules(part).count(), part["x-kubernetes-validations"].as_array().map_or(0, Vec::len));
            assert!(rules(part).all(|rule| holds(rule.expression, &Value::Null).is_some()), "{part}");
        }
    }
}
