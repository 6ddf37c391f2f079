//! Process output as text or JSON: the log, start and stop announcements, fatal errors and panics.
//!
//! A service writes all of it through queues (ADR 86). Other commands write directly, and ignore a failure.

mod queue;
mod stream;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::os::fd::{AsFd as _, BorrowedFd};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cairn_config::escape;
use cairn_metrics::Exposition;
use cairn_types::AUDIT_LOG;
use clap::ValueEnum;
use tokio::signal::unix::{SignalKind, signal};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::fmt::format::{DefaultFields, FormatFields, Writer};
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};

pub use self::queue::Log;
use self::stream::{Health, Stream};
use crate::metrics::families::{LOG_LINES_DROPPED, LOG_STALLED};

const DEFAULT_FILTER: &str = "info,lsm_tree=warn";
const STDERR_QUEUE_BYTES: usize = 3 << 20;
const STDOUT_QUEUE_BYTES: usize = 64 << 10;
/// How long an announcement waits for each stream, so that a terminal shows both in order.
const ANNOUNCEMENT_WAIT: Duration = Duration::from_millis(250);
/// How long an exiting process waits for each stream.
const EXIT_WAIT: Duration = Duration::from_secs(2);
/// `cairn status` does not report a shorter stall.
const STALL_MIN: Duration = Duration::from_secs(3);

struct Streams {
    stdout: Arc<Stream>,
    stderr: Arc<Stream>,
}

/// Set only in a service.
static STREAMS: OnceLock<Streams> = OnceLock::new();

/// Writes a line, which has its line feed, to standard error.
pub fn write(log: Log, line: Vec<u8>) {
    let Some(Streams { stderr, .. }) = STREAMS.get() else { return drop(io::stderr().write_all(&line)) };
    stderr.push(log, line);
    // Wait for an audit line to be written, so that a crash after the response does not lose it while the log works.
    if log == Log::Audit {
        stderr.flush_briefly();
    }
}

/// Writes the last lines when the main thread returns or panics.
pub struct FlushOnExit;

impl Drop for FlushOnExit {
    fn drop(&mut self) {
        flush();
    }
}

fn flush() {
    if let Some(Streams { stdout, stderr }) = STREAMS.get() {
        stderr.flush(EXIT_WAIT);
        stdout.flush(EXIT_WAIT);
    }
}

/// The state of standard error. The dropped lines include those of standard output.
pub fn health() -> Health {
    let Some(Streams { stdout, stderr }) = STREAMS.get() else { return Health::default() };
    let mut health = stderr.health();
    health.dropped[Log::General as usize] += stdout.health().dropped[Log::General as usize];
    health
}

/// The finding for `cairn status`.
pub fn warning() -> Option<String> {
    let Health { dropped, stalled_for, error } = health();
    let cause = match error {
        None if stalled_for >= STALL_MIN => Some(format!("it has accepted no line for {} s", stalled_for.as_secs())),
        error => error,
    };
    let mut sentences = Vec::new();
    if let Some(cause) = cause {
        sentences.push(format!("The gateway cannot write its log: {cause}. Check its standard error."));
    }
    let lost = dropped[Log::Audit as usize];
    if lost > 0 {
        sentences.push(format!("The gateway has dropped {lost} of the audit log's lines since it started."));
    }
    if sentences.is_empty() { None } else { Some(sentences.join(" ")) }
}

/// Adds the metrics of the log, which every service has.
pub fn expose(exposition: &mut Exposition) {
    let health = health();
    let mut samples = exposition.family(&LOG_LINES_DROPPED);
    for log in Log::ALL {
        samples.sample(&[log.name()], health.dropped[log as usize]);
    }
    exposition.single(&LOG_STALLED, health.stalled_for.as_secs());
}

/// The subscriber's output. It gets each event in one write, and reports no error, because the subscriber would then panic.
struct Events {
    log: Log,
    format: LogFormat,
}

impl Write for Events {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        // A line of text can have colours, which must stay, so `EscapedFields` has already escaped its fields.
        let is_json = self.format == LogFormat::Json;
        write(self.log, if is_json { escape::json(&String::from_utf8_lossy(line)).as_bytes().to_vec() } else { line.to_vec() });
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl MakeWriter<'_> for Events {
    type Writer = Self;

    fn make_writer(&self) -> Self {
        Self { log: self.log, format: self.format }
    }

    fn make_writer_for(&self, event: &tracing::Metadata<'_>) -> Self {
        let log = if event.target() == AUDIT_LOG { Log::Audit } else { self.log };
        Self { log, format: self.format }
    }
}

/// Formats the message and the fields of an event, so that no name in them can forge a line or control a terminal.
struct EscapedFields;

impl<'writer> FormatFields<'writer> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'writer>, fields: R) -> std::fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&escape::line(&text))
    }
}

/// Handles SIGXFSZ, so that a log file that reaches `ulimit -f` fails the write instead of killing the process. Tokio's handler
/// stays installed after the temporary runtime is dropped.
fn ignore_file_size_signal() -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let _entered = runtime.enter();
    signal(SignalKind::from_raw(rustix::process::Signal::XFSZ.as_raw())).map(drop)
}

/// Adds the audit log to a filter that does not name it, so that a quieter log level does not turn the audit log off.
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
            flush();
            std::process::exit(1);
        });
        let configured = cairn_config::variable("CAIRN_LOG").map(|filter| EnvFilter::try_new(with_audit_log(&filter)));
        let (filter, invalid) = match configured {
            Some(Ok(filter)) => (filter, None),
            Some(Err(error)) => (EnvFilter::from(DEFAULT_FILTER), Some(error.to_string())),
            None => (EnvFilter::from(DEFAULT_FILTER), None),
        };
        let log = tracing_subscriber::fmt()
            .with_env_filter(filter)
            .with_writer(Events { log: Log::General, format: self })
            .with_target(false);
        match self {
            Self::Text => log.with_ansi(std::io::stderr().is_terminal()).fmt_fields(EscapedFields).init(),
            Self::Json => {
                log.json().flatten_event(true).init();
                self.log_panics();
            }
        }
        if let Some(error) = invalid {
            tracing::warn!("ignoring CAIRN_LOG: {error}");
        }
    }

    /// Starts the threads that write standard output and standard error. From now on, no output can block the process.
    pub fn start_queues(self) -> io::Result<()> {
        let notice = move |[access, general, audit]: queue::Counts| {
            let counts = format!("{audit} audit, {general} general, {access} access");
            self.line("WARN", "cairn: ", &format!("dropped log lines that could not be written: {counts}")) + "\n"
        };
        // A copy of the descriptor has neither the lock nor the buffer of the standard library's handle.
        let start = |output: BorrowedFd<'_>, bytes| Stream::start(File::from(output.try_clone_to_owned()?), bytes, notice);
        ignore_file_size_signal()?;
        let stdout = start(io::stdout().as_fd(), STDOUT_QUEUE_BYTES)?;
        let stderr = start(io::stderr().as_fd(), STDERR_QUEUE_BYTES)?;
        let _ = STREAMS.set(Streams { stdout, stderr });
        self.log_panics();
        Ok(())
    }

    fn log_panics(self) {
        std::panic::set_hook(Box::new(move |panic| {
            let backtrace = Backtrace::capture();
            let backtrace =
                if backtrace.status() == BacktraceStatus::Captured { format!("\n{backtrace}") } else { String::new() };
            self.fatal(&format!("thread '{}' {panic}{backtrace}", std::thread::current().name().unwrap_or("unnamed")));
            // The process may abort next.
            if let Some(streams) = STREAMS.get() {
                streams.stderr.flush_briefly();
            }
        }));
    }

    /// Prints a start or stop message to standard output, regardless of the log filter.
    pub fn announce(self, message: &str) {
        let line = self.line("INFO", "", message) + "\n";
        let Some(Streams { stdout, stderr }) = STREAMS.get() else { return drop(io::stdout().write_all(line.as_bytes())) };
        stderr.flush(ANNOUNCEMENT_WAIT);
        stdout.push(Log::General, line.into());
        stdout.flush(ANNOUNCEMENT_WAIT);
    }

    /// Prints an error that ends the process or a thread to standard error, regardless of the log filter.
    pub fn fatal(self, message: &str) {
        write(Log::General, (self.line("ERROR", "cairn: ", message) + "\n").into());
    }

    /// Formats a message that bypasses the subscriber. A JSON line has the same fields as the log's other lines.
    fn line(self, level: &str, text_prefix: &str, message: &str) -> String {
        let message = cairn_config::command::complete(message);
        if self == Self::Text {
            return format!("{text_prefix}{}", escape::lines(&message));
        }
        let mut timestamp = String::new();
        let _ = SystemTime.format_time(&mut Writer::new(&mut timestamp));
        escape::json(&serde_json::json!({ "timestamp": timestamp, "level": level, "message": message }).to_string()).into_owned()
    }
}

#[cfg(test)]
mod tests {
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

    #[test]
    fn a_name_cannot_forge_a_line_or_control_a_terminal() {
        let name = "a\n\u{9b}\u{202e}";
        if let Ok(format) = std::env::var("CAIRN_TEST_FORMAT") {
            LogFormat::from_str(&format, true).unwrap().install();
            tracing::warn!(%name, "{name}");
            return;
        }
        for (format, shown) in [("text", r"a\n\u{9b}\u{202e}"), ("json", r"a\n\u009b\u202e")] {
            let mut child = std::process::Command::new(std::env::current_exe().unwrap());
            child.args(["a_name_cannot_forge_a_line", "--nocapture"]).env("CAIRN_TEST_FORMAT", format).env_remove("CAIRN_LOG");
            let log = String::from_utf8(child.output().unwrap().stderr).unwrap();
            assert_eq!((log.lines().count(), log.matches(shown).count()), (1, 2), "{log}");
        }
    }

    /// What the child process of the next test does.
    fn panic_in(task: &str) {
        LogFormat::Text.install();
        LogFormat::Text.start_queues().unwrap();
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let executor = cairn_disk::ThreadExecutor::default();
        let bug = async { panic!("a bug") };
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
