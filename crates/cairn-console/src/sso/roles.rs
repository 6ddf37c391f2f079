//! The roles file, which maps the claims of an ID token to tenants and roles.
//!
//! Each line is `ROLE TENANT CLAIM VALUE`. The value is the rest of the line, so it can have spaces and commas.
//! A group's name can have a `#`, so a comment can follow only a value in quotes.

use std::path::Path;

use cairn_admin_api::Access;
use cairn_config::file;
use cairn_types::records::TenantName;

const FILE_BYTES_MAX: u64 = 1 << 20;
const FORM: &str = "write ROLE TENANT CLAIM VALUE, such as: read-write research groups Research Staff";

/// What a line gives.
#[derive(Debug, PartialEq, Eq)]
enum Role {
    StoreAdministrator,
    InTenant(String, Access),
}

/// A line, which gives a role to those whose token has a claim with a value.
#[derive(Debug)]
struct RoleLine {
    role: Role,
    claim: String,
    value: String,
}

/// The lines of a roles file.
#[derive(Debug)]
pub struct Roles(Vec<RoleLine>);

/// All that the lines give to one person.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Granted {
    pub is_store_administrator: bool,
    /// The highest access in each tenant, in the order of the file.
    pub tenants: Vec<(String, Access)>,
}

impl Roles {
    /// Reads and parses the file, with blocking I/O.
    pub fn load(path: &Path) -> Result<Self, String> {
        let text = file::read_text(path, FILE_BYTES_MAX).map_err(|error| error.to_string())?;
        Self::parse(&text).map_err(|why| format!("{}, {why}", path.display()))
    }

    fn parse(text: &str) -> Result<Self, String> {
        let mut lines = Vec::new();
        for (index, line) in text.lines().enumerate() {
            let line = line.trim_start_matches('\u{feff}').trim();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            lines.push(parse_line(line).map_err(|why| format!("line {}: {why}", index + 1))?);
        }
        Ok(Self(lines))
    }

    /// `has` reports whether the token has a claim with a value.
    pub fn granted(&self, has: impl Fn(&str, &str) -> bool) -> Granted {
        // An email address counts only if it is verified, because many providers let their users enter any address.
        let is_trusted = |claim: &str| !matches!(claim, "email" | "/email") || has("email_verified", "true");
        let mut granted = Granted::default();
        for line in self.0.iter().filter(|line| has(&line.claim, &line.value) && is_trusted(&line.claim)) {
            match &line.role {
                Role::StoreAdministrator => granted.is_store_administrator = true,
                Role::InTenant(tenant, access) => match granted.tenants.iter_mut().find(|(name, _)| name == tenant) {
                    Some((_, highest)) => *highest = (*access).max(*highest),
                    None => granted.tenants.push((tenant.clone(), *access)),
                },
            }
        }
        granted
    }
}

fn first_word(text: &str) -> Result<(&str, &str), String> {
    text.split_once(char::is_whitespace).map(|(word, rest)| (word, rest.trim_start())).ok_or_else(|| FORM.to_owned())
}

fn unquote(text: &str) -> Result<&str, String> {
    if let Some(quoted) = text.strip_prefix('"')
        && let Some((value, rest)) = quoted.split_once('"')
        && (rest.is_empty() || rest.trim_start().starts_with('#'))
    {
        return Ok(value);
    }
    if !text.contains('"') && !text.starts_with('#') && file::before_comment(text) == text {
        return Ok(text);
    }
    Err("put the whole value in one pair of double quotes if it has a # or a comment follows it".to_owned())
}

fn parse_line(line: &str) -> Result<RoleLine, String> {
    let (role, rest) = first_word(line)?;
    let (tenant, rest) = first_word(rest)?;
    let (claim, value) = first_word(rest)?;
    let in_tenant = |access| {
        let name = tenant.to_ascii_lowercase();
        name.parse::<TenantName>().map(|_| Role::InTenant(name, access)).map_err(|error| error.to_string())
    };
    let role = match role.to_ascii_lowercase().replace('_', "-").as_str() {
        "read-only" | "readonly" => in_tenant(Access::Read)?,
        "read-write" | "readwrite" => in_tenant(Access::Write)?,
        "tenant-admin" => in_tenant(Access::Administer)?,
        "store-admin" if tenant == "*" => Role::StoreAdministrator,
        "store-admin" => return Err("a store-admin administers all tenants, so write * as the tenant".to_owned()),
        _ => return Err(format!("the role must be read-only, read-write, tenant-admin or store-admin; got {role:?}")),
    };
    let value = unquote(value)?;
    if value.is_empty() || value.contains('*') {
        return Err(format!("the value must be exact, without wildcards; got {value:?}"));
    }
    Ok(RoleLine { role, claim: claim.to_owned(), value: value.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn granted(claims: &[(&str, &str)]) -> Granted {
        let text = "\u{feff}# People\r\nRead_Only  Lab\tgroups CN=All Staff,DC=example  \r\n\r\n\
                    tenant-admin lab groups \"Lab #2\" # leads\nread-write shop email a@example.org\nstore-admin * groups ops";
        Roles::parse(text).unwrap().granted(|name, value| claims.contains(&(name, value)))
    }

    #[test]
    fn the_highest_matching_role_of_each_tenant_applies() {
        let staff = ("groups", "CN=All Staff,DC=example");
        assert_eq!(granted(&[staff]).tenants, [("lab".to_owned(), Access::Read)]);
        assert_eq!(granted(&[staff, ("groups", "Lab #2")]).tenants, [("lab".to_owned(), Access::Administer)]);
        assert_eq!(granted(&[("groups", "ops")]), Granted { is_store_administrator: true, tenants: Vec::new() });
        assert_eq!(granted(&[("groups", "Ops"), ("roles", "ops")]), Granted::default());
    }

    #[test]
    fn an_address_counts_only_if_it_is_verified() {
        assert_eq!(granted(&[("email", "a@example.org")]), Granted::default());
        assert_eq!(granted(&[("email", "a@example.org"), ("email_verified", "true")]).tenants.len(), 1);
    }

    #[test]
    fn a_line_that_cannot_work_is_rejected() {
        for (line, expected) in [
            ("read-only lab groups", "ROLE TENANT CLAIM VALUE"),
            ("admin lab groups a", "tenant-admin or store-admin"),
            ("store-admin lab groups a", "write * as the tenant"),
            ("read-only * groups a", "tenant"),
            ("read-only lab email *@example.org", "without wildcards"),
            ("read-only lab groups Team #2", "double quotes"),
            ("read-only lab groups \"Team", "double quotes"),
        ] {
            let error = Roles::parse(&format!("\n{line}")).unwrap_err();
            assert!(error.starts_with("line 2: ") && error.contains(expected), "{error}");
        }
    }
}
