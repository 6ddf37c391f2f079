//! Parses the Signature Version 4 `Authorization` header and its credential scope.

use cairn_s3_wire::sigv4::{ALGORITHM, CredentialScope};

use crate::error::{S3Error, S3Result, code};
use crate::feature;
use crate::text::hexadecimal;

/// The signature fields of an `Authorization` header or a presigned URL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AuthorizationHeader<'a> {
    /// The claimed access key and its scope.
    pub scope: CredentialScope<'a>,
    /// The lower-case names of the signed headers, separated by `;`.
    pub signed_headers: &'a str,
    /// The signature.
    pub signature: [u8; 32],
}

/// Where a credential was sent. AWS's error messages depend on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CredentialLocation {
    /// In the `Authorization` header.
    Header,
    /// In the `X-Amz-Credential` query parameter.
    Query,
    /// In the `x-amz-credential` field of a POST Object form.
    Form,
}

impl CredentialLocation {
    /// Parses a credential, which has exactly five components.
    pub fn parse_scope(self, text: &str) -> S3Result<CredentialScope<'_>> {
        let mut parts = text.split('/');
        if let (Some(access_key_id), Some(date), Some(region), Some(service), Some(terminal), None) =
            (parts.next(), parts.next(), parts.next(), parts.next(), parts.next(), parts.next())
            && !access_key_id.is_empty()
        {
            return Ok(CredentialScope { access_key_id, date, region, service, terminal });
        }
        let reason = "the Credential is mal-formed; expecting \"<YOUR-AKID>/YYYYMMDD/REGION/SERVICE/aws4_request\".";
        Err(self.error(reason))
    }

    /// Validates the terminator, the service and the date format.
    pub fn check_scope(self, scope: &CredentialScope<'_>) -> S3Result<()> {
        if scope.terminal != "aws4_request" {
            let reason = format!("incorrect terminal \"{}\". This endpoint uses \"aws4_request\".", scope.terminal);
            return Err(self.error(&reason));
        }
        if scope.service != "s3" {
            let reason = format!("incorrect service \"{}\". This endpoint belongs to \"s3\".", scope.service);
            return Err(self.error(&reason));
        }
        if !scope.has_date() {
            let reason = format!(
                "incorrect date format \"{}\". This date in the credential must be in the format \"yyyyMMdd\".",
                scope.date
            );
            return Err(self.error(&reason));
        }
        Ok(())
    }

    fn error(self, reason: &str) -> S3Error {
        match self {
            Self::Header => malformed(reason),
            Self::Query => S3Error::with_message(
                &code::AUTHORIZATION_QUERY_PARAMETERS_ERROR,
                format!("Error parsing the X-Amz-Credential parameter; {reason}"),
            ),
            Self::Form => {
                S3Error::with_message(&code::INVALID_ARGUMENT, reason.to_owned()).field("ArgumentName", "x-amz-credential")
            }
        }
    }
}

fn malformed(reason: &str) -> S3Error {
    S3Error::with_message(&code::AUTHORIZATION_HEADER_MALFORMED, format!("The authorization header is malformed; {reason}"))
}

/// Parses a Signature Version 4 `Authorization` header.
pub fn parse_authorization_header(value: &[u8]) -> S3Result<AuthorizationHeader<'_>> {
    let text = std::str::from_utf8(value).map_err(|_| malformed("it is not UTF-8."))?;
    let Some((auth_scheme, rest)) = text.trim().split_once(' ') else {
        return Err(S3Error::invalid_argument(
            "Authorization",
            text,
            "Authorization header is invalid -- one and only one ' ' (space) required.",
        ));
    };
    match auth_scheme {
        ALGORITHM => {}
        "AWS" => {
            return Err(S3Error::invalid_request(
                "The authorization mechanism you have provided is not supported. Please use AWS4-HMAC-SHA256.",
            ));
        }
        "AWS4-ECDSA-P256-SHA256" => return Err(S3Error::not_implemented("AWS4-ECDSA-P256-SHA256", &feature::SIGNATURE_V4A)),
        other => return Err(S3Error::invalid_argument("Authorization", other, "Unsupported Authorization Type")),
    }
    if rest.split(',').count() != 3 {
        return Err(malformed("the authorization header requires three components: Credential, SignedHeaders, and Signature."));
    }
    let mut credential = None;
    let mut signed_headers = None;
    let mut signature = None;
    for component in rest.split(',') {
        let component = component.trim();
        let duplicate = match component.split_once('=') {
            Some(("Credential", value)) => credential.replace(value),
            Some(("SignedHeaders", value)) => signed_headers.replace(value),
            Some(("Signature", value)) => signature.replace(value),
            // There are exactly three components, so an unknown one is reported below as a missing one.
            Some(_) => None,
            None => {
                // The component may be the signature, so the message must not be logged.
                let error = malformed(&format!("the authorization component \"{component}\" is malformed."));
                return Err(error.detail("a component of the Authorization header has no '='"));
            }
        };
        if duplicate.is_some() {
            return Err(malformed(&format!("the authorization component \"{}\" is given twice.", name_of(component))));
        }
    }
    let credential = credential.filter(|value| !value.is_empty()).ok_or_else(|| malformed("missing Credential."))?;
    let signed_headers = signed_headers.filter(|value| !value.is_empty()).ok_or_else(|| malformed("missing SignedHeaders."))?;
    let signature = signature.filter(|value| !value.is_empty()).ok_or_else(|| malformed("missing Signature."))?;
    Ok(AuthorizationHeader {
        scope: CredentialLocation::Header.parse_scope(credential)?,
        signed_headers,
        signature: parse_signature(signature)?,
    })
}

/// Parses a signature. Like AWS, reports a malformed one as `SignatureDoesNotMatch`.
pub fn parse_signature(text: &str) -> S3Result<[u8; 32]> {
    hexadecimal::decode_lower(text.as_bytes()).ok_or_else(|| S3Error::new(&code::SIGNATURE_DOES_NOT_MATCH))
}

fn name_of(component: &str) -> &str {
    component.split('=').next().unwrap_or_default()
}
