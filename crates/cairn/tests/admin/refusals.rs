//! Startup failures of the real binary: the message gives the cause and the next step, the exit code tells usage errors from
//! other failures, and no store is created.

use std::net::TcpListener;
use std::path::Path;

use cairn_testkit::gateway::Gateway;

use crate::common::{Outcome, assert_contains};
use crate::service::cairn;

/// Runs `cairn serve`, which must exit by itself.
fn serve(directory: &Path, arguments: &[&str], variables: &[(&str, &str)]) -> Outcome {
    let outcome =
        Outcome::of(cairn(directory).arg("serve").args(arguments).current_dir(directory).envs(variables.iter().copied()));
    assert!(outcome.output.is_empty(), "{outcome:?}");
    outcome
}

fn assert_fails(refused: &Outcome, code: i32, parts: &[&str]) {
    assert_eq!(refused.code, code, "{}", refused.error);
    assert!(!refused.error.contains("panicked"), "{}", refused.error);
    assert_contains(&refused.error, parts);
}

#[test]
fn an_invalid_command_line_is_explained() {
    let root = tempfile::tempdir().unwrap();
    let serve = |arguments: &[&str]| serve(root.path(), arguments, &[]);
    assert_fails(&serve(&["--lisen", "127.0.0.1:0"]), 2, &["--lisen", "--listen"]);
    assert_fails(&serve(&["--listen", "gateway.invalid:9000"]), 2, &["IP:PORT", "127.0.0.1:9000"]);
    assert_fails(&serve(&["--max-object-size", "5 tons"]), 2, &["expected a size"]);
    assert_fails(&serve(&["--tls-cert", "chain.pem"]), 2, &["--tls-key"]);
    assert_fails(&serve(&["--zone", "geneva"]), 2, &["NAME=DIR"]);
    assert_fails(&serve(&["--zone", "geneva=a", "--zone", "gland=b"]), 1, &["three times or not at all", "2 times"]);
    assert_fails(
        &serve(&["--zone", "geneva=a", "--zone", "gland=a", "--zone", "lucerne=b"]),
        1,
        &["geneva and gland must differ", "--zone NAME=DIR"],
    );
    assert_fails(&serve(&["--tls-cert", "chain.pem", "--tls-key", "key.pem"]), 1, &["chain.pem cannot be read"]);
    assert!(!root.path().join("a").exists() && !root.path().join("cairn-data/geneva").exists());
}

#[test]
fn an_invalid_file_is_explained_and_variables_override_the_file() {
    let root = tempfile::tempdir().unwrap();
    std::fs::write(root.path().join("cairn.toml"), "data = \"of-the-file\"\n\n[s3]\nlisen = \"127.0.0.1:0\"\n").unwrap();
    let wrong = serve(root.path(), &["--config", "cairn.toml"], &[]);
    assert_fails(&wrong, 2, &["cairn.toml, line 4: unknown key lisen in [s3]. Did you mean listen?"]);
    assert_fails(&serve(root.path(), &[], &[("CAIRN_CONFIG", "none.toml")]), 2, &["CAIRN_CONFIG: none.toml cannot be read"]);
    // Each source names a regular file, so the error shows which one took precedence.
    for file in ["of-the-file", "of-the-variable", "of-the-flag"] {
        std::fs::write(root.path().join(file), "mine").unwrap();
    }
    std::fs::write(root.path().join("cairn.toml"), "data = \"of-the-file\"\n").unwrap();
    let arguments = ["--config", "cairn.toml"];
    assert_fails(&serve(root.path(), &arguments, &[]), 1, &["of-the-file cannot be used", "with data."]);
    let variable = [("CAIRN_DATA", "of-the-variable")];
    assert_fails(&serve(root.path(), &arguments, &variable), 1, &["of-the-variable cannot be used", "with CAIRN_DATA."]);
    let with_flag = ["--config", "cairn.toml", "--data", "of-the-flag"];
    assert_fails(&serve(root.path(), &with_flag, &variable), 1, &["of-the-flag cannot be used"]);
}

#[test]
fn an_unusable_data_directory_is_not_modified() {
    let root = tempfile::tempdir().unwrap();
    std::fs::write(root.path().join("file"), "mine").unwrap();
    assert_fails(&serve(root.path(), &["--data", "file"], &[]), 1, &["file cannot be used", "Set another directory with --data"]);
    assert_fails(&serve(root.path(), &["--data", "file/below"], &[]), 1, &["file/below cannot be used", "--data"]);
    assert_eq!(std::fs::read(root.path().join("file")).unwrap(), b"mine");
}

#[test]
fn an_address_in_use_is_reported_with_its_option() {
    let root = tempfile::tempdir().unwrap();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    assert_fails(&serve(root.path(), &["--listen", &address], &[]), 1, &[&address, "--listen"]);
    let administration = ["--listen", "127.0.0.1:0", "--health-listen", &address];
    assert_fails(&serve(root.path(), &administration, &[]), 1, &[&address, "--health-listen"]);
    for name in ["CAIRN_HEALTH_LISTEN", "CAIRN_METRICS_LISTEN"] {
        assert_fails(&serve(root.path(), &["--listen", "127.0.0.1:0"], &[(name, &address)]), 1, &[&address, name]);
    }
    assert!(!root.path().join("cairn-data/geneva").exists(), "a store was made by a start that failed");
}

#[test]
fn an_invalid_root_key_is_rejected_before_the_store_is_created() {
    let root = tempfile::tempdir().unwrap();
    let arguments = ["--listen", "127.0.0.1:0"];
    let half = serve(root.path(), &arguments, &[("CAIRN_ROOT_ACCESS_KEY_ID", "A")]);
    assert_fails(&half, 1, &["set both CAIRN_ROOT_ACCESS_KEY_ID and CAIRN_ROOT_SECRET_ACCESS_KEY, or neither"]);
    let short = [("CAIRN_ROOT_ACCESS_KEY_ID", "A"), ("CAIRN_ROOT_SECRET_ACCESS_KEY", "s")];
    assert_fails(&serve(root.path(), &arguments, &short), 1, &["cannot be used", "a secret access key must have"]);
    std::fs::write(root.path().join("cairn-data/root-credentials"), "nothing").unwrap();
    assert_fails(&serve(root.path(), &arguments, &[]), 1, &["is not a root key", "Restore it, or remove it"]);
    assert!(!root.path().join("cairn-data/geneva").exists());
}

/// L8: two missing zones are not recreated.
#[test]
fn two_missing_zones_prevent_the_start() {
    let root = tempfile::tempdir().unwrap();
    let data = root.path().join("cairn-data");
    let mut service = cairn(root.path());
    service.args(["serve", "--listen", "127.0.0.1:0", "--data"]).arg(&data);
    let running = Gateway::start(&mut service, root.path()).unwrap();
    // A second gateway cannot use the same directory.
    assert_fails(&serve(root.path(), &["--listen", "127.0.0.1:0"], &[]), 1, &["another process is using", "Stop it first"]);
    running.kill();
    for zone in ["geneva", "gland"] {
        std::fs::remove_dir_all(data.join(zone)).unwrap();
    }
    let refused = serve(root.path(), &["--listen", "127.0.0.1:0"], &[]);
    assert_fails(&refused, 1, &["needs two zones that can vote, and 1 can", "geneva: empty", "put its directory back"]);
    assert!(!data.join("geneva").exists() && !data.join("admin.sock").exists());
}

/// K2: the API is not served over the network without TLS, without a credential, or with a guessable or world-readable one.
#[test]
fn administration_over_the_network_is_not_served_openly() {
    let root = tempfile::tempdir().unwrap();
    let listen = ["--listen", "127.0.0.1:0", "--admin-api-listen", "127.0.0.1:0"];
    let refused = |more: &[&str], variables: &[(&str, &str)], code: i32, parts: &[&str]| {
        let refused = serve(root.path(), &[&listen[..], more].concat(), variables);
        assert_fails(&refused, code, parts);
    };
    let token = "0f1e2d3c4b5a69788796a5b4c3d2e1f00f1e2d3c4b5a69788796a5b4c3d2e1f0";
    let tls = ["--admin-api-tls-cert", "chain.pem", "--admin-api-tls-key", "key.pem"];
    let with_file = [&tls[..], &["--admin-api-token-file", "tokens"]].concat();
    let file = root.path().join("tokens");
    let write = |text: &str, mode: u32| {
        use std::os::unix::fs::PermissionsExt;
        std::fs::write(&file, text).unwrap();
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(mode)).unwrap();
    };

    refused(&[], &[("CAIRN_ADMIN_API_TOKEN", token)], 1, &["it requires TLS", "--admin-api-tls-cert", "--tls-cert"]);
    refused(
        &tls,
        &[],
        1,
        &["no credentials are configured", "--admin-api-token-file", "openssl rand -hex 32", "--admin-api-client-ca"],
    );
    refused(&with_file, &[], 1, &["--admin-api-token-file: ", "tokens cannot be read"]);
    write("secret\n", 0o600);
    refused(&with_file, &[], 1, &["tokens: line 1: a token needs at least 32 random bytes", "openssl rand"]);
    write("", 0o600);
    refused(&with_file, &[], 1, &["there is no token"]);
    write(token, 0o644);
    refused(&with_file, &[], 1, &["its mode is 0644", "chmod 600"]);
    write(token, 0o600);
    refused(&with_file, &[], 1, &["--admin-api-tls-cert: the TLS file", "chain.pem cannot be read"]);
    refused(&with_file, &[("CAIRN_ADMIN_API_TOKEN", token)], 1, &["either --admin-api-token-file or CAIRN_ADMIN_API_TOKEN"]);
    refused(&tls, &[("CAIRN_ADMIN_API_TOKEN", "guess-me")], 1, &["CAIRN_ADMIN_API_TOKEN: line 1: a token needs"]);
    refused(&["--admin-api-tls-cert", "chain.pem"], &[], 2, &["--admin-api-tls-key"]);
    let nowhere = serve(root.path(), &["--admin-api-token-file", "tokens"], &[]);
    assert_fails(&nowhere, 2, &["--admin-api-listen"]);
    assert!(!root.path().join("cairn-data/geneva").exists() && !root.path().join("cairn-data/admin.sock").exists());
}

#[test]
fn settings_that_could_have_no_effect_are_refused() {
    let root = tempfile::tempdir().unwrap();
    // A start with valid options fails at this data directory.
    std::fs::write(root.path().join("file"), "").unwrap();
    let serve = |flag, value| serve(root.path(), &["--data", "file", flag, value], &[]);
    for domain in ["s3.example:9000", "https://s3.example", "*.s3.example", ".s3.example", "a.example b.example"] {
        assert_fails(&serve("--domain", domain), 2, &["such as s3.example.org"]);
    }
    for flag in ["--postgresql-password-file", "--postgresql-ca", "--patroni-etcd", "--patroni-etcd-ca"] {
        assert_fails(&serve(flag, "something"), 2, &[flag, "without --postgresql"]);
    }
    for (flag, value) in [("--domain", "S3.example,my_host,s3.example."), ("--domain", ""), ("--patroni-etcd", "")] {
        assert_fails(&serve(flag, value), 1, &["file cannot be used"]);
    }
}

/// Returns the `message` of each line, all of which must be JSON objects.
fn json_messages(output: &str) -> String {
    let parse = |line| serde_json::from_str::<serde_json::Value>(line).unwrap_or_else(|_| panic!("not JSON: {line}"));
    output.lines().map(|line| parse(line)["message"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn with_json_logs_startup_errors_and_warnings_are_json() {
    let root = tempfile::tempdir().unwrap();
    std::fs::write(root.path().join("cairn.toml"), "[s3]\nlisen = 1\n[log]\nformat = \"json\"\n").unwrap();
    let json = ("CAIRN_LOG_FORMAT", "json");
    for (arguments, variables, code, expected) in [
        (&["--lisen", "x", "--log-format", "json"][..], &[][..], 2, "--lisen"),
        (&["--config", "cairn.toml"], &[], 2, "unknown key lisen"),
        (&["--data", "cairn.toml"], &[json, ("CAIRN_LOG", "off")], 1, "cairn.toml cannot be used"),
        (&["--data", "cairn.toml"], &[json, ("CAIRN_LOG", ""), ("CAIRN_REGOIN", "eu")], 2, "Did you mean CAIRN_REGION?"),
    ] {
        let refused = serve(root.path(), arguments, variables);
        assert!(refused.code == code && json_messages(&refused.error).contains(expected), "{}", refused.error);
    }
    let mut operator = cairn(root.path());
    operator.args(["operator", "--log-format=json", "--admin-endpoint=none", "--s3-endpoint=none", "--s3-ca-cert=missing.pem"]);
    let errors = Outcome::of(operator.current_dir(root.path())).error;
    assert!(json_messages(&errors).contains("--s3-ca-cert: missing.pem cannot be read"));
}

#[test]
fn with_json_logs_the_banner_and_the_shutdown_are_json() {
    let root = tempfile::tempdir().unwrap();
    let mut command = cairn(root.path());
    command.args(["serve", "--listen", "localhost:0", "--log-format", "json"]).current_dir(root.path());
    command.envs(["CAIRN_DATA", "CAIRN_ROOT_ACCESS_KEY_ID", "CAIRN_ROOT_SECRET_ACCESS_KEY"].map(|name| (name, "")));
    let mut output = Gateway::start(&mut command, root.path()).unwrap().stop();
    output += &std::fs::read_to_string(root.path().join("log")).unwrap();
    let messages = json_messages(&output);
    assert!(messages.contains("Cairn serves S3 at") && messages.contains("Stopped."), "{output}");
}
