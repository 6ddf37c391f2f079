//! The pages of an access key. They act through the S3 service (K4).

mod access;
mod archive;
mod buckets;
mod bulk;
mod choices;
mod content;
mod folder;
mod listing;
mod object;
pub mod prefix;
pub mod rule_forms;
pub mod rules;
mod s3;
mod search;
mod selection;
mod sizes;
#[cfg(test)]
pub mod tests;
pub mod upload;
mod xml;

use std::collections::BTreeMap;
use std::sync::Arc;

use cairn_policy::{Access, Action, Decision, Object, Parameter, PlainContext, decide};
use cairn_s3::AccessRequest;
use cairn_s3::auth::authorizer::bucket_facts;
use cairn_s3::operation::AsOf;
use cairn_s3_wire::client::Request;
use cairn_s3_wire::sigv4;
use cairn_s3_wire::xml::Element;
use cairn_store::api::{AccessKey, Bucket, PublicAccessBlock, StoreSettings as _, Versioning};
use cairn_types::BucketName;
use http::{HeaderMap, Method};

use self::rules::Rules;
use self::s3::S3Request;
use crate::reply::{Outcome, Problem, Reply, atomically, optional};
use crate::values::{Values, values};
use crate::visit::{Fields, Visit};

/// A request in the session of an access key.
pub struct User<'a> {
    pub visit: &'a Visit,
    pub key: Arc<AccessKey>,
    /// The URL of the bucket's pages, if the key is that of an administrator who has opened it (ADR 77).
    pub opened_at: Option<String>,
}

/// A request about one bucket name. The bucket may not exist, and the key may not be allowed to know.
pub struct InBucket<'a> {
    user: &'a User<'a>,
    fields: &'a Fields,
    name: &'a str,
    /// A page shows nothing from it without a decision.
    found: Option<Arc<Bucket>>,
    inherited_block: PublicAccessBlock,
    /// The state that requests about settings read, and on which they make their change conditional.
    as_of: Option<AsOf>,
}

impl User<'_> {
    pub async fn route(&self, segments: &[&str]) -> Outcome {
        match (self.visit.is_get(), segments) {
            (true, [] | ["buckets"]) => buckets::list(self).await,
            (true, ["connect"]) => Ok(Reply::page("user/connect.html", &buckets::connect(self)?)),
            (false, ["buckets"]) => buckets::create(&self.bucket(self.visit.fields.required("name")?).await?).await,
            (false, ["choices", "buckets"]) => Ok(choices::buckets(self).await),
            (false, ["choices", "folders"]) => choices::folders(self).await,
            (true, ["buckets", name, rest @ ..]) => self.bucket(name).await?.get(rest).await,
            (false, ["buckets", name, rest @ ..]) => self.bucket(name).await?.post(rest).await,
            _ => Err(Problem::no_page()),
        }
    }

    async fn find_bucket<'a>(&'a self, name: &'a str) -> Outcome<InBucket<'a>> {
        if !BucketName::is_valid(name) {
            return Err(Problem::invalid(
                "A bucket name has 3 to 63 lower-case letters, digits, hyphens and dots, and starts and ends with a letter or digit.",
            ));
        }
        let (store, tenant) = (&self.visit.database()?.objects, self.key.tenant);
        // Some pages show a bucket's size and settings without an S3 request (M4).
        self.visit.database()?.metering.check_suspension(tenant, false).await?;
        let (found, inherited_block) = (store.bucket(tenant, name).await?, store.inherited_block(tenant).await?);
        Ok(InBucket { user: self, fields: &self.visit.fields, name, found, inherited_block, as_of: None })
    }

    /// Finds the bucket of the request's page.
    pub async fn bucket<'a>(&'a self, name: &'a str) -> Outcome<InBucket<'a>> {
        let bucket = self.find_bucket(name).await?;
        // The page of a versioned bucket promises that changes can be undone. Aborting an upload loses nothing.
        if self.visit.header("x-cairn-versioning") == Some("enabled")
            && !self.visit.parts.uri.path().ends_with("/upload/abort")
            && bucket.allowed(Action::GetBucketVersioning).is_none_or(|found| found.versioning != Versioning::Enabled)
        {
            return Err(Problem::new(http::StatusCode::CONFLICT, "This bucket no longer keeps versions. Reload the page."));
        }
        Ok(bucket)
    }

    fn region(&self) -> &str {
        &self.visit.console.settings.s3.shared().config.region
    }

    /// The URL of the S3 API, without a trailing slash.
    fn endpoint(&self) -> Outcome<String> {
        Ok(self.visit.database()?.endpoints.url.origin())
    }

    /// The condition keys of a request that [`S3Request`] sends. `prefix` is that of a listing.
    fn conditions(&self, prefix: Option<&str>) -> PlainContext {
        let client = self.visit.client;
        let parameters = [
            (Parameter::Prefix, prefix),
            (Parameter::AuthType, Some("REST-HEADER")),
            (Parameter::SignatureVersion, Some(sigv4::ALGORITHM)),
            (Parameter::SignatureAge, Some("0")),
            (Parameter::TlsVersion, client.tls_version.map(cairn_s3::TlsVersion::number)),
            (Parameter::Region, Some(self.region())),
        ];
        PlainContext {
            source_ip: client.address,
            is_secure: client.is_secure,
            now_ms: self.visit.console.now() * 1000,
            headers: self
                .visit
                .header("user-agent")
                .map(|agent| ("user-agent".to_owned(), agent.to_owned()))
                .into_iter()
                .collect(),
            parameters: parameters.into_iter().filter_map(|(name, value)| Some((name, value?.to_owned()))).collect(),
            request_tags: Vec::new(),
        }
    }
}

impl InBucket<'_> {
    /// Serves only the pages that read objects, and no share link.
    pub async fn read(&self, segments: &[&str]) -> Outcome {
        match (self.user.visit.is_get(), segments) {
            (true, [] | ["object" | "content" | "zip" | "sizes" | "uploads"]) => self.get(segments).await,
            (false, ["search"] | ["bulk", "zip"]) => self.post(segments).await,
            _ => Err(Problem::forbidden("An administrator can only read objects here. Sign in with an access key to do more.")),
        }
    }

    fn url(&self) -> String {
        self.user.opened_at.clone().unwrap_or_else(|| format!("/buckets/{}", self.name))
    }

    async fn get(&self, segments: &[&str]) -> Outcome {
        match segments {
            [] => self.page("user/folder.html", folder::page(self).await?).await,
            ["object"] => self.page("user/object.html", object::page(self).await?).await,
            ["content"] => content::download(self).await,
            ["settings"] => self.editor("bucket/settings.html", buckets::settings(self).await?).await,
            ["access"] => self.editor("bucket/access.html", access::page(self).await?).await,
            ["sizes"] => self.page("user/sizes.html", sizes::page(self).await?).await,
            ["zip"] => archive::download(self).await,
            ["uploads"] => self.page("user/uploads.html", upload::incomplete(self).await?).await,
            [page] => {
                let rules = Rules::named(page)?;
                self.editor(rules.template, rules.page(self).await?).await
            }
            _ => Err(Problem::no_page()),
        }
    }

    async fn post(&self, segments: &[&str]) -> Outcome {
        match segments {
            ["folder"] => folder::create(self).await,
            ["search"] => Ok(Reply::fragment("user/search-progress.html", &search::step(self).await?)),
            ["prefix"] => prefix::describe(self).await,
            ["bulk", operation] => Ok(Reply::fragment("user/bulk-progress.html", &bulk::step(self, operation).await?)),
            ["upload", step] => upload::multipart(self, step).await,
            ["object", "share"] => Ok(Reply::fragment("user/share-link.html", &object::share(self).await?)),
            ["object", action] => object::change(self, action).await,
            ["settings", action] => atomically(|| async { buckets::change(&self.as_of_now().await?, action).await }).await,
            ["access", action] => atomically(|| async { access::change(&self.as_of_now().await?, action).await }).await,
            ["lifecycle", action, "preview"] => {
                Ok(Reply::fragment("bucket/lifecycle-preview.html", &rules::preview_lifecycle(self, action).await?))
            }
            [page, action] => atomically(|| async { Rules::named(page)?.change(&self.as_of_now().await?, action).await }).await,
            _ => Err(Problem::no_page()),
        }
    }

    /// The cache may lack what another gateway has just changed, so a change starts from the catalog (R4).
    async fn as_of_now(&self) -> Outcome<Self> {
        let mut bucket = InBucket { found: self.found.clone(), as_of: None, ..*self };
        if let Some(found) = &self.found {
            bucket.as_of = Some(AsOf(Arc::new(self.user.visit.database()?.objects.current_bucket(found.id).await?)));
        }
        Ok(bucket)
    }

    /// Starts a request to the bucket.
    fn request(&self, method: Method) -> S3Request<'_> {
        let request = S3Request::new(self.user, Request::bucket(method, self.name));
        match &self.as_of {
            Some(state) => request.extension(state.clone()),
            None => request,
        }
    }

    /// Starts a request to an object. The empty key is refused, because it would address the bucket.
    fn object(&self, method: Method, key: &str) -> Outcome<S3Request<'_>> {
        if key.is_empty() {
            return Err(Problem::invalid("The request names no object."));
        }
        Ok(S3Request::new(self.user, Request::new(method, format!("/{}/{}", self.name, s3::encode_key(key)))))
    }

    /// Starts a request to the version that the fields `key` and `version` name.
    fn version(&self, method: Method) -> Outcome<S3Request<'_>> {
        Ok(self.object(method, self.fields.exact("key"))?.query("versionId", self.fields.typed("version")))
    }

    async fn head(&self, key: &str, version: Option<&str>) -> Outcome<HeaderMap> {
        Ok(self.object(Method::HEAD, key)?.query("versionId", version).send().await?.into_parts().0.headers)
    }

    /// Narrows a prefix to that of the access key, which cannot list the folders above its own.
    fn listable<'a>(&'a self, prefix: &'a str) -> &'a str {
        self.user.key.scope.prefix.as_deref().filter(|scope| scope.starts_with(prefix)).unwrap_or(prefix)
    }

    /// `key` is an object's key or a listing's prefix.
    fn decide(&self, access_key: Option<&AccessKey>, action: Action, key: &str) -> Decision {
        let request = AccessRequest {
            access_key,
            action,
            bucket_name: self.name,
            bucket: self.found.as_deref(),
            inherited_block: self.inherited_block,
            key: Some(key).filter(|_| action.resource_type() == cairn_policy::ResourceType::Object),
            object: Object::Unknown,
        };
        decide(&request.in_context(&self.user.conditions(Some(key).filter(|_| action.is_listing()))))
    }

    /// Whether a page offers an action. The S3 service decides again when the user performs it.
    fn offers(&self, action: Action, key: &str) -> bool {
        (self.user.opened_at.is_none() || action.access() == Access::Read)
            && !matches!(self.decide(Some(&self.user.key), action, key), Decision::Deny(_))
    }

    /// The same for one of many keys. It lets other requests run first, because a policy can make each decision costly.
    async fn offers_after_yield(&self, action: Action, key: &str) -> bool {
        tokio::task::yield_now().await;
        self.offers(action, key)
    }

    /// Returns the bucket if the key may perform an action on all of it.
    fn allowed(&self, action: Action) -> Option<&Bucket> {
        self.found.as_deref().filter(|_| self.decide(Some(&self.user.key), action, "").is_allowed())
    }

    /// What the key may know about the bucket.
    async fn summary(&self) -> Outcome<impl Values + use<>> {
        let is_public = |bucket| bucket_facts(bucket, self.inherited_block).is_public() == Ok(true);
        let mut tabs = BTreeMap::from([
            ("access", self.offers(Action::GetBucketPolicy, "")),
            ("uploads", self.offers(Action::ListBucketMultipartUploads, self.listable(""))),
            ("sizes", self.offers(Action::ListBucketVersions, self.listable(""))),
            ("settings", self.offers(Action::GetBucketVersioning, "")),
        ]);
        tabs.extend(Rules::pages().map(|(page, action)| (page, self.offers(action, ""))));
        let listed = self.allowed(Action::ListBucketVersions);
        let usage = match listed {
            Some(bucket) => Some(self.user.visit.database()?.stores.get(bucket.id.database())?.usage(bucket.id).await?),
            None => None,
        };
        Ok(values! {
            name: self.name.to_owned(), url: self.url(), tenant: self.user.key.tenant_name.to_string(), tabs,
            public: self.allowed(Action::GetBucketPolicyStatus).map(is_public),
            locking: self.allowed(Action::GetBucketObjectLockConfiguration).is_some_and(|bucket| bucket.lock.is_some()),
            versioning: self.allowed(Action::GetBucketVersioning).map(|bucket| match bucket.versioning {
                Versioning::Unversioned => "unversioned",
                Versioning::Enabled => "enabled",
                Versioning::Suspended => "suspended",
            }),
            usage: usage.map(|usage| values! { objects: usage.objects, totalBytes: usage.total_bytes() }),
            quota: listed.map(|bucket| values! { objects: bucket.quota.objects, bytes: bucket.quota.bytes }),
        })
    }

    /// Adds the values of `bucket/page.html` to those of a page.
    async fn with_bucket(&self, managed: bool, values: impl Values) -> Outcome<impl Values> {
        let open_until = self.user.opened_at.as_ref().and(self.user.key.expires).map(|time| crate::iso8601(time.0 / 1000));
        Ok(values! { bucket: self.summary().await?, managed, open_until, ..values })
    }

    async fn page(&self, template: &'static str, values: impl Values) -> Outcome {
        Ok(Reply::page(template, &self.with_bucket(false, values).await?))
    }

    /// A page that edits the bucket's configuration, which the operator may revert in a namespace's tenant.
    async fn editor(&self, template: &'static str, values: impl Values) -> Outcome {
        let tenant = self.user.visit.database()?.directory.tenant(self.user.key.tenant).await;
        let is_managed = tenant.ok().flatten().is_some_and(|tenant| tenant.uid.is_some());
        Ok(Reply::page(template, &self.with_bucket(is_managed, values).await?))
    }

    /// A configuration document, or why the key cannot read it. Neither is set if the bucket has none.
    async fn configuration(&self, subresource: &'static str, root: &'static str) -> impl Values {
        let read = optional(self.request(Method::GET).subresource(subresource).parse(root).await);
        let document = read.as_ref().ok().and_then(Option::as_ref).map(xml::to_value);
        let text = read.as_ref().ok().and_then(Option::as_ref).map(Element::to_indented).unwrap_or_default();
        values! { document, revision: rules::revision(&text), problem: read.err().map(|problem| problem.message) }
    }

    /// Refuses a form that was filled from another document than the one that `read` returns now.
    async fn check_form(&self, read: S3Request<'_>, root: &'static str) -> Outcome<()> {
        if self.fields.typed("revision").is_none() {
            return Ok(());
        }
        let current = optional(read.parse(root).await)?;
        rules::check_revision(self.fields, &current.as_ref().map(Element::to_indented).unwrap_or_default())
    }
}

/// The name in a public URL. Anonymous clients find a bucket by its own name only in the default tenant.
fn public_name(bucket: &Bucket) -> String {
    if bucket.tenant == cairn_types::TenantId::DEFAULT { bucket.name.to_string() } else { bucket.alias() }
}
