//! The page of a bucket, with the same tabs for every session (ADR 101).
//!
//! A browser can have a key's session, an administrator's, or both. Each acts with its own authority (K4): objects go through a
//! key, and each setting through the backend of a session that may change it.

mod access;
mod backend;
mod frame;
mod prefix;
mod public;
mod rule_forms;
mod rules;
mod settings;
#[cfg(test)]
pub mod tests;

use http::StatusCode;
use hyper::body::Incoming;
use minijinja::context;

use self::rules::Rules;
use crate::admin::bucket::ManagedBucket;
use crate::admin::{Administrator, deletions, requests};
use crate::reply::{Outcome, Problem, Reply, atomically};
use crate::sign_in::Realm;
use crate::user::{InBucket, User, upload};
use crate::values::{Values, values};
use crate::visit::Visit;

/// The parts of a URL under `/buckets/NAME` or `/admin/buckets/TENANT/NAME`.
pub struct Address<'a> {
    /// The session that the URL requires.
    realm: Realm,
    /// A key's URL names no tenant, because the key has one.
    tenant: Option<&'a str>,
    name: &'a str,
    rest: &'a [&'a str],
}

impl<'a> Address<'a> {
    pub fn parse(realm: Realm, segments: &'a [&'a str]) -> Option<Self> {
        match (realm, segments) {
            (Realm::Key, ["buckets", name, rest @ ..]) => Some(Self { realm, tenant: None, name, rest }),
            (Realm::Admin, ["buckets", tenant, name, rest @ ..]) => Some(Self { realm, tenant: Some(tenant), name, rest }),
            _ => None,
        }
    }

    /// Whether the body of a POST is an object's data, and not a form.
    pub fn takes_data(&self) -> bool {
        self.rest == ["upload"]
    }

    /// Whether the request transfers, searches or changes objects. [`route`] serves these without the admin API.
    pub fn works_on_objects(&self, is_get: bool) -> bool {
        matches!(
            (is_get, self.rest),
            (true, ["content" | "zip"]) | (false, ["search"] | ["folder" | "bulk" | "upload" | "object", ..])
        )
    }
}

/// A request about one bucket.
pub struct BucketPage<'a> {
    visit: &'a Visit,
    realm: Realm,
    tenant: &'a str,
    name: &'a str,
    url: String,
    /// The browser's own key, if it belongs to the bucket's tenant.
    key: Option<InBucket<'a>>,
    /// Set if the admin API has shown the bucket to the browser's administrator.
    admin: Option<ManagedBucket<'a>>,
    /// The temporary key with which that administrator has opened the bucket (ADR 77, ADR 110).
    temporary: Option<User<'a>>,
}

/// Serves a request. `data` is the unread body of an upload.
pub async fn route(
    visit: &Visit,
    address: Address<'_>,
    user: Option<User<'_>>,
    administrator: Option<Administrator<'_>>,
    data: Option<Incoming>,
) -> Outcome {
    let Address { realm, tenant, name, rest: segments } = address;
    let base = match tenant {
        Some(tenant) => format!("/admin/buckets/{}", cairn_admin_api::encode(tenant)),
        None => "/buckets".to_owned(),
    };
    let url = format!("{base}/{}", cairn_admin_api::encode(name));
    let own_tenant = user.as_ref().map(|user| user.key.tenant_name.to_string());
    let tenant = tenant.or(own_tenant.as_deref()).unwrap_or_default();
    let user = match user {
        Some(user) if own_tenant.as_deref() == Some(tenant) => Some(User { base: base.clone(), ..user }),
        _ => None,
    };
    let administrator = administrator.filter(|administrator| realm == Realm::Admin || administrator.administers(tenant));
    let mut page = BucketPage { visit, realm, tenant, name, url, key: None, admin: None, temporary: None };
    if let Some(administrator) = &administrator {
        let key = administrator.temporary_key(tenant, name).await?;
        page.temporary = key.map(|key| User { visit, key, base, is_temporary: true });
    }
    if let Some(user) = &user {
        // `bucket` also checks what the page has assumed about versioning, and `find_bucket` does not. The check belongs to the
        // key that changes objects. In a bucket that is open for writing, that is the temporary key instead of this one.
        let found = if page.is_open_for_writing() { user.find_bucket(name).await } else { user.bucket(name).await };
        page.key = ignore_unless_required(found, realm == Realm::Key)?;
    }
    if let Some(data) = data {
        return upload::data(&page.writer().await?, data).await;
    }
    // Only an administrator's rewind reaches kept versions (V4), and only in a bucket that is open for writing.
    if let Some(administrator) = &administrator
        && page.is_open_for_writing()
        && matches!((visit.is_get(), segments), (false, ["bulk", "rewind"]))
    {
        let mut bucket = page.writer().await?;
        let (author, turn) = Box::pin(administrator.admit_rewind(&bucket.user.key)).await?;
        bucket.rewinder = Some(author);
        return turn.run(Box::pin(bucket.route(segments))).await;
    }
    match (visit.is_get(), segments) {
        (true, ["content" | "zip"]) | (false, ["search"] | ["bulk", "zip"]) => return Box::pin(page.read(segments)).await,
        // A share link would outlive the administrator's session.
        (false, ["object", "share"]) => return Box::pin(page.own_key()?.route(segments)).await,
        (false, ["folder" | "bulk" | "upload" | "object", ..]) => return Box::pin(page.writer().await?.route(segments)).await,
        _ => {}
    }
    if let Some(administrator) = &administrator {
        page.admin = ignore_unless_required(ManagedBucket::find(administrator, tenant, name).await, realm == Realm::Admin)?;
    }
    if visit.is_get() { Box::pin(page.show(segments)).await } else { Box::pin(page.change(segments)).await }
}

/// Ignores the failure of a session that the URL does not require, so that the other one keeps working. A conflict is never
/// ignored, because it means that the page is outdated.
fn ignore_unless_required<T>(outcome: Outcome<T>, is_required: bool) -> Outcome<Option<T>> {
    match outcome {
        Err(problem) if !is_required && problem.status != StatusCode::CONFLICT => Ok(None),
        outcome => outcome.map(Some),
    }
}

impl<'a> BucketPage<'a> {
    /// The bucket as one key sees it.
    pub fn of_key(key: InBucket<'a>) -> Self {
        let user = key.user;
        let tenant = &*user.key.tenant_name;
        Self {
            visit: user.visit,
            realm: Realm::Key,
            tenant,
            name: key.name,
            url: key.url(),
            key: Some(key),
            admin: None,
            temporary: None,
        }
    }

    /// Renders a tab. If the session may not use the tab, the page still shows the heading and the other tabs, and says why.
    async fn show(&self, segments: &[&str]) -> Outcome {
        match Box::pin(self.tab(segments)).await {
            Ok(Reply::Page(template, values)) => Ok(Reply::Page(template, self.framed(segments, values).await?)),
            Err(problem) if problem.status == StatusCode::FORBIDDEN => {
                let values = denial(Some(problem.message)).erased();
                Ok(Reply::Refusal("bucket/denied.html", self.framed(segments, values).await?))
            }
            other => other,
        }
    }

    async fn framed(&self, segments: &[&str], values: minijinja::Value) -> Outcome<minijinja::Value> {
        let frame = self.frame(segments.first().copied().unwrap_or_default()).await?.erased();
        Ok(context! { ..values, ..frame })
    }

    async fn tab(&self, segments: &[&str]) -> Outcome {
        Ok(match segments {
            [] | ["object" | "sizes" | "uploads"] if self.is_closed() => Reply::page("bucket/denied.html", &denial(None)),
            [] | ["object" | "sizes" | "uploads"] => self.read(segments).await?,
            ["access"] => Reply::page("bucket/access.html", &access::page(self).await?),
            ["settings"] => Reply::page("bucket/settings.html", &settings::page(self).await?),
            ["history"] => Reply::page("bucket/history.html", &deletions::of_bucket(self.administered()?).await?),
            ["requests"] => {
                // Only an administrator may open this section.
                self.administered()?;
                Reply::page("bucket/requests.html", &requests::table())
            }
            [tab] => {
                let rules = Rules::named(tab)?;
                Reply::page(rules.template, &rules.page(self).await?)
            }
            _ => return Err(Problem::no_page()),
        })
    }

    async fn change(&self, segments: &[&str]) -> Outcome {
        match segments {
            ["open"] => self.administered()?.open().await,
            ["close"] => self.administered()?.close().await,
            ["prefix"] => prefix::describe(self).await,
            ["settings", action] => atomically(|| settings::change(self, action)).await,
            ["access", action] => atomically(|| access::change(self, action)).await,
            ["lifecycle", action, "preview"] => {
                Ok(Reply::fragment("bucket/lifecycle-preview.html", &rules::preview_lifecycle(self, action).await?))
            }
            [tab, action] => {
                let rules = Rules::named(tab)?;
                atomically(|| rules.change(self, action)).await
            }
            _ => Err(Problem::no_page()),
        }
    }

    /// Serves a request that only reads objects.
    async fn read(&self, segments: &[&str]) -> Outcome {
        match (&self.temporary, &self.key) {
            (Some(temporary), _) => temporary.bucket(self.name).await?.route(segments).await,
            (None, Some(key)) => key.route(segments).await,
            (None, None) => Err(Problem::forbidden(
                "This bucket is not open, or its temporary key has ended. Reload its page and open it again.",
            )),
        }
    }

    fn is_open_for_writing(&self) -> bool {
        self.temporary.as_ref().is_some_and(User::writes)
    }

    /// The key that changes objects. A read-only temporary key is never used for that, even if a policy would allow it (ADR 110).
    async fn writer(&self) -> Outcome<InBucket<'_>> {
        if let Some(temporary) = &self.temporary
            && temporary.writes()
        {
            return temporary.bucket(self.name).await;
        }
        let message = "This bucket is not open for writing, or its temporary key has ended. Reload its page and open it again.";
        self.key.clone().ok_or_else(|| Problem::forbidden(message))
    }

    fn own_key(&self) -> Outcome<&InBucket<'a>> {
        let message = "This needs an access key of this tenant. Sign in with one, and reload the page.";
        self.key.as_ref().ok_or_else(|| Problem::forbidden(message))
    }

    fn administered(&self) -> Outcome<&ManagedBucket<'a>> {
        self.admin.as_ref().ok_or_else(|| Problem::forbidden("This needs the session of an administrator of this bucket."))
    }

    /// Whether an administrator must open the bucket to see its objects.
    fn is_closed(&self) -> bool {
        self.admin.is_some() && self.temporary.is_none() && !self.key.as_ref().is_some_and(InBucket::browses)
    }
}

/// The values of a tab that the session cannot use. `refusal` is the message of the service that has refused it.
fn denial(refusal: Option<String>) -> impl Values {
    values! { refusal }
}
