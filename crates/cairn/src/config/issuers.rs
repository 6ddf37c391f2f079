//! Parses the `[[oidc_issuers]]` tables: the OpenID Connect issuers besides the one in `[oidc]`.

use std::path::Path;

use cairn_s3::sts::IssuerConfig;
use toml::de::DeTable;

use super::values::{ParseError, Value, entries, error_at, file, string, tables, unknown_key};
use crate::oidc::DEFAULT_AUDIENCE;

const KEYS: [&str; 6] = ["issuer", "audience", "ca_file", "token_file", "jwks_url", "jwks_file"];
const ADVICE: &str = "write one [[oidc_issuers]] table with issuer = \"https://…\" for each issuer";

/// Returns the issuers in file order.
pub fn settings(value: &Value<'_>, offset: usize, directory: &Path) -> Result<Vec<IssuerConfig>, ParseError> {
    let tables = tables("oidc_issuers", "an issuer", ADVICE, value, offset)?;
    tables.map(|table| table.and_then(|(keys, offset)| issuer(keys, offset, directory))).collect()
}

fn issuer(table: &DeTable<'_>, offset: usize, directory: &Path) -> Result<IssuerConfig, ParseError> {
    let mut found = IssuerConfig { audience: DEFAULT_AUDIENCE.to_owned(), ..IssuerConfig::default() };
    for (key, value) in entries(table) {
        let name = &**key.get_ref();
        let text = || string(name, value).map(str::to_owned);
        let file = || file(name, value, directory).map(Some);
        match name {
            "issuer" => found.issuer = text()?,
            "audience" => found.audience = text()?,
            "ca_file" => found.ca_file = file()?,
            "token_file" => found.token_file = file()?,
            "jwks_url" => found.jwks_url = Some(text()?),
            "jwks_file" => found.jwks_file = file()?,
            _ => return unknown_key("oidc_issuers", key, &KEYS),
        }
    }
    if found.issuer.is_empty() { error_at(offset, format!("this table has no issuer: {ADVICE}")) } else { Ok(found) }
}

#[cfg(test)]
mod tests {
    use super::super::read;
    use super::*;

    #[test]
    fn issuers_are_read_with_their_defaults_and_checked() {
        let read =
            |text: &str| read::settings(text, Path::new("/etc/cairn")).map(|file| file.issuers).map_err(|error| error.message);
        let text = "[[oidc_issuers]]\nissuer = 'https://a'\nca_file = 'ca.pem'\n[[oidc_issuers]]\nissuer = 'b'\naudience = 'c'";
        let [first, second] = read(text).unwrap().try_into().unwrap();
        assert_eq!((&*first.audience, first.ca_file), ("cairn", Some("/etc/cairn/ca.pem".into())));
        assert_eq!((&*second.issuer, &*second.audience), ("b", "c"));
        for (text, expected) in [
            ("[[oidc_issuers]]\naudience = 'c'", "has no issuer"),
            ("[[oidc_issuers]]\nissuer = 'a'\naudiense = 'c'", "audience"),
            ("[oidc_issuers]\nissuer = 'a'", "array of tables"),
        ] {
            assert!(read(text).unwrap_err().contains(expected), "{text}");
        }
    }
}
