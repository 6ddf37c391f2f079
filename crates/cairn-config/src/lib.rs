//! Input that administrators write by hand: option values ([`value`]) and text, secret and PEM files ([`file`](mod@file)).
//!
//! Flags, environment variables, the configuration file and admin commands share these parsers, so a spelling that works in one
//! place works in all of them. [`manual`] describes the options to shells and to `man`. [`escape`] makes
//! names safe to show, and [`git`] keeps secrets out of a repository.

pub mod command;
pub mod escape;
pub mod file;
pub mod git;
pub mod manual;
pub mod suggest;
pub mod tls;
pub mod value;

/// Returns an environment variable without surrounding white space. A blank variable counts as unset.
pub fn variable(name: &str) -> Option<String> {
    let value = std::env::var_os(name)?;
    Some(value.to_string_lossy().trim().to_owned()).filter(|value| !value.is_empty())
}
