//! The tokens that the server accepts.
//!
//! Only their SHA-256 hashes are kept. No salt or slow hash is needed, because a token must hold at least 32 random bytes.

use std::path::PathBuf;

use cairn_admin_api::tokens::{parse, tenant_of};
use cairn_config::file::{Kind, read_secret, values};
use sha2::{Digest, Sha256};
use subtle::{Choice, ConditionallySelectable, ConstantTimeEq};

/// The hashes of the accepted tokens.
#[derive(Clone)]
pub struct Tokens(Vec<Known>);

#[derive(Clone)]
struct Known {
    name: String,
    hash: [u8; 32],
}

impl Tokens {
    /// Parses the contents of a token file. An unnamed token is named after a prefix of its hash.
    pub fn parse(text: &str) -> Result<Self, String> {
        let known = parse(text)?.into_iter().map(|token| {
            let hash = hash(token.secret.as_bytes());
            let name = token.name.unwrap_or_else(|| format!("#{}", hex::encode(&hash[..4])));
            Known { name, hash }
        });
        Ok(Self(known.collect()))
    }

    /// Returns the hash of the token with this name, which a console session is bound to (K4).
    pub fn hash_of(&self, name: &str) -> Option<[u8; 32]> {
        self.0.iter().find(|known| known.name == name).map(|known| known.hash)
    }

    /// Returns the name and the hash of each token.
    pub fn hashes(&self) -> impl Iterator<Item = (&str, [u8; 32])> {
        self.0.iter().map(|known| (known.name.as_str(), known.hash))
    }

    /// Returns the hashes of the tokens that are confined to a tenant.
    pub fn hashes_of_tenant(&self, tenant: &str) -> Vec<[u8; 32]> {
        self.0.iter().filter(|known| tenant_of(&known.name).as_deref() == Some(tenant)).map(|known| known.hash).collect()
    }

    /// Returns the name of the token if it is accepted. Every hash is compared in constant time.
    pub fn find(&self, sent: &[u8]) -> Option<&str> {
        let sent = hash(sent);
        let mut found = 0u64;
        for (position, known) in (1u64..).zip(&self.0) {
            let is_this: Choice = sent.as_slice().ct_eq(&known.hash);
            found.conditional_assign(&position, is_this);
        }
        // Positions start at 1, so 0 means that no hash matched.
        let index = usize::try_from(found).ok()?.checked_sub(1)?;
        self.0.get(index).map(|known| known.name.as_str())
    }
}

/// The source of the accepted tokens.
#[derive(Clone)]
pub enum TokenSource {
    /// A file. It is read for every request with a token, so removing a token takes effect at once.
    File(PathBuf),
    /// A fixed set.
    Given(Tokens),
}

impl TokenSource {
    /// Returns the name of the token if it is accepted. Fails if the file is unusable. Blocks on the disk.
    pub(crate) fn find(&self, sent: &[u8]) -> Result<Option<String>, String> {
        Ok(self.load()?.find(sent).map(str::to_owned))
    }

    /// Returns the tokens that are accepted now. Blocks on the disk.
    pub fn load(&self) -> Result<Tokens, String> {
        match self {
            Self::Given(tokens) => Ok(tokens.clone()),
            Self::File(file) => {
                let text = read_secret(file, Kind::Regular).map_err(|error| error.to_string())?;
                Tokens::parse(&text).map_err(|message| format!("{}: {message}", file.display()))
            }
        }
    }

    /// Returns the hashes of a tenant's tokens. Unlike [`Self::load`], it accepts a file without any token. Blocks on the disk.
    pub(crate) fn hashes_of_tenant(&self, tenant: &str) -> Result<Vec<[u8; 32]>, String> {
        if let Self::File(file) = self
            && read_secret(file, Kind::Regular).is_ok_and(|text| values(&text).next().is_none())
        {
            return Ok(Vec::new());
        }
        Ok(self.load()?.hashes_of_tenant(tenant))
    }

    /// Checks that the tokens can be read. Blocks on the disk.
    pub fn check(&self) -> Result<(), String> {
        self.find(b"").map(drop)
    }
}

fn hash(token: &[u8]) -> [u8; 32] {
    Sha256::digest(token).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEX: &str = "0f1e2d3c4b5a69788796a5b4c3d2e1f00f1e2d3c4b5a69788796a5b4c3d2e1f0";
    const BASE64: &str = "q83vEjRWeJCrze8SNFZ4kKvN7xI0VniQq83vEjRWeJA=";

    #[test]
    fn only_an_exact_token_is_found() {
        let text = format!("operator {HEX}\n{BASE64}\n");
        let known = Tokens::parse(&text).unwrap();
        assert_eq!(known.find(HEX.as_bytes()), Some("operator"));
        let unnamed = known.find(BASE64.as_bytes()).unwrap();
        assert!(unnamed.starts_with('#') && unnamed.len() == 9 && !BASE64.contains(&unnamed[1..]), "{unnamed}");
        for other in ["", &HEX[..63], &format!("{HEX}0"), &HEX.to_uppercase(), &BASE64[..43], "operator"] {
            assert_eq!(known.find(other.as_bytes()), None, "{other}");
        }
    }
}
