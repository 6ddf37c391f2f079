//! The editors of CORS and lifecycle rules. A form adds the common kinds of rule, and a document in XML or JSON allows the rest.

use cairn_admin_api::{LifecycleCounts, PreviewLifecycle};
use cairn_admin_server::TenantNames;
use cairn_policy::Action;
use cairn_s3::xml::documents;
use cairn_s3::xml::import::Imported;
use cairn_s3::xml::reader::{self, Element};
use cairn_s3::xml::schema::Schema;
use http::{Method, StatusCode};
use md5::{Digest, Md5};
use serde_json::json;
use tokio::sync::Semaphore;

use super::xml::{self, leaf, node};
use super::{InBucket, s3};
use crate::reply::{Outcome, Problem, Reply, optional};
use crate::visit::Fields;

/// The part of a lifecycle configuration that is not in its document.
const MINIMUM_SIZE: &str = "x-amz-transition-default-minimum-object-size";
const VALUES_MAX: usize = 100;
/// Each step of a preview scans for 2 s.
const PREVIEW_STEPS_MAX: usize = 5;
/// Previews do not pass S3's admission, so they have their own limit.
static PREVIEWS: Semaphore = Semaphore::const_new(2);

/// A bucket configuration that is a list of rules.
pub struct Rules {
    subresource: &'static str,
    schema: Schema,
    template: &'static str,
    action: Action,
    rule_of: fn(&Fields) -> Outcome<Element>,
}

pub const CORS: Rules = Rules {
    subresource: "cors",
    schema: documents::CORS,
    template: "user/cors.html",
    action: Action::PutBucketCors,
    rule_of: cors_rule,
};

pub const LIFECYCLE: Rules = Rules {
    subresource: "lifecycle",
    schema: documents::LIFECYCLE,
    template: "user/lifecycle.html",
    action: Action::PutLifecycleConfiguration,
    rule_of: lifecycle_rule,
};

impl Rules {
    pub async fn page(&self, bucket: &InBucket<'_>) -> Outcome {
        let (document, _) = self.read(bucket).await?;
        let (text, rules) = (xml::write(&document), document.children.iter().map(xml::to_value).collect::<Vec<_>>());
        let may = json!({ "edit": bucket.offers(self.action, ""), "preview": may_preview(bucket) });
        bucket.editor(self.template, json!({ "rules": rules, "revision": revision(&text), "document": text, "may": may })).await
    }

    pub async fn change(&self, bucket: &InBucket<'_>, action: &str) -> Outcome {
        let (document, minimum_size) = self.edit(bucket, action).await?;
        let request = if document.children.is_empty() {
            bucket.request(Method::DELETE)
        } else {
            bucket.request(Method::PUT).header(MINIMUM_SIZE, minimum_size.as_deref()).document(&document)
        };
        request.subresource(self.subresource).bytes().await.map(|_| Reply::done("Rules saved."))
    }

    /// Returns the document and the value of [`MINIMUM_SIZE`].
    async fn read(&self, bucket: &InBucket<'_>) -> Outcome<(Element, Option<String>)> {
        let response = bucket.request(Method::GET).subresource(self.subresource).send().await;
        let response = if bucket.found.is_some() { optional(response)? } else { Some(response?) };
        let Some(response) = response else { return Ok((node(self.schema.name, []), None)) };
        let minimum_size = s3::header(response.headers(), MINIMUM_SIZE).map(str::to_owned);
        Ok((reader::parse(&s3::collect(response).await?, self.schema.name)?, minimum_size))
    }

    /// Returns the edited document and its value of [`MINIMUM_SIZE`].
    async fn edit(&self, bucket: &InBucket<'_>, action: &str) -> Outcome<(Element, Option<String>)> {
        let ((mut document, minimum_size), fields) = (self.read(bucket).await?, bucket.fields);
        if action == "add" {
            document.children.push((self.rule_of)(fields)?);
            return Ok((document, minimum_size));
        }
        check_revision(fields, &xml::write(&document))?;
        match (action, fields.count("index")?, fields.typed("document")) {
            ("remove", Some(index), _) if index < document.children.len() as u64 => {
                document.children.remove(index as usize);
            }
            ("replace", _, Some(text)) => {
                let imported = Imported::read(&self.schema, text).map_err(|error| Problem::invalid(error.message()))?;
                return Ok((imported.root, imported.minimum_size.or(minimum_size)));
            }
            ("replace", _, None) => document.children.clear(),
            _ => return Err(Problem::no_page()),
        }
        Ok((document, minimum_size))
    }
}

/// Identifies the document that a page shows.
pub fn revision(document: &str) -> String {
    hex::encode(Md5::digest(document))
}

/// Refuses an edit from a page that shows an older document.
pub fn check_revision(fields: &Fields, document: &str) -> Outcome<()> {
    let message = "The configuration has changed since this page was loaded. Reload the page and repeat your change.";
    if fields.exact("revision") == revision(document) { Ok(()) } else { Err(Problem::new(StatusCode::CONFLICT, message)) }
}

/// The prefix that a form applies to. The whole bucket must be chosen with `*`, so that a forgotten field cannot select it.
pub fn chosen_prefix(fields: &Fields) -> Outcome<&str> {
    match fields.exact("prefix") {
        "" => Err(Problem::invalid("Enter a prefix, or * for the whole bucket.")),
        "*" => Ok(""),
        prefix => Ok(prefix),
    }
}

fn cors_rule(fields: &Fields) -> Outcome<Element> {
    let mut rule = node("CORSRule", []);
    for name in ["AllowedOrigin", "AllowedMethod", "AllowedHeader", "ExposeHeader"] {
        let words = fields.all(name).flat_map(|text| text.split([',', ' '])).filter(|word| !word.is_empty());
        let words: Vec<_> = words.take(VALUES_MAX + 1).collect();
        if words.len() > VALUES_MAX {
            return Err(Problem::invalid(format!("A field of a rule can have at most {VALUES_MAX} values.")));
        }
        // A URL from the address bar ends with a slash, which no Origin header has.
        rule.children.extend(words.iter().map(|word| leaf(name, word.trim_end_matches('/'))));
    }
    if rule.child("AllowedOrigin").is_none() || rule.child("AllowedMethod").is_none() {
        return Err(Problem::invalid("A rule needs at least one origin and one method."));
    }
    rule.children.extend(fields.count("MaxAgeSeconds")?.map(|seconds| leaf("MaxAgeSeconds", seconds)));
    Ok(rule)
}

fn lifecycle_rule(fields: &Fields) -> Outcome<Element> {
    let mut actions = Vec::new();
    for (action, days) in [
        ("Expiration", "Days"),
        ("NoncurrentVersionExpiration", "NoncurrentDays"),
        ("AbortIncompleteMultipartUpload", "DaysAfterInitiation"),
    ] {
        actions.extend(fields.count(days)?.map(|count| node(action, [leaf(days, count)])));
    }
    if actions.is_empty() {
        return Err(Problem::invalid("Enter a number of days for at least one action."));
    }
    let filter = node("Filter", [leaf("Prefix", chosen_prefix(fields)?)]);
    Ok(node("Rule", [leaf("ID", fields.required("name")?), filter, leaf("Status", "Enabled")].into_iter().chain(actions)))
}

fn may_preview(bucket: &InBucket<'_>) -> bool {
    bucket.allowed(Action::PutLifecycleConfiguration).and(bucket.allowed(Action::ListBucketVersions)).is_some()
}

/// Counts what the rules would do now, with the edit `action` applied. Nothing is saved.
pub async fn preview_lifecycle(bucket: &InBucket<'_>, action: &str) -> Outcome {
    if !may_preview(bucket) {
        return Err(Problem::forbidden("A preview needs a key that may set lifecycle rules and list the whole bucket."));
    }
    let _permit = PREVIEWS.try_acquire().map_err(|_| Problem::unavailable("Other previews are running. Try again in 10 s."))?;
    let document = xml::write(&LIFECYCLE.edit(bucket, action).await?.0);
    cairn_s3::operation::parse_lifecycle(document.as_bytes())?;
    let database = bucket.user.visit.database()?;
    // The admin API's errors can name servers.
    let tenant = TenantNames::default().name(&database.store, bucket.user.key.tenant).await.map_err(Problem::internal)?;
    let (mut counts, mut after) = (LifecycleCounts::default(), None);
    for _ in 0..PREVIEW_STEPS_MAX {
        let request = PreviewLifecycle { configuration: Some(document.clone()), after };
        let step = cairn_admin_server::console::preview_lifecycle(database, Some(&tenant), bucket.name, request).await;
        let step = step.map_err(Problem::internal)?;
        counts += step.counts;
        after = step.next;
        if after.is_none() {
            break;
        }
    }
    Ok(Reply::Fragment("user/lifecycle-preview.html", json!({ "counts": counts, "partial": after.is_some() })))
}
