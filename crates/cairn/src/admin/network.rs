//! Builds the settings of the admin API's network listener from the options of `cairn serve`.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use cairn_admin_api::tokens::HOW_TO_MAKE;
use cairn_admin_server::network::Settings;
use cairn_admin_server::{ClientCas, TokenSource, Tokens};
use cairn_engines::ServeError;

use crate::cli::ServeOptions;
use crate::tls::{Certificates, Files, Purpose};

/// Holds the tokens, as an alternative to a token file.
pub const TOKEN_VARIABLE: &str = "CAIRN_ADMIN_API_TOKEN";

/// Returns the listener's settings and its certificates, or `None` if no address is configured. There are no default credentials
/// (K2).
pub fn settings(options: &ServeOptions) -> Result<Option<(Settings, Arc<Certificates>)>, ServeError> {
    let api = &options.admin_api;
    let Some(address) = api.listen else { return Ok(None) };
    let refuse = |reason: &str| ServeError(format!("cannot serve the admin API on {address}: {reason}."));
    let own_files = api.tls_cert.as_ref().zip(api.tls_key.as_ref());
    let s3_files = options.tls_cert.as_ref().zip(options.tls_key.as_ref());
    let Some((certificate, key)) = own_files.or(s3_files) else {
        return Err(refuse(
            "it requires TLS, and no certificate is set. Set --admin-api-tls-cert and --admin-api-tls-key, or --tls-cert and \
             --tls-key to use one certificate for S3 too",
        ));
    };
    let tokens = tokens(options).map_err(|reason| refuse(&reason))?;
    let takes_certificates = api.client_ca.is_some();
    if tokens.is_none() && !takes_certificates {
        return Err(refuse(&format!(
            "no credentials are configured. Set --admin-api-token-file FILE ({HOW_TO_MAKE}), --admin-api-client-ca FILE for \
             client certificates, or both"
        )));
    }
    let client_ca = api.client_ca.as_deref().map(absolute);
    let files = Files { certificate: absolute(certificate), key: absolute(key), client_ca };
    let certificates = Certificates::load(Purpose::Administration, files);
    let certificates = Arc::new(certificates.map_err(|reason| refuse(&with_option(options, &reason)))?);
    let current = certificates.clone();
    let client_cas = takes_certificates.then(|| certificates.clone() as Arc<dyn ClientCas>);
    Ok(Some((Settings { tls: Box::new(move || current.current()), tokens, client_cas }, certificates)))
}

/// Prefixes an error about a TLS file, which starts with the file's path, with the flag, variable or key that set it.
fn with_option(options: &ServeOptions, error: &str) -> String {
    let api = &options.admin_api;
    let files = [
        ("admin_api.tls_cert", &api.tls_cert),
        ("admin_api.tls_key", &api.tls_key),
        ("admin_api.client_ca", &api.client_ca),
        ("s3.tls_cert", &options.tls_cert),
        ("s3.tls_key", &options.tls_key),
    ];
    let is_cause = |file: &PathBuf| error.starts_with(&format!("{} ", absolute(file).display()));
    match files.into_iter().find(|(_, file)| file.as_ref().is_some_and(is_cause)) {
        Some((id, _)) => format!("{}: the TLS file {error}", options.sources.name(id)),
        None => format!("the TLS file {error}"),
    }
}

fn tokens(options: &ServeOptions) -> Result<Option<TokenSource>, String> {
    let option = options.sources.name("admin_api.token_file");
    match (&options.admin_api.token_file, cairn_config::variable(TOKEN_VARIABLE)) {
        (Some(_), Some(_)) => Err(format!("set either {option} or {TOKEN_VARIABLE}, not both")),
        (Some(file), None) => {
            let source = TokenSource::File(absolute(file));
            source.check().map_err(|reason| format!("{option}: {reason}"))?;
            Ok(Some(source))
        }
        (None, Some(text)) => {
            Ok(Some(TokenSource::Given(Tokens::parse(&text).map_err(|reason| format!("{TOKEN_VARIABLE}: {reason}"))?)))
        }
        (None, None) => Ok(None),
    }
}

/// The files are reloaded later, so their paths must not depend on the working directory.
fn absolute(path: impl AsRef<Path>) -> PathBuf {
    std::path::absolute(path.as_ref()).unwrap_or_else(|_| path.as_ref().to_owned())
}
