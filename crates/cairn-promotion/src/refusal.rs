//! Explains a refusal to an administrator.

use cairn_catalog::postgres::gate::{Record, Refusal};

use crate::cluster::REPLACE_RECORD;
use crate::survey::Survey;

/// Returns a clause with the reason, and the servers that the store waits for.
pub fn explain(refusal: &Refusal<String>, candidate: &str, record: &Record<String>, survey: &Survey) -> (String, Vec<String>) {
    let silence = |name: &str| match survey.silent.get(name) {
        Some(error) => format!("{name} does not respond ({error})"),
        None => format!("{name} is not a member"),
    };
    let approved = &record.approved;
    match refusal {
        Refusal::Silent(name) if *name == approved.server => {
            (format!("timeline {} was approved for {name}, and {}", approved.timeline, silence(name)), vec![name.clone()])
        }
        Refusal::Silent(name) => (silence(name), vec![name.clone()]),
        Refusal::NotFenced => ("a gateway may still have a lease".to_owned(), Vec::new()),
        Refusal::NoSecondServer => {
            let others = survey.reports.iter().map(|report| &report.server).chain(survey.silent.keys());
            let others: Vec<_> = others.filter(|name| *name != candidate && !record.excludes(name)).cloned().collect();
            let mut reason = format!("no second server proves that {candidate} has every commit");
            for name in &others {
                let state = if survey.report(name).is_some() { format!("{name} still replays its WAL") } else { silence(name) };
                reason = format!("{reason}; {state}");
            }
            (reason, others)
        }
        Refusal::Behind(name) => (format!("{name} has more WAL than {candidate}"), vec![name.clone()]),
        Refusal::WrongTimeline(name) if record.excludes(&candidate.to_owned()) => {
            (format!("{candidate} is excluded until it has followed or copied the primary"), vec![name.clone()])
        }
        Refusal::WrongTimeline(name) => {
            (format!("{candidate} is not on the approved timeline {}", approved.timeline), vec![name.clone()])
        }
        Refusal::Unapproved(name) if survey.report(name).is_some_and(|report| report.system != record.system) => {
            let reason = format!("{name} has another system identifier than the approval record, as after a restore");
            (format!("{reason}. {REPLACE_RECORD}"), vec![name.clone()])
        }
        Refusal::Unapproved(name) => {
            let reason = format!("the history of {name} contradicts the approval of timeline {}", approved.timeline);
            (format!("{reason} for {}", approved.server), vec![name.clone()])
        }
    }
}
