//! What anonymous clients can read, as S3 decides it (A1). To predict the effect of a change, a page decides with a changed copy
//! of the bucket's configuration.

use cairn_policy::{Action, BucketFacts, Decision, Identity, Object, PlainContext, Request, Target, decide};

use crate::visit::Visit;

/// Decides an anonymous download by the visitor's own client.
pub fn download(visit: &Visit, facts: BucketFacts<'_>, key: &str) -> Decision {
    let context = PlainContext {
        source_ip: visit.client.source_ip(),
        is_secure: visit.client.is_secure,
        now_ms: visit.console.now() * 1000,
        ..PlainContext::default()
    };
    decide(&Request {
        identity: Identity::Anonymous,
        action: Action::GetObject,
        target: Target::Bucket(facts),
        key: Some(key),
        object: Object::Unknown,
        context: &context,
    })
}
