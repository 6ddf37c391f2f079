//! The server that a libpq connection string names.

use percent_encoding::percent_decode_str;

const DEFAULT_PORT: u16 = 5432;

/// One server on TCP.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Address {
    pub host: String,
    pub port: u16,
}

impl Address {
    /// Parses a URI or `keyword=value` pairs. `None` unless the text names exactly one host.
    pub fn of(connection: &str) -> Option<Self> {
        let settings = match connection.strip_prefix("postgres://").or_else(|| connection.strip_prefix("postgresql://")) {
            Some(uri) => uri_settings(uri),
            None => keyword_settings(connection)?,
        };
        let last = |name: &str| settings.iter().rfind(|(keyword, _)| keyword == name).map(|(_, value)| value.as_str());
        let host = last("hostaddr").or(last("host")).filter(|host| !host.is_empty() && !host.contains([',', '/']))?;
        let port = match last("port") {
            None | Some("") => DEFAULT_PORT,
            Some(port) => port.parse().ok()?,
        };
        Some(Self { host: host.to_ascii_lowercase(), port })
    }
}

impl std::fmt::Display for Address {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}:{}", self.host, self.port)
    }
}

/// Splits `host`, `host:port`, `[address]` or `[address]:port`. The port is empty if there is none.
pub fn split_port(authority: &str) -> (&str, &str) {
    let (host, port) = match authority.rsplit_once(':') {
        Some(parts) if !authority.ends_with(']') => parts,
        _ => (authority, ""),
    };
    (host.trim_matches(['[', ']']), port)
}

pub fn decode(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

fn uri_settings(uri: &str) -> Vec<(String, String)> {
    let (location, query) = uri.split_once('?').unwrap_or((uri, ""));
    let authority = location.split('/').next().unwrap_or_default();
    let (host, port) = split_port(authority.rsplit('@').next().unwrap_or_default());
    let settings = [("host", host), ("port", port)].into_iter().chain(query.split('&').filter_map(|pair| pair.split_once('=')));
    settings.map(|(keyword, value)| (decode(keyword), decode(value))).collect()
}

fn keyword_settings(mut text: &str) -> Option<Vec<(String, String)>> {
    let mut settings = Vec::new();
    while !text.trim().is_empty() {
        let (keyword, rest) = text.split_once('=')?;
        let rest = rest.trim_start();
        let is_quoted = rest.starts_with('\'');
        let mut characters = rest[usize::from(is_quoted)..].chars();
        let mut value = String::new();
        loop {
            match characters.next() {
                Some('\\') => value.extend(characters.next()),
                Some('\'') if is_quoted => break,
                Some(character) if is_quoted || !character.is_whitespace() => value.push(character),
                None if is_quoted => return None,
                _ => break,
            }
        }
        settings.push((keyword.trim().to_owned(), value));
        text = characters.as_str();
    }
    Some(settings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_string_names_one_server_or_none() {
        for (connection, expected) in [
            ("postgres://10.0.1.10:5433/postgres", Some("10.0.1.10:5433")),
            ("postgresql://user:p%40ss@DB.example/postgres?sslmode=require", Some("db.example:5432")),
            ("postgres://[fd00::1]:5433/postgres", Some("fd00::1:5433")),
            ("postgres://[fd00::1]", Some("fd00::1:5432")),
            ("postgres://one/postgres?host=two&port=1", Some("two:1")),
            (r"user=a\ host=b host=one port=5433 sslkey=/a\ b", Some("one:5433")),
            ("host = 'one' application_name='x host=two'", Some("one:5432")),
            ("host=one hostaddr=10.0.0.2", Some("10.0.0.2:5432")),
            ("host=one,two port=1", None),
            ("postgres://one:1,two:2/postgres", None),
            ("host=/run/postgresql", None),
            ("host='one", None),
            ("host=one port=many", None),
            ("postgres", None),
            ("", None),
        ] {
            assert_eq!(Address::of(connection).map(|address| address.to_string()).as_deref(), expected, "{connection}");
        }
    }
}
