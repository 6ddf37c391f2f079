//! Verifies OpenID Connect tokens against the issuers that the gateway is configured with.
//!
//! A token selects only one of those issuers and one of its keys. Nothing in a token can name a URL or supply a key.

use std::fmt;
use std::sync::Arc;

use cairn_disk::Clock;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Algorithm, Header, Validation};
use serde_json::Value;

use super::key_set::{IssuerConfig, KeyCache, KeySource};
use crate::error::{S3Error, S3Result, code};

/// The tolerated difference between the issuer's clock and the gateway's.
const CLOCK_SKEW_SECONDS: f64 = 60.0;

/// The accepted algorithms, which all sign with a private key. HMAC is excluded, because a published key could then sign tokens.
const ALGORITHMS: [Algorithm; 9] = {
    use Algorithm::{ES256, ES384, EdDSA, PS256, PS384, PS512, RS256, RS384, RS512};
    [RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384, EdDSA]
};

/// A trusted issuer with its cached keys.
pub struct Issuer {
    name: String,
    audience: String,
    keys: KeyCache,
}

impl fmt::Debug for Issuer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Issuer").field("name", &self.name).field("audience", &self.audience).finish_non_exhaustive()
    }
}

/// The claims of a verified token.
pub struct Claims {
    pub(super) issuer: String,
    /// The `sub` claim.
    pub subject: String,
    pub(super) audience: String,
    all: Value,
}

impl Claims {
    /// The value of a claim, if it is a string.
    pub fn text(&self, name: &str) -> Option<&str> {
        self.all.get(name)?.as_str()
    }

    /// Whether Microsoft Entra ID has left out the groups, because the person has more than a token can hold.
    pub fn omits_groups(&self) -> bool {
        self.all.get("groups").is_none() && (self.all.pointer("/_claim_names/groups").is_some() || self.has("hasgroups", "true"))
    }

    /// Whether a claim, given by its name or a JSON pointer, has this value or is a list that contains it.
    pub fn has(&self, name: &str, expected: &str) -> bool {
        let matches = |value: &Value| match value {
            Value::String(text) => text == expected,
            Value::Bool(_) | Value::Number(_) => expected.parse::<Value>().is_ok_and(|expected| expected == *value),
            _ => false,
        };
        let claim = if name.starts_with('/') { self.all.pointer(name) } else { self.all.get(name) };
        match claim {
            Some(Value::Array(values)) => values.iter().any(matches),
            value => value.is_some_and(matches),
        }
    }
}

fn invalid(message: impl Into<String>) -> S3Error {
    S3Error::with_message(&code::INVALID_IDENTITY_TOKEN, message.into())
}

/// Returns the header and the claimed issuer of a token whose algorithm is acceptable.
pub(super) fn unverified(token: &str) -> S3Result<(Header, String)> {
    let malformed = || invalid("The web identity token is not a signed JWT with an issuer.");
    let header = jsonwebtoken::decode_header(token).map_err(|_| malformed())?;
    if !ALGORITHMS.contains(&header.alg) {
        return Err(invalid(format!("The token's algorithm {:?} is not one of {ALGORITHMS:?}.", header.alg)));
    }
    // RFC 7515, section 4.1.11.
    if header.crit.is_some() {
        return Err(invalid("The token has critical header parameters, which Cairn does not support."));
    }
    let claims: Value = jsonwebtoken::dangerous::insecure_decode_claims(token).map_err(|_| malformed())?;
    Ok((header, claims["iss"].as_str().ok_or_else(malformed)?.to_owned()))
}

/// Checks a token's issuer, algorithm, signature, audience and period of validity.
pub(super) async fn verify(issuers: &[Arc<Issuer>], token: &str, clock: &dyn Clock) -> S3Result<Claims> {
    let (_, claimed) = unverified(token)?;
    let Some(issuer) = issuers.iter().find(|issuer| issuer.name == claimed) else {
        return Err(invalid(format!(
            "The gateway does not trust the token's issuer {claimed}. An administrator sets --oidc-issuer."
        )));
    };
    issuer.verify(token, clock).await
}

fn check_time(claims: &Value, now: f64) -> S3Result<()> {
    if claims["exp"].as_f64().is_none_or(|expires| expires + CLOCK_SKEW_SECONDS <= now) {
        return Err(S3Error::new(&code::EXPIRED_IDENTITY_TOKEN));
    }
    let Some(not_before) = claims.get("nbf") else { return Ok(()) };
    let has_started = not_before.as_f64().is_some_and(|start| start <= now + CLOCK_SKEW_SECONDS);
    if !has_started {
        return Err(invalid("The token is not valid yet. Check the clocks of the issuer and the gateway."));
    }
    Ok(())
}

impl Issuer {
    /// Validates the settings and their files. It does not contact the issuer, so a gateway starts while that is down.
    pub fn new(config: &IssuerConfig) -> Result<Self, String> {
        if config.issuer.is_empty() || config.audience.is_empty() {
            return Err("the issuer and the audience must not be empty".to_owned());
        }
        Ok(Self { name: config.issuer.clone(), audience: config.audience.clone(), keys: KeyCache::new(KeySource::new(config)?) })
    }

    /// The `iss` claim of its tokens.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Checks that a token is from this issuer and for its audience, and is valid now.
    pub async fn verify(&self, token: &str, clock: &dyn Clock) -> S3Result<Claims> {
        let (header, _) = unverified(token)?;
        let claims = self.decode(token, &header, clock).await?;
        check_time(&claims.all, clock.wall().as_secs_f64())?;
        Ok(claims)
    }

    async fn decode(&self, token: &str, header: &Header, clock: &dyn Clock) -> S3Result<Claims> {
        let mut validation = Validation::new(header.alg);
        validation.set_issuer(&[&self.name]);
        validation.set_audience(&[&self.audience]);
        validation.set_required_spec_claims(&["iss", "aud", "sub", "exp"]);
        // `check_time` checks the expiry instead, because the library would read the system's clock and not the gateway's.
        validation.validate_exp = false;
        let keys = self.keys.for_token(header, clock.monotonic()).await;
        let keys = keys.ok_or_else(|| S3Error::new(&code::IDP_COMMUNICATION_ERROR))?;
        for key in keys.iter().filter(|key| key.may_verify(header)) {
            match jsonwebtoken::decode::<Value>(token, &key.decoding, &validation) {
                Ok(decoded) => {
                    let subject = decoded.claims["sub"].as_str().unwrap_or_default().to_owned();
                    return Ok(Claims {
                        issuer: self.name.clone(),
                        subject,
                        audience: self.audience.clone(),
                        all: decoded.claims,
                    });
                }
                Err(error) => match error.kind() {
                    ErrorKind::InvalidAudience => {
                        return Err(invalid(format!("The token's audience must be {}.", self.audience)));
                    }
                    ErrorKind::MissingRequiredClaim(name) => {
                        return Err(invalid(format!("The token has no valid {name} claim.")));
                    }
                    // Another key may still verify the token.
                    _ => {}
                },
            }
        }
        Err(invalid("No key of the issuer verifies the token's signature."))
    }
}
