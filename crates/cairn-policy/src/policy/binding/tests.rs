//! A7: what the names in a bucket policy stand for.

use cairn_types::codec::Record as _;
use cairn_types::records::{ReleasedNamesRecord, UserNamesRecord};
use serde_json::{Value, json};

use super::*;
use crate::testing::{ALL_RESOURCES, Case, GUEST, document, statement};
use crate::{Action, Authority, Session, User};

/// The tick and the meaning of the tenant's name with which a policy was set. `None` for a policy of an earlier release.
type When = Option<(u64, bool)>;

fn stored(statements: &Value, when: When, replaced: Option<&PolicyRecord>) -> PolicyRecord {
    let text = document(statements);
    let replaced = replaced.map(|record| Policy::of_record(record).unwrap());
    let mut policy = Policy::parse_bucket_policy(&text, "assets").unwrap();
    if let Some((tick, names_whole_tenant)) = when {
        let accounts = (!names_whole_tenant).then(|| ("acme".to_owned(), vec![AccountId([9; 32])])).into_iter().collect();
        policy = policy.bound(&CurrentNames { tick, tenant: "acme".to_owned(), accounts }, replaced.as_ref());
    }
    PolicyRecord::decode(&policy.bucket_change(&text).value.unwrap()).unwrap()
}

fn naming(effect: &str, element: &str, principal: &str) -> Value {
    json!({"Effect": effect, element: {"AWS": principal}, "Action": "*", "Resource": ALL_RESOURCES})
}

fn beside_an_allow(denial: &Value) -> Value {
    json!([statement("Allow", "*", &json!({})), denial])
}

fn user(name: &str, names: UserNamesRecord) -> Case {
    Case {
        user: Some(User { name: name.into(), names, path: "/".into(), ..User::default() }),
        ..Case::anonymous().signed(GUEST, Authority::User)
    }
}

fn reads(client: &Case, policy: &PolicyRecord) -> bool {
    client.with(policy).allows(Action::GetObject, "k")
}

/// Whether the client matches in an Allow, in the `NotPrincipal` of a Deny, and in a Deny.
fn matches(client: &Case, principal: &str, when: When) -> [bool; 3] {
    let allows = |statements: Value| reads(client, &stored(&statements, when, None));
    [
        allows(naming("Allow", "Principal", principal)),
        allows(beside_an_allow(&naming("Deny", "NotPrincipal", principal))),
        !allows(beside_an_allow(&naming("Deny", "Principal", principal))),
    ]
}

/// The user who released `name` at tick 1 and is now `bob`, and the one who took it then.
fn successors(name: &str) -> [Case; 2] {
    let mut released = ReleasedNamesRecord::default();
    let mut first = UserNamesRecord::default();
    let mut second = UserNamesRecord::default();
    released.release(&mut first, name, 0);
    released.take(&mut first, "bob");
    released.take(&mut second, name);
    [user("bob", first), user(name, second)]
}

const ANN: &str = "arn:aws:iam::guest:user/ann";

#[test]
fn a_name_stands_for_its_first_user_and_a_deny_also_for_later_ones() {
    let [first, second] = successors("ann");
    for when in [None, Some((0, false))] {
        assert_eq!([matches(&first, ANN, when), matches(&second, ANN, when)], [[true; 3], [false, false, true]]);
    }
    assert_eq!([matches(&first, ANN, Some((1, false))), matches(&second, ANN, Some((1, false)))], [[false; 3], [true; 3]]);
    assert_eq!(matches(&first, "arn:aws:iam::guest:user/staff/ANN", None), [false, false, true]);
    // As after an import, the ID of the key is the name of its user.
    assert_eq!(matches(&successors("KEY")[1], "arn:aws:iam::guest:user/KEY", None), [false, false, true]);
}

#[test]
fn setting_a_policy_again_frees_no_renamed_user() {
    let [renamed, _] = successors("ann");
    let denial = beside_an_allow(&naming("Deny", "Principal", ANN));
    let again = stored(&denial, Some((1, false)), Some(&stored(&denial, None, None)));
    assert!(!reads(&renamed, &again) && !reads(&renamed, &stored(&denial, Some((2, false)), Some(&again))));
    let without = stored(&naming("Allow", "Principal", ANN), Some((2, false)), Some(&again));
    assert!(reads(&renamed, &stored(&denial, Some((2, false)), Some(&without))));
}

#[test]
fn only_an_added_statement_names_a_namesake() {
    let [first, second] = successors("ann");
    let readers = |policy: &PolicyRecord| [reads(&first, policy), reads(&second, policy)];
    let allow = naming("Allow", "Principal", ANN);
    let mut edited = allow.clone();
    edited["Action"] = json!("s3:Get*");
    for when in [None, Some((0, false))] {
        let old = stored(&allow, when, None);
        let next = |statements: &Value, replaced| stored(statements, Some((1, false)), Some(replaced));
        assert_eq!([readers(&next(&allow, &old)), readers(&next(&edited, &old))], [[true, false]; 2]);
        let both = next(&json!([edited, allow]), &old);
        assert_eq!([readers(&both), readers(&next(&edited, &both))], [[true, true], [false, true]]);
        let derived = Policy::parse_bucket_policy(&document(&json!([edited, allow])), "assets").unwrap();
        let binding = derived.bound_like(&Policy::of_record(&old).unwrap()).binding().cloned();
        assert_eq!(readers(&PolicyRecord { binding, ..both.clone() }), [true, false]);
    }
}

#[test]
fn an_edit_keeps_what_the_name_of_the_tenant_has_meant() {
    let guest = Case::anonymous().signed(GUEST, Authority::Account);
    let allow = naming("Allow", "Principal", "acme");
    let mut of_account = stored(&allow, Some((0, false)), None);
    assert!(!reads(&guest, &stored(&allow, Some((0, true)), Some(&of_account))));
    // Release 0.7.0 did not record the account.
    of_account.binding.as_mut().unwrap().names.clear();
    assert!(!reads(&guest, &stored(&allow, Some((0, true)), Some(&of_account))));
    let denial = beside_an_allow(&naming("Deny", "Principal", "acme"));
    assert!(!reads(&guest, &stored(&denial, Some((0, false)), Some(&stored(&denial, Some((0, true)), None)))));
}

#[test]
fn the_name_of_the_tenant_never_widens_a_stored_policy() {
    let account = Case::anonymous().signed(GUEST, Authority::Account);
    let role = Case { session: Some(Session { role: Some("web".into()), ..Session::default() }), ..account.clone() };
    let ann = user("ann", UserNamesRecord::default());
    for (client, resource) in [(&ann, "user/ann"), (&role, "role/web"), (&account, "user/KEY")] {
        let arn = format!("arn:aws:iam::acme:{resource}");
        assert_eq!([matches(client, &arn, None), matches(client, &arn, Some((0, false)))], [[false, false, true], [true; 3]]);
        assert_eq!(matches(client, &arn.replace("acme", "other"), Some((0, true))), [false; 3]);
        let condition = |effect, operator: &str| statement(effect, "*", &json!({operator: {"aws:PrincipalArn": arn}}));
        for (statements, expected) in [
            (condition("Allow", "ArnEquals"), [false, true]),
            (condition("Allow", "ArnNotEquals"), [false, false]),
            (beside_an_allow(&condition("Deny", "ArnEquals")), [false, false]),
            (beside_an_allow(&condition("Deny", "ArnNotEquals")), [false, true]),
        ] {
            assert_eq!(
                [None, Some((0, false))].map(|when| reads(client, &stored(&statements, when, None))),
                expected,
                "{statements}"
            );
        }
    }
    let whole = [None, Some((0, false)), Some((0, true))].map(|when| matches(&account, "arn:aws:iam::acme:root", when));
    assert_eq!(whole, [[false; 3], [false; 3], [true; 3]]);
}
