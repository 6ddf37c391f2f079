//! Checks that the packages are fully optimized.
//!
//! The profile `dist` inherits the overrides of `release`, and Cargo has no setting that discards them.

use toml::{Table, Value};

use super::sources::Sources;

/// Reports the crates that the profile `dist` does not build at `opt-level = 3`.
pub fn unoptimized(sources: &Sources) -> Vec<String> {
    let manifest = sources.all().find(|file| file.path == "Cargo.toml").and_then(|file| file.text.parse::<Table>().ok());
    let profile = |name: &str| manifest.as_ref()?.get("profile")?.get(name);
    let (Some(release), Some(dist)) = (profile("release"), profile("dist")) else {
        return vec!["Cargo.toml does not define the profiles release and dist".to_owned()];
    };
    let mut findings = Vec::new();
    if is_lowered([Some(dist), Some(release)]) {
        findings.push("Cargo.toml: set opt-level = 3 in [profile.dist]".to_owned());
    }
    let overrides = [dist, release].map(|profile| profile.get("package").and_then(Value::as_table));
    let mut names: Vec<&String> = overrides.into_iter().flatten().flat_map(Table::keys).collect();
    names.sort_unstable();
    names.dedup();
    names.retain(|name| is_lowered(overrides.map(|packages| packages?.get(name.as_str()))));
    findings.extend(names.iter().map(|name| format!("Cargo.toml: set {name}.opt-level = 3 in [profile.dist.package]")));
    findings
}

/// Whether the first of these tables that has an `opt-level` sets another level than 3.
fn is_lowered(tables: [Option<&Value>; 2]) -> bool {
    tables.into_iter().flatten().find_map(|table| table.get("opt-level")).is_some_and(|level| level.as_integer() != Some(3))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(manifest: &str) -> Vec<String> {
        unoptimized(&Sources::of(&[("Cargo.toml", manifest)]))
    }

    #[test]
    fn an_inherited_or_lowered_override_is_reported() {
        let manifest = r#"
            [profile.release.package]
            inherited.opt-level = "s"
            raised.opt-level = 0
            units.codegen-units = 16
            [profile.dist.package]
            lowered.opt-level = 2
            raised.opt-level = 3
        "#;
        let expected =
            ["inherited", "lowered"].map(|name| format!("Cargo.toml: set {name}.opt-level = 3 in [profile.dist.package]"));
        assert_eq!(findings(manifest), expected);
    }

    #[test]
    fn the_level_of_the_profile_itself_is_checked() {
        let release = "[profile.release]\nopt-level = 2\n";
        assert_eq!(findings(&format!("{release}[profile.dist]\n")), ["Cargo.toml: set opt-level = 3 in [profile.dist]"]);
        assert!(findings(&format!("{release}[profile.dist]\nopt-level = 3\n")).is_empty());
        assert_eq!(findings(release), ["Cargo.toml does not define the profiles release and dist"]);
    }
}
