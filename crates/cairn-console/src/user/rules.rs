//! The editors of a bucket's configuration documents. A form covers the common settings, and XML or JSON allows the rest.

use std::collections::HashSet;

use cairn_admin_api::{LifecycleCounts, LifecyclePreview, PreviewLifecycle};
use cairn_admin_server::TenantNames;
use cairn_policy::Action;
use cairn_s3::error::S3Error;
use cairn_s3::xml::documents;
use cairn_s3::xml::import::Imported;
use cairn_s3::xml::reader::{self, Element};
use cairn_s3::xml::schema::Schema;
use cairn_s3_wire::client;
use cairn_s3_wire::xml::node;
use futures::TryFutureExt as _;
use http::Method;
use md5::{Digest, Md5};
use serde_json::Value;
use tokio::sync::Semaphore;

use super::rule_forms::{self, Form};
use super::xml;
use super::{InBucket, choices, prefix, s3};
use crate::reply::{Outcome, Problem, Reply, optional};
use crate::values::{Values, values};
use crate::visit::Fields;

/// The part of a lifecycle configuration that is not in its document.
const MINIMUM_SIZE: &str = "x-amz-transition-default-minimum-object-size";
/// Each step of a preview scans for 2 s.
const PREVIEW_STEPS_MAX: usize = 5;
/// Previews do not pass S3's admission, so they have their own limit.
static PREVIEWS: Semaphore = Semaphore::const_new(2);

/// A bucket configuration with a list of rules. Its page is named after its subresource.
pub struct Rules {
    subresource: &'static str,
    schema: Schema,
    pub template: &'static str,
    read: Action,
    write: Action,
    /// Whether its form has a prefix.
    has_prefix: bool,
    fill: fn(&Form<'_>, &mut Element) -> Outcome<()>,
}

const LIFECYCLE: Rules = Rules {
    subresource: "lifecycle",
    schema: documents::LIFECYCLE,
    template: "bucket/lifecycle.html",
    read: Action::GetLifecycleConfiguration,
    write: Action::PutLifecycleConfiguration,
    has_prefix: true,
    fill: rule_forms::lifecycle,
};

static ALL: [Rules; 5] = [
    LIFECYCLE,
    Rules {
        subresource: "cors",
        schema: documents::CORS,
        template: "bucket/cors.html",
        read: Action::GetBucketCors,
        write: Action::PutBucketCors,
        has_prefix: false,
        fill: rule_forms::cors,
    },
    Rules {
        subresource: "website",
        schema: documents::WEBSITE,
        template: "bucket/website.html",
        read: Action::GetBucketWebsite,
        write: Action::PutBucketWebsite,
        has_prefix: false,
        fill: rule_forms::website,
    },
    Rules {
        subresource: "notification",
        schema: documents::NOTIFICATION,
        template: "bucket/notification.html",
        read: Action::GetBucketNotification,
        write: Action::PutBucketNotification,
        has_prefix: true,
        fill: rule_forms::notification,
    },
    Rules {
        subresource: "replication",
        schema: documents::REPLICATION,
        template: "bucket/replication.html",
        read: Action::GetReplicationConfiguration,
        write: Action::PutReplicationConfiguration,
        has_prefix: true,
        fill: rule_forms::replication,
    },
];

impl Rules {
    pub fn named(page: &str) -> Outcome<&'static Self> {
        ALL.iter().find(|rules| rules.subresource == page).ok_or_else(Problem::no_page)
    }

    /// Each page, with the action that shows it.
    pub fn pages() -> impl Iterator<Item = (&'static str, Action)> {
        ALL.iter().map(|rules| (rules.subresource, rules.read))
    }

    pub async fn page(&self, bucket: &InBucket<'_>) -> Outcome<impl Values> {
        let (document, _) = self.read(bucket).await?;
        let (found, endpoints) = (bucket.allowed(self.read), &bucket.user.visit.database()?.endpoints);
        let names_remotes = matches!(self.subresource, "notification" | "replication") && bucket.offers(self.write, "");
        let choices = if names_remotes { choices::remotes(bucket, self.subresource == "replication").await } else { None };
        Ok(values! {
            warnings: self.warnings(&document), choices, settings: xml::to_value(&document),
            urls: found.map(|found| endpoints.urls(&found.alias(), true)),
            needs_alias: found.is_some_and(|found| found.tenant != cairn_types::TenantId::DEFAULT),
            may: values! { edit: bucket.offers(self.write, ""), preview: may_preview(bucket) },
            ..shown(&document, bucket.fields)?
        })
    }

    fn warnings(&self, document: &Element) -> Option<Vec<String>> {
        let kind = cairn_s3::operation::ConfigDocument::ALL.iter().find(|kind| kind.name == self.subresource)?;
        let imported = Imported::read(&self.schema, &document.to_indented()).ok()?;
        Some(kind.warnings_of((kind.parse)(&imported).ok()?))
    }

    pub async fn change(&self, bucket: &InBucket<'_>, action: &str) -> Outcome {
        let (mut document, minimum_size) = self.edit(bucket, action).await?;
        // The role of a replication configuration goes with its last rule.
        if action == "remove" && document.children.iter().all(|child| child.name == "Role") {
            document.children.clear();
        }
        // S3 has no operation that deletes a notification configuration.
        let request = if document.children.is_empty() && self.subresource != "notification" {
            bucket.request(Method::DELETE)
        } else {
            bucket.request(Method::PUT).header(MINIMUM_SIZE, minimum_size.as_deref()).document(&document)
        };
        request.subresource(self.subresource).bytes().await.map(|_| Reply::done("Saved."))
    }

    /// Returns the document and the value of [`MINIMUM_SIZE`].
    async fn read(&self, bucket: &InBucket<'_>) -> Outcome<(Element, Option<String>)> {
        let response = bucket.request(Method::GET).subresource(self.subresource).send().await;
        let response = if bucket.found.is_some() { optional(response)? } else { Some(response?) };
        let Some(response) = response else { return Ok((node(self.schema.name, []), None)) };
        let minimum_size = client::header(response.headers(), MINIMUM_SIZE).map(str::to_owned);
        Ok((reader::parse(&s3::collect(response).await?, self.schema.name).map_err(S3Error::from)?, minimum_size))
    }

    /// Returns the edited document and its value of [`MINIMUM_SIZE`].
    async fn edit(&self, bucket: &InBucket<'_>, action: &str) -> Outcome<(Element, Option<String>)> {
        let ((mut document, minimum_size), fields) = (self.read(bucket).await?, bucket.fields);
        let index = edited_index(fields, action, &document)?;
        match (action, index, fields.typed("document")) {
            ("add", None, _) | ("edit", Some(_), _) => {
                let prefix = if self.has_prefix { prefix::chosen(bucket).await? } else { String::new() };
                (self.fill)(&Form { fields, prefix, index }, &mut document)?;
            }
            ("remove", Some(index), _) => {
                document.children.remove(index);
            }
            ("replace", _, Some(text)) => {
                let imported = Imported::read(&self.schema, text).map_err(|error| Problem::invalid(error.message()))?;
                check_new_values(bucket, &document, &imported.root).await?;
                return Ok((imported.root, imported.minimum_size.or(minimum_size)));
            }
            ("replace", _, None) => document.children.clear(),
            _ => return Err(Problem::no_page()),
        }
        Ok((document, minimum_size))
    }
}

/// A document and its rules. The field `edit` opens the form of the rule with that index.
pub fn shown(document: &Element, fields: &Fields) -> Outcome<impl Values + use<>> {
    let rule = |(index, rule): (usize, &Element)| {
        let Value::Object(members) = xml::to_value(rule) else { return None };
        Some(values! { index, ..members })
    };
    let (text, rules) = (document.to_indented(), document.children.iter().enumerate().filter_map(rule).collect::<Vec<_>>());
    let edited = fields.count("edit")?.and_then(|index| rule((index as usize, document.children.get(index as usize)?)));
    Ok(values! { rules, edited, revision: revision(&text), document: text })
}

/// The position of the rule that a form changes. Only a new rule may come from an outdated page.
pub fn edited_index(fields: &Fields, action: &str, document: &Element) -> Outcome<Option<usize>> {
    if action != "add" {
        check_revision(fields, &document.to_indented())?;
    }
    Ok(fields.count("index")?.map(|index| index as usize).filter(|index| *index < document.children.len()))
}

/// Refuses a prefix or an origin that a form would correct, because it would match nothing.
async fn check_new_values(bucket: &InBucket<'_>, old: &Element, new: &Element) -> Outcome<()> {
    let mut checked: HashSet<_> = xml::descendants(old).into_iter().map(|old| old.text.as_str()).chain([""]).collect();
    for Element { name, text, .. } in xml::descendants(new) {
        let meant = match name.as_str() {
            "Prefix" | "KeyPrefixEquals" if checked.insert(text) => prefix::meant(bucket, text).await?,
            "AllowedOrigin" if checked.insert(text) => rule_forms::origin(text.trim())?,
            _ => continue,
        };
        if meant != *text && (name != "AllowedOrigin" || meant != text.trim()) {
            return Err(Problem::invalid(format!("The {name} “{text:.64}” would match nothing. Write “{meant}”.")));
        }
    }
    Ok(())
}

/// Identifies the document that a page shows.
pub fn revision(document: &str) -> String {
    hex::encode(Md5::digest(document))
}

/// Refuses an edit from a page that shows an older document.
pub fn check_revision(fields: &Fields, document: &str) -> Outcome<()> {
    if fields.exact("revision") == revision(document) { Ok(()) } else { Err(Problem::outdated_form()) }
}

fn may_preview(bucket: &InBucket<'_>) -> bool {
    bucket.allowed(Action::PutLifecycleConfiguration).and(bucket.allowed(Action::ListBucketVersions)).is_some()
}

#[derive(serde::Serialize, schemars::JsonSchema)]
pub struct Preview {
    counts: LifecycleCounts,
    partial: bool,
    warnings: Vec<String>,
}

/// Counts what the rules would do now, with the edit `action` applied. Nothing is saved.
pub async fn preview_lifecycle(bucket: &InBucket<'_>, action: &str) -> Outcome<impl Values> {
    if !may_preview(bucket) {
        return Err(Problem::forbidden("A preview needs a key that may set lifecycle rules and list the whole bucket."));
    }
    let _permit = PREVIEWS.try_acquire().map_err(|_| Problem::unavailable("Other previews are running. Try again in 10 s."))?;
    let document = LIFECYCLE.edit(bucket, action).await?.0.to_indented();
    cairn_s3::operation::parse_lifecycle(document.as_bytes())?;
    let database = bucket.user.visit.database()?;
    // The admin API's errors can name servers.
    let tenant = TenantNames::default().name(&database.store, bucket.user.key.tenant).await.map_err(Problem::internal)?;
    let step = |request| {
        cairn_admin_server::console::preview_lifecycle(database, Some(&tenant), bucket.name, request).map_err(Problem::internal)
    };
    preview_in_steps(document, step).await
}

pub async fn preview_in_steps<F: Future<Output = Outcome<LifecyclePreview>>>(
    document: String,
    send: impl Fn(PreviewLifecycle) -> F,
) -> Outcome<Preview> {
    let (mut counts, mut after) = (LifecycleCounts::default(), None);
    let mut warnings = Vec::new();
    for _ in 0..PREVIEW_STEPS_MAX {
        let step = send(PreviewLifecycle { configuration: Some(document.clone()), after }).await?;
        counts += step.counts;
        warnings = step.warnings;
        after = step.next;
        if after.is_none() {
            break;
        }
    }
    Ok(Preview { counts, partial: after.is_some(), warnings })
}
