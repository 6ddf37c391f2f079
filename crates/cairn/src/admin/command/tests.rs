use clap::Parser;
use clap::error::ErrorKind;

use super::*;
use crate::cli::{Cli, Command};

fn parse(line: &str) -> Result<AdminOptions, clap::Error> {
    match Cli::try_parse_from(format!("cairn admin {line}").split(' '))?.command {
        Command::Admin(options) => Ok(options),
        other => panic!("{other:?}"),
    }
}

/// Falling back to the local gateway would change the wrong store.
#[test]
fn remote_options_never_fall_back_to_the_local_gateway() {
    for (line, message) in [
        ("zone status --admin-endpoint http://other:9443 --token-file t", "without TLS"),
        ("zone status --admin-endpoint other --token-file t", "https://HOST:PORT"),
        ("zone status --admin-endpoint https://other:9443", "requires credentials"),
        ("zone status --admin-endpoint https://other:9443 --client-cert c", "both --client-cert and --client-key"),
        ("zone status --token-file t", "require --admin-endpoint"),
        ("zone status --ca-cert c", "require --admin-endpoint"),
        ("--client-key k --client-cert c zone status", "require --admin-endpoint"),
    ] {
        let options = parse(line).unwrap();
        let failure = client(&options.common).err().unwrap_or_else(|| panic!("{line}: accepted"));
        assert!(failure.message.contains(message), "{line}: {}", failure.message);
        assert_eq!(run(options), ExitCode::FAILURE, "{line}");
    }
}

#[test]
fn invalid_command_lines_are_rejected() {
    for (line, kind) in [
        ("key create", ErrorKind::MissingRequiredArgument),
        ("key create --read-only", ErrorKind::MissingRequiredArgument),
        ("key create --root --read-only", ErrorKind::ArgumentConflict),
        ("key create --root --tenant t", ErrorKind::ArgumentConflict),
        ("key create --whole-tenant --bucket photos", ErrorKind::ArgumentConflict),
        ("key import --access-key-id AK", ErrorKind::MissingRequiredArgument),
        ("zone choose-history --apply", ErrorKind::MissingRequiredArgument),
        ("zone", ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand),
        ("zone status --output yaml", ErrorKind::InvalidValue),
    ] {
        assert_eq!(parse(line).unwrap_err().kind(), kind, "{line}");
    }
}

#[test]
fn global_options_work_before_and_after_the_subcommand() {
    for line in ["--data /d --output json key list", "key list --data /d --output json"] {
        let options = parse(line).unwrap();
        assert_eq!((options.common.data, options.common.output), (PathBuf::from("/d"), Output::Json), "{line}");
    }
}
