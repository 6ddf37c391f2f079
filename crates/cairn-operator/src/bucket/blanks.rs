//! Refuses the fields that have no value, although their absence would widen access or drop a protection (ADR 112).
//!
//! A template leaves a field blank if its variable is unset or misspelt. One list decides for files, the CRD and the operator.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    JSONSchemaProps, JSONSchemaPropsOrArray, JSONSchemaPropsOrBool, ValidationRule,
};
use serde_json::Value;

use super::path::{Step, path_text};
use super::{BucketSpec, DeletionPolicy};
use crate::operator::Failure;

pub const MESSAGE: &str =
    "has no value, and its absence would widen access or drop a protection. Give it one, or remove the field";

/// The start of the CEL rule that refuses a null. CEL treats a null field as absent, but the object's size counts it.
pub const RULE_START: &str = "size(dyn(self)) == ";

/// The annotation in which `kubectl apply` keeps the resource as it was written. It sends the resource itself without nulls.
pub const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// The fields whose absence neither widens access nor deletes more data, and `quota`, because charts write `quota: null` for a
/// bucket without one. Any other field, including a newly added one, is refused if it has no value.
const HARMLESS: &str = "users serviceAccounts storagePool public publicRead notifications quota ui schedulingClass \
    cors cors.allowedHeaders cors.exposeHeaders cors.maxAgeSeconds website website.indexDocument website.errorDocument \
    lifecycle lifecycle.expireDays lifecycle.noncurrentExpireDays lifecycle.abortUploadDays lifecycle.transition \
    lifecycle.noncurrentTransition logging.prefix logging.partitionBy";

fn is_harmless(field: &str) -> bool {
    HARMLESS.split(' ').any(|harmless| harmless == field)
}

/// Returns the path of each field in a spec that has no value and must be refused.
pub fn find(spec: &Value) -> Vec<Vec<Step>> {
    let mut search = Search { path: vec!["spec".into()], found: Vec::new() };
    search.below(spec, "");
    search.found
}

struct Search {
    path: Vec<Step>,
    found: Vec<Vec<Step>>,
}

impl Search {
    /// `parent` is the path as [`HARMLESS`] spells it, with a final dot.
    fn below(&mut self, value: &Value, parent: &str) {
        for (index, item) in value.as_array().into_iter().flatten().enumerate() {
            self.path.push(Step::Index(index));
            self.below(item, parent);
            self.path.pop();
        }
        for (name, value) in value.as_object().into_iter().flatten() {
            let field = format!("{parent}{name}");
            self.path.push(name.as_str().into());
            // An empty list of events would select the default ones.
            let has_no_events = field == "notifications.events" && value.as_array().is_some_and(Vec::is_empty);
            if has_no_events || (value.is_null() && !is_harmless(&field)) {
                self.found.push(self.path.clone());
            }
            self.below(value, &format!("{field}."));
            self.path.pop();
        }
    }
}

/// Makes the API server refuse the nulls that [`find`] does. `parent` is as for [`Search::below`].
pub fn refuse_in(schema: &mut JSONSchemaProps, parent: &str) {
    if let Some(JSONSchemaPropsOrArray::Schema(item)) = &mut schema.items {
        refuse_in(item, parent);
    }
    if let Some(JSONSchemaPropsOrBool::Schema(entry)) = &mut schema.additional_properties {
        refuse_in(entry, parent);
    }
    let Some(fields) = &mut schema.properties else { return };
    let mut refused = Vec::new();
    for (name, field) in fields.iter_mut() {
        let path = format!("{parent}{name}");
        // The API server drops the null of a required field, and then misses the field.
        if !is_harmless(&path) && !schema.required.iter().flatten().any(|required| required == name) {
            refused.push(name.clone());
        }
        refuse_in(field, &format!("{path}."));
    }
    if refused.is_empty() {
        return;
    }
    // The rule sees only the nulls of nullable fields, and cannot tell them apart.
    for (name, field) in fields.iter_mut() {
        field.nullable = refused.contains(name).then_some(true);
    }
    let present: Vec<_> = fields.keys().map(|name| format!("has(self.{name})")).collect();
    schema.x_kubernetes_validations.get_or_insert_default().push(ValidationRule {
        rule: format!("{RULE_START}size([{}].filter(found, found))", present.join(", ")),
        message: Some(format!("{} {MESSAGE}", refused.join(" or "))),
        ..ValidationRule::default()
    });
}

/// Removes the fields that are null, at every level.
pub fn without_nulls(value: Value) -> Value {
    match value {
        Value::Object(fields) => {
            let present = fields.into_iter().filter(|(_, value)| !value.is_null());
            Value::Object(present.map(|(name, value)| (name, without_nulls(value))).collect())
        }
        Value::Array(items) => items.into_iter().map(without_nulls).collect(),
        other => other,
    }
}

/// The blank fields of a resource that the API server has stored: under an earlier CRD, or because kubectl has dropped them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Blanks {
    first: Option<String>,
    /// Whether one of them has no safe reading, so that the operator must create and add nothing.
    pub allows_only_withdrawing: bool,
}

impl Blanks {
    pub fn failure(&self) -> Option<Failure> {
        Some(Failure::Stalled { reason: "BlankField", message: format!("{} {MESSAGE}", self.first.as_ref()?) })
    }
}

/// Parses a stored spec, without the users, service accounts and lifecycle rules that have a blank field.
pub fn read_spec(stored: Value, last_applied: Option<&str>) -> serde_json::Result<(BucketSpec, Blanks)> {
    let mut paths = find(&stored);
    if let Some(written) = last_applied.and_then(|text| serde_json::from_str::<Value>(text).ok()) {
        paths.extend(find(&written["spec"]).into_iter().filter(|path| is_still_blank(&stored, &path[1..])));
    }
    let mut spec: BucketSpec = serde_json::from_value::<Option<_>>(without_nulls(stored))?.unwrap_or_default();
    let accounts = spec.service_accounts.clone();
    let mut blanks = Blanks { first: paths.first().map(|path| path_text(path)), allows_only_withdrawing: false };
    for path in &paths {
        match &path[1..] {
            [Step::Key(field), Step::Key(user), ..] if field == "users" => spec.users.retain(|name, _| name != user),
            [Step::Key(field), Step::Index(index), ..] if field == "serviceAccounts" => {
                spec.service_accounts.retain(|account| accounts.get(*index) != Some(account));
            }
            [Step::Key(field), ..] if field == "lifecycle" => spec.lifecycle = None,
            [Step::Key(field)] if field == "defaultUser" => spec.default_user = Some(false),
            [Step::Key(field)] if field == "deletionPolicy" => spec.deletion_policy = Some(DeletionPolicy::Retain),
            _ => blanks.allows_only_withdrawing = true,
        }
    }
    Ok((spec, blanks))
}

/// False if another client has since given the field a value, or removed its parent.
fn is_still_blank(stored: &Value, path: &[Step]) -> bool {
    let Some((Step::Key(name), parents)) = path.split_last() else { return false };
    let parent = parents.iter().try_fold(stored, |value, step| match step {
        Step::Key(key) => value.get(key),
        Step::Index(index) => value.get(index),
    });
    // The API server fills in `readonly: false`.
    parent.is_some_and(|parent| parent[name].is_null() || (name == "readonly" && parent[name] == false))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_stored_blank_grants_and_deletes_nothing() {
        let stored = json!({
            "users": { "a": { "readonly": null }, "b": { "prefix": null }, "c": {} },
            "serviceAccounts": [{ "name": "a", "prefix": null }, { "name": "b", "readonly": null }, { "name": "c" }],
            "lifecycle": [{ "prefix": "", "noncurrentExpireDays": 1, "keepNoncurrentVersions": null }],
            "defaultUser": null,
            "deletionPolicy": null,
        });
        let (spec, blanks) = read_spec(stored, None).unwrap();
        let safe = json!({
            "users": { "c": { "readonly": false } },
            "serviceAccounts": [{ "name": "c", "readonly": false }],
            "defaultUser": false,
            "deletionPolicy": "Retain",
        });
        assert_eq!(json!(spec), safe);
        assert!(blanks.failure().is_some() && !blanks.allows_only_withdrawing);
        assert!(read_spec(json!({ "encryption": { "kmsKey": null } }), None).unwrap().1.allows_only_withdrawing);
        assert_eq!(read_spec(json!({ "quota": null, "cors": null }), None).unwrap().1, Blanks::default());
    }

    #[test]
    fn a_blank_that_kubectl_has_dropped_counts_until_the_field_has_a_value() {
        let written = json!({ "spec": { "users": { "a": { "readonly": null } } } }).to_string();
        let users = |readonly| read_spec(json!({ "users": { "a": { "readonly": readonly } } }), Some(&written)).unwrap().0.users;
        assert_eq!((users(false).len(), users(true).len()), (0, 1));
        assert_eq!(read_spec(Value::Null, Some(&written)).unwrap().1, Blanks::default());
    }
}
