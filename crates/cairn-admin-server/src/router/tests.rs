use cairn_admin_api::{Endpoint as _, Failure};
use http_body_util::BodyExt;
use serde_json::{Value, json};

use super::*;

/// The code of a valid request, since the store of these tests never opens.
const ACCEPTED: FailureCode = FailureCode::Unavailable;
const LOCAL: Caller = Caller::Local { uid: 0, pid: None };

fn request(method: &str, target: &str, body: &str) -> Request<Body> {
    Request::builder().method(method).uri(target).body(Body::from(body.to_owned())).unwrap()
}

async fn failure_of(response: Response) -> Failure {
    serde_json::from_slice(&response.into_body().collect().await.unwrap().to_bytes()).unwrap()
}

async fn send(method: &str, target: &str, body: &str) -> Failure {
    failure_of(respond(&Admin::unopened(), LOCAL, request(method, target, body)).await).await
}

/// The method and a concrete path of every documented operation.
fn operations() -> Vec<(String, String)> {
    let all: Vec<_> = API.1.operations().map(|(path, method, _)| (method.to_uppercase(), path.replace(['{', '}'], ""))).collect();
    assert!(all.len() >= 37, "{all:?}");
    all
}

#[test]
fn every_declared_endpoint_has_a_handler() {
    let mut declared: Vec<_> = endpoints::OPERATIONS.concat().iter().map(Operation::id).collect();
    let mut routed: Vec<_> = API.1.operations().filter_map(|(.., operation)| operation.operation_id.clone()).collect();
    declared.sort_unstable();
    routed.sort_unstable();
    assert_eq!(declared, routed);
}

#[test]
fn locks_are_taken_in_one_order_and_scans_leave_the_directory_unlocked() {
    for Operation { name, locks, .. } in endpoints::OPERATIONS.concat() {
        assert!(crate::locks::Locks::ALL.iter().filter(|lock| locks.contains(lock)).eq(locks), "{name}");
    }
    for urgent in [endpoints::SetKeyState::OPERATION, endpoints::RevokeKey::OPERATION, endpoints::DisableKmsKey::OPERATION] {
        assert!(urgent.locks.is_empty(), "{}", urgent.name);
    }
    for scan in [
        endpoints::AcceptLosses::OPERATION,
        endpoints::ReplaceZone::OPERATION,
        endpoints::ReplaceMissing::OPERATION,
        endpoints::GiveUpVolumes::OPERATION,
        endpoints::DrainServer::OPERATION,
        endpoints::RewindBucket::OPERATION,
        endpoints::ExpireNow::OPERATION,
        endpoints::PurgeKeptVersions::OPERATION,
        endpoints::RotateMasterKey::OPERATION,
    ] {
        assert!(!scan.locks.contains(&cairn_admin_api::Lock::Directory), "{}", scan.name);
    }
}

#[tokio::test]
async fn paths_and_queries_are_decoded_once() {
    let echo = async |_, endpoints::GetTenant(name)| Err(ApiError::not_found(name));
    let router = api_router(Routes::default().on(echo)).finish_api(&mut OpenApi::default());
    for (path, id) in [("/v1/tenants/a%2Fb%252e", "a/b%2e"), ("/v1/%74enants/%C3%A9+", "é+"), ("/v1/tenants/", "")] {
        let mut request = request("GET", &request::normalize_path(path).unwrap(), "");
        request.extensions_mut().insert(Admin::unopened());
        request.extensions_mut().insert(LOCAL);
        assert_eq!(failure_of(router.clone().call(request).await.unwrap()).await.message, id, "{path}");
    }
    for bad in ["/v1/%", "/v1/%4", "/v1/%zz", "/v1/%ff", "/v1/keys?tenant=%", "/other?a=%ff"] {
        assert_eq!(send("GET", bad, "").await.code, FailureCode::Invalid, "{bad}");
    }
    let query = request::parse_query("tenant=a%26b+c&limit=7&after").unwrap();
    assert_eq!(Value::from(query), json!({ "tenant": "a&b+c", "limit": "7", "after": "" }));
}

#[tokio::test]
async fn unknown_repeated_and_out_of_range_parameters_are_rejected() {
    for (method, path) in operations() {
        let failure = send(&method, &format!("{path}?dry-run=true"), "{}").await;
        assert!(failure.code == FailureCode::Invalid && failure.message.contains("dry-run"), "{method} {path}: {failure:?}");
    }
    assert_eq!(send("GET", "/v1/keys?tenant=a&account=b&limit=1000", "").await.code, ACCEPTED);
    assert!(send("GET", "/v1/accounts?tenant=a&account=b", "").await.message.contains("`account`"));
    assert!(send("GET", "/v1/keys?tenant=a&tenant=b", "").await.message.contains("twice"));
    for bad in ["limit=0", "limit=1001", "limit=-1", "limit=many", "limit="] {
        assert_eq!(send("GET", &format!("/v1/keys?{bad}"), "").await.code, FailureCode::Invalid, "{bad}");
    }
    let page: cairn_admin_api::Page = serde_json::from_str("{}").unwrap();
    assert_eq!(page.limit.0, cairn_admin_api::LIST_LIMIT_MAX);
}

#[tokio::test]
async fn requests_are_routed_by_path_and_method() {
    for (method, path, code) in [
        ("POST", "/v1/tenants", ACCEPTED),
        ("DELETE", "/v1/keys/A%2FB", ACCEPTED),
        ("POST", "/v1/zones", FailureCode::MethodNotAllowed),
        ("POST", "/v1/keys/a", FailureCode::MethodNotAllowed),
        ("POST", "/v1/keys/", FailureCode::MethodNotAllowed),
        ("DELETE", "/v1/keys", FailureCode::MethodNotAllowed),
        ("POST", "/v1/keys/a/b", FailureCode::UnknownPath),
        ("POST", "/v1/other", FailureCode::UnknownPath),
        ("POST", "/v1", FailureCode::UnknownPath),
        ("GET", "/v2/tenants", FailureCode::UnknownPath),
        ("OPTIONS", "*", FailureCode::UnknownPath),
    ] {
        assert_eq!(send(method, path, r#"{"name":"a"}"#).await.code, code, "{method} {path}");
    }
    assert_eq!(respond(&Admin::unopened(), LOCAL, request("HEAD", "/v1/openapi.json", "")).await.status(), 405);
}

// K2: a listener that forgot to authenticate would reach no handler.
#[tokio::test]
async fn no_handler_runs_without_a_caller() {
    for (method, path) in operations() {
        let mut request = request(&method, &path, "{}");
        request.extensions_mut().insert(Admin::unopened());
        let response = API.0.clone().call(request).await.unwrap();
        assert_eq!(failure_of(response).await.code, FailureCode::Unauthenticated, "{method} {path}");
    }
}

#[tokio::test]
async fn a_migration_cannot_be_started_over_the_network() {
    let credential = crate::caller::Credential::Token("operator".to_owned());
    let remote = Caller::Network { from: "127.0.0.1:1".parse().unwrap(), credential };
    for (caller, code) in [(remote, FailureCode::Forbidden), (LOCAL, ACCEPTED)] {
        let request = request("POST", "/v1/migration", r#"{"configuration":"/new.toml"}"#);
        assert_eq!(failure_of(respond(&Admin::unopened(), caller, request).await).await.code, code);
    }
}

#[tokio::test]
async fn neither_a_backup_nor_the_master_keys_can_be_requested_over_the_network() {
    let credential = crate::caller::Credential::Token("operator".to_owned());
    let remote = Caller::Network { from: "127.0.0.1:1".parse().unwrap(), credential };
    for (path, body) in [
        ("/v1/backup", r#"{"directory":"/backup"}"#),
        ("/v1/encryption/rewrap-master-keys", "{}"),
        ("/v1/encryption/export-master-keys", "{}"),
        ("/v1/encryption/record-export", r#"{"id":"0"}"#),
    ] {
        for (caller, code) in [(remote.clone(), FailureCode::Forbidden), (LOCAL, ACCEPTED)] {
            assert_eq!(failure_of(respond(&Admin::unopened(), caller, request("POST", path, body)).await).await.code, code);
        }
    }
}

#[tokio::test]
async fn unknown_body_fields_are_rejected() {
    let with = async |grant: &str| send("POST", "/v1/keys", &format!(r#"{{"grants":[{grant}]}}"#)).await.code;
    assert_eq!(with(r#"{"scope":"bucket","bucket":"b","access":"read"}"#).await, ACCEPTED);
    // Ignoring any of these would give the key more access than intended.
    assert_eq!(with(r#"{"scope":"bucket","bucket":"b","access":"write","prefix":"only/"}"#).await, FailureCode::Invalid);
    assert_eq!(with(r#"{"scope":"bucket","bucket":"b"}"#).await, FailureCode::Invalid);
    assert_eq!(with(r#"{"scope":"everything","access":"read"}"#).await, FailureCode::Invalid);
    assert_eq!(send("POST", "/v1/keys", r#"{"grants":[],"readonly":true}"#).await.code, FailureCode::Invalid);
}

/// K4. A new operation is closed to tenant administrators, or it takes their tenant and no other.
#[tokio::test]
async fn a_tenant_administrator_is_refused_on_the_store_and_on_other_tenants() {
    let credential = crate::caller::Credential::Token("ci@own".to_owned());
    let caller = Caller::Network { from: "127.0.0.1:1".parse().unwrap(), credential };
    let mut accepted = Vec::new();
    for (path, method, operation) in API.1.operations() {
        let target = format!("{}?tenant=other", path.replace(['{', '}'], ""));
        let request = request(&method.to_uppercase(), &target, r#"{"tenant":"other"}"#);
        if failure_of(respond(&Admin::unopened(), caller.clone(), request).await).await.code != FailureCode::Forbidden {
            accepted.extend(operation.operation_id.as_deref());
        }
    }
    accepted.sort_unstable();
    assert_eq!(accepted, ["getOpenapi"]);
}
