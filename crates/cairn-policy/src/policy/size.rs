//! Estimates the memory of a compiled policy, so that caches can limit their bytes.

use super::binding::Holders;
use super::condition::Condition;
use super::own_keys::OwnKeys;
use super::principal::Principal;
use super::resource::Resource;
use super::{Policy, Statement};

/// The least memory of a map that is not empty.
const MAP_NODE_BYTES: usize = 384;

/// The memory that the allocator uses for this many bytes.
pub(super) fn allocated(bytes: usize) -> usize {
    (bytes + bytes / 8).next_multiple_of(16)
}

/// The memory of a list, and of what its items own.
pub(super) fn of_list<T>(items: &[T], owned: impl Fn(&T) -> usize) -> usize {
    allocated(size_of_val(items)) + items.iter().map(owned).sum::<usize>()
}

impl Policy {
    /// About how many bytes of memory the policy occupies.
    pub fn memory_bytes(&self) -> usize {
        // A statement has each of these names once more.
        let of_name = |(name, _): &(String, u64)| 2 * allocated(name.len()) + 2 * size_of::<(String, u64)>();
        let bound = self.binding.as_ref().map_or(0, |binding| of_list(&binding.names, of_name));
        size_of::<Self>() + of_list(&self.statements, Statement::owned_bytes) + bound
    }

    /// Frees the capacity that the lists have gained while they were parsed.
    pub(super) fn shrink(statements: &mut Vec<Statement>) {
        statements.shrink_to_fit();
        for statement in statements {
            statement.principals.values.shrink_to_fit();
            // `"*"` is the only resource that takes far more memory than text, and repeating it has no effect.
            statement.resources.values.dedup();
            statement.resources.values.shrink_to_fit();
            statement.conditions.shrink_to_fit();
        }
    }
}

impl Statement {
    fn owned_bytes(&self) -> usize {
        let of_principal = |principal: &Principal| match principal {
            Principal::Anyone => 0,
            // The text, and its parts once more.
            Principal::Account { text, .. } | Principal::Service(text) => 2 * allocated(text.len()),
        };
        allocated(self.sid.as_ref().map_or(0, String::len))
            + if self.holders == Holders::default() { 0 } else { MAP_NODE_BYTES }
            + of_list(&self.unknown_actions, |name: &String| allocated(name.len()))
            + of_list(&self.principals.values, of_principal)
            + of_list(&self.resources.values, Resource::owned_bytes)
            + of_list(&self.conditions, Condition::owned_bytes)
            + self.own_keys.as_ref().map_or(0, OwnKeys::owned_bytes)
    }
}
