//! `AssumeRoleWithWebIdentity` against mock issuers on loopback.

use cairn_disk::Clock as _;
use cairn_s3::sts::{Issuer, IssuerConfig};
use cairn_store::api::{Author, ObjectStore as _};
use cairn_store::test_support::Unchecked as _;
use serde_json::{Value, json};

use super::world::{MockIssuer, ROLE, SUBJECT, Signer, TokenSigner, World, base64url, hmac_sha256, signing_input};

async fn trusting(issuer: &MockIssuer, config: IssuerConfig) -> World {
    let world = World::new(&[config]).await;
    world.role(&issuer.url, &[]).await;
    world
}

/// The error code for a fresh token that `signer` signs in the issuer's name, or an empty text.
async fn outcome(world: &World, issuer: &MockIssuer, signer: &TokenSigner) -> String {
    world.assume_with_token(ROLE, &signer.sign(&world.claims(&issuer.url))).await.code()
}

/// A4: a role is reached only with a token, and its sessions end with it.
#[tokio::test]
async fn a_token_opens_its_role_until_the_role_is_deleted() {
    let issuer = MockIssuer::start().await;
    let world = World::new(&[issuer.config()]).await;
    let stored = world.role(&issuer.url, &[]).await;
    assert!(world.store.access_key(&stored.id).await.unwrap().is_none(), "a role's own secret signs nothing");
    let token = format!("{}\r\n", issuer.signer.sign(&world.claims(&issuer.url)));
    let response = world.assume_with_token(ROLE, &token).await;
    let session = Signer::issued(&response);
    assert_eq!(response.element("SubjectFromWebIdentityToken").unwrap(), SUBJECT);
    assert_eq!(response.header("cache-control"), Some("no-store"));
    assert_eq!(world.read(&session).await, "");
    let identity = world.unsigned(&world.signed(&session, "sts", &[("Action", "GetCallerIdentity")])).await;
    assert_eq!(identity.element("Arn"), response.element("Arn"));
    assert!(identity.element("Arn").unwrap().ends_with(":assumed-role/web/session"));
    for other in ["arn:aws:iam::default:role/other", "arn:aws:iam::acme:role/web", "arn:aws:iam::defaul:role/tweb"] {
        assert_eq!(world.assume_with_token(other, &token).await.code(), "AccessDenied", "{other}");
    }
    assert_eq!(world.assume(&world.root, &[("RoleArn", ROLE)]).await.code(), "AccessDenied");

    world.store.revoke_access_key(Author::TEST, &stored.id).await.unwrap();
    assert_eq!(world.assume_with_token(ROLE, &token).await.code(), "AccessDenied");
    world.role(&issuer.url, &[]).await;
    assert_eq!(world.read(&session).await, "InvalidToken", "a new role of that name does not revive the session");
}

#[tokio::test]
async fn issuer_audience_subject_and_time_are_checked() {
    let issuer = MockIssuer::start().await;
    let second = MockIssuer::start().await;
    let untrusted = MockIssuer::start().await;
    let world = World::new(&[issuer.config(), second.config()]).await;
    world.role(&issuer.url, &[]).await;
    let now = world.wall.wall().as_secs();
    for (name, value, expected) in [
        ("aud", json!("cairn"), ""),
        ("aud", json!("kubernetes"), "InvalidIdentityToken"),
        ("aud", json!([]), "InvalidIdentityToken"),
        ("aud", Value::Null, "InvalidIdentityToken"),
        ("exp", json!(now - 59), ""),
        ("exp", json!(now - 60), "ExpiredTokenException"),
        ("exp", json!("never"), "InvalidIdentityToken"),
        ("exp", Value::Null, "InvalidIdentityToken"),
        ("nbf", json!(now + 60), ""),
        ("nbf", json!(now + 61), "InvalidIdentityToken"),
        ("sub", json!(format!("{SUBJECT}2")), "AccessDenied"),
        ("sub", Value::Null, "InvalidIdentityToken"),
        ("iss", json!(second.url), "InvalidIdentityToken"),
        ("iss", json!([issuer.url]), "InvalidIdentityToken"),
    ] {
        let mut claims = world.claims(&issuer.url);
        claims[name] = value;
        claims.as_object_mut().unwrap().retain(|_, value| !value.is_null());
        assert_eq!(world.assume_with_token(ROLE, &issuer.signer.sign(&claims)).await.code(), expected, "{claims}");
    }
    assert_eq!(outcome(&world, &second, &second.signer).await, "AccessDenied", "the role trusts only its own issuer");
    assert_eq!(outcome(&world, &untrusted, &untrusted.signer).await, "InvalidIdentityToken");
    assert_eq!(untrusted.request_count(), 0);
}

#[tokio::test]
async fn a_role_can_require_further_claims() {
    let issuer = MockIssuer::start().await;
    let world = World::new(&[issuer.config()]).await;
    world.role(&issuer.url, &[("/kubernetes.io/serviceaccount/uid", "1-2"), ("groups", "ci"), ("protected", "true")]).await;
    for (uid, groups, expected) in [
        (json!("1-2"), json!(["a", "ci"]), ""),
        (json!("3-4"), json!("ci"), "AccessDenied"),
        (json!("1-2"), Value::Null, "AccessDenied"),
    ] {
        let mut claims = world.claims(&issuer.url);
        claims["kubernetes.io"] = json!({"serviceaccount": {"uid": uid}});
        (claims["groups"], claims["protected"]) = (groups, json!(true));
        assert_eq!(world.assume_with_token(ROLE, &issuer.signer.sign(&claims)).await.code(), expected, "{claims}");
    }
}

#[tokio::test]
async fn only_a_signature_by_a_published_private_key_counts() {
    let issuer = MockIssuer::start().await;
    let untrusted = MockIssuer::start().await;
    let shared = json!({"kty": "oct", "kid": "shared", "k": base64url(b"a published secret")});
    issuer.publish(&[json!({"kty": "unknown"}), shared, issuer.signer.jwk()]);
    let world = trusting(&issuer, issuer.config()).await;
    let claims = world.claims(&issuer.url);
    let good = issuer.signer.sign_with_header(&json!({"alg": "ES256"}), &claims);
    assert_eq!(world.assume_with_token(ROLE, &good).await.status, 200);
    let symmetric = signing_input(&json!({"alg": "HS256", "kid": "shared"}), &claims);
    let own_key = json!({"alg": "ES256", "jwk": untrusted.signer.jwk(), "jku": format!("{}/keys", untrusted.url)});
    let mut longer = claims.clone();
    longer["exp"] = json!(u32::MAX);
    for token in [
        format!("{}.", signing_input(&json!({"alg": "none"}), &claims)),
        format!("{symmetric}.{}", base64url(&hmac_sha256(b"a published secret", &symmetric))),
        issuer.signer.sign_with_header(&json!({"alg": "RS256", "kid": "first"}), &claims),
        issuer.signer.sign_with_header(&json!({"alg": "ES256", "crit": ["b64"]}), &claims),
        untrusted.signer.sign(&claims),
        untrusted.signer.sign_with_header(&own_key, &claims),
        format!("{}.{}", signing_input(&json!({"alg": "ES256"}), &longer), good.rsplit('.').next().unwrap()),
        "not a token".to_owned(),
    ] {
        let response = world.assume_with_token(ROLE, &token).await;
        assert_eq!((response.status, response.code().as_str()), (400, "InvalidIdentityToken"), "{token}");
        assert!(!response.text().contains(&token));
    }
    assert_eq!(untrusted.request_count(), 0);
}

#[tokio::test]
async fn keys_are_cached_and_refreshed_at_a_limited_rate() {
    let issuer = MockIssuer::start().await;
    let next = TokenSigner::new("next");
    let world = trusting(&issuer, issuer.config()).await;
    let at_once = futures::future::join_all((0..5).map(|_| outcome(&world, &issuer, &issuer.signer))).await;
    assert_eq!((at_once, issuer.request_count()), (vec![String::new(); 5], 2));

    issuer.publish(&[issuer.signer.jwk(), next.jwk()]);
    assert_eq!((outcome(&world, &issuer, &next).await.as_str(), issuer.request_count()), ("InvalidIdentityToken", 2));
    world.wall.advance(10);
    assert_eq!((outcome(&world, &issuer, &next).await.as_str(), issuer.request_count()), ("", 4));

    issuer.publish(&[next.jwk()]);
    world.wall.advance(300);
    assert_eq!(outcome(&world, &issuer, &issuer.signer).await, "InvalidIdentityToken", "a withdrawn key");

    issuer.serve("/keys", "503 Service Unavailable", &Value::Null);
    world.wall.advance(3599);
    assert_eq!(outcome(&world, &issuer, &next).await, "", "the last keys bridge an outage");
    world.wall.advance(1);
    assert_eq!(outcome(&world, &issuer, &next).await, "IDPCommunicationError");
}

/// The fetch succeeds in the end, so the other requests did not wait for its timeout.
#[tokio::test]
async fn only_one_request_waits_for_an_issuer_that_hangs() {
    let issuer = MockIssuer::start().await;
    let next = TokenSigner::new("next");
    let world = trusting(&issuer, issuer.config()).await;
    assert_eq!(outcome(&world, &issuer, &issuer.signer).await, "");
    issuer.publish(&[issuer.signer.jwk(), next.jwk()]);
    world.wall.advance(300);
    let stall = issuer.stall.lock().await;
    let others = async {
        while issuer.request_count() == 2 {
            tokio::task::yield_now().await;
        }
        assert_eq!(outcome(&world, &issuer, &issuer.signer).await, "", "a cached key");
        assert_eq!(outcome(&world, &issuer, &next).await, "IDPCommunicationError", "a key that the fetch may return");
        drop(stall);
    };
    assert_eq!(tokio::join!(outcome(&world, &issuer, &next), others).0, "");
    assert_eq!(issuer.request_count(), 4);
}

#[tokio::test]
async fn keys_come_only_from_the_configured_server() {
    let issuer = MockIssuer::start().await;
    let elsewhere = MockIssuer::start().await;
    let world = trusting(&issuer, issuer.config()).await;
    let refused = async |why: &str| {
        world.wall.advance(10);
        assert_eq!(outcome(&world, &issuer, &issuer.signer).await, "IDPCommunicationError", "{why}");
    };
    let discover = |name: &str, server: &str| {
        issuer.serve(MockIssuer::DISCOVERY, "200 OK", &json!({"issuer": name, "jwks_uri": format!("{server}/keys")}));
    };
    elsewhere.publish(&[issuer.signer.jwk()]);
    discover(&issuer.url, &elsewhere.url);
    refused("another origin").await;
    discover(&elsewhere.url, &issuer.url);
    refused("another issuer").await;
    discover(&issuer.url, &issuer.url);
    issuer.serve("/keys", &format!("302 Found\r\nlocation: {}/keys", elsewhere.url), &Value::Null);
    refused("a redirect").await;
    issuer.serve("/keys", "200 OK", &json!({"keys": [issuer.signer.jwk()], "padding": "a".repeat(256 << 10)}));
    refused("too large").await;
    assert_eq!(elsewhere.request_count(), 0);
}

#[tokio::test]
async fn an_explicit_url_gets_the_current_bearer_token() {
    let issuer = MockIssuer::start().await;
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("token");
    std::fs::write(&file, "first\n").unwrap();
    let config =
        IssuerConfig { jwks_url: Some(format!("{}/keys", issuer.url)), token_file: Some(file.clone()), ..issuer.config() };
    let world = trusting(&issuer, config).await;
    std::fs::write(&file, "\u{feff}rotated\r\n").unwrap();
    assert_eq!(outcome(&world, &issuer, &issuer.signer).await, "");
    let [request] = issuer.requests.lock().clone().try_into().unwrap();
    assert!(request.starts_with("GET /keys ") && request.contains("authorization: Bearer rotated\r\n"), "{request}");
}

#[test]
fn settings_that_cannot_work_are_rejected() {
    let directory = tempfile::tempdir().unwrap();
    let of = |issuer: &str| IssuerConfig { issuer: issuer.to_owned(), audience: "cairn".to_owned(), ..IssuerConfig::default() };
    let missing = Some(directory.path().join("missing"));
    let url = Some("https://issuer.test/keys".to_owned());
    for (config, expected) in [
        (of("http://issuer.test"), "must start with https://"),
        (of("https://user:hunter2@issuer.test"), "user name or password"),
        (IssuerConfig { audience: String::new(), ..of("https://issuer.test") }, "must not be empty"),
        (IssuerConfig { ca_file: missing.clone(), ..of("https://issuer.test") }, "missing"),
        (IssuerConfig { jwks_file: missing.clone(), ..of("a") }, "missing"),
        (IssuerConfig { jwks_file: missing, jwks_url: url, ..of("a") }, "not both"),
    ] {
        let error = Issuer::new(&config).unwrap_err();
        assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
    }
}
