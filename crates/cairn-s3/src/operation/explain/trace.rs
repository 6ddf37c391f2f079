//! Records the access decisions of a request that is explained.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::net::IpAddr;

use cairn_policy::{Allowance, Context, Decision, Parameter, Reason, Request, decide_within};
use cairn_store::api::Bucket;
use cairn_types::TenantId;
use http::HeaderMap;
use parking_lot::Mutex;

use crate::auth::authorizer::{AccessRequest, Action};

/// What allows or refuses a request.
#[derive(Debug, Clone, Default)]
pub struct Cause {
    /// A stable identifier.
    pub code: &'static str,
    /// The cause as a sentence for the caller.
    pub reason: String,
    /// The position of the deciding statement in its policy, counted from 1.
    pub statement: Option<u64>,
    /// The name of the user's policy that decides.
    pub policy: Option<String>,
    /// The group through which the user has that policy.
    pub group: Option<String>,
}

impl Cause {
    /// A cause that is in no policy.
    #[must_use]
    pub fn new(code: &'static str, reason: String) -> Self {
        Self { code, reason, ..Self::default() }
    }

    fn of(reason: Reason, request: &Request<'_>) -> Self {
        let policy = reason.user_policy(request);
        Self {
            code: reason.code(),
            reason: reason.describe(request),
            statement: reason.statement().map(|index| index as u64 + 1),
            policy: policy.map(|policy| policy.name.clone()),
            group: policy.and_then(|policy| policy.group.clone()),
        }
    }
}

struct Recorded {
    action: Action,
    decision: Decision,
    cause: Cause,
}

#[derive(Default)]
struct Records {
    decisions: Vec<Recorded>,
    notes: BTreeSet<String>,
    is_suspended: bool,
}

/// The request to explain, and the access decisions that it has caused so far.
pub(in crate::operation) struct Trace {
    pub action: Action,
    /// The tenant in which bucket names are resolved.
    pub tenant: TenantId,
    is_confined: bool,
    headers: HeaderMap,
    has_tags: bool,
    records: Mutex<Records>,
}

impl Trace {
    pub fn new(action: Action, tenant: TenantId, is_confined: bool, headers: &HeaderMap, has_tags: bool) -> Self {
        Self { action, tenant, is_confined, headers: headers.clone(), has_tags, records: Mutex::default() }
    }

    /// Whether the caller may learn of this bucket.
    pub fn may_reveal(&self, bucket: &Bucket) -> bool {
        !self.is_confined || bucket.tenant == self.tenant
    }

    pub fn decide(&self, request: &AccessRequest<'_>, context: &dyn Context, allowance: &Allowance) -> Decision {
        let context = NotingContext { values: context, trace: self };
        let request = request.in_context(&context);
        let decision = decide_within(&request, allowance);
        let cause = match decision {
            Decision::Allow(reason) | Decision::Deny(reason) => Cause::of(reason, &request),
            Decision::NeedsObject => Cause::default(),
        };
        self.records.lock().decisions.push(Recorded { action: request.action, decision, cause });
        decision
    }

    /// The latest decision about the action that was asked for.
    pub fn own_decision(&self) -> Option<(Decision, Cause)> {
        let records = self.records.lock();
        records.decisions.iter().rfind(|one| one.action == self.action).map(|one| (one.decision, one.cause.clone()))
    }

    /// The cause of a denial of another action that the request needs.
    pub fn other_denial(&self, reason: Reason) -> Option<Cause> {
        let records = self.records.lock();
        let Recorded { action, cause, .. } = records.decisions.iter().rfind(|one| one.decision == Decision::Deny(reason))?;
        Some(Cause { reason: format!("the request also needs {action}, and {}", cause.reason), ..cause.clone() })
    }

    /// Records that a suspension has refused the request. Its error may hide that from the client (A3).
    pub fn mark_suspended(&self) {
        self.records.lock().is_suspended = true;
    }

    pub fn is_suspended(&self) -> bool {
        self.records.lock().is_suspended
    }

    pub fn note(&self, text: &str) {
        self.records.lock().notes.insert(text.to_owned());
    }

    pub fn notes(&self) -> Vec<String> {
        self.records.lock().notes.iter().cloned().collect()
    }
}

/// A policy context that adds a note whenever a policy reads a value that the explained request lacks. The real request may have
/// that value.
struct NotingContext<'a> {
    values: &'a dyn Context,
    trace: &'a Trace,
}

impl NotingContext<'_> {
    fn note_absence(&self, is_absent: bool, what: &str, option: &str) {
        if is_absent {
            self.trace.note(&format!("a policy checks {what}, and this request has none. Add {option} to change that."));
        }
    }
}

impl Context for NotingContext<'_> {
    fn source_ip(&self) -> Option<IpAddr> {
        self.note_absence(self.values.source_ip().is_none(), "the source address", "--source-ip");
        self.values.source_ip()
    }

    fn is_secure(&self) -> bool {
        self.note_absence(!self.values.is_secure(), "for TLS", "--tls");
        self.values.is_secure()
    }

    fn now_ms(&self) -> u64 {
        self.values.now_ms()
    }

    fn header(&self, name: &str) -> Option<Cow<'_, str>> {
        let value = self.values.header(name);
        self.note_absence(value.is_none() && !self.trace.headers.contains_key(name), &format!("the header {name}"), "--header");
        value
    }

    fn parameter(&self, parameter: Parameter) -> Option<Cow<'_, str>> {
        if matches!(parameter, Parameter::Delimiter | Parameter::MaxKeys | Parameter::LocationConstraint) {
            self.trace.note("a policy checks s3:delimiter, s3:max-keys or s3:LocationConstraint, which this request lacks.");
        }
        self.values.parameter(parameter)
    }

    fn request_tags(&self) -> Cow<'_, [(String, String)]> {
        let tags = self.values.request_tags();
        self.note_absence(tags.is_empty() && !self.trace.has_tags, "the tags to set", "--tag");
        tags
    }

    fn key_is_prefix(&self) -> bool {
        self.values.key_is_prefix()
    }
}
