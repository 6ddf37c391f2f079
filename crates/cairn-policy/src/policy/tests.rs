//! The policy language, through the parser and the decision.

use serde_json::{Value, json};

use super::*;
use crate::Action::{GetObject, ListBucket, PutObject};
use crate::testing::{ALL_RESOURCES, Case, GUEST, document, statement};
use crate::{Action, Authority, BucketFacts, Session, Target, decide};

/// A statement that allows everything to everyone, with some elements replaced, or removed if they are null.
fn changed(changes: &Value) -> Value {
    let Value::Object(mut members) = statement("Allow", "*", &json!({})) else { unreachable!() };
    members.extend(changes.as_object().unwrap().clone());
    members.retain(|_, value| !value.is_null());
    members.into()
}

fn parse(statements: &Value) -> Result<Policy, MalformedPolicy> {
    Policy::parse_bucket_policy(&document(statements), "assets")
}

fn guest() -> Case {
    Case::anonymous().signed(GUEST, Authority::Account)
}

#[test]
fn rejects_documents_with_the_reason() {
    let valid = statement("Allow", "*", &json!({}));
    let with_id = |id: String| json!({"Id": id, "Statement": valid}).to_string();
    // White space in a string counts, also after an escaped quote.
    let with_length = |bytes: usize| with_id(format!("\"{}\\", " ".repeat(bytes - 4 - with_id(String::new()).len())));
    for (text, expected) in [
        (String::new(), "not valid JSON"),
        ("[]".into(), "must be a JSON object"),
        ("[".repeat(10_000), "recursion limit"),
        ("{}".into(), "at least one Statement"),
        (r#"{"Statement": ["x"]}"#.into(), "Statement 1 must be a JSON object"),
        (format!(r#"{{"Statement": {valid}, "Statement": {valid}}}"#), "the key \"Statement\" appears twice"),
        (r#"{"Statement": {"Condition": {"Bool": {}, "Bool": {}}}}"#.into(), "the key \"Bool\" appears twice"),
        (format!(r#"{{"statement": {valid}}}"#), "did you mean \"Statement\"?"),
        (format!(r#"{{"Version": "2024-01-01", "Statement": {valid}}}"#), "Version must be"),
        (format!("{} x", document(&valid)), "trailing characters"),
        (with_length(20_481), "the limit is 20480"),
    ] {
        let error = Policy::parse_bucket_policy(&text, "assets").unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    assert!(Policy::parse_bucket_policy(&format!("{:30000}", with_length(20_480)), "assets").is_ok());
    assert!(Policy::parse_bucket_policy(&format!("\u{feff}\r\n{}\r\n", document(&valid)), "assets").is_ok());
    assert!(Policy::parse(&document(&valid), PolicyKind::Session).unwrap_err().to_string().contains("remove Principal"));
}

#[test]
fn rejects_statements_with_the_reason() {
    for (changes, expected) in [
        (json!({"Sid": "A\n", "Effect": "allow"}), "Statement 2 (Sid \"A\\n\"): Effect must be \"Allow\" or \"Deny\""),
        (json!({"Effect": null}), "Effect is missing"),
        (json!({"Conditions": {}}), "did you mean \"Condition\"?"),
        (json!({"Principal": null}), "Principal is missing"),
        (json!({"Principal": "guest"}), "Principal must be"),
        (json!({"Principal": {"AWS": []}}), "non-empty array"),
        (json!({"Principal": {"aws": "*"}}), "did you mean \"AWS\"?"),
        (json!({"Principal": {"AWS": "arn:aws:iam::*:root"}}), "has a wildcard"),
        (json!({"Principal": {"AWS": "arn:aws:iam::guest:group/a"}}), "invalid principal"),
        (json!({"Principal": {"CanonicalUser": "guest"}}), "64 hexadecimal digits"),
        (json!({"Principal": {"Federated": "example.com"}}), "Federated principals are not supported"),
        (json!({"Principal": null, "NotPrincipal": {"AWS": "guest"}}), "only with \"Effect\": \"Deny\""),
        (json!({"NotAction": "s3:GetObject"}), "cannot be used together"),
        (json!({"Action": null}), "Action or NotAction is missing"),
        (json!({"Action": ["s3:GetObject", "s3:GetObjects"]}), "did you mean \"s3:GetObject\"?"),
        (json!({"Action": "s3:Fetch*"}), "unknown or unsupported action"),
        (json!({"Action": "kms:Decrypt"}), "only S3 actions"),
        (json!({"Resource": "assets/*"}), "invalid resource"),
        (json!({"Resource": "arn:aws:s3:::assets2/*"}), "is not in this bucket"),
        (json!({"Resource": "arn:aws:s3:::assets", "Action": "s3:GetObject"}), "need \"arn:aws:s3:::assets/*\""),
        (json!({"Resource": "arn:aws:s3:::assets/${aws:username"}), "is not closed"),
        (json!({"Resource": "arn:aws:s3:::assets/${aws:usrname}"}), "did you mean \"aws:username\"?"),
        (json!({"Resource": "arn:aws:s3:::assets/${aws:username, x}"}), "single quotes"),
        (json!({"Resource": "arn:aws:s3:::assets/${s3:ExistingObjectTag/a}"}), "cannot be used as a variable"),
        (json!({"Resource": format!("arn:aws:s3:::assets/{}", "?".repeat(257))}), "at most 256"),
        (json!({"Condition": {"StringEqual": {"s3:prefix": "a"}}}), "did you mean \"StringEquals\"?"),
        (json!({"Condition": {"ForAll:StringEquals": {"s3:prefix": "a"}}}), "set qualifier"),
        (json!({"Condition": {"NullIfExists": {"s3:prefix": "true"}}}), "neither IfExists"),
        (json!({"Condition": {"StringEquals": {}}}), "at least one condition key"),
        (json!({"Condition": {"StringEquals": {"s3:prefix": []}}}), "non-empty array"),
        (json!({"Condition": {"StringEquals": {"ec2:Region": "a"}}}), "unsupported condition key"),
        (json!({"Condition": {"StringEquals": {"aws:SourceIp": "10.0.0.0/8"}}}), "needs the operator IpAddress"),
        (json!({"Condition": {"IpAddress": {"aws:SourceIp": "10.0.0.0/33"}}}), "is not an IP address"),
        (json!({"Condition": {"IpAddress": {"aws:Referer": "10.0.0.0/8"}}}), "the key's value is not an IP address"),
        (json!({"Condition": {"Bool": {"aws:SecureTransport": "no"}}}), "is not true or false"),
        (json!({"Condition": {"NumericEquals": {"s3:max-keys": "NaN"}}}), "is not a number"),
        (json!({"Condition": {"DateEquals": {"aws:CurrentTime": "31/01/2030"}}}), "is not a time"),
        (json!({"Action": "s3:GetObject", "Condition": {"StringEquals": {"s3:prefix": "a"}}}), "apply only to listings"),
        (json!({"Action": "s3:DeleteObject", "Condition": {"Null": {"s3:ExistingObjectTag/a": false}}}), "applies only to reads"),
    ] {
        let error = parse(&json!([changed(&json!({})), changed(&changes)])).unwrap_err().to_string();
        assert!(error.starts_with("Statement 2") && error.contains(expected), "{changes}: {error}");
    }
}

#[test]
fn accepts_what_common_tools_send() {
    let everyone = json!({"AWS": ["*"]});
    for changes in [
        json!({"Sid": "", "Principal": everyone, "Action": ["s3:GetBucketLocation", "s3:ListBucketMultipartUploads"]}),
        json!({"Principal": everyone, "Action": ["s3:ListBucket"], "Condition": {"StringEquals": {"s3:prefix": ["img"]}}}),
        json!({"Action": ["s3:AbortMultipartUpload", "s3:ListMultipartUploadParts"], "Resource": ["arn:aws:s3:::assets/img*"]}),
        json!({"Action": ["s3:PutLifecycleConfiguration", "s3:GetEncryptionConfiguration", "s3:GetBucketCORS"]}),
        json!({"Action": ["s3:ReplicateObject", "s3:RestoreObject", "s3:GetObjectAttributes"]}),
        json!({"Action": "s3:TagResource", "Resource": ALL_RESOURCES[1], "Condition": {"StringEquals": {"s3:prefix": "a"}}}),
        json!({"Resource": ["arn:aws:s3:::*", "arn:aws:s3:::*/*", "arn:aws-cn:s3:::assets*"]}),
        json!({"Principal": {"AWS": ["111122223333", "arn:aws:iam::111122223333:role/path/name"]}}),
        json!({"Principal": {"Service": "cloudfront.amazonaws.com"},
               "Condition": {"StringEquals": {"AWS:SourceArn": "arn:aws:cloudfront::111122223333:distribution/E1"}}}),
        json!({"Effect": "Deny", "Condition": {"NumericGreaterThan": {"aws:MultiFactorAuthAge": 3600}}}),
        json!({"Effect": "Deny", "Condition": {"ArnNotEqualsIfExists": {
            "s3:x-amz-server-side-encryption-aws-kms-key-id": "arn:aws:kms:us-east-1:111122223333:key/1"}}}),
    ] {
        assert_eq!(parse(&changed(&changes)).err(), None, "{changes}");
    }
}

#[test]
fn actions_of_other_services_have_no_effect_and_hide_no_mistake() {
    const KEY: &str = "arn:aws:kms:us-east-1:111122223333:key/*";
    let narrowing = |changes: &Value| {
        let mut statement = json!({"Effect": "Allow", "Resource": "*"});
        statement.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        Policy::parse(&document(&statement), PolicyKind::Key)
    };
    for (changes, expected) in [
        (json!({"Action": "kms:*", "Condition": {"StringLike": {"kms:ViaService": "s3.*"}}}), [false, false]),
        (json!({"Action": ["KMS:Decrypt", "s3:GetObject"], "Resource": [KEY, ALL_RESOURCES[1]]}), [true, false]),
        (json!({"Action": ["glue:GetTable", "s3:*"], "Resource": KEY}), [false, false]),
        (json!({"NotAction": ["kms:Decrypt", "s3:PutObject"]}), [true, false]),
        (json!({"NotAction": "iam:*"}), [true, true]),
        (json!({"Effect": "Deny", "Action": ["iam:*", "kms:ScheduleKeyDeletion"]}), [false, false]),
    ] {
        let policy = narrowing(&changes).unwrap();
        let mut case = guest().signed(GUEST, Authority::Grants(Some(crate::Access::Write)));
        case.scope.policy = Some(policy.into());
        assert_eq!([GetObject, PutObject].map(|action| case.allows(action, "k")), expected, "{changes}");
    }
    for (changes, expected) in [
        (json!({"Effect": "Deny", "Action": "kms:De*"}), "KMS keys have no permissions"),
        (json!({"Effect": "Deny", "Action": "sts:AssumeRole"}), "binds the key's sessions"),
        (json!({"Effect": "Deny", "Action": "s4:GetObject"}), "only S3 actions"),
        (json!({"Effect": "Deny", "Action": "s3api:Delete*"}), "only S3 actions"),
        (json!({"NotAction": "storage:DeleteObject"}), "did you mean \"s3:DeleteObject\"?"),
        (json!({"Effect": "Deny", "Action": "*:GetObject"}), "only S3 actions"),
        (json!({"Effect": "Deny", "Action": "s3:GetObject", "Resource": KEY}), "invalid resource"),
    ] {
        let error = narrowing(&changes).unwrap_err().to_string();
        assert!(error.contains(expected), "{changes}: {error}");
    }
}

#[test]
fn matches_actions_and_resources() {
    for (changes, action, key, expected) in [
        (json!({"Action": "S3:getobject"}), GetObject, "k", true),
        (json!({"Action": "s3:GetObject"}), Action::GetObjectVersion, "k", false),
        (json!({"Action": "s3:Get*Vers?on"}), Action::GetObjectVersion, "k", true),
        (json!({"Action": "s3:ListBucket"}), Action::HeadBucket, "", true),
        (json!({"Action": null, "NotAction": "s3:Put*"}), PutObject, "k", false),
        (json!({"Action": null, "NotAction": "s3:Put*"}), GetObject, "k", true),
        (json!({"Resource": "arn:aws:s3:::assets/*"}), ListBucket, "", false),
        (json!({"Resource": "arn:aws:s3:::assets"}), GetObject, "k", false),
        (json!({"Resource": "arn:aws:s3:::asset*"}), GetObject, "k", true),
        (json!({"Resource": "arn:aws:s3:::assets/a:b/*.png"}), GetObject, "a:b/c/d.png", true),
        (json!({"Resource": "arn:aws:s3:::assets/a/*"}), GetObject, "A/k", false),
        (json!({"Resource": null, "NotResource": "arn:aws:s3:::assets/a/*"}), GetObject, "a/k", false),
        (json!({"Resource": null, "NotResource": "arn:aws:s3:::assets/a/*"}), GetObject, "b/k", true),
        (json!({"Resource": "arn:aws:s3:::assets/home/${aws:username}/*"}), GetObject, "home/KEY/k", true),
        (json!({"Resource": "arn:aws:s3:::assets/home/${aws:username}/*"}), GetObject, "home/KEY2/k", false),
        (json!({"Resource": "arn:aws:s3:::assets/${aws:Referer}*"}), GetObject, "k", false),
        (json!({"Resource": "arn:aws:s3:::assets/${aws:Referer, 'k'}"}), GetObject, "k", true),
        (json!({"Resource": "arn:aws:s3:::assets/${aws:UserAgent}"}), GetObject, "k", false),
        (json!({"Resource": "arn:aws:s3:::assets/${*}${?}${$}"}), GetObject, "*?$", true),
        (json!({"Resource": "arn:aws:s3:::assets/${*}"}), GetObject, "k", false),
    ] {
        let mut case = guest().with_policy(&changed(&changes));
        case.context.headers.push(("user-agent".into(), "*".into()));
        assert_eq!(case.allows(action, key), expected, "{changes} {action} {key}");
    }
}

#[test]
fn a_wildcard_opens_tags_to_s3_control_only_with_the_s3_action() {
    for (changes, expected) in [
        (json!({"Action": "s3:*"}), [true; 3]),
        (json!({"Action": "s3:List*"}), [false; 3]),
        (json!({"Action": ["s3:ListTagsForResource", "s3:tagresource"]}), [true, true, false]),
        (json!({"Action": null, "NotAction": "s3:Put*"}), [true, false, false]),
        (json!({"Action": null, "NotAction": "s3:TagResource"}), [true, false, true]),
    ] {
        let case = guest().with_policy(&changed(&changes));
        let actions = [Action::ListTagsForResource, Action::TagResource, Action::UntagResource];
        assert_eq!(actions.map(|action| case.allows(action, "")), expected, "{changes}");
    }
}

#[test]
fn a_federated_user_is_denied_by_either_identity() {
    let case = Case { session: Some(Session { name: "ann".into(), is_federated: true, ..Session::default() }), ..guest() };
    for (key, value, is_denied) in [
        ("aws:userid", format!("{}:ann", GUEST.number()), true),
        ("aws:userid", format!("{}:bob", GUEST.number()), false),
        ("aws:userid", "KEY:ann".into(), true),
        ("aws:PrincipalType", "FederatedUser".into(), true),
        ("aws:PrincipalType", "AssumedRole".into(), true),
    ] {
        let policy = json!([changed(&json!({})), statement("Deny", "*", &json!({"StringEquals": {key: value}}))]);
        assert_eq!(case.with_policy(&policy).allows(GetObject, "k"), !is_denied, "{policy}");
    }
}

#[test]
fn a_session_token_has_the_identity_of_its_key_and_stays_under_older_denials() {
    let case = Case { session: Some(Session::default()), ..guest() };
    let home = changed(&json!({"Resource": "arn:aws:s3:::assets/${aws:userid}/${aws:PrincipalType}"}));
    assert!(case.with_policy(&home).allows(GetObject, "KEY/Account"));
    for (key, value) in [("aws:userid", "KEY:*"), ("aws:PrincipalType", "AssumedRole")] {
        let policy = json!([home, statement("Deny", "*", &json!({"StringLike": {key: value}}))]);
        assert!(!case.with_policy(&policy).allows(GetObject, "KEY/Account"), "{policy}");
    }
}

fn identity_policy(changes: &Value) -> Policy {
    let mut statement = changed(changes);
    statement.as_object_mut().unwrap().remove("Principal");
    Policy::parse(&document(&statement), PolicyKind::Identity).unwrap()
}

#[test]
fn actions_of_features_that_cairn_lacks_are_accepted() {
    let access_point = "arn:aws:s3:us-east-1:111122223333:accesspoint/web";
    for changes in [
        json!({"Action": ["s3:GetObject", "s3:GetDataAccess", "s3:ListAccessGrants"]}),
        json!({"Action": null, "NotAction": "s3:GetMultiRegion*"}),
        json!({"Action": ["s3:GetAccessPoint", "s3:GetObject"], "Resource": [access_point, ALL_RESOURCES[1]]}),
        json!({"Action": ["s3:Get*", "s3:*MultiRegion*"]}),
    ] {
        let mut case = guest().signed(GUEST, Authority::Grants(Some(crate::Access::Write)));
        case.scope.policy = Some(identity_policy(&changes).into());
        assert!(case.allows(GetObject, "k"), "{changes}");
    }
}

#[test]
fn warns_of_a_statement_that_allows_nothing() {
    let mfa = |operator: &str| json!({"Condition": {operator: {"aws:MultiFactorAuthPresent": "true"}}});
    for (changes, expected) in [
        (json!({}), ""),
        (json!({"Action": "s3:GetObject", "Resource": ALL_RESOURCES[0]}), "applies to its resources"),
        (json!({"Action": "s3:GetObject", "Resource": ALL_RESOURCES[0], "Effect": "Deny"}), ""),
        (json!({"Action": "s3:ListBucket", "Resource": ALL_RESOURCES[1]}), "applies to its resources"),
        (json!({"Action": "s3:ListAllMyBuckets", "Resource": "arn:aws:s3:::a*"}), "applies to its resources"),
        (json!({"Resource": "arn:aws:s3:::Assets/*"}), "valid name"),
        (json!({"Resource": null, "NotResource": "*", "Action": "s3:*"}), "applies to its resources"),
        (json!({"Action": ["iam:CreateUser", "s3:GetDataAccess"]}), "checks none of its actions"),
        (json!({"Action": "iam:GetUser", "Resource": "arn:aws:iam::*:user/${aws:username}"}), ""),
        (json!({"Action": "iam:GetUser", "Resource": "arn:aws:iam::acme:user/${aws:username}"}), "own keys"),
        (json!({"Action": ["s3:*", "s3:GetObjekt"]}), "did you mean \"s3:GetObject\"?"),
        (json!({"Action": ["s3:*", "iam:CreateAcessKey"]}), "did you mean \"iam:CreateAccessKey\"?"),
        (json!({"Action": "s3:DeleteObject", "Condition": {"StringLike": {"s3:prefix": "a*"}}}), "condition applies to none"),
        (mfa("Bool"), "no request to Cairn has"),
        (mfa("BoolIfExists"), ""),
    ] {
        let warnings = identity_policy(&changes).statement_warnings().concat();
        assert!(warnings.contains(expected) && warnings.is_empty() == expected.is_empty(), "{changes}: {warnings}");
    }
}

#[test]
fn only_an_allow_of_an_identity_policy_may_have_an_unknown_action() {
    for (kind, effect, element, is_valid) in [
        (PolicyKind::Identity, "Allow", "Action", true),
        (PolicyKind::Identity, "Allow", "NotAction", false),
        (PolicyKind::Identity, "Deny", "Action", false),
        (PolicyKind::Identity, "Deny", "NotAction", false),
        (PolicyKind::Key, "Allow", "Action", false),
    ] {
        let text = document(&json!({"Effect": effect, element: "s3:ListObjectsV2", "Resource": "*"}));
        assert_eq!(Policy::parse(&text, kind).is_ok(), is_valid, "{kind}: {text}");
    }
}

#[test]
fn the_older_policy_version_has_no_variables() {
    let text = json!({"Statement": changed(&json!({"Resource": "arn:aws:s3:::assets/${aws:username}"}))}).to_string();
    let case = guest().with(&cairn_types::records::PolicyRecord { text, binding: None });
    assert!(case.allows(GetObject, "${aws:username}") && !case.allows(GetObject, "KEY"));
}

#[test]
fn a_policy_keeps_applying_to_a_renamed_bucket() {
    let case = Case::anonymous().with_policy(&json!([statement("Deny", "*", &json!({}))]));
    let case = case.signed(GUEST, Authority::Grants(Some(crate::Access::Read)));
    let target = Target::Bucket(BucketFacts { name: "restored", ..case.bucket() });
    assert!(!decide(&Request { target, ..case.request(GetObject, "k") }).is_allowed());
}

#[test]
fn matches_principals() {
    let session = |role: Option<&str>| Case {
        session: Some(Session { name: "pod".into(), role: role.map(Into::into), ..Session::default() }),
        ..guest()
    };
    let clients = [Case::anonymous(), guest(), session(None), session(Some("web"))];
    for (principal, expected) in [
        (json!({"AWS": "*"}), [true; 4]),
        (json!({"AWS": ["other", "guest"]}), [false, true, true, true]),
        (json!({"AWS": format!("arn:aws:iam::{GUEST}:root")}), [false, true, true, true]),
        (json!({"AWS": GUEST.number().to_string()}), [false, true, true, true]),
        (json!({"AWS": format!("arn:aws:iam::{}:role/web", GUEST.number())}), [false, false, false, true]),
        (json!({"AWS": crate::testing::OWNER.number().to_string()}), [false; 4]),
        (json!({"CanonicalUser": GUEST.to_string()}), [false, true, true, true]),
        (json!({"AWS": "arn:aws:iam::guest:user/KEY"}), [false, true, true, true]),
        (json!({"AWS": "arn:aws:iam::guest:role/web"}), [false, false, false, true]),
        (json!({"AWS": "arn:aws:sts::guest:assumed-role/web/pod"}), [false, false, false, true]),
        (json!({"AWS": ["arn:aws:sts::guest:assumed-role/web/job", "arn:aws:iam::guest:user/KEY2"]}), [false; 4]),
        (json!({"AWS": "arn:aws:iam::other:user/KEY", "Service": "s3.amazonaws.com"}), [false; 4]),
    ] {
        let allow = changed(&json!({"Principal": principal}));
        let deny_others = json!({"Effect": "Deny", "NotPrincipal": principal, "Action": "*", "Resource": ALL_RESOURCES});
        for policy in [allow, json!([changed(&json!({})), deny_others])] {
            assert_eq!(clients.each_ref().map(|client| client.with_policy(&policy).allows(GetObject, "k")), expected, "{policy}");
        }
    }
}

#[test]
fn conditions_and_variables_take_the_canonical_id_or_the_number() {
    for spell in [|id: cairn_types::AccountId| id.to_string(), |id: cairn_types::AccountId| id.number().to_string()] {
        let own = spell(GUEST);
        let other = spell(crate::testing::OWNER);
        for (operator, key, value, expected) in [
            ("StringEquals", "aws:PrincipalAccount", own.clone(), true),
            ("StringEquals", "aws:PrincipalAccount", other.clone(), false),
            ("StringNotEquals", "aws:PrincipalAccount", own.clone(), false),
            ("ForAllValues:StringEquals", "s3:ResourceAccount", other.clone(), true),
            ("ForAnyValue:StringNotEquals", "aws:ResourceAccount", other.clone(), false),
            ("ArnLike", "aws:PrincipalArn", format!("arn:aws:iam::{own}:user/*"), true),
            ("ArnNotEquals", "aws:PrincipalArn", format!("arn:aws:iam::{own}:user/KEY"), false),
        ] {
            let policy = statement("Allow", "*", &json!({operator: {key: value}}));
            assert_eq!(guest().with_policy(&policy).allows(GetObject, "k"), expected, "{policy}");
        }
        let case = guest().with_policy(&changed(&json!({"Resource": "arn:aws:s3:::assets/${aws:PrincipalAccount}/*"})));
        assert_eq!([own, other].map(|account| case.allows(GetObject, &format!("{account}/k"))), [true, false]);
    }
    let by_name = guest().with_policy(&changed(&json!({"Principal": {"AWS": "111122223333"}})));
    let request = by_name.request(GetObject, "k");
    let named = KeyFacts { account_name: "111122223333", ..*request.identity.key().unwrap() };
    assert!(!decide(&request).is_allowed() && decide(&Request { identity: crate::Identity::Key(named), ..request }).is_allowed());
}

#[test]
fn evaluates_conditions() {
    let pairs = |pairs: &[(&str, &str)]| pairs.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
    let mut case = guest();
    case.context.source_ip = "::ffff:203.0.113.7".parse().ok();
    case.context.now_ms = 1_893_456_000_500; // 2030-01-01T00:00:00.5Z
    case.context.headers =
        pairs(&[("referer", "https://É.example/a"), ("x-amz-object-lock-retain-until-date", "2030-01-10T01:00:00Z")]);
    case.context.parameters = vec![(Parameter::TlsVersion, "1.2".into()), (Parameter::Prefix, "a".into())];
    case.context.request_tags = pairs(&[("Team", "x"), ("team", "KEY")]);
    for (operator, key, value, expected) in [
        ("StringEquals", "AWS:REFERER", json!(["x", "https://É.example/a"]), true),
        ("StringEquals", "aws:Referer", json!("https://*"), false),
        ("StringNotEquals", "aws:Referer", json!(["x", "https://É.example/a"]), false),
        ("StringEqualsIgnoreCase", "aws:Referer", json!("HTTPS://é.example/A"), true),
        ("StringNotEqualsIgnoreCase", "s3:RequestObjectTag/team", json!("${aws:username}"), false),
        ("StringLike", "aws:Referer", json!("https://?.example/*"), true),
        ("StringNotLike", "aws:Referer", json!("http://*"), true),
        ("StringLikeIfExists", "aws:Referer", json!("http://*"), false),
        ("StringNotEquals", "aws:Referer", json!("${s3:x-amz-acl}"), true),
        ("StringEquals", "s3:x-amz-acl", json!(""), false),
        ("StringNotEquals", "s3:x-amz-acl", json!("private"), true),
        ("StringEqualsIfExists", "s3:x-amz-acl", json!("private"), true),
        ("ForAllValues:StringEquals", "s3:x-amz-acl", json!("private"), true),
        ("ForAnyValue:StringNotEquals", "s3:x-amz-acl", json!("private"), false),
        ("Null", "s3:x-amz-acl", json!(true), true),
        ("Null", "aws:Referer", json!("true"), false),
        ("Null", "s3:prefix", json!("true"), true),
        ("ForAllValues:StringEquals", "s3:RequestObjectTagKeys", json!(["team"]), false),
        ("ForAllValues:StringEquals", "s3:RequestObjectTagKeys", json!(["team", "Team", "more"]), true),
        ("ForAnyValue:StringEquals", "s3:RequestObjectTagKeys", json!(["team"]), true),
        ("ForAllValues:StringNotEquals", "s3:RequestObjectTagKeys", json!(["team"]), false),
        ("ForAnyValue:StringNotEquals", "s3:RequestObjectTagKeys", json!(["team"]), true),
        ("StringEquals", "s3:RequestObjectTag/TEAM", json!("x"), true),
        ("NumericLessThan", "s3:TlsVersion", json!(1.2), false),
        ("NumericLessThanEquals", "s3:TlsVersion", json!("1.2"), true),
        ("NumericGreaterThan", "s3:TlsVersion", json!(1), true),
        ("NumericGreaterThanEquals", "s3:TlsVersion", json!(1.3), false),
        ("NumericNotEquals", "aws:EpochTime", json!(1_893_456_000), false),
        ("NumericEquals", "s3:object-lock-remaining-retention-days", json!(10), true),
        ("DateEquals", "aws:CurrentTime", json!("2030-01-01T01:00:00+01:00"), true),
        ("DateNotEquals", "aws:CurrentTime", json!(1_893_456_000), false),
        ("DateLessThan", "aws:CurrentTime", json!("2030-01-01"), false),
        ("DateLessThanEquals", "aws:EpochTime", json!("2030-01-01T00:00Z"), true),
        ("DateGreaterThan", "s3:object-lock-retain-until-date", json!("2030-01-10T00:00:00"), true),
        ("DateGreaterThanEquals", "aws:CurrentTime", json!("2030-01-01T00:00:01Z"), false),
        ("Bool", "aws:SecureTransport", json!(false), true),
        ("Bool", "aws:SecureTransport", json!("True"), false),
        ("BoolIfExists", "aws:MultiFactorAuthPresent", json!("false"), true),
        ("IpAddress", "aws:SourceIp", json!(["2001:db8::/32", "203.0.113.9/24"]), true),
        ("IpAddress", "aws:SourceIp", json!("::ffff:203.0.113.0/120"), true),
        ("IpAddress", "aws:SourceIp", json!("203.0.113.8"), false),
        ("NotIpAddress", "aws:SourceIp", json!(["10.0.0.0/8", "203.0.113.7"]), false),
        ("ArnLike", "aws:PrincipalArn", json!("arn:aws:iam::*:user/KEY"), true),
        ("ArnNotEquals", "aws:PrincipalArn", json!(format!("arn:aws:iam::{GUEST}:user/KEY")), false),
        ("StringEquals", "aws:PrincipalAccount", json!("${aws:ResourceAccount}"), false),
    ] {
        let policy = statement("Allow", "*", &json!({operator: {key: value}}));
        assert_eq!(case.with_policy(&policy).allows(PutObject, "k"), expected, "{operator} {key} {value}");
    }
    let both = json!({"Bool": {"aws:SecureTransport": false}, "Null": {"s3:x-amz-acl": true, "aws:Referer": true}});
    assert!(!case.with_policy(&statement("Allow", "*", &both)).allows(PutObject, "k"));
}

/// Whether a `Deny` and an `Allow` with this condition apply to an upload.
fn applies(case: &Case, condition: &Value) -> (bool, bool) {
    let denying = case.with_policy(&json!([changed(&json!({})), statement("Deny", "*", condition)]));
    (!denying.allows(PutObject, "k"), case.with_policy(&statement("Allow", "*", condition)).allows(PutObject, "k"))
}

fn with_header(name: &str, value: &str) -> Case {
    let mut case = guest();
    case.context.headers.push((name.into(), value.into()));
    case
}

/// A1.
#[test]
fn a_condition_that_cannot_be_computed_denies() {
    let mut case = with_header("x-amz-object-lock-retain-until-date", "soon");
    case.context.headers.push(("referer".into(), "a".repeat(9000)));
    case.context.request_tags.push(("level".into(), "high".into()));
    for (operators, key, value) in [
        (["NumericEquals", "NumericNotEquals"], "s3:object-lock-remaining-retention-days", "30"),
        (["DateEquals", "DateNotEquals"], "s3:object-lock-retain-until-date", "2030-01-01"),
        (["NumericLessThan", "NumericNotEquals"], "s3:RequestObjectTag/level", "3"),
        (["DateLessThan", "Bool"], "s3:RequestObjectTag/level", ""),
        (["IpAddress", "NotIpAddress"], "aws:SourceIp", "10.0.0.0/8"),
        (["StringEquals", "StringNotEquals"], "s3:RequestObjectTag/level", "${aws:SourceIp, 'x'}"),
        (["StringLike", "StringNotLike"], "aws:Referer", "*a*"),
    ] {
        for operator in operators {
            let value = match operator {
                "DateLessThan" => "2030-01-01",
                "Bool" => "true",
                _ => value,
            };
            for name in [operator.to_owned(), format!("{operator}IfExists"), format!("ForAllValues:{operator}")] {
                assert_eq!(applies(&case, &json!({&name: {key: value}})), (true, false), "{name} {key}");
            }
        }
    }
    let with_a_false_condition = json!({"IpAddress": {"aws:SourceIp": "10.0.0.0/8"}, "Bool": {"aws:SecureTransport": true}});
    assert_eq!(applies(&case, &with_a_false_condition), (false, false));
    assert_eq!(applies(&case, &json!({"StringLike": {"aws:Referer": ["*b*", "a*"]}})), (true, true));
    for element in ["Resource", "NotResource"] {
        let mut changes = json!({"Effect": "Deny", "Resource": null});
        changes[element] = json!("arn:aws:s3:::assets/${aws:SourceIp}/*");
        assert!(!case.with_policy(&json!([changed(&json!({})), changed(&changes)])).allows(PutObject, "k"), "{element}");
    }
}

#[test]
fn every_spelling_of_a_value_matches_every_other() {
    let group = "http://acs.amazonaws.com/groups/global/AllUsers";
    let grants = [format!("uri={group},id=1"), format!("URI = \"{group}\", id=\"1\"")];
    let kms = "x-amz-server-side-encryption-aws-kms-key-id";
    for (header, spellings, other) in [
        (kms, &["app", " alias/app", "key/app", "arn:aws:kms:eu-west-1:1:key/app", "arn:aws:kms:::alias/app"][..], "apps"),
        (kms, &["alias/aws/s3", "aws/s3", "arn:aws:kms:eu-west-1:1:alias/aws/s3"], "s3"),
        ("x-amz-grant-read", &[grants[0].as_str(), grants[1].as_str()], "id=1"),
        ("x-amz-copy-source", &["assets/a", "/assets/a"], "assets/a?versionId=x"),
        (
            "x-amz-object-lock-retain-until-date",
            &["9999-12-31T23:00:00Z", "9999-12-31T23:00:00.000Z", "9999-12-31T22:00:00-01:00"],
            "9999-12-31T23:00:01Z",
        ),
    ] {
        let key = format!("s3:{}", header.replace("x-amz-object-lock", "object-lock"));
        for in_policy in spellings {
            let condition = json!({"StringEquals": {&key: in_policy}});
            for sent in spellings {
                assert_eq!(applies(&with_header(header, sent), &condition), (true, true), "{in_policy} {sent}");
            }
            assert_eq!(applies(&with_header(header, other), &condition), (false, false), "{in_policy} {other}");
        }
    }
    for (header, pattern, sent, expected) in [
        (kms, "arn:aws:kms:*:*:key/a*", "alias/app", true),
        (kms, "arn:aws:kms:us-*", "app", true),
        (kms, "*/app", "app", true),
        (kms, "alias/${aws:username}", "key/KEY", true),
        (kms, "app", "arn:${:kms:::key/app", true),
        (kms, "arn:aws:kms:us-east-1:${aws:PrincipalAccount}:key/app", "app", true),
        (kms, "arn:aws:kms:${aws:RequestedRegion}:1:key/${aws:username}-a", "KEY-a", true),
        ("x-amz-grant-read", "ID=\"${aws:username}\"", "id=\"KEY\"", true),
        (kms, "a*", "alias/other", false),
        (kms, "*app*", "arn:aws:kms:app:1:key/other", false),
        ("x-amz-copy-source", "assets/*.pem", "assets/a.pem?versionId=null", true),
        ("x-amz-copy-source", "*?versionId=*", "assets/a.pem?versionId=null", true),
    ] {
        let condition = json!({"StringLike": {format!("s3:{header}"): pattern}});
        assert_eq!(applies(&with_header(header, sent), &condition), (expected, expected), "{pattern} {sent}");
    }
}

/// A9: the limit on the cost of matching affects no policy that is compared with a key, and stops what long headers would add.
#[test]
fn matching_has_a_limited_cost() {
    let key = format!("{}b", "a".repeat(1023));
    let resource = |pattern: String| format!("arn:aws:s3:::assets/{pattern}");
    let long = (0..19).map(|_| resource(format!("*{}ba*", "a".repeat(1000))));
    let short = (0..700).map(|_| resource("*ba*".into()));
    let wild = [resource(format!("*{}ba*", "a?".repeat(255)))];
    for resources in [long.collect::<Vec<_>>(), short.collect(), wild.into()] {
        let deny = changed(&json!({"Effect": "Deny", "Resource": resources}));
        let case = guest().with_policy(&json!([changed(&json!({})), deny]));
        assert!(case.allows(GetObject, &key) && !case.allows(GetObject, &format!("{}ba", "a".repeat(1000))));
    }
    for (patterns, length) in [(vec!["*ba*"; 2500], 8000), (vec!["${aws:Referer}a"; 250], 60_000)] {
        let condition = json!({"StringLike": {"aws:Referer": patterns}});
        let results =
            [100, length].map(|length| applies(&with_header("referer", &format!("{}b", "a".repeat(length))), &condition));
        assert_eq!(results, [(false, false), (true, false)]);
    }
    let condition = json!({"StringEqualsIgnoreCase": {"aws:Referer": vec!["${aws:Referer}a"; 250]}});
    let results = [100, 1500].map(|length| applies(&with_header("referer", &"É".repeat(length)), &condition));
    assert_eq!(results, [(false, false), (true, false)]);
}

#[test]
fn an_unknown_tls_version_counts_as_the_oldest() {
    let mut case = guest();
    case.context.is_secure = true;
    for (version, expected) in [(1.2, true), (1.3, false)] {
        let deny = statement("Deny", "*", &json!({"NumericLessThan": {"s3:TlsVersion": version}}));
        assert_eq!(case.with_policy(&json!([changed(&json!({})), deny])).allows(GetObject, "k"), expected);
    }
}

/// The examples in the reference page are valid, and it names every condition key.
#[test]
fn the_reference_page_is_current() {
    const PAGE: &str = include_str!("../../../../docs/reference/policies.md");
    let examples: Vec<_> = PAGE.split("```json").skip(1).filter_map(|rest| Some(rest.split_once("```")?.0)).collect();
    assert!(!examples.is_empty());
    for text in examples {
        let is_bucket_policy = text.contains("\"Principal\"");
        let parsed =
            if is_bucket_policy { Policy::parse_bucket_policy(text, "assets") } else { Policy::parse(text, PolicyKind::Key) };
        assert_eq!(parsed.err(), None, "{text}");
    }
    for (name, _) in key::KEYS {
        assert!(PAGE.contains(&format!("`{name}`")), "{name} is not documented");
    }
}

#[test]
fn a_policy_is_public_unless_it_names_its_audience() {
    let networks = |count: u8| (1..=count).map(|first| format!("{first}.0.0.0/8")).collect::<Vec<_>>();
    for (condition, expected) in [
        (json!({}), true),
        (json!({"StringEquals": {"aws:Referer": "https://example.com/"}}), true),
        (json!({"IpAddress": {"aws:SourceIp": ["10.0.0.0/8", "2001:db8::/32", "fd00::/8"]}}), false),
        (json!({"IpAddress": {"aws:SourceIp": ["10.0.0.0/8", "0.0.0.0/1"]}}), true),
        (json!({"IpAddress": {"aws:SourceIp": "2000::/3"}}), true),
        (json!({"IpAddress": {"aws:SourceIp": networks(16)}}), false),
        (json!({"IpAddress": {"aws:SourceIp": networks(17)}}), true),
        (json!({"NotIpAddress": {"aws:SourceIp": "10.0.0.0/8"}}), true),
        (json!({"IpAddressIfExists": {"aws:SourceIp": "10.0.0.0/8"}}), true),
        (json!({"StringEquals": {"aws:SourceVpc": "vpc-1"}, "Bool": {"aws:SecureTransport": true}}), false),
        (json!({"StringLike": {"aws:SourceVpc": "vpc-*"}}), true),
        (json!({"ForAllValues:StringEquals": {"aws:username": "KEY"}}), true),
        (json!({"StringEquals": {"aws:userid": "KEY"}}), false),
        (json!({"StringEquals": {"aws:userid": "${aws:userid}"}}), true),
        (json!({"StringEqualsIgnoreCase": {"aws:PrincipalAccount": "Anonymous"}}), true),
    ] {
        assert_eq!(parse(&statement("Allow", "*", &condition)).unwrap().is_public(), expected, "{condition}");
    }
    for (changes, expected) in [
        (json!({"Effect": "Deny"}), false),
        (json!({"Principal": {"AWS": "guest"}}), false),
        (json!({"Principal": {"AWS": ["guest", "*"]}}), true),
    ] {
        assert_eq!(parse(&changed(&changes)).unwrap().is_public(), expected, "{changes}");
    }
}
