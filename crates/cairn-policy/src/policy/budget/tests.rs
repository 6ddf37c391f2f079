//! The limits on the work and the memory of policies (A9).

use std::sync::Arc;

use serde_json::{Value, json};

use crate::Action::PutObject;
use crate::testing::{Case, GUEST, document};
use crate::{Allowance, Authority, Decision, Policy, PolicyKind, Reason, User, UserPolicy, decide_within};

fn deny(resource: &Value, condition: &Value) -> Policy {
    let statement = json!({"Effect": "Deny", "Action": "s3:*", "Resource": resource, "Condition": condition});
    Policy::parse(&document(&statement), PolicyKind::Identity).unwrap()
}

/// A user who may do anything, and has `count` copies of a policy.
fn user_with(policy: Policy, count: usize) -> Case {
    let everything = json!({"Effect": "Allow", "Action": "*", "Resource": "*"});
    let own = |policy| UserPolicy { name: "p".into(), is_inline: false, group: None, policy: Arc::new(policy) };
    let mut policies = vec![own(policy); count];
    policies.push(own(Policy::parse(&document(&everything), PolicyKind::Identity).unwrap()));
    let mut case = Case::anonymous().signed(GUEST, Authority::User);
    case.user = Some(User { policies, ..User::default() });
    case.context.source_ip = Some([192, 0, 2, 1].into());
    case.context.request_tags = (0..10).map(|number| (format!("{}{number}", "Ж".repeat(120)), "5".into())).collect();
    case
}

#[test]
fn every_kind_of_comparison_spends_from_the_same_limit() {
    for condition in [
        json!({"ForAnyValue:StringLike": {"s3:RequestObjectTagKeys": vec!["x*"; 3000]}}),
        json!({"ForAnyValue:StringEqualsIgnoreCase": {"s3:RequestObjectTagKeys": vec!["${aws:userid}"; 250]}}),
        json!({"NumericLessThan": {"aws:EpochTime": vec![0; 9000]}}),
        json!({"DateLessThan": {"aws:CurrentTime": vec![0; 9000]}}),
        json!({"IpAddress": {"aws:SourceIp": vec!["::2"; 3000]}}),
        json!({"Bool": {"aws:SecureTransport": vec![true; 3000]}}),
        json!({"Null": {"aws:SourceIp": vec![true; 3000]}}),
    ] {
        let policy = deny(&json!("*"), &condition);
        assert!(user_with(policy.clone(), 2).allows(PutObject, "k"));
        assert_eq!(user_with(policy, 220).decide(PutObject, "k"), Decision::Deny(Reason::TooCostly));
    }
}

#[test]
fn the_most_plain_resources_and_literals_fit() {
    let resources: Vec<_> = (0..650).map(|number| format!("arn:aws:s3:::assets/{number}/*")).collect();
    let literals: Vec<_> = (0..2500).map(|number| number.to_string()).collect();
    let condition = json!({"ForAnyValue:StringEquals": {"s3:RequestObjectTagKeys": literals}});
    for policy in [deny(&json!(resources), &json!({})), deny(&json!("*"), &condition)] {
        assert!(user_with(policy, 220).allows(PutObject, "k"));
    }
}

#[test]
fn decisions_share_an_allowance_that_items_refill() {
    let case = user_with(deny(&json!("*"), &json!({"NumericLessThan": {"aws:EpochTime": vec![0; 9000]}})), 2);
    let allowance = Allowance::default();
    let is_allowed = || decide_within(&case.request(PutObject, "k"), &allowance).is_allowed();
    for _ in 0..40 {
        allowance.add_item();
        assert!(is_allowed());
    }
    assert!(!(0..40).all(|_| is_allowed()));
    allowance.add_item();
    assert!(!is_allowed());
}

#[test]
fn a_pattern_takes_no_more_memory_than_its_text() {
    let policy = deny(&json!(format!("arn:aws:s3:::assets/{}", "*a".repeat(10_000))), &json!({}));
    assert!((20_000..24_000).contains(&policy.memory_bytes()), "{}", policy.memory_bytes());
}
