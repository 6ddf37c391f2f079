//! Writes the results of IAM's actions.

use cairn_store::api::{AccessKey, Tags};
use cairn_store::entities::Entity;
use cairn_types::WallTime;
use cairn_types::records::{EntityKind, PolicyDocument};

use super::parameters::Paging;
use crate::text::{date, percent};
use crate::xml::writer::XmlWriter;

/// The content of a result.
pub(super) struct Content {
    pub write: Box<dyn FnOnce(&mut XmlWriter) + Send>,
    /// The ID of a new access key, for the audit log.
    pub created_key: Option<String>,
}

impl Content {
    pub fn of(write: impl FnOnce(&mut XmlWriter) + Send + 'static) -> Self {
        Self { write: Box::new(write), created_key: None }
    }

    pub fn empty() -> Self {
        Self::of(|_| {})
    }

    /// A key that manages users is described as AWS describes the root user of an account.
    pub fn root_user(key: &AccessKey) -> Self {
        let account = key.account.number();
        let created = key.created;
        Self::of(move |writer| {
            within(writer, "User", |writer| {
                writer.value("UserId", account);
                writer.text("Arn", &format!("arn:aws:iam::{account}:root"));
                time(writer, "CreateDate", created);
            });
        })
    }

    /// One entity, with its tags.
    pub fn entity(found: Entity) -> Self {
        Self::of(move |writer| within(writer, element(found.record.kind), |writer| entity(writer, &found)))
    }
}

/// One page of a list.
pub(super) struct Items<T> {
    pub items: Vec<T>,
    /// The position of the last item, if more follow.
    pub marker: Option<String>,
}

impl<T: Send + 'static> Items<T> {
    /// Selects a page of a whole list, in the order of `position`.
    pub fn page(mut items: Vec<T>, paging: Paging<'_>, position: impl Fn(&T) -> String) -> Self {
        items.retain(|item| paging.marker.is_none_or(|marker| *position(item) > *marker));
        items.sort_by_cached_key(&position);
        let is_truncated = items.len() > paging.limit as usize;
        items.truncate(paging.limit as usize);
        let marker = if is_truncated { items.last().map(position) } else { None };
        Self { items, marker }
    }

    pub fn write_marker(&self, writer: &mut XmlWriter) {
        writer.value("IsTruncated", self.marker.is_some());
        writer.optional("Marker", self.marker.as_deref());
    }

    pub fn content(self, name: &'static str, write: fn(&mut XmlWriter, &T)) -> Content {
        Content::of(move |writer| {
            members(writer, name, &self.items, write);
            self.write_marker(writer);
        })
    }
}

/// The name of a kind in elements, parameters and actions.
pub(super) fn element(kind: EntityKind) -> &'static str {
    match kind {
        EntityKind::Policy => "Policy",
        EntityKind::Group => "Group",
        EntityKind::User => "User",
    }
}

pub(super) fn within(writer: &mut XmlWriter, name: &str, content: impl FnOnce(&mut XmlWriter)) {
    writer.open(name);
    content(writer);
    writer.close(name);
}

pub(super) fn members<T>(
    writer: &mut XmlWriter,
    name: &str,
    items: impl IntoIterator<Item = T>,
    write: impl Fn(&mut XmlWriter, T),
) {
    within(writer, name, |writer| {
        for item in items {
            within(writer, "member", |writer| write(writer, item));
        }
    });
}

pub(super) fn time(writer: &mut XmlWriter, name: &str, time: WallTime) {
    writer.bytes(name, &date::iso8601_whole_seconds(time.0));
}

pub(super) fn name_and_id(writer: &mut XmlWriter, found: &Entity) {
    let kind = element(found.record.kind);
    writer.text(&format!("{kind}Name"), &found.record.name);
    writer.text(&format!("{kind}Id"), &found.unique_id());
}

pub(super) fn entity(writer: &mut XmlWriter, found: &Entity) {
    let record = &found.record;
    name_and_id(writer, found);
    writer.text("Path", &record.path);
    writer.text("Arn", &found.arn());
    time(writer, "CreateDate", record.created);
    if record.kind == EntityKind::Policy {
        writer.optional("DefaultVersionId", record.in_effect().next().map(|version| version.name.as_str()));
        writer.value("AttachmentCount", found.incoming_links);
        writer.value("PermissionsBoundaryUsageCount", 0);
        writer.value("IsAttachable", true);
        writer.optional("Description", Some(record.description.as_str()).filter(|text| !text.is_empty()));
        time(writer, "UpdateDate", record.documents.last().map_or(record.created, |version| version.created));
    }
    if !record.tags.is_empty() {
        tags(writer, &record.tags);
    }
}

fn tags(writer: &mut XmlWriter, tags: &Tags) {
    members(writer, "Tags", tags, tag);
}

pub(super) fn tag(writer: &mut XmlWriter, (key, value): &(String, String)) {
    writer.text("Key", key);
    writer.text("Value", value);
}

/// As on AWS, a policy's text is percent-encoded.
pub(super) fn document(writer: &mut XmlWriter, name: &str, document: &PolicyDocument) {
    writer.text(name, &percent::encode(&document.text, false));
}

pub(super) fn version(writer: &mut XmlWriter, version: &PolicyDocument) {
    writer.text("VersionId", &version.name);
    writer.value("IsDefaultVersion", version.is_in_effect);
    time(writer, "CreateDate", version.created);
}
