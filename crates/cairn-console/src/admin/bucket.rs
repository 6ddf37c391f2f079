//! An administrator's page of one bucket: its size, its public prefixes and its lifecycle rules.

use cairn_admin_api::{Bucket, InTenant, PublicPrefixes, SetBucketConfig, encode, endpoints};
use cairn_s3::error::S3Error;
use cairn_s3::xml::{documents, reader};
use cairn_s3_wire::xml::{Element, node};
use cairn_store::api::alias_bucket_id;
use cairn_types::records::LifecycleRecord;

use super::{Administrator, usage};
use crate::reply::{Outcome, Problem, Reply};
use crate::user::rule_forms::{self, Form};
use crate::user::{prefix, rules};
use crate::values::{Values, values};

const LIFECYCLE: &str = "lifecycle";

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
            (false, ["publish"]) => self.set_public(self.prefix()?, true).await,
            (false, ["unpublish"]) => self.set_public(visit.fields.exact("prefix").to_owned(), false).await,
            (false, [LIFECYCLE, action]) => self.change_rules(action).await,
            (false, [LIFECYCLE, action, "preview"]) => {
                Ok(Reply::fragment("user/lifecycle-preview.html", &self.preview_rules(action).await?))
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
        let (published, document) = (self.published().await?, self.rules().await?);
        let rules = rules::shown(&document, &self.administrator.visit.fields)?;
        let endpoint = self.administrator.visit.database()?.endpoints.url.origin();
        self.with_bucket(values! { published, endpoint, ..rules }).await
    }

    fn prefix(&self) -> Outcome<String> {
        prefix::chosen_without_listing(self.name, &self.administrator.visit.fields)
    }

    async fn published(&self) -> Outcome<Vec<String>> {
        Ok(self.administrator.call(endpoints::GetPublicPrefixes(self.name.to_owned(), self.in_tenant())).await?.prefixes)
    }

    async fn set_public(&self, prefix: String, is_public: bool) -> Outcome {
        let mut prefixes = self.published().await?;
        prefixes.retain(|other| *other != prefix);
        prefixes.extend(is_public.then_some(prefix));
        let request = endpoints::SetPublicPrefixes(self.name.to_owned(), self.in_tenant(), PublicPrefixes { prefixes });
        self.administrator.submit(request, if is_public { "Published." } else { "Unpublished." }).await
    }

    async fn rules(&self) -> Outcome<Element> {
        let request = endpoints::GetBucketConfig(self.name.to_owned(), LIFECYCLE.to_owned(), self.in_tenant());
        Ok(match self.administrator.call(request).await?.document {
            Some(text) => reader::parse(text.as_bytes(), documents::LIFECYCLE.name).map_err(S3Error::from)?,
            None => node(documents::LIFECYCLE.name, []),
        })
    }

    async fn edited_rules(&self, action: &str) -> Outcome<Element> {
        let (mut document, fields) = (self.rules().await?, &self.administrator.visit.fields);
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
        let (document, name, kind) = (self.edited_rules(action).await?, self.name.to_owned(), LIFECYCLE.to_owned());
        if document.child("Rule").is_none() {
            return self.administrator.submit(endpoints::DeleteBucketConfig(name, kind, self.in_tenant()), "Saved.").await;
        }
        self.check_minimum_size().await?;
        let body = SetBucketConfig { document: document.to_indented() };
        self.administrator.submit(endpoints::SetBucketConfig(name, kind, self.in_tenant(), body), "Saved.").await
    }

    /// The XML of the admin API lacks this setting, so saving it would reset the setting.
    async fn check_minimum_size(&self) -> Outcome<()> {
        let Some(id) = self.find().await?.alias.as_deref().and_then(alias_bucket_id) else { return Ok(()) };
        let config = self.administrator.visit.database()?.objects.bucket_config(id).await?;
        if config.get::<LifecycleRecord>().ok().flatten().is_some_and(|record| record.minimum_size_varies) {
            return Err(Problem::invalid(
                "These rules set TransitionDefaultMinimumObjectSize, which this page would reset. Edit them with an access key.",
            ));
        }
        Ok(())
    }

    async fn preview_rules(&self, action: &str) -> Outcome<impl Values> {
        let step = |body| self.administrator.call(endpoints::PreviewLifecycle(self.name.to_owned(), self.in_tenant(), body));
        rules::preview_in_steps(self.edited_rules(action).await?.to_indented(), step).await
    }
}
