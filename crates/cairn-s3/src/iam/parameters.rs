//! Reads the parameters of an IAM request. An action consumes those that it knows, and any other one is an error.

use cairn_store::api::Tags;
use cairn_types::records::EntityKind;

use crate::error::S3Result;
use crate::operation::{TAG_KEY_CHARACTERS_MAX, TAG_VALUE_CHARACTERS_MAX, is_valid_tag_text};
use crate::sts::{Remaining, invalid};

/// AWS's limit on a policy document. The store has lower limits for each value.
const LENGTH: std::ops::RangeInclusive<usize> = 0..=131_072;
const ITEMS_DEFAULT: u32 = 100;
const ITEMS_MAX: u32 = 1000;

pub(super) struct Parameters<'a> {
    action: &'a str,
    remaining: Remaining<'a>,
}

/// The page of a list that a request asks for.
#[derive(Clone, Copy)]
pub(super) struct Paging<'a> {
    /// The position of the previous page's last item.
    pub marker: Option<&'a str>,
    pub limit: u32,
}

impl<'a> Parameters<'a> {
    pub fn new(action: &'a str, remaining: Remaining<'a>) -> Self {
        Self { action, remaining }
    }

    /// The parameters for the audit log. No supported action takes a secret, and only a successful one is logged with them.
    pub fn logged(&self) -> String {
        self.remaining.0.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
    }

    pub fn optional(&mut self, name: &str) -> S3Result<Option<&'a str>> {
        self.remaining.optional(name, &LENGTH)
    }

    pub fn required(&mut self, name: &str) -> S3Result<&'a str> {
        self.remaining.required(name, &LENGTH)
    }

    pub fn owned(&mut self, name: &str) -> S3Result<String> {
        self.required(name).map(str::to_owned)
    }

    /// Consumes `UserName`, `GroupName` or `PolicyName`.
    pub fn name(&mut self, kind: EntityKind) -> S3Result<&'a str> {
        self.required(&format!("{}Name", super::xml::element(kind)))
    }

    /// Consumes a parameter that has one of some values.
    pub fn choice(&mut self, name: &str, values: &[&str]) -> S3Result<Option<&'a str>> {
        match self.optional(name)? {
            Some(value) if !values.contains(&value) => Err(invalid(format!("{name} must be one of {}.", values.join(", ")))),
            value => Ok(value),
        }
    }

    pub fn flag(&mut self, name: &str) -> S3Result<bool> {
        Ok(self.choice(name, &["true", "false"])? == Some("true"))
    }

    /// Consumes the members of a list, in order.
    pub fn members(&mut self, list: &str, field: &str) -> Vec<String> {
        (1..).map_while(|number| self.remaining.0.remove(&*format!("{list}.member.{number}{field}"))).map(str::to_owned).collect()
    }

    pub fn tags(&mut self) -> S3Result<Tags> {
        let keys = self.members("Tags", ".Key");
        let values = self.members("Tags", ".Value");
        let is_valid = keys.len() == values.len()
            && keys.iter().all(|key| !key.is_empty() && is_valid_tag_text(key, TAG_KEY_CHARACTERS_MAX))
            && values.iter().all(|value| is_valid_tag_text(value, TAG_VALUE_CHARACTERS_MAX));
        if !is_valid {
            return Err(invalid(format!(
                "A tag needs a key of 1 to {TAG_KEY_CHARACTERS_MAX} and a value of up to {TAG_VALUE_CHARACTERS_MAX} letters, \
                 digits, spaces and characters of +-=._:/@"
            )));
        }
        Ok(keys.into_iter().zip(values).collect())
    }

    pub fn paging(&mut self) -> S3Result<Paging<'a>> {
        let limit = self.optional("MaxItems")?.map_or(Some(ITEMS_DEFAULT), |text| text.parse().ok());
        let limit = limit.filter(|limit| (1..=ITEMS_MAX).contains(limit));
        let limit = limit.ok_or_else(|| invalid(format!("MaxItems must be a number from 1 to {ITEMS_MAX}.")))?;
        Ok(Paging { marker: self.remaining.optional("Marker", &(1..=320))?, limit })
    }

    /// Fails for a parameter that is not consumed, because it may be meant as a restriction. Call it before any change.
    pub fn finish(&self) -> S3Result<()> {
        self.remaining.finish(self.action)
    }
}
