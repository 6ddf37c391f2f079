//! `GetBucketWebsite`, `PutBucketWebsite` and `DeleteBucketWebsite`. [`super::website`] serves the site.

use cairn_store::api::{Bucket, BucketConfigChange, StoreError};
use cairn_types::ObjectKey;
use cairn_types::records::{Protocol, Redirect, RoutingRule, Site, WebsiteRecord};
use http::StatusCode;

use super::config_document::xml_within;
use super::{ConfigDocument, S3Call};
use crate::error::{S3Error, S3Result, code};
use crate::http::origin::parse_host;
use crate::http::response::{self, S3Response};
use crate::xml::documents;
use crate::xml::reader::Element;
use crate::xml::schema::invalid;
use crate::xml::writer::XmlWriter;

/// AWS's limit on the number of routing rules.
const RULES_MAX: usize = 50;
/// AWS's limit on the size of the configuration.
const DOCUMENT_BYTES_MAX: usize = 128 << 10;
/// The longest DNS name with a port.
const HOST_LENGTH_MAX: usize = 253 + ":65535".len();

pub(super) const DOCUMENT: ConfigDocument = ConfigDocument {
    name: "website",
    schema: documents::WEBSITE,
    read: |bucket| Ok(configuration(bucket)?.map(document)),
    parse: |imported| Ok(BucketConfigChange::put(&parse_website(&xml_within(imported, DOCUMENT_BYTES_MAX)?)?)),
    delete: BucketConfigChange::delete::<WebsiteRecord>,
};

/// The bucket's website configuration, from the settings cache.
pub(super) fn configuration(bucket: &Bucket) -> S3Result<Option<&WebsiteRecord>> {
    Ok(bucket.config.get().map_err(StoreError::from)?)
}

pub(super) fn get(call: &S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    let missing = || S3Error::new(&code::NO_SUCH_WEBSITE_CONFIGURATION).field("BucketName", call.bucket_name);
    Ok(response::xml(document(configuration(bucket)?.ok_or_else(missing)?)))
}

pub(super) async fn put(call: &mut S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    let document = call.document(DOCUMENT_BYTES_MAX.min(call.limits().xml_bytes_max)).await?;
    call.change_config(bucket, BucketConfigChange::put(&parse_website(&document)?)).await?;
    Ok(response::empty(StatusCode::OK))
}

pub(super) async fn delete(call: &S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    call.change_config(bucket, BucketConfigChange::delete::<WebsiteRecord>()).await?;
    Ok(response::empty(StatusCode::NO_CONTENT))
}

fn document(website: &WebsiteRecord) -> XmlWriter {
    let mut writer = XmlWriter::new(512);
    writer.open_root("WebsiteConfiguration");
    match website {
        WebsiteRecord::RedirectAll { host_name, protocol } => {
            let fields = [("HostName", Some(host_name.as_str())), ("Protocol", protocol.map(Protocol::name))];
            write_group(&mut writer, "RedirectAllRequestsTo", &fields);
        }
        WebsiteRecord::Site(site) => {
            write_group(&mut writer, "IndexDocument", &[("Suffix", Some(site.index_suffix.as_str()))]);
            write_group(&mut writer, "ErrorDocument", &[("Key", site.error_key.as_deref())]);
            if !site.rules.is_empty() {
                writer.open("RoutingRules");
                for rule in &site.rules {
                    write_rule(&mut writer, rule);
                }
                writer.close("RoutingRules");
            }
        }
    }
    writer.close("WebsiteConfiguration");
    writer
}

fn write_rule(writer: &mut XmlWriter, rule: &RoutingRule) {
    let redirect = &rule.redirect;
    let [error_status, status] = [rule.error_status, redirect.status].map(|status| status.map(|status| status.to_string()));
    writer.open("RoutingRule");
    let condition = [("KeyPrefixEquals", rule.key_prefix.as_deref()), ("HttpErrorCodeReturnedEquals", error_status.as_deref())];
    write_group(writer, "Condition", &condition);
    let target = [
        ("Protocol", redirect.protocol.map(Protocol::name)),
        ("HostName", redirect.host_name.as_deref()),
        ("ReplaceKeyPrefixWith", redirect.replace_key_prefix.as_deref()),
        ("ReplaceKeyWith", redirect.replace_key.as_deref()),
        ("HttpRedirectCode", status.as_deref()),
    ];
    write_group(writer, "Redirect", &target);
    writer.close("RoutingRule");
}

/// Writes an element with the fields that are set, or nothing if none is.
fn write_group(writer: &mut XmlWriter, name: &str, fields: &[(&str, Option<&str>)]) {
    if fields.iter().any(|(_, value)| value.is_some()) {
        writer.open(name);
        for (field, value) in fields {
            writer.optional(field, *value);
        }
        writer.close(name);
    }
}

/// Parses a `WebsiteConfiguration`.
pub fn parse_website(document: &[u8]) -> S3Result<WebsiteRecord> {
    let root = documents::WEBSITE.parse(document)?;
    let [all, index, error, rules] = children(&root, ["RedirectAllRequestsTo", "IndexDocument", "ErrorDocument", "RoutingRules"]);
    if let Some(all) = all {
        if root.children.len() > 1 {
            let message = "RedirectAllRequestsTo cannot be provided in conjunction with other Routing Rules.";
            return Err(S3Error::invalid_argument("RedirectAllRequestsTo", "not null", message));
        }
        let [host, protocol] = children(all, ["HostName", "Protocol"]);
        let host_name = parse_host_name(host.ok_or_else(|| invalid("RedirectAllRequestsTo needs HostName"))?)?;
        return Ok(WebsiteRecord::RedirectAll { host_name, protocol: protocol.map(parse_protocol).transpose()? });
    }
    let Some(index) = index else {
        let message = "A value for IndexDocument Suffix must be provided if RedirectAllRequestsTo is empty";
        return Err(S3Error::invalid_argument("IndexDocument", "null", message));
    };
    let index_suffix = index.child_text("Suffix").unwrap_or_default().to_owned();
    if index_suffix.parse::<ObjectKey>().is_err() || index_suffix.contains('/') {
        return Err(S3Error::invalid_argument("IndexDocument", index_suffix, "The IndexDocument Suffix is not well formed"));
    }
    let error_key = match error {
        Some(error) => Some(error.child("Key").ok_or_else(|| invalid("ErrorDocument needs Key"))?.text.clone()),
        None => None,
    };
    if let Some(key) = error_key.as_ref().filter(|key| key.parse::<ObjectKey>().is_err()) {
        return Err(S3Error::invalid_argument("ErrorDocument", key, "The ErrorDocument Key is not well formed"));
    }
    Ok(WebsiteRecord::Site(Site { index_suffix, error_key, rules: rules.map(parse_rules).transpose()?.unwrap_or_default() }))
}

fn children<'a, const COUNT: usize>(parent: &'a Element, names: [&str; COUNT]) -> [Option<&'a Element>; COUNT] {
    names.map(|name| parent.child(name))
}

fn parse_rules(rules: &Element) -> S3Result<Vec<RoutingRule>> {
    let count = rules.children.len();
    if count == 0 {
        return Err(invalid("RoutingRules needs at least one RoutingRule"));
    }
    if count > RULES_MAX {
        return Err(S3Error::invalid_request(format!(
            "{count} routing rules provided, the number of routing rules in a website configuration is limited to {RULES_MAX}."
        )));
    }
    rules.children.iter().map(parse_rule).collect()
}

fn parse_rule(rule: &Element) -> S3Result<RoutingRule> {
    let [condition, redirect] = children(rule, ["Condition", "Redirect"]);
    let [key_prefix, error_status] = match condition {
        None => [None, None],
        Some(condition) if condition.children.is_empty() => {
            return Err(S3Error::invalid_request(
                "Condition cannot be empty. To redirect all requests without a condition, the condition element shouldn't be present.",
            ));
        }
        Some(condition) => children(condition, ["KeyPrefixEquals", "HttpErrorCodeReturnedEquals"]),
    };
    let redirect = redirect
        .filter(|redirect| !redirect.children.is_empty())
        .ok_or_else(|| invalid("A routing rule needs a Redirect that is not empty"))?;
    let [protocol, host, replace_prefix, replace_key, status] =
        children(redirect, ["Protocol", "HostName", "ReplaceKeyPrefixWith", "ReplaceKeyWith", "HttpRedirectCode"]);
    if replace_prefix.is_some() && replace_key.is_some() {
        return Err(S3Error::invalid_request("You can only define ReplaceKeyPrefix or ReplaceKey but not both."));
    }
    Ok(RoutingRule {
        key_prefix: key_prefix.map(parse_key_text).transpose()?,
        error_status: error_status.map(|status| parse_status(status, 400..=599, "error", "4XX or 5XX")).transpose()?,
        redirect: Redirect {
            protocol: protocol.map(parse_protocol).transpose()?,
            host_name: host.map(parse_host_name).transpose()?,
            replace_key_prefix: replace_prefix.map(parse_key_text).transpose()?,
            replace_key: replace_key.map(parse_key_text).transpose()?,
            status: status.map(|status| parse_status(status, 301..=399, "redirect", "3XX except 300")).transpose()?,
        },
    })
}

/// Parses a key or a prefix, which may be empty.
fn parse_key_text(element: &Element) -> S3Result<String> {
    if element.text.len() > ObjectKey::LENGTH_MAX {
        return Err(S3Error::invalid_request(format!("{} must be at most {} bytes.", element.name, ObjectKey::LENGTH_MAX)));
    }
    Ok(element.text.clone())
}

fn parse_status(element: &Element, valid: std::ops::RangeInclusive<u32>, kind: &str, valid_text: &str) -> S3Result<u32> {
    let status: u32 = element.word().trim().parse().map_err(|_| invalid(format_args!("{} must be a number", element.name)))?;
    if !valid.contains(&status) {
        let message = format!("The provided HTTP {kind} code ({status}) is not valid. Valid codes are {valid_text}.");
        return Err(S3Error::invalid_request(message));
    }
    Ok(status)
}

fn parse_protocol(element: &Element) -> S3Result<Protocol> {
    [Protocol::Http, Protocol::Https].into_iter().find(|protocol| protocol.name() == element.word()).ok_or_else(|| {
        S3Error::invalid_request(
            "Invalid protocol, protocol can be http or https. If not defined the protocol will be selected automatically.",
        )
    })
}

/// As on AWS, a path may follow the host. It is then a prefix of every redirect's path.
fn parse_host_name(element: &Element) -> S3Result<String> {
    let text = element.word().trim();
    let (host, path) = text.split_once('/').unwrap_or((text, ""));
    let is_path = path.len() <= ObjectKey::LENGTH_MAX && path.bytes().all(|byte| byte.is_ascii_graphic());
    if host.len() > HOST_LENGTH_MAX || parse_host(host).is_none() || !is_path {
        return Err(S3Error::invalid_argument(
            "HostName",
            text,
            "HostName must be a host such as example.com, without a protocol.",
        ));
    }
    Ok(text.to_owned())
}

/// Checks that a configuration is written as a document that parses to the same configuration.
#[cfg(any(test, feature = "fuzz"))]
pub(crate) fn assert_round_trips(website: &WebsiteRecord) {
    assert_eq!(parse_website(&document(website).finish()).ok().as_ref(), Some(website));
}

#[cfg(test)]
mod tests {
    use super::*;

    const INDEX: &str = "<IndexDocument><Suffix>index.html</Suffix></IndexDocument>";

    fn parse(inside: &str) -> S3Result<WebsiteRecord> {
        parse_website(format!("<WebsiteConfiguration>{inside}</WebsiteConfiguration>").as_bytes())
    }

    fn rules(rule: &str, count: usize) -> String {
        format!("{INDEX}<RoutingRules>{}</RoutingRules>", format!("<RoutingRule>{rule}</RoutingRule>").repeat(count))
    }

    fn redirect(inside: &str) -> String {
        rules(&format!("<Redirect>{inside}</Redirect>"), 1)
    }

    #[test]
    fn configurations_round_trip() {
        let full = "<Condition><KeyPrefixEquals>a&amp;b/</KeyPrefixEquals><HttpErrorCodeReturnedEquals>404</HttpErrorCodeReturnedEquals>\
            </Condition><Redirect><Protocol>https</Protocol><HostName>a.example:8443</HostName><ReplaceKeyPrefixWith/>\
            <HttpRedirectCode>307</HttpRedirectCode></Redirect>";
        for inside in [
            format!("{INDEX}<ErrorDocument><Key>errors/404.html</Key></ErrorDocument>"),
            rules(full, RULES_MAX),
            redirect("<ReplaceKeyWith>x</ReplaceKeyWith>"),
            "<RedirectAllRequestsTo><HostName>a.example/docs</HostName></RedirectAllRequestsTo>".to_owned(),
        ] {
            assert_round_trips(&parse(&inside).unwrap());
        }
    }

    #[test]
    fn invalid_configurations_are_rejected() {
        let to_host = "<Redirect><HostName>a.example</HostName></Redirect>";
        for (inside, expected) in [
            (String::new(), "InvalidArgument"),
            (INDEX.replace("index.html", ""), "InvalidArgument"),
            (INDEX.replace("index.html", "a/index.html"), "InvalidArgument"),
            (INDEX.repeat(2), "MalformedXML"),
            (format!("{INDEX}<ErrorDocument/>"), "MalformedXML"),
            (format!("{INDEX}<ErrorDocument><Key/></ErrorDocument>"), "InvalidArgument"),
            (format!("{INDEX}<RedirectAllRequestsTo><HostName>a</HostName></RedirectAllRequestsTo>"), "InvalidArgument"),
            ("<RedirectAllRequestsTo/>".to_owned(), "MalformedXML"),
            (rules(to_host, 0), "MalformedXML"),
            (rules(to_host, RULES_MAX + 1), "InvalidRequest"),
            (rules(&format!("<Condition/>{to_host}"), 1), "InvalidRequest"),
            (rules(&format!("<Condition><Prefix>a</Prefix></Condition>{to_host}"), 1), "MalformedXML"),
            (redirect(""), "MalformedXML"),
            (redirect("<Protocol>javascript</Protocol>"), "InvalidRequest"),
            (redirect("<HostName>https://a.example</HostName>"), "InvalidArgument"),
            (redirect("<HostName>a&#13;&#10;b: c</HostName>"), "InvalidArgument"),
            (redirect("<HttpRedirectCode>300</HttpRedirectCode>"), "InvalidRequest"),
            (redirect("<ReplaceKeyWith>a</ReplaceKeyWith><ReplaceKeyPrefixWith>b</ReplaceKeyPrefixWith>"), "InvalidRequest"),
        ] {
            assert_eq!(parse(&inside).unwrap_err().code().name, expected, "{inside}");
        }
    }
}
