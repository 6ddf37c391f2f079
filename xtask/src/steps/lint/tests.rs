use super::{GO_VET, LINTERS, Sources};

fn linters_of(path: &str, text: &str) -> Vec<&'static str> {
    let sources = Sources::of(&[(path, text)]);
    LINTERS.iter().chain([&GO_VET]).filter(|linter| linter.files(&sources) == [path]).map(|linter| linter.name).collect()
}

#[test]
fn a_new_file_gets_the_linters_of_its_language() {
    assert_eq!(linters_of("scripts/report.py", ""), ["ruff", "mypy"]);
    assert_eq!(linters_of("scripts/report", "#!/usr/bin/env python3\n"), ["ruff", "mypy"]);
    assert_eq!(linters_of("tests/client_tools/boto3/test_new.py", ""), ["ruff"]);
    assert_eq!(linters_of("console/main.js", ""), ["eslint"]);
    assert_eq!(linters_of("tests/client_tools/sdk/go/new_test.go", ""), ["go vet"]);
    assert_eq!(linters_of("install.sh", ""), ["shellcheck"]);
    assert_eq!(linters_of("packaging/postinst", "#!/bin/sh -e\n"), ["shellcheck"]);
    assert!(linters_of("src/lib.rs", "#![allow(unused)]\n").is_empty());
}

#[test]
fn exempt_files_are_not_linted() {
    assert!(linters_of("tests/client_tools/boto3/service.py", "").is_empty());
    assert!(linters_of(".ci/run", "#!/usr/bin/env bash\n").is_empty());
}
