//! Writes the access log to standard error from its own thread, so that a slow reader never delays a request.

use std::io::Write;
use std::sync::Arc;
use std::sync::mpsc::{self, SyncSender};

use cairn_metrics::Counter;
use cairn_s3::observe::{AccessLog, AccessLogConfig};

/// The queue's capacity. Further lines are dropped and counted.
const LINES_MAX: usize = 8192;

/// The writer of access log lines, and its count of dropped ones.
#[derive(Default)]
pub struct Lines {
    dropped: Counter,
}

impl Lines {
    pub fn dropped(&self) -> u64 {
        self.dropped.get()
    }

    /// Starts the thread and returns a log that writes to `output`.
    pub fn log(self: &Arc<Self>, config: AccessLogConfig, output: impl Write + Send + 'static) -> std::io::Result<AccessLog> {
        let (sender, receiver) = mpsc::sync_channel(LINES_MAX);
        cairn_jobs::spawn_essential_thread("access log", move || write_all(&receiver, output))?;
        Ok(AccessLog::new(config, self.sink(sender)))
    }

    fn sink(self: &Arc<Self>, sender: SyncSender<String>) -> cairn_s3::observe::access_log::Sink {
        let lines = self.clone();
        Box::new(move |line| {
            if sender.try_send(line).is_err() {
                lines.dropped.add(1);
            }
        })
    }
}

/// Writes until every sender is dropped. Queued lines are batched into one write.
fn write_all(receiver: &mpsc::Receiver<String>, mut output: impl Write) {
    let mut together = String::new();
    while let Ok(line) = receiver.recv() {
        together.push_str(&line);
        while together.len() < 64 << 10
            && let Ok(more) = receiver.try_recv()
        {
            together.push_str(&more);
        }
        // There is nowhere to report a failure to write the log.
        let _ = output.write_all(together.as_bytes()).and_then(|()| output.flush());
        together.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A writer that blocks until it is released.
    struct Stuck(mpsc::Receiver<()>, Arc<parking_lot::Mutex<Vec<u8>>>);

    impl Write for Stuck {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            let _ = self.0.recv();
            self.1.lock().extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_stalled_reader_drops_lines_without_blocking() {
        let (go_on, stuck) = mpsc::channel();
        let written = Arc::new(parking_lot::Mutex::new(Vec::new()));
        let lines = Arc::new(Lines::default());
        let (sender, receiver) = mpsc::sync_channel(LINES_MAX);
        let output = Stuck(stuck, written.clone());
        let writer = std::thread::spawn(move || write_all(&receiver, output));
        let sink = lines.sink(sender);
        // More than the queue and the writer's batch can hold.
        let count = 3 * LINES_MAX;
        for number in 0..count {
            sink(format!("{number:020}\n"));
        }
        assert!(lines.dropped() > 0);
        drop((sink, go_on));
        writer.join().unwrap();
        let written = String::from_utf8(written.lock().clone()).unwrap();
        assert_eq!(written.lines().count() as u64 + lines.dropped(), count as u64);
        assert!(written.lines().all(|line| line.len() == 20));
    }
}
