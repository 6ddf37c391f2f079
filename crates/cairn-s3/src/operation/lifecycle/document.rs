//! Parses and writes the `LifecycleConfiguration` document.

use std::collections::BTreeSet;

use cairn_types::lifecycle::TRANSITION_CLASSES;
use cairn_types::records::{
    FilterForm, LifecycleFilter, LifecycleRecord, LifecycleRule, NoncurrentSchedule, Schedule, StorageClass,
};

use crate::error::{S3Error, S3Result, code};
use crate::operation::tagging::{OBJECT_TAGS_MAX, TAG_KEY_CHARACTERS_MAX, TAG_VALUE_CHARACTERS_MAX};
use crate::text::date;
use crate::xml::documents;
use crate::xml::reader::Element;
use crate::xml::schema::invalid;
use crate::xml::writer::XmlWriter;

/// AWS's limit on the number of rules.
const RULES_MAX: usize = 1000;
/// AWS's limit on the length of a rule ID.
const ID_CHARACTERS_MAX: usize = 255;
/// The limit on a prefix, which is the maximum length of an object key.
const PREFIX_BYTES_MAX: usize = 1024;
/// AWS's limit on `NewerNoncurrentVersions`.
const NEWER_VERSIONS_MAX: u32 = 100;
const DAY_MS: u64 = 86_400_000;

const LARGER: &str = "ObjectSizeGreaterThan";
const SMALLER: &str = "ObjectSizeLessThan";
const MARKERS: &str = "ExpiredObjectDeleteMarker";
const NEWER: &str = "NewerNoncurrentVersions";
const ABORT: &str = "AbortIncompleteMultipartUpload";
const NONCURRENT_EXPIRATION: &str = "NoncurrentVersionExpiration";
const NONCURRENT_TRANSITION: &str = "NoncurrentVersionTransition";

/// The exact text of a child. Whitespace is significant in prefixes and tags.
fn text<'a>(parent: &'a Element, name: &str) -> Option<&'a str> {
    parent.child(name).map(|child| child.text.as_str())
}

fn required<T>(value: Option<T>, parent: &Element, name: &str) -> S3Result<T> {
    value.ok_or_else(|| invalid(format_args!("{} needs {name}", parent.name)))
}

/// A child's integer value, which must be at least `min` (0 or 1).
fn integer<T: TryFrom<i64>>(parent: &Element, name: &'static str, min: i64) -> S3Result<Option<T>> {
    let Some(text) = text(parent, name).map(str::trim) else { return Ok(None) };
    let not_integer = || invalid(format_args!("{name} must be an integer within AWS's range"));
    let value: i64 = text.parse().map_err(|_| not_integer())?;
    if value < min {
        let kind = if min == 0 { "nonnegative" } else { "positive" };
        return Err(S3Error::invalid_argument(
            name,
            text,
            format!("'{name}' for {} action must be a {kind} integer", parent.name),
        ));
    }
    T::try_from(value).map(Some).map_err(|_| not_integer())
}

/// A count of days or versions. AWS stores these as signed 32-bit integers.
fn count(parent: &Element, name: &'static str, min: i64) -> S3Result<Option<u32>> {
    Ok(integer::<i32>(parent, name, min)?.map(i32::unsigned_abs))
}

/// Parses a `LifecycleConfiguration`. A rule without an ID gets one that depends only on the document.
pub fn parse_lifecycle(document: &[u8]) -> S3Result<LifecycleRecord> {
    let root = documents::LIFECYCLE.parse(document)?;
    if !(1..=RULES_MAX).contains(&root.children.len()) {
        return Err(invalid(format_args!("The configuration must have 1 to {RULES_MAX} rules")));
    }
    let mut rules: Vec<LifecycleRule> = Vec::new();
    for (position, element) in (1..).zip(&root.children) {
        rules.push(parse_rule(element).map_err(|error| with_position(error, position))?);
    }
    assign_ids(&mut rules)?;
    Ok(LifecycleRecord { rules, minimum_size_varies: false })
}

/// Checks that the rules' IDs differ, and gives each rule without an ID the first free one of the form `rule-N`.
fn assign_ids(rules: &mut [LifecycleRule]) -> S3Result<()> {
    let mut ids = BTreeSet::new();
    for rule in rules.iter().filter(|rule| !rule.id.is_empty()) {
        if !ids.insert(rule.id.clone()) {
            let message = "Rule ID must be unique. Found same ID for more than one rule";
            return Err(S3Error::invalid_argument("ID", &rule.id, message));
        }
    }
    // Each rule has taken at most one of these IDs, so enough of them are free.
    let free = (1..=2 * RULES_MAX).map(|number| format!("rule-{number}")).filter(|id| !ids.contains(id));
    for (rule, id) in rules.iter_mut().filter(|rule| rule.id.is_empty()).zip(free) {
        rule.id = id;
    }
    Ok(())
}

/// Adds the rule's position to a `MalformedXML` error. Other errors keep AWS's wording.
fn with_position(error: S3Error, position: usize) -> S3Error {
    if *error.code() == code::MALFORMED_XML {
        S3Error::with_message(error.code(), format!("Rule {position}: {}", error.message()))
    } else {
        error
    }
}

fn parse_rule(element: &Element) -> S3Result<LifecycleRule> {
    let id = text(element, "ID").unwrap_or_default().to_owned();
    if id.chars().count() > ID_CHARACTERS_MAX {
        return Err(S3Error::invalid_argument("ID", id, "ID length should not exceed allowed limit of 255"));
    }
    let is_enabled = match text(element, "Status").map(str::trim) {
        Some("Enabled") => true,
        Some("Disabled") => false,
        _ => return Err(invalid("Status must be Enabled or Disabled")),
    };
    let mut rule = LifecycleRule { id, is_enabled, filter: parse_filter(element)?, ..LifecycleRule::default() };
    if let Some(expiration) = element.child("Expiration") {
        rule.expiration = parse_schedule(expiration, 1)?;
        let has_schedule = rule.expiration.is_some();
        rule.removes_markers = match text(expiration, MARKERS).map(str::trim) {
            None if has_schedule => None,
            Some("false") => Some(false),
            Some("true") if !has_schedule => Some(true),
            _ => return Err(invalid(format_args!("Expiration needs one of Days, Date and {MARKERS} (true or false)"))),
        };
    }
    for transition in element.children_named("Transition") {
        rule.transitions.push((required(parse_schedule(transition, 0)?, transition, "Days or Date")?, parse_class(transition)?));
    }
    if let Some(expiration) = element.child(NONCURRENT_EXPIRATION) {
        rule.noncurrent_expiration = Some(parse_noncurrent(expiration, 1, rule.filter.form)?);
    }
    for transition in element.children_named(NONCURRENT_TRANSITION) {
        rule.noncurrent_transitions.push((parse_noncurrent(transition, 0, rule.filter.form)?, parse_class(transition)?));
    }
    if let Some(abort) = element.child(ABORT) {
        rule.abort_after_days = Some(required(count(abort, "DaysAfterInitiation", 1)?, abort, "DaysAfterInitiation")?);
    }
    check_actions(&rule)?;
    Ok(rule)
}

pub(in crate::operation) fn parse_filter(rule: &Element) -> S3Result<LifecycleFilter> {
    let (form, conditions) = match (rule.child("Prefix"), rule.child("Filter")) {
        (Some(_), None) => (FilterForm::Rule, rule),
        (None, Some(filter)) => {
            if filter.children.len() > 1 {
                return Err(invalid("several conditions in a Filter must be wrapped in And"));
            }
            match filter.child("And") {
                Some(and) => (FilterForm::And, and),
                None => (FilterForm::Filter, filter),
            }
        }
        _ => return Err(invalid("a Rule needs either Filter or Prefix; an empty Filter selects all objects")),
    };
    let prefix = text(conditions, "Prefix").map(str::to_owned);
    if prefix.as_ref().is_some_and(|prefix| prefix.len() > PREFIX_BYTES_MAX) {
        return Err(S3Error::invalid_request("The maximum size of a prefix is 1024"));
    }
    let tags = parse_filter_tags(conditions)?;
    let larger_than = integer::<u64>(conditions, LARGER, 0)?;
    let smaller_than = integer::<u64>(conditions, SMALLER, 1)?;
    if let (Some(lower), Some(upper)) = (larger_than, smaller_than)
        && lower >= upper
    {
        return Err(S3Error::invalid_request(format!("'{SMALLER}' has to be a value greater than '{LARGER}'.")));
    }
    Ok(LifecycleFilter { form, prefix, tags, larger_than, smaller_than })
}

fn parse_filter_tags(conditions: &Element) -> S3Result<Vec<(String, String)>> {
    let mut tags: Vec<(String, String)> = Vec::new();
    for tag in conditions.children_named("Tag") {
        let key = required(text(tag, "Key"), tag, "Key")?;
        let value = text(tag, "Value").unwrap_or_default();
        if !(1..=TAG_KEY_CHARACTERS_MAX).contains(&key.chars().count()) || value.chars().count() > TAG_VALUE_CHARACTERS_MAX {
            return Err(S3Error::invalid_request("A Tag's Key must have 1 to 128 characters, and its Value at most 256."));
        }
        if tags.iter().any(|(other, _)| other == key) {
            return Err(S3Error::invalid_request("Duplicate Tag Keys are not allowed."));
        }
        if tags.len() == OBJECT_TAGS_MAX {
            return Err(S3Error::invalid_request("A Filter can have at most 10 tags, because no object has more."));
        }
        tags.push((key.to_owned(), value.to_owned()));
    }
    Ok(tags)
}

fn parse_schedule(action: &Element, days_min: i64) -> S3Result<Option<Schedule>> {
    match (count(action, "Days", days_min)?, text(action, "Date").map(str::trim)) {
        (days, None) => Ok(days.map(Schedule::Days)),
        (None, Some(text)) => match date::parse_iso8601(text).or_else(|| date::parse_iso8601(&format!("{text}T00:00:00Z"))) {
            Some(time) if time.is_multiple_of(DAY_MS) => Ok(Some(Schedule::Date(time))),
            Some(_) => Err(S3Error::invalid_argument("Date", text, "'Date' must be at midnight GMT")),
            None => Err(invalid("Date must be an ISO 8601 date such as 2030-01-01T00:00:00Z")),
        },
        (Some(_), Some(_)) => Err(invalid(format_args!("{} cannot have both Days and Date", action.name))),
    }
}

fn parse_noncurrent(action: &Element, days_min: i64, form: FilterForm) -> S3Result<NoncurrentSchedule> {
    let days = required(count(action, "NoncurrentDays", days_min)?, action, "NoncurrentDays")?;
    match count(action, NEWER, 1)? {
        Some(_) if form == FilterForm::Rule => {
            Err(S3Error::invalid_request(format!("{NEWER} element can only be used in a rule that has a Filter.")))
        }
        Some(newer) if newer > NEWER_VERSIONS_MAX => {
            Err(S3Error::invalid_argument(NEWER, newer.to_string(), format!("'{NEWER}' must be at most {NEWER_VERSIONS_MAX}")))
        }
        newer_versions => Ok(NoncurrentSchedule { days, newer_versions }),
    }
}

fn parse_class(transition: &Element) -> S3Result<StorageClass> {
    let name = required(text(transition, "StorageClass"), transition, "StorageClass")?.trim();
    TRANSITION_CLASSES.into_iter().find(|class| class.name() == name).ok_or_else(|| {
        let accepted = TRANSITION_CLASSES.map(StorageClass::name).join(", ");
        invalid(format_args!("a transition cannot lead to the storage class {name:.64}; use one of {accepted}"))
    })
}

/// Checks the combinations that AWS rejects.
fn check_actions(rule: &LifecycleRule) -> S3Result<()> {
    if !rule.acts_on_versions() && rule.removes_markers.is_none() && rule.abort_after_days.is_none() {
        return Err(S3Error::invalid_request("At least one action needs to be specified in a rule"));
    }
    // Uploads and delete markers have neither tags nor a size.
    for (action, is_present) in [(ABORT, rule.abort_after_days.is_some()), (MARKERS, rule.removes_markers == Some(true))] {
        if is_present && (rule.filter.has_size() || !rule.filter.tags.is_empty()) {
            let condition = if rule.filter.has_size() { "Object Size" } else { "Tags" };
            return Err(S3Error::invalid_request(format!("{action} cannot be specified with {condition}.")));
        }
    }
    let order = |schedule: Schedule| match schedule {
        Schedule::Days(days) => ActionTime { unit: "Days", time: u64::from(days) },
        Schedule::Date(date) => ActionTime { unit: "Date", time: date },
    };
    let transitions = rule.transitions.iter().map(|(schedule, class)| (order(*schedule), *class));
    check_order("Transition", transitions, "Expiration", rule.expiration.map(order))?;
    let order = |schedule: NoncurrentSchedule| ActionTime { unit: "NoncurrentDays", time: u64::from(schedule.days) };
    let transitions = rule.noncurrent_transitions.iter().map(|(schedule, class)| (order(*schedule), *class));
    check_order(NONCURRENT_TRANSITION, transitions, NONCURRENT_EXPIRATION, rule.noncurrent_expiration.map(order))
}

/// When an action is due. `unit` is the name of the element that holds `time`.
#[derive(Clone, Copy)]
struct ActionTime {
    unit: &'static str,
    time: u64,
}

/// Checks that transitions have different classes, use one unit of time, and come before the expiration.
fn check_order(
    name: &str,
    transitions: impl Iterator<Item = (ActionTime, StorageClass)>,
    expiration_name: &str,
    expiration: Option<ActionTime>,
) -> S3Result<()> {
    let mut classes = BTreeSet::new();
    let mut first_unit = expiration.map(|expiration| expiration.unit);
    for (ActionTime { unit, time }, class) in transitions {
        if !classes.insert(class) {
            return Err(S3Error::invalid_request(format!(
                "'StorageClass' must be different for '{name}' actions in same 'Rule'"
            )));
        }
        if *first_unit.get_or_insert(unit) != unit {
            return Err(S3Error::invalid_request(
                "Found mixed 'Date' and 'Days' based Expiration and Transition actions in lifecycle rule",
            ));
        }
        if let Some(ActionTime { time: end, .. }) = expiration
            && end <= time
        {
            let message = format!("'{unit}' in the {expiration_name} action must be greater than '{unit}' in the {name} action");
            return Err(S3Error::invalid_argument(unit, end.to_string(), message));
        }
    }
    Ok(())
}

/// Writes the configuration in the form in which it was parsed.
#[must_use]
pub fn write_lifecycle(record: &LifecycleRecord) -> XmlWriter {
    let mut writer = XmlWriter::new(128 + record.rules.len() * 256);
    writer.open_root("LifecycleConfiguration");
    for rule in &record.rules {
        writer.open("Rule");
        writer.text("ID", &rule.id);
        write_filter(&mut writer, &rule.filter);
        writer.text("Status", if rule.is_enabled { "Enabled" } else { "Disabled" });
        if rule.expiration.is_some() || rule.removes_markers.is_some() {
            writer.open("Expiration");
            if let Some(schedule) = rule.expiration {
                write_schedule(&mut writer, schedule);
            }
            if let Some(removes) = rule.removes_markers {
                writer.value(MARKERS, removes);
            }
            writer.close("Expiration");
        }
        for (schedule, class) in &rule.transitions {
            writer.open("Transition");
            write_schedule(&mut writer, *schedule);
            writer.text("StorageClass", class.name());
            writer.close("Transition");
        }
        if let Some(schedule) = rule.noncurrent_expiration {
            write_noncurrent(&mut writer, NONCURRENT_EXPIRATION, schedule, None);
        }
        for (schedule, class) in &rule.noncurrent_transitions {
            write_noncurrent(&mut writer, NONCURRENT_TRANSITION, *schedule, Some(*class));
        }
        if let Some(days) = rule.abort_after_days {
            writer.open(ABORT);
            writer.value("DaysAfterInitiation", days);
            writer.close(ABORT);
        }
        writer.close("Rule");
    }
    writer.close("LifecycleConfiguration");
    writer
}

pub(in crate::operation) fn write_filter(writer: &mut XmlWriter, filter: &LifecycleFilter) {
    let wrappers: &[&str] = match filter.form {
        FilterForm::Rule => &[],
        FilterForm::Filter => &["Filter"],
        FilterForm::And => &["Filter", "And"],
    };
    for name in wrappers {
        writer.open(name);
    }
    writer.optional("Prefix", filter.prefix.as_deref());
    for (key, value) in &filter.tags {
        writer.open("Tag");
        writer.text("Key", key);
        writer.text("Value", value);
        writer.close("Tag");
    }
    for (name, bound) in [(LARGER, filter.larger_than), (SMALLER, filter.smaller_than)] {
        if let Some(bound) = bound {
            writer.value(name, bound);
        }
    }
    for name in wrappers.iter().rev() {
        writer.close(name);
    }
}

fn write_schedule(writer: &mut XmlWriter, schedule: Schedule) {
    match schedule {
        Schedule::Days(days) => writer.value("Days", days),
        Schedule::Date(time) => writer.bytes("Date", &date::iso8601(time)),
    }
}

fn write_noncurrent(writer: &mut XmlWriter, name: &str, schedule: NoncurrentSchedule, class: Option<StorageClass>) {
    writer.open(name);
    writer.value("NoncurrentDays", schedule.days);
    if let Some(newer) = schedule.newer_versions {
        writer.value(NEWER, newer);
    }
    writer.optional("StorageClass", class.map(StorageClass::name));
    writer.close(name);
}
