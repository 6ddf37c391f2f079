//! Writes an output stream from its own thread, so that a stalled reader or a full disk affects only that thread (ADR 86).

use std::io::{self, ErrorKind, Write};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::time::Instant;

use super::queue::{Counts, Line, Log, Queue};

const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// How often a full pipe in non-blocking mode is tried.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The longest wait of [`Stream::flush_briefly`], and the full allowance that its callers share.
const BRIEF_WAIT: Duration = Duration::from_millis(100);
/// In the long run, all brief waits together take one part in this many of the time.
const BRIEF_WAIT_SHARE: u32 = 100;
/// How often a stream that never catches up reports its dropped lines.
const NOTICE_INTERVAL: Duration = Duration::from_secs(10);

pub struct Stream {
    state: Mutex<StreamState>,
    pushed: Condvar,
    written: Condvar,
}

struct StreamState {
    queue: Queue,
    /// The lowest line number in the running write.
    writing: Option<u64>,
    /// When the current write, or the first of a series of failed writes, began. `None` after a successful write.
    waiting_since: Option<Instant>,
    /// Why the last write failed.
    error: Option<String>,
    failures: u64,
    /// The time at which the allowance for brief waits will be full again.
    spent_until: Instant,
}

impl StreamState {
    fn stalled_for(&self) -> Duration {
        self.waiting_since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    fn has_lines_up_to(&self, last: u64) -> bool {
        let is_queued = self.queue.oldest().is_some_and(|line| line.number <= last);
        let is_being_written = self.writing.is_some_and(|number| number <= last);
        is_queued || is_being_written
    }
}

#[derive(Debug, Default)]
pub struct Health {
    pub dropped: Counts,
    pub stalled_for: Duration,
    /// Why the last write failed.
    pub error: Option<String>,
}

impl Stream {
    /// Starts the thread, which runs until the process ends. `notice` formats the line that reports dropped lines.
    pub fn start(
        output: impl Write + Send + 'static,
        bytes_max: usize,
        notice: impl Fn(Counts) -> String + Send + 'static,
    ) -> io::Result<Arc<Self>> {
        let queue = Queue::new(bytes_max);
        let state =
            StreamState { queue, writing: None, waiting_since: None, error: None, failures: 0, spent_until: Instant::now() };
        let stream = Arc::new(Self { state: Mutex::new(state), pushed: Condvar::new(), written: Condvar::new() });
        let own = stream.clone();
        cairn_jobs::spawn_essential_thread("log", move || own.run(Output { inner: output, is_torn: false }, notice))?;
        Ok(stream)
    }

    pub fn push(&self, log: Log, text: Vec<u8>) {
        self.state.lock().queue.push(log, text);
        self.pushed.notify_one();
    }

    /// Waits for the lines so far, unless the stream has already stalled for that long. A failed write ends the wait.
    pub fn flush(&self, at_most: Duration) {
        self.wait(&mut self.state.lock(), at_most);
    }

    /// Like [`Stream::flush`], for threads that serve requests. They share a small allowance, which a slow reader soon uses up.
    pub fn flush_briefly(&self) {
        let mut state = self.state.lock();
        let started = Instant::now();
        // A wait of 1 ms moves `spent_until` by `BRIEF_WAIT_SHARE` ms, so the allowance refills at that fraction of real time.
        let spent = state.spent_until.saturating_duration_since(started) / BRIEF_WAIT_SHARE;
        let allowance = BRIEF_WAIT.saturating_sub(spent);
        if state.error.is_some() || allowance.is_zero() {
            return;
        }
        self.wait(&mut state, allowance);
        let waited = started.elapsed().min(BRIEF_WAIT);
        state.spent_until = state.spent_until.max(started) + waited * BRIEF_WAIT_SHARE;
    }

    fn wait(&self, state: &mut MutexGuard<'_, StreamState>, at_most: Duration) {
        let last = state.queue.last_number;
        let failures = state.failures;
        // Waiting for a write that has hung for `at_most` is pointless. A failing stream is worth waiting for, because its next
        // retry either succeeds or ends the wait.
        let is_hung = state.error.is_none() && state.stalled_for() >= at_most;
        if !is_hung {
            self.written.wait_while_for(state, |state| state.failures == failures && state.has_lines_up_to(last), at_most);
        }
    }

    pub fn health(&self) -> Health {
        let state = self.state.lock();
        Health { dropped: state.queue.dropped, stalled_for: state.stalled_for(), error: state.error.clone() }
    }

    fn run(&self, mut output: Output<impl Write>, notice: impl Fn(Counts) -> String) {
        let mut reported = Counts::default();
        let mut reported_at = Instant::now();
        let mut state = self.state.lock();
        loop {
            while state.queue.oldest().is_none() {
                state.waiting_since = None;
                self.pushed.wait(&mut state);
            }
            let mut batch = state.queue.take_batch();
            state.writing = batch.iter().map(|line| line.number).min();
            state.waiting_since.get_or_insert_with(Instant::now);
            let dropped = state.queue.dropped;
            let has_caught_up = state.queue.oldest().is_none();
            let is_notice_due = dropped != reported && (has_caught_up || reported_at.elapsed() >= NOTICE_INTERVAL);
            let result: io::Result<()> = MutexGuard::unlocked(&mut state, || {
                output.write_lines(&mut batch)?;
                if is_notice_due {
                    let unreported: Counts = std::array::from_fn(|log| dropped[log] - reported[log]);
                    output.write(&mut notice(unreported).as_bytes())?;
                    reported = dropped;
                    reported_at = Instant::now();
                }
                Ok(())
            });
            state.writing = None;
            state.error = result.err().map(|error| error.to_string());
            self.written.notify_all();
            if state.error.is_some() {
                state.failures += 1;
                state.queue.fail(batch);
                MutexGuard::unlocked(&mut state, || std::thread::sleep(RETRY_INTERVAL));
            } else {
                state.waiting_since = None;
            }
        }
    }
}

struct Output<W> {
    inner: W,
    /// Whether the output ends in the middle of a line.
    is_torn: bool,
}

impl<W: Write> Output<W> {
    /// Writes `lines`, and removes those that were written completely. After an error, the others remain.
    fn write_lines(&mut self, lines: &mut Vec<Line>) -> io::Result<()> {
        if self.is_torn {
            self.write(&mut &b"\n"[..])?;
        }
        let text = lines.iter().map(|line| &line.text[..]).collect::<Vec<_>>().concat();
        let mut rest = &text[..];
        let result = self.write(&mut rest);
        let written_bytes = text.len() - rest.len();
        let mut line_end = 0;
        lines.retain(|line| {
            line_end += line.text.len();
            line_end > written_bytes
        });
        result
    }

    fn write(&mut self, rest: &mut &[u8]) -> io::Result<()> {
        while !rest.is_empty() {
            match self.inner.write(rest) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(length) => {
                    self.is_torn = rest[length - 1] != b'\n';
                    *rest = &rest[length..];
                }
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {
                    std::thread::sleep(POLL_INTERVAL);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_mins(10);

    #[derive(Default)]
    struct File {
        text: Vec<u8>,
        free: usize,
    }

    /// A test stalls the stream by holding the lock.
    struct Disk(Arc<Mutex<File>>, ErrorKind);

    impl Write for Disk {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let mut file = self.0.lock();
            let length = bytes.len().min(file.free);
            file.free -= length;
            file.text.extend_from_slice(&bytes[..length]);
            if length == 0 { Err(self.1.into()) } else { Ok(length) }
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn start(file: &Arc<Mutex<File>>, when_full: ErrorKind) -> Arc<Stream> {
        Stream::start(Disk(file.clone(), when_full), 10_000, |counts| format!("{counts:?}\n")).unwrap()
    }

    fn text_after_recovery(stream: &Stream, file: &Mutex<File>) -> String {
        file.lock().free = usize::MAX;
        // A write that has just failed ends the first wait.
        stream.flush(LONG);
        stream.flush(LONG);
        String::from_utf8(file.lock().text.clone()).unwrap()
    }

    #[test]
    fn a_stalled_reader_blocks_no_caller_and_each_line_is_written_or_counted() {
        let file = Arc::new(Mutex::new(File::default()));
        let stream = start(&file, ErrorKind::WouldBlock);
        let stall = file.lock();
        for number in 0..5000 {
            stream.push(if number % 100 == 0 { Log::Audit } else { Log::Access }, format!("{number:020}\n").into());
            stream.flush_briefly();
        }
        drop(stall);
        let text = text_after_recovery(&stream, &file);
        let [access, general, audit] = stream.health().dropped;
        assert!(access > 4000 && general + audit == 0 && text.contains(", 0, 0]\n"), "{text}");
        assert_eq!(text.lines().filter(|line| line.len() == 20).count() as u64 + access, 5000);
    }

    #[test]
    fn audit_lines_outlast_a_full_disk_and_arrive_whole() {
        let file = Arc::new(Mutex::new(File { text: Vec::new(), free: 9 }));
        let stream = start(&file, ErrorKind::StorageFull);
        for (log, text) in [(Log::Audit, "first\n"), (Log::Audit, "second\n"), (Log::General, "lost\n"), (Log::Audit, "third\n")]
        {
            stream.push(log, text.into());
        }
        stream.flush(LONG);
        assert!(stream.health().error.is_some());
        assert_eq!(text_after_recovery(&stream, &file), "first\nsec\nsecond\nthird\n[0, 1, 0]\n");
        assert!(stream.health().error.is_none());
    }
}
