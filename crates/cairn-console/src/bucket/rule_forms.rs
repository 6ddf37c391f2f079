//! Writes the fields of a rule's form into its configuration. What the form does not show stays as it is.

use cairn_s3_wire::xml::{Element, leaf, node};

use crate::reply::{Outcome, Problem};
use crate::user::xml;
use crate::visit::Fields;

const VALUES_MAX: usize = 100;

/// A submitted form.
pub struct Form<'a> {
    pub fields: &'a Fields,
    /// The chosen prefix, if the form has one.
    pub prefix: String,
    /// The position of the edited rule in the document. `None` adds a rule.
    pub index: Option<usize>,
}

impl Form<'_> {
    /// The edited rule, or else a new one with this element name.
    fn rule<'d>(&self, document: &'d mut Element, name: &str) -> &'d mut Element {
        if self.index.is_none() {
            document.children.push(node(name, []));
        }
        let index = self.index.unwrap_or_else(|| document.children.len() - 1);
        &mut document.children[index]
    }

    fn status(&self, checkbox: &'static str) -> &'static str {
        if self.fields.has(checkbox) { "Enabled" } else { "Disabled" }
    }

    fn words(&self, name: &'static str) -> Outcome<Vec<String>> {
        let words = self.fields.all(name).flat_map(|text| text.split([',', ';', ' '])).filter(|word| !word.is_empty());
        let words: Vec<_> = words.take(VALUES_MAX + 1).map(str::to_owned).collect();
        if words.len() > VALUES_MAX {
            return Err(Problem::invalid(format!("A field of a rule can have at most {VALUES_MAX} values.")));
        }
        Ok(words)
    }

    /// Sets what lifecycle and replication rules have in common.
    fn set_selection(&self, rule: &mut Element) -> Outcome<()> {
        xml::set(rule, &["ID"], Some(self.fields.required("name")?));
        xml::set(rule, &["Status"], Some(self.status("enabled")));
        if rule.child("Prefix").is_some() {
            xml::set(rule, &["Prefix"], Some(&self.prefix));
            return Ok(());
        }
        set_filter_prefix(xml::child(rule, "Filter"), &self.prefix);
        Ok(())
    }
}

/// Replaces the prefix of a filter, and keeps its other conditions. S3 wraps several conditions in one `And`.
fn set_filter_prefix(filter: &mut Element, prefix: &str) {
    let mut conditions = std::mem::take(&mut filter.children);
    if let [and] = conditions.as_mut_slice()
        && and.name == "And"
    {
        conditions = std::mem::take(&mut and.children);
    }
    conditions.retain(|condition| condition.name != "Prefix");
    // An empty prefix is written only if the filter has no other condition.
    if conditions.is_empty() || !prefix.is_empty() {
        conditions.insert(0, leaf("Prefix", prefix));
    }
    filter.children = if conditions.len() > 1 { vec![node("And", conditions)] } else { conditions };
}

pub fn cors(form: &Form<'_>, document: &mut Element) -> Outcome<()> {
    let rule = form.rule(document, "CORSRule");
    let origins = form.words("AllowedOrigin")?.iter().map(|typed| origin(typed)).collect::<Outcome<Vec<_>>>()?;
    xml::set_all(rule, "AllowedOrigin", origins);
    for name in ["AllowedMethod", "AllowedHeader", "ExposeHeader"] {
        xml::set_all(rule, name, form.words(name)?);
    }
    if rule.child("AllowedOrigin").is_none() || rule.child("AllowedMethod").is_none() {
        return Err(Problem::invalid("A rule needs at least one origin and one method."));
    }
    xml::set(rule, &["MaxAgeSeconds"], form.fields.count("MaxAgeSeconds")?);
    Ok(())
}

/// Converts a host name or a URL to the form of an `Origin` header, which S3 compares literally.
pub fn origin(typed: &str) -> Outcome<String> {
    let text = typed.to_lowercase();
    if text.starts_with('*') || text == "null" {
        return Ok(text.trim_end_matches('/').to_owned());
    }
    let (scheme, rest) = match text.split_once("://") {
        Some((scheme, rest)) => (Some(scheme), rest),
        None => (None, text.as_str()),
    };
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let (host, port) = match authority.rsplit_once(':') {
        // The last colon of a bare IPv6 address starts no port.
        Some((host, port)) if !port.ends_with(']') => (host, port),
        _ => (authority, "*"),
    };
    let is_host = !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || "-._*[]:".contains(c));
    let is_port = port == "*" || port.parse::<u16>().is_ok();
    if !is_host || !is_port {
        let advice = "Write it like https://app.example.org, with a non-ASCII name in its xn-- form.";
        return Err(Problem::invalid(format!("“{typed:.64}” is not an origin. {advice}")));
    }
    let is_local = matches!(host, "localhost" | "127.0.0.1" | "[::1]") || host.ends_with(".localhost");
    let scheme = scheme.unwrap_or(if is_local || port == "80" { "http" } else { "https" });
    let has_default_port = matches!((scheme, port), ("http", "80") | ("https", "443"));
    Ok(format!("{scheme}://{}", if has_default_port { host } else { authority }))
}

pub fn lifecycle(form: &Form<'_>, document: &mut Element) -> Outcome<()> {
    let rule = form.rule(document, "Rule");
    form.set_selection(rule)?;
    let markers = rule.child("Expiration").and_then(|expiration| expiration.child_text("ExpiredObjectDeleteMarker"));
    if markers == Some("true") && form.fields.has("Days") {
        let message = "A rule that removes delete markers cannot expire objects too. Add another rule for that.";
        return Err(Problem::invalid(message));
    }
    for (action, field) in [
        ("Expiration", "Days"),
        ("NoncurrentVersionExpiration", "NoncurrentDays"),
        ("AbortIncompleteMultipartUpload", "DaysAfterInitiation"),
    ] {
        set_days(rule, action, field, form.fields.count(field)?);
    }
    if rule.children.iter().all(|child| ["ID", "Status", "Prefix", "Filter"].contains(&child.name.as_str())) {
        return Err(Problem::invalid("Enter a number of days for at least one action."));
    }
    Ok(())
}

/// Sets or removes the number of days of one lifecycle action.
fn set_days(rule: &mut Element, action: &str, field: &str, days: Option<u64>) {
    // A number of days replaces an expiration's date.
    if days.is_some() && action == "Expiration" {
        xml::set(rule, &[action, "Date"], None::<u64>);
    }
    // Removing the days removes the whole action. If it were left with only a number of versions to keep, it would delete all
    // other versions at once.
    let had_days = rule.child(action).is_some_and(|action| action.child(field).is_some());
    if had_days && days.is_none() {
        rule.children.retain(|child| child.name != action);
    }
    xml::set(rule, &[action, field], days);
}

pub fn notification(form: &Form<'_>, document: &mut Element) -> Outcome<()> {
    let fields = form.fields;
    let rule = form.rule(document, "QueueConfiguration");
    xml::set(rule, &["Id"], Some(fields.required("name")?));
    // The element with the ARN is named after the rule's element: `Queue` in a `QueueConfiguration`, for example.
    let destination = rule.name.trim_end_matches("Configuration").to_owned();
    xml::set(rule, &[&destination], Some(arn("arn:aws:sqs:::", fields.required("destination")?)));
    xml::set_all(rule, "Event", form.words("Event")?);
    let suffix = fields.typed("suffix").unwrap_or_default().trim_start_matches('*');
    let filters = [("prefix", form.prefix.as_str()), ("suffix", suffix)].into_iter().filter(|(_, value)| !value.is_empty());
    let filters = filters.map(|(name, value)| node("FilterRule", [leaf("Name", name), leaf("Value", value)]));
    rule.children.retain(|child| child.name != "Filter");
    let key = node("S3Key", filters);
    if !key.children.is_empty() {
        rule.children.push(node("Filter", [key]));
    }
    Ok(())
}

/// All rules of a bucket have one destination, so editing a rule changes it for all.
pub fn replication(form: &Form<'_>, document: &mut Element) -> Outcome<()> {
    let role = arn("arn:aws:iam:::role/", form.fields.required("remote")?);
    let bucket = arn("arn:aws:s3:::", form.fields.required("bucket")?);
    let name = |arn: &str| arn.rsplit(['/', ':']).next().map(str::to_owned);
    let old_bucket = document.child("Rule").and_then(|rule| rule.child("Destination")?.child_text("Bucket"));
    let has_other_role = document.child_text("Role").is_some_and(|old| name(old) != name(&role));
    let has_other_bucket = old_bucket.is_some_and(|old| name(old) != name(&bucket));
    if form.index.is_none() && (has_other_role || has_other_bucket) {
        return Err(Problem::invalid("All rules of a bucket have the same destination. Edit a rule to change it."));
    }
    let priorities = document.children.iter().filter_map(|rule| rule.child_text("Priority")?.parse::<u64>().ok());
    let priority = priorities.max().unwrap_or(0).saturating_add(1);
    let rule = form.rule(document, "Rule");
    form.set_selection(rule)?;
    if form.index.is_none() {
        xml::set(rule, &["Priority"], Some(priority));
    }
    xml::set(rule, &["DeleteMarkerReplication", "Status"], Some(form.status("markers")));
    xml::set(rule, &["ExistingObjectReplication", "Status"], Some(form.status("existing")));
    for rule in document.children.iter_mut().filter(|child| child.name == "Rule") {
        xml::set(rule, &["Destination", "Bucket"], Some(&bucket));
    }
    xml::set(document, &["Role"], Some(role));
    Ok(())
}

pub fn website(form: &Form<'_>, document: &mut Element) -> Outcome<()> {
    let key = |name| form.fields.typed(name).map(|key| key.trim_start_matches('/'));
    let index = key("index_document").ok_or_else(|| Problem::invalid("Enter the index document, such as index.html."))?;
    document.children.retain(|child| child.name != "RedirectAllRequestsTo");
    xml::set(document, &["IndexDocument", "Suffix"], Some(index));
    xml::set(document, &["ErrorDocument", "Key"], key("error_document"));
    Ok(())
}

fn arn(start: &str, typed: &str) -> String {
    if typed.starts_with("arn:") { typed.to_owned() } else { format!("{start}{typed}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn days_never_replace_the_removal_of_delete_markers() {
        let mut fields = Fields::default();
        fields.add("name=old&Days=9").unwrap();
        for (markers, is_accepted) in [("true", false), ("false", true)] {
            let rule = node("Rule", [node("Expiration", [leaf("ExpiredObjectDeleteMarker", markers)])]);
            let mut document = node("LifecycleConfiguration", [rule]);
            let form = Form { fields: &fields, prefix: String::new(), index: Some(0) };
            assert_eq!(lifecycle(&form, &mut document).is_ok(), is_accepted);
            assert!(document.to_indented().contains("ExpiredObjectDeleteMarker"));
        }
    }

    #[test]
    fn an_origin_is_written_as_browsers_send_it() {
        for (typed, sent) in [
            ("app.example.org", "https://app.example.org"),
            ("HTTPS://App.example.org:443/page?a#b", "https://app.example.org"),
            ("localhost:3000", "http://localhost:3000"),
            ("[::1]", "http://[::1]"),
            ("http://localhost:*", "http://localhost:*"),
            ("https://*.example.org/", "https://*.example.org"),
            ("capacitor://localhost", "capacitor://localhost"),
            ("*", "*"),
        ] {
            assert_eq!(origin(typed).unwrap(), sent);
        }
        for typed in ["https://", "https:/app.example.org", "a@b.example", "zürich.example", "a.example:web"] {
            assert!(origin(typed).is_err(), "{typed}");
        }
    }
}
