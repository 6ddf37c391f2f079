//! What anonymous clients can read, as S3 decides it (A1). To predict the effect of a change, a page decides with a changed copy
//! of the bucket's configuration.

use cairn_policy::{Action, BucketFacts, Decision, Identity, Object, PlainContext, Request, Target, decide};
use cairn_store::api::{BucketConfig, BucketSetting};
use cairn_store::directory::private_settings;
use cairn_types::records::{PolicyRecord, PublicPrefixesRecord, WebsiteRecord};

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

/// Names each change that making the bucket private would commit.
pub fn making_private(before: &BucketConfig) -> String {
    let mut after = before.clone();
    let mut effects = Vec::new();
    for setting in private_settings(before) {
        if let BucketSetting::Config(change) = setting {
            after.apply(change);
        } else {
            effects.push("Block Public Access is turned on. What the policy and ACLs allow returns if you turn it off.");
        }
    }
    if before.get::<PublicPrefixesRecord>().ok() != after.get::<PublicPrefixesRecord>().ok() {
        effects.push("The prefixes that administrators have published are removed.");
    }
    if before.get::<WebsiteRecord>().ok() != after.get::<WebsiteRecord>().ok() {
        effects.push("The website configuration is deleted, with its routing rules.");
    }
    if before.get::<PolicyRecord>().ok() != after.get::<PolicyRecord>().ok() {
        effects.push("The policy loses its statements that allow everyone.");
    }
    effects.join(" ")
}
