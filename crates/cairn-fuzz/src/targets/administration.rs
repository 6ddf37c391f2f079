//! The admin API's requests, and the files and addresses that administrators write.

use cairn::fuzz;
use cairn_s3::parse_balancer;
use cairn_store::directory::TenantNames;

use crate::{Memory, Part, Target};

pub(super) const TARGET: Target = Target { name: "administration", parts: PARTS, cost: 1 };

const PARTS: &[Part] = &[
    Part { name: "request", run: fuzz::request, seeds: request_seeds, memory: Memory::PerByte(1024) },
    Part { name: "bearer_token", run: fuzz::bearer_token, seeds: bearer_seeds, memory: Memory::PerByte(64) },
    Part { name: "tokens", run: fuzz::tokens, seeds: token_seeds, memory: Memory::PerByte(1024) },
    Part { name: "endpoint", run: fuzz::endpoint, seeds: endpoint_seeds, memory: Memory::PerByte(1024) },
    Part { name: "root_key_file", run: fuzz::root_key_file, seeds: root_key_seeds, memory: Memory::PerByte(64) },
    Part { name: "configuration", run: fuzz::configuration, seeds: configuration_seeds, memory: Memory::AtMost(64 << 20) },
    Part { name: "option_value", run: fuzz::option_value, seeds: option_seeds, memory: Memory::PerByte(256) },
    Part { name: "certificate", run: fuzz::certificate, seeds: certificate_seeds, memory: Memory::PerByte(8) },
    Part { name: "source_listing", run: cairn_remote::fuzz_listing, seeds: listing_seeds, memory: Memory::PerByte(1024) },
    Part { name: "selection", run: fuzz::selection, seeds: selection_seeds, memory: Memory::PerByte(1024) },
    Part { name: "balancer", run: balancer, seeds: balancer_seeds, memory: Memory::PerByte(64) },
    Part { name: "deleted_tenant", run: deleted_tenant, seeds: || vec![b"#17".to_vec()], memory: Memory::PerByte(64) },
    Part { name: "manifest", run: fuzz::manifest, seeds: manifest_seeds, memory: Memory::AtMost(512 << 20) },
];

const HEX: &str = "0f1e2d3c4b5a69788796a5b4c3d2e1f00f1e2d3c4b5a69788796a5b4c3d2e1f0";
const BASE64: &str = "q83vEjRWeJCrze8SNFZ4kKvN7xI0VniQq83vEjRWeJA=";

fn owned<const COUNT: usize>(texts: [String; COUNT]) -> Vec<Vec<u8>> {
    texts.map(String::into_bytes).to_vec()
}

/// The network of a load balancer never has every address, and survives a round trip.
fn balancer(input: &[u8]) {
    if let Ok(network) = parse_balancer(&String::from_utf8_lossy(input)) {
        assert_ne!(network.prefix_len(), 0);
        assert_eq!(parse_balancer(&network.to_string()), Ok(network));
    }
}

fn balancer_seeds() -> Vec<Vec<u8>> {
    owned(["10.0.9.10", "10.0.9.0/24", "2001:db8::/32", "::ffff:10.0.0.0/104", "0.0.0.0/0"].map(str::to_owned))
}

fn deleted_tenant(input: &[u8]) {
    if let Some(id) = TenantNames::parse_unknown(&String::from_utf8_lossy(input)) {
        assert_eq!(TenantNames::parse_unknown(&TenantNames::unknown(id)), Some(id));
    }
}

fn selection_seeds() -> Vec<Vec<u8>> {
    let filter = r#"{"bucket":"b","prefix":"a/","operations":["s3:getobject","Rewind"],"statuses":["403","5xx","errors"]}"#;
    owned([filter, r#"{"statuses":["4XX"]}"#, "9f.1-2.ab-0", "0.u.00ff", "1.c."].map(str::to_owned))
}

fn listing_seeds() -> Vec<Vec<u8>> {
    let version = "<Key>a+%2F</Key><VersionId>7f-1</VersionId><LastModified>2026-01-02T03:04:05Z</LastModified><Size>1</Size>";
    let entries = format!("<Version>{version}</Version><CommonPrefixes><Prefix>b/</Prefix></CommonPrefixes>");
    owned([format!(
        "<ListVersionsResult><EncodingType>url</EncodingType><IsTruncated>true</IsTruncated>{entries}</ListVersionsResult>"
    )])
}

fn request_seeds() -> Vec<Vec<u8>> {
    let key = r#"{"grants":[{"scope":"bucket","bucket":"b","access":"read"},{"scope":"tenant","access":"administer"}],
        "tenant":"t","account":"a","description":"d","credentials":{"accessKeyId":"AKIA","secretAccessKey":"0123456789abcdef"}}"#;
    owned([
        format!("/keys\ntenant=a%26b&limit=7&after\n{key}"),
        "/tenants\n\n{\"name\":\"a\",\"uid\":\"1-2\"}".to_owned(),
        "/zones/gland/replace\n\n{\"confirm\":true}".to_owned(),
        "/catalog/reviewed\n\n{\"generation\":3,\"unattested\":7}".to_owned(),
        "/audit\n\n{\"bytesPerSecond\":1,\"settleSeconds\":60}".to_owned(),
        "/accounts\nlimit=1000\n{\"name\":\"\u{e9}\",\"tenant\":null}".to_owned(),
        "/keys/a%2Fb\nbucket=%C3%A9\n".to_owned(),
    ])
}

fn bearer_seeds() -> Vec<Vec<u8>> {
    owned([format!("Bearer {HEX}"), format!("bearer  {BASE64} "), "Basic YTpi".to_owned(), format!("Bearer {HEX}\nBearer x")])
}

fn token_seeds() -> Vec<Vec<u8>> {
    owned([format!("# a\nname {HEX}\n{BASE64}\n"), format!("{HEX}\r\n\r\n")])
}

fn endpoint_seeds() -> Vec<Vec<u8>> {
    let texts =
        ["https://cairn.example:9443", "https://[2001:db8::1]:9443/", "http://a:1", "https://me@a", "HTTPS://192.0.2.1:1"];
    owned(texts.map(str::to_owned))
}

fn root_key_seeds() -> Vec<Vec<u8>> {
    owned([
        "[default]\naws_access_key_id = AKIAIOSFODNN7EXAMPLE\naws_secret_access_key = wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY\n"
            .to_owned(),
        "[default]\r\n aws_access_key_id=A\r\naws_secret_access_key = with = signs \n".to_owned(),
    ])
}

/// The manifests in the guide, and one with every field.
fn manifest_seeds() -> Vec<Vec<u8>> {
    let blocks = include_str!("../../../../docs/how-to/manifests.md").split("<<'EOF'\n").skip(1);
    let complete = include_str!("../../../../tests/fixtures/every-field.yaml");
    blocks.filter_map(|block| Some(block.split_once("\nEOF")?.0)).chain([complete]).map(Vec::from).collect()
}

/// The configuration files in the documentation, and a line of `mountinfo`.
fn configuration_seeds() -> Vec<Vec<u8>> {
    let pages = [
        include_str!("../../../../docs/reference/configuration.md"),
        include_str!("../../../../docs/getting-started/three-datacentres.md"),
        include_str!("../../../../docs/how-to/manual-setup.md"),
    ];
    let blocks = pages.into_iter().flat_map(|page| page.split("```toml\n").skip(1));
    let mount = r"36 35 8:1 / /mnt/a\040b rw shared:1 - ext4 /dev/sda1 rw,nobarrier";
    blocks.filter_map(|block| Some(block.split_once("```")?.0)).chain([mount]).map(Vec::from).collect()
}

fn option_seeds() -> Vec<Vec<u8>> {
    let amounts = ["1.5Gi", "2e9", "1,000", "10k", "6mo", "1y", "none", "5%"];
    let places = ["https://[::1]:9000/", "storage.example.com", "master:9333.19400", "geneva=/a", "s3://a/"];
    amounts.into_iter().chain(places).chain(["<Rule><ID>a</ID></Rule>"]).map(Vec::from).collect()
}

/// Only the fields that the parser reads.
fn certificate_seeds() -> Vec<Vec<u8>> {
    vec![b"\x30\x81\x2d\x30\x2b\xa0\0\x02\x01\x07\x30\0\x30\0\x30\x20\x17\x0d240102000000Z\x18\x0f20500101000000Z".to_vec()]
}
