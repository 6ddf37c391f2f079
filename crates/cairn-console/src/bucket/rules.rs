//! The editors of a bucket's configuration documents. A form covers the common settings, and XML or JSON allows the rest.

use std::collections::HashSet;

use cairn_admin_api::{LifecycleCounts, LifecyclePreview, PreviewLifecycle, endpoints};
use cairn_admin_server::TenantNames;
use cairn_policy::{Action, Decision};
use cairn_s3::auth::authorizer::bucket_facts;
use cairn_s3::xml::documents;
use cairn_s3::xml::import::Imported;
use cairn_s3::xml::schema::Schema;
use cairn_s3_wire::xml::Element;
use cairn_store::api::BucketConfig;
use cairn_types::lifecycle::{ExpiryTarget, LifecycleOverride};
use cairn_types::records::LifecycleRecord;
use futures::TryFutureExt as _;
use serde_json::Value;
use tokio::sync::Semaphore;

use super::backend::{self, Change, Setting, Stored};
use super::rule_forms::{self, Form};
use super::{BucketPage, prefix, public};
use crate::reply::{Outcome, Problem, Reply};
use crate::revision;
use crate::user::{choices, xml};
use crate::values::{Values, values};

/// Each step of a preview scans for 2 s.
const PREVIEW_STEPS_MAX: usize = 5;
/// Previews do not pass S3's admission, so they have their own limit.
static PREVIEWS: Semaphore = Semaphore::const_new(2);

/// A bucket configuration with a list of rules. Its page is named after its subresource.
pub struct Rules {
    setting: &'static Setting,
    schema: Schema,
    pub template: &'static str,
    /// Whether its form has a prefix.
    has_prefix: bool,
    /// Whether `add` only appends a rule, which loses no other change.
    appends: bool,
    fill: fn(&Form<'_>, &mut Element) -> Outcome<()>,
}

const LIFECYCLE: Rules = Rules {
    setting: &backend::LIFECYCLE,
    schema: documents::LIFECYCLE,
    template: "bucket/lifecycle.html",
    has_prefix: true,
    appends: true,
    fill: rule_forms::lifecycle,
};

static ALL: [Rules; 5] = [
    LIFECYCLE,
    Rules {
        setting: &backend::CORS,
        schema: documents::CORS,
        template: "bucket/cors.html",
        has_prefix: false,
        appends: true,
        fill: rule_forms::cors,
    },
    Rules {
        setting: &backend::WEBSITE,
        schema: documents::WEBSITE,
        template: "bucket/website.html",
        has_prefix: false,
        appends: false,
        fill: rule_forms::website,
    },
    Rules {
        setting: &backend::NOTIFICATION,
        schema: documents::NOTIFICATION,
        template: "bucket/notification.html",
        has_prefix: true,
        appends: true,
        fill: rule_forms::notification,
    },
    Rules {
        setting: &backend::REPLICATION,
        schema: documents::REPLICATION,
        template: "bucket/replication.html",
        has_prefix: true,
        appends: true,
        fill: rule_forms::replication,
    },
];

impl Rules {
    pub fn named(page: &str) -> Outcome<&'static Self> {
        ALL.iter().find(|rules| rules.setting.subresource == page).ok_or_else(Problem::no_page)
    }

    pub async fn page(&self, page: &BucketPage<'_>) -> Outcome<impl Values> {
        let document = page.stored(self.setting).await?.document()?;
        let found = page.known(self.setting.read);
        let endpoints = &page.visit.services()?.endpoints;
        let lacks = page.lacks(self.setting);
        let choices = match (self.setting.subresource, found) {
            (kind @ ("notification" | "replication"), Some(found)) if lacks.is_none() => {
                choices::remotes(page.visit, found.tenant, kind == "replication").await
            }
            _ => None,
        };
        let Findings { mut overrides, mut warnings } = self.findings(&document).unwrap_or_default();
        let mut rules = Vec::new();
        for (index, rule) in document.children.iter().enumerate() {
            if let Some(row) = shown(index, rule, &mut overrides) {
                rules.push(row);
            }
        }
        // `shown` has moved each rule's overrides to its row. The rest belong to no row, and become general warnings.
        warnings.extend(overrides.into_iter().map(|found| found.message));
        // The field `edit` opens the form of the rule with that index.
        let index = page.visit.fields.count("edit")?.map(|index| index as usize);
        let edited = if lacks.is_none()
            && let Some(index) = index
            && let Some(rule) = document.children.get(index)
        {
            shown(index, rule, &mut Vec::new())
        } else {
            None
        };
        let is_index_private = is_index_private(page, &document);
        let text = document.to_indented();
        Ok(values! {
            warnings, choices, rules, edited, settings: xml::to_value(&document), revision: revision::of(&text), document: text,
            urls: found.map(|found| endpoints.urls(&found.alias(), true)),
            needs_alias: found.is_some_and(|found| found.tenant != cairn_types::TenantId::DEFAULT),
            lacks, is_index_private, may_preview: may_preview(page),
        })
    }

    fn findings(&self, document: &Element) -> Option<Findings> {
        let kind = cairn_s3::operation::ConfigDocument::ALL.iter().find(|kind| kind.name == self.setting.subresource)?;
        let imported = Imported::read(&self.schema, &document.to_indented()).ok()?;
        let mut config = BucketConfig::default();
        config.apply((kind.parse)(&imported).ok()?);
        Some(match config.get::<LifecycleRecord>() {
            Ok(Some(lifecycle)) => Findings { overrides: lifecycle.overrides(), warnings: Vec::new() },
            _ => Findings { overrides: Vec::new(), warnings: kind.warnings(&config) },
        })
    }

    pub async fn change(&self, page: &BucketPage<'_>, action: &str) -> Outcome {
        let stored = page.stored(self.setting).await?;
        let Edited { document, minimum_size } = self.edit(page, &stored, action).await?;
        // Removing the last rule of a replication configuration leaves only its role, so the whole configuration is deleted.
        let has_lost_last_rule = action == "remove" && document.children.iter().all(|child| child.name == "Role");
        let change = if document.children.is_empty() || has_lost_last_rule {
            Change::Delete
        } else if let Some(minimum_size) = minimum_size {
            Change::Export { rules: document, minimum_size, text: page.visit.fields.exact("document").to_owned() }
        } else {
            Change::Document(document)
        };
        stored.replace(change).await.map(|()| Reply::done("Saved."))
    }

    async fn edit(&self, page: &BucketPage<'_>, stored: &Stored<'_>, action: &str) -> Outcome<Edited> {
        let fields = &page.visit.fields;
        let mut document = stored.document()?;
        // Only a new rule may come from an outdated page.
        if action != "add" || !self.appends {
            revision::check(fields, &document.to_indented())?;
        }
        let index = fields.count("index")?.map(|index| index as usize).filter(|index| *index < document.children.len());
        match (action, index, fields.typed("document")) {
            ("add", None, _) | ("edit", Some(_), _) => {
                let prefix = if self.has_prefix { prefix::chosen(page).await? } else { String::new() };
                (self.fill)(&Form { fields, prefix, index }, &mut document)?;
            }
            ("remove", Some(index), _) => {
                document.children.remove(index);
            }
            ("replace", _, Some(text)) => {
                let imported = Imported::read(&self.schema, text).map_err(|error| Problem::invalid(error.message()))?;
                check_new_values(page, &document, &imported.root).await?;
                return Ok(Edited { document: imported.root, minimum_size: imported.minimum_size });
            }
            ("replace", _, None) => document.children.clear(),
            _ => return Err(Problem::no_page()),
        }
        Ok(Edited { document, minimum_size: None })
    }
}

/// A configuration with the edit of a form.
struct Edited {
    document: Element,
    /// The minimum size of transitions that a pasted export names.
    minimum_size: Option<String>,
}

/// Where a configuration does not do what its text suggests.
#[derive(Default)]
struct Findings {
    /// Each is shown in the row of its lifecycle rule.
    overrides: Vec<LifecycleOverride>,
    warnings: Vec<String>,
}

/// The values of a rule's row. It removes the overrides of this lifecycle rule from `all`.
fn shown(index: usize, rule: &Element, all: &mut Vec<LifecycleOverride>) -> Option<impl Values + use<>> {
    let Value::Object(members) = xml::to_value(rule) else { return None };
    let id = rule.child("ID").map_or("", |id| id.text.as_str());
    let own: Vec<_> = all.extract_if(.., |found| found.rule_id.as_deref() == Some(id)).collect();
    let is_futile = |target| own.iter().any(|found| found.futile_expiry == Some(target));
    let futile = values! {
        objects: is_futile(ExpiryTarget::Objects), versions: is_futile(ExpiryTarget::NoncurrentVersions),
        uploads: is_futile(ExpiryTarget::Uploads),
    };
    let overrides: Vec<_> = own.into_iter().map(|found| found.message).collect();
    Some(values! { index, overrides, futile, ..members })
}

/// Refuses a prefix or an origin that a form would correct, because it would match nothing.
async fn check_new_values(page: &BucketPage<'_>, old: &Element, new: &Element) -> Outcome<()> {
    // A value that the stored document already has is accepted, and each new one is checked once.
    let mut checked: HashSet<_> = xml::descendants(old).into_iter().map(|old| old.text.as_str()).chain([""]).collect();
    for Element { name, text, .. } in xml::descendants(new) {
        let meant = match name.as_str() {
            "Prefix" | "KeyPrefixEquals" if checked.insert(text) => prefix::meant(page, text).await?,
            "AllowedOrigin" if checked.insert(text) => rule_forms::origin(text.trim())?,
            _ => continue,
        };
        let is_as_meant = meant == *text || (name == "AllowedOrigin" && meant == text.trim());
        if !is_as_meant {
            return Err(Problem::invalid(format!("The {name} “{text:.64}” would match nothing. Write “{meant}”.")));
        }
    }
    Ok(())
}

/// Whether S3 denies a visitor the index document of a website's first page.
fn is_index_private(page: &BucketPage<'_>, document: &Element) -> bool {
    let Some(index) = document.child("IndexDocument").and_then(|index| index.child_text("Suffix")) else { return false };
    let Some(bucket) = page.known(Action::GetBucketPolicyStatus) else { return false };
    matches!(public::download(page.visit, bucket_facts(bucket, page.inherited_block()), index), Decision::Deny(_))
}

fn may_preview(page: &BucketPage<'_>) -> bool {
    page.known(Action::PutLifecycleConfiguration).is_some() && page.known(Action::ListBucketVersions).is_some()
}

#[derive(serde::Serialize, schemars::JsonSchema)]
pub struct Preview {
    counts: LifecycleCounts,
    partial: bool,
    warnings: Vec<String>,
}

/// Counts what the rules would do now, with the edit `action` applied. Nothing is saved.
pub async fn preview_lifecycle(page: &BucketPage<'_>, action: &str) -> Outcome<impl Values> {
    if !may_preview(page) {
        return Err(Problem::forbidden("A preview needs a key that may set lifecycle rules and list the whole bucket."));
    }
    let stored = page.stored(LIFECYCLE.setting).await?;
    let document = LIFECYCLE.edit(page, &stored, action).await?.document.to_indented();
    if let Some(admin) = &page.admin {
        let step = |body| admin.administrator.call(endpoints::PreviewLifecycle(page.name.to_owned(), admin.in_tenant(), body));
        return preview_in_steps(document, step).await;
    }
    let _permit = PREVIEWS.try_acquire().map_err(|_| Problem::unavailable("Other previews are running. Try again in 10 s."))?;
    cairn_s3::operation::parse_lifecycle(document.as_bytes())?;
    let services = page.visit.services()?;
    // The admin API's errors can name servers, so `Problem::internal` logs them instead of showing them to a key's holder.
    let tenant =
        TenantNames::default().name(&services.first.store, page.own_key()?.user.key.tenant).await.map_err(Problem::internal)?;
    let step = |request| {
        cairn_admin_server::console::preview_lifecycle(services, Some(&tenant), page.name, request).map_err(Problem::internal)
    };
    preview_in_steps(document, step).await
}

async fn preview_in_steps<F: Future<Output = Outcome<LifecyclePreview>>>(
    document: String,
    send: impl Fn(PreviewLifecycle) -> F,
) -> Outcome<Preview> {
    let mut counts = LifecycleCounts::default();
    let mut after = None;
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
