use super::*;
use crate::postgres::settings::{Endpoint, ServerInstance};

const PREFIX: &str = "/service/cairn/";

/// A response in the format recorded from etcd 3.4.
fn response(leader: Option<&str>, settings: &str, members: &[(&str, &str)]) -> Value {
    let leader: Vec<Value> = leader
        .map(
            |name| json!({ "key": encode("/service/cairn/leader"), "value": encode(name), "lease": "7587", "mod_revision": "8" }),
        )
        .into_iter()
        .collect();
    let members: Vec<Value> = members
        .iter()
        .map(|(name, data)| json!({ "key": encode(format!("{PREFIX}members/{name}")), "value": encode(data), "lease": "7587", "mod_revision": "9" }))
        .collect();
    json!({
        "header": { "cluster_id": "1", "member_id": "2", "revision": "30", "raft_term": "4" },
        "succeeded": true,
        "responses": [
            { "response_range": { "kvs": leader, "count": "1" } },
            { "response_range": { "kvs": [{ "key": encode("/service/cairn/config"), "value": encode(settings), "mod_revision": "2" }], "count": "1" } },
            { "response_range": { "kvs": members, "count": "2" } },
        ]
    })
}

const ONE: (&str, &str) =
    ("one", r#"{"conn_url":"postgres://10.0.0.1:5432/postgres","state":"running","role":"primary","timeline":3}"#);
const OTHER: (&str, &str) = ("other", r#"{"conn_url":"postgres://10.0.0.2:5432/postgres","state":"running","role":"replica"}"#);

#[test]
fn reads_the_holder_of_the_leader_lock() {
    let state = read(&response(Some("other"), r#"{"ttl":30}"#, &[ONE, OTHER]), PREFIX).expect("a leader");
    let connection = "postgres://10.0.0.2:5432/postgres".to_owned();
    let expected = LeaderState {
        term: "4".to_owned(),
        leader: "other".to_owned(),
        lease: "7587".to_owned(),
        member: MemberRecord {
            fields: serde_json::from_str(OTHER.1).expect("JSON"),
            revision: "9".to_owned(),
            lease: "7587".to_owned(),
        },
        connection,
        revision: "8".to_owned(),
        config_revision: "2".to_owned(),
        required_timeline: 1,
        ttl_seconds: 30,
        election: ElectionSettings { lag_max: 1 << 20, checks_timeline: false },
        ..LeaderState::default()
    };
    assert_eq!(state, expected);
    assert_eq!(read(&response(Some("one"), r#"{"pause":false}"#, &[ONE]), PREFIX).expect("a leader").timeline, Some(3));
}

/// P11.
#[test]
fn a_timeline_is_published_by_the_history_or_else_by_the_leader() {
    let has_published = |history: &str, member| {
        let mut response = response(Some("one"), r#"{"check_timeline":"on","maximum_lag_on_failover":"7"}"#, &[("one", member)]);
        let history = json!({ "response_range": { "kvs": [{ "key": encode("history"), "value": encode(history) }] } });
        response["responses"].as_array_mut().unwrap().extend([json!({}), json!({}), history]);
        let state = read(&response, PREFIX).expect("a leader");
        assert_eq!(state.election, ElectionSettings { lag_max: 7, checks_timeline: true });
        state.has_published(3)
    };
    let promoting = ONE.1.replace("primary", "promoted");
    assert!(!has_published(r#"[[1,50,"why"]]"#, &promoting));
    assert!(has_published(r#"[[1,50,"why"],[2,70,"why"]]"#, &promoting));
    assert!(has_published(r#"[[1,50,"why"]]"#, ONE.1), "the primary has skipped timeline 2");
}

#[test]
fn keys_have_the_prefix_that_patroni_uses() {
    for (namespace, scope, prefix) in [
        ("service", "cairn", PREFIX),
        ("/service/", "/cairn", PREFIX),
        ("/", "cairn", "/cairn/"),
        ("", "cairn", "/cairn/"),
        ("//db//eu/", "15//main", "/db/eu/15/main/"),
        ("service", "cairn/", "/service/cairn//"),
    ] {
        assert_eq!(key_prefix(namespace, scope), prefix);
    }
}

#[test]
fn a_missing_lock_is_explained_by_failsafe_mode() {
    let reason = read(&response(None, r#"{"failsafe_mode":true}"#, &[ONE]), PREFIX).expect_err("no leader");
    assert_eq!(reason, LeaderLockError::NoLeader { is_failsafe: true });
    let reason = String::from(reason);
    assert!(reason.starts_with(NO_LEADER) && reason.contains("turn failsafe_mode off"), "{reason}");
}

/// P4.
#[test]
fn confirms_no_leader_without_an_enforced_lock() {
    let refused = [
        ("no member holds the lock", response(None, "{}", &[ONE])),
        ("Patroni is paused", response(Some("one"), r#"{"pause":true}"#, &[ONE])),
        ("an unknown value of pause", response(Some("one"), r#"{"pause":"on"}"#, &[ONE])),
        ("the configuration is not JSON", response(Some("one"), "ttl: 30", &[ONE])),
        ("the leader is not a member", response(Some("one"), "{}", &[OTHER])),
        ("the leader has no address", response(Some("one"), "{}", &[("one", "{}")])),
        ("nothing", json!({})),
        ("an error", json!({ "error": "etcdserver: request timed out", "code": 14 })),
    ];
    for (case, response) in refused {
        assert!(read(&response, PREFIX).is_err(), "{case}");
    }
}

#[tokio::test]
async fn the_leader_is_matched_by_address() {
    let address: SocketAddr = "10.0.0.2:5432".parse().expect("an address");
    assert!(points_to("postgres://10.0.0.2:5432/postgres", address).await);
    for other in
        ["postgres://10.0.0.1:5432/postgres", "postgres://10.0.0.2:5433/postgres", "postgres:///postgres", "nonsense", ""]
    {
        assert!(!points_to(other, address).await, "{other}");
    }
    assert!(points_to("postgres://localhost:77/postgres", "127.0.0.1:77".parse().expect("an address")).await);
    assert!(points_to("postgres://[::1]:77/postgres", "[::1]:77".parse().expect("an address")).await);
    let patroni = |endpoints: &[&str]| {
        let endpoints = endpoints.iter().map(|text| (*text).to_owned()).collect();
        Patroni::new(PatroniSettings {
            endpoints,
            namespace: "service".to_owned(),
            scope: "cairn".to_owned(),
            ..PatroniSettings::default()
        })
    };
    for none in [&[][..], &["10.0.0.1:2379"], &["ftp://10.0.0.1"], &["http://"]] {
        assert!(patroni(none).is_err(), "{none:?}");
    }
    let socket = Endpoint { host: "/run/postgresql".to_owned(), port: 5432, address: None };
    let primary = Primary { endpoint: socket, instance: ServerInstance { system: 1, timeline: 1, started_us: 1 } };
    let state = read(&response(Some("other"), "{}", &[OTHER]), PREFIX).expect("a leader");
    assert!(state.is_led_by(&primary).await.is_err_and(|reason| reason.contains("has no address")));
}

#[test]
fn an_invalid_port_is_not_replaced_by_the_default() {
    let port = |text| etcd::EtcdEndpoint::of(text, None).ok().map(|endpoint| endpoint.origin.port);
    assert_eq!(["http://etcd", "https://[::1]", "http://[::1]:7/"].map(port), [Some(2379), Some(2379), Some(7)]);
    assert_eq!(["http://etcd:99999", "http://etcd:238o", "http://me@etcd:1", "http://:1"].map(port), [None; 4]);
}

#[test]
fn https_and_a_ca_certificate_require_each_other() {
    let certificate = rcgen::generate_simple_self_signed(["etcd".to_owned()]).expect("a certificate").cert.pem();
    let authority = TlsSettings::trusting(certificate.as_bytes()).expect("a CA certificate");
    let refusal = |endpoints: [&str; 2], tls| {
        let endpoints = endpoints.map(str::to_owned).into();
        Patroni::new(PatroniSettings { endpoints, tls, ..PatroniSettings::default() }).err()
    };
    assert!(refusal(["https://a", "http://b"], None).is_some_and(|message| message.contains("https://a")));
    assert!(refusal(["https://a", "http://b"], Some(authority.clone())).is_some_and(|message| message.contains("http://b")));
    assert_eq!(refusal(["https://a", "https://b"], Some(authority)), None);
    assert_eq!(refusal(["http://a", "http://b"], None), None);
}

#[test]
fn strict_mode_needs_both_settings() {
    let is_strict = |settings| read(&response(Some("one"), settings, &[ONE]), PREFIX).expect("a leader").is_strict;
    assert!(is_strict(r#"{"synchronous_mode":"quorum","synchronous_mode_strict":true}"#));
    assert!(is_strict(r#"{"synchronous_mode":true,"synchronous_mode_strict":"On"}"#));
    assert!(!is_strict(r#"{"synchronous_mode":"quorum"}"#));
    assert!(!is_strict(r#"{"synchronous_mode":"off","synchronous_mode_strict":true}"#));
}
