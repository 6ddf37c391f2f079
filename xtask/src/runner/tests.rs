use std::time::Duration;

use super::{Mode, Outcome, Row, failed_prerequisite, missing_tool, outcome_of, report, select, tool_row};
use crate::provision::{self, Unavailable};
use crate::steps::{self, Counts, Load, Step, When};

const fn step(name: &'static str, when: When, after: &'static [&'static str]) -> Step {
    Step { name, when, needs: &[&provision::CARGO_DENY], after, ..steps::SUITE }
}

const STEPS: &[Step] = &[
    step("first", When::Default, &[]),
    step("build", When::Long, &[]),
    step("drill", When::Long, &["build"]),
    step("large", When::Long, &["drill"]),
];
const LOOSE: Mode = Mode { when: When::Default, strict: false, fuzz_seconds: 1, is_built: false };
const STRICT: Mode = Mode { strict: true, ..LOOSE };

fn selected(steps: &'static [Step], when: When, only: &[&str]) -> Vec<&'static str> {
    let only: Vec<String> = only.iter().map(|name| (*name).to_owned()).collect();
    select(steps, when, &only).unwrap().iter().map(|step| step.name).collect()
}

fn row(name: &str, outcome: Outcome) -> Row {
    Row { name: name.to_owned(), outcome, took: Duration::ZERO, is_benchmark: false }
}

#[test]
fn selection_adds_prerequisites_in_table_order() {
    assert_eq!(selected(STEPS, When::Default, &[]), ["first"]);
    assert_eq!(selected(STEPS, When::Long, &[]), ["first", "build", "drill", "large"]);
    assert_eq!(selected(STEPS, When::Default, &["drill", "first"]), ["first", "build", "drill"]);
    assert!(select(STEPS, When::Default, &["nothing".to_owned()]).is_err());
}

#[test]
fn the_quick_run_is_the_inner_loop_and_needs_no_external_tool() {
    assert_eq!(selected(steps::STEPS, When::Quick, &[]), ["format", "style", "build", "unit", "smoke"]);
    assert!(select(steps::STEPS, When::Quick, &[]).unwrap().iter().all(|step| step.needs.is_empty()));
}

#[test]
fn a_missing_tool_skips_a_suite_and_fails_it_in_ci() {
    let rows = [row(&tool_row(&provision::CARGO_DENY), Outcome::Skipped("no network".to_owned()))];
    let reason = "cargo-deny is unavailable: no network".to_owned();
    let found_by_the_suite = || Err(anyhow::anyhow!("no network").context(Unavailable("cargo-deny")));
    for (mode, expected) in [(LOOSE, Outcome::Skipped(reason.clone())), (STRICT, Outcome::failed(reason))] {
        assert_eq!(outcome_of(mode, found_by_the_suite()), expected);
        assert_eq!(missing_tool(&STEPS[0], mode, &rows), Some(expected));
    }
    assert_eq!(outcome_of(LOOSE, Err(anyhow::anyhow!("it broke"))), Outcome::failed("it broke".to_owned()));
}

#[test]
fn a_step_does_not_run_after_a_failed_prerequisite() {
    assert_eq!(failed_prerequisite(&STEPS[2], &[row("build", Outcome::Passed(Counts::ONE_PASSED))]), None);
    let rows = [row("build", Outcome::failed("it broke".to_owned()))];
    assert_eq!(failed_prerequisite(&STEPS[2], &rows), Some(Outcome::failed("not run, because build failed".to_owned())));
}

#[test]
fn the_report_sums_the_tests_of_all_steps() {
    let rows = [
        row("+ tool", Outcome::Passed(Counts::default())),
        row("one", Outcome::Passed(Counts { passed: 4, failed: 0 })),
        row("two", Outcome::Failed(Counts { passed: 2, failed: 3 }, String::new())),
        row("three", Outcome::Skipped(String::new())),
    ];
    assert_eq!(report(&rows, Duration::ZERO, |_| String::new()), Counts { passed: 6, failed: 3 });
}

#[test]
fn a_benchmark_adds_no_passed_test_but_can_fail_the_run() {
    let benchmark = |outcome| Row { is_benchmark: true, ..row("benchmark", outcome) };
    let rows = [
        row("suite", Outcome::Passed(Counts { passed: 4, failed: 0 })),
        benchmark(Outcome::Passed(Counts { passed: 6, failed: 0 })),
        benchmark(Outcome::Failed(Counts { passed: 2, failed: 1 }, String::new())),
    ];
    assert_eq!(report(&rows, Duration::ZERO, |_| String::new()), Counts { passed: 4, failed: 1 });
    for step in steps::STEPS {
        assert_eq!(step.is_benchmark, step.name.ends_with("-benchmark"), "{}", step.name);
    }
}

#[test]
fn prerequisites_and_tools_are_ready_before_a_step_starts() {
    for (index, step) in steps::STEPS.iter().enumerate() {
        for name in step.after {
            let runs_alone = |first: &Step| first.name == *name && matches!(first.load, Load::Static | Load::Exclusive);
            assert!(steps::STEPS[..index].iter().any(runs_alone), "{name} before {}", step.name);
        }
        assert!(step.load != Load::Static || step.needs.is_empty(), "{} does not wait for its tools", step.name);
    }
}
