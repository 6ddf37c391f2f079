//! The pages of administrators, and a person's keys. They act through the admin API's router, which authorizes each request and
//! logs each change (K4).

mod browsing;
pub mod bucket;
mod changes;
pub mod deletions;
mod entities;
mod history;
pub mod keys;
mod limits;
pub mod requests;
mod safety;
mod tenants;
#[cfg(test)]
pub mod tests;
pub mod traffic;
mod usage;

use std::net::SocketAddr;
use std::sync::Arc;

use cairn_admin_api::{
    BucketSearch, Endpoint, Failure, Inputs, LIST_LIMIT_MAX, List, Message, Operation, Page, Revision, TenantFilter,
    TenantSearch, endpoints,
};
use cairn_admin_server::Authority;
use cairn_admin_server::console::Viewer;
use cairn_config::value::size;
use cairn_store::api::AccessKey;
use http_body_util::BodyExt;
use serde::de::DeserializeOwned;

use crate::reply::{Outcome, Problem, Reply, optional};
use crate::sessions::OpenBucket;
use crate::sign_in::Identity;
use crate::values::{Values, values};
use crate::visit::Visit;

const PAGE_SIZE: u32 = 100;
/// How many items each step of a search without an index reads. The search stops once it has a page of matches.
const SEARCH_STEPS: [u32; 6] = [PAGE_SIZE, 900, 1000, 1000, 1000, 1000];

/// An endpoint that returns a list in pages.
trait Listing<T>: Endpoint<Response = List<T>> {}

impl<T, E: Endpoint<Response = List<T>>> Listing<T> for E {}

/// A request in a session that the admin API accepts.
pub struct Administrator<'a> {
    visit: &'a Visit,
    viewer: Viewer,
    /// The console uses this only to choose what a page requests. The admin API decides what is allowed.
    authority: Authority,
    /// A person's session key.
    key: Option<Arc<AccessKey>>,
    opened: Option<OpenBucket>,
}

impl<'a> Administrator<'a> {
    /// Returns `None` for the session of an access key.
    pub fn of(visit: &'a Visit, identity: &Identity) -> Option<Self> {
        let viewer = identity.viewer()?;
        Some(Self { visit, authority: viewer.authority(), viewer, key: identity.key.clone(), opened: identity.opened.clone() })
    }

    /// Whether it is worth asking the admin API about this tenant's buckets.
    pub fn administers(&self, tenant: &str) -> bool {
        self.authority == Authority::Store || matches!(&self.authority, Authority::Tenant(own) if own == tenant)
    }

    pub async fn route(self, segments: &[&str]) -> Outcome {
        Ok(match (self.visit.is_get(), segments) {
            (true, []) => match self.authority {
                Authority::Store => Reply::page("admin/overview.html", &safety::overview(&self).await?),
                Authority::Tenant(_) => Reply::redirect("/admin/buckets"),
                Authority::Member { .. } => Reply::redirect("/admin/keys"),
            },
            (true, ["buckets"]) => Reply::page("admin/buckets.html", &usage::buckets(&self).await?),
            (true, ["requests"]) => Reply::page("admin/requests.html", &requests::page(&self).await?),
            (false, ["requests"]) => Reply::fragment("admin/request-rows.html", &requests::step(&self).await?),
            (true, ["jobs"]) => Reply::page("admin/jobs.html", &self.jobs().await?),
            (true, ["queues"]) => Reply::page("admin/queues.html", &self.queues().await?),
            (true, ["tenants"]) if self.authority == Authority::Store => {
                Reply::page("admin/tenants.html", &tenants::page(&self).await?)
            }
            (true, ["tenants", "usage.csv"]) if self.authority == Authority::Store => tenants::export(&self).await?,
            (true, ["history"]) => Reply::page("admin/deletions.html", &deletions::page(&self).await?),
            (true, ["trash"]) => Reply::page("admin/trash.html", &self.trash().await?),
            (true, ["imports"]) => Reply::page("admin/imports.html", &self.imports().await?),
            (true, ["audit"]) => Reply::page("admin/audit.html", &self.audit().await?),
            (true, ["usage"]) => Reply::page("admin/usage.html", &usage::page(&self).await?),
            (true, ["usage", "history"]) => Reply::page("admin/history.html", &history::page(&self).await?),
            (true, ["usage", "limits"]) => Reply::page("admin/limits.html", &limits::page(&self).await?),
            (true, ["usage.csv"]) => usage::export(&self).await?,
            (true, ["keys"]) => Reply::page("admin/keys.html", &keys::page(&self).await?),
            (false, ["keys"]) => Reply::fragment("admin/new-key.html", &keys::create(&self).await?),
            (false, ["keys", "narrow"]) => keys::narrow(&self).await?,
            (true, ["users"]) => Reply::page("admin/entities.html", &self.entities().await?),
            (true, ["users", "show"]) => Reply::page("admin/entity.html", &self.entity().await?),
            (false, ["users", "key"]) => Reply::fragment("admin/new-key.html", &self.create_user_key().await?),
            (false, ["users", action]) => self.change_entity(action).await?,
            (true, ["people"]) => Reply::page("admin/people.html", &self.people().await?),
            (false, ["people", "remove"]) => Reply::fragment("admin/removed-person.html", &self.remove_person().await?),
            (false, _) => self.change(segments).await?,
            _ => return Err(Problem::no_page()),
        })
    }

    async fn jobs(&self) -> Outcome<impl Values> {
        self.call(endpoints::GetJobs()).await
    }

    async fn queues(&self) -> Outcome<impl Values> {
        self.table(endpoints::ListQueues(TenantFilter::default())).await
    }

    async fn trash(&self) -> Outcome<impl Values> {
        self.table(endpoints::ListTrash(TenantFilter::default())).await
    }

    async fn imports(&self) -> Outcome<impl Values> {
        self.table(endpoints::ListImports(Page::default())).await
    }

    async fn audit(&self) -> Outcome<impl Values> {
        Ok(values! { audit: optional(self.call(endpoints::GetAudit()).await)? })
    }

    pub async fn call<E: Endpoint>(&self, request: E) -> Outcome<E::Response> {
        self.send(&E::OPERATION, &request.inputs(), None).await
    }

    /// Sends a change that was derived from this revision of its setting.
    async fn call_if<E: Endpoint>(&self, revision: &Revision, request: E) -> Outcome<E::Response> {
        self.send(&E::OPERATION, &request.inputs(), Some(revision)).await
    }

    async fn send<T: DeserializeOwned>(&self, operation: &Operation, inputs: &Inputs, revision: Option<&Revision>) -> Outcome<T> {
        let request =
            inputs.request_if(operation, revision).map_err(|_| Problem::invalid("The name is too long."))?.map(Into::into);
        let response =
            cairn_admin_server::console::respond(&self.visit.console.settings.admin, self.address(), &self.viewer, request).await;
        let status = response.status();
        let body = response.into_body().collect().await.map_err(Problem::internal)?.to_bytes();
        if !status.is_success() {
            let failure: Failure = serde_json::from_slice(&body).map_err(Problem::internal)?;
            return Err(Problem::new(status, failure.message));
        }
        serde_json::from_slice(&body).map_err(Problem::internal)
    }

    /// Fetches from `after` until there are `wanted` items or the list ends.
    async fn list<T: Message, E: Listing<T>>(&self, request: E, after: Option<&str>, wanted: u32) -> Outcome<List<T>> {
        let mut inputs = request.inputs();
        let mut all = List::new(Vec::new(), after.map(str::to_owned));
        inputs.query.insert("limit".to_owned(), wanted.min(LIST_LIMIT_MAX).into());
        loop {
            inputs.seek(all.next.as_deref());
            let page: List<T> = self.send(&E::OPERATION, &inputs, None).await?;
            all = all.followed_by(page);
            if all.next.is_none() || all.items.len() >= wanted as usize {
                return Ok(all);
            }
        }
    }

    async fn all<T: Message>(&self, request: impl Listing<T>) -> Outcome<Vec<T>> {
        self.list(request, None, u32::MAX).await?.complete().map_err(|failure| Problem::unavailable(failure.message))
    }

    /// The page of a list that the field `after` selects, and the values of its links to other pages.
    async fn page<T: Message>(&self, request: impl Listing<T>) -> Outcome<(Vec<T>, impl Values)> {
        let after = self.visit.fields.typed("after");
        let list = self.list(request, after, PAGE_SIZE).await?;
        Ok((list.items, self.pager(list.next)))
    }

    /// Like [`Self::page`], with only the items whose `text` contains the field `search`.
    async fn search<T: Message, E: Listing<T>>(
        &self,
        request: impl Fn() -> E,
        text: fn(&T) -> String,
    ) -> Outcome<(Vec<T>, impl Values)> {
        let wanted = self.searched().unwrap_or_default();
        let mut next = self.visit.fields.typed("after").map(str::to_owned);
        let mut matches = Vec::new();
        for step in SEARCH_STEPS {
            let list = self.list(request(), next.as_deref(), step).await?;
            matches.extend(list.items.into_iter().filter(|item| text(item).to_lowercase().contains(&wanted)));
            next = list.next;
            if next.is_none() || matches.len() >= PAGE_SIZE as usize {
                break;
            }
        }
        Ok((matches, self.pager(next)))
    }

    fn pager(&self, next: Option<String>) -> impl Values {
        let fields = &self.visit.fields;
        values! { next, after: fields.typed("after"), search: fields.typed("search").unwrap_or_default() }
    }

    /// The field `search` in lower case, as the names of tenants and buckets are.
    fn searched(&self) -> Option<String> {
        self.visit.fields.typed("search").map(str::to_lowercase)
    }

    fn searched_buckets(&self) -> endpoints::ListBuckets {
        endpoints::ListBuckets(BucketSearch { prefix: self.searched(), ..BucketSearch::of(Some(self.tenant().to_owned())) })
    }

    /// The values of a page that shows the items of a list as they are. `outage` says why some may be missing.
    async fn table<T: Message>(&self, request: impl Listing<T>) -> Outcome<impl Values> {
        let list = self.list(request, self.visit.fields.typed("after"), PAGE_SIZE).await?;
        let outage = cairn_admin_api::describe_outage(&list.unavailable_databases);
        Ok(values! { rows: list.items, outage, ..self.pager(list.next) })
    }

    /// Adds the selected tenant, and a page of those that the viewer can select. The field `find` has the start of their names.
    async fn with_tenants(&self, values: impl Values) -> Outcome<impl Values> {
        let find = self.visit.fields.typed("find").unwrap_or_default();
        let mut tenants = None;
        if self.authority == Authority::Store {
            let request = endpoints::ListTenants(TenantSearch { prefix: Some(find.to_lowercase()), ..TenantSearch::default() });
            let List { items, next, .. } = self.list(request, None, PAGE_SIZE).await?;
            let names: Vec<_> = items.into_iter().map(|tenant| tenant.name).collect();
            tenants = Some(values! { names, find, has_more: next.is_some() });
        }
        Ok(values! { tenant: self.tenant(), tenants, ..values })
    }

    fn address(&self) -> SocketAddr {
        SocketAddr::new(self.visit.address(), self.visit.peer.port())
    }

    fn tenant(&self) -> &str {
        self.visit.fields.typed("tenant").or(self.authority.tenant()).unwrap_or("default")
    }
}

fn buckets_of(tenant: &str) -> endpoints::ListBuckets {
    endpoints::ListBuckets(BucketSearch::of(Some(tenant.to_owned())))
}

/// Parses a size. The command line reads a bare number as bytes, but in a form it is a forgotten unit.
fn size_with_unit(text: &str) -> Result<u64, String> {
    let bytes = size(text).map_err(|error| error.to_string())?;
    if bytes > 0 && !text.ends_with(char::is_alphabetic) {
        return Err(format!("add a unit, such as {text} GiB or {text} MB"));
    }
    Ok(bytes)
}

/// Formats a size exactly, so that [`size_with_unit`] reads it back.
fn exact_size(bytes: u64) -> String {
    let text = cairn_config::value::format_size(bytes);
    if text.ends_with('B') { text } else { format!("{text} B") }
}
