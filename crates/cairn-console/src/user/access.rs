//! Public access and the bucket policy. Publishing a prefix adds one statement to the policy.

use cairn_policy::Action;
use cairn_s3::auth::authorizer::bucket_facts;
use cairn_s3::operation::KeepsBinding;
use cairn_s3_wire::xml::{leaf, node};
use http::Method;
use serde_json::{Value, json};

use super::{InBucket, prefix, rules};
use crate::reply::{Outcome, Problem, Reply, optional};
use crate::values::{Values, values};

const VERSION: &str = "2012-10-17";
const BLOCK: &str = "PublicAccessBlockConfiguration";
const BLOCK_SETTINGS: [&str; 4] = ["BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets"];

pub async fn page(bucket: &InBucket<'_>) -> Outcome<impl Values> {
    let text = read(bucket).await?;
    let published: Vec<_> = parse(&text)?.1.iter().filter_map(|statement| published_prefix(bucket.name, statement)).collect();
    let block = bucket.configuration("publicAccessBlock", BLOCK).await;
    let (found, endpoint) = (bucket.allowed(Action::GetBucketPolicy), bucket.user.endpoint()?);
    let facts = found.map(|found| bucket_facts(found, bucket.inherited_block));
    // They reveal which users exist, so only a key that may change the policy gets them.
    let warnings = match bucket.allowed(Action::PutBucketPolicy) {
        Some(found) => bucket.user.visit.database()?.policy_warnings(found).await?,
        None => Vec::new(),
    };
    Ok(values! {
        revision: rules::revision(&text), policy: text, warnings, published, block,
        administered: facts.and_then(|facts| facts.public_prefixes().ok()).unwrap_or_default(),
        restricted: facts.is_some_and(|facts| facts.block.restrict_public_buckets),
        object_acls: facts.is_some_and(|facts| facts.acls_enabled() == Ok(true) && !facts.block.ignore_public_acls),
        base_url: found.map(|found| format!("{endpoint}/{}/", super::public_name(found))),
        may: values! { edit: bucket.offers(Action::PutBucketPolicy, ""), block: bucket.offers(Action::PutBucketPublicAccessBlock, "") },
    })
}

pub async fn change(bucket: &InBucket<'_>, action: &str) -> Outcome {
    let fields = bucket.fields;
    if action == "block" {
        bucket.check_form(bucket.request(Method::GET).subresource("publicAccessBlock"), BLOCK).await?;
        let document = node(BLOCK, BLOCK_SETTINGS.map(|name| leaf(name, fields.has(name))));
        bucket.request(Method::PUT).subresource("publicAccessBlock").document(&document).bytes().await?;
        return Ok(Reply::done("Block Public Access saved."));
    }
    let (current, prefix) = (read(bucket).await?, fields.exact("prefix"));
    let (policy, message) = match action {
        "publish" => (with_prefix(&current, bucket.name, &prefix::chosen(bucket).await?, true)?, "Published."),
        "unpublish" => (with_prefix(&current, bucket.name, prefix, false)?, "Unpublished."),
        "policy" => {
            rules::check_revision(fields, &current)?;
            let text = fields.typed("document").map(cairn_policy::exported_policy);
            text.as_deref().map(parse).transpose()?;
            (text.map(String::from), "Policy saved.")
        }
        _ => return Err(Problem::no_page()),
    };
    let request = policy.map_or_else(|| bucket.request(Method::DELETE), |text| bucket.request(Method::PUT).text(text));
    let request = if action == "policy" { request } else { request.extension(KeepsBinding) };
    request.subresource("policy").bytes().await.map(|_| Reply::done(message))
}

/// The policy's text, which is empty if there is none.
async fn read(bucket: &InBucket<'_>) -> Outcome<String> {
    let policy = bucket.request(Method::GET).subresource("policy").bytes().await;
    let policy = if bucket.found.is_some() { optional(policy)?.unwrap_or_default() } else { policy? };
    Ok(String::from_utf8_lossy(&policy).into_owned())
}

/// Splits a policy into its statements and the rest.
fn parse(text: &str) -> Outcome<(serde_json::Map<String, Value>, Vec<Value>)> {
    let text = Some(text.trim_start_matches('\u{feff}')).filter(|text| !text.is_empty()).unwrap_or("{}");
    let invalid = |error| Problem::invalid(format!("The policy is not a JSON object: {error}"));
    let mut policy: serde_json::Map<_, _> = serde_json::from_str(text).map_err(invalid)?;
    let statements = match policy.remove("Statement") {
        Some(Value::Array(all)) => all,
        one => one.into_iter().collect(),
    };
    Ok((policy, statements))
}

/// Adds or removes the statement of a prefix. Returns `None` if no statement is left.
fn with_prefix(text: &str, bucket: &str, prefix: &str, is_public: bool) -> Outcome<Option<String>> {
    let ((mut policy, mut statements), own) = (parse(text)?, statement(bucket, prefix));
    if statements.is_empty() {
        policy.insert("Version".to_owned(), VERSION.into());
    }
    if is_public && prefix.contains(['*', '?', '$']) && policy.get("Version").is_none_or(|version| version != VERSION) {
        return Err(Problem::invalid(format!("A prefix with *, ? or $ needs \"Version\": \"{VERSION}\" in the policy.")));
    }
    statements.retain(|other| *other != own);
    statements.extend(is_public.then_some(own));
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
    let literal = found["Resource"].as_str()?.split_once('/')?.1.strip_suffix('*')?;
    let prefix = literal.replace("${?}", "?").replace("${*}", "*").replace("${$}", "$");
    (statement(bucket, &prefix) == *found).then_some(prefix)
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
