//! The chart of a published run: each ratio as a mark on a logarithmic scale, with a line for the range of its rounds.

use std::fmt::Write as _;

use anyhow::Context as _;

use super::figures::{Ratio, Run};

const WIDTH: f64 = 800.0;
const PLOT_LEFT: f64 = 300.0;
const PLOT_RIGHT: f64 = 775.0;
/// The distance between the marks of one row.
const STEP: f64 = 7.0;
/// Colours that people with a colour vision deficiency can tell apart.
const COLOURS: [&str; 4] = ["#0072b2", "#d55e00", "#009e73", "#cc79a7"];

/// A logarithmic scale between two powers of two.
struct Scale {
    low: f64,
    high: f64,
}

impl Scale {
    /// The narrowest scale that has every ratio, and 0.5 to 2.
    fn around(ratios: impl Iterator<Item = Ratio>) -> Self {
        ratios.fold(Self { low: -1.0, high: 1.0 }, |scale, ratio| Self {
            low: scale.low.min(ratio.least.log2().floor()),
            high: scale.high.max(ratio.most.log2().ceil()),
        })
    }

    fn x(&self, ratio: f64) -> f64 {
        PLOT_LEFT + (ratio.log2() - self.low) / (self.high - self.low) * (PLOT_RIGHT - PLOT_LEFT)
    }

    fn ticks(&self) -> impl Iterator<Item = f64> {
        std::iter::successors(Some(self.low.exp2()), |tick| Some(tick * 2.0)).take_while(|tick| *tick <= self.high.exp2())
    }
}

/// An SVG document. It has its own background, so that a dark theme does not hide the text.
pub fn svg(run: &Run) -> anyhow::Result<String> {
    let tables = run.tables();
    let ratios = tables.iter().flat_map(|&(_, table)| table.rows.iter().flat_map(move |row| table.ratios(row)));
    let scale = Scale::around(ratios.flatten());
    let mut legend: Vec<&String> = Vec::new();
    let mut body = String::new();
    let mut y = 50.0;
    for (setup, table) in tables {
        y += 28.0;
        writeln!(body, r#"<text x="10" y="{y}" font-weight="bold">{setup}</text>"#)?;
        for tick in scale.ticks() {
            writeln!(body, r#"<text x="{:.1}" y="{y}" text-anchor="middle">{tick}×</text>"#, scale.x(tick))?;
        }
        y += 6.0;
        let top = y;
        let height = table.peers.iter().fold(11.0, |height, _| height + STEP);
        let mut marks = String::new();
        for (index, row) in table.rows.iter().enumerate() {
            if index % 2 == 0 {
                writeln!(body, r##"<rect y="{y}" width="{WIDTH}" height="{height}" fill="#f2f4f6"/>"##)?;
            }
            writeln!(body, r#"<text x="20" y="{}">{}</text>"#, y + height / 2.0 + 4.0, row.title)?;
            let mut middle = y + 9.0;
            for (peer, ratio) in table.peers.iter().zip(table.ratios(row)) {
                let Some(ratio) = ratio else { continue };
                if !legend.contains(&peer) {
                    legend.push(peer);
                }
                let colour = legend.iter().zip(COLOURS).find(|(name, _)| **name == peer).context("too many peers")?.1;
                let [median, least, most] = [ratio.median, ratio.least, ratio.most].map(|ratio| scale.x(ratio));
                write!(marks, r#"<path d="M{least:.1} {middle}H{most:.1}" stroke="{colour}" stroke-width="1.5"/>"#)?;
                writeln!(marks, r#"<circle cx="{median:.1}" cy="{middle}" r="3.5" fill="{colour}"/>"#)?;
                middle += STEP;
            }
            y += height;
        }
        for tick in scale.ticks() {
            let colour = if tick.log2().abs() < 0.5 { "#222" } else { "#ccc" };
            writeln!(body, r#"<path d="M{:.1} {top}V{y}" stroke="{colour}"/>"#, scale.x(tick))?;
        }
        body.push_str(&marks);
    }
    let mut x = 15.0;
    for (peer, colour) in legend.iter().zip(COLOURS) {
        writeln!(body, r#"<circle cx="{x}" cy="42" r="4" fill="{colour}"/><text x="{}" y="46">{peer}</text>"#, x + 9.0)?;
        x += 110.0;
    }
    let height = y + 10.0;
    Ok(format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" font-family="sans-serif" font-size="12">
<rect width="{WIDTH}" height="{height}" fill="#fff"/>
<text x="10" y="22" font-size="14">Cairn's rate ÷ each peer's, with the range of the rounds. Above 1×, Cairn is faster.</text>
{body}</svg>
"##
    ))
}
