//! The output of `key list --bucket` and `role list --bucket`.

use std::collections::BTreeSet;

use serde::Serialize;

use crate::ClientResult;
use crate::output::Output;

/// The keys or roles that reach a bucket. They are listed apart, because a script may delete all that have a grant on it.
#[derive(Serialize)]
pub struct Reaching<T> {
    /// Those with a grant on the bucket.
    items: Vec<T>,
    /// Those that may reach it in another way.
    others: Vec<T>,
}

impl<T: Serialize> Reaching<T> {
    pub fn new(items: Vec<T>, mut all: Vec<T>, id: impl Fn(&T) -> &String) -> Self {
        let named: BTreeSet<_> = items.iter().map(&id).collect();
        all.retain(|one| !named.contains(id(one)));
        Self { items, others: all }
    }

    /// `noun` is a plural that starts a sentence.
    pub fn print(&self, output: Output, noun: &str, table: impl Fn(&[T]) -> String) -> ClientResult<()> {
        output.verbatim(self, || {
            let others = || format!("{noun} that may reach the bucket without a grant that names it:\n{}", table(&self.others));
            match (self.items.is_empty(), self.others.is_empty()) {
                (_, true) => table(&self.items),
                (true, false) => others(),
                (false, false) => format!("{}\n{}", table(&self.items), others()),
            }
        })
    }
}
