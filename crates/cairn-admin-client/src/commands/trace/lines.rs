//! Formats a traced request. Text that a client has sent is escaped, so it cannot end a line, pass for another field or control
//! the terminal.

use std::fmt::Write as _;

use cairn_admin_api::{TracedCaller, TracedExchange, TracedLimit, TracedRequest};
use serde::Serialize;

use crate::render::{bytes, number, printable};

/// A faster request gets no line about its waits, unless the trace selects by duration.
const WAITS_FROM_MS: f64 = 100.0;

/// One line of JSON.
pub(super) fn json(value: &impl Serialize) -> String {
    format!("{}\n", cairn_config::escape::json(&serde_json::to_string(value).unwrap_or_default()))
}

/// Quotes a value unless it is one plain word.
pub(super) fn word(text: &str) -> String {
    let is_plain = |character: char| character.is_alphanumeric() || "-._~/:+@,".contains(character);
    if !text.is_empty() && text.chars().all(is_plain) {
        text.to_owned()
    } else {
        format!("\"{}\"", printable(text).replace('"', "\\\""))
    }
}

pub(super) fn time(milliseconds: f64) -> String {
    if milliseconds < 1000.0 { format!("{milliseconds:.1}ms") } else { format!("{:.2}s", milliseconds / 1000.0) }
}

/// One line for the request, and indented ones for its details.
pub(super) fn text(request: &TracedRequest, shows_all_waits: bool) -> String {
    let TracedRequest { operation, bucket, key, http, .. } = request;
    let resource: Vec<&str> = bucket.iter().chain(key).map(String::as_str).collect();
    let resource = if resource.is_empty() { "/".to_owned() } else { word(&resource.join("/")) };
    let mut text = match http {
        Some(http) => {
            let operation = if operation == "Unknown" { &http.method } else { operation };
            format!("{} {} {} {resource} {}", request.time, http.status, word(operation), time(http.duration_ms))
        }
        None => format!("{} - {} {resource}", request.time, word(operation)),
    };
    text += &fields(request);
    text.push('\n');
    for deletion in &request.deletions {
        let version = deletion.version_id.as_ref().map_or_default(|id| format!(" version={}", word(id)));
        let result = deletion.error.as_ref().unwrap_or(&deletion.result);
        let _ = writeln!(text, "    {}: {}{version}", printable(result), word(&deletion.key));
    }
    for detail in http.iter().flat_map(|http| details(http, shows_all_waits)) {
        let _ = writeln!(text, "    {}", printable(&detail));
    }
    text
}

/// The fields that a request has, each as ` NAME=VALUE`. Those with their usual value are left out.
fn fields(request: &TracedRequest) -> String {
    let TracedRequest { operation, origin, caller, http, .. } = request;
    let mut text = String::new();
    if let Some(http) = http {
        for (name, size) in [("received", http.received_bytes), ("sent", http.sent_bytes)] {
            if size > 0 {
                add_field(&mut text, name, &bytes(size).replace(' ', ""));
            }
        }
        if http.outcome != "answered" {
            add_field(&mut text, "outcome", &http.outcome);
        }
    }
    if origin != "Client" && origin != operation {
        add_field(&mut text, "origin", origin);
    }
    add_optional_field(&mut text, "version", request.version_id.as_deref());
    add_optional_field(&mut text, "tenant", request.tenant.as_deref());
    if let Some(caller) = caller {
        add_caller_fields(&mut text, caller);
    }
    add_optional_field(&mut text, "client", request.client.as_deref());
    if let Some(http) = http {
        add_field(&mut text, "id", &http.request_id);
    }
    add_field(&mut text, "gateway", &request.gateway);
    text
}

fn add_caller_fields(text: &mut String, caller: &TracedCaller) {
    let key_label = if caller.verified { "access-key" } else { "claimed-key" };
    add_field(text, key_label, &caller.access_key_id);
    if let Some(account) = &caller.account
        && account != cairn_admin_api::DEFAULT_ACCOUNT
    {
        add_field(text, "account", account);
    }
    add_optional_field(text, "user", caller.user.as_deref());
    add_optional_field(text, "role", caller.role.as_deref());
    add_optional_field(text, "session", caller.session.as_deref());
}

fn add_field(text: &mut String, name: &str, value: &str) {
    let _ = write!(text, " {name}={}", word(value));
}

fn add_optional_field(text: &mut String, name: &str, value: Option<&str>) {
    if let Some(value) = value {
        add_field(text, name, value);
    }
}

fn details(http: &TracedExchange, shows_all_waits: bool) -> Vec<String> {
    let mut lines = Vec::new();
    if let Some(error) = &http.error {
        lines.push(format!("{error}: {}", http.reason.as_deref().unwrap_or("only a store administrator can see the reason")));
    }
    if shows_all_waits || http.duration_ms >= WAITS_FROM_MS {
        lines.push(format!("time: {}", waits(http)));
    }
    if let Some(reached) = &http.limit {
        lines.push(format!("limit: {}", limit(reached)));
    }
    if let Some(target) = &http.target {
        lines.push(format!("> {} {target}", http.method));
    }
    lines.extend(http.headers.iter().map(|header| format!("> {header}")));
    lines
}

/// The parts of the duration, the longest first.
fn waits(TracedExchange { waits, duration_ms, .. }: &TracedExchange) -> String {
    let mut parts = vec![
        ("admission", waits.admission_ms),
        ("rate limit", waits.rate_limit_ms),
        ("catalog", waits.catalog_ms),
        ("zones", waits.zones_ms),
        ("client", waits.client_ms),
    ];
    let waited_ms: f64 = parts.iter().map(|(_, part)| part).sum();
    parts.push(("gateway", duration_ms - waited_ms));
    // A shorter part would be printed as 0.0ms.
    parts.retain(|(_, part)| *part >= 0.05);
    parts.sort_by(|(_, one), (_, other)| other.total_cmp(one));
    parts.iter().map(|(name, part)| format!("{name} {}", time(*part))).collect::<Vec<_>>().join(", ")
}

fn limit(TracedLimit { name, per_second }: &TracedLimit) -> String {
    let (owner, unit) = name.split_once('-').unwrap_or((name, ""));
    let amount = if unit == "bytes" { bytes(*per_second) } else { format!("{} {unit}", number(*per_second)) };
    format!("the {owner} allows {amount} per second (cairn admin {owner} set)")
}
