//! A1, A2: the access decision agrees with an independent model on a generated matrix of action, identity, policy, ACL, block and
//! ownership. `CAIRN_SEED` replays one case.

mod case;
mod model;

use std::sync::Arc;

use cairn_policy::{
    Action, Authority, BucketFacts, Decision, Identity, KeyFacts, Object, ObjectFacts, Parameter, PlainContext, Policy,
    PolicyKind, Request, Scope, Session, Target, decide,
};
use cairn_types::records::{
    AclGrant, AclRecord, BucketConfig, ExtendedAttributes, Grantee, KindChange, OwnershipRecord, PolicyRecord, PublicAccessBlock,
    PublicPrefixesRecord,
};
use cairn_types::{AccountId, TenantId};
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use case::{BUCKET, Case, Condition, Grant, KeyKind, OWNER, Patterns, Statement, Who};

#[test]
fn the_decision_agrees_with_the_naive_model() {
    let replayed = cairn_seeds::replayed();
    let seeds = cairn_seeds::range(20_000, 100_000);
    let cases = seeds.end - seeds.start;
    let mut disagreements = Vec::new();
    let mut allowed = 0;
    let mut allowed_anonymously = 0;
    for seed in seeds {
        let case = Case::generate(&mut ChaCha8Rng::seed_from_u64(seed));
        let decision = decision(&case);
        let expected = case.is_allowed();
        if decision.is_allowed() != expected {
            disagreements.push(format!("seed {seed}: {decision:?} for {case:?}"));
        }
        allowed += u64::from(expected);
        allowed_anonymously += u64::from(expected && case.key.is_none());
    }
    assert!(disagreements.is_empty(), "{} cases disagree:\n{}", disagreements.len(), disagreements.join("\n"));
    let is_varied = (cases / 10..cases * 9 / 10).contains(&allowed) && allowed_anonymously > cases / 50;
    assert!(is_varied || replayed.is_some(), "{allowed} cases are allowed, {allowed_anonymously} of them anonymous");
}

/// Decides as the S3 layer does: first without the object, and again with it if the decision asks for it.
fn decision(case: &Case) -> Decision {
    let config = bucket_config(case);
    let [block_public_acls, ignore_public_acls, block_public_policy, restrict_public_buckets] = case.block;
    let block = PublicAccessBlock { block_public_acls, ignore_public_acls, block_public_policy, restrict_public_buckets };
    let target = match case.action {
        Action::ListAllMyBuckets => Target::Service,
        Action::CreateBucket => Target::MissingBucket(BUCKET),
        _ => Target::Bucket(BucketFacts { tenant: TenantId(1), name: BUCKET, owner: account(OWNER), config: &config, block }),
    };
    let parse = |statements: &[Statement], kind| {
        (!statements.is_empty()).then(|| Arc::new(Policy::parse(&document(statements, false), kind).unwrap()))
    };
    let limits = case.key.as_ref().map(|key| {
        let scope = Scope {
            prefix: key.prefix.map(Into::into),
            no_delete: key.no_delete,
            policy: parse(&key.policy, PolicyKind::Key),
            deletable_prefix: None,
        };
        let session = parse(&key.session_policy, PolicyKind::Session);
        (key, scope, session.map(|policy| Session { name: "session".into(), policy: Some(policy), ..Session::default() }))
    });
    let identity = limits.as_ref().map_or(Identity::Anonymous, |(key, scope, session)| {
        Identity::Key(KeyFacts {
            access_key_id: "KEY",
            tenant: TenantId(if key.is_of_other_tenant { 2 } else { 1 }),
            account: account(key.account),
            tenant_name: "tenant",
            account_name: "name",
            authority: match key.kind {
                KeyKind::Account => Authority::Account,
                KeyKind::Grants(level) => Authority::Grants(level),
            },
            user: None,
            scope,
            session: session.as_ref(),
        })
    });
    let context = PlainContext {
        source_ip: Some(if case.connection.is_from_office { [192, 0, 2, 7] } else { [198, 51, 100, 7] }.into()),
        is_secure: case.connection.is_secure,
        // A client can add `?prefix=` to any request.
        parameters: case.list_prefix.map(|prefix| (Parameter::Prefix, prefix.to_owned())).into_iter().collect(),
        ..PlainContext::default()
    };
    let key = case.is_about_object().then_some(case.object_key);
    let request = Request { identity, action: case.action, target, key, object: Object::Unknown, context: &context };

    let mut attributes = ExtendedAttributes::default();
    if let Some((owner, grants)) = &case.object_acl {
        attributes.apply(KindChange::put(&acl(*owner, grants)));
    }
    let tags = [("public".to_owned(), if case.is_tagged_public { "yes" } else { "no" }.to_owned())];
    match decide(&request) {
        Decision::NeedsObject => {
            decide(&Request { object: Object::Found(ObjectFacts { attributes: &attributes, tags: &tags }), ..request })
        }
        decision => decision,
    }
}

fn account(number: u8) -> AccountId {
    AccountId([number; 32])
}

fn bucket_config(case: &Case) -> BucketConfig {
    let prefixes: Vec<String> = case.public_prefixes.iter().map(|&prefix| prefix.into()).collect();
    let changes = [
        (!case.policy.is_empty()).then(|| KindChange::put(&PolicyRecord { text: document(&case.policy, true), binding: None })),
        (!prefixes.is_empty()).then(|| KindChange::put(&PublicPrefixesRecord { prefixes })),
        case.ownership.map(|ownership| KindChange::put(&OwnershipRecord { ownership })),
        case.bucket_acl.as_ref().map(|grants| KindChange::put(&acl(OWNER, grants))),
    ];
    let mut config = BucketConfig::default();
    changes.into_iter().flatten().for_each(|change| config.apply(change));
    config
}

fn acl(owner: u8, grants: &[Grant]) -> AclRecord {
    let grantee = |who| match who {
        Who::Account(number) => Grantee::Account(account(number)),
        Who::Authenticated => Grantee::AuthenticatedUsers,
        Who::Everyone | Who::AllBut(_) => Grantee::AllUsers,
    };
    let grants = grants.iter().map(|&(who, permission)| AclGrant { grantee: grantee(who), permission }).collect();
    AclRecord { owner: account(owner), grants }
}

fn document(statements: &[Statement], has_principals: bool) -> String {
    let statements: Vec<Value> = statements.iter().map(|statement| statement_json(statement, has_principals)).collect();
    json!({ "Version": "2012-10-17", "Statement": statements }).to_string()
}

fn statement_json(statement: &Statement, has_principal: bool) -> Value {
    let mut json = json!({ "Effect": if statement.is_deny { "Deny" } else { "Allow" } });
    for (name, Patterns { is_negated, patterns }) in [("Action", &statement.actions), ("Resource", &statement.resources)] {
        json[format!("{}{name}", if *is_negated { "Not" } else { "" })] = json!(patterns);
    }
    let root = |number| json!({ "AWS": format!("arn:aws:iam::{}:root", account(number)) });
    match statement.who {
        _ if !has_principal => {}
        Who::Account(number) => json["Principal"] = root(number),
        Who::AllBut(number) => json["NotPrincipal"] = root(number),
        Who::Everyone | Who::Authenticated => json["Principal"] = json!("*"),
    }
    if let Some(condition) = statement.condition {
        json["Condition"] = match condition {
            Condition::FromOffice => json!({ "IpAddress": { "aws:SourceIp": "192.0.2.0/24" } }),
            Condition::NotFromOffice => json!({ "NotIpAddress": { "aws:SourceIp": ["192.0.2.0/24", "2001:db8::/32"] } }),
            Condition::Secure(wanted) => json!({ "Bool": { "aws:SecureTransport": wanted.to_string() } }),
            Condition::TaggedPublic => json!({ "StringEquals": { "s3:ExistingObjectTag/public": "yes" } }),
            Condition::NotTaggedPublic => json!({ "StringNotEquals": { "s3:ExistingObjectTag/public": "yes" } }),
            Condition::ListsImages => json!({ "StringLike": { "s3:prefix": "img/*" } }),
        };
    }
    json
}
