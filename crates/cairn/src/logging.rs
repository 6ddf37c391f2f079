//! Process output as text or JSON: the log, start and stop announcements, fatal errors and panics.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{IsTerminal, Write};

use cairn_types::AUDIT_LOG;
use clap::ValueEnum;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};

const DEFAULT_FILTER: &str = "info,lsm_tree=warn";

/// A quieter log level keeps the audit log, unless the filter names it.
fn with_audit_log(filter: &str) -> String {
    if filter.contains(AUDIT_LOG) { filter.to_owned() } else { format!("{filter},{AUDIT_LOG}=info") }
}

/// The format of everything that a gateway, the operator or the COSI driver prints.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    Text,
    Json,
}

impl LogFormat {
    /// Starts logging to standard error, filtered by `CAIRN_LOG`. From now on, the panic of an essential task ends the process.
    pub fn install(self) {
        cairn_jobs::on_essential_panic(move |message| {
            self.fatal(message);
            std::process::exit(1);
        });
        let filter = cairn_config::variable("CAIRN_LOG").map(|filter| EnvFilter::try_new(with_audit_log(&filter))).transpose();
        let invalid = filter.as_ref().err().map(ToString::to_string);
        let filter = filter.ok().flatten().unwrap_or_else(|| DEFAULT_FILTER.into());
        let log = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).with_target(false);
        match self {
            Self::Text => log.with_ansi(std::io::stderr().is_terminal()).init(),
            Self::Json => {
                log.json().flatten_event(true).init();
                std::panic::set_hook(Box::new(|panic| {
                    let (thread, backtrace) = (std::thread::current(), Backtrace::capture());
                    let backtrace =
                        if backtrace.status() == BacktraceStatus::Captured { format!("\n{backtrace}") } else { String::new() };
                    Self::Json.fatal(&format!("thread '{}' {panic}{backtrace}", thread.name().unwrap_or("unnamed")));
                }));
            }
        }
        if let Some(error) = invalid {
            tracing::warn!("ignoring CAIRN_LOG: {error}");
        }
    }

    /// Prints a start or stop message to standard output, regardless of the log filter.
    pub fn announce(self, message: &str) {
        // A closed output must not stop the process.
        let _ = writeln!(std::io::stdout(), "{}", self.line("INFO", "", message));
    }

    /// Prints an error that ends the process or a thread to standard error, regardless of the log filter.
    pub fn fatal(self, message: &str) {
        let _ = std::io::stderr().write_all((self.line("ERROR", "cairn: ", message) + "\n").as_bytes());
    }

    /// A JSON line has the same fields as the log's other lines.
    fn line(self, level: &str, text_prefix: &str, message: &str) -> String {
        let message = cairn_config::command::complete(message);
        if self == Self::Text {
            return format!("{text_prefix}{message}");
        }
        let mut timestamp = String::new();
        let _ = SystemTime.format_time(&mut Writer::new(&mut timestamp));
        serde_json::json!({ "timestamp": timestamp, "level": level, "message": message }).to_string()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use cairn_disk::Executor as _;

    use super::*;

    /// The panic hook is global, so the test runs itself again in a child process and panics there.
    #[test]
    fn a_panic_is_one_json_line() {
        if std::env::var_os("CAIRN_TEST_PANIC").is_some() {
            LogFormat::Json.install();
            assert!(std::thread::spawn(|| panic!("two\nlines")).join().is_err());
            return;
        }
        let mut child = std::process::Command::new(std::env::current_exe().unwrap());
        child.args(["a_panic_is_one_json_line", "--nocapture"]).env("CAIRN_TEST_PANIC", "1").env("RUST_BACKTRACE", "0");
        let line: serde_json::Value = serde_json::from_slice(&child.output().unwrap().stderr).unwrap();
        let message = line["message"].as_str().unwrap();
        assert!(line["level"] == "ERROR" && message.contains("logging.rs") && message.ends_with("two\nlines"), "{line}");
    }

    /// What the child process of the next test does.
    fn panic_in(task: &str) {
        LogFormat::Text.install();
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let (executor, bug) = (cairn_disk::ThreadExecutor, async { panic!("a bug") });
        runtime.block_on(async {
            match task {
                "listener" => drop(cairn_jobs::spawn_essential::<()>("listener", bug)),
                "sequencer" => executor.spawn_worker(task, Box::pin(bug)),
                _ => return executor.spawn_worker(task, Box::pin(tokio::time::sleep(Duration::from_secs(20)))),
            }
            tokio::time::sleep(Duration::from_secs(20)).await;
        });
        drop(runtime);
        std::thread::sleep(Duration::from_millis(300));
    }

    #[test]
    fn the_panic_of_an_essential_task_ends_the_process_unless_it_is_exiting() {
        if let Ok(task) = std::env::var("CAIRN_TEST_PANIC") {
            return panic_in(&task);
        }
        for (task, status) in [("listener", 1), ("sequencer", 1), ("outlives its runtime", 0)] {
            let mut child = std::process::Command::new(std::env::current_exe().unwrap());
            child.args(["the_panic_of_an_essential_task", "--nocapture"]).env("CAIRN_TEST_PANIC", task);
            let output = child.env("RUST_BACKTRACE", "0").output().unwrap();
            let log = String::from_utf8_lossy(&output.stderr);
            let is_logged = log.contains(&format!("cairn: exiting because the task \"{task}\" panicked: a bug."));
            assert_eq!((output.status.code(), is_logged), (Some(status), status == 1), "{log}");
        }
    }
}
