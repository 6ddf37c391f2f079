//! Shows the progress of a long command on standard error: a bar on a terminal, otherwise plain lines. JSON output has neither.

use std::pin::Pin;
use std::time::Duration;

use cairn_admin_api::{Chunks, endpoints};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use tokio::time::Instant;

use crate::Client;
use crate::output::Output;

/// How often a waiting command queries the gateway.
pub const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The time between two plain lines.
const LINE_INTERVAL: Duration = Duration::from_secs(10);
/// How long a command may be silent on a terminal.
const SILENCE_MAX: Duration = Duration::from_millis(800);
const BAR: &str = "{elapsed_precise} [{bar:16}] {pos:>2}% {wide_msg}";
/// For a step of unknown length.
const SPINNER: &str = "{elapsed_precise} {spinner} {wide_msg}";

/// A progress display. Dropping it erases the bar, so drop it before printing a result.
pub struct Progress {
    output: Output,
    bar: ProgressBar,
    last_line: Option<Instant>,
}

impl Progress {
    /// Creates a display that shows nothing yet.
    pub fn new(output: Output) -> Self {
        // A new bar is also hidden if standard error is not a terminal that can redraw a line.
        let bar = if output == Output::Text { ProgressBar::new(100) } else { ProgressBar::hidden() };
        Self { output, bar: bar.with_finish(ProgressFinish::AndClear), last_line: None }
    }

    /// Awaits work that prints nothing. If it takes long, a terminal shows the message until it ends.
    pub async fn during<T>(output: Output, message: &str, mut work: Pin<Box<impl Future<Output = T>>>) -> T {
        let mut progress = Self::new(output);
        let mut silence = SILENCE_MAX;
        loop {
            if let Ok(result) = tokio::time::timeout(silence, &mut work).await {
                return result;
            }
            if !progress.bar.is_hidden() {
                progress.show(message, None);
            }
            silence = POLL_INTERVAL;
        }
    }

    /// Shows the current step, and how much of it is done if that is known.
    pub fn show(&mut self, message: &str, percent: Option<u64>) {
        if !self.bar.is_hidden() {
            if let Ok(style) = ProgressStyle::with_template(if percent.is_some() { BAR } else { SPINNER }) {
                self.bar.set_style(style.progress_chars("=> ").tick_chars("|/-\\ "));
            }
            self.bar.set_message(cairn_config::escape::line(&cairn_config::command::complete(message)).into_owned());
            self.bar.update(|state| state.set_pos(percent.unwrap_or(0)));
        } else if self.last_line.is_none_or(|printed| printed.elapsed() >= LINE_INTERVAL) {
            self.last_line = Some(Instant::now());
            match percent {
                Some(percent) => self.output.remark(&format!("{message} About {percent}% done.")),
                None => self.output.remark(message),
            }
        }
    }
}

/// The share of an unfinished step that is done. Totals are estimates, so it stays below 100.
pub fn percent(done: u64, total: u64) -> Option<u64> {
    done.saturating_mul(100).checked_div(total).map(|percent| percent.min(99))
}

/// The contents of the fullest zone, as an estimate of the store's size. It includes chunks that are pending deletion.
pub async fn store_size(client: &Client) -> Option<Chunks> {
    let status = client.call(endpoints::GetZones()).await.ok()?;
    status.zones.iter().filter_map(|zone| zone.chunks).max_by_key(|chunks| chunks.bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn slow_work_continues_while_its_message_is_shown() {
        let work = async {
            tokio::time::sleep(5 * SILENCE_MAX).await;
            "done"
        };
        assert_eq!(Progress::during(Output::Json, "Working.", Box::pin(work)).await, "done");
    }
}
