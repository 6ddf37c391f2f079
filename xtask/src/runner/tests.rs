use std::collections::BTreeSet;
use std::time::Duration;

use super::report::{Row, RunReport};
use super::schedule::Machine;
use super::{MissingTools, Options, judged, obstacle, selection, step_process};
use crate::provision::{self, Recipe};
use crate::results::{Counts, Outcome, Test};
use crate::steps::{self, Load, SUITE, Step, Tier};
use crate::{clock, workspace};

const BUILD: &Step = &Step { name: "build", tier: Tier::Quick, load: Load::Static, ..SUITE };
const WAITS: &Step = &Step { name: "waits", seconds: 400, cpu_seconds: 40, needs: &[&provision::ETCD], ..SUITE };
const COMPUTES: &Step = &Step { name: "computes", seconds: 80, cpu_seconds: 140, ..SUITE };
const SIMULATES: &Step = &Step { name: "simulates", load: Load::Background, seconds: 40, cpu_seconds: 80, ..SUITE };
const EXTENDED: Step = Step { tier: Tier::Extended, load: Load::Exclusive, cpu_seconds: 0, ..SUITE };
const CHART: &Step = &Step { name: "chart", paths: &["charts/"], seconds: 400, needs: &[&provision::HELM], ..EXTENDED };
const PODS: &Step = &Step { name: "pods", paths: &["charts/"], seconds: 800, ..EXTENDED };
const MANUAL: &Step = &Step { name: "manual", paths: &["docs/", "README.md"], seconds: 40, ..EXTENDED };
const BENCHMARK: &Step = &Step { name: "benchmark", tier: Tier::Release, is_benchmark: true, paths: &["docs/"], ..SUITE };
const STEPS: &[&Step] = &[BUILD, WAITS, MANUAL, PODS, CHART, BENCHMARK];
const MACHINE: Machine = Machine { cores: 2, is_serial: false };

fn names(steps: &[&Step]) -> Vec<&'static str> {
    steps.iter().map(|step| step.name).collect()
}

fn row(step: &'static Step, outcomes: &[Outcome]) -> Row {
    let tests = outcomes.iter().enumerate().map(|(index, outcome)| Test::new(format!("test{index}"), outcome.clone())).collect();
    Row { step, tests, elapsed: Duration::from_secs(3), cpu: Duration::from_secs(2) }
}

fn report(rows: Vec<Row>) -> RunReport {
    RunReport { rows, left_out: Vec::new(), started: clock::now(), built: None }
}

fn failed(reason: &str) -> Outcome {
    Outcome::Failed(reason.to_owned())
}

fn skipped(reason: &str) -> Outcome {
    Outcome::Skipped(reason.to_owned())
}

#[test]
fn tiers_and_names_select_suites_and_long_does_not() {
    let selected = |options| selection::by_name_or_tier(STEPS, &options).map(|steps| names(&steps));
    assert_eq!(selected(Options::default()).unwrap(), ["build", "waits"]);
    assert_eq!(selected(Options { long: true, ..Options::default() }).unwrap(), ["build", "waits"]);
    assert_eq!(selected(Options { list: true, minutes: Some(5), ..Options::default() }).unwrap(), ["build", "waits"]);
    assert_eq!(selected(Options { quick: true, ..Options::default() }).unwrap(), ["build"]);
    let tier = vec![Tier::Default, Tier::Release];
    assert_eq!(selected(Options { tier, ..Options::default() }).unwrap(), ["build", "waits", "benchmark"]);
    assert_eq!(selected(Options { only: vec!["pods".to_owned()], ..Options::default() }).unwrap(), ["pods"]);
    assert!(selected(Options { only: vec!["pod".to_owned()], ..Options::default() }).is_err());
}

#[test]
fn the_latest_change_selects_its_extended_suites_first() {
    let selected =
        |paths: &[&str]| names(&selection::by_paths(STEPS, &paths.iter().map(|&path| path.into()).collect::<Vec<_>>()));
    assert_eq!(selected(&["charts/a", "src/b", "docs/c"]), ["chart", "pods", "manual"]);
    assert_eq!(selected(&["README.md", "charts/a"]), ["manual", "chart", "pods"]);
    assert!(selected(&["src/docs/a"]).is_empty());
}

#[test]
fn each_extended_suite_that_fits_gets_a_turn_before_the_changed_ones() {
    let in_turn = |turn, seconds_max| names(&selection::with_turn(STEPS, turn, |step| step.seconds <= seconds_max, vec![MANUAL]));
    assert_eq!([30, 31, 32].map(|turn| in_turn(turn, 800)), [vec!["manual"], vec!["pods", "manual"], vec!["chart", "manual"]]);
    assert_eq!([30, 31].map(|turn| in_turn(turn, 400)), [vec!["manual"], vec!["chart", "manual"]]);
    assert_eq!(in_turn(31, 0), ["manual"]);
}

#[test]
fn a_budget_leaves_out_what_does_not_fit_with_its_tools() {
    let within = |install| selection::within(Duration::from_secs(600), &[CHART, PODS, MANUAL], MACHINE, |_| install);
    assert_eq!([names(&within(0).steps), names(&within(0).left_out)], [vec!["chart", "manual"], vec!["pods"]]);
    assert_eq!(names(&within(200).steps), ["manual"]);
}

#[test]
fn suites_overlap_while_their_cpu_time_fits_the_cores() {
    assert!(MACHINE.admits(COMPUTES, &[WAITS, SIMULATES]) && MACHINE.admits(SIMULATES, &[COMPUTES, WAITS]));
    assert!(!MACHINE.admits(COMPUTES, &[COMPUTES]) && Machine { cores: 4, ..MACHINE }.admits(COMPUTES, &[COMPUTES]));
    assert!(MACHINE.admits(CHART, &[]) && !MACHINE.admits(CHART, &[SIMULATES]) && !MACHINE.admits(SIMULATES, &[CHART]));
    assert!(!Machine { is_serial: true, ..MACHINE }.admits(WAITS, &[WAITS]));
    assert_eq!(MACHINE.estimate(&[COMPUTES, COMPUTES, WAITS, MANUAL]), Duration::from_secs(550));
}

#[test]
fn a_missing_tool_skips_a_suite_and_a_failed_build_fails_it() {
    let missing = MissingTools::from([("etcd", "no network".to_owned())]);
    assert_eq!(obstacle(WAITS, &missing, &[]), Some(skipped("etcd is unavailable: no network")));
    assert_eq!(obstacle(COMPUTES, &missing, &[row(BUILD, &[Outcome::Passed])]), None);
    assert_eq!(obstacle(COMPUTES, &missing, &[row(BUILD, &[failed("")])]), Some(failed("not run, because the build failed")));
}

#[test]
fn a_suite_without_tests_fails_and_so_does_an_unexpected_skip_in_ci() {
    let counts = |outcomes: &[Outcome], is_ci| Counts::of(&judged(row(WAITS, outcomes), is_ci).tests).to_string();
    assert_eq!(counts(&[], false), "0 passed, 1 failed, 0 skipped");
    assert_eq!(counts(&[skipped("not applicable: TLS")], false), "0 passed, 1 failed, 1 skipped");
    assert_eq!(counts(&[skipped("needs root")], false), "0 passed, 0 failed, 1 skipped");
    assert_eq!(
        counts(&[Outcome::Passed, skipped("needs root"), skipped("not applicable: TLS")], true),
        "1 passed, 1 failed, 1 skipped"
    );
}

#[test]
fn the_report_has_the_times_the_slowest_tests_and_every_skip() {
    let mut slow = row(WAITS, &[Outcome::Passed, skipped("needs root"), failed("two\n lines"), Outcome::Passed]);
    (slow.tests[0].seconds, slow.tests[3].seconds) = (1.0, 2.5);
    let report =
        RunReport { left_out: vec![PODS, CHART], ..report(vec![slow, row(BENCHMARK, &[Outcome::Passed, failed("wrong")])]) };
    let text = report.text().split(' ').filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ");
    assert!(text.contains("\nwaits 3.0 s 2.0 s 2 1 1\n") && text.contains("\nbenchmark 3.0 s 2.0 s 1 1 0\n"), "{text}");
    let end = "slowest tests\n 2.5 s waits: test3\n 1.0 s waits: test0\n\nSKIPPED waits: test1: needs root\n\
               FAILED waits: test2: two | lines\nFAILED benchmark: test1: wrong\n\
               NOT RUN for lack of time; to run them: cargo xtask test --only pods,chart\n2 passed, 2 failed, 1 skipped";
    assert!(text.ends_with(end), "{text}");
}

#[test]
fn the_last_lines_show_every_failed_step_that_ran() {
    let mut rows = vec![row(BUILD, &[failed("first")]), row(WAITS, &vec![failed("second"); 100])];
    rows.extend((0..40).map(|_| Row::not_run(CHART, failed("not run"))));
    let end: String = report(rows).text().lines().rev().take(25).collect();
    assert!(end.contains("first") && end.contains("second (the log has 89 more)"), "{end}");
}

#[test]
fn the_cpu_time_of_children_is_read_after_any_program_name() {
    assert_eq!(step_process::ticks_of_children("7 (a) b) S 1 7 7 0 -1 4 9 9 0 0 100 200 30 4 20 0 1"), Some(34));
}

#[test]
fn the_table_of_steps_is_consistent() {
    let workspace = workspace::Workspace::find().unwrap();
    let mut names = BTreeSet::new();
    for step @ Step { name, .. } in steps::all() {
        assert!(names.insert(name), "{name} is listed twice");
        assert_eq!(step.is_benchmark, name.ends_with("-benchmark"), "{name}");
        assert_eq!(step.tier == Tier::Extended, !step.paths.is_empty(), "exactly the extended suites have paths: {name}");
        assert!(step.tier == Tier::Release || step.seconds <= 20 * 60, "{name} is too long for its tier");
        assert!(step.needs.is_empty() || (step.tier != Tier::Quick && step.load != Load::Static), "{name} can have no tool");
        for path in step.paths {
            let (directory, start) = path.rsplit_once('/').unwrap_or(("", path));
            let mut entries = std::fs::read_dir(workspace.root().join(directory)).into_iter().flatten().flatten();
            assert!(
                entries.any(|entry| entry.file_name().to_string_lossy().starts_with(start)),
                "{name}: {path} matches no file"
            );
        }
    }
}

#[test]
fn the_quick_run_is_the_inner_loop() {
    let quick = selection::by_name_or_tier(&steps::all().collect::<Vec<_>>(), &Options { quick: true, ..Options::default() });
    assert_eq!(names(&quick.unwrap()), ["format", "style", "build", "unit", "smoke"]);
}

#[test]
fn a_default_suite_needs_debian_only_if_it_needs_root() {
    for step in steps::all().filter(|step| step.tier <= Tier::Default) {
        let has = |is_kind: fn(&Recipe) -> bool| step.needs.iter().any(|tool| is_kind(&tool.recipe));
        let needs_debian =
            has(|recipe| matches!(recipe, Recipe::Debian { .. } | Recipe::DebianFiles { .. } | Recipe::Maven { .. }));
        assert!(!needs_debian || has(|recipe| matches!(recipe, Recipe::Namespaces { .. })), "{}", step.name);
    }
}
