//! The `Condition` element (AWS, "IAM JSON policy elements: Condition operators").

use std::cmp::Ordering::{self, Equal, Greater, Less};
use std::net::IpAddr;

use ipnet::IpNet;

use super::json::Json;
use super::key::{COPY_SOURCE, Key, STEPS_PER_VALUE, Value, ValueType, parse_time};
use super::message::{quote, unknown};
use super::pattern::{Pattern, PatternParser};
use super::resource::split_arn;
use super::size::{allocated, of_list};
use super::truth::{Truth, Uncomputable};
use super::values::{Literals, TextValues};
use super::{Effect, Input, actions, spelling};
use crate::{Action, Object, Parameter};

/// One operator applied to one key.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Condition {
    key: Key,
    test: Test,
    is_negated: bool,
    if_exists: bool,
    qualifier: Option<Qualifier>,
    /// The account parts of the values for `aws:PrincipalArn`.
    arn_accounts: Literals,
    /// The user names among the values, which a bucket policy binds (A7).
    pub users: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Qualifier {
    ForAllValues,
    ForAnyValue,
}

/// A test passes if the request's value matches any of the policy's values.
#[derive(Debug, Clone, PartialEq)]
enum Test {
    /// The values, and their literals as they are written if those can name a user's key.
    Text(TextValues, Literals),
    /// The orderings of the request's value that pass, and the values to compare it with.
    Number(&'static [Ordering], Vec<f64>),
    Date(&'static [Ordering], Vec<i64>),
    Boolean(Vec<bool>),
    Address(Vec<IpNet>),
    Null(Vec<bool>),
}

#[derive(Clone, Copy)]
enum Operator {
    Equals,
    EqualsIgnoreCase,
    Like,
    Number(&'static [Ordering]),
    Date(&'static [Ordering]),
    Boolean,
    Address,
    Null,
}

/// Each operator's name, and whether it is negated.
const OPERATORS: &[(&str, Operator, bool)] = &[
    ("StringEquals", Operator::Equals, false),
    ("StringNotEquals", Operator::Equals, true),
    ("StringEqualsIgnoreCase", Operator::EqualsIgnoreCase, false),
    ("StringNotEqualsIgnoreCase", Operator::EqualsIgnoreCase, true),
    ("StringLike", Operator::Like, false),
    ("StringNotLike", Operator::Like, true),
    ("NumericEquals", Operator::Number(&[Equal]), false),
    ("NumericNotEquals", Operator::Number(&[Equal]), true),
    ("NumericLessThan", Operator::Number(&[Less]), false),
    ("NumericLessThanEquals", Operator::Number(&[Less, Equal]), false),
    ("NumericGreaterThan", Operator::Number(&[Greater]), false),
    ("NumericGreaterThanEquals", Operator::Number(&[Greater, Equal]), false),
    ("DateEquals", Operator::Date(&[Equal]), false),
    ("DateNotEquals", Operator::Date(&[Equal]), true),
    ("DateLessThan", Operator::Date(&[Less]), false),
    ("DateLessThanEquals", Operator::Date(&[Less, Equal]), false),
    ("DateGreaterThan", Operator::Date(&[Greater]), false),
    ("DateGreaterThanEquals", Operator::Date(&[Greater, Equal]), false),
    ("Bool", Operator::Boolean, false),
    ("IpAddress", Operator::Address, false),
    ("NotIpAddress", Operator::Address, true),
    // On AWS too, `ArnEquals` accepts wildcards.
    ("ArnEquals", Operator::Like, false),
    ("ArnNotEquals", Operator::Like, true),
    ("ArnLike", Operator::Like, false),
    ("ArnNotLike", Operator::Like, true),
    ("Null", Operator::Null, false),
];

/// The clients that can satisfy a condition, for the test of whether a policy is public.
pub(super) enum Audience<'a> {
    Fixed,
    Networks(&'a [IpNet]),
    Public,
}

impl Audience<'_> {
    pub fn breadth(&self) -> u8 {
        match self {
            Self::Fixed => 0,
            Self::Networks(_) => 1,
            Self::Public => 2,
        }
    }
}

pub(super) fn parse_all(json: &Json, patterns: &mut PatternParser) -> Result<Vec<Condition>, String> {
    let Json::Object(operators) = json else { return Err("Condition must be an object whose keys are operators".into()) };
    let mut conditions = Vec::new();
    for (full_name, keys) in operators {
        let (qualifier, name) = split_qualifier(full_name)?;
        let (name, if_exists) = name.strip_suffix("IfExists").map_or((name, false), |name| (name, true));
        let Some(&(_, operator, is_negated)) = OPERATORS.iter().find(|(known, ..)| *known == name) else {
            return Err(unknown("condition operator", name, OPERATORS.iter().map(|(known, ..)| *known)));
        };
        if matches!(operator, Operator::Null) && (if_exists || qualifier.is_some()) {
            return Err("the Null operator takes neither IfExists nor a set qualifier".into());
        }
        let keys = match keys {
            Json::Object(keys) if !keys.is_empty() => keys,
            _ => return Err(format!("{full_name} must be an object with at least one condition key")),
        };
        for (key_name, values) in keys {
            let key = Key::parse(key_name)?;
            let test = parse_test(operator, &key, values, patterns);
            let test = test.map_err(|problem| format!("{full_name} on {}: {problem}", quote(key_name)))?;
            let arns = if key == Key::PrincipalArn { values.strings(key_name).unwrap_or_default() } else { Vec::new() };
            let arn_accounts = arns.into_iter().filter_map(split_arn).map(|[_, _, account, _]| account).collect();
            let users = super::binding::users_in(&key, &values.strings(key_name).unwrap_or_default());
            conditions.push(Condition { key, test, is_negated, if_exists, qualifier, arn_accounts, users });
        }
    }
    Ok(conditions)
}

/// Splits a name such as `ForAnyValue:StringLike` into its set qualifier and the rest.
fn split_qualifier(full_name: &str) -> Result<(Option<Qualifier>, &str), String> {
    match full_name.split_once(':') {
        Some(("ForAllValues", name)) => Ok((Some(Qualifier::ForAllValues), name)),
        Some(("ForAnyValue", name)) => Ok((Some(Qualifier::ForAnyValue), name)),
        Some((other, _)) => Err(unknown("set qualifier", other, ["ForAllValues", "ForAnyValue"].into_iter())),
        None => Ok((None, full_name)),
    }
}

fn parse_test(operator: Operator, key: &Key, values: &Json, patterns: &mut PatternParser) -> Result<Test, String> {
    fn each<T>(values: &[&str], expected: &str, parse: impl Fn(&str) -> Option<T>) -> Result<Vec<T>, String> {
        let parsed = values.iter().map(|text| parse(text.trim()).ok_or_else(|| format!("{} is not {expected}", quote(text))));
        parsed.collect::<Result<Box<[T]>, _>>().map(Vec::from)
    }
    let texts = values.items().iter().map(|item| match item {
        Json::String(text) | Json::Scalar(text) => Some(text.as_str()),
        _ => None,
    });
    let texts = texts.collect::<Option<Vec<_>>>().filter(|texts| !texts.is_empty());
    let texts = texts.ok_or("the value must be a string, a number, a boolean or a non-empty array of them")?;
    let require =
        |value_type, what| if key.has_type(value_type) { Ok(()) } else { Err(format!("the key's value is not {what}")) };
    let mut as_text = |wildcards: bool, ignores_case: bool| -> Result<Test, String> {
        let mut parsed = Vec::new();
        for text in &texts {
            let normalized = key.normalize(text);
            if normalized != *text {
                // The part that normalization removes must be valid too, because an older gateway parses it (U1).
                // A clone of the parser checks the original text, so that no variable counts twice against the policy's limit.
                PatternParser::clone(patterns).parse(text, wildcards)?;
            }
            parsed.push(patterns.parse(&normalized, wildcards)?);
        }
        let key_names = parsed.iter().filter(|_| key.can_name_key()).filter_map(Pattern::literal).collect();
        Ok(Test::Text(TextValues::new(parsed, ignores_case), key_names))
    };
    Ok(match operator {
        Operator::Equals | Operator::EqualsIgnoreCase | Operator::Like
            if *key == Key::SourceIp && texts.iter().any(|text| text.contains('/')) =>
        {
            return Err("a range of addresses needs the operator IpAddress or NotIpAddress".into());
        }
        Operator::Equals => as_text(false, false)?,
        Operator::EqualsIgnoreCase => as_text(false, true)?,
        Operator::Like => as_text(true, false)?,
        Operator::Number(orderings) => {
            require(ValueType::Number, "a number")?;
            Test::Number(orderings, each(&texts, "a number", parse_number)?)
        }
        Operator::Date(orderings) => {
            require(ValueType::Date, "a date")?;
            Test::Date(orderings, each(&texts, "a time such as 2030-01-31T12:00:00Z, or seconds since 1970", parse_time)?)
        }
        Operator::Boolean => {
            require(ValueType::Boolean, "a boolean")?;
            Test::Boolean(each(&texts, "true or false", parse_boolean)?)
        }
        Operator::Address => {
            require(ValueType::Address, "an IP address")?;
            Test::Address(each(&texts, "an IP address or a range such as 203.0.113.0/24", parse_network)?)
        }
        Operator::Null => Test::Null(each(&texts, "true or false", parse_boolean)?),
    })
}

fn parse_number(text: &str) -> Option<f64> {
    text.parse().ok().filter(|number: &f64| number.is_finite())
}

fn parse_boolean(text: &str) -> Option<bool> {
    [("true", true), ("false", false)].into_iter().find(|(name, _)| name.eq_ignore_ascii_case(text)).map(|(_, value)| value)
}

fn parse_network(text: &str) -> Option<IpNet> {
    let network: IpNet = text.parse().ok().or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from))?;
    // Clients' addresses are compared in their canonical form, so an IPv4-mapped range would never match. The IPv4 address
    // follows a prefix of 96 bits.
    match (network, network.addr().to_canonical()) {
        (IpNet::V6(_), address @ IpAddr::V4(_)) if network.prefix_len() >= 96 => {
            IpNet::new(address, network.prefix_len() - 96).ok()
        }
        _ => Some(network),
    }
}

impl Test {
    /// The number and the size of the values that are compared one by one.
    fn listed(&self) -> (usize, usize) {
        fn of<T>(values: &[T]) -> (usize, usize) {
            (values.len(), size_of_val(values))
        }
        match self {
            Self::Text(..) => (0, 0),
            Self::Number(_, values) => of(values),
            Self::Date(_, values) => of(values),
            Self::Boolean(values) | Self::Null(values) => of(values),
            Self::Address(values) => of(values),
        }
    }
}

impl Condition {
    pub fn owned_bytes(&self) -> usize {
        let of_test = match &self.test {
            Test::Text(values, key_names) => values.owned_bytes() + key_names.owned_bytes(),
            test => allocated(test.listed().1),
        };
        of_test + self.key.owned_bytes() + self.arn_accounts.owned_bytes() + of_list(&self.users, |name| allocated(name.len()))
    }

    /// Whether a statement with this effect allows less if one more value matches.
    pub fn narrows_by_matching(&self, effect: Effect) -> bool {
        (effect == Effect::Deny) != self.is_negated
    }

    /// Whether the condition compares `aws:PrincipalArn` with an ARN, whose account part may be the tenant's name (A7).
    pub fn has_principal_arn(&self) -> bool {
        !self.arn_accounts.is_empty()
    }

    pub fn tests_source_ip(&self) -> bool {
        self.key == Key::SourceIp
    }

    /// Whether the condition requires a value for a key that is absent from every request.
    pub fn never_holds(&self) -> bool {
        matches!(self.key, Key::AwsOrigin | Key::Absent) && self.needs_value()
    }

    /// Whether the condition is false for a request that lacks its key.
    pub fn needs_value(&self) -> bool {
        if let Test::Null(expected) = &self.test {
            return !expected.contains(&true);
        }
        let holds_without_value = match self.qualifier {
            Some(Qualifier::ForAllValues) => true,
            Some(Qualifier::ForAnyValue) => self.if_exists,
            None => self.if_exists || self.is_negated,
        };
        !holds_without_value
    }

    /// `None` if the result depends on an object that has not been looked up.
    pub fn holds(&self, input: &Input<'_>) -> Option<Truth> {
        Some(match self.key {
            Key::ExistingTag(_) if matches!(input.object, Object::Unknown) => return None,
            Key::RequestTagKeys => {
                let tags = input.request.context.request_tags();
                self.holds_for(tags.iter().map(|(name, _)| Value::Text(name.into())), input)
            }
            _ => self.key.value(input).map_or(Truth::Unknown, |value| self.holds_for(value.into_iter(), input)),
        })
    }

    fn holds_for<'v>(&self, values: impl ExactSizeIterator<Item = Value<'v>>, input: &Input<'_>) -> Truth {
        if input.budget.spend(values.len().max(1) * (STEPS_PER_VALUE + self.test.listed().0)).is_err() {
            return Truth::Unknown;
        }
        let is_absent = values.len() == 0;
        if let Test::Null(expected) = &self.test {
            return expected.contains(&is_absent).into();
        }
        if is_absent && self.if_exists {
            return Truth::True;
        }
        let results = values.map(|value| self.passes(value, input).negated_if(self.is_negated));
        // Without a qualifier, a negated operator is true for an absent key, and every other operator is false.
        let default = if self.is_negated { Qualifier::ForAllValues } else { Qualifier::ForAnyValue };
        match self.qualifier.unwrap_or(default) {
            Qualifier::ForAllValues => Truth::all(results),
            Qualifier::ForAnyValue => Truth::any(results),
        }
    }

    /// The result is unknown for a value that does not have the operator's type.
    fn passes(&self, value: Value<'_>, input: &Input<'_>) -> Truth {
        fn compares<T: PartialOrd>(actual: Option<T>, orderings: &[Ordering], expected: &[T]) -> Truth {
            let passes =
                |actual: T| expected.iter().filter_map(|other| actual.partial_cmp(other)).any(|is| orderings.contains(&is));
            actual.map(passes).ok_or(Uncomputable).into()
        }
        match (&self.test, value) {
            (Test::Address(networks), Value::Address(address)) => {
                networks.iter().any(|network| network.contains(&address)).into()
            }
            (Test::Date(orderings, times), Value::Time(time)) => compares(Some(time), orderings, times),
            (Test::Date(orderings, times), value) => compares(parse_time(value.into_text().trim()), orderings, times),
            (Test::Number(orderings, numbers), value) => compares(parse_number(value.into_text().trim()), orderings, numbers),
            (Test::Boolean(expected), value) => compares(parse_boolean(value.into_text().trim()), &[Equal], expected),
            (Test::Text(values, key_names), value) => self.matches_text(values, key_names, value, input),
            (Test::Address(_) | Test::Null(_), _) => Truth::Unknown,
        }
    }

    /// Whether any of `values` matches any spelling of the request's value.
    fn matches_text(&self, values: &TextValues, key_names: &Literals, value: Value<'_>, input: &Input<'_>) -> Truth {
        if !key_names.is_empty()
            && self.key.names_of_key(input).iter().flatten().any(|name| key_names.contains(name, input) == Ok(true))
        {
            return Truth::True;
        }
        let value = value.into_text();
        let unversioned = if self.key == Key::Header(COPY_SOURCE) { spelling::without_version(&value) } else { None };
        let other = self.key.other_spelling(&value, input);
        let names_tenant = |name: &str| input.takes_tenant_name && self.arn_accounts.contains(name, input) == Ok(true);
        let tenant_arn = input.principal.filter(|key| names_tenant(key.tenant_name)).map(|key| key.arn_in(&key.tenant_name));
        let spellings = [Some(&*value), unversioned, other.as_deref(), tenant_arn.as_deref()];
        Truth::any(spellings.into_iter().flatten().map(|spelled| values.matches(spelled, input)))
    }

    /// Rejects a key that none of the actions in the set has.
    pub fn check_applies_to(&self, set: u128) -> Result<(), String> {
        let (applies, problem): (fn(Action) -> bool, _) = match self.key {
            Key::Parameter(Parameter::Prefix | Parameter::Delimiter | Parameter::MaxKeys) => {
                (Action::is_listing, "s3:prefix, s3:delimiter and s3:max-keys apply only to listings such as s3:ListBucket")
            }
            Key::ExistingTag(_) => (
                Action::needs_existing_object,
                "s3:ExistingObjectTag applies only to reads of objects and to changes of their tags, ACLs and locks",
            ),
            _ => return Ok(()),
        };
        if actions::members(set).any(applies) {
            Ok(())
        } else {
            Err(format!("the condition does not apply to any action in the statement; {problem}"))
        }
    }

    pub fn audience(&self) -> Audience<'_> {
        if self.is_negated || self.if_exists || self.qualifier == Some(Qualifier::ForAllValues) {
            return Audience::Public;
        }
        let is_fixed = |text: &str| !text.eq_ignore_ascii_case("anonymous");
        // As on AWS, a range broader than /8 or, for IPv6, /32 is public. The private IPv6 range is a /7.
        let is_narrow = |network: &IpNet| match network {
            IpNet::V4(network) => network.prefix_len() >= 8,
            IpNet::V6(network) => network.prefix_len() >= if network.addr().is_unique_local() { 7 } else { 32 },
        };
        match (&self.key, &self.test) {
            (Key::SourceIp, Test::Address(networks)) if networks.iter().all(is_narrow) => Audience::Networks(networks),
            (Key::PrincipalArn | Key::PrincipalAccount | Key::UserId | Key::Username | Key::AwsOrigin, Test::Text(values, _))
                if values.are_literals_that(is_fixed) =>
            {
                Audience::Fixed
            }
            _ => Audience::Public,
        }
    }
}
