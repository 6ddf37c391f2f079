//! Classifies chunks by the states of their copies, and adds them up (B16). No I/O.

use cairn_types::ZoneIndex;
use cairn_zone::CopyState;
use serde::{Deserialize, Serialize};

use crate::losses::KnownLoss;

/// How well a chunk is protected, best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Condition {
    /// Every copy or shard is present.
    Healthy,
    /// It cannot be read, and no version or upload needs it.
    Unneeded,
    /// It lacks a copy or a shard, and survives the loss of any zone.
    Degraded,
    /// The loss of one more zone makes it unreadable.
    AtRisk,
    /// It is lost, and an administrator has accepted that.
    Accepted,
    /// It is unreadable until an offline zone or server returns.
    Unavailable,
    /// It is unreadable, because copies are corrupt or missing.
    Lost,
}

impl Condition {
    /// `copies` has one state for each slot of the layout, of which a read takes `needed`. `loss` is the chunk's known loss.
    #[must_use]
    pub fn of(copies: &[(ZoneIndex, CopyState)], needed: usize, loss: Option<KnownLoss>) -> Self {
        let count = |states: &[CopyState]| copies.iter().filter(|(_, state)| states.contains(state)).count();
        let left_without = |lost: ZoneIndex| {
            let others = copies.iter().filter(|(zone, _)| *zone != lost);
            others.filter(|(_, state)| matches!(state, CopyState::Present | CopyState::Retired)).count()
        };
        match loss {
            Some(KnownLoss::Accepted) => Self::Accepted,
            Some(KnownLoss::Lost) => Self::Lost,
            Some(KnownLoss::Unneeded) => Self::Unneeded,
            None if count(&[CopyState::Present]) == copies.len() => Self::Healthy,
            None if copies.len() - count(&[CopyState::Missing]) < needed => Self::Lost,
            None if copies.len() - count(&[CopyState::Missing, CopyState::Unavailable]) < needed => Self::Unavailable,
            None if ZoneIndex::ALL.into_iter().any(|zone| left_without(zone) < needed) => Self::AtRisk,
            None => Self::Degraded,
        }
    }

    /// Whether a read of an object that has the chunk fails.
    #[must_use]
    pub fn is_unreadable(self) -> bool {
        self >= Self::Accepted
    }
}

/// Some chunks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Amount {
    /// Their number.
    pub chunks: u64,
    /// Their data bytes, each counted once.
    pub bytes: u64,
}

impl Amount {
    fn add(&mut self, bytes: u32) {
        self.chunks += 1;
        self.bytes += u64::from(bytes);
    }
}

/// The data that is not fully protected.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Figures {
    /// What cannot be read now, apart from accepted losses.
    pub unreadable: Amount,
    /// What the loss of one more zone would make unreadable. It is a part of `degraded`.
    pub at_risk: Amount,
    /// What can be read, and lacks a copy or a shard.
    pub degraded: Amount,
    /// The losses that an administrator has accepted.
    pub accepted: Amount,
}

impl Figures {
    pub(crate) fn add(&mut self, condition: Condition, bytes: u32) {
        match condition {
            Condition::Healthy | Condition::Unneeded => {}
            Condition::Degraded => self.degraded.add(bytes),
            Condition::AtRisk => {
                self.degraded.add(bytes);
                self.at_risk.add(bytes);
            }
            Condition::Accepted => self.accepted.add(bytes),
            Condition::Unavailable | Condition::Lost => self.unreadable.add(bytes),
        }
    }

    /// Accounts for a chunk that was added as `recorded`, and that its corrupt copies put in the condition `actual`.
    pub(crate) fn worsen(&mut self, recorded: Condition, actual: Condition, bytes: u32) {
        match (recorded, actual) {
            (Condition::Healthy, _) => self.add(actual, bytes),
            (Condition::Degraded, Condition::AtRisk) => self.at_risk.add(bytes),
            _ => {}
        }
    }

    fn combine(self, other: Self, each: fn(u64, u64) -> u64) -> Self {
        let both =
            |one: Amount, other: Amount| Amount { chunks: each(one.chunks, other.chunks), bytes: each(one.bytes, other.bytes) };
        Self {
            unreadable: both(self.unreadable, other.unreadable),
            at_risk: both(self.at_risk, other.at_risk),
            degraded: both(self.degraded, other.degraded),
            accepted: both(self.accepted, other.accepted),
        }
    }

    /// The best lower bound that two lower bounds give.
    pub(crate) fn max(self, other: Self) -> Self {
        self.combine(other, u64::max)
    }

    /// Counts some chunks as `new` instead of `old`. Partial figures may not contain `old` yet.
    pub(crate) fn replace(self, old: Self, new: Self) -> Self {
        let sum = self.combine(old, u64::saturating_sub).combine(new, u64::saturating_add);
        // `at_risk` is a part of `degraded`, so `degraded` must not be smaller.
        sum.max(Self { degraded: sum.at_risk, ..sum })
    }

    /// Counts the unreadable chunks as at risk.
    pub(crate) fn at_most_at_risk(self) -> Self {
        let old = Self { unreadable: self.unreadable, ..Self::default() };
        self.replace(old, Self { at_risk: self.unreadable, degraded: self.unreadable, ..Self::default() })
    }

    /// The worst condition, apart from accepted losses. All unreadable chunks count as unavailable.
    pub(crate) fn worst(&self) -> Condition {
        let classes =
            [(self.unreadable, Condition::Unavailable), (self.at_risk, Condition::AtRisk), (self.degraded, Condition::Degraded)];
        classes.into_iter().find(|(amount, _)| amount.chunks > 0).map_or(Condition::Healthy, |(_, condition)| condition)
    }

    /// Whether nothing is unreadable or awaits repair, apart from accepted losses.
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        self.unreadable.chunks == 0 && self.degraded.chunks == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One letter for each copy, and one word for each zone.
    fn condition(zones: &str, loss: Option<KnownLoss>) -> Condition {
        let state = |letter| match letter {
            'p' => CopyState::Present,
            'q' => CopyState::Unverified,
            'r' => CopyState::Retired,
            'u' => CopyState::Unavailable,
            _ => CopyState::Missing,
        };
        let words = ZoneIndex::ALL.into_iter().zip(zones.split(' '));
        let copies: Vec<_> = words.flat_map(|(zone, word)| word.chars().map(move |letter| (zone, state(letter)))).collect();
        Condition::of(&copies, if copies.len() == 3 { 1 } else { 5 }, loss)
    }

    #[test]
    fn b16_each_layout_is_classified_by_what_a_read_needs() {
        use Condition::{Accepted, AtRisk, Degraded, Healthy, Lost, Unavailable};
        for (zones, expected) in [
            ("p p p", Healthy),
            ("p p u", Degraded),
            ("r r r", Degraded),
            ("p q q", AtRisk),
            ("- r u", AtRisk),
            ("u - u", Unavailable),
            ("- - -", Lost),
            ("ppp ppp ppp", Healthy),
            ("ppp ppp pp-", Degraded),
            ("ppp pp- pp-", AtRisk),
            ("uuu ppp pp-", AtRisk),
            ("uuu ppp p--", Unavailable),
            ("--- ppp p--", Lost),
            ("--- ppp rrr", AtRisk),
        ] {
            assert_eq!(condition(zones, None), expected, "{zones}");
        }
        assert_eq!(
            [KnownLoss::Lost, KnownLoss::Accepted, KnownLoss::Unneeded].map(|loss| condition("p p p", Some(loss))),
            [Lost, Accepted, Condition::Unneeded]
        );
    }
}
