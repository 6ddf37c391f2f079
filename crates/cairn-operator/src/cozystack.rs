//! Cozystack's per-user Secrets, `bucket-NAME-USER` and `bucket-NAME-USER-credentials`. No I/O.
//!
//! They are copies: the key belongs to the user's primary Secret ([`crate::secrets`]). Their names are ambiguous, because
//! bucket and user names can both contain hyphens. These rules keep one user's key out of another user's Secret:
//!
//! - A copy is not created if another user or Bucket in the namespace has a claim to its name.
//! - An existing copy keeps its name against other copies, but gives it up to a primary Secret.
//! - A copy never changes users. It is deleted instead.

use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;

use crate::bucket::{ApiGroup, Bucket};
use crate::gateway::Credentials;
use crate::secrets::{self, BUCKET_LABEL, Endpoint, MANAGED_BY};

/// The label that makes Cozystack show a Secret to the tenant.
const USER_SECRET_LABEL: &str = "apps.cozystack.io/user-secret";
/// The annotation that names the user whose key a copy holds.
const USER_ANNOTATION: &str = "apps.cozystack.io/user";

fn names(bucket: &str, user: &str) -> [String; 2] {
    [format!("bucket-{bucket}-{user}"), format!("bucket-{bucket}-{user}-credentials")]
}

/// Builds the two copies of a user's key.
#[must_use]
pub fn copies(bucket: &Bucket, group: &ApiGroup, user: &str, endpoint: &Endpoint, credentials: &Credentials) -> [Secret; 2] {
    let [info_name, plain_name] = names(&bucket.name_any(), user);
    let mut info = secrets::cosi(bucket, group, endpoint, credentials);
    info.metadata.name = Some(info_name);
    let mut plain = secrets::secret(bucket, group, plain_name, secrets::cozystack_fields(bucket, endpoint, credentials));
    plain.labels_mut().insert(USER_SECRET_LABEL.to_owned(), "true".to_owned());
    [info, plain].map(|mut copy| {
        copy.annotations_mut().insert(USER_ANNOTATION.to_owned(), user.to_owned());
        copy
    })
}

/// Returns the user whose key this Secret holds, if it is a copy that the operator wrote for any Bucket.
#[must_use]
pub fn user_of_copy(secret: &Secret) -> Option<&str> {
    let bucket = secret.labels().get(BUCKET_LABEL)?;
    let user = secret.annotations().get(USER_ANNOTATION)?;
    let is_managed = secret.labels().get(MANAGED_BY.0).is_some_and(|manager| manager == MANAGED_BY.1);
    (is_managed && names(bucket, user).contains(&secret.name_any())).then_some(user)
}

/// Describes another claim to the name of a copy, if there is one. `neighbors` are the Buckets of the same namespace.
pub fn rival<'a>(name: &str, bucket: &'a Bucket, user: &str, neighbors: impl Iterator<Item = &'a Bucket>) -> Option<String> {
    // The cached neighbors may include an outdated version of this Bucket.
    let others = neighbors.filter(|other| other.metadata.name != bucket.metadata.name);
    std::iter::once(bucket).chain(others).find_map(|claimant| {
        let claimant_name = claimant.name_any();
        let is_self = claimant.metadata.name == bucket.metadata.name;
        let mut users = claimant.spec.users.keys().filter(|other| !is_self || *other != user);
        let claims_copy = users.any(|other| names(&claimant_name, other).iter().any(|claimed| claimed == name));
        let is_claimed = claims_copy || secrets::is_primary_name(claimant, name);
        is_claimed
            .then(|| format!("the Secret name {name} is ambiguous: the Bucket {claimant_name} also needs it for another key"))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn bucket(name: &str, users: &[&str]) -> Bucket {
        let users: serde_json::Map<_, _> = users.iter().map(|user| ((*user).to_owned(), json!({}))).collect();
        serde_json::from_value(json!({ "metadata": { "name": name, "uid": name }, "spec": { "users": users } })).unwrap()
    }

    #[test]
    fn copies_have_cozystack_names_keys_and_label() {
        let endpoint = Endpoint::parse("https://s3.example", "us-east-1", Some("PEM".to_owned())).unwrap();
        let key = Credentials { access_key_id: "ID".to_owned(), secret_access_key: "SECRET".to_owned() };
        let photos = bucket("photos", &["web"]);
        let group = ApiGroup::default();
        let [info, plain] = copies(&photos, &group, "web", &endpoint, &key);
        let data = |secret: &Secret| -> Value {
            secret.data.iter().flatten().map(|(name, value)| (name.clone(), String::from_utf8_lossy(&value.0))).collect()
        };
        assert_eq!([info.name_any(), plain.name_any()], ["bucket-photos-web", "bucket-photos-web-credentials"]);
        assert_eq!(
            data(&plain),
            json!({ "accessKey": "ID", "secretKey": "SECRET", "endpoint": "s3.example", "bucketName": "photos" })
        );
        assert_eq!(plain.labels()["apps.cozystack.io/user-secret"], "true");
        assert!(!info.labels().contains_key(USER_SECRET_LABEL));
        let parsed: Value = serde_json::from_str(data(&info)["BucketInfo"].as_str().unwrap()).unwrap();
        assert_eq!(parsed["spec"]["secretS3"]["accessSecretKey"], "SECRET");
        assert_eq!((user_of_copy(&info), user_of_copy(&plain)), (Some("web"), Some("web")));
        let mut primary = secrets::credentials(&photos, &group, Some("web"), &endpoint, &key);
        primary.annotations_mut().insert(USER_ANNOTATION.to_owned(), "web".to_owned());
        assert_eq!(user_of_copy(&primary), None, "an annotation alone does not make a copy");
    }

    #[test]
    fn ambiguous_names_have_a_rival() {
        let boxed = |name: &str, users: &[&str]| Box::new(bucket(name, users));
        for (name, own, neighbor, expected) in [
            ("bucket-the-a", boxed("the", &["a", "b"]), bucket("other", &["a"]), None),
            ("bucket-the-a-credentials", boxed("the", &["a"]), bucket("the", &["a-credentials"]), None),
            ("bucket-the-a", boxed("the", &["a"]), bucket("the-a", &[]), Some("the-a")),
            ("bucket-the-a-credentials", boxed("the", &["a"]), bucket("bucket-the-a", &[]), Some("bucket-the-a")),
            ("bucket-the-a-credentials", boxed("the", &["a"]), bucket("bucket-the", &["a"]), Some("bucket-the")),
            ("bucket-the-x-a", boxed("the-x", &["a"]), bucket("the", &["x-a"]), Some("the")),
            ("bucket-the-a-credentials", boxed("the", &["a", "a-credentials"]), bucket("other", &[]), Some("the")),
            ("bucket-bucket-a-credentials", boxed("bucket", &["a", "bucket-a"]), bucket("other", &[]), Some("bucket")),
        ] {
            match (rival(name, &own, "a", [&neighbor].into_iter()), expected) {
                (None, None) => {}
                (Some(message), Some(rival)) if message.contains(&format!("Bucket {rival} ")) => {}
                other => panic!("{name}: {other:?}"),
            }
        }
    }
}
