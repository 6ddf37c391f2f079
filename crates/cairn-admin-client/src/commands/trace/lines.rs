//! Formats a traced request. No text of a client can end a line, pass for another field or control the terminal.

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
    let TracedRequest { operation, caller, http, .. } = request;
    let size =
        |of: fn(&TracedExchange) -> u64| http.as_ref().map(of).filter(|size| *size > 0).map(|size| bytes(size).replace(' ', ""));
    let of_caller = |of: fn(&TracedCaller) -> &Option<String>| caller.as_ref().and_then(|caller| of(caller).clone());
    let is_verified = caller.as_ref().is_some_and(|caller| caller.verified);
    let mut text = String::new();
    for (name, value) in [
        ("received", size(|http| http.received_bytes)),
        ("sent", size(|http| http.sent_bytes)),
        ("outcome", http.as_ref().map(|http| http.outcome.clone()).filter(|outcome| outcome != "answered")),
        ("origin", Some(request.origin.clone()).filter(|origin| origin != "Client" && origin != operation)),
        ("version", request.version_id.clone()),
        ("tenant", request.tenant.clone()),
        (if is_verified { "access-key" } else { "claimed-key" }, caller.as_ref().map(|caller| caller.access_key_id.clone())),
        ("account", of_caller(|caller| &caller.account).filter(|account| account != cairn_admin_api::DEFAULT_ACCOUNT)),
        ("user", of_caller(|caller| &caller.user)),
        ("role", of_caller(|caller| &caller.role)),
        ("session", of_caller(|caller| &caller.session)),
        ("client", request.client.clone()),
        ("id", http.as_ref().map(|http| http.request_id.clone())),
        ("gateway", Some(request.gateway.clone())),
    ] {
        if let Some(value) = value {
            let _ = write!(text, " {name}={}", word(&value));
        }
    }
    text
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
    parts.push(("gateway", duration_ms - parts.iter().map(|(_, part)| part).sum::<f64>()));
    parts.retain(|(_, part)| *part >= 0.05);
    parts.sort_by(|(_, one), (_, other)| other.total_cmp(one));
    parts.iter().map(|(name, part)| format!("{name} {}", time(*part))).collect::<Vec<_>>().join(", ")
}

fn limit(TracedLimit { name, per_second }: &TracedLimit) -> String {
    let (owner, unit) = name.split_once('-').unwrap_or((name, ""));
    let amount = if unit == "bytes" { bytes(*per_second) } else { format!("{} {unit}", number(*per_second)) };
    format!("the {owner} allows {amount} per second (cairn admin {owner} set)")
}
