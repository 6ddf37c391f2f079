//! Finds the fields that have no value, although their absence would widen access or drop a protection.
//!
//! A template leaves a field blank if its variable is unset or misspelt.

use super::yaml::{Node, Step};

pub const MESSAGE: &str =
    "has no value, and its absence would widen access or drop a protection. Give it one, or remove the field";

/// The fields whose absence neither widens access nor deletes more data. Any other field, including a newly added one, is refused
/// if it has no value.
const HARMLESS: &str = "users serviceAccounts storagePool public notifications \
    cors cors.allowedHeaders cors.exposeHeaders cors.maxAgeSeconds website website.indexDocument website.errorDocument \
    lifecycle lifecycle.expireDays lifecycle.noncurrentExpireDays lifecycle.abortUploadDays lifecycle.transition \
    lifecycle.noncurrentTransition logging.prefix logging.partitionBy";

/// Returns the path of each field in a Bucket's spec that has no value and must be refused.
pub fn find(bucket: &Node) -> Vec<Vec<Step>> {
    let metadata = |field: &str| bucket.get("metadata").and_then(|metadata| metadata.get(field)).is_some_and(|id| !id.is_null());
    let is_from_cluster = metadata("uid") || metadata("resourceVersion");
    let mut search = Search { is_from_cluster, path: vec!["spec".into()], found: Vec::new() };
    if let Some(spec) = bucket.get("spec") {
        search.below(spec, "");
    }
    search.found
}

struct Search {
    /// Whether kubectl has printed the resource. Its `null` then says that the field is unset in the cluster.
    is_from_cluster: bool,
    path: Vec<Step>,
    found: Vec<Vec<Step>>,
}

impl Search {
    /// `parent` is the path as [`HARMLESS`] spells it, with a final dot.
    fn below(&mut self, node: &Node, parent: &str) {
        for (index, item) in node.items().iter().enumerate() {
            self.path.push(Step::Index(index));
            self.below(item, parent);
            self.path.pop();
        }
        for (name, value) in node.entries() {
            let field = format!("{parent}{name}");
            self.path.push(name.as_str().into());
            // An explicit `null` means "unset" in two cases. Charts write `quota: null` for a bucket without a quota. A resource
            // from a cluster can have a null in any field except `readonly`, for which an API server stores no null.
            let means_unset = !value.is_blank() && (field == "quota" || (self.is_from_cluster && name != "readonly"));
            if value.is_null() && !means_unset && !HARMLESS.split(' ').any(|harmless| harmless == field) {
                self.found.push(self.path.clone());
            }
            self.below(value, &format!("{field}."));
            self.path.pop();
        }
    }
}
