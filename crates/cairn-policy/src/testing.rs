//! An owned request that tests change field by field.

use std::sync::Arc;

use cairn_types::records::{
    AclRecord, BucketConfig, ExtendedAttributes, KindChange, ObjectOwnership, OfBucket, OwnershipRecord, PolicyRecord,
    PublicAccessBlock, Registered,
};
use cairn_types::{AccountId, TenantId};
use serde_json::{Value, json};

use crate::{
    Action, Authority, BucketFacts, Decision, Identity, KeyFacts, Object, ObjectFacts, PlainContext, Policy, PolicyKind, Request,
    Scope, Session, Target, decide,
};

pub const OWNER: AccountId = AccountId([1; 32]);
pub const GUEST: AccountId = AccountId([2; 32]);
pub const ALL_RESOURCES: [&str; 2] = ["arn:aws:s3:::assets", "arn:aws:s3:::assets/*"];

/// A request for the bucket `assets` of tenant 1, which [`OWNER`] owns.
#[derive(Clone)]
pub struct Case {
    /// `None` for an anonymous request.
    pub key: Option<(AccountId, Authority)>,
    pub tenant: TenantId,
    pub scope: Scope,
    pub session: Option<Session>,
    pub user: Option<crate::User>,
    pub config: BucketConfig,
    pub block: PublicAccessBlock,
    pub context: PlainContext,
    pub attributes: ExtendedAttributes,
    pub tags: Vec<(String, String)>,
}

pub fn document(statements: &Value) -> String {
    json!({"Version": "2012-10-17", "Statement": statements}).to_string()
}

pub fn narrowing(statements: &Value) -> Arc<Policy> {
    Arc::new(Policy::parse(&document(statements), PolicyKind::Key).unwrap())
}

/// A statement for everyone on the bucket and all its objects.
pub fn statement(effect: &str, action: &str, condition: &Value) -> Value {
    json!({"Effect": effect, "Principal": "*", "Action": action, "Resource": ALL_RESOURCES, "Condition": condition})
}

impl Case {
    pub fn anonymous() -> Self {
        Self {
            key: None,
            tenant: TenantId(1),
            scope: Scope::default(),
            session: None,
            user: None,
            config: BucketConfig::default(),
            block: PublicAccessBlock::NONE,
            context: PlainContext::default(),
            attributes: ExtendedAttributes::default(),
            tags: Vec::new(),
        }
    }

    pub fn signed(&self, account: AccountId, authority: Authority) -> Self {
        Self { key: Some((account, authority)), ..self.clone() }
    }

    pub fn with<T: Registered<OfBucket>>(&self, record: &T) -> Self {
        let mut case = self.clone();
        case.config.apply(KindChange::put(record));
        case
    }

    pub fn with_policy(&self, statements: &Value) -> Self {
        let text = document(statements);
        Policy::parse_bucket_policy(&text, "assets").unwrap();
        self.with(&PolicyRecord { text, binding: None })
    }

    pub fn with_acls(&self) -> Self {
        self.with(&OwnershipRecord { ownership: ObjectOwnership::ObjectWriter })
    }

    pub fn with_object_acl(&self, acl: &AclRecord) -> Self {
        let mut case = self.clone();
        case.attributes.apply(KindChange::put(acl));
        case
    }

    pub fn bucket(&self) -> BucketFacts<'_> {
        BucketFacts { tenant: TenantId(1), name: "assets", owner: OWNER, config: &self.config, block: self.block }
    }

    /// The request for an object that exists.
    pub fn request<'a>(&'a self, action: Action, key: &'a str) -> Request<'a> {
        let identity = self.key.map_or(Identity::Anonymous, |(account, authority)| {
            Identity::Key(KeyFacts {
                access_key_id: "KEY",
                tenant: self.tenant,
                tenant_name: "acme",
                account,
                account_name: if account == OWNER { "owner" } else { "guest" },
                authority,
                user: self.user.as_ref(),
                scope: &self.scope,
                session: self.session.as_ref(),
            })
        });
        let object = Object::Found(ObjectFacts { attributes: &self.attributes, tags: &self.tags });
        Request { identity, action, target: Target::Bucket(self.bucket()), key: Some(key), object, context: &self.context }
    }

    pub fn decide(&self, action: Action, key: &str) -> Decision {
        decide(&self.request(action, key))
    }

    pub fn decide_for(&self, action: Action, key: &str, object: Object<'_>) -> Decision {
        decide(&Request { object, ..self.request(action, key) })
    }

    pub fn allows(&self, action: Action, key: &str) -> bool {
        self.decide(action, key).is_allowed()
    }
}
