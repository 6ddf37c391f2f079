//! Bucket, key and session policies: the parser, and the decisions that an accepted policy leads to.

use cairn_policy::{
    Access, Action, Authority, BucketFacts, Decision, Identity, KeyFacts, Object, ObjectFacts, Parameter, PlainContext, Policy,
    PolicyKind, Request, Scope, Target as Addressed, decide,
};
use cairn_types::records::{BucketConfig, ExtendedAttributes, KindChange, PolicyRecord, PublicAccessBlock};
use cairn_types::{AccountId, TenantId};

use crate::{Memory, Part, Target};

pub(super) const TARGET: Target = Target { name: "policy", parts: PARTS, cost: 1 };

/// The limits cover a few dozen decisions, each of which may substitute every variable.
const PARTS: &[Part] = &[
    Part { name: "bucket_policy", run: bucket_policy, seeds: bucket_seeds, memory: Memory::PerByte(8192) },
    Part { name: "key_policy", run: key_policy, seeds: key_seeds, memory: Memory::PerByte(8192) },
    Part { name: "foreign", run: foreign, seeds: foreign_seeds, memory: Memory::PerByte(8192) },
];

const OWNER: AccountId = AccountId([1; 32]);
const ACTIONS: [Action; 6] = [
    Action::GetObject,
    Action::PutObject,
    Action::PutObjectTagging,
    Action::ListBucket,
    Action::DeleteBucketPolicy,
    Action::ListAllMyBuckets,
];

fn key(tenant: u64, authority: Authority, scope: &Scope) -> Identity<'_> {
    let tenant = TenantId(tenant);
    Identity::Key(KeyFacts {
        access_key_id: "KEY",
        tenant,
        tenant_name: "default",
        account: OWNER,
        account_name: "root",
        authority,
        user: None,
        scope,
        session: None,
    })
}

/// Whether a client with an unknown address may perform `action` on an existing object.
fn allows(identity: Identity<'_>, action: Action, config: &BucketConfig) -> bool {
    let tags = [("class".to_owned(), "public".to_owned())];
    let context = PlainContext {
        is_secure: true,
        now_ms: 1_893_456_000_000,
        headers: vec![("referer".into(), "https://é.example/*".into())],
        parameters: vec![(Parameter::Prefix, "home/KEY/".into()), (Parameter::MaxKeys, "10".into())],
        request_tags: tags.to_vec(),
        source_ip: None,
    };
    let bucket = BucketFacts { tenant: TenantId(1), name: "assets", owner: OWNER, config, block: PublicAccessBlock::NONE };
    let target = Addressed::Bucket(bucket);
    let key = Some("home/KEY/é.png");
    let request = Request { identity, action, target, key, object: Object::Unknown, context: &context };
    let object = Object::Found(ObjectFacts { attributes: &ExtendedAttributes::default(), tags: &tags });
    let decision = decide(&Request { object, ..request });
    assert_ne!(decision, Decision::NeedsObject, "a decision with the object is not final");
    let early = decide(&request);
    assert!(early == Decision::NeedsObject || early.is_allowed() == decision.is_allowed(), "{early:?} became {decision:?}");
    decision.is_allowed()
}

fn parsed(input: &[u8], parse: impl Fn(&str) -> Result<Policy, cairn_policy::MalformedPolicy>) -> Option<(String, Policy)> {
    let text = String::from_utf8_lossy(input).into_owned();
    let check = |error: &cairn_policy::MalformedPolicy| {
        assert!(!error.to_string().contains(char::is_control), "an error has a control character: {error:?}");
    };
    let policy = parse(&text).inspect_err(check).ok()?;
    Some((text, policy))
}

fn bucket_policy(input: &[u8]) {
    let Some((text, policy)) = parsed(input, |text| Policy::parse_bucket_policy(text, "assets")) else { return };
    assert_eq!(Policy::parse(&text, PolicyKind::Bucket).as_ref(), Ok(&policy), "a stored policy reads differently");
    let mut config = BucketConfig::default();
    config.apply(KindChange::put(&PolicyRecord { text, binding: None }));
    let allows = |identity, action| allows(identity, action, &config);
    let unscoped = |tenant, authority| key(tenant, authority, Scope::UNRESTRICTED);
    for action in ACTIONS {
        let is_open = allows(Identity::Anonymous, action);
        assert!(policy.is_public() || !is_open, "a policy that is not public allows {action} to an anonymous client");
        assert_eq!(allows(unscoped(2, Authority::Account), action), is_open, "another tenant is not anonymous (A2)");
        let is_widened = action.access() > Access::Read && allows(unscoped(1, Authority::Grants(Some(Access::Read))), action);
        assert!(!is_widened, "a policy gives {action} to a read-only key (A2)");
    }
    assert!(allows(unscoped(1, Authority::Account), Action::DeleteBucketPolicy), "a policy locks out the owner (A1)");
}

fn key_policy(input: &[u8]) {
    let Some((_, policy)) = parsed(input, |text| Policy::parse(text, PolicyKind::Key)) else { return };
    let scope = Scope { policy: Some(policy.into()), ..Scope::default() };
    for action in ACTIONS {
        let is_allowed = allows(key(1, Authority::Grants(Some(Access::Read)), &scope), action, &BucketConfig::default());
        assert!(!is_allowed || action.access() == Access::Read, "a key policy gives {action} to a read-only key (A2)");
    }
}

/// Reads the input as SeaweedFS's configuration, and as the policy of a MinIO user.
fn foreign(input: &[u8]) {
    let Ok(text) = std::str::from_utf8(input) else { return };
    let _ = cairn_policy::foreign::from_seaweedfs(text);
    let policies = format!(r#"{{"p":{text}}}"#);
    let files = [
        ("policies.json", policies.as_str()),
        ("users.json", r#"{"u":{"secretKey":"s","status":"enabled"}}"#),
        ("user_mappings.json", r#"{"u":{"policy":"p"}}"#),
    ];
    let empty = ["groups.json", "group_mappings.json", "svcaccts.json"].map(|name| (name, "{}"));
    let _ = cairn_policy::foreign::from_minio(&files.into_iter().chain(empty).collect(), None);
}

fn foreign_seeds() -> Vec<Vec<u8>> {
    let seaweedfs = br#"{"identities":[{"name":"a","credentials":[{"accessKey":"a"}],"actions":["Read:b*","Admin:b/c/*"]}]}"#;
    key_seeds().into_iter().chain([seaweedfs.to_vec()]).collect()
}

/// The part of a statement that follows its principal.
const STATEMENTS: &[&str] = &[
    r#""Effect":"Allow","Action":"s3:GetObject","Resource":"arn:aws:s3:::assets/*""#,
    r#""Sid":"a","Effect":"Deny","NotAction":["s3:Get*","s3:List?ucket"],"NotResource":["arn:aws:s3:::asset*/*/?.p*g"]"#,
    r#""Effect":"Allow","Action":"*","Resource":"arn:aws:s3:::assets/home/${aws:username, 'x'}/*${?}${*}""#,
    r#""Effect":"Allow","Action":"s3:*","Resource":"*","Condition":{"StringLike":{"s3:prefix":["home/${aws:userid}/*",""]},
       "NumericLessThanEqualsIfExists":{"s3:max-keys":10}}"#,
    r#""Effect":"Allow","Action":"s3:*","Resource":"*","Condition":{"StringEqualsIgnoreCase":{"aws:userid":"key"}}"#,
    r#""Effect":"Allow","Action":"s3:*","Resource":"*","Condition":{"NotIpAddress":{"aws:SourceIp":["10.0.0.0/8","::1"]},
       "Bool":{"aws:SecureTransport":true},"DateGreaterThan":{"aws:CurrentTime":"2020-01-01T00:00:00Z"}}"#,
    r#""Effect":"Deny","Action":"s3:*","Resource":"*","Condition":{"StringNotEquals":{"s3:ExistingObjectTag/class":"x"},
       "ForAllValues:StringLike":{"s3:RequestObjectTagKeys":["c*"]},"Null":{"s3:x-amz-acl":"true"},
       "ArnNotLike":{"aws:PrincipalArn":"arn:aws:iam::*:role/a"}}"#,
];

fn seeds(principal: &str) -> impl Iterator<Item = String> {
    let document = move |rest| format!(r#"{{"Version":"2012-10-17","Statement":[{{{principal}{rest}}}]}}"#);
    STATEMENTS.iter().map(document)
}

fn bucket_seeds() -> Vec<Vec<u8>> {
    let named =
        r#""Principal":{"AWS":["root","arn:aws:iam::root:user/KEY","arn:aws:sts::root:assumed-role/a/b"],"Service":"s"},"#;
    valid(seeds(r#""Principal":"*","#).chain(seeds(named)), PolicyKind::Bucket)
}

fn key_seeds() -> Vec<Vec<u8>> {
    valid(seeds(""), PolicyKind::Key)
}

/// A seed that the parser rejects would never reach a decision.
fn valid(seeds: impl Iterator<Item = String>, kind: PolicyKind) -> Vec<Vec<u8>> {
    seeds.inspect(|seed| assert_eq!(Policy::parse(seed, kind).err(), None)).map(String::into_bytes).collect()
}
