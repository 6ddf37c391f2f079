//! Checks that crates depend only on crates in lower layers.

use serde_json::Value;

/// The layers from the bottom up. Crates in the same layer must not depend on each other.
const LAYERS: &[&[&str]] = &[
    &["cairn-erasure", "cairn-mutation"],
    &["cairn-types", "cairn-metrics", "cairn-digest", "cairn-config", "cairn-http", "cairn-s3-wire"],
    &["cairn-jobs", "cairn-admin-api"],
    &["cairn-disk", "cairn-admin-client", "cairn-policy"],
    &["cairn-zone", "cairn-catalog", "cairn-operator"],
    &["cairn-replica"],
    &["cairn-store"],
    &["cairn-s3", "cairn-engines", "cairn-maintenance"],
    &["cairn-remote"],
    &["cairn-admin-server"],
    &["cairn-console", "cairn-promotion"],
    &["cairn"],
];
/// Only tests and this tool may depend on these crates. The test kit may depend on every crate except the binary.
const FOR_TESTS: [&str; 3] = ["cairn-seeds", "cairn-testkit", "cairn-fuzz"];
/// Fuzzes the parsers of all crates, including the binary, and may use the test kit.
const FUZZ: &str = "cairn-fuzz";
/// The benchmark's load generator. It is independent of all other crates.
const LOAD: &str = "cairn-load";
/// This tool, which tests the other crates through their public interfaces.
const XTASK: &str = "xtask";
/// The part of this tool that runs before the rest is compiled.
const PREREQUISITES: &str = "prerequisites";

fn layer(crate_name: &str) -> Option<usize> {
    LAYERS.iter().position(|layer| layer.contains(&crate_name))
}

/// Reports the dependencies in `cargo metadata --no-deps` that point sideways or upwards.
pub fn upward_dependencies(metadata: &Value) -> Vec<String> {
    let mut findings = Vec::new();
    for package in packages(metadata) {
        let name = text(package, "name");
        if !FOR_TESTS.contains(&name) && ![XTASK, PREREQUISITES, LOAD].contains(&name) && layer(name).is_none() {
            findings.push(format!("{name} has no layer; add it to xtask/src/style/layers.rs"));
            continue;
        }
        for dependency in array(package, "dependencies") {
            let on = text(dependency, "name");
            let of_tests = text(dependency, "kind") == "dev";
            let allowed = match (layer(name), layer(on)) {
                // A crate's integration tests depend on it to enable test-only features.
                _ if on == name => of_tests,
                _ if on == LOAD => false,
                _ if name == FUZZ => true,
                _ if FOR_TESTS.contains(&on) => of_tests || name == XTASK || on == "cairn-seeds" && FOR_TESTS.contains(&name),
                (Some(from), Some(to)) => to < from,
                (None, Some(to)) => name == XTASK || FOR_TESTS.contains(&name) && to + 1 < LAYERS.len(),
                // A third-party crate.
                (_, None) => true,
            };
            if !allowed {
                findings.push(format!("{name} must not depend on {on}{}", if of_tests { " even in its tests" } else { "" }));
            }
        }
    }
    findings
}

/// The names of the workspace's crates and the paths of their manifests.
pub fn manifests(metadata: &Value) -> Vec<(&str, &str)> {
    packages(metadata).map(|package| (text(package, "name"), text(package, "manifest_path"))).collect()
}

fn packages(metadata: &Value) -> impl Iterator<Item = &Value> {
    array(metadata, "packages")
}

fn array<'value>(value: &'value Value, name: &str) -> impl Iterator<Item = &'value Value> {
    value.get(name).and_then(Value::as_array).into_iter().flatten()
}

fn text<'value>(value: &'value Value, name: &str) -> &'value str {
    value.get(name).and_then(Value::as_str).unwrap_or_default()
}

#[cfg(test)]
mod tests;
