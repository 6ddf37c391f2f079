//! Makes the profile `dist` optimize every crate.
//!
//! That profile inherits the overrides of `release`, and Cargo has no setting that discards them.

use anyhow::Context as _;
use toml::Table;

/// Cargo's options that reset each override of `release` in the root `Cargo.toml`, whose text is `manifest`.
pub fn options(manifest: &str) -> anyhow::Result<Vec<String>> {
    let manifest: Table = manifest.parse().context("Cargo.toml is invalid")?;
    let overrides = manifest.get("profile").and_then(|profiles| profiles.get("release")?.get("package")?.as_table());
    let names = overrides.into_iter().flat_map(Table::keys);
    Ok(names.map(|name| format!("--config=profile.dist.package.{name:?}.opt-level=3")).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_override_of_release_is_reset() {
        let manifest = "[profile.dev.package]\nother.opt-level = 0\n\
                        [profile.release.package]\none.opt-level = 0\n'two@1.2.0'.opt-level = 'z'\n";
        let expected =
            [r#"--config=profile.dist.package."one".opt-level=3"#, r#"--config=profile.dist.package."two@1.2.0".opt-level=3"#];
        assert_eq!(options(manifest).unwrap(), expected);
    }
}
