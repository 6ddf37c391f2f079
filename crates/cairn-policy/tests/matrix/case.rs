//! A request and its circumstances, as plain data, and a seeded generator of them.

use cairn_policy::{Access, Action};
use cairn_types::records::{ObjectOwnership, Permission};
use rand::RngExt;
use rand::seq::IndexedRandom as _;

pub const BUCKET: &str = "assets";
/// Accounts are small numbers. This one owns the bucket.
pub const OWNER: u8 = 0;

#[derive(Debug)]
pub struct Case {
    pub action: Action,
    /// `None` is an anonymous client.
    pub key: Option<Key>,
    pub object_key: &'static str,
    pub list_prefix: Option<&'static str>,
    pub connection: Connection,
    pub policy: Vec<Statement>,
    pub public_prefixes: Vec<&'static str>,
    /// `None` is a bucket whose ownership was never set, like every bucket of store format 1.
    pub ownership: Option<ObjectOwnership>,
    pub bucket_acl: Option<Vec<Grant>>,
    /// The object's owner and grants.
    pub object_acl: Option<(u8, Vec<Grant>)>,
    pub is_tagged_public: bool,
    /// BlockPublicAcls, IgnorePublicAcls, BlockPublicPolicy and RestrictPublicBuckets.
    pub block: [bool; 4],
}

#[derive(Debug)]
pub struct Connection {
    pub is_from_office: bool,
    pub is_secure: bool,
}

#[derive(Debug)]
pub struct Key {
    pub is_of_other_tenant: bool,
    pub account: u8,
    pub kind: KeyKind,
    pub prefix: Option<&'static str>,
    pub no_delete: bool,
    pub policy: Vec<Statement>,
    pub session_policy: Vec<Statement>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum KeyKind {
    Account,
    Grants(Option<Access>),
}

pub type Grant = (Who, Permission);

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Who {
    Everyone,
    Account(u8),
    /// Only in ACLs.
    Authenticated,
    /// `NotPrincipal`, only in a Deny.
    AllBut(u8),
}

#[derive(Debug)]
pub struct Statement {
    pub is_deny: bool,
    pub who: Who,
    pub actions: Patterns,
    pub resources: Patterns,
    pub condition: Option<Condition>,
}

#[derive(Debug)]
pub struct Patterns {
    pub is_negated: bool,
    pub patterns: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Condition {
    FromOffice,
    NotFromOffice,
    Secure(bool),
    TaggedPublic,
    NotTaggedPublic,
    ListsImages,
}

fn pick<T: Copy>(random: &mut impl RngExt, choices: &[T]) -> T {
    *choices.choose(random).unwrap()
}

fn maybe<R: RngExt, T>(random: &mut R, probability: f64, make: impl FnOnce(&mut R) -> T) -> Option<T> {
    random.random_bool(probability).then(|| make(random))
}

impl Case {
    pub fn generate(random: &mut impl RngExt) -> Self {
        use Action::{DeleteObject, GetObject, GetObjectAcl, ListBucket, PutObject, PutObjectAcl};
        use ObjectOwnership::{BucketOwnerEnforced, BucketOwnerPreferred, ObjectWriter};
        // Half of the cases use the actions that ACLs and public prefixes can grant.
        let common = [GetObject, GetObject, PutObject, DeleteObject, ListBucket, GetObjectAcl, PutObjectAcl];
        let actions = if random.random() { Action::ALL } else { &common };
        let action = pick(random, actions);
        Self {
            action,
            key: maybe(random, 0.75, |random| key(random, action)),
            object_key: pick(random, &["img/a.png", "img/deep/b.png", "img", "imgs/c.png", "private/d.txt"]),
            list_prefix: pick(random, &[None, Some(""), Some("img"), Some("img/"), Some("img/deep/"), Some("private/")]),
            connection: Connection { is_from_office: random.random(), is_secure: random.random() },
            policy: policy(random, action, 0.7),
            public_prefixes: pick::<&[_]>(random, &[&[], &[], &[], &["img/"], &[""], &["img/deep/", "i*"]]).to_vec(),
            ownership: pick(random, &[None, Some(BucketOwnerEnforced), Some(BucketOwnerPreferred), Some(ObjectWriter)]),
            bucket_acl: maybe(random, 0.7, grants),
            object_acl: maybe(random, 0.7, |random| (pick(random, &[OWNER, OWNER, 1, 2]), grants(random))),
            is_tagged_public: random.random(),
            block: std::array::from_fn(|_| random.random_bool(0.3)),
        }
    }
}

fn key(random: &mut impl RngExt, action: Action) -> Key {
    let is_of_other_tenant = random.random_bool(0.15);
    let level = pick(random, &[None, Some(Access::Read), Some(Access::Write), Some(Access::Administer)]);
    Key {
        is_of_other_tenant,
        // Account 3 belongs to the other tenant. Policies and ACLs name it too, which must have no effect.
        account: if is_of_other_tenant { 3 } else { random.random_range(0..3) },
        kind: if random.random() { KeyKind::Account } else { KeyKind::Grants(level) },
        prefix: maybe(random, 0.15, |_| "img/"),
        no_delete: random.random_bool(0.15),
        policy: policy(random, action, 0.15),
        session_policy: policy(random, action, 0.15),
    }
}

fn grants(random: &mut impl RngExt) -> Vec<Grant> {
    let grantees = [Who::Everyone, Who::Authenticated, Who::Account(OWNER), Who::Account(1), Who::Account(2), Who::Account(3)];
    (0..random.random_range(0..4)).map(|_| (pick(random, &grantees), pick(random, &Permission::ALL))).collect()
}

fn policy(random: &mut impl RngExt, action: Action, probability: f64) -> Vec<Statement> {
    let count = maybe(random, probability, |random| random.random_range(1..4)).unwrap_or(0);
    (0..count).map(|_| statement(random, action)).collect()
}

fn statement(random: &mut impl RngExt, action: Action) -> Statement {
    use Condition::{FromOffice, ListsImages, NotFromOffice, NotTaggedPublic, Secure, TaggedPublic};
    let is_deny = random.random_bool(0.3);
    let account = random.random_range(0..4);
    let others = if is_deny { Who::AllBut(account) } else { Who::Everyone };
    let actions = [action.name(), action.name(), "s3:*", "*", "s3:Get*", "S3:put*", "s3:*Object", "s3:List?ucket", "s3:*Acl"];
    let mut actions: Vec<String> = actions.sample(random, 2).map(|&pattern| pattern.to_owned()).collect();
    let objects = pick(random, &["*", "*", "img/*", "img*", "*.png", "img/?.png", "private/d.txt"]);
    // A statement must have a resource for its actions, so it has both types.
    let resources = vec![format!("arn:aws:s3:::{BUCKET}"), format!("arn:aws:s3:::{BUCKET}/{objects}")];
    let conditions = [FromOffice, NotFromOffice, Secure(true), Secure(false), TaggedPublic, NotTaggedPublic, ListsImages];
    let condition = maybe(random, 0.4, |random| pick(random, &conditions));
    // A condition key must apply to one of the actions.
    let needed = match condition {
        Some(TaggedPublic | NotTaggedPublic) => Some("s3:GetObject"),
        Some(ListsImages) => Some("s3:ListBucket"),
        _ => None,
    };
    actions.extend(needed.map(Into::into));
    Statement {
        is_deny,
        who: pick(random, &[Who::Everyone, Who::Account(account), others]),
        actions: Patterns { is_negated: needed.is_none() && random.random_bool(0.1), patterns: actions },
        resources: Patterns { is_negated: random.random_bool(0.1), patterns: resources },
        condition,
    }
}
