//! The verdict on the stored data, in the words that `zone status`, `doctor` and the console share.

use cairn_admin_api::{Amount, DataState, Figures, Verdict};

use super::{bytes, count, span};

/// Formats an amount: `6.00 MiB in 3 chunks`.
pub fn amount(amount: Amount) -> String {
    format!("{} in {}", bytes(amount.bytes), count(amount.chunks, "chunk", "chunks"))
}

/// The state in one or two words.
pub fn state(state: DataState) -> &'static str {
    match state {
        DataState::Healthy => "healthy",
        DataState::Degraded => "degraded",
        DataState::AtRisk => "AT RISK",
        DataState::Unknown => "unknown",
        DataState::Unreadable => "UNREADABLE",
    }
}

/// What is wrong with the catalog and with the shares of the master keys.
fn metadata(verdict: &Verdict) -> impl Iterator<Item = String> {
    let catalog = verdict.catalog.map(|state| match state {
        DataState::Unreadable => "Some rows of the catalog cannot be read.",
        DataState::AtRisk => "At most one zone has an intact catalog online.",
        _ => "Only two zones have an intact catalog online.",
    });
    let master_key = verdict.master_key.map(|state| match state {
        DataState::AtRisk => "A master key lacks a share.",
        _ => "A share of the master keys cannot be checked.",
    });
    catalog.into_iter().chain(master_key).map(str::to_owned)
}

fn amounts(figures: Figures, qualifier: &str) -> Vec<String> {
    let all = [
        ("Cannot be read", figures.unreadable),
        ("Unreadable if one more zone fails", figures.at_risk),
        ("Lacks a copy or a shard", figures.degraded),
        ("Accepted as lost", figures.accepted),
    ];
    all.into_iter()
        .filter(|(_, some)| some.chunks > 0)
        .map(|(what, some)| format!("{what}: {qualifier}{}.", amount(some)))
        .collect()
}

/// Explains a verdict: one sentence for each amount of affected data, and for each problem of the catalog or the master keys.
pub fn sentences(verdict: &Verdict) -> Vec<String> {
    let Some(figures) = verdict.figures else {
        let unknown = "The figures are unknown until the catalog responds, the zones have opened, and the jobs survey and losses \
                       have read the records.";
        let found = amounts(verdict.found.unwrap_or_default(), "at least ");
        return found.into_iter().chain([unknown.to_owned()]).chain(metadata(verdict)).collect();
    };
    let mut sentences = amounts(figures, "");
    sentences.extend(metadata(verdict));
    if sentences.is_empty() && verdict.state == DataState::Healthy {
        sentences.push("Every chunk has all its copies or shards.".to_owned());
    } else if sentences.is_empty() {
        sentences.push("Corrupt copies wait for repair.".to_owned());
    }
    match verdict.age_seconds {
        0 => {}
        age @ ..120 => sentences.push(format!("These figures are {age} s old.")),
        age => sentences.push(format!("These figures are {} old.", span(age))),
    }
    sentences
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn b16_the_figures_have_their_age_or_are_unknown() {
        let some = |chunks| Amount { chunks, bytes: chunks << 20 };
        let figures = Figures { unreadable: some(1), at_risk: some(2), degraded: some(5), accepted: some(0) };
        let verdict = Verdict {
            state: DataState::Unreadable,
            figures: Some(figures),
            found: None,
            age_seconds: 600,
            catalog: None,
            master_key: None,
        };
        let expected = [
            "Cannot be read: 1.00 MiB in 1 chunk.",
            "Unreadable if one more zone fails: 2.00 MiB in 2 chunks.",
            "Lacks a copy or a shard: 5.00 MiB in 5 chunks.",
            "These figures are 10 minutes old.",
        ];
        assert_eq!(sentences(&verdict), expected);
        assert!(sentences(&Verdict { figures: None, ..verdict })[0].starts_with("The figures are unknown"));
        let partial = sentences(&Verdict { figures: None, found: Some(figures), ..verdict });
        assert_eq!(partial[1], "Unreadable if one more zone fails: at least 2.00 MiB in 2 chunks.");
        assert!(partial[3].starts_with("The figures are unknown"));
        let at_risk = Some(DataState::AtRisk);
        let metadata =
            Verdict { figures: Some(Figures::default()), age_seconds: 0, catalog: at_risk, master_key: at_risk, ..verdict };
        assert_eq!(sentences(&metadata), ["At most one zone has an intact catalog online.", "A master key lacks a share."]);
    }
}
