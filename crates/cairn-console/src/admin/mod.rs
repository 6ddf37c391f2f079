//! The pages of administrators, and a person's keys. They act through the admin API's router, which authorizes each request and
//! logs each change (K4).

mod history;
mod keys;
mod limits;
pub mod safety;
pub mod traffic;
mod usage;

use std::net::SocketAddr;
use std::sync::Arc;

use axum::body::Body;
use cairn_admin_api::{Failure, List, encode};
use cairn_admin_server::Authority;
use cairn_admin_server::console::Viewer;
use cairn_config::value::{rate_in, size};
use cairn_store::api::AccessKey;
use http::{Method, Request};
use http_body_util::BodyExt;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::reply::{Outcome, Problem, Reply, optional};
use crate::visit::Visit;

const PAGE_SIZE: u32 = 100;

/// A request in a session that the admin API accepts.
pub struct Administrator<'a> {
    visit: &'a Visit,
    viewer: Viewer,
    /// It chooses what a page requests. The API decides what is allowed.
    authority: Authority,
    /// A person's session key.
    key: Option<Arc<AccessKey>>,
}

impl<'a> Administrator<'a> {
    pub fn new(visit: &'a Visit, viewer: Viewer, key: Option<Arc<AccessKey>>) -> Self {
        Self { visit, authority: viewer.authority(), viewer, key }
    }

    pub async fn route(self, segments: &[&str]) -> Outcome {
        match (self.visit.is_get(), segments) {
            (true, []) => match self.authority {
                Authority::Store => safety::overview(&self).await,
                Authority::Tenant(_) => Ok(Reply::redirect("/admin/usage")),
                Authority::Member { .. } => Ok(Reply::redirect("/admin/keys")),
            },
            (true, ["jobs"]) => Ok(Reply::Page("admin/jobs.html", self.get("/v1/jobs").await?)),
            (true, ["queues"]) => Ok(Reply::Page("admin/queues.html", self.page("/v1/queues?").await?)),
            (true, ["tenants"]) if self.authority == Authority::Store => {
                Ok(Reply::Page("admin/tenants.html", self.page("/v1/tenants?").await?))
            }
            (true, ["trash"]) => Ok(Reply::Page("admin/trash.html", self.page("/v1/trash?").await?)),
            (true, ["imports"]) => Ok(Reply::Page("admin/imports.html", self.page("/v1/imports?").await?)),
            (true, ["audit"]) => {
                Ok(Reply::Page("admin/audit.html", json!({ "audit": optional::<Value>(self.get("/v1/audit").await)? })))
            }
            (true, ["usage"]) => usage::page(&self).await,
            (true, ["usage", "history"]) => history::page(&self).await,
            (true, ["usage", "limits"]) => limits::page(&self).await,
            (true, ["usage.csv"]) => usage::export(&self).await,
            (true, ["keys"]) => keys::page(&self).await,
            (false, ["keys"]) => keys::create(&self).await,
            (false, ["keys", "narrow"]) => keys::narrow(&self).await,
            (false, _) => self.change(segments).await,
            _ => Err(Problem::no_page()),
        }
    }

    /// The forms that end with one request to the API: a `POST` if there is a body, and otherwise a `DELETE`.
    async fn change(&self, segments: &[&str]) -> Outcome {
        let fields = &self.visit.fields;
        let [id, tenant, created] = ["id", "tenant", "created"].map(|name| encode(fields.exact(name)));
        let (path, body, message) = match segments {
            ["tenants"] => ("tenants".to_owned(), Some(json!({ "name": fields.required("name")? })), "Tenant created."),
            ["tenants", "quota"] => {
                let (bytes, buckets) = (fields.parsed("bytes", size_with_unit)?, fields.count("buckets")?);
                // The size comes first, because only it can need a newer store format.
                self.call::<Value>(Method::POST, &format!("/v1/tenants/{id}/size-quota"), Some(json!({ "bytes": bytes })))
                    .await?;
                (format!("tenants/{id}/quota"), Some(json!({ "buckets": buckets })), "Quota saved.")
            }
            ["tenants", "limits"] => (format!("tenants/{id}/limits"), Some(limits::rate(fields)?), "Limits saved."),
            ["buckets", "limits"] => {
                (format!("buckets/{id}/limits?tenant={tenant}"), Some(limits::rate(fields)?), "Limits saved.")
            }
            ["tenants", "delete"] => (format!("tenants/{id}"), None, "Tenant deleted."),
            ["keys", "revoke"] => (format!("keys/{id}"), None, "Key revoked."),
            ["buckets"] => {
                let bucket = json!({ "name": fields.required("name")?, "tenant": fields.required("tenant")? });
                ("buckets".to_owned(), Some(bucket), "Bucket created.")
            }
            ["buckets", "quota"] => {
                let quota = json!({ "bytes": fields.parsed("bytes", size_with_unit)?, "objects": fields.count("objects")? });
                (format!("buckets/{id}/quota?tenant={tenant}"), Some(quota), "Quota saved.")
            }
            ["buckets", "trash"] => {
                (format!("buckets/{id}/trash?tenant={tenant}&created={created}"), Some(json!({})), "Moved to the trash.")
            }
            ["buckets", "private"] => {
                (format!("buckets/{id}/make-private?tenant={tenant}"), Some(json!({})), "The bucket is private.")
            }
            ["trash", "restore"] => {
                (format!("trash/{id}/restore"), Some(json!({ "name": fields.typed("name") })), "Bucket restored.")
            }
            ["audit", "start"] => {
                let rate = fields.parsed("rate", rate_in(1 << 20..=1 << 40))?;
                ("audit".to_owned(), Some(json!({ "bytesPerSecond": rate })), "Audit started.")
            }
            ["audit", "stop"] => ("audit".to_owned(), None, "Audit stopped."),
            ["jobs", "pause"] => (format!("jobs/{id}/pause"), Some(json!({})), "Job paused on all gateways."),
            ["jobs", "resume"] => (format!("jobs/{id}/resume"), Some(json!({})), "Job resumed."),
            ["queues", "compare"] => {
                (format!("buckets/{id}/replication/compare?tenant={tenant}"), Some(json!({})), "Comparison requested.")
            }
            _ => return Err(Problem::no_page()),
        };
        let method = if body.is_some() { Method::POST } else { Method::DELETE };
        self.call::<Value>(method, &format!("/v1/{path}"), body).await.map(|_| Reply::done(message))
    }

    async fn call<T: DeserializeOwned>(&self, method: Method, path: &str, body: Option<Value>) -> Outcome<T> {
        let body = body.map_or_else(Body::empty, |body| body.to_string().into());
        let request =
            Request::builder().method(method).uri(path).body(body).map_err(|_| Problem::invalid("The name is too long."))?;
        let from = SocketAddr::new(self.visit.address(), self.visit.peer.port());
        let response =
            cairn_admin_server::console::respond(&self.visit.console.settings.admin, from, &self.viewer, request).await;
        let (status, body) = (response.status(), response.into_body().collect().await.map_err(Problem::internal)?.to_bytes());
        if !status.is_success() {
            return Err(Problem::new(status, serde_json::from_slice::<Failure>(&body).map_err(Problem::internal)?.message));
        }
        serde_json::from_slice(&body).map_err(Problem::internal)
    }

    async fn get<T: DeserializeOwned>(&self, path: &str) -> Outcome<T> {
        self.call(Method::GET, path, None).await
    }

    /// Fetches from `after` until there are `wanted` items or the list ends. `path` has a query, which may be empty.
    async fn list<T: DeserializeOwned>(&self, path: &str, after: Option<&str>, wanted: u32) -> Outcome<List<T>> {
        let mut all = List { items: Vec::new(), next: after.map(str::to_owned) };
        loop {
            let after = all.next.map(|after| format!("&after={}", encode(&after))).unwrap_or_default();
            let page: List<T> = self.get(&format!("{path}&limit={}{after}", wanted.min(cairn_admin_api::LIST_LIMIT_MAX))).await?;
            all.items.extend(page.items);
            all.next = page.next;
            if all.next.is_none() || all.items.len() >= wanted as usize {
                return Ok(all);
            }
        }
    }

    async fn all<T: DeserializeOwned>(&self, path: &str) -> Outcome<Vec<T>> {
        Ok(self.list(path, None, u32::MAX).await?.items)
    }

    /// The template values of the page of a list that the field `after` selects.
    async fn page(&self, path: &str) -> Outcome<Value> {
        let after = self.visit.fields.typed("after");
        let list = self.list::<Value>(path, after, PAGE_SIZE).await?;
        Ok(json!({ "rows": list.items, "next": list.next, "after": after }))
    }

    /// Like [`Self::page`], for the tenant that the field `tenant` selects.
    async fn page_of_tenant(&self, path: &str) -> Outcome<Value> {
        let mut values = self.page(&format!("{path}?tenant={}", encode(self.tenant()))).await?;
        self.add_tenants(&mut values).await?;
        Ok(values)
    }

    /// Adds the selected tenant, and those that the viewer can select.
    async fn add_tenants(&self, values: &mut Value) -> Outcome<()> {
        values["tenant"] = self.tenant().into();
        if self.authority == Authority::Store {
            values["tenants"] = self.all::<Value>("/v1/tenants?").await?.into();
        }
        Ok(())
    }

    fn tenant(&self) -> &str {
        self.visit.fields.typed("tenant").or(self.authority.tenant()).unwrap_or("default")
    }
}

/// Parses a size. The command line reads a bare number as bytes, but in a form it is a forgotten unit.
fn size_with_unit(text: &str) -> Result<u64, String> {
    match size(text).map_err(|error| error.to_string())? {
        1.. if !text.ends_with(char::is_alphabetic) => Err(format!("add a unit, such as {text} GiB or {text} MB")),
        bytes => Ok(bytes),
    }
}

/// Formats a size exactly, so that [`size_with_unit`] reads it back.
fn exact_size(bytes: u64) -> String {
    let text = cairn_config::value::format_size(bytes);
    if text.ends_with('B') { text } else { format!("{text} B") }
}
