//! An administrator's page of one bucket: its size, its public prefixes and its lifecycle rules.

use cairn_admin_api::{Bucket, BucketConfigDocument, InTenant, PublicPrefixes, SetBucketConfig, Setting as _, encode, endpoints};
use cairn_s3::error::S3Error;
use cairn_s3::xml::{documents, reader};
use cairn_s3_wire::xml::{Element, node};

use super::{Administrator, usage};
use crate::reply::{Outcome, Problem, Reply, atomically};
use crate::user::rule_forms::{self, Form};
use crate::user::{prefix, rules};
use crate::values::{Values, values};

const LIFECYCLE: &str = "lifecycle";
/// The same kind, but it keeps the minimum size of transitions, which is not in the document.
const LIFECYCLE_RULES: &str = "lifecycle-rules";

/// A request under `/admin/buckets/TENANT/NAME`. The admin API decides whether the viewer may know that bucket.
pub struct ManagedBucket<'a> {
    pub administrator: &'a Administrator<'a>,
    pub tenant: &'a str,
    pub name: &'a str,
}

impl ManagedBucket<'_> {
    pub async fn route(&self, segments: &[&str]) -> Outcome {
        let visit = self.administrator.visit;
        match (visit.is_get(), segments) {
            (true, []) => Ok(Reply::page("admin/bucket.html", &self.page().await?)),
            (_, ["objects", rest @ ..]) => self.browse(rest).await,
            (false, ["open"]) => self.open().await,
            (false, ["close"]) => self.close().await,
            (false, ["prefix"]) => Ok(prefix::confirmation(&self.prefix()?, "")),
            (false, ["publish"]) => atomically(|| async { self.set_public(self.prefix()?, true).await }).await,
            (false, ["unpublish"]) => atomically(|| self.set_public(visit.fields.exact("prefix").to_owned(), false)).await,
            (false, [LIFECYCLE, action]) => atomically(|| self.change_rules(action)).await,
            (false, [LIFECYCLE, action, "preview"]) => {
                Ok(Reply::fragment("bucket/lifecycle-preview.html", &self.preview_rules(action).await?))
            }
            _ => Err(Problem::no_page()),
        }
    }

    pub fn url(&self) -> String {
        format!("/admin/buckets/{}/{}", encode(self.tenant), encode(self.name))
    }

    fn in_tenant(&self) -> InTenant {
        InTenant { tenant: Some(self.tenant.to_owned()) }
    }

    pub async fn find(&self) -> Outcome<Bucket> {
        self.administrator.call(endpoints::GetBucket(self.name.to_owned(), self.in_tenant())).await
    }

    pub async fn with_bucket(&self, values: impl Values) -> Outcome<impl Values> {
        let bucket = self.find().await?;
        let operator_keys = usage::operator_keys(self.administrator, self.tenant).await?;
        Ok(values! { bucket: usage::row(bucket, &operator_keys), url: self.url(), ..values })
    }

    pub async fn page(&self) -> Outcome<impl Values> {
        let published = self.published().await?.prefixes;
        let document = parse(&self.rules().await?)?;
        let rules = rules::shown(&document, &self.administrator.visit.fields)?;
        let endpoint = self.administrator.visit.database()?.endpoints.url.origin();
        self.with_bucket(values! { published, endpoint, ..rules }).await
    }

    fn prefix(&self) -> Outcome<String> {
        prefix::chosen_without_listing(self.name, &self.administrator.visit.fields)
    }

    async fn published(&self) -> Outcome<PublicPrefixes> {
        self.administrator.call(endpoints::GetPublicPrefixes(self.name.to_owned(), self.in_tenant())).await
    }

    async fn set_public(&self, prefix: String, is_public: bool) -> Outcome {
        let mut public = self.published().await?;
        let revision = public.revision();
        public.prefixes.retain(|other| *other != prefix);
        public.prefixes.extend(is_public.then_some(prefix));
        let request = endpoints::SetPublicPrefixes(self.name.to_owned(), self.in_tenant(), public);
        self.administrator.call_if(&revision, request).await?;
        Ok(Reply::done(if is_public { "Published." } else { "Unpublished." }))
    }

    async fn rules(&self) -> Outcome<BucketConfigDocument> {
        self.administrator.call(endpoints::GetBucketConfig(self.name.to_owned(), LIFECYCLE.to_owned(), self.in_tenant())).await
    }

    fn edited_rules(&self, current: &BucketConfigDocument, action: &str) -> Outcome<Element> {
        let mut document = parse(current)?;
        let fields = &self.administrator.visit.fields;
        match (action, rules::edited_index(fields, action, &document)?) {
            ("add", index @ None) | ("edit", index @ Some(_)) => {
                rule_forms::lifecycle(&Form { fields, prefix: self.prefix()?, index }, &mut document)?;
            }
            ("remove", Some(index)) => drop(document.children.remove(index)),
            _ => return Err(Problem::no_page()),
        }
        Ok(document)
    }

    async fn change_rules(&self, action: &str) -> Outcome {
        let current = self.rules().await?;
        let document = self.edited_rules(&current, action)?;
        let name = self.name.to_owned();
        if document.child("Rule").is_some() {
            let body = SetBucketConfig { document: document.to_indented() };
            let request = endpoints::SetBucketConfig(name, LIFECYCLE_RULES.to_owned(), self.in_tenant(), body);
            self.administrator.call_if(&current.revision(), request).await?;
        } else {
            let request = endpoints::DeleteBucketConfig(name, LIFECYCLE.to_owned(), self.in_tenant());
            self.administrator.call_if(&current.revision(), request).await?;
        }
        Ok(Reply::done("Saved."))
    }

    async fn preview_rules(&self, action: &str) -> Outcome<impl Values> {
        let step = |body| self.administrator.call(endpoints::PreviewLifecycle(self.name.to_owned(), self.in_tenant(), body));
        rules::preview_in_steps(self.edited_rules(&self.rules().await?, action)?.to_indented(), step).await
    }
}

fn parse(rules: &BucketConfigDocument) -> Outcome<Element> {
    Ok(match &rules.document {
        Some(text) => reader::parse(text.as_bytes(), documents::LIFECYCLE.name).map_err(S3Error::from)?,
        None => node(documents::LIFECYCLE.name, []),
    })
}
