//! Starts the tasks and threads that are not jobs. Each function names what a panic does (ADR 38).

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::OnceLock;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::task::{JoinError, JoinHandle};
use tracing::Instrument as _;

type EndProcess = Box<dyn Fn(&str) + Send + Sync>;

/// Unset in tests and in the simulation, where the panic only ends its task.
static END_PROCESS: OnceLock<EndProcess> = OnceLock::new();

/// Sets the function that reports the panic of an essential task and ends the process.
pub fn on_essential_panic(end_process: impl Fn(&str) + Send + Sync + 'static) {
    let _ = END_PROCESS.set(Box::new(end_process));
}

/// Spawns a task for one request, connection or operation. A panic fails only that.
pub fn spawn_bounded<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    spawn_boxed(Box::pin(work))
}

/// Tokio's task code is compiled once for each type of future, so all tasks with the same output share one type.
fn spawn_boxed<T: Send + 'static>(work: BoxFuture<'static, T>) -> JoinHandle<T> {
    tokio::spawn(work.in_current_span())
}

/// Bounded tasks that end with their owner.
pub type BoundedTasks<T> = tokio::task::JoinSet<T>;

/// Spawns a long-lived task that cannot be restarted alone. A panic ends the process.
pub fn spawn_essential<T: Send + 'static>(name: &'static str, work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    spawn_boxed(catch_panic(Box::pin(work)).map(move |result| result.unwrap_or_else(|panic| end_process(name, &panic))).boxed())
}

/// Like [`spawn_essential`], for a thread.
pub fn spawn_essential_thread(name: &str, work: impl FnOnce() + Send + 'static) -> std::io::Result<std::thread::JoinHandle<()>> {
    let name = name.to_owned();
    let runtime = tokio::runtime::Handle::try_current();
    // Linux allows 15 bytes in a thread's name.
    std::thread::Builder::new().name(name.chars().take(15).collect()).spawn(move || {
        let Err(panic) = catch_unwind(AssertUnwindSafe(work)).map_err(|payload| describe_panic(&*payload)) else { return };
        match runtime {
            // The process is ended from a task, because the thread's timers also panic once their runtime has shut down. Such a
            // runtime drops the task, so a normal exit keeps its exit status.
            Ok(runtime) => drop(runtime.spawn(async move { end_process(&name, &panic) })),
            Err(_) => end_process(&name, &panic),
        }
    })
}

fn end_process(name: &str, panic: &str) -> ! {
    let message = format!("exiting because the task \"{name}\" {panic}. This is a bug: report it, and start Cairn again");
    if let Some(report_and_exit) = END_PROCESS.get() {
        report_and_exit(&message);
    }
    std::panic::resume_unwind(Box::new(message))
}

/// Aborts its task when it is dropped.
pub struct OwnedTask<T>(pub JoinHandle<T>);

impl<T> Drop for OwnedTask<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Turns a panic in `work` into an error message. The caller must not use the state that `work` was changing.
pub fn catch_panic<T>(work: impl Future<Output = T>) -> impl Future<Output = Result<T, String>> {
    AssertUnwindSafe(work).catch_unwind().map(|result| result.map_err(|payload| describe_panic(&*payload)))
}

/// Passes a task's panic on to the job that awaited it. Returns `None` if the task was cancelled.
pub fn resume_panic<T>(joined: Result<T, JoinError>) -> Option<T> {
    match joined {
        Ok(result) => Some(result),
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        Err(_) => None,
    }
}

/// The error message for a panic's payload.
pub fn describe_panic(payload: &(dyn std::any::Any + Send)) -> String {
    let text = payload.downcast_ref::<String>().map(String::as_str).or_else(|| payload.downcast_ref::<&str>().copied());
    format!("panicked: {}", text.unwrap_or("no message"))
}
