//! Fuzzing entry points for the parsers of input from administrators and from clients of the admin port. Each panics if a
//! property that callers rely on does not hold. `cairn-fuzz` runs them.

pub use cairn_admin_client::fuzz::endpoint;
pub use cairn_admin_server::fuzz::{bearer_token, request, selection, tokens};
use cairn_config::value;
use cairn_operator::{ApiGroup, Endpoint, manifest, quantity};

use crate::data_directory::parse_zone;
use crate::doctor::certificate::validity;
use crate::{clustered_options, config, root_key};

/// `cairn.toml`, and the file of `cairn cluster init`. Every error has a message and a valid position.
pub fn configuration(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    crate::cluster::fuzz(text);
    if let Err(error) = config::read::settings(text, "/etc/cairn".as_ref()) {
        assert!(!error.message.is_empty() && text.is_char_boundary(error.offset), "{error:?}");
    }
}

/// Bucket manifests. A file is either valid or has an error with its name.
pub fn manifest(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    let source = manifest::Source { name: "file".to_owned(), text: text.to_owned() };
    if let Err(errors) = manifest::parse(&[source], None, crate::manifests::CHECKS) {
        assert!(errors.first().is_some_and(|error| error.starts_with("file:")), "{errors:?}");
    }
}

/// The root key file. A parsed key survives a round trip.
pub fn root_key_file(data: &[u8]) {
    let Some(found) = std::str::from_utf8(data).ok().and_then(root_key::parse) else { return };
    let again = root_key::parse(&root_key::text(&found));
    let is_same =
        again.is_some_and(|again| again.access_key_id == found.access_key_id && again.secret.expose() == found.secret.expose());
    assert!(is_same, "the root key changed in a round trip");
}

/// Option values. Quantities, sizes and S3 endpoints survive a round trip, and a quantity means the same as a size.
pub fn option_value(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    if let Ok(count) = quantity::parse(text) {
        assert_eq!(quantity::parse(&count.to_string()), Ok(count));
        assert_eq!(value::size(text), Ok(count));
    }
    if let Ok(bytes) = value::size(text) {
        assert_eq!(value::size(&value::format_size(bytes)), Ok(bytes));
    }
    cairn_admin_client::fuzz::argument(text);
    let _ = (value::check_not_ambiguous(text), value::duration(text), value::listen_address(text));
    if let Ok(endpoint) = Endpoint::parse(text, "", None) {
        assert_eq!(Endpoint::parse(&endpoint.url(), "", None), Ok(endpoint));
    }
    let _ = (text.parse::<ApiGroup>(), clustered_options::grpc_address(text), parse_zone(text));
}

/// A DER certificate. Trailing bytes do not affect its validity period.
pub fn certificate(data: &[u8]) {
    if let Some(found) = validity(data) {
        assert_eq!(validity(&data.repeat(2)), Some(found));
    }
}
