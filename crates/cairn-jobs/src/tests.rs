//! Tests of the runner with a scripted job.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::*;

const ROUNDS: Counter = Counter("rounds");
const ITEMS: Counter = Counter("items");
const SECOND: Duration = Duration::from_secs(1);

/// What the job does in its rounds.
#[derive(Clone, Copy)]
enum Script {
    Idle,
    Fail,
    Hang,
    /// Panics in the second round of each instance.
    Panic,
    /// Stays in one round, and finishes one item per second.
    Work,
}

struct Scripted {
    context: Arc<Context>,
    script: Script,
    rounds: u64,
}

impl Job for Scripted {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            self.rounds += 1;
            self.context.add(ROUNDS, 1);
            match self.script {
                Script::Idle => {}
                Script::Fail => return Err("no catalog".into()),
                Script::Hang => std::future::pending().await,
                Script::Panic => assert!(self.rounds < 2, "round {}", self.rounds),
                Script::Work => {
                    while !self.context.should_stop() {
                        self.context.advance(ITEMS, 1);
                        self.context.throttle(1).await;
                    }
                }
            }
            Ok(false)
        })
    }
}

fn job(script: Script) -> Registration {
    Registration::new("test", 10 * SECOND, move |context| Scripted { context, script, rounds: 0 }).rate_limit(1, 0)
}

fn start(registration: Registration) -> (Runner, Arc<Context>) {
    let runner = Runner::default();
    runner.start(registration);
    let context = runner.contexts().remove(0);
    (runner, context)
}

#[tokio::test(start_paused = true)]
async fn a_job_that_panics_restarts_with_new_state_and_keeps_its_counters() {
    let (_runner, context) = start(job(Script::Panic));
    sleep(Duration::from_millis(10_500)).await;
    let status = context.status();
    assert_eq!((status.state, status.panics, status.last_error.unwrap().0.as_str()), (JobState::Failing, 1, "panicked: round 2"));
    sleep(SECOND).await;
    assert_eq!((context.status().state, context.status().panics, context.status().counts[ROUNDS]), (JobState::Idle, 1, 3));
}

#[tokio::test(start_paused = true)]
async fn failed_rounds_back_off_up_to_the_interval() {
    let (_runner, context) = start(job(Script::Fail));
    sleep(36 * SECOND).await;
    // The rounds start after 0, 0.5, 1.5, 3.5, 7.5, 15.5, 25.5 and 35.5 s.
    assert_eq!((context.status().state, context.status().errors, context.status().counts[ROUNDS]), (JobState::Failing, 8, 8));
}

#[tokio::test(start_paused = true)]
async fn only_a_job_with_work_and_no_progress_is_stalled() {
    for (script, seconds) in [(Script::Idle, 0), (Script::Work, 0), (Script::Fail, 95), (Script::Hang, 95)] {
        let (runner, context) = start(job(script));
        sleep(Duration::from_millis(95_500)).await;
        assert_eq!(context.status().stalled_for.as_secs(), seconds);
        runner.abort();
    }
}

#[tokio::test(start_paused = true)]
async fn a_pause_ends_the_round_and_applies_before_the_first_one() {
    let (runner, context) = start(job(Script::Work).pausable());
    let (other, required) = start(job(Script::Work));
    let set_paused = async |names: &[&str]| {
        for runner in [&runner, &other] {
            runner.set_paused(names.iter().map(ToString::to_string).collect());
        }
        sleep(Duration::from_millis(4_500)).await;
        (context.status().state, context.status().counts[ITEMS])
    };
    sleep(60 * SECOND).await;
    assert_eq!(context.status().counts[ROUNDS], 0, "the job may be paused");
    assert_eq!(set_paused(&["test"]).await, (JobState::Paused, 0));
    assert_eq!(set_paused(&["another"]).await, (JobState::Running, 5));
    assert_eq!(set_paused(&["test"]).await, (JobState::Paused, 5));
    assert_eq!((required.status().state, required.status().counts[ROUNDS]), (JobState::Running, 1));
}

#[tokio::test(start_paused = true)]
async fn shutdown_waits_only_for_a_round_that_cannot_be_cancelled() {
    for (registration, seconds) in
        [(job(Script::Idle), 0), (job(Script::Work), 0), (job(Script::Hang).cancellable(), 0), (job(Script::Hang), 5)]
    {
        let (runner, _) = start(registration);
        sleep(SECOND).await;
        let started = Instant::now();
        runner.stop(started + 5 * SECOND).await;
        assert_eq!(started.elapsed().as_secs(), seconds);
    }
}

#[tokio::test(start_paused = true)]
async fn a_child_that_panics_restarts_alone_and_children_end_with_their_job() {
    let parent = async |context: Arc<Context>| {
        context.add(ROUNDS, 1);
        let mut children = Children::new(Arc::clone(&context));
        loop {
            children.start("broken", || async { panic!("a bug") });
            let context = Arc::clone(&context);
            children.start("sound", move || count_seconds(Arc::clone(&context)));
            sleep(SECOND / 10).await;
        }
    };
    let (runner, context) = start(Registration::watcher("test", parent));
    sleep(Duration::from_millis(70_500)).await;
    // The broken child starts after 0, 1, 3, 7, 15, 31 and 61 s.
    let status = context.status();
    assert_eq!((status.state, status.panics, status.counts[ROUNDS], status.counts[ITEMS]), (JobState::Failing, 7, 1, 70));
    assert_eq!(status.stalled_for, Duration::ZERO);
    drop(runner);
    sleep(60 * SECOND).await;
    assert_eq!((context.status().panics, context.status().counts[ITEMS]), (7, 70));
}

async fn count_seconds(context: Arc<Context>) {
    loop {
        sleep(SECOND).await;
        context.add(ITEMS, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_ends_however_its_task_does() {
    let run = Run::new("test");
    let mut stop = run.stop_signal();
    spawn_bounded(run.task(async move { stop.wait_for(|stop| *stop).await.map(|_| RunEnd::Stopped).map_err(|_| String::new()) }));
    assert_eq!(run.wait(5 * SECOND).await, None);
    run.stop();
    assert_eq!(run.wait(SECOND).await, Some(RunEnd::Stopped));
    sleep(SECOND).await;
    assert_eq!(run.duration(), 5 * SECOND);

    let run = Run::new("test");
    spawn_bounded(run.task(async { panic!("a bug") }));
    assert_eq!(run.wait(SECOND).await, Some(RunEnd::Failed("panicked: a bug".to_owned())));

    let run = Run::new("test");
    drop(run.task(async { Ok(RunEnd::Done) }));
    assert!(matches!(run.end(), Some(RunEnd::Failed(cause)) if cause.contains("could not start")));
}
