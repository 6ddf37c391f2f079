//! Parses and validates the parameters of STS requests, with the limits of the AWS API reference.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use cairn_policy::{Policy, PolicyKind};

use crate::error::{S3Error, S3Result, code};
use crate::http::query::{PARAMETERS_MAX, Query};
use crate::operation::{TAG_KEY_CHARACTERS_MAX, TAG_VALUE_CHARACTERS_MAX, is_valid_tag_text};

/// The role name with which a key asks for a session of itself.
pub(super) const OWN_ROLE: &str = "self";
pub(super) const GET_SESSION_TOKEN: &str = "GetSessionToken";

const VERSION: &str = "2011-06-15";
const DURATION_SECONDS: RangeInclusive<u64> = 900..=43_200;
const DURATION_SECONDS_DEFAULT: u64 = 3600;
/// The durations that AWS accepts in `GetFederationToken` and `GetSessionToken`.
const KEY_DURATION_SECONDS: RangeInclusive<u64> = 900..=129_600;
const POLICY_LENGTH: RangeInclusive<usize> = 1..=2048;
const TOKEN_LENGTH: RangeInclusive<usize> = 4..=20_000;
const ARN_LENGTH: RangeInclusive<usize> = 1..=2048;
const SESSION_NAME_LENGTH: RangeInclusive<usize> = 2..=64;
/// The session name if the request has none. AWS requires a name, but MinIO's clients send none.
const SESSION_NAME_DEFAULT: &str = cairn_policy::Session::DEFAULT_NAME;
const FEDERATED_NAME_LENGTH: RangeInclusive<usize> = 2..=32;
/// As on AWS, a federated user without a policy has no permissions.
const FEDERATED_POLICY_DEFAULT: &str = r#"{"Statement":{"Effect":"Deny","Action":"*","Resource":"*"}}"#;
const EXTERNAL_ID_LENGTH: RangeInclusive<usize> = 2..=1224;
const SOURCE_IDENTITY_LENGTH: RangeInclusive<usize> = 2..=256;
const NAME_PUNCTUATION: &str = "+=,.@_-";
const TAGS_MAX: usize = 50;
/// The tags travel in the session token, and so in a header of every request.
const TAG_BYTES_MAX: usize = 2048;
/// Each tag has a key, a value and an entry in `TransitiveTagKeys`.
const FORM_PARAMETERS_MAX: usize = PARAMETERS_MAX + 3 * TAGS_MAX;

/// A valid request.
pub(super) enum Action<'a> {
    GetCallerIdentity,
    GetFederationToken(SessionParameters<'a>),
    GetSessionToken(SessionParameters<'a>),
    AssumeRole { role_arn: Option<&'a str>, session: SessionParameters<'a> },
    AssumeRoleWithWebIdentity { role_arn: &'a str, token: &'a str, session: SessionParameters<'a> },
}

/// The properties of new temporary credentials.
#[derive(Default)]
pub(super) struct SessionParameters<'a> {
    pub name: &'a str,
    pub policy: Option<&'a str>,
    pub lifetime: Duration,
    pub tags: Vec<(String, String)>,
    /// It is only logged and returned. No policy can depend on it.
    pub source_identity: Option<&'a str>,
    pub is_federated: bool,
}

impl SessionParameters<'_> {
    /// Validates the session policy. It is separate from [`parse`], so that only authenticated clients reach the policy parser.
    pub(super) fn check_policy(&self) -> S3Result<()> {
        match self.policy.map(|text| Policy::parse(text, PolicyKind::Session)) {
            Some(Err(error)) => Err(S3Error::with_message(&code::MALFORMED_POLICY_DOCUMENT, error.to_string())),
            _ => Ok(()),
        }
    }
}

pub(crate) fn invalid(message: impl Into<String>) -> S3Error {
    S3Error::with_message(&code::VALIDATION_ERROR, message.into())
}

/// Parses an `application/x-www-form-urlencoded` body.
pub(super) fn parse_form(body: &[u8]) -> S3Result<Query<'_>> {
    let form = std::str::from_utf8(body).ok().and_then(|text| Query::parse_at_most(text, FORM_PARAMETERS_MAX).ok());
    form.ok_or_else(|| {
        invalid(format!("The request body must be a URL-encoded form in UTF-8, with at most {FORM_PARAMETERS_MAX} parameters."))
    })
}

/// The parameters that are not consumed yet.
pub(crate) struct Remaining<'a>(pub BTreeMap<&'a str, &'a str>);

impl<'a> Remaining<'a> {
    /// The parameters of the query and the body.
    pub fn new(query: &'a Query<'_>, form: &'a Query<'_>) -> S3Result<Self> {
        let mut all = BTreeMap::new();
        for (name, value) in query.iter().filter(|(name, _)| !name.starts_with("X-Amz-")).chain(form.iter()) {
            if all.insert(name, value).is_some() {
                return Err(invalid(format!("The parameter {name} is given twice.")));
            }
        }
        Ok(Self(all))
    }

    /// Consumes and returns `Action`. Also consumes `Version` if its value is `version`.
    pub fn action(&mut self, version: &str) -> S3Result<&'a str> {
        self.0.retain(|name, value| (*name, *value) != ("Version", version));
        self.optional("Action", &(0..=128))?.ok_or_else(|| S3Error::new(&code::MISSING_ACTION))
    }

    /// Fails for a parameter that is not consumed, because it may be meant as a restriction.
    pub fn finish(&self, action: &str) -> S3Result<()> {
        // SDKs send an empty list as a name without a value.
        match self.0.iter().find(|(_, value)| !value.is_empty()) {
            Some((other, _)) => Err(invalid(format!("Cairn does not support the parameter {other} of {action}."))),
            None => Ok(()),
        }
    }

    /// Consumes a parameter. An error never repeats the value, which may be a token.
    pub fn optional(&mut self, name: &str, length: &RangeInclusive<usize>) -> S3Result<Option<&'a str>> {
        match self.0.remove(name) {
            Some(value) if !length.contains(&value.chars().count()) => {
                Err(invalid(format!("{name} must have {} to {} characters.", length.start(), length.end())))
            }
            value => Ok(value),
        }
    }

    pub fn required(&mut self, name: &str, length: &RangeInclusive<usize>) -> S3Result<&'a str> {
        self.optional(name, length)?.ok_or_else(|| invalid(format!("The request must have the parameter {name}.")))
    }

    /// Consumes a parameter that consists of letters, digits and `punctuation`.
    fn word(&mut self, name: &str, length: &RangeInclusive<usize>, punctuation: &str) -> S3Result<Option<&'a str>> {
        match self.optional(name, length)? {
            Some(value)
                if !value.chars().all(|character| character.is_ascii_alphanumeric() || punctuation.contains(character)) =>
            {
                Err(invalid(format!("{name} must consist of letters, digits and the characters {punctuation}")))
            }
            value => Ok(value),
        }
    }

    /// Consumes `DurationSeconds`. Like AWS for a root user, Cairn shortens a valid duration that exceeds its own limit.
    fn lifetime(&mut self, valid: &RangeInclusive<u64>, default: u64) -> S3Result<Duration> {
        let seconds = self.0.remove("DurationSeconds").map_or(Some(default), |text| text.parse().ok());
        let seconds = seconds
            .filter(|seconds| valid.contains(seconds))
            .ok_or_else(|| invalid(format!("DurationSeconds must be a number from {} to {}.", valid.start(), valid.end())))?;
        Ok(Duration::from_secs(seconds.min(*DURATION_SECONDS.end())))
    }

    /// Consumes the members of `Tags` in order. A member after a gap in the numbering stays unconsumed, so [`Self::finish`]
    /// rejects it.
    fn tags(&mut self) -> S3Result<Vec<(String, String)>> {
        let mut tags: Vec<(String, String)> = Vec::new();
        while let Some(key) = self.0.remove(&*format!("Tags.member.{}.Key", tags.len() + 1)) {
            let value = self.required(&format!("Tags.member.{}.Value", tags.len() + 1), &(0..=TAG_VALUE_CHARACTERS_MAX))?;
            if key.is_empty() || !is_valid_tag_text(key, TAG_KEY_CHARACTERS_MAX) || !is_valid_tag_text(value, usize::MAX) {
                return Err(invalid(format!(
                    "A session tag needs a key of 1 to {TAG_KEY_CHARACTERS_MAX} characters, and may contain only letters, digits, \
                     spaces and the characters +-=._:/@"
                )));
            }
            if tags.len() == TAGS_MAX || tags.iter().any(|(other, _)| other.eq_ignore_ascii_case(key)) {
                return Err(invalid(format!("A session can have {TAGS_MAX} tags, whose keys must differ in more than case.")));
            }
            tags.push((key.to_owned(), value.to_owned()));
        }
        if tags.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>() > TAG_BYTES_MAX {
            let message = format!("The keys and values of the session tags may have {TAG_BYTES_MAX} bytes in total.");
            return Err(S3Error::with_message(&code::PACKED_POLICY_TOO_LARGE, message));
        }
        Ok(tags)
    }

    /// Consumes the parameters that both ways to assume a role have.
    fn role_session(&mut self) -> S3Result<SessionParameters<'a>> {
        Ok(SessionParameters {
            name: self.word("RoleSessionName", &SESSION_NAME_LENGTH, NAME_PUNCTUATION)?.unwrap_or(SESSION_NAME_DEFAULT),
            lifetime: self.lifetime(&DURATION_SECONDS, DURATION_SECONDS_DEFAULT)?,
            policy: self.optional("Policy", &POLICY_LENGTH)?,
            ..SessionParameters::default()
        })
    }

    fn assume_role(&mut self) -> S3Result<Action<'a>> {
        // The external ID is validated and then ignored. Only a role's trust policy can ask for one, and the role `self` has no
        // trust policy.
        self.word("ExternalId", &EXTERNAL_ID_LENGTH, "+=,.@_-:/")?;
        // Transitive tags pass to chained sessions, which Cairn does not issue.
        self.0.retain(|name, _| !name.starts_with("TransitiveTagKeys.member."));
        let source_identity = self.word("SourceIdentity", &SOURCE_IDENTITY_LENGTH, NAME_PUNCTUATION)?;
        let session = SessionParameters { source_identity, tags: self.tags()?, ..self.role_session()? };
        Ok(Action::AssumeRole { role_arn: self.optional("RoleArn", &ARN_LENGTH)?, session })
    }

    /// Consumes the parameters of `GetSessionToken`. Its session has no name, so it keeps the identity of its key.
    fn key_session(&mut self) -> S3Result<SessionParameters<'a>> {
        let lifetime = self.lifetime(&KEY_DURATION_SECONDS, *DURATION_SECONDS.end())?;
        Ok(SessionParameters { lifetime, ..SessionParameters::default() })
    }

    fn federated_session(&mut self) -> S3Result<SessionParameters<'a>> {
        let name = self.word("Name", &FEDERATED_NAME_LENGTH, NAME_PUNCTUATION)?;
        Ok(SessionParameters {
            name: name.ok_or_else(|| invalid("The request must have the parameter Name."))?,
            policy: Some(self.optional("Policy", &POLICY_LENGTH)?.unwrap_or(FEDERATED_POLICY_DEFAULT)),
            tags: self.tags()?,
            is_federated: true,
            ..self.key_session()?
        })
    }
}

/// Parses the parameters of the query and the body.
pub(super) fn parse<'a>(query: &'a Query<'_>, form: &'a Query<'_>) -> S3Result<Action<'a>> {
    let mut remaining = Remaining::new(query, form)?;
    let name = remaining.action(VERSION)?;
    let version = remaining.0.remove("Version").unwrap_or(VERSION);
    let action = match (name, version) {
        ("GetCallerIdentity", VERSION) => Action::GetCallerIdentity,
        ("GetFederationToken", VERSION) => Action::GetFederationToken(remaining.federated_session()?),
        ("GetSessionToken", VERSION) => Action::GetSessionToken(remaining.key_session()?),
        ("AssumeRole", VERSION) => remaining.assume_role()?,
        ("AssumeRoleWithWebIdentity", VERSION) => Action::AssumeRoleWithWebIdentity {
            role_arn: remaining.required("RoleArn", &ARN_LENGTH)?.trim(),
            // SDKs send the token file as it is, with any final newline.
            token: remaining.required("WebIdentityToken", &TOKEN_LENGTH)?.trim_start_matches('\u{feff}').trim(),
            session: remaining.role_session()?,
        },
        _ => {
            let message = format!(
                "Could not find operation {name} for version {version}. Cairn supports AssumeRole, AssumeRoleWithWebIdentity, \
                 GetCallerIdentity, GetFederationToken and GetSessionToken of STS version {VERSION}."
            );
            return Err(S3Error::with_message(&code::INVALID_ACTION, message));
        }
    };
    remaining.finish(name).map(|()| action)
}

/// Returns the tenant and the name in `arn:aws:iam::TENANT:role/NAME`.
pub(super) fn split_role_arn(arn: &str) -> Option<(&str, &str)> {
    arn.strip_prefix("arn:aws:iam::")?.split_once(":role/")
}
