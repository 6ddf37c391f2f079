use std::time::Duration;

use super::reference::PAGE;
use super::*;

const OPERATOR: &str = "operator --admin-endpoint https://a.invalid --s3-endpoint https://s.invalid";

/// Runs `line` with a configuration file of this content in place of the word `FILE`, in the line and in the variables.
fn invoke(line: &str, variables: &[(&str, &str)], content: impl AsRef<[u8]>) -> Invocation {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, content).unwrap();
    let word = |word: &str| if word == "FILE" { file.path().into() } else { OsString::from(word) };
    let arguments: Vec<_> = ["cairn"].into_iter().chain(line.split_whitespace()).map(word).collect();
    Invocation::new(&arguments, &Variables::new(variables.iter().map(|(name, value)| (name.into(), word(value)))))
}

fn command(line: &str, variables: &[(&str, &str)], content: impl AsRef<[u8]>) -> Result<Command, String> {
    invoke(line, variables, content).cli.map(|cli| cli.command).map_err(|error| message(&error))
}

fn serve(flags: &str, variables: &[(&str, &str)], content: impl AsRef<[u8]>) -> Result<ServeOptions, String> {
    match command(&format!("serve --config FILE {flags}"), variables, content)? {
        Command::Serve(options) => Ok(options),
        other => panic!("{other:?}"),
    }
}

#[track_caller]
fn assert_error<T: std::fmt::Debug>(result: Result<T, String>, parts: &[&str]) {
    let message = result.unwrap_err();
    assert!(parts.iter().all(|part| message.contains(part)), "{message}");
}

#[track_caller]
fn assert_rejects(content: &str, parts: &[&str]) {
    assert_error(serve("", &[], content), parts);
}

/// The values of the options, without the file's name and the record of their sources.
fn values(options: ServeOptions) -> String {
    format!("{:?}", ServeOptions { config: None, sources: Sources::default(), ..options })
}

#[test]
fn every_option_has_a_key_and_a_variable_named_after_its_flag() {
    declared(Cli::command()).debug_assert();
    let keyed = read::keyed_options();
    let all = Cli::command().find_subcommand("serve").unwrap().get_arguments().cloned().collect::<Vec<_>>();
    let without: Vec<_> = all.iter().filter(|arg| !keyed.contains(arg)).map(|arg| arg.get_id().as_str()).collect();
    assert_eq!(without, ["config", "zones", "serve_migrated", "test_backup"]);
    for arg in keyed {
        let expected = format!("CAIRN_{}", arg.get_long().unwrap().to_uppercase().replace('-', "_"));
        assert_eq!(arg.get_env().unwrap().to_str().unwrap(), expected);
    }
}

#[test]
fn the_default_limits_are_those_of_the_s3_layer() {
    let limits = serve("", &[], "").unwrap().limits.limits(crate::memory::Budget::detect(Some(4 << 30)));
    assert_eq!(format!("{limits:?}"), format!("{:?}", cairn_s3::Limits::default()));
}

#[test]
fn short_help_fits_two_screens_and_long_help_has_every_name() {
    let short = command("serve -h", &[], "").unwrap_err();
    assert!(short.lines().count() <= 48 && short.lines().all(|line| line.len() <= 100), "{short}");
    let long = command("serve --help", &[("CAIRN_LISTEN", "invalid")], "").unwrap_err();
    assert!(read::keyed_options().iter().all(|arg| long.contains(arg.get_env().unwrap().to_str().unwrap())), "{long}");
    for name in [crate::root_key::ID_VARIABLE, crate::root_key::SECRET_VARIABLE] {
        assert!(short.contains(name) && long.contains(name), "{name}");
    }
}

#[test]
fn the_example_in_the_reference_is_valid() {
    let example = PAGE.split("```toml\n").nth(1).and_then(|rest| rest.split("```").next()).unwrap();
    let options = serve("", &[], example).unwrap();
    assert_eq!(options.file_zones.len(), 3);
    assert_eq!(options.file_zones[2].directory.as_deref(), Some(Path::new("/mnt/lucerne")));
    assert_eq!((options.listen.port(), options.own_zone.unwrap().as_str()), (9000, "geneva"));
    assert_eq!(options.domains, ["s3.example", "s3.internal.example"]);
    assert!(options.limits.http2 && options.catalog_cache_size == Some(1 << 30));
}

#[test]
fn a_flag_overrides_a_variable_which_overrides_the_file() {
    let file = "[s3]\nregion = \"eu\"\nlisten = \"127.0.0.1:9001\"\n[limits]\nmax_requests = 1_000\nhttp2 = false\n";
    let options = serve("--region us", &[("CAIRN_REGION", "ap"), ("CAIRN_LISTEN", "127.0.0.1:9002")], file).unwrap();
    assert_eq!((options.region.as_str(), options.listen.port()), ("us", 9002));
    assert_eq!((options.limits.max_requests, options.limits.http2, options.limits.max_headers), (Some(1000), false, 512));
    assert!(serve("--listen :1", &[("CAIRN_LISTEN", "overridden")], "").is_ok());
    let doctor = command("doctor --json", &[("CAIRN_CONFIG", "FILE")], file).unwrap();
    assert!(matches!(doctor, Command::Doctor(doctor) if doctor.serve.region == "eu" && doctor.json));
}

#[test]
fn every_source_accepts_units_and_common_spellings() {
    let by_flags = "--max-object-size 10GiB --scrub-interval 7d --http2 NO --listen localhost:9 --log-format JSON --domain a,b";
    let options = serve(by_flags, &[], "").unwrap();
    assert_eq!((options.max_object_size, options.scrub_pause().as_secs(), options.limits.http2), (10 << 30, 604_800, false));
    assert_eq!((options.listen.to_string().as_str(), options.monitoring.log_format), ("127.0.0.1:9", LogFormat::Json));
    let variables = [
        ("CAIRN_MAX_OBJECT_SIZE", "10 Gi"),
        ("CAIRN_SCRUB_INTERVAL", "168h\r"),
        ("CAIRN_HTTP2", "0"),
        ("CAIRN_LISTEN", " localhost:9"),
        ("CAIRN_LOG_FORMAT", "Json "),
        ("CAIRN_DOMAIN", "a, b"),
    ];
    let file = "\u{feff}[s3]\r\nmax_object_size = \"10GiB\"\r\nlisten = \"localhost:9\"\r\ndomains = \"a,b\"\r\n\
                [scrub]\r\ninterval = \"1w\"\r\n[limits]\r\nhttp2 = \"off\"\r\n[log]\r\nformat = \"JSON\"\r\n";
    let utf16: Vec<u8> = file.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let expected = values(options);
    for other in [serve("", &variables, ""), serve("", &[], file), serve("", &[], utf16)] {
        assert_eq!(values(other.unwrap()), expected);
    }
}

#[test]
fn a_unit_belongs_to_the_value_and_not_to_the_name() {
    assert_error(serve("--idle-timeout 30", &[], ""), &["--idle-timeout", "with a unit"]);
    assert_error(serve("--trash-days 30", &[], ""), &["unexpected argument '--trash-days'"]);
    assert_error(serve("", &[("CAIRN_TRASH_DAYS", "30")], ""), &["unknown variable CAIRN_TRASH_DAYS"]);
    assert_rejects("[trash]\ndays = 30\n", &["line 2: unknown key days in [trash]"]);
}

#[test]
fn an_empty_variable_is_unset_for_every_subcommand() {
    fn collect(command: &clap::Command) -> Vec<String> {
        let own = command.get_arguments().filter_map(|arg| Some(arg.get_env()?.display().to_string()));
        own.chain(command.get_subcommands().flat_map(collect)).collect()
    }
    let names = [collect(&Cli::command()), vec!["CAIRN_UNKNOWN".to_owned()]].concat();
    for blank in ["", " \r"] {
        let variables: Vec<_> = names.iter().map(|name| (name.as_str(), blank)).collect();
        for line in ["serve", "doctor", "admin zone status", "crd", OPERATOR] {
            assert_eq!(format!("{:?}", command(line, &variables, "").unwrap()), format!("{:?}", command(line, &[], "").unwrap()));
        }
        assert_error(command("operator", &variables, ""), &["required", "--admin-endpoint"]);
    }
}

#[test]
fn required_and_nested_options_come_from_variables_too() {
    let variables = [("CAIRN_ADMIN_ENDPOINT", "https://a.invalid"), ("CAIRN_S3_ENDPOINT", "s"), ("CAIRN_ADMIN_CLIENT_KEY", "k")];
    let operator = command("operator --client-cert c", &variables, "").unwrap();
    assert!(matches!(operator, Command::Operator(options) if options.store.admin_endpoint == "https://a.invalid"));
    assert_error(command("operator", &variables, ""), &["CAIRN_ADMIN_CLIENT_KEY is set without --client-cert"]);
    let key = [("CAIRN_ACCESS_KEY_ID", "IMPORTED"), ("CAIRN_SECRET_ACCESS_KEY", "-secret")];
    assert!(format!("{:?}", command("admin key import --bucket b", &key, "").unwrap()).contains("IMPORTED"));
}

#[test]
fn errors_name_the_flag_variable_or_key_that_was_set() {
    assert_error(serve("", &[("CAIRN_MAX_REQUESTS", "0")], ""), &["'0' for CAIRN_MAX_REQUESTS", "from 1 to 1000000"]);
    assert_error(serve("", &[("CAIRN_TRASH_RETENTION", "9999d")], ""), &["'9999d' for CAIRN_TRASH_RETENTION", "to 3650d"]);
    assert_error(serve("--undo-period 366d", &[], ""), &["'366d' for '--undo-period", "to 365d, or none"]);
    assert_error(serve("", &[("CAIRN_UNDO_PERIOD", "1m")], ""), &["minutes or months"]);
    assert_error(serve("--trash-retention soon", &[], ""), &["'soon' for '--trash-retention"]);
    assert_error(command("crd", &[("CAIRN_API_GROUP", "!")], ""), &["CAIRN_API_GROUP"]);
    let file = "[admin_api]\nlisten = \"127.0.0.1:0\"\ntoken_file = \"t\"\n[s3]\ntls_key = \"k\"\n";
    assert!(serve("--tls-cert c", &[], file).is_ok());
    assert_rejects(file, &["s3.tls_key is set without --tls-cert"]);
    assert_rejects("[admin_api]\ntoken_file = \"t\"\n", &["admin_api.token_file is set without --admin-api-listen"]);
    assert_error(serve("", &[("CAIRN_POSTGRESQL", "host=a password=hidden")], ""), &["CAIRN_POSTGRESQL is set, but"]);
    assert_error(command("serve", &[("CAIRN_CONFIG", "missing.toml")], ""), &["CAIRN_CONFIG: missing.toml cannot be read"]);
}

#[test]
fn an_unknown_variable_is_an_error_unless_kubernetes_docker_or_a_test_sets_it() {
    let foreign = [
        ("CAIRN_SERVICE_HOST", "10.0.0.1"),
        ("CAIRN_PORT", "tcp://10.0.0.1:9000"),
        ("CAIRN_S3_SERVICE_PORT", "443"),
        ("CAIRN_S3_SERVICE_PORT_HTTPS", "443"),
        ("CAIRN_S3_PORT_443_TCP_ADDR", "10.0.0.1"),
        ("CAIRN_NAME", "/app/cairn"),
        ("CAIRN_ENV_CAIRN_BUCKETS", "photos"),
        ("CAIRN_LONG", "1"),
        ("CAIRN_TEST_CA", "ca.pem"),
        ("CAIRNS", "1"),
    ];
    for variable in foreign {
        assert!(command("crd", &[variable], "").is_ok(), "{variable:?}");
    }
    let unknown = [("CAIRN_LISEN", "s3cr3t"), ("CAIRN_PORT", "9001"), ("CAIRN_NAME", "geneva")];
    for line in ["serve", "doctor", "admin zone status", OPERATOR] {
        let error = command(line, &unknown, "").unwrap_err();
        assert!(error.starts_with("unknown variable CAIRN_LISEN. Did you mean CAIRN_LISTEN?"), "{error}");
        assert!(error.contains("CAIRN_PORT.") && error.contains("CAIRN_NAME.") && !error.contains("s3cr3t"), "{error}");
    }
    assert_error(command("serve --help", &unknown, ""), &["Usage:"]);
    assert_error(command("promotion-gate approve", &unknown, ""), &["required arguments"]);
}

#[test]
fn a_rate_that_may_mean_bits_gets_a_warning() {
    let invocation = invoke("serve", &[("CAIRN_REPAIR_RATE", "100Mb/s")], "");
    assert!(invocation.cli.is_ok());
    assert!(invocation.warnings.concat().starts_with("CAIRN_REPAIR_RATE: 100Mb/s is read as bytes"), "{:?}", invocation.warnings);
    assert_eq!(invoke("serve --repair-rate 100MB/s", &[], "").warnings, [""; 0]);
}

#[test]
fn admin_commands_find_the_data_directory_in_the_file() {
    let data = |line: &str, variables: &[(&str, &str)]| match command(line, variables, "data = \"/from-file\"\n")? {
        Command::Admin(options) => Ok::<_, String>(options.common.data.display().to_string()),
        other => panic!("{other:?}"),
    };
    assert_eq!(data("admin --config FILE zone status", &[]).unwrap(), "/from-file");
    assert_eq!(data("admin zone status --config FILE", &[]).unwrap(), "/from-file");
    assert_eq!(data("admin zone status", &[("CAIRN_CONFIG", "FILE")]).unwrap(), "/from-file");
    assert_eq!(data("admin zone status", &[("CAIRN_CONFIG", "FILE"), ("CAIRN_DATA", "d")]).unwrap(), "d");
    assert_eq!(data("admin zone status --data d", &[("CAIRN_CONFIG", "/missing")]).unwrap(), "d");
    assert_error(data("admin zone status", &[("CAIRN_CONFIG", "/missing")]), &["CAIRN_CONFIG: /missing cannot be read"]);
}

#[test]
fn a_tilde_is_rejected_unless_an_earlier_release_made_it_a_directory() {
    let zones = "[[zones]]\nname = 'a'\ndirectory = '~/a'";
    for (flags, variables, content) in [
        ("--data=~/cairn", &[][..], ""),
        ("--zone=a=~/a", &[], ""),
        ("", &[("CAIRN_DATA", "~")], ""),
        ("", &[], "data = '~anna/cairn'"),
        ("", &[], zones),
    ] {
        assert_error(serve(flags, variables, content), &["only a shell expands ~"]);
    }
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("cairn.toml");
    std::fs::write(&file, "data = '~/cairn'").unwrap();
    std::fs::create_dir(directory.path().join("~")).unwrap();
    assert_eq!(of_file(&file).unwrap().data, directory.path().join("~/cairn"));
}

#[test]
fn a_region_that_no_client_can_sign_for_is_rejected() {
    assert_rejects("s3.region = 'eu\u{2013}central'", &["s3.region", "U+2013"]);
    assert_error(serve("", &[("CAIRN_REGION", "Geneva, CH")], ""), &["CAIRN_REGION", "','"]);
    assert_error(command(&format!("{OPERATOR} --region a/b"), &[], ""), &["--region", "'/'"]);
    assert_eq!(serve("", &[], "s3.region = ' my_Site.1 '").unwrap().region, "my_Site.1");
}

#[test]
fn a_syntax_error_names_its_cause() {
    assert_rejects("data = \u{2018}a\u{2019}", &["line 1", "curly quote"]);
    assert_rejects("\n\u{200b}data = 'é'", &["line 2", "U+200B"]);
    assert_rejects("[s3]\ndomains = ['é', s3.example.org] # \u{201c}", &["line 2", "in quotes"]);
    assert_rejects("[zones]\nname = 'a'\n[zones]\nname = 'b'", &["line 3", "[[zones]]"]);
    assert_rejects("[[zones]]\nname = 'a'\nmasters = []", &["line 3", "masters is empty"]);
}

#[test]
fn relative_paths_start_at_the_file() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("cairn.toml");
    std::fs::write(&file, "data = \"store\"\n[s3]\ntls_cert = \"/etc/a.pem\"\ntls_key = \"a.key\"\n").unwrap();
    let options = of_file(&file).unwrap();
    assert_eq!((options.data, options.tls_cert.unwrap()), (directory.path().join("store"), "/etc/a.pem".into()));
    std::fs::write(&file, "").unwrap();
    assert_error(of_file(&file), &["does not say where the store is"]);
}

#[test]
fn file_errors_have_a_line_number_and_a_suggestion() {
    assert_rejects("\n[s3]\nlisen = \"127.0.0.1:9000\"\n", &["line 3: unknown key lisen in [s3]", "Did you mean listen?"]);
    assert_rejects("[s3]\nmax_connections = 3\n", &["line 2:", "Did you mean max_connections in [limits]?"]);
    assert_rejects("region = \"eu\"\n", &["line 1:", "at the top level", "Did you mean region in [s3]?"]);
    assert_rejects("[limit]\n", &["line 1: unknown table [limit]", "[limits]"]);
    assert_rejects("s3 = 3\n", &["line 1: s3 is a table"]);
    assert_rejects("[s3]\nlisten = 9000\n", &["line 2: invalid value '9000' for s3.listen", "IP:PORT"]);
    assert_rejects("[s3]\nregion = 1\n", &["line 2: s3.region must be a string in quotes"]);
    assert_rejects("[limits]\nmax_requests = 0\n", &["line 2:", "limits.max_requests", "from 1 to 1000000"]);
    assert_rejects("[log]\naccess = \"al\"\n", &["line 2:", "log.access", "errors, changes, all"]);
    assert_rejects("[s3]\nregion = \"a\"\nregion = \"b\"\n", &["line 3: invalid TOML"]);
    let secret = serve("", &[], "[s3]\nsecret_access_key = \"hidden\"\n").unwrap_err();
    assert!(secret.contains("line 2:") && secret.contains("Secrets do not belong") && !secret.contains("hidden"), "{secret}");
}

#[test]
fn the_index_sync_is_skipped_only_in_a_zone_that_asks_for_it() {
    let key = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&key, "0f".repeat(32)).unwrap();
    let zone = |name: &str, more: &str| format!("[[zones]]\nname = \"{name}\"\nmasters = [\"{name}.invalid:9333\"]\n{more}\n");
    let zones = [zone("a", ""), zone("b", "skip_index_sync = true"), zone("c", "skip_index_sync = \"no\"")].concat();
    let file = format!("[postgresql]\nconnection = \"host=a\"\nfailover = \"external\"\n{zones}");
    let options = serve("", &[("CAIRN_MASTER_KEY_FILE", key.path().to_str().unwrap())], file).unwrap();
    let settings = crate::clustered_options::settings(&options, cairn_catalog::Limits::default()).unwrap().unwrap();
    assert_eq!(settings.zones.iter().map(|zone| zone.cluster.skip_index_sync).collect::<Vec<_>>(), [false, true, false]);
    assert_rejects(&zone("a", "skip_index_sync = \"4.54\""), &["line 4: skip_index_sync must be true or false"]);
    assert_rejects("[[zones]]\nname = \"a\"\nskip_index_sync = true\n", &["skip_index_sync applies only to SeaweedFS zones"]);
}

/// P14.
#[test]
fn every_database_needs_a_witness_or_external_failover() {
    let key = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&key, "0f".repeat(32)).unwrap();
    let zones =
        ["a", "b", "c"].map(|name| format!("[[zones]]\nname = \"{name}\"\nmasters = [\"{name}.invalid:9333\"]\n")).concat();
    let etcd = "[patroni]\netcd = [\"http://etcd.invalid:2379\"]";
    for (first, additional, expected) in [
        ("", "", Err("catalog database 0: ")),
        ("watchdog = true", "", Err("catalog database 0: ")),
        ("failover = \"external\"", "failover = \"gated\"", Err("catalog database 1: ")),
        (etcd, "patroni_etcd = []", Err("catalog database 1: ")),
        (etcd, "patroni_etcd = []\nfailover = \"external\"", Ok([true, false])),
        (etcd, "", Ok([true, true])),
        (etcd, "failover = \"external\"", Ok([true, false])),
        ("failover = \"external\"", "", Ok([false, false])),
        ("replication = \"waived\"", "", Ok([false, false])),
    ] {
        let additional = format!("[[additional_databases]]\nconnection = \"host=b\"\n{additional}");
        let file = format!("[postgresql]\nconnection = \"host=a\"\n{first}\n{additional}\n{zones}");
        let options = serve("", &[("CAIRN_MASTER_KEY_FILE", key.path().to_str().unwrap())], &file).unwrap();
        match (crate::clustered_options::settings(&options, cairn_catalog::Limits::default()), expected) {
            (Ok(Some(settings)), Ok(gates)) => {
                assert_eq!([&settings.database, &settings.additional[0]].map(|database| database.postgres.needs_gate()), gates);
            }
            (Err(error), Err(start)) => {
                assert!(error.0.starts_with(start) && error.0.contains("failover to external"), "{error}");
                assert_eq!(error.0.contains("[[additional_databases]]"), start.contains('1'), "{error}");
            }
            _ => panic!("expected {expected:?} for {file}"),
        }
    }
    assert_rejects("[[additional_databases]]\nfailover = \"none\"\n", &["line 2: failover must be gated or external"]);
}

#[test]
fn there_are_three_zones_with_distinct_names() {
    let with = |first: &str| format!("[[zones]]\n{first}[[zones]]\nname = \"a\"\n[[zones]]\nname = \"b\"\n");
    assert_rejects(&with(""), &["line 1: this zone has no name"]);
    assert_rejects(&with("name = 3\n"), &["line 2: name must be a string"]);
    assert_rejects(&with("name = \"C!\"\n"), &["line 2:"]);
    assert_rejects(&with("name = \"b\"\n"), &["line 5: zone b is listed twice"]);
    assert_rejects(
        &with("name = \"c\"\ndirectroy = \"/mnt/c\"\n"),
        &["line 3: unknown key directroy", "Did you mean directory?"],
    );
    assert_rejects("[[zones]]\nname = \"a\"\n", &["line 1: a store has three zones, but the file has 1"]);
    assert_rejects("[zones.a]\n", &["line 1: zones must be an array of tables"]);
    assert_rejects("zones = [1]\n", &["line 1: a zone must be a table"]);
    let three = with("name = \"c\"\ndirectory = \"/mnt/c\"\n");
    assert_error(serve("--zone x=1 --zone y=2 --zone z=3", &[], &three), &["use only one"]);
    let options = serve("--own-zone a", &[], &three).unwrap();
    let locations = crate::data_directory::configured_locations(Path::new("/data"), &[], &options.file_zones).unwrap();
    assert_eq!(locations.each_ref().map(|location| location.path.display().to_string()), ["/mnt/c", "/data/a", "/data/b"]);
    let names = locations.each_ref().map(|location| &location.name);
    assert_eq!(names.map(cairn_types::ZoneName::as_str), ["c", "a", "b"], "file order");
    let preference = crate::data_directory::preference(names, options.own_zone.as_ref()).unwrap();
    assert_eq!(preference.map(cairn_types::ZoneIndex::get), [1, 2, 0]);
    assert!(crate::data_directory::preference(names, Some(&"d".parse().unwrap())).is_err());
}

#[test]
fn the_primary_wait_sets_the_deadlines_of_every_database_and_of_the_store() {
    let key = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&key, "0f".repeat(32)).unwrap();
    let zones =
        ["a", "b", "c"].map(|name| format!("[[zones]]\nname = \"{name}\"\nmasters = [\"{name}.invalid:9333\"]\n")).concat();
    for (wait, seconds, closed_after) in [("", 45, 60), ("primary_wait = \"2m\"", 120, 135), ("primary_wait = \"10s\"", 10, 60)] {
        let file = format!(
            "[postgresql]\nconnection = \"host=a\"\nfailover = \"external\"\n{wait}\n[[additional_databases]]\nconnection = \"host=b\"\n{zones}"
        );
        let options = serve("", &[("CAIRN_MASTER_KEY_FILE", key.path().to_str().unwrap())], file).unwrap();
        let settings = crate::clustered_options::settings(&options, cairn_catalog::Limits::default()).unwrap().unwrap();
        let store = crate::foundation::clustered_store_config(options.postgresql.primary_wait);
        let waits = [
            settings.database.postgres.wait_max,
            settings.additional[0].postgres.wait_max,
            store.request_timeout,
            store.session.silence_max,
        ];
        assert_eq!((waits, store.session_silence_max.as_secs()), ([Duration::from_secs(seconds); 4], closed_after));
    }
}
