//! The file's syntax and the options. The suite `vault` tests the client against a real server.

use std::os::unix::fs::PermissionsExt;

use clap::Parser;

use super::options::VaultOptions;
use super::*;

async fn read(text: &str) -> Result<Vec<[u8; 32]>, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, text).unwrap();
    let keys = unwrap_once(Some(&KeyFile::read(file.path(), None)?)).await?;
    Ok(keys.keys().map(|key| *key.expose()).collect())
}

#[tokio::test]
async fn keys_are_read_as_editors_save_them() {
    let one = "0f".repeat(32);
    let two = "1E".repeat(32);
    assert_eq!(read(&format!("{one}\n")).await.unwrap(), [[15; 32]]);
    assert_eq!(read(&format!("\u{feff} {two}\r\n")).await.unwrap(), [[30; 32]]);
    for text in [
        format!("{one}\r\n\r\n# added in May\r\nnote\r\n\u{feff}{two} \r\n{one}"),
        format!("# production\n\n{one} # until May\n{two}\t#new\n#{}", "2d".repeat(32)),
    ] {
        assert_eq!(read(&text).await.unwrap(), [[15; 32], [30; 32]]);
    }
}

#[tokio::test]
async fn an_invalid_master_key_is_explained_but_not_shown() {
    for wrong in ["0f".repeat(31), "0g".repeat(32), "é".repeat(32), "0f".repeat(33)] {
        let message = read(&wrong).await.unwrap_err();
        assert!(message.contains("openssl rand -hex 32") && !message.contains(&wrong), "{message}");
    }
    assert!(read("\n").await.unwrap_err().contains("is empty"));
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "0f".repeat(32)).unwrap();
    std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o644)).unwrap();
    assert!(KeyFile::read(file.path(), None).is_err(), "others can read it");
}

// C5
#[tokio::test]
async fn a_wrapped_key_is_never_ignored() {
    let message = read(&format!("{}\nvault:v1:AAAA", "0f".repeat(32))).await.unwrap_err();
    assert!(message.contains("line 2") && message.contains("no Vault is configured"), "{message}");
}

#[derive(Parser)]
struct Options {
    #[command(flatten)]
    vault: VaultOptions,
}

fn client(arguments: &str) -> Result<vault::Vault, String> {
    let options = Options::try_parse_from(["cairn"].into_iter().chain(arguments.split(' ')));
    Ok(options.map_err(|error| error.to_string())?.vault.client()?.unwrap())
}

#[test]
fn options_that_cannot_work_or_would_expose_the_key_are_refused() {
    for (arguments, cause) in [
        ("vault.invalid:8200", "http:// or https://"),
        ("https://vault.invalid/v1", "it has a path"),
        ("https://user:hunter2@vault.invalid", "user name or password"),
        ("http://vault.invalid:8200", "unencrypted"),
        ("http://127.0.0.1:8200 --vault-ca ca.pem", "needs an https://"),
        ("https://vault.invalid --vault-ca missing.pem", "missing.pem cannot be read"),
        ("https://vault.invalid --vault-kubernetes-role cairn", "exactly one"),
        ("https://vault.invalid --vault-transit-key a/b", "expected a name"),
        ("https://vault.invalid --vault-transit-mount transit/../sys", "expected a name"),
    ] {
        let message = client(&format!("--vault-token-file token --vault-address {arguments}")).err().unwrap();
        assert!(message.contains(cause) && !message.contains("hunter2"), "{arguments}: {message}");
    }
    assert!(client("--vault-address http://localhost:8200").err().unwrap().contains("exactly one"));
}

#[test]
fn paths_are_accepted_as_vault_lists_them() {
    let arguments = "--vault-address http://vault.invalid:8200/ --vault-allow-without-tls yes --vault-transit-mount /team/transit/ \
                     --vault-kubernetes-role cairn --vault-kubernetes-mount auth/cluster-1/ --vault-namespace admin/";
    let vault = client(arguments).unwrap();
    assert_eq!((&*vault.address, &*vault.mount), ("http://vault.invalid:8200", "team/transit"));
    assert_eq!(vault.namespace.unwrap(), "admin");
    assert!(matches!(vault.login, vault::Login::Kubernetes { mount, .. } if mount == "cluster-1"));
}
