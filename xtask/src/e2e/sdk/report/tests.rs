use super::{of_go, of_junit, of_tap};
use crate::results::{Outcome, Test};

fn timed(name: &str, outcome: Outcome, seconds: f64) -> Test {
    Test { seconds, ..Test::new(name, outcome) }
}

#[test]
fn the_report_of_go_has_tests_and_those_within() {
    let report = "=== RUN   TestA\n=== RUN   TestA/y\n    a_test.go:9: no TLS\n--- PASS: TestA (0.50s)\n    --- SKIP: TestA/y (0.00s)\n\
                  === RUN   TestB\n    b_test.go:3: wrong\n--- FAIL: TestB (0.25s)\nFAIL\n";
    let expected = [
        timed("TestA", Outcome::Passed, 0.5),
        timed("TestA/y", Outcome::Skipped("no TLS".to_owned()), 0.0),
        timed("TestB", Outcome::Failed("wrong".to_owned()), 0.25),
    ];
    assert_eq!(of_go(report), expected);
}

#[test]
fn the_report_of_junit_has_tests_and_failed_containers() {
    let report = "JUnit Jupiter > A > x() :: STARTED\nJUnit Jupiter > A > x() :: SUCCESSFUL\nJUnit Jupiter > A > y() :: ABORTED\n\
                  \torg.opentest4j.TestAbortedException: Assumption failed: no TLS\nJUnit Jupiter > B :: FAILED\n\tno bucket\n";
    let expected = [
        Test::new("A > x()", Outcome::Passed),
        Test::new("A > y()", Outcome::Skipped("no TLS".to_owned())),
        Test::new("B", Outcome::Failed("no bucket".to_owned())),
    ];
    assert_eq!(of_junit(report), expected);
    assert_eq!(of_junit("Exception in thread main\n"), []);
}

#[test]
fn the_report_in_tap_has_tests_and_not_their_suites() {
    let report = "    ok 1 - a\n      ---\n      duration_ms: 500\n      ...\n    ok 2 - b # SKIP no TLS\n      ...\n\
                  ok 1 - all\n  ---\n  type: 'suite'\n  ...\nnot ok 2 - c\n  ---\n  error: 'wrong'\n  ...\n# pass 1\n";
    let expected = [
        timed("a", Outcome::Passed, 0.5),
        Test::new("b", Outcome::Skipped("no TLS".to_owned())),
        Test::new("c", Outcome::Failed("'wrong'".to_owned())),
    ];
    assert_eq!(of_tap(report), expected);
}
