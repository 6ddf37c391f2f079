//! Recognizes the values in a Secret that another program should have replaced. Everyone who can read the file knows them.

use std::sync::LazyLock;

use regex::RegexSet;

const VARIABLE: &str = "has a variable, which Cairn does not expand. Replace it first, for example with envsubst";
const ENCRYPTED: &str = "is still encrypted. Decrypt the file first, for example with `sops --decrypt`";
const REFERENCE: &str = "refers to a secret, which Cairn does not fetch. Replace it with the secret itself";
const EXAMPLE: &str = "is a placeholder. Replace it, for example with the output of `openssl rand -hex 20`";

/// A random password can contain any of these characters, so most patterns must match the whole value.
const PATTERNS: [(&str, &str); 9] = [
    // SOPS, Jasypt, Ansible Vault, ejson, Spring, dotenvx, Vault's transit engine, age and PGP.
    (r"^(ENC[\[(]|\$ANSIBLE_VAULT|EJ\[[0-9]|\{cipher\}|encrypted:|vault:v[0-9]|age-encryption|-----BEGIN)", ENCRYPTED),
    (r"^([a-z][a-z0-9+.-]*://|vault:|arn:aws|<path:)", REFERENCE),
    (r"^\$+(env:)?[A-Za-z_][A-Za-z0-9_]*$", VARIABLE),
    (r"(^|[-_.:/])\$[A-Z_][A-Z0-9_]{3,}($|[-.:/$])|\$[A-Z]+_[A-Z0-9_]{2,}$", VARIABLE),
    (r"[$#%]\(+[A-Za-z_][A-Za-z0-9_ ./-]*\)|[#%]\{[A-Za-z_][A-Za-z0-9_.-]*\}", VARIABLE),
    (r"^(\$\(.*\)|\$\[.*\]|`.*`|<.*>|\(\(.*\)\)|\[\[.*\]\])$", VARIABLE),
    (r"^(%+|@+|__|\{|\[)[A-Za-z][A-Za-z0-9_.-]*(%+|@+|__|\}|\])$", VARIABLE),
    (r"(?i-u)^((change|replace)[-_]?(me|this|it)|placeholder|redacted|x{8,}|\*{8,})$", EXAMPLE),
    (r"(?i-u)^(your|replace[-_]with|insert)[-_][a-z_-]*(secret|key|password|here)$", EXAMPLE),
];

static SET: LazyLock<RegexSet> =
    LazyLock::new(|| RegexSet::new(PATTERNS.map(|(pattern, _)| pattern)).expect("the patterns are valid"));

/// Returns what is wrong with the value, and the next step.
pub fn fault(value: &str) -> Option<&'static str> {
    if value.contains("${") || value.contains("{{") {
        return Some(VARIABLE);
    }
    SET.matches(value.trim()).iter().next().map(|index| PATTERNS[index].1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_are_refused_and_passwords_are_not() {
        let refused = "$PHOTOS_SECRET $secret_key $$SECRET $env:SECRET app-$SECRET app$PHOTOS_SECRET $(SECRET) a-$(SECRET)-b \
            `pwgen` %PHOTOS_SECRET% @SECRET_KEY@ __SECRET__ <secret-key> {secret_key} ((secret)) #{Secret}# %(secret)s \
            ENC[AES256_GCM,data:YQ==,type:str] ENC(YWJj) vault:secret/data/a#b ref+vault://a/b op://a/b/c CHANGE_ME \
            your-secret-key-here ******** [REDACTED]";
        for value in refused.split(' ') {
            assert!(fault(value).is_some(), "{value}");
        }
        for value in
            "pa$$w0rd Xk$9aB(7)%q $7hG!k2#Lm wJalrXUtnFEMI/K7MDENG+bPxRfiCY= a-fixed-secret photos-app ENCORE12".split(' ')
        {
            assert_eq!(fault(value), None, "{value}");
        }
    }
}
