//! The `iam:` actions with which a user manages their own keys. No other `iam:` action has an effect (A6).

use std::sync::LazyLock;

use cairn_types::{AccountId, AccountNumber};

use super::action_names::ActionNames;
use super::message::quote;
use super::pattern::{Pattern, PatternParser};
use super::resource::split_arn;
use super::size::of_list;
use super::text::Text;
use super::truth::Truth;
use super::{Input, Selection};

/// An action of the IAM API that a policy can allow on the caller's own user.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OwnKeyAction(u8);

const NAMES: [&str; 6] =
    ["GetUser", "CreateAccessKey", "ListAccessKeys", "UpdateAccessKey", "DeleteAccessKey", "GetAccessKeyLastUsed"];

static FULL_NAMES: LazyLock<ActionNames> =
    LazyLock::new(|| ActionNames::new(NAMES.map(|name| format!("iam:{name}")).iter().map(String::as_str)));

/// The cost of formatting both spellings of a user's ARN.
const STEPS_PER_STATEMENT: usize = 128;

impl OwnKeyAction {
    /// Finds an action by its name in the API, such as `CreateAccessKey`.
    pub fn parse(name: &str) -> Option<Self> {
        NAMES.iter().position(|known| *known == name).map(|index| Self(1 << index))
    }
}

/// Rejects an action that looks like a misspelling of one of [`NAMES`]. Other `iam:` actions are accepted without effect, so a
/// misspelt Deny would deny nothing.
pub(super) fn check_spelling(text: &str) -> Result<(), String> {
    let lower = text.to_ascii_lowercase();
    let Some(name) = lower.strip_prefix("iam:").filter(|name| !name.contains(['*', '?'])) else { return Ok(()) };
    let meant = NAMES.iter().find(|known| (1..=2).contains(&strsim::osa_distance(name, &known.to_ascii_lowercase())));
    meant.map_or(Ok(()), |meant| Err(format!("unknown action {}; did you mean \"iam:{meant}\"?", quote(text))))
}

/// Whether a resource may match a user's ARN, whose account is an ID or a number and never a name.
fn may_name_user(resource: &str) -> bool {
    let Some([_, _, account, _]) = split_arn(resource) else { return true };
    account.contains(['*', '?', '$']) || AccountNumber::parse(account).is_some() || AccountId::parse(account).is_some()
}

/// What a statement says about these actions.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct OwnKeys {
    /// A bit set, with one bit for each of [`NAMES`].
    actions: u8,
    /// Patterns for the user's ARN.
    users: Selection<Pattern>,
    /// Whether any of them has an account that a user's ARN can have.
    pub can_match: bool,
}

impl OwnKeys {
    /// Returns `None` if the statement covers none of the actions.
    pub fn parse(
        actions: &Selection<&str>,
        resources: &Selection<&str>,
        patterns: &mut PatternParser,
    ) -> Result<Option<Self>, String> {
        let named = actions.values.iter().fold(0, |all, text| all | FULL_NAMES.matching(text));
        let mut set = 0_u8;
        for index in 0..NAMES.len() {
            if (named & (1 << index) != 0) != actions.is_negated {
                set |= 1 << index;
            }
        }
        if set == 0 {
            return Ok(None);
        }
        let of_iam = resources.values.iter().filter(|text| !matches!(split_arn(text), Some(["s3", ..])));
        let can_match = resources.is_negated || of_iam.clone().any(|text| may_name_user(text));
        let mut values = of_iam.map(|text| patterns.parse(text, true)).collect::<Result<Vec<_>, _>>()?;
        values.shrink_to_fit();
        Ok(Some(Self { actions: set, users: Selection { values, is_negated: resources.is_negated }, can_match }))
    }

    pub fn owned_bytes(&self) -> usize {
        of_list(&self.users.values, Pattern::owned_bytes)
    }

    pub fn matches(&self, action: OwnKeyAction, input: &Input<'_>) -> Truth {
        if self.actions & action.0 == 0 {
            return Truth::False;
        }
        let Some(key) = input.principal else { return Truth::False };
        if input.budget.spend(STEPS_PER_STATEMENT).is_err() {
            return Truth::Unknown;
        }
        let arn = key.arn();
        let with_number = super::spelling::with_account_number(&arn);
        let spellings: Vec<_> = [&arn].into_iter().chain(&with_number).map(|arn| Text::new(arn, input.budget)).collect();
        let matches = |user: &Pattern| Truth::any(spellings.iter().map(|arn| user.matches(arn, input).into()));
        self.users.matches(input.budget, spellings.len(), matches)
    }
}
