//! The format of a token file, and the minimum strength of a token.
//!
//! Each line holds a token, or a name and a token separated by white space. Blank lines are ignored. A comment starts with a
//! `#` at the start of a line or after white space. A file can hold several tokens, so that one can be rotated without downtime.
//! A name of the form `NAME@TENANT` means that the token belongs to an administrator of that tenant (K4).

use std::collections::BTreeSet;

use zeroize::Zeroizing;

/// A token must be long enough to carry this many bits of entropy.
const TOKEN_BITS_MIN: usize = 256;
/// A token with fewer distinct characters is not random: 64 random hexadecimal digits fail this test about once in 10^18.
const DIFFERENT_CHARACTERS_MIN: usize = 8;
/// The maximum length of a token in characters.
pub const TOKEN_LENGTH_MAX: usize = 1024;
const TOKENS_MAX: usize = 64;
const NAME_LENGTH_MAX: usize = 64;
/// Advice for error messages.
pub const HOW_TO_MAKE: &str = "generate one with: (umask 077; openssl rand -hex 32 > FILE)";

/// A plaintext token. It has no `Debug` implementation, so it cannot be logged by accident.
pub struct Token {
    /// The name from the file, if there is one.
    pub name: Option<String>,
    /// The bearer token.
    pub secret: Zeroizing<String>,
}

/// Parses the contents of a token file. Errors never quote the contents.
pub fn parse(text: &str) -> Result<Vec<Token>, String> {
    let mut tokens: Vec<Token> = Vec::new();
    for (index, line) in text.lines().enumerate() {
        let wrong = |message: &str| format!("line {}: {message}", index + 1);
        // Any line can start with a byte order mark, because the text may be several files joined together, or an environment
        // variable that was filled from a file.
        let line = line.trim_start_matches('\u{feff}').trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let line = without_comment(line);
        if tokens.len() == TOKENS_MAX {
            return Err(wrong(&format!("there are more than {TOKENS_MAX} tokens")));
        }
        let (name, secret) = match line.split_once(char::is_whitespace) {
            Some((name, secret)) => (Some(name.to_owned()), secret.trim_start()),
            None => (None, line),
        };
        if let Some(name) = &name
            && !is_token_name(name)
        {
            return Err(wrong("a token's name is NAME or NAME@TENANT, each at most 64 characters from a-z, A-Z, 0-9 and -._"));
        }
        check(secret).map_err(|message| wrong(&message))?;
        if tokens.iter().any(|token| *token.secret == secret) {
            return Err(wrong("this token is listed twice"));
        }
        if name.is_some() && tokens.iter().any(|token| token.name == name) {
            return Err(wrong("another token has this name"));
        }
        tokens.push(Token { name, secret: Zeroizing::new(secret.to_owned()) });
    }
    if tokens.is_empty() {
        return Err(format!("there is no token; {HOW_TO_MAKE}"));
    }
    Ok(tokens)
}

/// Removes the comment from the end of a line. It starts at the first `#` after white space.
fn without_comment(line: &str) -> &str {
    for (index, _) in line.match_indices('#') {
        let before = &line[..index];
        if before.ends_with(char::is_whitespace) {
            return before.trim_end();
        }
    }
    line
}

/// The tenant that the token with this name is confined to. `None` for a store administrator's token.
#[must_use]
pub fn tenant_of(name: &str) -> Option<String> {
    name.split_once('@').map(|(_, tenant)| tenant.to_ascii_lowercase())
}

/// Whether the text is `NAME` or `NAME@TENANT`.
fn is_token_name(text: &str) -> bool {
    match text.split_once('@') {
        Some((name, tenant)) => is_name(name) && is_name(tenant),
        None => is_name(text),
    }
}

fn is_name(name: &str) -> bool {
    let is_known = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_');
    !name.is_empty() && name.len() <= NAME_LENGTH_MAX && name.bytes().all(is_known)
}

/// Whether the token is a valid `b64token` (RFC 6750, section 2.1).
fn is_sendable(token: &str) -> bool {
    let body = token.trim_end_matches('=');
    let is_known = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~' | b'+' | b'/');
    !body.is_empty() && body.bytes().all(is_known)
}

/// Rejects a token that cannot be sent in a header or is too weak.
fn check(token: &str) -> Result<(), String> {
    if token.len() > TOKEN_LENGTH_MAX {
        return Err(format!("a token must be at most {TOKEN_LENGTH_MAX} characters"));
    }
    if !is_sendable(token) {
        return Err("a token consists of a-z, A-Z, 0-9 and -._~+/, and '=' at its end".to_owned());
    }
    let body = token.trim_end_matches('=');
    // A hexadecimal digit carries 4 bits, and a base64 character 6.
    let bits_each = if body.bytes().all(|byte| byte.is_ascii_hexdigit()) { 4 } else { 6 };
    let different: BTreeSet<u8> = body.bytes().collect();
    if body.len() * bits_each < TOKEN_BITS_MIN || different.len() < DIFFERENT_CHARACTERS_MIN {
        return Err(format!(
            "a token needs at least 32 random bytes (64 hexadecimal digits or 43 base64 characters); {HOW_TO_MAKE}"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEX: &str = "0f1e2d3c4b5a69788796a5b4c3d2e1f00f1e2d3c4b5a69788796a5b4c3d2e1f0";
    const BASE64: &str = "q83vEjRWeJCrze8SNFZ4kKvN7xI0VniQq83vEjRWeJA=";

    #[test]
    fn weak_tokens_are_rejected() {
        for good in [HEX, BASE64, &HEX.to_uppercase(), &BASE64[..43], &HEX.repeat(16)] {
            assert!(check(good).is_ok(), "{good}");
        }
        let padded = format!("{}{}", &BASE64[..42], "=".repeat(20));
        for bad in
            ["", "=", "secret", &HEX[..63], &BASE64[..42], &padded, &"a".repeat(64), &"correct".repeat(10), &HEX.repeat(17)]
        {
            assert!(check(bad).is_err(), "{bad}");
        }
        for unsendable in [" ", "\u{e9}", ",", "\"", "=A", "\t", "\0"] {
            assert!(check(&format!("{HEX}{unsendable}")).is_err(), "{unsendable:?}");
        }
    }

    #[test]
    fn token_names_are_optional() {
        let text = format!("# those in force\n\noperator {HEX}\r\n\t{BASE64}  \n");
        let tokens = parse(&text).unwrap();
        let read: Vec<_> = tokens.iter().map(|token| (token.name.as_deref(), token.secret.as_str())).collect();
        assert_eq!(read, [(Some("operator"), HEX), (None, BASE64)]);
    }

    #[test]
    fn a_name_can_confine_a_token_to_a_tenant() {
        let name = parse(&format!("ci@Research {HEX}")).unwrap().remove(0).name.unwrap();
        assert_eq!((tenant_of(&name).as_deref(), tenant_of("ci")), (Some("research"), None));
        for name in ["ci@", "@research", "ci@a@b"] {
            assert!(parse(&format!("{name} {HEX}")).is_err(), "{name}");
        }
    }

    #[test]
    fn a_comment_may_follow_a_token() {
        let tokens = parse(&format!("{HEX} # for CI\noperator {BASE64}\t#until May # or June")).unwrap();
        let read: Vec<_> = tokens.iter().map(|token| (token.name.as_deref(), token.secret.as_str())).collect();
        assert_eq!(read, [(None, HEX), (Some("operator"), BASE64)]);
        assert!(parse(&format!("{HEX}#{HEX}")).is_err(), "a token is never shortened");
    }

    #[test]
    fn parse_errors_do_not_quote_secrets() {
        for (text, message) in [
            (String::new(), "there is no token"),
            ("# nothing\n".to_owned(), "openssl rand -hex 32"),
            (format!("{HEX}\nshort-secret"), "line 2: a token needs at least 32 random bytes"),
            (format!("{HEX}\n\n{HEX}"), "line 3: this token is listed twice"),
            (format!("a {HEX}\na {BASE64}"), "line 2: another token has this name"),
            (format!("a/b {HEX}"), "line 1: a token's name"),
            (format!("a {HEX} {BASE64}"), "line 1: a token consists of"),
            (format!("{} {HEX}", "n".repeat(65)), "line 1: a token's name"),
            ((0..65).fold(String::new(), |text, number| text + &format!("{HEX}{number}\n")), "line 65: there are more than 64"),
        ] {
            let error = parse(&text).err().unwrap_or_else(|| panic!("{text}"));
            assert!(error.contains(message), "{error}");
            assert!(!error.contains("short-secret") && !error.contains(HEX), "{error}");
        }
    }
}
