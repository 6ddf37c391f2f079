//! Checks that the APIs reach tenants, keys, people and the trash only through the rules in `cairn_store::directory` (ADR 63).

use super::sources::{SourceFile, Sources};

/// The crates that serve requests.
const APIS: [&str; 3] = ["crates/cairn-admin-server/src/", "crates/cairn-console/src/", "crates/cairn-s3/src/"];
/// Each method of the store in this file reads or writes such records, without any rule.
const METHODS: &str = "crates/cairn-store/src/identity/administration.rs";
/// Those that are about the size of a bucket or the master key.
const EXEMPT: [&str; 2] = ["usage", "reseal_access_keys"];
/// The catalog's methods that the store has under another name.
const OF_CATALOG: [&str; 5] = ["access_key", "delete_access_key", "entities", "change_entity", "mark_bucket_for_purge"];
/// The records that are stored as settings or as a bucket's configuration.
const RECORDS: [&str; 5] = ["PersonRecord", "PeopleRecordedRecord", "RetiredTokenRecord", "TenantLimitsRecord", "TrashRecord"];

/// Reports the calls that bypass the rules.
pub fn bypasses(sources: &Sources) -> Vec<String> {
    let declarations = sources.rust().filter(|file| file.path == METHODS).flat_map(|file| file.text.lines());
    let methods = declarations.filter_map(|line| line.trim().strip_prefix("pub async fn ")?.split('(').next());
    let methods: Vec<&str> = methods.filter(|method| !EXEMPT.contains(method)).collect();
    if methods.is_empty() {
        return vec![format!("{METHODS} has no methods")];
    }
    let mut forbidden: Vec<String> = methods.iter().map(|method| format!("store.{method}(")).collect();
    forbidden.extend(methods.iter().chain(&OF_CATALOG).map(|method| format!("catalog.{method}(")));
    forbidden.extend(RECORDS.iter().flat_map(|record| [format!("::<{record}>"), format!("{record}::"), format!("&{record}{{")]));
    let is_api = |file: &&SourceFile| APIS.iter().any(|api| file.path.starts_with(api)) && !super::rust::is_unit_test(&file.path);
    let mut findings = Vec::new();
    for file in sources.rust().filter(is_api) {
        // rustfmt may break a call over several lines.
        let code: String = file.text.lines().take_while(|line| *line != "mod tests {").flat_map(str::split_whitespace).collect();
        let used = forbidden.iter().filter(|text| code.contains(*text));
        findings.extend(used.map(|text| format!("{}: use cairn_store::directory instead of {text}", file.path)));
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_direct_call_in_an_api_is_reported() {
        let text = "store\n    .tenant(id);\ndirectory.tenant(id);\nstore.usage(id);\nstore.setting::<PersonRecord>(name);\n";
        let methods = "    pub async fn tenant(&self) {}\n    pub async fn usage(&self) {}\n";
        let files = [("crates/cairn-console/src/a.rs", text), ("crates/cairn-console/src/tests.rs", text), (METHODS, methods)];
        let expected = ["store.tenant(", "::<PersonRecord>"]
            .map(|text| format!("{}: use cairn_store::directory instead of {text}", files[0].0));
        assert_eq!(bypasses(&Sources::of(&files)), expected);
        assert_eq!(bypasses(&Sources::of(&files[..2])).len(), 1, "the check must not pass after the methods have moved");
    }
}
