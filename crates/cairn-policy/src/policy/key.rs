//! Condition keys and their values (AWS, "AWS global condition context keys" and "Condition keys for Amazon S3").

use std::borrow::Cow;
use std::net::IpAddr;

use jiff::SignedDuration;
use jiff::civil::{DateTime, Time};
use jiff::fmt::temporal::Pieces;
use jiff::tz::Offset;

use super::message::unknown;
use super::size::allocated;
use super::truth::Uncomputable;
use super::{Input, spelling};
use crate::{Authority, Object, Parameter, Session};

pub(super) const RETAIN_UNTIL: &str = "x-amz-object-lock-retain-until-date";
pub(super) const COPY_SOURCE: &str = "x-amz-copy-source";
pub(super) const KMS_KEY: &str = "x-amz-server-side-encryption-aws-kms-key-id";

/// Times are calculated as civil times in UTC, because `jiff::Timestamp` ends before 9999-12-31, a common retention date.
const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
/// Reading this many bytes of a value counts as one step.
const BYTES_PER_STEP: usize = 4;
/// The cost of reading a value, besides its bytes.
pub(super) const STEPS_PER_VALUE: usize = 8;
/// The cost of a value that is formatted from an ID or a time, with its other spellings.
const STEPS_PER_FORMATTED_VALUE: usize = 64;

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Key {
    SourceIp,
    SecureTransport,
    CurrentTime,
    EpochTime,
    TokenIssueTime,
    Username,
    UserId,
    PrincipalArn,
    PrincipalAccount,
    PrincipalType,
    ResourceAccount,
    /// Whether an AWS service makes the request.
    FromService,
    Header(&'static str),
    Parameter(Parameter),
    RemainingRetentionDays,
    ExistingTag(String),
    RequestTag(String),
    RequestTagKeys,
    PrincipalTag(String),
    /// Names a caller or a network that exists only on AWS. It is always absent, and a fixed value makes a statement non-public.
    AwsOrigin,
    /// Describes another feature that Cairn does not have. It is always absent.
    Absent,
}

pub(super) const KEYS: &[(&str, Key)] = &[
    ("aws:SourceIp", Key::SourceIp),
    ("aws:SecureTransport", Key::SecureTransport),
    ("aws:CurrentTime", Key::CurrentTime),
    ("aws:EpochTime", Key::EpochTime),
    ("aws:Referer", Key::Header("referer")),
    ("aws:UserAgent", Key::Header("user-agent")),
    ("aws:RequestedRegion", Key::Parameter(Parameter::Region)),
    ("aws:username", Key::Username),
    ("aws:userid", Key::UserId),
    ("aws:PrincipalArn", Key::PrincipalArn),
    ("aws:PrincipalAccount", Key::PrincipalAccount),
    ("aws:PrincipalType", Key::PrincipalType),
    ("aws:PrincipalIsAWSService", Key::FromService),
    ("aws:ViaAWSService", Key::FromService),
    ("aws:ResourceAccount", Key::ResourceAccount),
    ("s3:ResourceAccount", Key::ResourceAccount),
    ("s3:prefix", Key::Parameter(Parameter::Prefix)),
    ("s3:delimiter", Key::Parameter(Parameter::Delimiter)),
    ("s3:max-keys", Key::Parameter(Parameter::MaxKeys)),
    ("s3:VersionId", Key::Parameter(Parameter::VersionId)),
    ("s3:LocationConstraint", Key::Parameter(Parameter::LocationConstraint)),
    ("s3:authType", Key::Parameter(Parameter::AuthType)),
    ("s3:signatureversion", Key::Parameter(Parameter::SignatureVersion)),
    ("s3:signatureAge", Key::Parameter(Parameter::SignatureAge)),
    ("s3:TlsVersion", Key::Parameter(Parameter::TlsVersion)),
    ("s3:RequestObjectTagKeys", Key::RequestTagKeys),
    ("s3:if-match", Key::Header("if-match")),
    ("s3:if-none-match", Key::Header("if-none-match")),
    ("s3:object-lock-mode", Key::Header("x-amz-object-lock-mode")),
    ("s3:object-lock-legal-hold", Key::Header("x-amz-object-lock-legal-hold")),
    ("s3:object-lock-retain-until-date", Key::Header(RETAIN_UNTIL)),
    ("s3:object-lock-remaining-retention-days", Key::RemainingRetentionDays),
    ("s3:x-amz-acl", Key::Header("x-amz-acl")),
    ("s3:x-amz-grant-read", Key::Header("x-amz-grant-read")),
    ("s3:x-amz-grant-write", Key::Header("x-amz-grant-write")),
    ("s3:x-amz-grant-read-acp", Key::Header("x-amz-grant-read-acp")),
    ("s3:x-amz-grant-write-acp", Key::Header("x-amz-grant-write-acp")),
    ("s3:x-amz-grant-full-control", Key::Header("x-amz-grant-full-control")),
    ("s3:x-amz-object-ownership", Key::Header("x-amz-object-ownership")),
    ("s3:x-amz-content-sha256", Key::Header("x-amz-content-sha256")),
    ("s3:x-amz-copy-source", Key::Header(COPY_SOURCE)),
    ("s3:x-amz-metadata-directive", Key::Header("x-amz-metadata-directive")),
    ("s3:x-amz-storage-class", Key::Header("x-amz-storage-class")),
    ("s3:x-amz-website-redirect-location", Key::Header("x-amz-website-redirect-location")),
    ("s3:x-amz-server-side-encryption", Key::Header("x-amz-server-side-encryption")),
    ("s3:x-amz-server-side-encryption-aws-kms-key-id", Key::Header(KMS_KEY)),
    ("s3:x-amz-server-side-encryption-customer-algorithm", Key::Header("x-amz-server-side-encryption-customer-algorithm")),
    ("aws:SourceArn", Key::AwsOrigin),
    ("aws:SourceAccount", Key::AwsOrigin),
    ("aws:SourceOwner", Key::AwsOrigin),
    ("aws:SourceOrgID", Key::AwsOrigin),
    ("aws:SourceVpc", Key::AwsOrigin),
    ("aws:SourceVpce", Key::AwsOrigin),
    ("aws:PrincipalOrgID", Key::AwsOrigin),
    ("aws:PrincipalOrgPaths", Key::AwsOrigin),
    ("aws:PrincipalServiceName", Key::AwsOrigin),
    ("s3:DataAccessPointArn", Key::AwsOrigin),
    ("s3:DataAccessPointAccount", Key::AwsOrigin),
    ("s3:AccessPointNetworkOrigin", Key::Absent),
    ("aws:PrincipalServiceNamesList", Key::Absent),
    ("aws:CalledVia", Key::Absent),
    ("aws:VpcSourceIp", Key::Absent),
    ("aws:ResourceOrgID", Key::Absent),
    ("aws:MultiFactorAuthPresent", Key::Absent),
    ("aws:MultiFactorAuthAge", Key::Absent),
    ("s3:ObjectCreationOperation", Key::Parameter(Parameter::ObjectCreation)),
    ("s3:x-amz-bucket-namespace", Key::Header("x-amz-bucket-namespace")),
    ("aws:SourceOrgPaths", Key::AwsOrigin),
    ("aws:SourceVpcArn", Key::AwsOrigin),
    ("aws:VpceAccount", Key::Absent),
    ("aws:VpceOrgID", Key::Absent),
    ("aws:VpceOrgPaths", Key::Absent),
    ("aws:ResourceOrgPaths", Key::Absent),
    ("aws:CalledViaFirst", Key::Absent),
    ("aws:CalledViaLast", Key::Absent),
    ("s3:AccessGrantsInstanceArn", Key::Absent),
    ("aws:TokenIssueTime", Key::TokenIssueTime),
];

/// The families of operators that need a key of their own type. String operators accept every key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ValueType {
    Number,
    Date,
    Boolean,
    Address,
}

/// The value of a key in one request.
pub(super) enum Value<'a> {
    Text(Cow<'a, str>),
    Address(IpAddr),
    /// Whole seconds since 1970.
    Time(i64),
}

impl Key {
    /// Names are case-insensitive.
    pub fn parse(name: &str) -> Result<Self, String> {
        let found = match name.split_once('/') {
            Some((_, "")) => None,
            Some((family, tag)) if family.eq_ignore_ascii_case("s3:ExistingObjectTag") => Some(Self::ExistingTag(tag.into())),
            Some((family, tag)) if family.eq_ignore_ascii_case("s3:RequestObjectTag") => Some(Self::RequestTag(tag.into())),
            Some((family, tag)) if family.eq_ignore_ascii_case("aws:PrincipalTag") => Some(Self::PrincipalTag(tag.into())),
            _ => KEYS.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, key)| key.clone()),
        };
        found.ok_or_else(|| unknown("condition key", name, KEYS.iter().map(|(known, _)| *known)))
    }

    pub fn has_type(&self, value_type: ValueType) -> bool {
        match self {
            Self::PrincipalTag(_) | Self::AwsOrigin | Self::Absent => true,
            Self::SourceIp => value_type == ValueType::Address,
            Self::SecureTransport | Self::FromService | Self::Parameter(Parameter::ObjectCreation) => {
                value_type == ValueType::Boolean
            }
            Self::CurrentTime | Self::TokenIssueTime | Self::Header(RETAIN_UNTIL) => value_type == ValueType::Date,
            Self::EpochTime => matches!(value_type, ValueType::Date | ValueType::Number),
            Self::RemainingRetentionDays
            | Self::Parameter(Parameter::MaxKeys | Parameter::SignatureAge | Parameter::TlsVersion) => {
                value_type == ValueType::Number
            }
            Self::ExistingTag(_) | Self::RequestTag(_) => value_type != ValueType::Address,
            _ => false,
        }
    }

    /// The value of a single-valued key, or `None` if the request lacks it.
    pub fn value<'a>(&self, input: &Input<'a>) -> Result<Option<Value<'a>>, Uncomputable> {
        let budget = input.budget;
        budget.spend(self.steps(input))?;
        let context = input.request.context;
        let text = match self {
            // Every client has an address, but a proxy can report an invalid one. A dual-stack listener reports IPv4 clients as
            // `::ffff:a.b.c.d`.
            Self::SourceIp => return Ok(Some(Value::Address(context.source_ip().ok_or(Uncomputable)?.to_canonical()))),
            Self::CurrentTime => return Ok(Some(Value::Time(now(input)))),
            Self::TokenIssueTime => {
                let issued = input.principal.and_then(|key| key.session).map(|session| session.issued.ok_or(Uncomputable));
                return Ok(issued.transpose()?.map(|time| Value::Time(seconds(time.0))));
            }
            _ => self.text(input),
        };
        let Some(text) = text else { return Ok(None) };
        budget.spend(text.len() / BYTES_PER_STEP)?;
        Ok(Some(Value::Text(match (self, text) {
            (Self::RemainingRetentionDays, until) => {
                let remaining = parse_time(&until).ok_or(Uncomputable)?.saturating_sub(now(input));
                u64::try_from(remaining).unwrap_or(0).div_ceil(86_400).to_string().into()
            }
            (_, text) => text,
        })))
    }

    /// The cost of [`Self::value`], besides the value's bytes.
    fn steps(&self, input: &Input<'_>) -> usize {
        let (name, tags) = match (self, input.object, input.principal) {
            (Self::ExistingTag(name), Object::Found(object), _) => (name, object.tags.len()),
            (Self::RequestTag(name), ..) => (name, input.request.context.request_tags().len()),
            (Self::PrincipalTag(name), _, Some(key)) => {
                (name, key.session.map_or(0, |session| session.tags.len()) + key.user.map_or(0, |user| user.tags.len()))
            }
            (Self::CurrentTime | Self::TokenIssueTime | Self::RemainingRetentionDays, ..) => return STEPS_PER_FORMATTED_VALUE,
            _ if self.names_account() => return STEPS_PER_FORMATTED_VALUE,
            _ => return STEPS_PER_VALUE,
        };
        STEPS_PER_VALUE + tags * (1 + name.len() / BYTES_PER_STEP)
    }

    pub fn owned_bytes(&self) -> usize {
        match self {
            Self::ExistingTag(name) | Self::RequestTag(name) | Self::PrincipalTag(name) => allocated(name.len()),
            _ => 0,
        }
    }

    /// Returns a pattern in the spelling that this key's values have.
    pub fn normalize<'t>(&self, pattern: &'t str) -> Cow<'t, str> {
        if let Self::Header(name) = self { spelling::of_pattern(name, pattern) } else { pattern.into() }
    }

    /// Whether the value holds an account's canonical ID. It then has a second spelling with the account's number (ADR 37).
    pub fn names_account(&self) -> bool {
        matches!(self, Self::PrincipalArn | Self::PrincipalAccount | Self::ResourceAccount)
    }

    /// Whether a value can be one of [`Self::names_of_key`].
    pub fn can_name_key(&self) -> bool {
        matches!(self, Self::Username | Self::UserId | Self::PrincipalArn)
    }

    /// If the client has a user's key, the values that name that key by its access key ID or its own ARN instead of naming the
    /// user. Compare them only with literals, because a pattern for user names could match a key's ID by chance.
    pub fn names_of_key<'a>(&self, input: &Input<'a>) -> [Option<Cow<'a, str>>; 2] {
        match (self, input.principal.filter(|key| key.user.is_some())) {
            (Self::Username | Self::UserId, Some(key)) => [Some(key.access_key_id.into()), None],
            (Self::PrincipalArn, Some(key)) => {
                let arn = key.arn_of_key();
                [spelling::with_account_number(&arn).map(Cow::Owned), Some(arn.into())]
            }
            _ => [None, None],
        }
    }

    /// Returns a second spelling of the value, which a condition can match too:
    ///
    /// - A federated user also has the user ID and the principal type that AWS gives it.
    /// - Credentials from `GetSessionToken` also have the user ID and the principal type of an assumed role, because stored
    ///   policies use those to deny such credentials.
    /// - An account's canonical ID can also be written as the account's number.
    pub fn other_spelling(&self, value: &str, input: &Input<'_>) -> Option<String> {
        let federated = input.principal.and_then(|key| Some((key, key.session.filter(|session| session.is_federated)?)));
        let keeps_identity = input.principal.and_then(|key| key.session).is_some_and(Session::keeps_identity);
        match self {
            Self::UserId if keeps_identity => Some(format!("{value}:{}", Session::DEFAULT_NAME)),
            Self::PrincipalType if keeps_identity => Some("AssumedRole".to_owned()),
            Self::UserId => federated.map(|(key, session)| format!("{}:{}", key.account.number(), session.name)),
            Self::PrincipalType => federated.map(|_| "FederatedUser".to_owned()),
            _ if self.names_account() => spelling::with_account_number(value),
            _ => None,
        }
    }

    /// The text that the value is made from.
    fn text<'a>(&self, input: &Input<'a>) -> Option<Cow<'a, str>> {
        let context = input.request.context;
        let principal = input.principal;
        let assumed = || principal?.session.filter(|session| !session.keeps_identity());
        let header = |name: &'static str| {
            let read = || Some(spelling::of_value(name, &context.header(name)?).into_owned());
            input.budget.read_once(&Self::Header(name), read).map(Cow::Owned)
        };
        let text: Cow<'a, str> = match self {
            Self::EpochTime => now(input).to_string().into(),
            Self::SecureTransport => if context.is_secure() { "true" } else { "false" }.into(),
            Self::FromService => principal.map(|_| "false")?.into(),
            Self::Username => {
                let key = principal.filter(|key| key.role().is_none())?;
                key.user.map_or(key.access_key_id, |user| &user.name).into()
            }
            Self::UserId => principal.map_or("anonymous".into(), |key| {
                let id = key.user.map_or(key.access_key_id, |user| &user.id);
                assumed().map_or(id.into(), |session| format!("{id}:{}", session.name).into())
            }),
            Self::PrincipalArn => principal?.arn().into(),
            Self::PrincipalAccount => principal.map_or("anonymous".into(), |key| key.account.to_string().into()),
            Self::PrincipalType => match principal {
                None => "Anonymous",
                Some(_) if assumed().is_some() => "AssumedRole",
                Some(key) if key.authority == Authority::Account => "Account",
                Some(_) => "User",
            }
            .into(),
            Self::PrincipalTag(name) => {
                let of_session = principal?.session.and_then(|session| find_tag(&session.tags, name));
                of_session.or_else(|| find_tag(&principal?.user?.tags, name))?.into()
            }
            Self::ResourceAccount => input.request.target.bucket()?.owner.to_string().into(),
            Self::Header(name) => header(name)?,
            // The version is unknown behind a proxy. The oldest one that Cairn accepts keeps a Deny of old versions in effect.
            Self::Parameter(Parameter::TlsVersion) => {
                context.parameter(Parameter::TlsVersion).or_else(|| context.is_secure().then_some("1.2".into()))?
            }
            Self::Parameter(parameter) => input.parameter(*parameter)?,
            Self::RemainingRetentionDays => header(RETAIN_UNTIL)?,
            Self::ExistingTag(name) => match input.object {
                Object::Found(object) => find_tag(object.tags, name)?.into(),
                Object::Unknown | Object::New | Object::Missing => return None,
            },
            Self::RequestTag(name) => find_tag(&context.request_tags(), name)?.to_owned().into(),
            Self::SourceIp | Self::CurrentTime | Self::TokenIssueTime | Self::RequestTagKeys | Self::AwsOrigin | Self::Absent => {
                return None;
            }
        };
        Some(text)
    }
}

fn now(input: &Input<'_>) -> i64 {
    seconds(input.request.context.now_ms())
}

fn seconds(milliseconds: u64) -> i64 {
    i64::try_from(milliseconds / 1000).unwrap_or(i64::MAX)
}

/// The tag's name is part of the condition key and therefore case-insensitive, but an exact match wins.
fn find_tag<'a>(tags: &'a [(String, String)], name: &str) -> Option<&'a str> {
    let exact = tags.iter().find(|(tag, _)| tag == name);
    exact.or_else(|| tags.iter().find(|(tag, _)| tag.eq_ignore_ascii_case(name))).map(|(_, value)| value.as_str())
}

impl<'a> Value<'a> {
    pub fn into_text(self) -> Cow<'a, str> {
        match self {
            Self::Text(text) => text,
            Self::Address(address) => address.to_string().into(),
            Self::Time(seconds) => format!("{}Z", EPOCH.saturating_add(SignedDuration::from_secs(seconds))).into(),
        }
    }
}

/// Parses seconds since 1970, or an ISO 8601 date or time. The default time zone is UTC.
pub(super) fn parse_time(text: &str) -> Option<i64> {
    text.parse().ok().or_else(|| {
        let pieces = Pieces::parse(text).ok()?;
        let civil = pieces.date().to_datetime(pieces.time().unwrap_or(Time::midnight()));
        Some(civil.duration_since(EPOCH).as_secs() - i64::from(pieces.to_numeric_offset().map_or(0, Offset::seconds)))
    })
}
