//! Finds the parts of a valid policy that have no effect, or not the one that its text suggests.

use cairn_types::BucketName;
use cairn_types::records::PolicyBinding;

use super::binding::Holders;
use super::condition::Condition;
use super::message::quote;
use super::own_keys::check_spelling;
use super::principal::{Credentials, Principal};
use super::resource::Resource;
use super::{Effect, Named, Policy, Statement, actions};
use crate::{KeyFacts, ResourceType};

/// How to bind a name to its current holder (A7).
const REBIND: &str = "Only a statement that you add beside this one, with another Sid, names the current one";

impl Policy {
    /// Returns a sentence for each `Allow` statement that applies to no request, and for its unknown actions.
    pub fn statement_warnings(&self) -> Vec<String> {
        let allows = (1_usize..).zip(&self.statements).filter(|(_, statement)| statement.effect == Effect::Allow);
        let mut warnings = Vec::new();
        for (number, statement) in allows {
            for name in &statement.unknown_actions {
                let problem = check_spelling(name).err().unwrap_or_else(|| actions::describe_unknown(name));
                let end = if problem.ends_with('?') { "" } else { "." };
                warnings.push(format!("Statement {number} has a name that allows nothing: {problem}{end}"));
            }
            warnings.extend(statement.why_idle().map(|why| format!("Statement {number} allows nothing: {why}.")));
        }
        warnings
    }

    /// Whether it has an unknown action, or a condition that cannot apply. Release 0.7.0 cannot read such a policy.
    pub fn has_harmless_mistake(&self) -> bool {
        self.statements.iter().any(|statement| statement.is_idle || !statement.unknown_actions.is_empty())
    }

    /// Returns a warning if the policy tests the client's address, for a gateway that sees only its proxies.
    pub fn source_ip_warning(&self) -> Option<String> {
        let tests = |statement: &Statement| statement.conditions.iter().any(Condition::tests_source_ip);
        let number = self.statements.iter().position(tests)? + 1;
        Some(format!(
            "Statement {number} tests aws:SourceIp, but this gateway does not know the address of a load balancer's client. An \
             administrator must enable the PROXY protocol or list the trusted proxies (docs/how-to/reverse-proxy.md)."
        ))
    }

    /// Returns a sentence for each principal that matches none of `clients`, or a user who now has another name. `clients` must
    /// have each account, user, key and role of the tenant that [`Policy::named`] may refer to.
    pub fn principal_warnings(&self, clients: &[KeyFacts<'_>]) -> Vec<String> {
        let mut warnings = Vec::new();
        for (number, statement) in (1_usize..).zip(&self.statements) {
            for principal in &statement.principals.values {
                let (Principal::Account { text, .. } | Principal::Service(text)) = principal else { continue };
                if let Some(problem) = self.problem_of(principal, statement, clients) {
                    warnings
                        .push(format!("In statement {number} of the bucket policy, the principal {} {problem}.", quote(text)));
                }
            }
            for client in clients {
                if let Some(user) = client.user
                    && statement.conditions.iter().any(|condition| statement.has_namesake(condition, Some(client)))
                {
                    warnings.push(format!(
                        "In statement {number} of the bucket policy, the name {} in a condition stands for an earlier user of that \
                         name. {REBIND}.",
                        quote(&user.name)
                    ));
                }
            }
        }
        warnings
    }

    fn problem_of(&self, principal: &Principal, statement: &Statement, clients: &[KeyFacts<'_>]) -> Option<String> {
        let mut principal = principal.clone();
        // Ignore a role's session name. Clients choose those names, so any of them can occur.
        if let Principal::Account { credentials: Credentials::Role(_, session), .. } = &mut principal {
            *session = None;
        }
        let matching = |binding: Option<&PolicyBinding>, holders: &Holders| -> Vec<&KeyFacts<'_>> {
            clients
                .iter()
                .filter(|client| principal.matches(Some(client), statement.denies_to_principals(), binding, holders))
                .collect()
        };
        let matched = matching(self.binding.as_ref(), &statement.holders);
        let named = principal.named();
        if !matched.is_empty() {
            let Some(Named::User { name, access_key_id }) = named else { return None };
            let users = matched.iter().filter(|client| client.access_key_id != access_key_id).filter_map(|client| client.user);
            let renamed: Vec<_> = users.map(|user| user.name.as_str()).filter(|own| !own.eq_ignore_ascii_case(name)).collect();
            return (!renamed.is_empty())
                .then(|| format!("matches a user who has been renamed to {}", renamed.join(", and to ")));
        }
        let would_match = |tick, holders: &Holders| {
            !matching(Some(&PolicyBinding { tick, names: Vec::new(), names_whole_tenant: true }), holders).is_empty()
        };
        let why = match named {
            None => "no AWS service sends requests to Cairn",
            Some(_) if would_match(self.binding.as_ref().map_or(0, |binding| binding.tick), &statement.holders) => {
                "the tenant's name did not count there when the policy was set. Set the policy again"
            }
            Some(named) if would_match(u64::MAX, &Holders::default()) => {
                let holder = if matches!(named, Named::Account(_)) { "account" } else { "user" };
                return Some(format!("matches no client: it stands for an earlier {holder} of that name. {REBIND}"));
            }
            Some(Named::Account(_)) => "the tenant has no such account",
            Some(Named::User { .. } | Named::UserInCondition(_)) => "the tenant has no such user or access key with that account",
            Some(Named::Role(_)) => "the tenant has no such role with that account",
        };
        Some(format!("matches no client: {why}"))
    }
}

impl Statement {
    /// Why no request can match it.
    fn why_idle(&self) -> Option<&'static str> {
        let can_match = |resource: &Resource, resource_type| match resource {
            Resource::Bucket(Some(name)) | Resource::Objects(Some(name), _) if !BucketName::is_valid(name) => false,
            Resource::Path(_) => resource_type != ResourceType::Service,
            _ => resource.has_type(resource_type),
        };
        let resources = &self.resources.values;
        let has_resource = |resource_type| {
            if self.resources.is_negated {
                !resources.contains(&Resource::Everything)
            } else {
                resources.iter().any(|resource| can_match(resource, resource_type))
            }
        };
        let applies = self.own_keys.as_ref().is_some_and(|own| own.can_match)
            || actions::members(self.actions).any(|action| has_resource(action.resource_type()));
        if applies {
            let never_holds = self.conditions.iter().any(Condition::never_holds);
            return never_holds.then_some("its condition needs a key that no request to Cairn has, such as one for MFA or a VPC");
        }
        if actions::members(self.actions).next().is_some() {
            Some(
                "none of its actions applies to its resources. Actions on objects need arn:aws:s3:::BUCKET/*, actions on a bucket \
                 need arn:aws:s3:::BUCKET, and s3:ListAllMyBuckets needs *. BUCKET must be a valid name",
            )
        } else if self.own_keys.is_some() {
            Some("actions on a user's own keys need the resource arn:aws:iam::*:user/${aws:username}")
        } else if self.is_idle {
            Some("its condition applies to none of its actions")
        } else {
            Some("Cairn checks none of its actions")
        }
    }
}
