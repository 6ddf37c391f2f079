//! The tab Access: public prefixes, keys, the bucket policy, Block Public Access and Object Ownership.
//!
//! A key publishes a prefix with one statement in the policy. An administrator uses the admin API's list of public prefixes.

use cairn_policy::BucketFacts;
use cairn_s3::auth::authorizer::bucket_facts;
use cairn_s3_wire::xml::{leaf, node};
use cairn_store::api::{BucketConfig, BucketConfigChange, PublicAccessBlock};
use cairn_types::records::{PolicyRecord, PublicPrefixesRecord};
use serde_json::{Value, json};

use super::backend::{BLOCK, BLOCK_SWITCHES, Change, OWNERSHIP, POLICY};
use super::{BucketPage, prefix, public};
use crate::admin::keys;
use crate::reply::{Outcome, Problem, Reply};
use crate::revision;
use crate::user::public_name;
use crate::values::{Values, values};

const VERSION: &str = "2012-10-17";

pub async fn page(page: &BucketPage<'_>) -> Outcome<impl Values> {
    let services = page.visit.services()?;
    let text = page.stored(&POLICY).await?.text;
    let (_, statements) = parse(&text)?;
    let published: Vec<_> = statements.iter().filter_map(|statement| published_prefix(page.name, statement)).collect();
    let found = page.known(POLICY.read);
    let facts = found.map(|found| bucket_facts(found, page.inherited_block()));
    let administered = facts.and_then(|facts| facts.public_prefixes().ok()).unwrap_or_default().to_vec();
    let is_public_otherwise = facts.is_some_and(|facts| {
        let config = without(facts, &published, &administered);
        BucketFacts { config: &config, ..facts }.is_public() == Ok(true)
    });
    let unblocked = facts.map(|facts| BucketFacts { block: PublicAccessBlock::NONE, ..facts });
    let mut prefixes = Vec::new();
    for (is_statement, names) in [(true, &published), (false, &administered)] {
        for name in names {
            // A policy can make each decision costly.
            tokio::task::yield_now().await;
            let question = unpublishing(page, facts, name, is_statement);
            prefixes.push(values! { name: name.clone(), is_statement, question });
        }
    }
    // The warnings reveal which users exist, so only a session that may change the policy gets them.
    let warnings = match page.known(POLICY.write) {
        Some(found) => services.policy_warnings(found).await?,
        None => Vec::new(),
    };
    let keys = match &page.admin {
        Some(admin) => Some(keys::of_bucket(admin).await?),
        None => None,
    };
    Ok(values! {
        revision: revision::of(&text), policy: text, keys, warnings, prefixes, is_public_otherwise,
        block: page.form(&BLOCK).await, ownership: page.form(&OWNERSHIP).await,
        restricted: facts.is_some_and(|facts| facts.block.restrict_public_buckets),
        has_acls: facts.is_some_and(|facts| facts.acls_enabled() == Ok(true)),
        object_acls: facts.is_some_and(|facts| facts.acls_enabled() == Ok(true) && !facts.block.ignore_public_acls),
        base_url: found.map(|found| format!("{}/{}/", services.endpoints.url.origin(), public_name(found))),
        making_private: page.admin.as_ref().map(|admin| public::making_private(&admin.stored.config)),
        is_public_if_unblocked: unblocked.is_some_and(|facts| facts.is_public() == Ok(true)),
        lacks: page.lacks(&POLICY),
    })
}

/// The bucket's configuration without these prefixes: `published` in its policy, and `administered` in the admin API's list.
fn without(facts: BucketFacts<'_>, published: &[String], administered: &[String]) -> BucketConfig {
    let mut config = facts.config.clone();
    let mut prefixes = facts.public_prefixes().unwrap_or_default().to_vec();
    prefixes.retain(|prefix| !administered.contains(prefix));
    config.apply(BucketConfigChange::put(&PublicPrefixesRecord { prefixes }));
    if !published.is_empty()
        && let Ok(Some(record)) = facts.config.get::<PolicyRecord>()
        && let Ok((mut policy, mut statements)) = parse(&record.text)
    {
        statements.retain(|found| published_prefix(facts.name, found).is_none_or(|prefix| !published.contains(&prefix)));
        if statements.is_empty() {
            config.apply(BucketConfigChange::delete::<PolicyRecord>());
        } else {
            policy.insert("Statement".to_owned(), statements.into());
            let text = Value::from(policy).to_string();
            config.apply(BucketConfigChange::put(&PolicyRecord { text, binding: record.binding.clone() }));
        }
    }
    config
}

/// Says what unpublishing a prefix will do.
fn unpublishing(page: &BucketPage<'_>, facts: Option<BucketFacts<'_>>, prefix: &str, is_statement: bool) -> &'static str {
    const IN_PART: &str =
        "Public links under this prefix will stop working, unless another prefix, the policy or an ACL allows them.";
    let Some(facts) = facts else { return IN_PART };
    let own = [prefix.to_owned()];
    let config = if is_statement { without(facts, &own, &[]) } else { without(facts, &[], &own) };
    let after = BucketFacts { config: &config, ..facts };
    if public::download(page.visit, after, prefix).is_allowed() {
        "Objects under this prefix will stay public, because another prefix or the policy allows them too."
    } else if after.is_public() == Ok(false) && after.acls_enabled() == Ok(false) {
        "Public links under this prefix will stop working."
    } else {
        IN_PART
    }
}

pub async fn change(page: &BucketPage<'_>, action: &str) -> Outcome {
    let fields = &page.visit.fields;
    match action {
        "block" => {
            let document = node(BLOCK.root, BLOCK_SWITCHES.map(|name| leaf(name, fields.has(name))));
            page.unchanged(&BLOCK).await?.replace(Change::Document(document)).await?;
            Ok(Reply::done("Block Public Access saved."))
        }
        "ownership" => {
            let document = node(OWNERSHIP.root, [node("Rule", [leaf("ObjectOwnership", fields.required("ownership")?)])]);
            page.unchanged(&OWNERSHIP).await?.replace(Change::Document(document)).await?;
            Ok(Reply::done("Object Ownership saved."))
        }
        "policy" => {
            let stored = page.stored(&POLICY).await?;
            revision::check(fields, &stored.text)?;
            let text = fields.typed("document").map(cairn_policy::exported_policy);
            if let Some(text) = &text {
                parse(text)?;
            }
            stored.replace(text.map_or(Change::Delete, |text| Change::Policy(text.into_owned()))).await?;
            Ok(Reply::done("Policy saved."))
        }
        "publish" => set_public(page, prefix::chosen(page).await?, true).await.map(|()| Reply::done("Published.")),
        "unpublish" => set_public(page, fields.exact("prefix").to_owned(), false).await.map(|()| Reply::done("Unpublished.")),
        _ => Err(Problem::no_page()),
    }
}

/// Publishes or unpublishes a prefix, either as a statement in the policy or in the admin API's list. The field `in` says which.
/// Without that field, a statement is used if the key's session is the one that edits the policy.
async fn set_public(page: &BucketPage<'_>, prefix: String, is_public: bool) -> Outcome<()> {
    let is_statement = match page.visit.fields.typed("in") {
        Some(place) => place == "policy",
        None => page.uses_key_for(&POLICY),
    };
    if !is_statement {
        return page.administered()?.set_public(prefix, is_public).await;
    }
    let stored = page.stored(&POLICY).await?;
    let policy = with_prefix(&stored.text, page.name, &prefix, is_public)?;
    stored.replace(policy.map_or(Change::Delete, Change::DerivedPolicy)).await
}

/// Splits a policy into its statements and the rest.
fn parse(text: &str) -> Outcome<(serde_json::Map<String, Value>, Vec<Value>)> {
    let text = text.trim_start_matches('\u{feff}');
    let text = if text.is_empty() { "{}" } else { text };
    let invalid = |error| Problem::invalid(format!("The policy is not a JSON object: {error}"));
    let mut policy: serde_json::Map<_, _> = serde_json::from_str(text).map_err(invalid)?;
    let statements = match policy.remove("Statement") {
        Some(Value::Array(all)) => all,
        Some(single) => vec![single],
        None => Vec::new(),
    };
    Ok((policy, statements))
}

/// Adds or removes the statement of a prefix. Returns `None` if no statement is left.
fn with_prefix(text: &str, bucket: &str, prefix: &str, is_public: bool) -> Outcome<Option<String>> {
    let (mut policy, mut statements) = parse(text)?;
    let own = statement(bucket, prefix);
    if statements.is_empty() {
        policy.insert("Version".to_owned(), VERSION.into());
    }
    if is_public && prefix.contains(['*', '?', '$']) && policy.get("Version").is_none_or(|version| version != VERSION) {
        return Err(Problem::invalid(format!("A prefix with *, ? or $ needs \"Version\": \"{VERSION}\" in the policy.")));
    }
    statements.retain(|other| *other != own);
    if is_public {
        statements.push(own);
    }
    if statements.is_empty() {
        return Ok(None);
    }
    policy.insert("Statement".to_owned(), statements.into());
    Ok(Some(format!("{:#}", Value::from(policy))))
}

/// The prefix is literal text, so its wildcard characters are escaped.
fn statement(bucket: &str, prefix: &str) -> Value {
    let literal = prefix.replace('$', "${$}").replace('*', "${*}").replace('?', "${?}");
    json!({ "Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": format!("arn:aws:s3:::{bucket}/{literal}*") })
}

/// The inverse of [`statement`].
fn published_prefix(bucket: &str, found: &Value) -> Option<String> {
    let (_, pattern) = found["Resource"].as_str()?.split_once('/')?;
    let literal = pattern.strip_suffix('*')?;
    let prefix = literal.replace("${?}", "?").replace("${*}", "*").replace("${$}", "$");
    if statement(bucket, &prefix) == *found { Some(prefix) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn publishing_escapes_wildcards_and_keeps_other_statements() {
        let deny = json!({ "Effect": "Deny", "Resource": "arn:aws:s3:::b/secret/*" });
        let before = json!({ "Version": VERSION, "Statement": deny }).to_string();
        let published = with_prefix(&before, "b", "*$?/", true).unwrap().unwrap();
        let statements = parse(&published).unwrap().1;
        assert_eq!(statements[1]["Resource"], "arn:aws:s3:::b/${*}${$}${?}/*");
        assert_eq!(statements.iter().filter_map(|found| published_prefix("b", found)).collect::<Vec<_>>(), ["*$?/"]);
        assert_eq!(parse(&with_prefix(&published, "b", "*$?/", false).unwrap().unwrap()).unwrap().1, [deny]);
        assert!(with_prefix(&before.replace(VERSION, "2008-10-17"), "b", "*", true).is_err());
    }
}
