//! What all tabs of a bucket share: its heading, and what the session lacks for each tab.

use cairn_policy::Action;
use cairn_s3::auth::authorizer::bucket_facts;
use cairn_store::api::{Bucket, PublicAccessBlock, Versioning};

use super::BucketPage;
use super::backend::{self, Setting};
use crate::admin::bucket::ManagedBucket;
use crate::reply::Outcome;
use crate::values::{Values, values};

/// What the holder of a key lacks for an administrator's tab or control. Any other lack is the name of an S3 action.
const ADMINISTRATOR: &str = "administrator";

/// What a tab shows, which decides who may open it.
enum Content {
    Objects(Action),
    Setting(&'static Setting),
    Activity,
}

struct Tab {
    segment: &'static str,
    label: &'static str,
    content: Content,
}

static TABS: [Tab; 12] = [
    Tab { segment: "", label: "Objects", content: Content::Objects(Action::ListBucket) },
    Tab { segment: "sizes", label: "Folder sizes", content: Content::Objects(Action::ListBucketVersions) },
    Tab { segment: "uploads", label: "Uploads", content: Content::Objects(Action::ListBucketMultipartUploads) },
    Tab { segment: "access", label: "Access", content: Content::Setting(&backend::POLICY) },
    Tab { segment: "lifecycle", label: "Lifecycle", content: Content::Setting(&backend::LIFECYCLE) },
    Tab { segment: "cors", label: "CORS", content: Content::Setting(&backend::CORS) },
    Tab { segment: "website", label: "Website", content: Content::Setting(&backend::WEBSITE) },
    Tab { segment: "notification", label: "Notifications", content: Content::Setting(&backend::NOTIFICATION) },
    Tab { segment: "replication", label: "Replication", content: Content::Setting(&backend::REPLICATION) },
    Tab { segment: "settings", label: "Settings", content: Content::Setting(&backend::VERSIONING) },
    Tab { segment: "history", label: "History", content: Content::Activity },
    Tab { segment: "requests", label: "Requests", content: Content::Activity },
];

fn versioning(bucket: &Bucket) -> &'static str {
    match bucket.versioning {
        Versioning::Unversioned => "unversioned",
        Versioning::Enabled => "enabled",
        Versioning::Suspended => "suspended",
    }
}

impl BucketPage<'_> {
    /// Returns the bucket if the session may know what this action would show. An administrator may know all of it.
    pub(super) fn known(&self, action: Action) -> Option<&Bucket> {
        self.admin.as_ref().map(|admin| &*admin.stored).or_else(|| self.key.as_ref()?.allowed(action))
    }

    pub(super) fn inherited_block(&self) -> PublicAccessBlock {
        let of_key = self.key.as_ref().map(|key| key.inherited_block);
        self.admin.as_ref().map(|admin| admin.inherited_block).or(of_key).unwrap_or(PublicAccessBlock::NONE)
    }

    /// Returns the action's name, unless the browser's own key may perform it.
    pub(super) fn key_lacks(&self, action: Action) -> Option<&'static str> {
        let is_offered = self.key.as_ref().is_some_and(|key| key.offers(action, ""));
        (!is_offered).then(|| action.name())
    }

    fn lacks_for(&self, content: &Content) -> Option<&'static str> {
        match content {
            // An administrator can open the bucket.
            _ if self.admin.is_some() => None,
            Content::Objects(Action::ListBucket) if self.key.as_ref()?.browses() => None,
            Content::Objects(action) => {
                let key = self.key.as_ref()?;
                (!key.offers(*action, key.listable(""))).then(|| action.name())
            }
            Content::Setting(setting) => self.key_lacks(setting.read),
            Content::Activity => Some(ADMINISTRATOR),
        }
    }

    /// What the session may know about the bucket.
    pub async fn summary(&self) -> Outcome<impl Values + use<>> {
        let is_public = |bucket| bucket_facts(bucket, self.inherited_block()).is_public() == Ok(true);
        let listed = self.known(Action::ListBucketVersions);
        let usage = match listed {
            Some(bucket) => {
                let store = self.visit.database()?.stores.get(bucket.id.database())?;
                Some(store.if_available(Box::pin(store.usage(bucket.id))).await?)
            }
            None => None,
        };
        Ok(values! {
            name: self.name.to_owned(), url: self.url.clone(), tenant: self.tenant.to_owned(),
            public: self.known(Action::GetBucketPolicyStatus).map(is_public),
            locking: self.known(Action::GetBucketObjectLockConfiguration).is_some_and(|bucket| bucket.lock.is_some()),
            versioning: self.known(Action::GetBucketVersioning).map(versioning),
            usage: usage.map(|usage| values! { objects: usage.objects, totalBytes: usage.total_bytes() }),
            quota: listed.map(|bucket| values! { objects: bucket.quota.objects, bytes: bucket.quota.bytes }),
        })
    }

    /// The values of `bucket/page.html`. `segment` is the first one after the bucket's name.
    pub(super) async fn frame(&self, segment: &str) -> Outcome<impl Values + use<>> {
        let current = TABS.iter().find(|tab| tab.segment == segment).unwrap_or(&TABS[0]);
        let describe = |tab: &'static Tab| {
            let url = if tab.segment.is_empty() { self.url.clone() } else { format!("{}/{}", self.url, tab.segment) };
            let shows_objects = matches!(tab.content, Content::Objects(_));
            values! { url, label: tab.label, lacks: self.lacks_for(&tab.content), shows_objects }
        };
        let mut resource = None;
        let mut is_namespace = false;
        // The operator reverts changes of settings. Only an administrator can learn whether it manages this bucket.
        match (&current.content, &self.admin, &self.key) {
            (Content::Setting(_), Some(admin), _) => resource = admin.resource().await?,
            (Content::Setting(_), None, Some(key)) => {
                let tenant = self.visit.database()?.directory.tenant(key.user.key.tenant).await;
                is_namespace = tenant.ok().flatten().is_some_and(|tenant| tenant.uid.is_some());
            }
            _ => {}
        }
        let open_until = self.reader.as_ref().and_then(|reader| reader.key.expires).map(|time| crate::iso8601(time.0 / 1000));
        let session = values! {
            has_key: self.key.is_some(), administers: self.admin.is_some(), open_until, here: describe(current).url,
            administers_store: self.admin.as_ref().is_some_and(ManagedBucket::administers_store),
        };
        Ok(values! {
            bucket: self.summary().await?, tabs: TABS.iter().map(describe).collect::<Vec<_>>(), tab: describe(current),
            session, resource, is_namespace,
            // `User::bucket` compares it with what the key can see.
            assumed_versioning: self.key.as_ref().and_then(|key| key.allowed(Action::GetBucketVersioning)).map(versioning),
        })
    }
}
