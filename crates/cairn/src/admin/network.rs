//! Builds the settings of the admin API's network listener from the options of `cairn serve`.

use std::path::Path;
use std::sync::Arc;

use cairn_admin_api::tokens::HOW_TO_MAKE;
use cairn_admin_server::network::{Settings, TokenSource, Tokens};

use crate::cli::ServeOptions;
use crate::serve::ServeError;
use crate::tls::{Certificates, Files, Purpose};

/// Tokens, where they are given by the environment and not in a file.
pub const TOKEN_VARIABLE: &str = "CAIRN_ADMIN_API_TOKEN";

/// What the options ask for: `None` where it is nothing. What is missing is said, and what to do; nothing is made up.
pub fn settings(options: &ServeOptions) -> Result<Option<(Settings, Arc<Certificates>)>, ServeError> {
    let asked = &options.admin_api;
    let Some(address) = asked.listen else { return Ok(None) };
    let refuse = |words: String| Err(ServeError(format!("the administration API cannot be served on {address}: {words}")));
    let own = (&asked.tls_cert, &asked.tls_key);
    let of_service = (&options.tls_cert, &options.tls_key);
    let (((Some(certificate), Some(key)), _) | (_, (Some(certificate), Some(key)))) = (own, of_service) else {
        return refuse(
                "it speaks TLS only, and there is no certificate. Give --admin-api-tls-cert and --admin-api-tls-key, or --tls-cert and \
                 --tls-key for S3 as well."
                    .to_owned(),
            );
    };
    let client_authority = asked.client_ca.clone();
    let takes_certificates = client_authority.is_some();
    let tokens = match (&asked.token_file, std::env::var(TOKEN_VARIABLE)) {
        (Some(_), Ok(_)) => return refuse(format!("give either --admin-api-token-file or {TOKEN_VARIABLE}.")),
        (Some(file), Err(_)) => {
            // Its place must not change with the directory of the process.
            Some(TokenSource::File(std::path::absolute(file).unwrap_or_else(|_| file.clone())))
        }
        (None, Ok(text)) => match Tokens::parse(&text) {
            Ok(tokens) => Some(TokenSource::Given(tokens)),
            Err(words) => return refuse(format!("{TOKEN_VARIABLE}: {words}.")),
        },
        (None, Err(_)) => None,
    };
    match &tokens {
        None if !takes_certificates => {
            return refuse(format!(
                "nobody could use it. Give --admin-api-token-file FILE ({HOW_TO_MAKE}), or --admin-api-client-ca FILE for client \
                     certificates, or both."
            ));
        }
        None => {}
        Some(tokens) => {
            if let Err(words) = tokens.check() {
                return refuse(format!("{words}."));
            }
        }
    }
    let files = Files {
        certificate: absolute(certificate),
        key: absolute(key),
        client_authority: client_authority.as_deref().map(absolute),
    };
    let certificates = match Certificates::load(Purpose::Administration, files) {
        Ok(certificates) => Arc::new(certificates),
        Err(words) => return refuse(format!("the TLS file {words}.")),
    };
    let current = certificates.clone();
    Ok(Some((Settings { address, tls: Box::new(move || current.current()), tokens, takes_certificates }, certificates)))
}

fn absolute(path: impl AsRef<Path>) -> std::path::PathBuf {
    std::path::absolute(path.as_ref()).unwrap_or_else(|_| path.as_ref().to_owned())
}
