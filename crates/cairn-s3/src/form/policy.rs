//! The POST policy, which restricts what a form may upload and until when (AWS, "Creating a POST policy").
//!
//! The policy denies by default. A field without a condition is rejected, and so is a policy that cannot be parsed.

use std::ops::RangeInclusive;

use serde_json::Value;

use crate::error::{S3Error, S3Result, code};
use crate::text::{base64, date};

/// The fields that need no condition: the file, the policy and its signature.
const UNCONDITIONAL: &[&str] = &["file", "policy", "signature", "x-amz-signature", "awsaccesskeyid"];

/// A condition of a policy.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Condition {
    /// The field has exactly this value.
    Equals { field: String, value: String },
    /// The field's value starts with this prefix.
    StartsWith { field: String, prefix: String },
    /// A condition that can never hold, such as a field without `$` or a non-numeric length. `shown` is its text for the error.
    Never { shown: String },
}

impl Condition {
    /// Returns the field that the condition applies to.
    fn field(&self) -> Option<&str> {
        match self {
            Self::Equals { field, .. } | Self::StartsWith { field, .. } => Some(field),
            Self::Never { .. } => None,
        }
    }

    /// Returns the condition's text for an error message.
    fn describe(&self) -> String {
        match self {
            Self::Equals { field, value } => show("eq", &format!("${field}"), value),
            Self::StartsWith { field, prefix } => show("starts-with", &format!("${field}"), prefix),
            Self::Never { shown } => shown.clone(),
        }
    }
}

/// A parsed POST policy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Policy {
    /// The expiration time in Unix seconds.
    expires: u64,
    conditions: Vec<Condition>,
    /// The minimum and maximum file size, inclusive.
    length: RangeInclusive<u64>,
}

/// The fields of a form, with lower-case names.
pub trait Fields {
    /// Returns a field's value.
    fn value(&self, name: &str) -> Option<&str>;
    /// Returns all field names.
    fn names(&self) -> Vec<&str>;
}

fn invalid(message: &str) -> S3Error {
    S3Error::with_message(&code::INVALID_POLICY_DOCUMENT, format!("Invalid Policy: {message}"))
}

fn denied(message: &str) -> S3Error {
    S3Error::with_message(&code::ACCESS_DENIED, format!("Invalid according to Policy: {message}"))
}

impl Policy {
    /// Parses the form's `policy` field, which is Base64-encoded JSON.
    pub fn parse(field: &str) -> S3Result<Self> {
        // Many Base64 encoders wrap lines.
        let packed: Vec<u8> = field.bytes().filter(|byte| !byte.is_ascii_whitespace()).collect();
        if packed.is_empty() {
            return Err(invalid("Expecting '{' but found End-of-Input"));
        }
        let text = base64::decode(&packed).ok_or_else(|| invalid("invalid Base64 encoding."))?;
        let document: Value = serde_json::from_slice(&text).map_err(|_| invalid("Invalid JSON."))?;
        let Value::Object(document) = document else { return Err(invalid("Invalid JSON.")) };
        for name in document.keys() {
            if name != "expiration" && name != "conditions" {
                return Err(invalid(&format!("Unexpected: {}", Value::from(name.as_str()))));
            }
        }
        let expiration = document.get("expiration").ok_or_else(|| invalid("Policy missing expiration."))?;
        let expiration = expiration.as_str().ok_or_else(|| invalid("Invalid JSON."))?;
        let expires = date::parse_iso8601(expiration).map(|milliseconds| milliseconds / 1000);
        let expires = expires.ok_or_else(|| invalid(&format!("Invalid 'expiration' value: '{expiration}'")))?;
        let items = match document.get("conditions") {
            Some(Value::Array(items)) => items,
            Some(_) => return Err(invalid("Invalid 'conditions' value: must be a List.")),
            None => return Err(invalid("Policy missing conditions.")),
        };
        let mut policy = Self { expires, conditions: Vec::with_capacity(items.len()), length: 0..=u64::MAX };
        for item in items {
            policy.add(item)?;
        }
        Ok(policy)
    }

    fn add(&mut self, item: &Value) -> S3Result<()> {
        match item {
            Value::Object(pairs) => {
                let mut pairs = pairs.iter();
                let (Some((field, value)), None) = (pairs.next(), pairs.next()) else {
                    return Err(invalid("Invalid Simple-Condition: Simple-Conditions must have exactly one property specified."));
                };
                let value = text(value).ok_or_else(|| invalid("Invalid Simple-Condition: value must be a string."))?;
                self.conditions.push(Condition::Equals { field: field.to_lowercase(), value });
                Ok(())
            }
            Value::Array(parts) => match parts.as_slice() {
                [] => Err(invalid("Invalid Condition: missing operation identifier.")),
                [Value::String(operator), arguments @ ..] => self.add_operator(operator, arguments),
                _ => Err(invalid("Invalid JSON.")),
            },
            _ => Err(invalid("Invalid condition test: must be a List or Object.")),
        }
    }

    fn add_operator(&mut self, operator: &str, arguments: &[Value]) -> S3Result<()> {
        let operator = operator.to_ascii_lowercase();
        if !matches!(operator.as_str(), "eq" | "starts-with" | "content-length-range") {
            return Err(invalid(&format!("Invalid Condition: unknown operation '{operator}'.")));
        }
        let [first, second] = arguments else {
            return Err(invalid(&format!("Invalid {operator}: wrong number of arguments.")));
        };
        let is_invalid_length = |value: &Value| value.is_number() && value.as_u64().is_none();
        if operator == "content-length-range" && arguments.iter().any(is_invalid_length) {
            return Err(invalid("Invalid content-length-range: bounds must be whole numbers."));
        }
        let (Some(first), Some(second)) = (text(first), text(second)) else { return Err(invalid("Invalid JSON.")) };
        let never = || Condition::Never { shown: show(&operator, &first, &second) };
        if operator == "content-length-range" {
            match (number(&first), number(&second)) {
                // Several ranges must all hold.
                (Some(min), Some(max)) => self.length = min.max(*self.length.start())..=max.min(*self.length.end()),
                _ => self.conditions.push(never()),
            }
            return Ok(());
        }
        let condition = match first.strip_prefix('$').map(str::to_lowercase) {
            None => never(),
            Some(field) if operator == "eq" => Condition::Equals { field, value: second },
            Some(field) => Condition::StartsWith { field, prefix: second },
        };
        self.conditions.push(condition);
        Ok(())
    }

    /// Whether the conditions on the bucket accept this name.
    #[must_use]
    pub fn allows_bucket(&self, name: &str) -> bool {
        self.conditions.iter().all(|condition| match condition {
            Condition::Equals { field, value } if field == "bucket" => value == name,
            Condition::StartsWith { field, prefix } if field == "bucket" => name.starts_with(prefix),
            _ => true,
        })
    }

    /// Checks a form's fields and bucket at Unix time `now`. The caller checks the file's size against [`Policy::length`] while
    /// it streams.
    pub fn check(&self, fields: &impl Fields, bucket: &str, now: u64) -> S3Result<()> {
        if now >= self.expires {
            return Err(denied("Policy expired."));
        }
        let actual = |field: &str| if field == "bucket" { Some(bucket) } else { fields.value(field) };
        for condition in &self.conditions {
            let holds = match condition {
                Condition::Equals { field, value } => actual(field) == Some(value.as_str()),
                Condition::StartsWith { field, prefix } => begins(field, actual(field).unwrap_or_default(), prefix),
                Condition::Never { .. } => false,
            };
            if !holds {
                return Err(denied(&format!("Policy Condition failed: {}", condition.describe())));
            }
        }
        let has_condition = |name: &str| {
            UNCONDITIONAL.contains(&name)
                || name.starts_with("x-ignore-")
                || self.conditions.iter().any(|condition| condition.field() == Some(name))
        };
        // As on AWS, the bucket counts as a field even if the form has no such field. The signer must restrict the bucket.
        let mut names = fields.names();
        if !names.contains(&"bucket") {
            names.push("bucket");
        }
        let extra: Vec<&str> = names.into_iter().filter(|name| !has_condition(name)).collect();
        if extra.is_empty() { Ok(()) } else { Err(denied(&format!("Extra input fields: {}", extra.join(", ")))) }
    }

    /// Returns the minimum and maximum file size, inclusive.
    #[must_use]
    pub fn length(&self) -> RangeInclusive<u64> {
        self.length.clone()
    }
}

/// Whether a value starts with `prefix`. As on AWS, every entry in a list of content types must start with it, because browsers
/// use the last entry.
fn begins(field: &str, value: &str, prefix: &str) -> bool {
    match field {
        "content-type" => value.split(',').all(|one| one.trim_start().starts_with(prefix)),
        _ => value.starts_with(prefix),
    }
}

/// Returns a condition's value as text. Clients write both numbers and strings.
fn text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        _ => None,
    }
}

fn number(text: &str) -> Option<u64> {
    if text.bytes().all(|byte| byte.is_ascii_digit()) { text.parse().ok() } else { None }
}

/// Formats a condition as in AWS's error messages.
fn show(operator: &str, first: &str, second: &str) -> String {
    let [operator, first, second] = [operator, first, second].map(|text| Value::from(text).to_string());
    format!("[{operator}, {first}, {second}]")
}

#[cfg(test)]
mod tests;
