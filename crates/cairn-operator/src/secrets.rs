//! The contents and ownership of a Bucket's primary Secrets. No I/O.

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::{Resource, ResourceExt};
use serde::Serialize;
use sha2::{Digest, Sha256};

use crate::bucket::{ApiGroup, Bucket};
use crate::gateway::Credentials;

/// The label on every Secret that the operator writes.
pub const MANAGED_BY: (&str, &str) = ("app.kubernetes.io/managed-by", "cairn-operator");
/// The label that names a Secret's Bucket.
pub const BUCKET_LABEL: &str = "apps.cozystack.io/bucket";

/// The annotation with a digest of the key. It distinguishes an edited key from one that a gateway does not know yet.
const DIGEST: &str = "apps.cozystack.io/credentials-digest";

/// The conventional Secret key for a CA certificate.
const CA_KEY: &str = "ca.crt";

/// The annotation on a [`Bucket`] that requests a key rotation whenever its value changes.
pub const ROTATE: &str = "apps.cozystack.io/rotate-credentials";
/// The annotation on a Secret that records the value of [`ROTATE`] for which its key was issued.
const ROTATED: &str = "apps.cozystack.io/rotated-credentials";

/// Whether a rotation was requested after the Secret's key was issued.
#[must_use]
pub fn needs_rotation(bucket: &Bucket, found: &Secret) -> bool {
    bucket.annotations().get(ROTATE).is_some_and(|requested| found.annotations().get(ROTATED) != Some(requested))
}

/// The S3 endpoint that clients use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// `http` or `https`.
    pub protocol: &'static str,
    /// A host name or an IP address. An IPv6 address is in brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
    /// The region that clients sign requests for.
    pub region: String,
    /// The certificate (PEM) of the private CA, if there is one.
    pub ca_bundle: Option<String>,
}

impl Endpoint {
    /// Parses a URL such as `https://s3.example:9000`.
    ///
    /// # Errors
    /// Returns a message for the administrator if the URL is invalid or the CA bundle contains a private key.
    pub fn parse(url: &str, region: &str, ca_bundle: Option<String>) -> Result<Self, String> {
        let wrong = |cause: &str| format!("invalid S3 endpoint {url:?}: {cause}. Expected https://HOST or https://HOST:PORT.");
        let (protocol, rest) = match url.split_once("://") {
            Some(("https", rest)) => ("https", rest),
            Some(("http", rest)) => ("http", rest),
            _ => return Err(wrong("the scheme must be https or http")),
        };
        let authority = rest.strip_suffix('/').unwrap_or(rest);
        // Colons inside brackets belong to an IPv6 address.
        let (host, port) = match authority.rsplit_once(':').filter(|(_, port)| !port.ends_with(']')) {
            Some((host, port)) => (host, port.parse().map_err(|_| wrong("the port must be a number from 0 to 65535"))?),
            None => (authority, if protocol == "https" { 443 } else { 80 }),
        };
        let is_host = match host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
            None => !host.is_empty() && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte)),
        };
        if !is_host {
            return Err(wrong("the host is missing or invalid"));
        }
        if ca_bundle.as_ref().is_some_and(|text| text.contains("PRIVATE KEY")) {
            return Err(
                "the S3 CA file contains a private key, which would be copied into every bucket's Secret. Include only certificates."
                    .to_owned(),
            );
        }
        Ok(Self { protocol, host: host.to_owned(), port, region: region.to_owned(), ca_bundle })
    }

    /// Returns the URL's authority: the host, and the port unless it is the default.
    #[must_use]
    pub fn authority(&self) -> String {
        match (self.protocol, self.port) {
            ("https", 443) | ("http", 80) => self.host.clone(),
            _ => format!("{}:{}", self.host, self.port),
        }
    }

    /// Returns the endpoint as a URL.
    #[must_use]
    pub fn url(&self) -> String {
        format!("{}://{}", self.protocol, self.authority())
    }
}

/// The JSON document under the Secret key `bucketInfo`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct BucketInfo<'a> {
    endpoint: String,
    protocol: &'a str,
    port: u16,
    bucket_name: &'a str,
    region: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    ca_bundle: Option<&'a str>,
}

/// Builds the Secret with the key of a user, or of the default user.
#[must_use]
pub fn credentials(
    bucket: &Bucket,
    group: &ApiGroup,
    user: Option<&str>,
    endpoint: &Endpoint,
    credentials: &Credentials,
) -> Secret {
    let name = bucket.name_any();
    let info = BucketInfo {
        endpoint: endpoint.url(),
        protocol: endpoint.protocol,
        port: endpoint.port,
        bucket_name: &name,
        region: &endpoint.region,
        ca_bundle: endpoint.ca_bundle.as_deref(),
    };
    let Credentials { access_key_id, secret_access_key } = credentials;
    let mut data = cozystack_fields(bucket, endpoint, credentials);
    data.extend([
        ("accessKeyID", access_key_id.clone()),
        ("accessSecretKey", secret_access_key.clone()),
        ("bucketInfo", serde_json::to_string(&info).unwrap_or_default()),
    ]);
    let mut secret = secret(bucket, group, credentials_name(&name, user), data);
    if let Some(ca_bundle) = &endpoint.ca_bundle {
        secret.data.get_or_insert_default().insert(CA_KEY.to_owned(), ByteString(ca_bundle.clone().into_bytes()));
    }
    secret.annotations_mut().insert(DIGEST.to_owned(), digest(credentials));
    if let Some(requested) = bucket.annotations().get(ROTATE) {
        secret.annotations_mut().insert(ROTATED.to_owned(), requested.clone());
    }
    secret
}

/// The fields that Cozystack's consumers read from a credentials Secret.
pub(crate) fn cozystack_fields(bucket: &Bucket, endpoint: &Endpoint, credentials: &Credentials) -> Vec<(&'static str, String)> {
    vec![
        ("accessKey", credentials.access_key_id.clone()),
        ("secretKey", credentials.secret_access_key.clone()),
        ("endpoint", endpoint.authority()),
        ("bucketName", bucket.name_any()),
    ]
}

/// The secret access key has 238 random bits, so its digest reveals nothing.
fn digest(credentials: &Credentials) -> String {
    hex::encode(Sha256::digest(format!("{}\n{}", credentials.access_key_id, credentials.secret_access_key)))
}

/// Returns the name of the Secret that [`credentials`] builds.
#[must_use]
pub fn credentials_name(bucket: &str, user: Option<&str>) -> String {
    match user {
        Some(user) => format!("{bucket}-{user}-credentials"),
        None => format!("{bucket}-credentials"),
    }
}

/// Builds the Secret with a `BucketInfo` in the format of the Container Object Storage Interface (COSI).
#[must_use]
pub fn cosi(bucket: &Bucket, group: &ApiGroup, endpoint: &Endpoint, credentials: &Credentials) -> Secret {
    let name = bucket.name_any();
    let info = serde_json::json!({
        "metadata": { "name": name },
        "spec": {
            "bucketName": name,
            "authenticationType": "KEY",
            "secretS3": {
                "endpoint": endpoint.url(),
                "region": endpoint.region,
                "accessKeyID": credentials.access_key_id,
                "accessSecretKey": credentials.secret_access_key,
            },
            "protocols": ["s3"],
        },
    });
    secret(bucket, group, cosi_name(&name), vec![("BucketInfo", info.to_string())])
}

/// Returns the name of the default user's COSI Secret.
#[must_use]
pub fn cosi_name(bucket: &str) -> String {
    format!("bucket-{bucket}")
}

/// Whether the Bucket needs a Secret of this name to become ready.
pub(crate) fn is_primary_name(bucket: &Bucket, name: &str) -> bool {
    let bucket_name = bucket.name_any();
    let is_of_default_user = name == cosi_name(&bucket_name) || name == credentials_name(&bucket_name, None);
    is_of_default_user && bucket.spec.has_default_user()
        || bucket.spec.users.keys().any(|user| name == credentials_name(&bucket_name, Some(user)))
}

/// Builds a Secret that the Bucket owns.
pub(crate) fn secret(bucket: &Bucket, group: &ApiGroup, name: String, data: Vec<(&str, String)>) -> Secret {
    let labels = [(MANAGED_BY.0, MANAGED_BY.1.to_owned()), (BUCKET_LABEL, bucket.name_any())];
    Secret {
        metadata: ObjectMeta {
            name: Some(name),
            namespace: bucket.namespace(),
            labels: Some(labels.map(|(name, value)| (name.to_owned(), value)).into()),
            owner_references: Some(bucket.controller_owner_ref(group).into_iter().collect()),
            ..ObjectMeta::default()
        },
        type_: Some("Opaque".to_owned()),
        data: Some(data.into_iter().map(|(name, value)| (name.to_owned(), ByteString(value.into_bytes()))).collect()),
        ..Secret::default()
    }
}

/// The owner of an existing Secret, relative to a Bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ownership {
    /// The Bucket owns it.
    Ours,
    /// An earlier Bucket of the same name left it behind, or it was restored from a backup. Its key is not for this bucket.
    Predecessor,
    /// Something else owns it.
    Foreign,
}

/// Determines who owns a Secret.
#[must_use]
pub fn ownership(secret: &Secret, bucket: &Bucket, group: &ApiGroup) -> Ownership {
    let owners = secret.owner_references();
    let uid = bucket.uid();
    let name = bucket.name_any();
    let is_bucket = |owner: &&OwnerReference| {
        owner.kind == Bucket::kind(group) && owner.api_version.split('/').next() == Some(group.as_str())
    };
    let mut buckets = owners.iter().filter(is_bucket);
    let has = |label: &str, value: &str| secret.labels().get(label).is_some_and(|found| found == value);
    // Velero and similar tools strip owner references when they restore.
    let is_restored = owners.is_empty() && has(MANAGED_BY.0, MANAGED_BY.1) && has(BUCKET_LABEL, &name);
    if owners.iter().any(|owner| Some(&owner.uid) == uid.as_ref()) {
        Ownership::Ours
    } else if is_restored || buckets.any(|owner| owner.name == name) {
        // Two resources with the same name never exist at the same time.
        Ownership::Predecessor
    } else {
        Ownership::Foreign
    }
}

/// Returns the key in a Secret, unless it is missing or was edited.
#[must_use]
pub fn held(secret: &Secret) -> Option<Credentials> {
    let text = |name: &str| {
        let value = secret.data.as_ref()?.get(name)?;
        String::from_utf8(value.0.clone()).ok().filter(|text| !text.is_empty())
    };
    let held = Credentials { access_key_id: text("accessKeyID")?, secret_access_key: text("accessSecretKey")? };
    (secret.annotations().get(DIGEST) == Some(&digest(&held))).then_some(held)
}

/// Whether a Secret contains all the wanted data. Entries that others added are ignored.
#[must_use]
pub fn contains_data(found: &Secret, wanted: &Secret) -> bool {
    let mut all = wanted.data.iter().flatten();
    all.all(|(name, value)| found.data.as_ref().and_then(|data| data.get(name)) == Some(value))
}

/// Whether the Secret must be deleted and recreated: it is immutable and wrong, or it has an obsolete CA certificate, which an
/// apply would not remove.
#[must_use]
pub fn needs_replacement(found: &Secret, wanted: &Secret) -> bool {
    found.immutable == Some(true) && !contains_data(found, wanted) || has_obsolete_ca(found, wanted)
}

fn has_obsolete_ca(found: &Secret, wanted: &Secret) -> bool {
    let has = |secret: &Secret| secret.data.as_ref().is_some_and(|data| data.contains_key(CA_KEY));
    has(found) && !has(wanted)
}

/// Whether a Secret has the wanted data and labels, and no obsolete CA certificate.
#[must_use]
pub fn is_current(found: &Secret, wanted: &Secret) -> bool {
    let mut labels = wanted.labels().iter();
    !has_obsolete_ca(found, wanted)
        && contains_data(found, wanted)
        && labels.all(|(name, value)| found.labels().get(name) == Some(value))
}

#[cfg(test)]
mod tests {
    use crate::bucket::BucketSpec;

    use super::*;

    fn bucket(name: &str, uid: &str) -> Bucket {
        let metadata = ObjectMeta {
            name: Some(name.to_owned()),
            namespace: Some("shop".to_owned()),
            uid: Some(uid.to_owned()),
            ..ObjectMeta::default()
        };
        Bucket::new(metadata, BucketSpec::default())
    }

    fn group() -> ApiGroup {
        ApiGroup::default()
    }

    fn key() -> Credentials {
        Credentials { access_key_id: "ID".to_owned(), secret_access_key: "SECRET".to_owned() }
    }

    fn text(secret: &Secret, name: &str) -> String {
        String::from_utf8(secret.data.as_ref().unwrap()[name].0.clone()).unwrap()
    }

    #[test]
    fn endpoints_parse_and_format() {
        let read = |url: &str| Endpoint::parse(url, "us-east-1", None);
        for (url, authority, port) in [
            ("https://s3.example", "s3.example", 443),
            ("https://s3.example:443/", "s3.example", 443),
            ("http://10.0.0.1:9000", "10.0.0.1:9000", 9000),
            ("http://[::1]", "[::1]", 80),
            ("http://[::1]:81", "[::1]:81", 81),
        ] {
            let endpoint = read(url).unwrap();
            assert_eq!((endpoint.authority().as_str(), endpoint.port), (authority, port), "{url}");
        }
        assert_eq!(read("https://s3.example:443").unwrap().url(), "https://s3.example");
        for wrong in [
            "s3.example",
            "ftp://s3.example",
            "https://",
            "https://s3.example:x",
            "https://a@b",
            "https://s3.example/path",
            "http://::1",
            "https://a:1:443",
            "https://[",
        ] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn ca_bundle_with_a_private_key_is_refused() {
        let both = ["CERTIFICATE", "EC PRIVATE KEY"].map(|kind| format!("-----BEGIN {kind}-----\n")).concat();
        assert!(Endpoint::parse("https://s3.example", "north", Some(both)).unwrap_err().contains("private key"));
    }

    #[test]
    fn secrets_have_the_documented_keys() {
        let all = |secret: &Secret| -> Vec<(String, String)> {
            let data = secret.data.clone().unwrap().into_iter();
            data.map(|(name, value)| (name, String::from_utf8(value.0).unwrap())).collect()
        };
        let pairs = |pairs: &[(&str, &str)]| -> Vec<(String, String)> {
            pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
        };
        let endpoint = Endpoint::parse("https://s3.example", "us-east-1", None).unwrap();
        let secret = credentials(&bucket("my-data", "1"), &group(), None, &endpoint, &key());
        assert_eq!(secret.name_any(), "my-data-credentials");
        let wanted = pairs(&[
            ("accessKey", "ID"),
            ("accessKeyID", "ID"),
            ("accessSecretKey", "SECRET"),
            (
                "bucketInfo",
                r#"{"endpoint":"https://s3.example","protocol":"https","port":443,"bucketName":"my-data","region":"us-east-1"}"#,
            ),
            ("bucketName", "my-data"),
            ("endpoint", "s3.example"),
            ("secretKey", "SECRET"),
        ]);
        assert_eq!(all(&secret), wanted);
        assert_eq!(held(&secret), Some(key()));
        let reader = credentials(&bucket("my-data", "1"), &group(), Some("reader"), &endpoint, &key());
        assert_eq!((reader.name_any().as_str(), all(&reader)), ("my-data-reader-credentials", wanted));
        let cosi_secret = cosi(&bucket("my-data", "1"), &group(), &endpoint, &key());
        assert_eq!((cosi_secret.name_any().as_str(), all(&cosi_secret).len()), ("bucket-my-data", 1));
        let info: serde_json::Value = serde_json::from_str(&text(&cosi_secret, "BucketInfo")).unwrap();
        let wanted = serde_json::json!({
            "metadata": { "name": "my-data" },
            "spec": {
                "bucketName": "my-data",
                "authenticationType": "KEY",
                "secretS3": { "endpoint": "https://s3.example", "region": "us-east-1", "accessKeyID": "ID", "accessSecretKey": "SECRET" },
                "protocols": ["s3"],
            },
        });
        assert_eq!(info, wanted);
    }

    #[test]
    fn private_ca_is_in_bucket_info_and_ca_crt() {
        let endpoint = Endpoint::parse("https://s3.example:9000", "north", Some("PEM\n".to_owned())).unwrap();
        let secret = credentials(&bucket("my-data", "1"), &group(), None, &endpoint, &key());
        let info: serde_json::Value = serde_json::from_str(&text(&secret, "bucketInfo")).unwrap();
        let wanted = serde_json::json!({
            "endpoint": "https://s3.example:9000", "protocol": "https", "port": 9000, "bucketName": "my-data", "region": "north", "caBundle": "PEM\n",
        });
        assert_eq!(
            (info, text(&secret, "ca.crt").as_str(), text(&secret, "endpoint").as_str()),
            (wanted, "PEM\n", "s3.example:9000")
        );
    }

    #[test]
    fn obsolete_ca_is_removed() {
        let of = |ca_bundle: Option<&str>| {
            let endpoint = Endpoint::parse("https://s3.example", "us-east-1", ca_bundle.map(str::to_owned)).unwrap();
            credentials(&bucket("my-data", "1"), &group(), None, &endpoint, &key())
        };
        let before = of(Some("PEM"));
        let now = of(None);
        assert!(!is_current(&before, &now) && needs_replacement(&before, &now));
        assert!(!needs_replacement(&now, &before) && !needs_replacement(&now, &now) && is_current(&now, &now));
    }

    #[test]
    fn ownership_follows_owner_references_and_labels() {
        let endpoint = Endpoint::parse("https://s3.example", "us-east-1", None).unwrap();
        let secret = credentials(&bucket("my-data", "1"), &group(), None, &endpoint, &key());
        assert_eq!(ownership(&secret, &bucket("my-data", "1"), &group()), Ownership::Ours);
        assert_eq!(ownership(&secret, &bucket("my-data", "2"), &group()), Ownership::Predecessor);
        // The user `data` of the Bucket `my` has the same Secret name as the Bucket `my-data`.
        let of_user = credentials(&bucket("my", "3"), &group(), Some("data"), &endpoint, &key());
        assert_eq!(of_user.name_any(), secret.name_any());
        assert_eq!(ownership(&of_user, &bucket("my-data", "1"), &group()), Ownership::Foreign);
        assert_eq!(ownership(&Secret::default(), &bucket("my-data", "1"), &group()), Ownership::Foreign);
        let restored = |mut secret: Secret| {
            secret.metadata.owner_references = None;
            secret
        };
        assert_eq!(ownership(&restored(secret.clone()), &bucket("my-data", "2"), &group()), Ownership::Predecessor);
        assert_eq!(ownership(&restored(of_user), &bucket("my-data", "2"), &group()), Ownership::Foreign);
        // A resource of the same name in another API group.
        let other = "storage.example.com".parse().unwrap();
        assert_eq!(ownership(&secret, &bucket("my-data", "2"), &other), Ownership::Foreign);
    }

    #[test]
    fn added_entries_are_ignored_and_edits_are_detected() {
        let endpoint = Endpoint::parse("https://s3.example", "us-east-1", None).unwrap();
        let wanted = credentials(&bucket("my-data", "1"), &group(), None, &endpoint, &key());
        let mut found = wanted.clone();
        found.data.as_mut().unwrap().insert("note".to_owned(), ByteString(b"mine".to_vec()));
        assert!(is_current(&found, &wanted));
        found.data.as_mut().unwrap().insert("endpoint".to_owned(), ByteString(b"elsewhere".to_vec()));
        assert!(!is_current(&found, &wanted) && held(&found) == Some(key()));
        found.data.as_mut().unwrap().insert("accessSecretKey".to_owned(), ByteString(b"another".to_vec()));
        assert_eq!(held(&found), None, "that is not the gateway's key");
        assert!(!is_current(&Secret::default(), &wanted));
    }
}
