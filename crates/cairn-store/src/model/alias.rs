//! Bucket aliases: names that are unambiguous across tenants (rule A3).
//!
//! An alias is `NAME-IDCHECK-s3alias`. It is one DNS label and a valid bucket name. Aliases are part of published URLs, so their
//! derivation must never change.

use cairn_types::BucketId;
use sha2::{Digest as _, Sha256};

use super::Bucket;

/// AWS reserves this suffix for aliases, so clients accept it and buckets that came from AWS do not have it.
const SUFFIX: &str = "-s3alias";
/// Lowercase base32 (RFC 4648).
const ALPHABET: &[u8; 32] = b"abcdefghijklmnopqrstuvwxyz234567";
const ID_DIGITS: usize = 13;
const CHECK_DIGITS: usize = 7;
/// What a DNS label of 63 characters leaves for the bucket's name.
const NAME_LENGTH_MAX: usize = 63 - 1 - ID_DIGITS - CHECK_DIGITS - SUFFIX.len();

impl Bucket {
    /// The name under which every client reaches this bucket, whatever its tenant. A later bucket never has the same alias.
    ///
    /// An entry of a sharded store's bucket listing has the creation time of its name, and so does not give the right alias.
    #[must_use]
    pub fn alias(&self) -> String {
        alias(self.name.as_str(), self.id, self.created_ms)
    }
}

fn alias(name: &str, id: BucketId, created_ms: u64) -> String {
    // The check digits cover the creation time, because a catalog that was restored from a backup can assign an id again.
    let hash = Sha256::new().chain_update(id.0.to_be_bytes()).chain_update(created_ms.to_be_bytes()).finalize();
    let check = hash.iter().take(8).fold(0, |check, byte| check << 8 | u64::from(*byte));
    let mut alias: String = name.chars().take(NAME_LENGTH_MAX).map(|letter| if letter == '.' { '-' } else { letter }).collect();
    alias.truncate(alias.trim_end_matches('-').len());
    alias.push('-');
    alias.extend(digits(id.0, ID_DIGITS).chain(digits(check, CHECK_DIGITS)));
    alias + SUFFIX
}

/// The lowest `count` digits of a number, the most significant first.
fn digits(number: u64, count: usize) -> impl Iterator<Item = char> {
    (0..count).rev().map(move |index| char::from(ALPHABET[(number >> (5 * index) & 31) as usize]))
}

/// The bucket id in a name that has the shape of an alias. The caller must compare the whole name with that bucket's alias.
#[must_use]
pub fn alias_bucket_id(name: &str) -> Option<BucketId> {
    let (_, code) = name.strip_suffix(SUFFIX)?.rsplit_once('-')?;
    if code.len() != ID_DIGITS + CHECK_DIGITS || !code.bytes().all(|byte| ALPHABET.contains(&byte)) {
        return None;
    }
    let id = code.bytes().take(ID_DIGITS).try_fold(0_u64, |id, byte| {
        let digit = ALPHABET.iter().position(|digit| *digit == byte)?;
        Some(id.checked_mul(32)? | digit as u64)
    });
    id.map(BucketId)
}

#[cfg(test)]
mod tests {
    use cairn_types::BucketName;

    use super::*;

    /// A3: published URLs contain this text.
    #[test]
    fn the_derivation_is_stable() {
        assert_eq!(alias("my.assets", BucketId(33), 1_767_225_600_456), "my-assets-aaaaaaaaaaabbre555ry-s3alias");
    }

    #[test]
    fn an_alias_is_a_bucket_name_and_one_dns_label() {
        for name in ["abc", "a.b.c", &"x".repeat(63), &format!("{}.tail", "x".repeat(NAME_LENGTH_MAX - 1))] {
            for id in [0, 1, 0x3f00_0000_0000_3039, u64::MAX].map(BucketId) {
                let alias = alias(name, id, 5);
                assert!(BucketName::is_valid(&alias) && !alias.contains('.'), "{alias}");
                assert_eq!(alias_bucket_id(&alias), Some(id));
            }
        }
    }

    /// A3: neither a recreated bucket nor a reused id inherits an alias.
    #[test]
    fn the_id_and_the_creation_time_change_the_alias() {
        let first = alias("assets", BucketId(7), 1000);
        assert_ne!(first, alias("assets", BucketId(8), 1000));
        assert_ne!(first, alias("assets", BucketId(7), 1001));
    }

    #[test]
    fn other_names_are_not_aliases() {
        for name in ["assets", "my-production-s3alias", "a-aaaaaaaaaaaaaaaaaaa1-s3alias", "a-zaaaaaaaaaaaaaaaaaaa-s3alias"] {
            assert_eq!(alias_bucket_id(name), None, "{name}");
        }
    }
}
