//! `GetBucketNotificationConfiguration` and `PutBucketNotificationConfiguration`. The store checks the destinations (N6).

use std::collections::BTreeSet;

use cairn_store::api::{Bucket, BucketConfigChange, StoreError};
use cairn_types::ObjectKey;
use cairn_types::records::{Event, NotificationRecord, NotificationRule};
use http::StatusCode;

use super::{ConfigDocument, S3Call};
use crate::error::{S3Error, S3Result};
use crate::feature;
use crate::http::response::{self, S3Response};
use crate::xml::documents;
use crate::xml::reader::Element;
use crate::xml::schema::invalid;
use crate::xml::writer::XmlWriter;

const ROOT: &str = documents::NOTIFICATION.name;
/// The elements that can hold a rule, each with the child that holds its ARN. A stored rule refers to its element by index, so
/// the order must not change.
const ELEMENTS: [(&str, &str); 3] =
    [("QueueConfiguration", "Queue"), ("TopicConfiguration", "Topic"), ("CloudFunctionConfiguration", "CloudFunction")];
/// AWS's limit on the number of rules.
const RULES_MAX: usize = 100;
/// The most remotes that a bucket can notify. Each remote adds a row to a commit for each key, and the rows of a `DeleteObjects`
/// request must fit one commit.
const REMOTES_MAX: usize = 3;
/// The limit on a rule's ID and on its ARN.
pub(super) const NAME_BYTES_MAX: usize = 255;

pub(super) const DOCUMENT: ConfigDocument = ConfigDocument {
    name: "notification",
    schema: documents::NOTIFICATION,
    read: |bucket| Ok(bucket.config.get::<NotificationRecord>().map_err(StoreError::from)?.map(|record| write(&record.rules))),
    parse: |imported| parse(&imported.to_xml()),
    delete: BucketConfigChange::delete::<NotificationRecord>,
};

pub(super) fn get(bucket: &Bucket) -> S3Result<S3Response> {
    Ok(response::xml((DOCUMENT.read)(bucket)?.unwrap_or_else(|| write(&[]))))
}

pub(super) async fn put(call: &mut S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    let document = call.document(call.limits().xml_bytes_max).await?;
    call.change_config(bucket, parse(&document)?).await?;
    Ok(response::empty(StatusCode::OK))
}

/// Parses a `NotificationConfiguration`. An empty one turns notifications off.
fn parse(document: &[u8]) -> S3Result<BucketConfigChange> {
    let root = documents::NOTIFICATION.parse(document)?;
    if root.children.len() > RULES_MAX {
        return Err(invalid(format_args!("The configuration can have at most {RULES_MAX} rules")));
    }
    let mut rules: Vec<NotificationRule> = Vec::new();
    for rule in root.children.iter().map(parse_rule) {
        let rule = rule?;
        // Subscriptions compare the selected events and the filter. Their queue ID does not matter here.
        let is_duplicate = |known: &NotificationRule| known.arn == rule.arn && known.subscription(0) == rule.subscription(0);
        // `mc event add` appends a rule without an ID, even if the bucket already has that rule. A second copy would have no
        // effect.
        if rule.id.is_empty()
            && let Some(known) = rules.iter_mut().find(|known| is_duplicate(known))
        {
            known.events = rule.events;
        } else {
            rules.push(rule);
        }
    }
    assign_ids("Id", rules.iter_mut().map(|rule| &mut rule.id).collect())?;
    let remote_count = rules.iter().map(|rule| &rule.remote).collect::<BTreeSet<_>>().len();
    if remote_count > REMOTES_MAX {
        return Err(S3Error::invalid_request(format!("A bucket can notify at most {REMOTES_MAX} destinations.")));
    }
    Ok(if rules.is_empty() { (DOCUMENT.delete)() } else { BucketConfigChange::put(&NotificationRecord { rules }) })
}

/// Checks that the rules' IDs differ. A rule without an ID gets one that depends only on the document.
pub(super) fn assign_ids(element: &'static str, ids: Vec<&mut String>) -> S3Result<()> {
    let mut used = BTreeSet::new();
    for id in ids.iter().filter(|id| !id.is_empty()) {
        if id.len() > NAME_BYTES_MAX || !used.insert(String::clone(id)) {
            let message = format!("A rule's ID must be unique, and have at most {NAME_BYTES_MAX} bytes");
            return Err(S3Error::invalid_argument(element, id.as_str(), message));
        }
    }
    // Each rule has taken at most one of these IDs, so enough of them are free.
    let free = (1..=2 * ids.len()).map(|number| format!("rule-{number}")).filter(|id| !used.contains(id));
    for (id, free) in ids.into_iter().filter(|id| id.is_empty()).zip(free) {
        *id = free;
    }
    Ok(())
}

fn parse_rule(rule: &Element) -> S3Result<NotificationRule> {
    let Some((element, (_, destination))) = (0..).zip(ELEMENTS).find(|(_, (name, _))| *name == rule.name) else {
        return Err(S3Error::not_implemented("EventBridgeConfiguration", &feature::OTHER_DESTINATIONS));
    };
    let arn = rule.child(destination).map_or_default(Element::word);
    let remote = match arn.split(':').collect::<Vec<_>>()[..] {
        // MinIO's form has the name before the type of the destination.
        ["arn", "minio", _, _, name, _] | ["arn", _, _, _, _, name] | ["arn", _, "lambda", _, _, "function", name]
            if !name.is_empty() && arn.len() <= NAME_BYTES_MAX =>
        {
            name.to_owned()
        }
        _ => {
            let message = "The ARN must be arn:aws:sqs:::NAME, where NAME is a remote that an administrator has defined";
            return Err(S3Error::invalid_argument(destination, arn, message));
        }
    };
    let events = parse_events(rule)?;
    let (prefix, suffix) = parse_filter(rule)?;
    let id = rule.child("Id").map_or_default(|id| id.text.clone());
    Ok(NotificationRule { id, element, arn: arn.to_owned(), remote, events, prefix, suffix })
}

/// Returns the names of a rule's events, each once.
fn parse_events(rule: &Element) -> S3Result<Vec<String>> {
    let mut events: Vec<String> = Vec::new();
    for name in rule.children_named("Event").map(Element::word) {
        if events.iter().any(|known| known == name) {
            continue;
        }
        // `mc event add` asks for reads by default. They cause no events, but `mc event rm` finds the rule only if it has them.
        let is_read = name.starts_with("s3:ObjectAccessed:") && name.len() <= NAME_BYTES_MAX;
        if Event::selected_by(name) == 0 && !is_read {
            return Err(S3Error::invalid_argument("Event", name, "The event is not supported for notifications"));
        }
        events.push(name.to_owned());
    }
    if events.iter().all(|name| Event::selected_by(name) == 0) {
        let message = "A rule needs an event such as s3:ObjectCreated:*. Reads cause no events";
        return Err(S3Error::invalid_argument("Event", "", message));
    }
    Ok(events)
}

/// Returns the prefix and the suffix of a rule's filter.
fn parse_filter(rule: &Element) -> S3Result<(Option<String>, Option<String>)> {
    let mut prefix = None;
    let mut suffix = None;
    for filter in rule.child("Filter").and_then(|filter| filter.child("S3Key")).into_iter().flat_map(|key| &key.children) {
        let name = filter.child("Name").map_or_default(Element::word);
        let slot = match name.to_ascii_lowercase().as_str() {
            "prefix" if prefix.is_none() => &mut prefix,
            "suffix" if suffix.is_none() => &mut suffix,
            _ => return Err(S3Error::invalid_argument("Name", name, "A filter can have one prefix rule and one suffix rule")),
        };
        let value = filter.child("Value").map_or_default(|value| value.text.clone());
        if value.contains('*') || value.len() > ObjectKey::LENGTH_MAX {
            let message = "A filter is the literal start or end of a key: write img/ or .jpg, not img/* or *.jpg";
            return Err(S3Error::invalid_argument("Value", value, message));
        }
        *slot = Some(value);
    }
    Ok((prefix, suffix))
}

fn write(rules: &[NotificationRule]) -> XmlWriter {
    let mut writer = XmlWriter::new(128 + rules.len() * 384);
    writer.open_root(ROOT);
    for rule in rules {
        let (element, destination) = ELEMENTS.get(usize::from(rule.element)).unwrap_or(&ELEMENTS[0]);
        writer.open(element);
        writer.text("Id", &rule.id);
        writer.text(destination, &rule.arn);
        for event in &rule.events {
            writer.text("Event", event);
        }
        if rule.prefix.is_some() || rule.suffix.is_some() {
            writer.open("Filter");
            writer.open("S3Key");
            for (name, value) in [("prefix", &rule.prefix), ("suffix", &rule.suffix)] {
                let Some(value) = value else { continue };
                writer.open("FilterRule");
                writer.text("Name", name);
                writer.text("Value", value);
                writer.close("FilterRule");
            }
            writer.close("S3Key");
            writer.close("Filter");
        }
        writer.close(element);
    }
    writer.close(ROOT);
    writer
}
