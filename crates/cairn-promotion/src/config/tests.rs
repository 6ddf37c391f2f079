//! Patroni's files as administrators write them.

use super::*;

const BASE: &str = "scope: cairn\nname: gland\npostgresql:\n  connect_address: 10.0.2.10:5432\n  authentication:\n    \
    superuser: {username: postgres, password: hunter2}\n";
const ETCD: &str = "etcd3: {host: one}\n";

fn load_files(files: &[(&str, &str)], variables: &[(&str, &str)]) -> Result<PatroniConfig, String> {
    let directory = tempfile::tempdir().unwrap();
    for (name, text) in files {
        std::fs::write(directory.path().join(name), text).unwrap();
    }
    let path = if let [(name, _)] = files { directory.path().join(name) } else { directory.path().to_owned() };
    let variables: Vec<_> = variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    PatroniConfig::load_with(&path, &variables)
}

fn load(text: &str) -> Result<PatroniConfig, String> {
    load_files(&[("patroni.yml", text)], &[])
}

#[test]
fn every_way_to_name_etcd_gives_its_endpoints() {
    for (section, expected) in [
        ("{host: one}", "http://one:2379"),
        ("{host: 'one:1'}", "http://one:1"),
        ("{host: 'one:1', port: 2}", "http://one:2"),
        ("{hosts: 'one:1, two,', port: 2, protocol: https}", "https://one:1 https://two:2"),
        ("{hosts: ['10.0.1.10', '10.0.2.10:1', '[fd00::1]']}", "http://10.0.2.10:1 http://10.0.1.10:2379 http://[fd00::1]:2379"),
        ("{url: 'https://a:b@one/', hosts: two}", "https://one:2379"),
        ("{proxy: 'http://one:1', url: 'http://two'}", "http://one:1"),
    ] {
        let etcd = load(&format!("{BASE}etcd3: {section}")).unwrap().etcd;
        assert_eq!((etcd.endpoints.join(" ").as_str(), etcd.tls.is_some()), (expected, expected.starts_with("https")));
    }
}

#[test]
fn a_messy_file_is_read_as_patroni_reads_it() {
    let more = "name: 7 # again\nnamespace: /db//\nctl:\netcd3:\n  hosts: one\n  cacert:\n  cert: ''\n  protocol: https\n  \
        username: no\n  password: 1234\n";
    let config = load(&format!("\u{feff}---\n{BASE}{more}").replace('\n', "\r\n")).unwrap();
    assert_eq!((config.name.as_str(), config.prefix.as_str()), ("7", "/db/cairn/"));
    assert_eq!(config.etcd.tls, Some(Tls { ca: None, identity: None, verification: Verification::Full }));
    let user = config.etcd.user.unwrap();
    assert_eq!((user.name.as_str(), user.password.as_str()), ("no", "1234"));
    assert_eq!(config.superuser.password.as_deref(), Some("hunter2"));
}

#[test]
fn a_relaxed_verification_of_etcd_is_noticed_but_not_followed() {
    for (setting, expected) in [
        ("verify: false", Some("etcd3.verify")),
        ("verify_hostname: off", Some("etcd3.verify_hostname")),
        ("hostname_checks_common_name: true", Some("etcd3.hostname_checks_common_name")),
        ("verify: true, hostname_checks_common_name: false", None),
    ] {
        let etcd = load(&format!("{BASE}etcd3: {{host: one, protocol: https, {setting}}}")).unwrap().etcd;
        assert_eq!((etcd.relaxation, etcd.tls.unwrap().verification), (expected, Verification::Full));
    }
}

#[test]
fn later_files_of_a_directory_take_precedence() {
    let later = "etcd3: {host: two}\npostgresql: {authentication: {superuser: {password: null}}}";
    let files = [("b.yaml", later), ("a.yml", &format!("{BASE}{ETCD}")), ("c.yml.old", "name: old"), ("ca.crt", "[")];
    let config = load_files(&files, &[("ETCDCTL_USER", "a:b:c"), ("PATRONI_LOG_LEVEL", "INFO")]).unwrap();
    assert_eq!((config.name.as_str(), config.prefix.as_str()), ("gland", "/service/cairn/"));
    assert_eq!(config.etcd.endpoints, ["http://two:2379"]);
    assert_eq!((config.superuser.user.as_str(), config.superuser.password), ("postgres", None));
    assert_eq!(config.etcd.user.unwrap().password, "b:c");
}

#[test]
fn sslmode_verifies_as_much_as_in_libpq() {
    for (settings, expected) in [
        ("sslmode: disable", (None, false)),
        ("sslmode: ''", (Some(Verification::Nothing), false)),
        ("sslmode: require", (Some(Verification::Nothing), true)),
        ("sslmode: require, sslrootcert: ca", (Some(Verification::Ca), true)),
        ("sslmode: verify-ca, sslrootcert: ca", (Some(Verification::Ca), true)),
        ("sslmode: verify-full, sslrootcert: ca", (Some(Verification::Full), true)),
    ] {
        let role = load(&format!("{ETCD}{}", BASE.replace("password: hunter2", settings))).unwrap().superuser;
        assert_eq!((role.tls.map(|tls| tls.verification), role.requires_tls), expected, "{settings}");
    }
}

#[test]
fn an_error_names_the_mistake_and_no_password() {
    let valid = format!("{BASE}{ETCD}");
    let with_role = |settings: &str| valid.replace("username:", &format!("{settings}, username:"));
    for (text, expected) in [
        (String::new(), "has no settings"),
        (valid.replace("hunter2}", "\"hunter2}"), "invalid YAML in line"),
        (valid.replace("scope", "scpoe"), "scope is missing"),
        (valid.replace("gland", ""), "name is missing"),
        (valid.replace("etcd3", "etcd"), "etcd3 is missing"),
        (valid.replace("host: one", "srv: example.org"), "SRV"),
        (valid.replace("host: one", "hosts: 'http://a:hunter2@one:2379'"), "HOST:PORT"),
        (valid.replace("host: one", "host: one, protocol: htps"), "http or https"),
        (valid.replace("host: one", "url: 'a:hunter2@one'"), "must start with http"),
        (valid.replace("hunter2", "[hunter2]"), "superuser.password must be text"),
        (with_role("sslmode: verify_full"), "sslmode must be"),
        (with_role("sslmode: verify-full"), "needs postgresql.authentication.superuser.sslrootcert"),
        (with_role("sslpassword: hunter2"), "does not support postgresql.authentication.superuser.sslpassword"),
    ] {
        let error = load(&text).err().unwrap_or_default();
        assert!(error.contains(expected) && error.contains("patroni.yml") && !error.contains("hunter2"), "{expected}: {error}");
    }
    let error = load_files(&[("patroni.yml", &valid)], &[("PATRONI_ETCD3_PASSWORD", "hunter2")]).err().unwrap();
    assert!(error.contains("PATRONI_ETCD3_PASSWORD is set") && !error.contains("hunter2"), "{error}");
}
