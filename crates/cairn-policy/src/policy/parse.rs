//! The policy grammar. Each error is a sentence for the policy's author.

use super::binding::Holders;
use super::json::{self, Json, Members};
use super::message::{quote, unknown};
use super::own_keys::{OwnKeys, check_spelling};
use super::pattern::PatternParser;
use super::principal::Principal;
use super::resource::{self, Resource, split_arn};
use super::{Effect, Policy, PolicyKind, Selection, Statement, actions, condition};
use crate::Action;

/// How many unknown actions of one statement get a warning.
const UNKNOWN_ACTIONS_MAX: usize = 10;

const STATEMENT_ELEMENTS: &[&str] =
    &["Sid", "Effect", "Principal", "NotPrincipal", "Action", "NotAction", "Resource", "NotResource", "Condition"];

/// Parses a policy. If `bucket` is set, every resource must be in that bucket.
pub(super) fn statements(text: &str, kind: PolicyKind, bucket: Option<&str>) -> Result<Vec<Statement>, String> {
    let bytes =
        if text.len() <= Policy::BYTES_MAX { text.len() } else { json::without_white_space(text).map(char::len_utf8).sum() };
    if bytes > Policy::BYTES_MAX {
        return Err(format!("The policy has {bytes} bytes without white space; the limit is {} (20 KB)", Policy::BYTES_MAX));
    }
    let json = serde_json::from_str(text.strip_prefix('\u{feff}').unwrap_or(text));
    let Json::Object(document) = json.map_err(|error| format!("The policy is not valid JSON: {error}"))? else {
        return Err("The policy must be a JSON object with a Statement element".into());
    };
    let in_document = |problem: String| format!("The policy is invalid: {problem}");
    check_elements(&document, &["Version", "Id", "Statement"]).map_err(in_document)?;
    optional_string(&document, "Id").map_err(in_document)?;
    let has_variables = match optional_string(&document, "Version").map_err(in_document)? {
        Some("2012-10-17") => true,
        None if kind == PolicyKind::Identity && text.contains("${") => {
            return Err(in_document("a variable needs \"Version\": \"2012-10-17\", and is plain text without it".to_owned()));
        }
        Some("2008-10-17") | None => false,
        Some(other) => {
            return Err(in_document(format!("Version must be \"2012-10-17\" or \"2008-10-17\", not {}", quote(other))));
        }
    };
    let items = document.get("Statement").map_or_default(Json::items);
    if items.is_empty() {
        return Err("The policy must have at least one Statement".into());
    }
    let mut patterns = PatternParser::new(has_variables);
    let mut statements: Vec<Statement> = Vec::new();
    for (index, item) in items.iter().enumerate() {
        let Json::Object(members) = item else { return Err(format!("Statement {} must be a JSON object", index + 1)) };
        let parsed = statement(members, kind, bucket, &mut patterns);
        statements.push(parsed.map_err(|problem| in_statement(text, index, members, &problem))?);
    }
    if kind == PolicyKind::Identity
        && let Some(sid) = repeated_sid(&statements)
    {
        return Err(in_document(format!("two statements have the Sid {}", quote(sid))));
    }
    Ok(statements)
}

/// Adds the statement's number, its `Sid` and the line in the policy's `text` to a problem.
fn in_statement(text: &str, index: usize, members: &Members, problem: &str) -> String {
    let line = match json::line_of(text, index, problem) {
        Some(line) if line > 1 => format!(" (line {line})"),
        _ => String::new(),
    };
    match optional_string(members, "Sid") {
        Ok(Some(sid)) if !sid.is_empty() => format!("Statement {} (Sid {}): {problem}{line}", index + 1, quote(sid)),
        _ => format!("Statement {}: {problem}{line}", index + 1),
    }
}

/// The first `Sid` that an earlier statement has too.
fn repeated_sid(statements: &[Statement]) -> Option<&str> {
    let mut seen = std::collections::BTreeSet::new();
    statements.iter().filter_map(|statement| statement.sid.as_deref()).find(|sid| !seen.insert(*sid))
}

fn statement(
    members: &Members,
    kind: PolicyKind,
    bucket: Option<&str>,
    patterns: &mut PatternParser,
) -> Result<Statement, String> {
    check_elements(members, STATEMENT_ELEMENTS)?;
    let sid = optional_string(members, "Sid")?.filter(|sid| !sid.is_empty()).map(str::to_owned);
    let effect = match optional_string(members, "Effect")? {
        Some("Allow") => Effect::Allow,
        Some("Deny") => Effect::Deny,
        Some(other) => return Err(format!("Effect must be \"Allow\" or \"Deny\", not {}", quote(other))),
        None => return Err("Effect is missing".into()),
    };

    let principals = parse_principals(members, kind, effect)?;
    let holders = Holders::default();

    let (json, is_negated) = either(members, "Action")?.ok_or("Action or NotAction is missing")?;
    let named = Selection { values: json.strings("Action")?, is_negated };
    let (of_others, of_s3): (Vec<&str>, Vec<_>) =
        named.values.iter().copied().partition(|text| kind != PolicyKind::Bucket && actions::other_service(text).is_some());
    of_others.iter().try_for_each(|text| actions::check_other(text, kind, effect, is_negated))?;
    // Here a mistake can only withhold access, and IAM accepts it. In a `Deny` or a `NotAction` it could give access.
    let accepts_unknown = kind == PolicyKind::Identity && effect == Effect::Allow && !is_negated;
    let actions::Parsed { set: actions, names_unchecked, unknown: mut unknown_actions } =
        actions::parse(&of_s3, is_negated, accepts_unknown)?;
    if accepts_unknown {
        unknown_actions.extend(of_others.iter().copied().filter(|text| check_spelling(text).is_err()).map(str::to_owned));
    } else if kind == PolicyKind::Identity {
        of_others.iter().copied().try_for_each(check_spelling)?;
    }
    unknown_actions.truncate(UNKNOWN_ACTIONS_MAX);
    let unknown_actions = unknown_actions.into_boxed_slice();
    let actions =
        if effect == Effect::Allow { actions::mark_named_hold(actions::limit_allowed(actions, &of_s3), &of_s3) } else { actions };

    let (json, is_negated) = either(members, "Resource")?.ok_or("Resource or NotResource is missing")?;
    let mut resources = json.strings("Resource")?;
    let own_keys = match kind {
        PolicyKind::Identity => OwnKeys::parse(&named, &Selection { values: resources.clone(), is_negated }, patterns)?,
        _ => None,
    };
    if of_s3.is_empty() && actions == 0 && own_keys.is_none() {
        // The statement applies to no request, and its resources and condition keys are those of other services.
        let resources = Selection { values: Vec::new(), is_negated: false };
        return Ok(Statement {
            sid,
            effect,
            actions,
            unknown_actions,
            is_idle: false,
            principals,
            resources,
            own_keys,
            conditions: Vec::new(),
            holders,
        });
    }
    if !of_others.is_empty() || own_keys.is_some() {
        resources.retain(|text| split_arn(text).is_none_or(|[service, ..]| !actions::is_other_service(service)));
    }
    // A resource that Cairn lacks, such as an access point, is accepted only beside an action that Cairn never checks.
    if kind != PolicyKind::Bucket && resources.iter().copied().any(resource::is_lacking) && names_unchecked {
        resources.retain(|text| !resource::is_lacking(text));
    }
    let resources = resources.into_iter().map(|text| Resource::parse(text, kind, bucket, patterns));
    let resources = Selection { values: resources.collect::<Result<Vec<_>, _>>()?, is_negated };

    let conditions: Vec<condition::Condition> =
        members.get("Condition").map(|json| condition::parse_all(json, patterns)).transpose()?.unwrap_or_default();

    // IAM accepts an `Allow` whose condition needs a key that none of its actions has. It allows nothing.
    let is_idle = accepts_unknown
        && actions::without_control(actions) != 0
        && conditions.iter().any(|condition| condition.needs_value() && condition.check_applies_to(actions).is_err());
    let actions = if is_idle { 0 } else { actions };

    let statement =
        Statement { sid, effect, actions, unknown_actions, is_idle, principals, resources, own_keys, conditions, holders };
    check_can_apply(&statement, bucket)?;
    Ok(statement)
}

fn parse_principals(members: &Members, kind: PolicyKind, effect: Effect) -> Result<Selection<Principal>, String> {
    let element = either(members, "Principal")?;
    if kind != PolicyKind::Bucket {
        if element.is_some() {
            return Err(format!("a {kind} applies to its own credentials; remove Principal and NotPrincipal"));
        }
        return Ok(Selection { values: vec![Principal::Anyone], is_negated: false });
    }
    let (json, is_negated) = element.ok_or("Principal is missing; use \"*\" for everyone")?;
    if is_negated && effect == Effect::Allow {
        return Err("NotPrincipal can be used only with \"Effect\": \"Deny\"".into());
    }
    Ok(Selection { values: Principal::parse_all(json)?, is_negated })
}

/// A statement that can never apply is a mistake, and a dangerous one in a Deny. AWS rejects these too.
fn check_can_apply(statement: &Statement, bucket: Option<&str>) -> Result<(), String> {
    // Release 0.2.0 accepted S3 Control's actions with any resource and condition, and such policies must stay valid.
    if actions::without_control(statement.actions) == 0 {
        return Ok(());
    }
    let resources = &statement.resources;
    let has_resource = |action: Action| resources.values.iter().any(|resource| resource.has_type(action.resource_type()));
    if let Some(bucket) = bucket
        && !resources.is_negated
        && !actions::members(statement.actions).any(has_resource)
    {
        return Err(format!(
            "Action does not apply to any resource in the statement; actions on objects need \"arn:aws:s3:::{bucket}/*\", and \
             actions on the bucket need \"arn:aws:s3:::{bucket}\""
        ));
    }
    statement.conditions.iter().try_for_each(|condition| condition.check_applies_to(statement.actions))
}

/// The value of `element` or of its `Not` form, and whether it is the latter.
fn either<'a>(members: &'a Members, element: &str) -> Result<Option<(&'a Json, bool)>, String> {
    match (members.get(element), members.get(&format!("Not{element}"))) {
        (Some(_), Some(_)) => Err(format!("{element} and Not{element} cannot be used together")),
        (Some(json), None) => Ok(Some((json, false))),
        (None, negated) => Ok(negated.map(|json| (json, true))),
    }
}

fn optional_string<'a>(members: &'a Members, element: &str) -> Result<Option<&'a str>, String> {
    match members.get(element) {
        Some(Json::String(text)) => Ok(Some(text)),
        Some(_) => Err(format!("{element} must be a string")),
        None => Ok(None),
    }
}

fn check_elements(members: &Members, known: &[&str]) -> Result<(), String> {
    match members.keys().find(|name| !known.contains(&name.as_str())) {
        Some(name) => Err(unknown("element", name, known.iter().copied())),
        None => Ok(()),
    }
}
