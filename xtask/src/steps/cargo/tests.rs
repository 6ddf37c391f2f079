use super::integration_tests;

#[test]
fn the_integration_suite_runs_each_test_program_that_has_no_suite_of_its_own() {
    let target = |kind: &str, name: &str| serde_json::json!({ "kind": [kind], "name": name });
    let metadata = serde_json::json!({ "packages": [
        { "targets": [target("lib", "cairn"), target("test", "suite"), target("test", "simulation")] },
        { "targets": [target("example", "fill"), target("test", "suite"), target("test", "new")] },
    ] });
    assert_eq!(Vec::from_iter(integration_tests(&metadata)), ["new", "suite"]);
}
