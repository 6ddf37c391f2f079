//! The user that a key belongs to, with all policies that apply to it (ADR 55).

use std::sync::Arc;

use cairn_types::records::UserNamesRecord;

use crate::Policy;

/// A user, as one snapshot of the catalog shows it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct User {
    /// The value of `aws:userid`.
    pub id: String,
    /// The value of `aws:username`.
    pub name: String,
    /// The names that it has had, by which bucket policies know it (A7).
    pub names: UserNamesRecord,
    /// The part of its ARN before the name.
    pub path: String,
    /// The values of `aws:PrincipalTag`.
    pub tags: Vec<(String, String)>,
    /// Its own policies, and those of its groups.
    pub policies: Vec<UserPolicy>,
    /// As on MinIO, an imported user who may read a key learns that it is missing.
    pub is_imported: bool,
}

/// One of the policies of a user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserPolicy {
    /// The name of the managed or inline policy.
    pub name: String,
    /// Whether it is an inline policy.
    pub is_inline: bool,
    /// The group through which the user has it.
    pub group: Option<String>,
    /// Its statements.
    pub policy: Arc<Policy>,
}

impl std::fmt::Display for UserPolicy {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "the {}policy {}", if self.is_inline { "inline " } else { "" }, self.name)?;
        self.group.as_ref().map_or(Ok(()), |group| write!(formatter, " of the group {group}"))
    }
}
