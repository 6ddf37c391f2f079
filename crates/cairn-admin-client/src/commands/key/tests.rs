use clap::Parser;

use super::*;

#[derive(Debug, Parser)]
struct Line {
    #[command(subcommand)]
    command: KeyCommand,
}

fn parse(line: &str) -> Result<Line, clap::Error> {
    Line::try_parse_from(line.split(' '))
}

fn new_key(line: &str) -> NewKey {
    match parse(line).unwrap().command {
        KeyCommand::Create { options, root, .. } => options.key(root, None).unwrap(),
        KeyCommand::Import { options, access_key_id, secret_access_key } => {
            let secret_access_key = secret_access_key.read("\u{feff}from-input\r\nrest".as_bytes()).unwrap();
            options.key(false, Some(Credentials { access_key_id, secret_access_key })).unwrap()
        }
        other => panic!("{other:?}"),
    }
}

fn grants(line: &str) -> Vec<(Scope, Option<String>, Access)> {
    new_key(line).grants.into_iter().map(|grant| (grant.scope, grant.bucket, grant.access)).collect()
}

#[test]
fn flags_map_to_grants() {
    let bucket = |name: &str, access| (Scope::Bucket, Some(name.to_owned()), access);
    assert_eq!(grants("key create --bucket photos"), [bucket("photos", Access::Write)]);
    assert_eq!(grants("key create --bucket photos --read-only"), [bucket("photos", Access::Read)]);
    assert_eq!(grants("key create --bucket a1b --bucket c2d"), [bucket("a1b", Access::Write), bucket("c2d", Access::Write)]);
    assert_eq!(grants("key create --whole-tenant"), [(Scope::Tenant, None, Access::Administer)]);
    assert_eq!(grants("key create --whole-tenant --read-only"), [(Scope::Tenant, None, Access::Read)]);
    assert_eq!(grants("key create --root"), [(Scope::Store, None, Access::Administer)]);
    let import = "key import --access-key-id AK --secret-access-key";
    for flags in ["", " --read-only", " --prefix a/"] {
        let refusal = parse(&format!("{import} s3cr3t-s3cr3t{flags}")).unwrap_err().to_string();
        assert!(refusal.contains("--whole-tenant"), "{refusal}");
    }
    assert_eq!(grants(&format!("{import} s3cr3t-s3cr3t --whole-tenant")), [(Scope::Tenant, None, Access::Administer)]);
    assert_eq!(grants(&format!("{import} s3cr3t-s3cr3t --bucket photos --read-only")), [bucket("photos", Access::Read)]);
}

#[test]
fn a_secret_comes_from_an_argument_or_stdin_and_is_redacted() {
    let secret = |line: &str| new_key(line).credentials.unwrap().secret_access_key.0;
    assert_eq!(secret("key import --bucket b --access-key-id AK --secret-access-key s3cr3t-s3cr3t"), "s3cr3t-s3cr3t");
    assert_eq!(secret("key import --bucket b --access-key-id AK --secret-access-key -"), "from-input");
    let options = parse("key import --bucket b --access-key-id AK --secret-access-key s3cr3t-s3cr3t").unwrap();
    assert!(!format!("{options:?}").contains("s3cr3t"));
    assert!(SecretArgument("-".to_owned()).read(&b"\n"[..]).is_err());
}

#[test]
fn a_secret_on_stdin_may_have_comments_and_white_space_in_any_encoding() {
    for (text, secret) in [
        (" s3cr3t \t\r\n", "s3cr3t"),
        ("\n# the backup job\n#\ns3cr3t # since May\nrest", "s3cr3t"),
        ("#s3#cr3t\nrest", "#s3#cr3t"),
        ("s3cr3t", "s3cr3t"),
    ] {
        let utf16 = |order: fn(u16) -> [u8; 2]| format!("\u{feff}{text}").encode_utf16().flat_map(order).collect::<Vec<_>>();
        for input in [text.as_bytes().to_vec(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            assert_eq!(SecretArgument("-".to_owned()).read(input.as_slice()).unwrap().0, secret, "{text:?}");
        }
    }
}

#[test]
fn flags_map_to_a_scope_for_created_and_imported_keys() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("policy.json");
    std::fs::write(&file, "\u{feff}{}\r\n").unwrap();
    let flags = format!(
        "--own-buckets --account ann --prefix a/ --no-delete --allow-delete a/l --expires 7d --policy {}",
        file.display()
    );
    let text = |text: &str| Some(text.to_owned());
    for command in ["key create", "key import --access-key-id AK --secret-access-key -"] {
        let key = new_key(&format!("{command} {flags}"));
        assert_eq!(key.scope, KeyScope { prefix: text("a/"), no_delete: true, allow_delete: text("a/l"), policy: text("{}") });
        assert_eq!((key.own_buckets, key.grants, key.expires), (true, Vec::new(), text("7d")));
    }
    for flags in
        ["--own-buckets", "--own-buckets --account a --read-only", "--root --no-delete", "--whole-tenant --allow-delete a"]
    {
        assert!(parse(&format!("key create {flags}")).is_err(), "{flags}");
    }
}
