//! Prometheus's text format, version 0.0.4 (Prometheus, "Exposition formats").

use std::fmt::{Display, Write};

use crate::HistogramSnapshot;

/// The media type of the text.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The type of a metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Starts at 0 with the process and only increases.
    Counter,
    /// A current value.
    Gauge,
    /// Counts per bucket, and their sum.
    Histogram,
}

impl Kind {
    /// The name of the type in the text format.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
        }
    }
}

/// A metric family: all samples with one name.
#[derive(Debug, PartialEq, Eq)]
pub struct Family {
    /// The name. A counter's name ends in `_total`.
    pub name: &'static str,
    /// The type.
    pub kind: Kind,
    /// The labels that each sample has, in order.
    pub labels: &'static [&'static str],
    /// A one-line description.
    pub help: &'static str,
}

/// Builds the text, one family after another.
#[derive(Debug, Default)]
pub struct Exposition {
    text: String,
}

impl Exposition {
    /// Creates an empty exposition.
    #[must_use]
    pub fn new() -> Self {
        Self { text: String::with_capacity(32 << 10) }
    }

    /// Starts a family. Call it once per family.
    pub fn family(&mut self, family: &'static Family) -> Samples<'_> {
        let Family { name, kind, help, .. } = family;
        self.text.push_str("# HELP ");
        self.text.push_str(name);
        self.text.push(' ');
        escape(&mut self.text, help, false);
        let _ = writeln!(self.text, "\n# TYPE {name} {}", kind.name());
        Samples { text: &mut self.text, family }
    }

    /// Writes a family with one sample and no labels.
    pub fn single(&mut self, family: &'static Family, value: impl Display) {
        self.family(family).sample(&[], value);
    }

    /// The text.
    #[must_use]
    pub fn finish(self) -> String {
        self.text
    }
}

/// The samples of one family.
pub struct Samples<'a> {
    text: &'a mut String,
    family: &'static Family,
}

impl Samples<'_> {
    /// Adds a sample. `values` are the values of the family's labels, in order.
    pub fn sample(&mut self, values: &[&str], value: impl Display) -> &mut Self {
        self.line("", values, None, value);
        self
    }

    /// Adds a histogram's samples. Its bounds and sum are divided by `unit`: 1,000,000 converts microseconds to seconds.
    #[allow(clippy::cast_precision_loss, reason = "a sum above 2^53 may lose its last digits")]
    pub fn histogram(&mut self, values: &[&str], snapshot: &HistogramSnapshot, unit: u32) -> &mut Self {
        let unit = f64::from(unit);
        let mut count = 0;
        for (bucket, in_bucket) in snapshot.counts.iter().enumerate() {
            count += in_bucket;
            let bound = snapshot.bounds.get(bucket).map(|bound| (*bound as f64 / unit).to_string());
            self.line("_bucket", values, Some(bound.as_deref().unwrap_or("+Inf")), count);
        }
        self.line("_sum", values, None, snapshot.sum as f64 / unit);
        self.line("_count", values, None, count);
        self
    }

    fn line(&mut self, suffix: &str, values: &[&str], bound: Option<&str>, value: impl Display) {
        debug_assert_eq!(values.len(), self.family.labels.len(), "{}", self.family.name);
        self.text.push_str(self.family.name);
        self.text.push_str(suffix);
        let labels = self.family.labels.iter().copied().zip(values.iter().copied()).chain(bound.map(|bound| ("le", bound)));
        let mut separator = '{';
        for (name, value) in labels {
            self.text.push(separator);
            self.text.push_str(name);
            self.text.push_str("=\"");
            escape(self.text, value, true);
            self.text.push('"');
            separator = ',';
        }
        let has_labels = separator == ',';
        if has_labels {
            self.text.push('}');
        }
        let _ = writeln!(self.text, " {value}");
    }
}

/// Escapes `\` and line feeds, and in label values also `"`.
fn escape(text: &mut String, value: &str, is_label: bool) {
    for character in value.chars() {
        match character {
            '\\' => text.push_str("\\\\"),
            '\n' => text.push_str("\\n"),
            '"' if is_label => text.push_str("\\\""),
            other => text.push(other),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Histogram;

    static REQUESTS: Family =
        Family { name: "requests_total", kind: Kind::Counter, labels: &["bucket", "status"], help: "Requests \\ and\nmore." };
    static TIMES: Family = Family { name: "time_seconds", kind: Kind::Histogram, labels: &["zone"], help: "Times." };
    static UP: Family = Family { name: "up", kind: Kind::Gauge, labels: &[], help: "Whether." };

    #[test]
    fn the_text_follows_the_exposition_format() {
        let histogram = Histogram::new(&[250, 1_000_000]);
        for value in [250, 300, 2_000_000] {
            histogram.observe(value);
        }
        let mut exposition = Exposition::new();
        exposition.family(&REQUESTS).sample(&["a\"b\\c\nd", "2xx"], 7).sample(&["é", "4xx"], 0);
        exposition.family(&TIMES).histogram(&["geneva"], &histogram.snapshot(), 1_000_000);
        exposition.single(&UP, 1);
        assert_eq!(
            exposition.finish(),
            "\
# HELP requests_total Requests \\\\ and\\nmore.
# TYPE requests_total counter
requests_total{bucket=\"a\\\"b\\\\c\\nd\",status=\"2xx\"} 7
requests_total{bucket=\"é\",status=\"4xx\"} 0
# HELP time_seconds Times.
# TYPE time_seconds histogram
time_seconds_bucket{zone=\"geneva\",le=\"0.00025\"} 1
time_seconds_bucket{zone=\"geneva\",le=\"1\"} 2
time_seconds_bucket{zone=\"geneva\",le=\"+Inf\"} 3
time_seconds_sum{zone=\"geneva\"} 2.00055
time_seconds_count{zone=\"geneva\"} 3
# HELP up Whether.
# TYPE up gauge
up 1
"
        );
    }
}
