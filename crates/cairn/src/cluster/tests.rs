use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use super::*;

const NIGHTLY: &str = "store_schedule = '0 2 * * *'";

/// A directory with the cluster file of the getting-started page.
struct Workstation(tempfile::TempDir);

fn example() -> String {
    let page = include_str!("../../../../docs/getting-started/three-datacentres.md");
    page.split_once("```toml\n").unwrap().1.split_once("```").unwrap().0.to_owned()
}

impl Workstation {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn run(&self, text: impl AsRef<[u8]>, allow_removal: bool) -> Result<String, String> {
        let file = self.0.path().join("cluster.toml");
        fs::write(&file, text).unwrap();
        init(&InitOptions { file, output: None, allow_removal, rotate: None }, &Environment::real())
    }

    fn rotate(&self, step: Step) -> Result<String, String> {
        let file = self.0.path().join("cluster.toml");
        init(&InitOptions { file, output: None, allow_removal: false, rotate: Some(step) }, &Environment::real())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join("cluster").join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    /// Runs the example with a host that is only a gateway, `h1`, and with these lines in `[backup]`.
    fn run_with_backup(&self, lines: &str) -> Result<String, String> {
        let gateway = "[[hosts]]\nname = 'h1'\nzone = 'gland'\naddress = '10.0.4.1'";
        self.run(format!("{}\n{gateway}\n[backup]\n{lines}\n", example()), false)
    }

    /// The gateway's settings for backups on `h1`, which the gateway must accept.
    fn backup_settings(&self) -> Vec<String> {
        let file = "hosts/h1/etc/cairn.toml";
        crate::config::of_file(&self.path(file)).unwrap();
        self.read(file).lines().filter_map(|line| line.strip_prefix("backup.")).map(|line| line.replace('"', "")).collect()
    }

    /// Makes a mistake in the example, and expects its message at the line that has `marker`.
    fn expect_error(&self, (from, to): (&str, &str), marker: &str, message: &str) {
        let text = example().replacen(from, to, 1);
        let line = text[..text.find(marker).unwrap()].matches('\n').count() + 1;
        let error = self.run(&text, false).unwrap_err();
        assert!(error.contains(&format!("cluster.toml, line {line}: ")) && error.contains(message), "{to}: {error}");
    }
}

fn is_private(path: &Path) -> bool {
    let mut children = fs::read_dir(path).into_iter().flatten();
    path.metadata().unwrap().permissions().mode().trailing_zeros() >= 6
        && children.all(|child| is_private(&child.unwrap().path()))
}

#[test]
fn the_example_gives_private_files_that_a_gateway_accepts() {
    let workstation = Workstation::new();
    let report = workstation.run(example(), false).unwrap();
    assert!(report.contains("sudo sh lucerne-1/install.sh") && is_private(&workstation.path("")), "{report}");
    let options = crate::config::of_file(&workstation.path("hosts/gland-1/etc/cairn.toml")).unwrap();
    assert!(options.postgresql.patroni_early_failover && options.domains == ["s3.example.org"]);
    assert_eq!(options.postgresql.patroni_etcd[0], "https://10.0.2.10:2379");
    let file = |name: &str| workstation.path(&format!("hosts/gland-1/etc/gateway/{name}"));
    cairn_config::tls::client_config(Some(&file("ca.crt")), Some((&file("host.crt"), &file("host.key")))).unwrap();
    let ca_key = workstation.read("secrets/ca.key");
    assert!(["host.key", "ca.crt", "host.crt"].iter().all(|name| !fs::read_to_string(file(name)).unwrap().contains(&ca_key)));

    let windows = format!("\u{feff}{}", example().replace("zone = \"gland\"", "zone = \" Gland\"").replace('\n', "\r\n"));
    let utf16: Vec<u8> = windows.replace("/mnt/disk1", "/mnt//disk1/").encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert!(workstation.run(utf16, false).unwrap().contains("is up to date"));
}

#[test]
fn the_promotion_gate_has_wrappers_that_are_installed_before_its_tag() {
    let workstation = Workstation::new();
    workstation.run(example(), false).unwrap();
    let own = |name: &str| workstation.read(&format!("hosts/gland-1/{name}"));
    let patroni = own("etc/patroni/patroni.yml");
    let services = own("host.env");
    assert!(patroni.contains("cairn_gate: true") && patroni.contains("cairn promotion-gate approve"), "{patroni}");
    for name in ["pg_rewind", "pg_basebackup"] {
        assert!(patroni.contains(&format!("/etc/cairn/promotion-gate/{name}")), "{name}");
        assert!(own(&format!("etc/promotion-gate/{name}")).contains("promotion-gate"), "{name}");
    }
    assert!(services.find("cairn-promotion-gate postgres").unwrap() < services.find("cairn-patroni").unwrap());
}

#[test]
fn a_mistake_is_reported_with_its_line_and_writes_nothing() {
    let workstation = Workstation::new();
    let fourth = "zone = \"lucerne\"\naddress = \"10.0.3.11\"\n[[hosts]]\nname = \"x\"\nzone = \"genva\"";
    let settings = "gateway_settings = '''\nlog.access = \"all\"\nlog.fromat = \"json\"\n'''\nendpoints";
    for (change, marker, message) in [
        (("address = \"10.0.2", "adress = \"10.0.2"), "adress", "Did you mean address?"),
        (("endpoints", "endpoint"), "endpoint", "Did you mean endpoints?"),
        (("\"10.0.2.10\"", "10.0.2.10"), "10.0.2.10", "in quotes"),
        (("\"gland-1\"", "\u{201c}gland-1\u{201d}"), "gland-1", "U+201C is a curly quote"),
        (("\"gland-1\"", "\u{a0}\"gland-1\""), "gland-1", "no-break space"),
        (("[[hosts]]\nname = \"gland", "[hosts]\nname = \"gland"), "[hosts]\nname = \"gland", "two brackets"),
        (("10.0.9.10", "10.0.9.300"), "endpoints", "four numbers"),
        (("10.0.9.10", "10.0.9.010"), "endpoints", "four numbers"),
        (("10.0.9.10", "10.0.9"), "endpoints", "four numbers"),
        (("endpoints", "gateway_settings = 's3.website_domains = [\"s3.example.org\"]'\nendpoints"), "gateway_", "of their own"),
        (("endpoints", "gateway_settings = 'admin_api.tls_cert = \"a.crt\"'\nendpoints"), "gateway_", "is set without"),
        (("10.0.2.10", "10.0.2.10/24"), "/24", "not an IPv4 address"),
        (("10.0.3.10", " 10.0.1.10"), "\" 10.0", "geneva-1 has the address"),
        (("gland-1", "Geneva-1"), "Geneva-1", "two hosts have the name"),
        (("gland-1", "../x"), "../x", "not a host name"),
        (("zone = \"gland\"\n", ""), "[[hosts]]\nname = \"gland", "has no zone"),
        (("zone = \"lucerne\"", "zone = \"gland\""), "[[hosts]]\nname = \"lucerne", "only geneva and gland"),
        (("zone = \"lucerne\"", fourth), "genva", "Did you mean geneva?"),
        (("disks = [\"/mnt/disk1\", \"/mnt/disk2\"]", ""), "[[hosts]]", "no host in zone geneva has a disk"),
        (("\"/mnt/disk2\"", "\n\"/dev/sdb\""), "/dev/sdb", "is a device"),
        (("/mnt/disk2", "/mnt/disk1/"), "disks", "listed twice"),
        (("/mnt/disk2", "/mnt/a b; reboot"), "disks", "not an absolute path"),
        (("/mnt/disk2", "/run/disk"), "disks", "services cannot use"),
        (("s3.example.org", "https://s3.example.org"), "endpoints", "without a scheme"),
        (("disks", "tls = false\ndisks"), "tls", "move tls above"),
        (("endpoints", "volume_size = 30000\nendpoints"), "volume_size", "volume_size: "),
        (("endpoints", settings), "fromat", "Did you mean format?"),
        (("endpoints", "gateway_settings = '''\n\n[s3]\n'''\nendpoints"), "[s3]", "Write keys with dots"),
    ] {
        workstation.expect_error(change, marker, message);
    }
    assert!(!workstation.path("").exists());
    fs::create_dir_all(workstation.path("photos")).unwrap();
    assert!(workstation.run(example(), false).unwrap_err().contains("was not written by this command"));
}

#[test]
fn a_later_run_keeps_the_secrets_and_the_disks_and_says_what_to_restart() {
    let workstation = Workstation::new();
    workstation.run(example(), false).unwrap();
    let secrets = || {
        ["master-key", "ca.crt", "cairn-password", "host-gland-1.pem", "s3-gland-1.pem"]
            .map(|name| workstation.read(&format!("secrets/{name}")))
    };
    let before = secrets();
    for (change, marker, message) in [
        (("10.0.2.10", "10.0.2.11"), "[[hosts]]\nname = \"gland", "with the address 10.0.2.10"),
        (("\"gland\"", "\"nyon\""), "[[hosts]]\nname = \"gland", "in zone gland"),
        (("\"/mnt/disk1\", ", ""), "[[hosts]]", "--allow-removal"),
        (("endpoints", "\ntls = false\nendpoints"), "tls", "cannot change"),
    ] {
        workstation.expect_error(change, marker, message);
    }

    let host = |number| {
        format!("[[hosts]]\nname = \"h{number}\"\nzone = \"gland\"\naddress = \"10.0.4.{number}\"\ndisks = \"/mnt/a\"\n")
    };
    let grown = example().replacen("disks = [", "disks = [\"/mnt/new\", ", 1) + &host(1);
    let report = workstation.run(&grown, false).unwrap();
    assert!(["geneva-1/install.sh", "h1/install.sh", "haproxy.cfg"].iter().all(|step| report.contains(step)), "{report}");
    assert!(!report.contains("restart"), "{report}");
    assert!(workstation.read("hosts/geneva-1/units/cairn-volume-3.service").contains("-port=8082 \\\n    -dir=/mnt/new/"));
    assert!(!workstation.path("hosts/h1/units/cairn-etcd.service").exists());
    let preferred = |file: &str| -> Vec<String> {
        let text = workstation.read(file);
        let checked = text.split_once("backend unchecked\n").unwrap().0;
        let servers =
            checked.lines().filter(|line| !line.contains(" backup")).filter_map(|line| line.strip_prefix("    server "));
        servers.map(|server| server.split(' ').next().unwrap().to_owned()).collect()
    };
    assert_eq!(preferred("haproxy-gland.cfg"), ["gland-1", "h1"]);
    assert_eq!(preferred("haproxy.cfg").len(), 4);

    let changed = format!("gateway_settings = 'log.access = \"all\"'\n{grown}");
    let report = workstation.run(&changed, false).unwrap();
    assert!(report.contains("On gland-1: sudo cairn-host restart\n") && !report.contains("max_connections"), "{report}");
    let large = changed + &(2..9).map(host).collect::<String>();
    assert!(workstation.run(&large, false).unwrap().contains("edit-config -p max_connections=540"));
    assert!(workstation.run(&large, false).unwrap().contains("11 hosts need max_connections=540"));
    assert!(workstation.run(example(), false).unwrap_err().contains("--allow-removal"));
    assert!(workstation.run(example(), true).unwrap().contains("On h1, stop"));
    assert!(!workstation.path("hosts/geneva-1/units/cairn-volume-3.service").exists());
    assert_eq!(secrets(), before);

    for lost in ["secrets/master-key", "state.json"] {
        fs::remove_file(workstation.path(lost)).unwrap();
        assert!(workstation.run(example(), false).unwrap_err().contains(&format!("{lost} is missing")));
    }
    fs::remove_dir_all(workstation.path("hosts")).unwrap();
    assert!(workstation.run(example(), false).unwrap_err().contains("state.json is missing"));
}

/// A8.
#[test]
fn a_port_for_load_balancers_opens_before_they_use_it_and_closes_after() {
    let workstation = Workstation::new();
    let gateway = || crate::config::of_file(&workstation.path("hosts/gland-1/etc/cairn.toml")).unwrap();
    let omitted = example().replace("load_balancers", "# load_balancers");
    assert!(workstation.run(&omitted, false).unwrap_err().contains("write load_balancers = []"));
    let without = format!("load_balancers = []\n{omitted}");
    assert!(!workstation.run(&without, false).unwrap().contains("haproxy"));
    assert!(gateway().proxy_protocol_listen.is_none() && !workstation.read("haproxy.cfg").contains(":9000"));
    let are_balancers_last = |report: &str| report.find("Update the load").unwrap() > report.rfind("cairn-host restart").unwrap();

    let report = workstation.run(example(), false).unwrap();
    assert!(are_balancers_last(&report) && report.contains("ports 9003 and 9001") && !report.contains("Set load_"), "{report}");
    assert_eq!(gateway().proxy_protocol_listen, "10.0.2.10:9003".parse().ok());
    assert_eq!(gateway().proxy_protocol_from, ["10.0.9.10/32".parse().unwrap()]);
    assert!(gateway().trusted_proxies.is_empty(), "a client could forge X-Forwarded-For");
    assert_eq!(workstation.read("haproxy-gland.cfg").matches(":9003 send-proxy-v2").count(), 6);
    assert!(workstation.run(&without, false).unwrap().contains("1. Move the clients off the load balancers"));

    let key = "load_balancers = [";
    workstation.expect_error((key, "load_balancers = ['lb.example.org', "), key, "an IP address or a network");
    workstation.expect_error((key, "load_balancers = ['0.0.0.0/0', "), key, "every client");
    workstation.expect_error(("endpoints", "gateway_settings = 'metrics.listen = \":9003\"'\nendpoints"), "gateway_", "another");
}

#[test]
fn load_balancers_check_the_health_port_if_they_can_reach_it() {
    let workstation = Workstation::new();
    for (setting, listens, check) in [
        ("# None.", Some("10.0.2.10:9001"), "http-check connect port 9001\n"),
        ("health.listen = \":9200\"", Some("0.0.0.0:9200"), "http-check connect port 9200\n"),
        ("health.listen = \"127.0.0.1:9001\"", Some("127.0.0.1:9001"), "check-ssl"),
        ("metrics.listen = \":9001\"", None, "check-ssl"),
    ] {
        workstation.run(format!("gateway_settings = '{setting}'\n{}", example()), false).unwrap();
        let options = crate::config::of_file(&workstation.path("hosts/gland-1/etc/cairn.toml")).unwrap();
        assert_eq!(options.monitoring.health_listen.map(|address| address.to_string()).as_deref(), listens);
        let balancer = workstation.read("haproxy.cfg");
        assert!(balancer.contains(check) && balancer.contains("check-ssl") != balancer.contains("/readyz"), "{balancer}");
    }
}

#[test]
fn erasure_coding_needs_three_disks_in_each_zone_unless_that_is_waived() {
    let workstation = Workstation::new();
    let with = |lines: &str| workstation.run(format!("{lines}\n{}", example()), false);
    assert!(with("erasure_coded = ['GLAZIER']").unwrap_err().contains("line 1: erasure_coded: there is no storage class"));
    assert!(with("erasure_coded = ['glacier']").unwrap_err().contains("needs 3 disks in zone"));
    with("erasure_coded = []").unwrap();
    with("erasure_coded = ['glacier', 'deep-archive']\naccept_shared_disks = true").unwrap();
    let options = crate::config::of_file(&workstation.path("hosts/gland-1/etc/cairn.toml")).unwrap();
    assert!(options.accept_shared_disks && options.erasure_coded_classes.iter().filter(|class| class.is_archive()).count() == 2);
}

#[test]
fn the_s3_certificate_suits_apple_and_is_renewed_without_a_restart() {
    use tokio_rustls::rustls::pki_types::{CertificateDer, pem::PemObject as _};
    let workstation = Workstation::new();
    workstation.run(example(), false).unwrap();
    let pem = || workstation.read("hosts/gland-1/etc/gateway/s3.pem");
    let before = pem();
    let crate::doctor::certificate::Validity { not_before: from, not_after: to } =
        crate::doctor::certificate::validity(&CertificateDer::from_pem_slice(before.as_bytes()).unwrap()).unwrap();
    assert!((800 * 86_400..=825 * 86_400).contains(&(to - from)));
    let report = workstation.run(example().replacen("10.0.9.10", "10.0.9.11", 1), false).unwrap();
    assert!(report.contains("gland-1/install.sh") && !report.contains("restart") && pem() != before, "{report}");
}

#[test]
fn a_backup_is_encrypted_with_a_passphrase_that_is_never_replaced() {
    let workstation = Workstation::new();
    assert!(workstation.run(example(), false).unwrap().contains("the catalog has no backup"));
    assert!(!workstation.read("hosts/gland-1/etc/patroni/patroni.yml").contains("archive_"));
    let with = |lines: &str| workstation.run(format!("{}\n[backup]\n{lines}\n", example()), false);
    let report = with("destination = '/mnt//backup/'\nretention = '36h'").unwrap();
    assert!(report.contains("On gland-1: sudo cairn-host restart") && !report.contains("has no backup"), "{report}");
    assert!(report.contains("It has a new passphrase"), "{report}");
    let passphrase = workstation.read("secrets/backup-passphrase");
    let file = "hosts/gland-1/etc/backup/pgbackrest.conf";
    let has = |lines: &[&str]| assert!(lines.iter().all(|line| workstation.read(file).contains(line)), "{lines:?}");
    has(&["repo1-path=/mnt/backup/cairn-", "retention-full=2\n", &passphrase]);

    let credentials = "\u{feff}[default]\r\nAWS_ACCESS_KEY_ID=key\r\naws_secret_access_key = a/b+c=\r\n";
    fs::write(workstation.0.path().join("key"), credentials).unwrap();
    with("destination = 'S3://backups/a/'\ncredentials_file = 'key'\nregion = 'eu-west-1'").unwrap();
    has(&["path=/a/cairn-", "endpoint=s3.eu-west-1.amazonaws.com\n", "key=key\n", "secret=a/b+c=\n", &passphrase]);
    assert!(!workstation.read("hosts/gland-1/etc/host.json").contains("a/b+c"));

    workstation.run(example(), false).unwrap();
    fs::remove_file(workstation.path("secrets/backup-passphrase")).unwrap();
    assert!(with("destination = '/mnt/backup'").unwrap_err().contains("backup-passphrase is missing"));
}

#[test]
fn every_gateway_backs_the_store_up_to_a_directory_that_it_can_write() {
    let workstation = Workstation::new();
    let own = |name: &str| workstation.read(&format!("hosts/h1/{name}"));
    workstation.run_with_backup("destination = '/mnt/backup'").unwrap();
    assert!(workstation.backup_settings().is_empty() && own("host.env").contains("\nstore_path=\nrestore_from=\n"));

    let lines = "destination = '/mnt/backup'\nstore_schedule = \" 30\\t3  * * *\"";
    let report = workstation.run_with_backup(lines).unwrap();
    assert_eq!(workstation.backup_settings(), ["destination = /mnt/backup/store", "schedule = 30 3 * * *"]);
    let steps = ["On gland-1: sudo cairn-host restart", "On h1: sudo cairn-host restart", "confirm-backup", "/mnt/backup/store"];
    assert!(steps.map(|step| report.find(step).unwrap()).is_sorted(), "{report}");
    assert!(own("host.env").contains("\nstore_path=/mnt/backup/store\n"));
    let unit = own("units/cairn.service");
    assert!(unit.contains("\nProtectSystem=strict\n") && unit.contains("\nReadWritePaths=-/mnt -/srv\n"), "{unit}");
    assert!(workstation.run_with_backup(lines).unwrap().contains("is up to date"));

    let report = workstation.run_with_backup(&format!("destination = '/backup'\n{NIGHTLY}")).unwrap();
    assert!(report.contains("first backup to /backup/store") && own("units/cairn.service").contains("\nProtectSystem=full\n"));

    let host = "[[hosts]]\nname = 'h2'\nzone = 'gland'\naddress = '10.0.4.2'\ndisks = ['/mnt/a']";
    let error = workstation.run_with_backup(&format!("destination = '/mnt/a/backup'\n{NIGHTLY}\n{host}")).unwrap_err();
    assert!(error.contains("holds the store"), "{error}");
}

#[test]
fn gateways_get_the_key_of_the_bucket_only_if_they_use_it() {
    let workstation = Workstation::new();
    let write_key = |secret: &str| {
        fs::write(workstation.0.path().join("key"), format!("aws_access_key_id = id\naws_secret_access_key = {secret}")).unwrap();
    };
    let credentials = "hosts/h1/etc/gateway/backup-credentials";
    let bucket = "destination = 's3://backups'\ncredentials_file = 'key'";
    write_key("first/secret");
    workstation.run_with_backup(bucket).unwrap();
    assert!(workstation.backup_settings().is_empty() && !workstation.path(credentials).exists());

    let lines = format!("{bucket}\n{NIGHTLY}\nendpoint = 'backup.example.net:9443'\nca_file = 'cluster/client/ca.crt'");
    workstation.run_with_backup(&lines).unwrap();
    let expected = [
        "destination = s3://backups/store",
        "schedule = 0 2 * * *",
        "endpoint = https://backup.example.net:9443",
        "region = us-east-1",
        "credentials_file = /etc/cairn/gateway/backup-credentials",
        "ca_file = /etc/cairn/gateway/backup-ca.crt",
    ];
    assert_eq!(workstation.backup_settings(), expected);
    assert!(workstation.read("hosts/h1/etc/gateway/backup-ca.crt").contains("BEGIN CERTIFICATE"));
    assert!(workstation.read("hosts/h1/host.env").contains("\nstore_path=\n"));
    assert!(!workstation.read("hosts/h1/etc/cairn.toml").contains("first/secret") && is_private(&workstation.path("")));

    write_key("second/secret");
    let report = workstation.run_with_backup(&lines).unwrap();
    assert!(report.contains("h1/install.sh") && !report.contains("restart") && !report.contains("first backup"), "{report}");
    assert_eq!(workstation.read(credentials), "[default]\naws_access_key_id = id\naws_secret_access_key = second/secret\n");
}

#[test]
fn a_restore_needs_a_new_installation_with_the_old_master_key() {
    let workstation = Workstation::new();
    fs::write(workstation.0.path().join("key"), "aws_access_key_id = id\naws_secret_access_key = secret\n").unwrap();
    let bucket = "destination = 's3://backups/new'\ncredentials_file = 'key'";
    let lines = format!("{bucket}\nrestore_from = 'S3://backups/old/store/'\nrestore_generation = 7");
    let error = workstation.run_with_backup(&lines).unwrap_err();
    assert!(error.ends_with("cluster/secrets/master-key") && !workstation.path("").exists(), "{error}");

    let key = "ab".repeat(32) + "\n";
    fs::create_dir_all(workstation.path("secrets")).unwrap();
    fs::write(workstation.path("secrets/master-key"), &key).unwrap();
    let report = workstation.run_with_backup(&lines).unwrap();
    let steps = ["h1/install.sh", "the restore of s3://backups/old/store:", "catalog status", "Remove restore_from"];
    assert!(steps.map(|step| report.find(step).unwrap()).is_sorted(), "{report}");
    let expected =
        ["restore_from = s3://backups/old/store", "restore_generation = 7", "endpoint = https://s3.us-east-1.amazonaws.com"];
    assert_eq!(workstation.backup_settings()[..3], expected);
    assert!(workstation.read("hosts/h1/host.env").contains("\nrestore_from=s3://backups/old/store\n"));
    assert!(workstation.run_with_backup(&lines).unwrap().contains("restore_from is set"));

    assert!(!workstation.run_with_backup(bucket).unwrap().contains("restore_from"));
    assert!(workstation.backup_settings().is_empty() && !workstation.path("hosts/h1/etc/gateway/backup-credentials").exists());
    assert!(workstation.run_with_backup(&lines).unwrap_err().contains("is for a new installation"));
    assert_eq!(workstation.read("hosts/h1/etc/gateway/master-key"), key);
}

#[test]
fn a_mistake_in_the_backup_is_named() {
    let workstation = Workstation::new();
    fs::write(workstation.0.path().join("two"), "aws_access_key_id = a\naws_access_key_id = b\n").unwrap();
    fs::write(workstation.0.path().join("temporary"), "aws_session_token = a\n").unwrap();
    let bucket = "destination = 's3://backups'\ncredentials_file";
    for (lines, message) in [
        (String::new(), "has no destination"),
        ("destinaton = '/mnt/backup'".to_owned(), "Did you mean destination?"),
        ("destination = '/mnt/backup'\ntls = false".to_owned(), "move tls above [backup]"),
        ("destination = '/mnt/disk1/backup'".to_owned(), "holds the store"),
        ("destination = '/mnt/a\u{a0}b'".to_owned(), "not an absolute path"),
        ("destination = '/mnt/backup'\nregion = 'eu-1'".to_owned(), "applies only to"),
        ("destination = '/mnt/backup'\nretention = 14".to_owned(), "retention: "),
        ("destination = '/mnt/backup'\ninterval = '5m'".to_owned(), "interval: "),
        ("destination = 'https://s3.example.net/backups'".to_owned(), "as endpoint"),
        ("destination = \"s3://backups/a\\nrepo1-cipher-type=none\"".to_owned(), "invalid destination"),
        ("destination = 's3://backups'".to_owned(), "needs credentials_file"),
        ("destination = '/mnt/backup'\nstore_schedule = 'nightly'".to_owned(), "store_schedule: "),
        ("destination = '/mnt/backup'\nstore_schedule = true".to_owned(), "store_schedule: "),
        ("destination = '/mnt/backup'\nrestore_generation = 3".to_owned(), "only with restore_from"),
        ("destination = '/mnt/backup'\nrestore_from = '/mnt/old'\nrestore_generation = 'last'".to_owned(), "a whole number"),
        ("destination = '/mnt/backup'\nrestore_from = 'old'".to_owned(), "not an absolute path"),
        ("destination = '/mnt/backup'\nrestore_from = 's3://backups/store'".to_owned(), "of the same service"),
        ("destination = '/mnt/backup'\nrestore_from = '/mnt/backup/'".to_owned(), "ends in /store"),
        (format!("destination = '/mnt/backup'\n{NIGHTLY}\nrestore_from = '/mnt/backup/store'"), "Set a new destination"),
        (format!("{bucket} = 'two'\nregion = 'a\"b'"), "region: "),
        (format!("{bucket} = 'temporary'"), "which expire"),
        (format!("{bucket} = 'absent'"), "credentials_file: "),
        (format!("{bucket} = 'two'"), "must have one line"),
        (format!("{bucket} = 'two'\nendpoint = 'http://s3.example.net'"), "needs https"),
        (format!("{bucket} = 'two'\nendpoint = 'https://S3.example.org'"), "is this store"),
    ] {
        let error = workstation.run(format!("{}\n[backup]\n{lines}\n", example()), false).unwrap_err();
        assert!(error.contains(message) && error.contains("cluster.toml, line "), "{lines}: {error}");
    }
    assert!(!workstation.path("").exists());
}

#[test]
fn a_rotation_accepts_both_generations_while_the_hosts_change_from_one_to_the_other() {
    let workstation = Workstation::new();
    workstation.run(example(), false).unwrap();
    let own = |name: &str| workstation.read(&format!("hosts/gland-1/etc/{name}"));
    let presented = || ["etcd/host.key", "gateway/s3.pem", "gateway/postgresql-password", "cairn.toml"].map(own);
    let old = presented();
    let old_ca = own("etcd/ca.crt");
    let master_key = own("gateway/master-key");
    assert!(workstation.rotate(Step::Switch).unwrap_err().contains("--rotate trust"));

    let report = workstation.rotate(Step::Trust).unwrap();
    let new_ca = workstation.read("secrets/generation-2/ca.crt");
    assert!(report.contains("to every S3 client") && report == workstation.rotate(Step::Trust).unwrap(), "{report}");
    assert!(presented() == old && workstation.read("client/ca.crt") == format!("{old_ca}{new_ca}"));
    assert!(workstation.rotate(Step::Retire).unwrap_err().contains("--rotate switch"));
    assert!(workstation.run(example(), false).unwrap().contains("is unfinished"));

    for step in [Step::Switch, Step::Back, Step::Switch] {
        workstation.rotate(step).unwrap();
        assert_eq!(own("etcd/ca.crt"), format!("{old_ca}{new_ca}"));
    }
    let new = presented();
    assert!(new.iter().zip(&old).all(|(new, old)| new != old) && own("patroni/patroni.yml").contains("cairn cairn all"));

    workstation.rotate(Step::Retire).unwrap();
    assert!(presented() == new && own("etcd/ca.crt") == new_ca && own("gateway/master-key") == master_key);
    let files = ["patroni/patroni.yml", "patroni/roles.sql", "patroni/create-database.sql"].map(own).concat();
    for role in ["cairn", "postgres", "replicator", "rewinder", "patroni"] {
        assert!(!files.contains(workstation.read(&format!("secrets/{role}-password")).trim()), "{role}");
    }
    workstation.rotate(Step::Trust).unwrap();
    assert!(own("rotation") == "4\n" && is_private(&workstation.path("")));
    fs::remove_file(workstation.path("secrets/generation-3/ca.key")).unwrap();
    assert!(workstation.rotate(Step::Trust).unwrap_err().contains("generation-3/ca.key is missing"));
    assert!(workstation.rotate(Step::Back).unwrap().contains("has the step `retire` of rotation 1") && presented() == new);
}

/// L15.
#[test]
fn files_that_no_run_has_written_are_kept() {
    let workstation = Workstation::new();
    fs::create_dir_all(workstation.path("secrets")).unwrap();
    fs::write(workstation.path("README.md"), "another project").unwrap();
    assert!(workstation.run(example(), false).unwrap_err().contains("was not written by this command"));
    fs::remove_file(workstation.path("README.md")).unwrap();

    workstation.run(example(), false).unwrap();
    fs::write(workstation.path("hosts/gland-1/notes.txt"), "mine").unwrap();
    workstation.run(example(), false).unwrap();
    assert_eq!(workstation.read("hosts/gland-1/notes.txt"), "mine");
    // As after release 0.6.0.
    fs::remove_file(workstation.path("generated")).unwrap();
    workstation.run(example(), false).unwrap();
    assert_eq!(workstation.read("hosts.old/gland-1/notes.txt"), "mine");
    assert!(!workstation.path("hosts.old/geneva-1").exists() && workstation.path("hosts/gland-1/install.sh").exists());
}
