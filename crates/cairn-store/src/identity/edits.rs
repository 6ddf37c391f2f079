//! The changes that a user, a group or a managed policy can get, and its limits.

use cairn_policy::{Policy, PolicyKind};
use cairn_types::records::{EntityKind, EntityRecord, PolicyDocument, Tags};
use cairn_types::{StoreFormat, WallTime};

use super::administration::{AdministrationError, AdministrationResult};
use super::entities::{Entities, Refusal};

const GROUPS_MAX: usize = 10;
const ATTACHED_MAX: usize = 20;
const INLINE_MAX: usize = 100;
const VERSIONS_MAX: usize = 5;
/// The limit on the texts of an entity's inline policies or versions. A key's lookup reads all of them.
const DOCUMENT_BYTES_MAX: usize = 64 << 10;
const POLICY_TEXT: &str = "bytes of policy text";
/// Each edit costs a lookup or a search. Replacing all groups and policies of a user takes 260.
const EDITS_MAX: usize = 300;
const TAGS_MAX: usize = 50;
const PATH_BYTES_MAX: usize = 512;
const DESCRIPTION_CHARACTERS_MAX: usize = 1000;

/// One change to an entity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Edit {
    /// Gives it another name.
    Rename(String),
    /// Gives it another path.
    Move(String),
    /// Enables or disables a user.
    Enable(bool),
    /// Adds it to the group, or attaches the policy, of this name. It is no error if that is already so.
    Link(EntityKind, String),
    /// The opposite of [`Edit::Link`].
    Unlink(EntityKind, String),
    /// Adds or replaces an inline policy: its name and its text.
    PutInline(String, String),
    /// Deletes an inline policy, or a version that is not the default.
    DeleteDocument(String),
    /// Adds a version to a managed policy: its text, and whether it becomes the default.
    AddVersion(String, bool),
    /// Makes this text the default version of a managed policy. If that needs room, it deletes the oldest versions, and the
    /// previous default last.
    Update(String),
    /// Makes an existing version the default.
    SetDefault(String),
    /// Adds or replaces tags.
    Tag(Tags),
    /// Removes the tags with these keys.
    Untag(Vec<String>),
}

impl Entities<'_> {
    pub(super) async fn apply(&self, record: &mut EntityRecord, edits: &[Edit], now: WallTime) -> AdministrationResult<()> {
        if edits.len() > EDITS_MAX {
            let message =
                format!("A request can make {EDITS_MAX} changes to a {}. Name each group and policy once.", record.kind);
            return Err(Refusal::Invalid.because(message));
        }
        let mut new_bytes = 0;
        for edit in edits {
            if let Edit::PutInline(_, text) | Edit::AddVersion(text, _) | Edit::Update(text) = edit {
                self.check_all_gateways_read(text).await?;
            }
            match edit {
                Edit::Link(kind, name) => self.link(record, *kind, name).await?,
                Edit::Unlink(kind, name) => self.unlink(record, *kind, name).await?,
                _ => edit_record(record, edit, now)?,
            }
            if matches!(edit, Edit::PutInline(..)) {
                new_bytes += record.documents.last().map_or(0, |added| added.text.len());
            }
            // The new inline policies alone exceed the limit, and no later edit can make them fit. Failing now avoids parsing the
            // remaining policies.
            if new_bytes > DOCUMENT_BYTES_MAX {
                return Err(exceeds(record.kind, DOCUMENT_BYTES_MAX, POLICY_TEXT));
            }
        }
        Ok(())
    }

    /// Refuses a policy that would lock its users out of a gateway of 0.7.0 (U1).
    async fn check_all_gateways_read(&self, text: &str) -> AdministrationResult<()> {
        if self.store.format_status().await?.format < StoreFormat::V6
            && let Ok(policy) = Policy::parse(text, PolicyKind::Identity)
            && policy.has_harmless_mistake()
        {
            let warnings = policy.statement_warnings().join(" ");
            return Err(Refusal::MalformedPolicy.because(format!("{warnings} Correct that, or finalize the store's upgrade.")));
        }
        Ok(())
    }

    async fn link(&self, record: &mut EntityRecord, kind: EntityKind, name: &str) -> AdministrationResult<()> {
        let link = (kind, self.find(kind, name).await?.id);
        if !record.links.contains(&link) {
            record.links.push(link);
        }
        Ok(())
    }

    async fn unlink(&self, record: &mut EntityRecord, kind: EntityKind, name: &str) -> AdministrationResult<()> {
        let found = self.find(kind, name).await;
        if let Ok(target) = &found
            && record.links.contains(&(kind, target.id))
        {
            record.links.retain(|link| *link != (kind, target.id));
            return Ok(());
        }
        if kind == EntityKind::Policy && position(record, name).is_ok() {
            return Err(Refusal::Missing.because(format!("The policy {name} is inline. Delete it instead of detaching it.")));
        }
        found?;
        Err(Refusal::Missing.because(not_linked(record, kind, name)))
    }
}

fn not_linked(record: &EntityRecord, kind: EntityKind, name: &str) -> String {
    let holder = format!("{} {}", record.kind, record.name);
    let is_in_group = record.linked(EntityKind::Group).next().is_some();
    match kind {
        EntityKind::Policy if is_in_group => {
            format!("The policy {name} is not attached to the {holder}. Its groups may have it.")
        }
        EntityKind::Policy => format!("The policy {name} is not attached to the {holder}."),
        _ => format!("The {holder} is not in the group {name}."),
    }
}

/// Makes a change that needs no other entity.
fn edit_record(record: &mut EntityRecord, edit: &Edit, now: WallTime) -> AdministrationResult<()> {
    let is_managed = record.kind == EntityKind::Policy;
    let document = |name: &str, text: &str, is_in_effect| -> AdministrationResult<_> {
        Policy::parse(text, PolicyKind::Identity).map_err(|error| Refusal::MalformedPolicy.because(error.to_string()))?;
        let text = Policy::stored_text(text.trim_start_matches('\u{feff}'));
        Ok(PolicyDocument { name: name.to_owned(), text, created: now, is_in_effect })
    };
    match edit {
        Edit::Rename(name) => record.name.clone_from(name),
        Edit::Move(path) => record.path.clone_from(path),
        Edit::Enable(enabled) if record.kind == EntityKind::User => record.enabled = *enabled,
        Edit::PutInline(name, text) if !is_managed => {
            EntityKind::Policy.check_name(name).map_err(|why| Refusal::Invalid.because(why))?;
            let new = document(name, text, true)?;
            record.documents.retain(|old| !old.name.eq_ignore_ascii_case(name));
            record.documents.push(new);
        }
        Edit::DeleteDocument(name) => {
            let index = position(record, name)?;
            if record.documents.remove(index).is_in_effect && is_managed {
                return Err(Refusal::InUse.because("The default version cannot be deleted. Make another one the default first."));
            }
        }
        Edit::AddVersion(text, is_default) if is_managed => {
            record.last_version += 1;
            let new = document(&format!("v{}", record.last_version), text, *is_default)?;
            if *is_default {
                for old in &mut record.documents {
                    old.is_in_effect = false;
                }
            }
            record.documents.push(new);
        }
        Edit::Update(text) if is_managed => {
            let previous = record.in_effect().next().cloned();
            if previous.as_ref().is_none_or(|previous| previous.text != *text) {
                edit_record(record, &Edit::AddVersion(text.clone(), true), now)?;
            }
            delete_oldest_versions(record, previous.as_ref());
        }
        Edit::SetDefault(name) if is_managed => {
            let default = position(record, name)?;
            for (index, version) in record.documents.iter_mut().enumerate() {
                version.is_in_effect = index == default;
            }
        }
        Edit::Tag(tags) => {
            for (key, value) in tags {
                record.tags.retain(|(old, _)| !old.eq_ignore_ascii_case(key));
                record.tags.push((key.clone(), value.clone()));
            }
        }
        Edit::Untag(keys) => record.tags.retain(|(old, _)| !keys.iter().any(|key| key.eq_ignore_ascii_case(old))),
        _ => return Err(Refusal::Invalid.because(format!("That change does not apply to a {}.", record.kind))),
    }
    Ok(())
}

/// Deletes versions until the policy is within its limits. The previous default goes last.
fn delete_oldest_versions(record: &mut EntityRecord, previous_default: Option<&PolicyDocument>) {
    while record.documents.len() > VERSIONS_MAX || document_bytes(record) > DOCUMENT_BYTES_MAX {
        let was_oldest_default = previous_default.is_some_and(|previous| previous.name == record.documents[0].name);
        if was_oldest_default && record.documents.len() > 2 {
            record.documents.remove(1);
        } else {
            record.documents.remove(0);
        }
    }
}

fn position(record: &EntityRecord, name: &str) -> AdministrationResult<usize> {
    let what = if record.kind == EntityKind::Policy { "version" } else { "inline policy" };
    let found = record.documents.iter().position(|document| document.name.eq_ignore_ascii_case(name));
    found.ok_or_else(|| {
        let names: Vec<_> = record.documents.iter().map(|document| document.name.as_str()).collect();
        let names = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
        Refusal::Missing.because(format!("The {} {} has no {what} {name:.128}. It has {names}.", record.kind, record.name))
    })
}

fn document_bytes(record: &EntityRecord) -> usize {
    record.documents.iter().map(|document| document.text.len()).sum()
}

/// Checks everything about a record that does not depend on others.
pub fn check_limits(record: &EntityRecord) -> AdministrationResult<()> {
    let EntityRecord { kind, name, path, links, description, tags, .. } = record;
    kind.check_name(name).map_err(|why| Refusal::Invalid.because(why))?;
    let is_managed = *kind == EntityKind::Policy;
    let is_path = path.starts_with('/') && path.ends_with('/') && path.bytes().all(|byte| byte.is_ascii_graphic());
    // The kinds are ordered policy, group, user. An entity may link only to an earlier kind.
    let has_invalid_link = links.iter().any(|(target, _)| target >= kind);
    let invalid = if !is_path || path.len() > PATH_BYTES_MAX {
        Some(format!("A path must start and end with /, and have at most {PATH_BYTES_MAX} visible ASCII characters."))
    } else if description.chars().count() > DESCRIPTION_CHARACTERS_MAX {
        Some(format!("A description can have {DESCRIPTION_CHARACTERS_MAX} characters."))
    } else if has_invalid_link {
        Some("Only a user can be in a group, and only a user or a group can have a policy attached.".to_owned())
    } else if is_managed && record.in_effect().count() != 1 {
        Some("A policy needs a document.".to_owned())
    } else {
        None
    };
    if let Some(why) = invalid {
        return Err(Refusal::Invalid.because(why));
    }
    let limits = [
        (record.linked(EntityKind::Group).count(), GROUPS_MAX, "groups"),
        (record.linked(EntityKind::Policy).count(), ATTACHED_MAX, "attached policies"),
        if is_managed {
            (record.documents.len(), VERSIONS_MAX, "versions")
        } else {
            (record.documents.len(), INLINE_MAX, "inline policies")
        },
        (document_bytes(record), DOCUMENT_BYTES_MAX, POLICY_TEXT),
        (tags.len(), TAGS_MAX, "tags"),
    ];
    for (count, max, what) in limits {
        if count > max {
            return Err(exceeds(*kind, max, what));
        }
    }
    Ok(())
}

fn exceeds(kind: EntityKind, max: usize, what: &str) -> AdministrationError {
    Refusal::Limit.because(format!("A {kind} can have {max} {what}."))
}
