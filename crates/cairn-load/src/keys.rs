//! Derives each object's key from its number, so that no keys need to be stored.

/// A mapping from numbers to keys.
#[derive(Debug, Clone)]
pub struct Keys {
    /// The text before the number. Unreserved characters and `/` only.
    pub prefix: String,
    /// If set, use the keys of a bucket that `crates/cairn/examples/fill.rs` filled with this many objects.
    pub filled: Option<u64>,
}

impl Keys {
    /// The key of an object. Keys with a prefix sort like their numbers.
    pub fn of(&self, number: u64) -> String {
        match self.filled {
            None => format!("{}{number:08}", self.prefix),
            Some(objects) => {
                let many = objects / 10;
                match number.checked_sub(many) {
                    None => format!("many/{number:08}"),
                    Some(rest) => format!("folder-{:02}/{:08}", rest % 90, rest / 90),
                }
            }
        }
    }

    /// A new, deterministic key that sorts right after an existing key of the filled bucket. New keys spread over all folders
    /// except `many/`, whose listings are compared with its original contents.
    pub fn between(&self, number: u64) -> String {
        let filled = self.filled.unwrap_or(u64::MAX);
        let many = filled / 10;
        format!("{}-{number}", self.of(many + mixed(number) % (filled - many).max(1)))
    }
}

/// Scrambles a number (splitmix64).
pub fn mixed(state: u64) -> u64 {
    let mut mixed = (state ^ (state >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    mixed ^ (mixed >> 31)
}

/// Permutes the numbers below `count`, so that read-ahead does not fetch the next object.
pub fn scattered(index: u64, count: u64) -> u64 {
    const PRIME: u128 = 2_654_435_761;
    (u128::from(index) * PRIME % u128::from(count)) as u64
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::Keys;

    #[test]
    fn scattering_visits_every_object_once() {
        for count in [1, 32, 600, 2000] {
            let visited: BTreeSet<u64> = (0..count).map(|index| super::scattered(index, count)).collect();
            assert!(visited.into_iter().eq(0..count));
        }
    }

    #[test]
    fn filled_keys_are_unique_and_a_tenth_share_a_folder() {
        let keys = Keys { prefix: String::new(), filled: Some(10_000) };
        let all: BTreeSet<String> = (0..10_000).map(|number| keys.of(number)).collect();
        assert_eq!(all.len(), 10_000);
        assert_eq!(all.iter().filter(|key| key.starts_with("many/")).count(), 1000);
        let folders: BTreeSet<&str> = all.iter().filter_map(|key| key.split_once('/')).map(|(folder, _)| folder).collect();
        assert_eq!(folders.len(), 91);
    }

    #[test]
    fn new_keys_spread_over_all_folders_except_many() {
        let keys = Keys { prefix: String::new(), filled: Some(10_000) };
        let new: BTreeSet<String> = (0..2000).map(|number| keys.between(number)).collect();
        assert_eq!(new.len(), 2000);
        let folders: BTreeSet<&str> = new.iter().filter_map(|key| key.split_once('/')).map(|(folder, _)| folder).collect();
        assert_eq!((folders.len(), folders.contains("many")), (90, false), "every other folder gets some");
    }

    #[test]
    fn keys_with_a_prefix_sort_as_their_numbers() {
        let keys = Keys { prefix: "read/".to_owned(), filled: None };
        assert_eq!([keys.of(9), keys.of(10)], ["read/00000009", "read/00000010"]);
    }
}
