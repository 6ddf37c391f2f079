//! Reads and writes a bucket's settings as S3's documents, through the S3 service or through the admin API (K4).

use cairn_admin_api::{self as api, Revision, Setting as _, endpoints};
use cairn_policy::Action;
use cairn_s3::error::S3Error;
use cairn_s3::operation::KeepsBinding;
use cairn_s3::xml::{documents, reader};
use cairn_s3_wire::client;
use cairn_s3_wire::xml::{Element, leaf, node};
use http::Method;

use super::BucketPage;
use crate::admin::bucket::ManagedBucket;
use crate::reply::{Outcome, Problem, optional};
use crate::revision;
use crate::sign_in::Realm;
use crate::user::{InBucket, s3, xml};
use crate::values::{Values, values};

/// The header with the minimum size of transitions. That size is part of a lifecycle configuration, but not of its document.
const MINIMUM_SIZE: &str = "x-amz-transition-default-minimum-object-size";
pub const BLOCK_SWITCHES: [&str; 4] = ["BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets"];

/// Where the admin API has a setting.
#[derive(Clone, Copy)]
enum Route {
    /// A kind of bucket configuration.
    Document(&'static str),
    Versioning,
    ObjectLock,
    Block,
}

/// Which administrators the admin API lets change a setting. The console uses this only to choose what a page offers.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Administrators {
    OfStore,
    OfTenant,
}

/// A setting that S3 has a subresource for.
pub struct Setting {
    pub subresource: &'static str,
    /// The root element of its document.
    pub root: &'static str,
    pub read: Action,
    pub write: Action,
    route: Route,
    changed_by: Administrators,
}

macro_rules! settings {
    ($($name:ident: $subresource:literal, $root:expr, $read:ident, $write:ident, $route:expr, $changed_by:ident;)*) => {$(
        pub const $name: Setting = Setting {
            subresource: $subresource,
            root: $root,
            read: Action::$read,
            write: Action::$write,
            route: $route,
            changed_by: Administrators::$changed_by,
        };
    )*};
}

settings! {
    POLICY: "policy", "", GetBucketPolicy, PutBucketPolicy, Route::Document("policy"), OfTenant;
    CORS: "cors", documents::CORS.name, GetBucketCors, PutBucketCors, Route::Document("cors"), OfTenant;
    WEBSITE: "website", documents::WEBSITE.name, GetBucketWebsite, PutBucketWebsite, Route::Document("website"), OfTenant;
    LOGGING: "logging", documents::LOGGING.name, GetBucketLogging, PutBucketLogging, Route::Document("logging"), OfStore;
    VERSIONING: "versioning", documents::VERSIONING.name, GetBucketVersioning, PutBucketVersioning, Route::Versioning, OfTenant;
    LIFECYCLE: "lifecycle", documents::LIFECYCLE.name,
        GetLifecycleConfiguration, PutLifecycleConfiguration, Route::Document("lifecycle"), OfTenant;
    NOTIFICATION: "notification", documents::NOTIFICATION.name,
        GetBucketNotification, PutBucketNotification, Route::Document("notification"), OfStore;
    REPLICATION: "replication", documents::REPLICATION.name,
        GetReplicationConfiguration, PutReplicationConfiguration, Route::Document("replication"), OfStore;
    ENCRYPTION: "encryption", documents::ENCRYPTION.name,
        GetEncryptionConfiguration, PutEncryptionConfiguration, Route::Document("encryption"), OfTenant;
    OWNERSHIP: "ownershipControls", documents::OWNERSHIP.name,
        GetBucketOwnershipControls, PutBucketOwnershipControls, Route::Document("ownership"), OfStore;
    OBJECT_LOCK: "object-lock", documents::OBJECT_LOCK.name,
        GetBucketObjectLockConfiguration, PutBucketObjectLockConfiguration, Route::ObjectLock, OfTenant;
    BLOCK: "publicAccessBlock", documents::PUBLIC_ACCESS_BLOCK.name,
        GetBucketPublicAccessBlock, PutBucketPublicAccessBlock, Route::Block, OfStore;
}

/// The new value of a setting.
pub enum Change {
    Delete,
    Document(Element),
    /// Lifecycle rules with a minimum size of transitions. The admin API reads that size only from the exported text.
    Export {
        rules: Element,
        minimum_size: String,
        text: String,
    },
    Policy(String),
    /// A policy that the console has derived from the stored one. The user has not named its principals again, so each name must
    /// keep meaning the same user (A7).
    DerivedPolicy(String),
}

/// The session through which a request reads and writes a setting.
enum Backend<'a> {
    S3(InBucket<'a>),
    Admin(&'a ManagedBucket<'a>),
}

/// The value of a setting. [`Stored::replace`] fails if it has changed since it was read (R4).
pub struct Stored<'a> {
    backend: Backend<'a>,
    setting: &'static Setting,
    /// Empty if the bucket does not have the setting.
    pub text: String,
    minimum_size: Option<String>,
    revision: Option<Revision>,
}

impl BucketPage<'_> {
    fn admin_may_change(&self, setting: &Setting) -> bool {
        self.admin.as_ref().is_some_and(|admin| admin.administers_store() || setting.changed_by == Administrators::OfTenant)
    }

    /// The action that the session lacks to change a setting.
    pub(super) fn lacks(&self, setting: &Setting) -> Option<&'static str> {
        if self.admin_may_change(setting) {
            return None;
        }
        self.key_lacks(setting.write).or_else(|| self.key_lacks(setting.read))
    }

    /// Whether a setting is read and written with the key, instead of through the admin API. The session that the URL requires is
    /// preferred. The browser's other session is used for a setting that the preferred one may not change.
    pub(super) fn uses_key_for(&self, setting: &Setting) -> bool {
        if self.admin.is_none() {
            return true;
        }
        let key_may_change = self.key_lacks(setting.write).is_none() && self.key_lacks(setting.read).is_none();
        key_may_change && (self.realm == Realm::Key || !self.admin_may_change(setting))
    }

    /// A setting that has not been read, for a change that does not depend on its value.
    pub(super) async fn unread(&self, setting: &'static Setting) -> Outcome<Stored<'_>> {
        let backend = match &self.key {
            Some(key) if self.uses_key_for(setting) => Backend::S3(key.for_settings().await?),
            _ => Backend::Admin(self.administered()?),
        };
        Ok(Stored { backend, setting, text: String::new(), minimum_size: None, revision: None })
    }

    pub(super) async fn stored(&self, setting: &'static Setting) -> Outcome<Stored<'_>> {
        let mut stored = self.unread(setting).await?;
        match &stored.backend {
            Backend::S3(bucket) => {
                let response = bucket.request(Method::GET).subresource(setting.subresource).send().await;
                // A missing bucket and a missing setting have the same status.
                let response = if bucket.exists() { optional(response)? } else { Some(response?) };
                if let Some(response) = response {
                    stored.minimum_size = client::header(response.headers(), MINIMUM_SIZE).map(str::to_owned);
                    stored.text = String::from_utf8_lossy(&s3::collect(response).await?).into_owned();
                }
            }
            Backend::Admin(admin) => {
                let Read { text, revision } = read_as_administrator(admin, setting).await?;
                stored.text = text.unwrap_or_default();
                stored.revision = revision;
            }
        }
        Ok(stored)
    }

    /// Reads a setting, and refuses the form if the setting has changed since the form was filled.
    pub(super) async fn unchanged(&self, setting: &'static Setting) -> Outcome<Stored<'_>> {
        let stored = self.stored(setting).await?;
        revision::check(&self.visit.fields, &stored.document()?.to_indented())?;
        Ok(stored)
    }

    /// The values of a setting's form, or why the session cannot read it.
    pub(super) async fn form(&self, setting: &'static Setting) -> impl Values + use<> {
        let read = self.stored(setting).await.and_then(|stored| stored.document());
        let document = read.as_ref().ok();
        let hidden = if read.is_err() && self.admin.is_none() { self.key_lacks(setting.read) } else { None };
        values! {
            document: document.map(xml::to_value), revision: document.map(|document| revision::of(&document.to_indented())),
            lacks: self.lacks(setting), hidden, problem: read.err().map(|problem| problem.message),
        }
    }
}

impl Stored<'_> {
    /// The XML document, which has no children if the bucket does not have the setting.
    pub fn document(&self) -> Outcome<Element> {
        if self.text.is_empty() {
            return Ok(node(self.setting.root, []));
        }
        Ok(reader::parse(self.text.as_bytes(), self.setting.root).map_err(S3Error::from)?)
    }

    pub async fn replace(&self, change: Change) -> Outcome<()> {
        match &self.backend {
            Backend::S3(bucket) => self.put(bucket, change).await,
            Backend::Admin(admin) => self.set(admin, change).await,
        }
    }

    async fn put(&self, bucket: &InBucket<'_>, change: Change) -> Outcome<()> {
        let Setting { subresource, root, .. } = *self.setting;
        let put = bucket.request(Method::PUT);
        let request = match change {
            // S3 has no operations that delete these two.
            Change::Delete if matches!(subresource, "notification" | "logging") => put.document(&node(root, [])),
            Change::Delete => bucket.request(Method::DELETE),
            Change::Document(document) => put.header(MINIMUM_SIZE, self.minimum_size.as_deref()).document(&document),
            Change::Export { rules, minimum_size, .. } => put.header(MINIMUM_SIZE, Some(&minimum_size)).document(&rules),
            Change::Policy(text) => put.text(text),
            Change::DerivedPolicy(text) => put.text(text).extension(KeepsBinding),
        };
        request.subresource(subresource).bytes().await.map(drop)
    }

    async fn set(&self, admin: &ManagedBucket<'_>, change: Change) -> Outcome<()> {
        let name = admin.name.to_owned();
        let tenant = admin.in_tenant();
        let revision = self.revision.as_ref();
        let set_document = |kind: &str, document| {
            let body = api::SetBucketConfig { document };
            admin.change(revision, endpoints::SetBucketConfig(admin.name.to_owned(), kind.to_owned(), admin.in_tenant(), body))
        };
        match (self.setting.route, change) {
            (Route::Document(kind), Change::Delete) => {
                admin.change(revision, endpoints::DeleteBucketConfig(name, kind.to_owned(), tenant)).await
            }
            // The kind `lifecycle-rules` replaces only the rules, and keeps the stored minimum size of transitions.
            (Route::Document("lifecycle"), Change::Document(rules)) => set_document("lifecycle-rules", rules.to_indented()).await,
            (Route::Document(kind), Change::Document(document)) => set_document(kind, document.to_indented()).await,
            (Route::Document(kind), Change::Export { text, .. } | Change::Policy(text)) => set_document(kind, text).await,
            (Route::Document(_), Change::DerivedPolicy(text)) => set_document("policy-statements", text).await,
            (Route::Versioning, Change::Document(document)) => {
                let enabled = document.child_text("Status") == Some("Enabled");
                admin.change(None, endpoints::SetVersioning(name, tenant, api::SetVersioning { enabled })).await
            }
            (Route::ObjectLock, Change::Document(document)) => {
                admin.change(revision, endpoints::SetObjectLock(name, tenant, lock_from(&document)?)).await
            }
            (Route::Block, Change::Document(document)) => {
                let [block_public_acls, ignore_public_acls, block_public_policy, restrict_public_buckets] =
                    BLOCK_SWITCHES.map(|switch| document.child_text(switch) == Some("true"));
                let block = api::PublicAccessBlock {
                    block_public_acls,
                    ignore_public_acls,
                    block_public_policy,
                    restrict_public_buckets,
                };
                admin.change(None, endpoints::SetPublicAccessBlock(block_level(admin), block)).await
            }
            _ => Err(Problem::invalid("The admin API has no such change. Sign in with an access key.")),
        }
    }
}

struct Read {
    text: Option<String>,
    revision: Option<Revision>,
}

async fn read_as_administrator(admin: &ManagedBucket<'_>, setting: &Setting) -> Outcome<Read> {
    let name = admin.name.to_owned();
    let text = |children: Vec<Element>| Some(node(setting.root, children).to_indented());
    Ok(match setting.route {
        Route::Document(kind) => {
            let found = admin.administrator.call(endpoints::GetBucketConfig(name, kind.to_owned(), admin.in_tenant())).await?;
            Read { revision: Some(found.revision()), text: found.document }
        }
        Route::Versioning => {
            let status = match admin.found.versioning {
                api::Versioning::Unversioned => None,
                api::Versioning::Enabled => Some("Enabled"),
                api::Versioning::Suspended => Some("Suspended"),
            };
            Read { text: status.and_then(|status| text(vec![leaf("Status", status)])), revision: None }
        }
        Route::ObjectLock => {
            // The bucket is read again instead of taken from `admin.found`, because a retry after a conflict needs the new
            // revision.
            let found = admin.administrator.call(endpoints::GetBucket(name, admin.in_tenant())).await?;
            let document = found.object_lock.map(|lock| lock_document(lock.default_retention));
            Read { text: document.map(|document| document.to_indented()), revision: Some(found.revision()) }
        }
        Route::Block => {
            let blocks = admin.administrator.call(endpoints::GetPublicAccessBlock(block_level(admin))).await?;
            let own = blocks.bucket.unwrap_or_default();
            let values = [own.block_public_acls, own.ignore_public_acls, own.block_public_policy, own.restrict_public_buckets];
            let switches = BLOCK_SWITCHES.into_iter().zip(values).map(|(switch, is_on)| leaf(switch, is_on));
            Read { text: text(switches.collect()), revision: None }
        }
    })
}

fn block_level(admin: &ManagedBucket<'_>) -> api::BlockLevel {
    api::BlockLevel { tenant: admin.in_tenant().tenant, bucket: Some(admin.name.to_owned()) }
}

pub fn lock_document(retention: Option<api::DefaultRetention>) -> Element {
    let rule = retention.map(|api::DefaultRetention { mode, days }| {
        let mode = if mode == api::RetentionMode::Compliance { "COMPLIANCE" } else { "GOVERNANCE" };
        node("Rule", [node("DefaultRetention", [leaf("Mode", mode), leaf("Days", days)])])
    });
    node(OBJECT_LOCK.root, [leaf("ObjectLockEnabled", "Enabled")].into_iter().chain(rule))
}

/// The inverse of [`lock_document`].
fn lock_from(document: &Element) -> Outcome<api::ObjectLock> {
    let retention = document.child("Rule").and_then(|rule| rule.child("DefaultRetention"));
    let parse = |found: &Element| retention_from(found.child_text("Mode").unwrap_or_default(), found.child_text("Days"));
    Ok(api::ObjectLock { default_retention: retention.map(parse).transpose()? })
}

pub fn retention_from(mode: &str, days: Option<&str>) -> Outcome<api::DefaultRetention> {
    let mode = match mode {
        "GOVERNANCE" => api::RetentionMode::Governance,
        "COMPLIANCE" => api::RetentionMode::Compliance,
        _ => return Err(Problem::invalid("Choose the retention mode Governance or Compliance.")),
    };
    let days = days.and_then(|days| days.parse().ok());
    Ok(api::DefaultRetention { mode, days: days.ok_or_else(|| Problem::invalid("Enter the days as a whole number."))? })
}
