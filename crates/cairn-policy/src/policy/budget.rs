//! The limit on the work that policies cause for one request (A9).
//!
//! Work is counted in steps and not in time, so a request gets the same decision on every machine. Each loop over the parts of a
//! policy or the bytes of a value spends steps in proportion to its length.

use std::cell::{Cell, RefCell};
use std::sync::atomic::{AtomicUsize, Ordering};

use super::key::Key;
use super::truth::Uncomputable;

/// The steps that all decisions of one request may still take.
#[derive(Debug)]
pub struct Allowance(AtomicUsize);

impl Allowance {
    /// A user with the most policies of the largest size needs about a third of this to compare a key with each resource.
    pub const STEPS_MAX: usize = 1 << 19;
    const STEPS_PER_ITEM: usize = 1 << 16;

    /// The remaining steps.
    pub fn remaining(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// Adds the steps for one more item of a request that decides many, such as a key of `DeleteObjects`. The caller lets other
    /// requests run between items. An exhausted allowance stays so.
    pub fn add_item(&self) {
        let remaining = self.remaining();
        if remaining > 0 {
            self.0.store((remaining + Self::STEPS_PER_ITEM).min(Self::STEPS_MAX), Ordering::Relaxed);
        }
    }

    /// Runs one decision. Returns `None` if the steps did not suffice, because a search may then have missed a `Deny`.
    pub(crate) fn spend_on<T>(&self, decide: impl FnOnce(&Budget) -> T) -> Option<T> {
        let budget = Budget::of(self.remaining());
        let decision = decide(&budget);
        self.0.store(budget.steps.get(), Ordering::Relaxed);
        if budget.is_exceeded.get() { None } else { Some(decision) }
    }
}

impl Default for Allowance {
    fn default() -> Self {
        Self(AtomicUsize::new(Self::STEPS_MAX))
    }
}

/// The part of an [`Allowance`] that a running decision has left.
pub(crate) struct Budget {
    steps: Cell<usize>,
    is_exceeded: Cell<bool>,
    /// The headers and parameters that the decision has read. There are a few dozen such keys.
    values: RefCell<Vec<(Key, Option<String>)>>,
}

impl Budget {
    fn of(steps: usize) -> Self {
        Self { steps: Cell::new(steps), is_exceeded: Cell::new(false), values: RefCell::default() }
    }

    /// For a comparison outside a request.
    pub(super) fn full() -> Self {
        Self::of(Allowance::STEPS_MAX)
    }

    /// Once this has failed, every later call fails.
    pub(super) fn spend(&self, steps: usize) -> Result<(), Uncomputable> {
        let remaining = self.steps.get();
        if steps < remaining {
            self.steps.set(remaining - steps);
            return Ok(());
        }
        self.steps.set(0);
        self.is_exceeded.set(true);
        Err(Uncomputable)
    }

    /// Reads a header or a parameter once for each decision. Its length does not show what it costs, because the request may
    /// have a long text that is parsed into a short value.
    pub(super) fn read_once(&self, key: &Key, read: impl FnOnce() -> Option<String>) -> Option<String> {
        if let Some((_, value)) = self.values.borrow().iter().find(|(known, _)| known == key) {
            return value.clone();
        }
        let value = read();
        self.values.borrow_mut().push((key.clone(), value.clone()));
        value
    }
}

#[cfg(test)]
mod tests;
