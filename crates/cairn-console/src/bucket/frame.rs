//! What all tabs of a bucket share: its heading, what manages it, and what the session lacks for each section.

use cairn_policy::Action;
use cairn_s3::auth::authorizer::bucket_facts;
use cairn_store::api::{Bucket, PublicAccessBlock, Versioning};
use cairn_types::records::AppliedFieldsRecord;

use super::BucketPage;
use super::backend::{self, Setting};
use crate::admin::bucket::ManagedBucket;
use crate::reply::Outcome;
use crate::values::{Values, values};

/// What the holder of a key lacks for an administrator's tab or control. Every other missing permission is reported as the name
/// of an S3 action.
const ADMINISTRATOR: &str = "administrator";

/// What a section shows, which decides who may open it.
enum Content {
    Objects(Action),
    Setting(&'static Setting),
    Activity,
}

/// One page under a tab.
struct Section {
    /// The part of its address after the bucket's name.
    segment: &'static str,
    label: &'static str,
    content: Content,
}

struct Tab {
    label: &'static str,
    /// The tab's link leads to the first section.
    sections: &'static [Section],
}

static TABS: [Tab; 5] = [
    Tab {
        label: "Objects",
        sections: &[
            Section { segment: "", label: "Browse", content: Content::Objects(Action::ListBucket) },
            Section { segment: "sizes", label: "Folder sizes", content: Content::Objects(Action::ListBucketVersions) },
            Section {
                segment: "uploads",
                label: "Incomplete uploads",
                content: Content::Objects(Action::ListBucketMultipartUploads),
            },
        ],
    },
    Tab {
        label: "Access",
        sections: &[Section { segment: "access", label: "Access", content: Content::Setting(&backend::POLICY) }],
    },
    Tab {
        label: "Lifecycle",
        sections: &[Section { segment: "lifecycle", label: "Lifecycle", content: Content::Setting(&backend::LIFECYCLE) }],
    },
    Tab {
        label: "Settings",
        sections: &[
            Section { segment: "settings", label: "General", content: Content::Setting(&backend::VERSIONING) },
            Section { segment: "cors", label: "CORS", content: Content::Setting(&backend::CORS) },
            Section { segment: "website", label: "Website", content: Content::Setting(&backend::WEBSITE) },
            Section { segment: "notification", label: "Notifications", content: Content::Setting(&backend::NOTIFICATION) },
            Section { segment: "replication", label: "Replication", content: Content::Setting(&backend::REPLICATION) },
        ],
    },
    Tab {
        label: "Activity",
        sections: &[
            Section { segment: "history", label: "History", content: Content::Activity },
            Section { segment: "requests", label: "Requests", content: Content::Activity },
        ],
    },
];

/// What may undo a change of the bucket's settings.
#[derive(Default, serde::Serialize, schemars::JsonSchema)]
struct Managers {
    has_manifest: bool,
    /// The operator's Bucket resource, which only an administrator can learn.
    resource: Option<String>,
    /// Whether the operator may have such a resource.
    is_namespace: bool,
}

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
        match &self.admin {
            Some(admin) => Some(&*admin.stored),
            None => self.key.as_ref()?.allowed(action),
        }
    }

    pub(super) fn inherited_block(&self) -> PublicAccessBlock {
        if let Some(admin) = &self.admin {
            return admin.inherited_block;
        }
        self.key.as_ref().map_or(PublicAccessBlock::NONE, |key| key.inherited_block)
    }

    /// Returns the action's name, unless the browser's own key may perform it.
    pub(super) fn key_lacks(&self, action: Action) -> Option<&'static str> {
        let is_offered = self.key.as_ref().is_some_and(|key| key.offers(action, ""));
        if is_offered { None } else { Some(action.name()) }
    }

    /// The permission that the session lacks to open a section, or `None` if it may open the section.
    fn lacks_for(&self, content: &Content) -> Option<&'static str> {
        // An administrator can open the bucket.
        if self.admin.is_some() {
            return None;
        }
        match content {
            Content::Objects(Action::ListBucket) if self.key.as_ref()?.browses() => None,
            Content::Objects(action) => {
                let key = self.key.as_ref()?;
                if key.offers(*action, key.listable("")) { None } else { Some(action.name()) }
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
                let store = self.visit.services()?.stores.get(bucket.id.database())?;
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

    /// Finds what manages the bucket. A key's session learns that only on the page of a setting that the key may read.
    async fn managers(&self, content: &Content) -> Outcome<Managers> {
        let known = match content {
            Content::Setting(setting) => self.known(setting.read),
            Content::Objects(_) | Content::Activity => self.admin.as_ref().map(|admin| &*admin.stored),
        };
        let Some(bucket) = known else { return Ok(Managers::default()) };
        let directory = &self.visit.services()?.directory;
        let Some(tenant) = directory.tenant(bucket.tenant).await? else { return Ok(Managers::default()) };
        // Either record shows that a manifest declares the bucket, and neither is always present. Release 0.6.0 recorded only the
        // applied fields, and a manifest without a configuration has no applied fields.
        let has_manifest = matches!(bucket.config.get::<AppliedFieldsRecord>(), Ok(Some(_)))
            || directory.declared_bucket(&tenant.name, &bucket.name).await?.users.is_some();
        Ok(match &self.admin {
            Some(admin) => Managers { has_manifest, resource: admin.resource().await?, is_namespace: false },
            // A namespace's tenant has an external identity.
            None => Managers { has_manifest, resource: None, is_namespace: tenant.uid.is_some() },
        })
    }

    /// The values of `bucket/page.html`. `segment` is the first one after the bucket's name.
    pub(super) async fn frame(&self, segment: &str) -> Outcome<impl Values + use<>> {
        let find = |tab: &'static Tab| Some((tab, tab.sections.iter().find(|section| section.segment == segment)?));
        let (tab, section) = TABS.iter().find_map(find).unwrap_or((&TABS[0], &TABS[0].sections[0]));
        let url = |section: &Section| match section.segment {
            "" => self.url.clone(),
            segment => format!("{}/{segment}", self.url),
        };
        let describe_tab = |each: &'static Tab| {
            let is_locked = each.sections.iter().all(|section| self.lacks_for(&section.content).is_some());
            values! { url: url(&each.sections[0]), label: each.label, is_locked, is_current: each.label == tab.label }
        };
        let describe = |each: &'static Section| {
            let shows_objects = matches!(each.content, Content::Objects(_));
            let shows_setting = matches!(each.content, Content::Setting(_));
            values! { url: url(each), label: each.label, lacks: self.lacks_for(&each.content), shows_objects, shows_setting }
        };
        let expires = self.temporary.as_ref().and_then(|temporary| temporary.key.expires);
        let session = values! {
            has_key: self.key.is_some(), administers: self.admin.is_some(), here: url(section),
            administers_store: self.admin.as_ref().is_some_and(ManagedBucket::administers_store),
            open_until: expires.map(|time| crate::iso8601(time.0 / 1000)), is_open_for_writing: self.is_open_for_writing(),
        };
        // The browser sends `assumed_versioning` back, and `User::bucket` compares it with what the request's key can see. It
        // must therefore come from the key that changes objects.
        let writer = self.writer().await.ok();
        let assumed_versioning = writer.as_ref().and_then(|key| key.allowed(Action::GetBucketVersioning)).map(versioning);
        Ok(values! {
            bucket: self.summary().await?, managers: self.managers(&section.content).await?, session, assumed_versioning,
            tabs: TABS.iter().map(describe_tab).collect::<Vec<_>>(), tab: describe_tab(tab),
            sections: tab.sections.iter().map(describe).collect::<Vec<_>>(), section: describe(section),
        })
    }
}
