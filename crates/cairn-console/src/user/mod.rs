//! The pages of an access key. They act through the S3 service (K4).

mod archive;
mod buckets;
mod bulk;
pub mod choices;
mod content;
mod folder;
pub mod listing;
mod object;
pub mod s3;
mod search;
mod selection;
mod sizes;
#[cfg(test)]
pub mod tests;
pub mod upload;
pub mod xml;

use std::sync::Arc;

use cairn_policy::{Access, Action, Decision, Object, Parameter, PlainContext, decide};
use cairn_s3::AccessRequest;
use cairn_s3::operation::AsOf;
use cairn_s3_wire::client::Request;
use cairn_s3_wire::sigv4;
use cairn_s3_wire::xml::Element;
use cairn_store::api::{AccessKey, Author, Bucket, PublicAccessBlock, StoreSettings as _, Versioning, too_many_uploads};
use cairn_types::{BucketName, records};
use http::{HeaderMap, Method};

use self::s3::S3Request;
use crate::reply::{Outcome, Problem, ProblemReason, Reply, optional};
use crate::revision;
use crate::visit::{Fields, Visit};

/// A request in the session of an access key.
pub struct User<'a> {
    pub visit: &'a Visit,
    pub key: Arc<AccessKey>,
    /// The URL under which the links of a page lead to buckets.
    pub base: String,
    /// Whether the key is that of an administrator who has opened a bucket (ADR 77).
    pub is_temporary: bool,
}

/// A request about one bucket name. The bucket may not exist, and the key may not be allowed to know.
#[derive(Clone)]
pub struct InBucket<'a> {
    pub user: &'a User<'a>,
    fields: &'a Fields,
    pub name: &'a str,
    /// A page shows nothing from the bucket without an access decision, such as that of [`Self::allowed`].
    found: Option<Arc<Bucket>>,
    pub inherited_block: PublicAccessBlock,
    /// The state that requests about settings read, and on which they make their change conditional.
    as_of: Option<AsOf>,
    /// The administrator who rewinds the bucket in this request. That rewind goes to the store, and not through S3.
    pub rewinder: Option<Author>,
}

impl<'v> User<'v> {
    pub fn new(visit: &'v Visit, key: Arc<AccessKey>) -> Self {
        Self { visit, key, base: "/buckets".to_owned(), is_temporary: false }
    }

    pub async fn route(&self, segments: &[&str]) -> Outcome {
        match (self.visit.is_get(), segments) {
            (true, [] | ["buckets"]) => buckets::list(self).await,
            (true, ["connect"]) => Ok(Reply::page("user/connect.html", &buckets::connect(self)?)),
            (false, ["buckets"]) => buckets::create(&self.bucket(self.visit.fields.required("name")?).await?).await,
            (false, ["choices", "buckets"]) => Ok(choices::buckets(self).await),
            (false, ["choices", "folders"]) => choices::folders(self).await,
            _ => Err(Problem::no_page()),
        }
    }

    /// Whether a grant of the key allows changes of objects.
    pub fn writes(&self) -> bool {
        self.key.grants.iter().any(|grant| grant.access != records::Access::Read)
    }

    /// Finds a bucket, whatever the request's page has assumed about it.
    pub async fn find_bucket<'a>(&'a self, name: &'a str) -> Outcome<InBucket<'a>> {
        if !BucketName::is_valid(name) {
            return Err(Problem::invalid(
                "A bucket name has 3 to 63 lower-case letters, digits, hyphens and dots, and starts and ends with a letter or digit.",
            ));
        }
        let store = &self.visit.services()?.objects;
        let tenant = self.key.tenant;
        // Some pages show a bucket's size and settings without an S3 request, so the suspension is checked here too (M4).
        self.visit.services()?.metering.check_suspension(tenant, false).await?;
        let found = Box::pin(self.visit.services()?.read_bucket(&self.key.tenant_name, name, store.bucket(tenant, name))).await?;
        let inherited_block = store.inherited_block(tenant).await?;
        Ok(InBucket { user: self, fields: &self.visit.fields, name, found, inherited_block, as_of: None, rewinder: None })
    }

    /// Finds the bucket of the request's page.
    pub async fn bucket<'a>(&'a self, name: &'a str) -> Outcome<InBucket<'a>> {
        let bucket = self.find_bucket(name).await?;
        // The page of a versioned bucket promises that changes can be undone, so its requests are refused once versioning is off.
        // Aborting an upload is exempt, because it loses nothing.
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
        Ok(self.visit.services()?.endpoints.url.origin())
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
            source_ip: client.source_ip(),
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
    /// Serves the requests about objects. `bucket::BucketPage` adds the heading and the tabs to a page.
    pub async fn route(&self, segments: &[&str]) -> Outcome {
        Ok(match (self.user.visit.is_get(), segments) {
            (true, []) => Reply::page("user/folder.html", &folder::page(self).await?),
            (true, ["object"]) => Reply::page("user/object.html", &object::page(self).await?),
            (true, ["sizes"]) => Reply::page("user/sizes.html", &sizes::page(self).await?),
            (true, ["uploads"]) => Reply::page("user/uploads.html", &upload::incomplete(self).await?),
            (true, ["content"]) => content::download(self).await?,
            (true, ["zip"]) => archive::download(self).await?,
            (false, ["folder"]) => folder::create(self).await?,
            (false, ["search"]) => Reply::fragment("user/search-progress.html", &search::step(self).await?),
            (false, ["bulk", operation]) => Reply::fragment("user/bulk-progress.html", &bulk::step(self, operation).await?),
            (false, ["upload", step]) => upload::multipart(self, step).await?,
            (false, ["object", "share"]) => Reply::fragment("user/share-link.html", &object::share(self).await?),
            (false, ["object", action]) => object::change(self, action).await?,
            _ => return Err(Problem::no_page()),
        })
    }

    pub fn url(&self) -> String {
        format!("{}/{}", self.user.base, self.name)
    }

    /// A page must not show this, because the key may not be allowed to know.
    pub fn exists(&self) -> bool {
        self.found.is_some()
    }

    /// Whether the key has a use for the object browser.
    pub fn browses(&self) -> bool {
        [Action::ListBucket, Action::PutObject].into_iter().any(|action| self.offers(action, self.listable("")))
    }

    /// Returns the bucket for requests about its settings. A change starts from the catalog's current state, because the cache
    /// may lack what another gateway has just changed (R4).
    pub async fn for_settings(&self) -> Outcome<Self> {
        let mut bucket = self.clone();
        if !self.user.visit.is_get()
            && let Some(found) = &self.found
        {
            bucket.as_of = Some(AsOf(Arc::new(self.user.visit.services()?.objects.current_bucket(found.id).await?)));
        }
        Ok(bucket)
    }

    /// Starts a request to the bucket.
    pub fn request(&self, method: Method) -> S3Request<'_> {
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
    pub fn listable<'a>(&'a self, prefix: &'a str) -> &'a str {
        match self.user.key.scope.prefix.as_deref() {
            Some(scope) if scope.starts_with(prefix) => scope,
            _ => prefix,
        }
    }

    /// `key` is an object's key or a listing's prefix.
    fn decide(&self, access_key: Option<&AccessKey>, action: Action, key: &str) -> Decision {
        self.decide_with(access_key, action, key, None)
    }

    /// `header` is a name and a value that the request would have.
    fn decide_with(&self, access_key: Option<&AccessKey>, action: Action, key: &str, header: Option<(&str, &str)>) -> Decision {
        let request = AccessRequest {
            access_key,
            action,
            bucket_name: self.name,
            bucket: self.found.as_deref(),
            inherited_block: self.inherited_block,
            key: if action.resource_type() == cairn_policy::ResourceType::Object { Some(key) } else { None },
            object: Object::Unknown,
        };
        let prefix = if action.is_listing() { Some(key) } else { None };
        let mut conditions = self.user.conditions(prefix);
        conditions.headers.extend(header.map(|(name, value)| (name.to_owned(), value.to_owned())));
        decide(&request.in_context(&conditions))
    }

    /// Whether a page offers an action. The S3 service decides again when the user performs it.
    pub fn offers(&self, action: Action, key: &str) -> bool {
        self.offers_with(action, key, None)
    }

    fn offers_with(&self, action: Action, key: &str, header: Option<(&str, &str)>) -> bool {
        let only_reads = self.user.is_temporary && !self.user.writes();
        if only_reads && action.access() != Access::Read {
            return false;
        }
        !matches!(self.decide_with(Some(&self.user.key), action, key, header), Decision::Deny(_))
    }

    /// Like [`Self::offers`], for a loop over many object keys. It lets other requests run first, because a policy can make each
    /// decision costly.
    async fn offers_after_yield(&self, action: Action, key: &str) -> bool {
        tokio::task::yield_now().await;
        self.offers(action, key)
    }

    /// Deletes the bucket. No listing of objects shows the incomplete uploads that can prevent that, so the error names them.
    pub async fn delete(&self) -> Outcome<()> {
        let Err(problem) = self.request(Method::DELETE).bytes().await else { return Ok(()) };
        if problem.reason == Some(ProblemReason::BucketNotEmpty)
            && let Some(found) = &self.found
            && too_many_uploads(&*self.user.visit.services()?.objects, found.id).await.is_some()
        {
            let message = "The bucket has too many incomplete uploads. Empty it first, in its settings.".to_owned();
            return Err(Problem { message, ..problem });
        }
        Err(problem)
    }

    /// Returns the bucket if the key may perform an action on all of it.
    pub fn allowed(&self, action: Action) -> Option<&Bucket> {
        let found = self.found.as_deref()?;
        if self.decide(Some(&self.user.key), action, "").is_allowed() { Some(found) } else { None }
    }

    /// Refuses a form that was filled from a document other than the one that `read` returns now.
    async fn check_form(&self, read: S3Request<'_>, root: &'static str) -> Outcome<()> {
        let current = optional(read.parse(root).await)?;
        revision::check(self.fields, &current.as_ref().map_or_default(Element::to_indented))
    }
}

/// The name in a public URL. Anonymous clients find a bucket by its own name only in the default tenant.
pub fn public_name(bucket: &Bucket) -> String {
    if bucket.tenant == cairn_types::TenantId::DEFAULT { bucket.name.to_string() } else { bucket.alias() }
}
