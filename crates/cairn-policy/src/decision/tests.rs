//! Rules A1, A2 and A4.

use cairn_types::TenantId;
use cairn_types::records::{
    BucketConfig, ExtendedAttributes, Grantee, ObjectOwnership, OwnershipRecord, PublicAccessBlock, PublicPrefixesRecord,
};
use serde_json::json;

use super::Decision::{Allow, Deny, NeedsObject};
use super::*;
use crate::Action::{
    DeleteBucketPolicy, DeleteObject, GetObject, GetObjectAcl, GetObjectVersion, HeadBucket, ListBucket, PutBucketPolicy,
    PutObject, PutObjectAcl,
};
use crate::testing::{ALL_RESOURCES, Case, GUEST, OWNER, narrowing, statement};
use crate::{CannedAcl, Session, Target, new_object_owner};

const READ: Authority = Authority::Grants(Some(Access::Read));
const WRITE: Authority = Authority::Grants(Some(Access::Write));
const ADMINISTER: Authority = Authority::Grants(Some(Access::Administer));

fn policy(effect: &str, action: &str) -> Case {
    Case::anonymous().with_policy(&statement(effect, action, &json!({})))
}

/// A bucket that is public in every possible way.
fn wide_open() -> Case {
    let acl =
        AclRecord { owner: OWNER, grants: vec![AclGrant { grantee: Grantee::AllUsers, permission: Permission::FullControl }] };
    policy("Allow", "*")
        .with_acls()
        .with(&acl)
        .with_object_acl(&acl)
        .with(&PublicPrefixesRecord { prefixes: vec![String::new()] })
}

fn allowed_actions(case: &Case, key: &str) -> Vec<Action> {
    Action::ALL.iter().copied().filter(|action| case.allows(*action, key)).collect()
}

/// A1.
#[test]
fn everything_is_denied_by_default() {
    for case in [Case::anonymous(), Case::anonymous().with_acls()] {
        assert_eq!(allowed_actions(&case, "k"), []);
        assert_eq!(
            allowed_actions(&case.signed(GUEST, Authority::Account), "k"),
            [Action::ListAllMyBuckets, Action::CreateBucket]
        );
        for authority in [ADMINISTER, Authority::Account] {
            assert_eq!(allowed_actions(&Case { tenant: TenantId(2), ..case.signed(OWNER, authority) }, "k"), []);
        }
        assert_eq!(allowed_actions(&case.signed(OWNER, Authority::Account), "k"), Action::ALL);
    }
}

/// A2.
#[test]
fn nothing_widens_a_key_with_grants() {
    for level in [None, Some(Access::Read), Some(Access::Write), Some(Access::Administer)] {
        let case = wide_open().signed(OWNER, Authority::Grants(level));
        for &action in Action::ALL {
            let needed = if action == Action::PutObjectLegalHold { Access::Administer } else { action.access() };
            let expected = level >= Some(needed) || action == Action::ListAllMyBuckets;
            assert_eq!(case.allows(action, "k"), expected, "{level:?} {action}");
        }
        assert_eq!(Case { tenant: TenantId(2), ..case }.decide(GetObject, "k"), Deny(Reason::OtherTenant));
    }
    let writer = Case::anonymous().signed(OWNER, WRITE);
    assert_eq!(writer.decide(PutObjectAcl, "k"), Deny(Reason::NoGrant(Access::Administer)));
    assert!(writer.with_acls().with_object_acl(&AclRecord::private(GUEST)).allows(PutObjectAcl, "k"));
}

/// A1.
#[test]
fn a_deny_wins_but_cannot_lock_out_the_administrator() {
    let denied = Deny(Reason::DenyStatement(PolicyKind::Bucket, 1));
    let case = wide_open().with_policy(&json!([statement("Allow", "*", &json!({})), statement("Deny", "*", &json!({}))]));
    assert_eq!(case.decide(GetObject, "k"), denied);
    for authority in [ADMINISTER, Authority::Account] {
        let mut key = case.signed(OWNER, authority);
        assert_eq!(key.decide(GetObject, "k"), denied);
        assert_eq!(key.decide(DeleteBucketPolicy, ""), Allow(Reason::PolicyRecovery));
        let policy = Some(narrowing(&json!({"Effect": "Allow", "Action": "*", "Resource": "*"})));
        key.session = Some(Session { policy: policy.clone(), ..Session::default() });
        assert_eq!(key.decide(DeleteBucketPolicy, ""), denied);
        key.session = None;
        key.scope.policy = policy;
        assert_eq!(key.decide(DeleteBucketPolicy, ""), denied);
    }
    assert_eq!(wide_open().signed(GUEST, Authority::Account).decide(PutBucketPolicy, ""), Deny(Reason::OwnerOnly));
}

#[test]
fn an_account_key_of_another_tenant_is_anonymous() {
    let foreign = |case: &Case| Case { tenant: TenantId(2), ..case.signed(GUEST, Authority::Account) };
    assert!(foreign(&policy("Allow", "s3:GetObject")).allows(GetObject, "k"));
    let mut base = Case::anonymous();
    base.context.parameters.push((Parameter::AuthType, "REST-HEADER".into()));
    let when = |condition| base.with_policy(&statement("Allow", "*", &json!({"StringEquals": condition})));
    for case in [
        base.with_policy(&json!({"Effect": "Allow", "Principal": {"AWS": "guest"}, "Action": "*", "Resource": ALL_RESOURCES})),
        when(json!({"aws:username": "KEY"})),
        when(json!({"s3:authType": "REST-HEADER"})),
        base.with_acls().with_object_acl(&CannedAcl::AuthenticatedRead.expand(OWNER, OWNER)),
        base.with_acls().with_object_acl(&AclRecord::private(GUEST)),
    ] {
        assert!(case.signed(GUEST, Authority::Account).allows(GetObject, "k"));
        assert!(!foreign(&case).allows(GetObject, "k"));
    }
}

#[test]
fn a_prefix_limits_objects_and_listings() {
    let mut case = Case::anonymous().signed(OWNER, ADMINISTER);
    case.scope.prefix = Some("a*/".into());
    assert!(case.allows(PutObject, "a*/k") && case.allows(HeadBucket, "") && case.allows(Action::GetBucketLocation, ""));
    for action in [GetObject, ListBucket, Action::ListBucketVersions, Action::DeleteBucket, Action::CreateBucket, PutBucketPolicy]
    {
        assert_eq!(case.decide(action, "ab/k"), Deny(Reason::OutsidePrefix), "{action}");
    }
    for (prefix, expected) in [("a*", false), ("a*/", true), ("a*/b", true)] {
        case.context.parameters = vec![(Parameter::Prefix, prefix.into())];
        assert_eq!(case.allows(ListBucket, ""), expected, "{prefix}");
    }
    assert!(!decide(&Request { key: None, ..case.request(PutObject, "") }).is_allowed());
}

#[test]
fn no_delete_allows_only_reads_and_new_data() {
    let mut case = Case::anonymous().signed(OWNER, ADMINISTER);
    case.scope.no_delete = true;
    case.scope.deletable_prefix = Some("locks/".into());
    let changes =
        |key| allowed_actions(&case, key).into_iter().filter(|action| action.access() > Access::Read).collect::<Vec<_>>();
    assert_eq!(changes("k"), [PutObject, Action::AbortMultipartUpload, Action::PutObjectRetention, Action::ReplicateObject]);
    assert_eq!(
        changes("locks/1"),
        [PutObject, Action::AbortMultipartUpload, DeleteObject, Action::PutObjectRetention, Action::ReplicateObject]
    );
    for action in [Action::PutObjectTagging, PutObjectAcl, Action::PutObjectLegalHold] {
        assert!(case.decide_for(action, "k", Object::New).is_allowed(), "{action}");
    }
}

/// A1.
#[test]
fn key_and_session_policies_only_narrow() {
    let mut case = Case::anonymous().signed(OWNER, READ);
    case.scope.policy = Some(narrowing(&json!([
        {"Effect": "Allow", "Action": "s3:*", "Resource": ["arn:aws:s3:::assets/a/*", "arn:aws:s3:::other/*"]},
        {"Sid": "Secret", "Effect": "Deny", "Action": "s3:*", "Resource": "arn:aws:s3:::*/a/secret"},
    ])));
    assert_eq!(case.decide(GetObject, "a/k"), Allow(Reason::Grant(Access::Read)));
    assert_eq!(case.decide(PutObject, "a/k"), Deny(Reason::NoGrant(Access::Write)));
    assert_eq!(case.decide(GetObject, "b/k"), Deny(Reason::NotInPolicy(PolicyKind::Key)));
    let reason = Reason::DenyStatement(PolicyKind::Key, 1);
    assert_eq!(case.decide(GetObject, "a/secret"), Deny(reason));
    assert_eq!(reason.describe(&case.request(GetObject, "")), "statement 2 of the key policy denies it (Sid \"Secret\")");
    let policy = Some(narrowing(&json!({"Effect": "Allow", "Action": "s3:GetObject", "Resource": "*"})));
    case.session = Some(Session { policy, ..Session::default() });
    assert!(case.allows(GetObject, "a/k") && !case.allows(GetObject, "b/k"));
    assert_eq!(case.decide(GetObjectAcl, "a/k"), Deny(Reason::NotInPolicy(PolicyKind::Session)));
    case.scope.policy = Some(Policy::deny_all().into());
    assert_eq!(allowed_actions(&case, "a/k"), []);
}

/// A4.
#[test]
fn temporary_credentials_are_denied_what_their_key_is_denied() {
    let session = |case: &Case, role: Option<&str>| Case {
        session: Some(Session { name: "job".into(), role: role.map(Into::into), ..Session::default() }),
        ..case.clone()
    };
    let deny = |condition| Case::anonymous().with_policy(&statement("Deny", "*", &condition));
    let allow = |condition| Case::anonymous().with_policy(&statement("Allow", "*", &condition));
    let mut with_home = Case::anonymous().signed(OWNER, READ);
    with_home.scope.policy =
        Some(narrowing(&json!({"Effect": "Allow", "Action": "*", "Resource": "arn:aws:s3:::*/${aws:userid}"})));
    for key in [
        deny(json!({"StringEquals": {"aws:userid": "KEY"}})).signed(OWNER, READ),
        deny(json!({"StringEquals": {"aws:PrincipalType": "User"}})).signed(OWNER, READ),
        deny(json!({"StringNotEquals": {"aws:PrincipalType": "AssumedRole"}})).signed(OWNER, Authority::Account),
        allow(json!({"StringLike": {"aws:userid": "*:job"}})).signed(GUEST, Authority::Account),
        with_home,
    ] {
        let denial = key.decide(GetObject, "KEY:job");
        assert!(matches!(denial, Deny(_)));
        assert_eq!(session(&key, None).decide(GetObject, "KEY:job"), denial);
    }
    let by_tag = deny(json!({"StringEquals": {"aws:userid": "KEY", "s3:ExistingObjectTag/a": "b"}})).signed(OWNER, READ);
    assert_eq!(session(&by_tag, None).decide_for(GetObject, "k", Object::Unknown), NeedsObject);
    assert!(session(&by_tag, None).allows(GetObject, "k"));
    let only_the_role = deny(json!({"StringNotLike": {"aws:userid": "KEY:*"}})).signed(OWNER, READ);
    assert!(session(&only_the_role, Some("web")).allows(GetObject, "k"));
}

#[test]
fn public_prefixes_give_only_current_objects() {
    let case = Case::anonymous().with(&PublicPrefixesRecord { prefixes: vec!["a?".into(), "img/".into()] });
    assert_eq!(allowed_actions(&case, "img/logo"), [GetObject]);
    assert_eq!(case.decide(GetObject, "img/logo"), Allow(Reason::PublicPrefix(1)));
    assert_eq!(allowed_actions(&case, "ab"), []);
    assert_eq!(case.bucket().is_public(), Ok(true));
    let blocked = Case { block: PublicAccessBlock::ALL, ..case };
    assert_eq!(blocked.decide(GetObject, "img/logo"), Deny(Reason::RestrictPublicBuckets));
    assert_eq!(blocked.bucket().is_public(), Ok(false));
}

#[test]
fn blocks_override_public_access_only() {
    assert_eq!(allowed_actions(&Case { block: PublicAccessBlock::ALL, ..wide_open() }, "k"), []);
    let named = json!({"Effect": "Allow", "Principal": {"AWS": "guest"}, "Action": "*", "Resource": ALL_RESOURCES});
    let guest = Case { block: PublicAccessBlock::ALL, ..Case::anonymous().signed(GUEST, Authority::Account) };
    assert!(guest.with_policy(&named).allows(GetObject, "k"));
    let mixed = guest.with_policy(&json!([named, statement("Allow", "s3:ListBucket", &json!({}))]));
    assert_eq!(mixed.decide(GetObject, "k"), Deny(Reason::RestrictPublicBuckets));
    let mut acl = CannedAcl::PublicRead.expand(OWNER, OWNER);
    assert_eq!(guest.with_acls().with_object_acl(&acl).decide(GetObject, "k"), Deny(Reason::IgnorePublicAcls));
    acl.grants.push(AclGrant { grantee: Grantee::Account(GUEST), permission: Permission::Read });
    assert!(guest.with_acls().with_object_acl(&acl).allows(GetObject, "k"));
}

#[test]
fn acls_apply_only_while_they_are_enabled() {
    let acl = CannedAcl::PublicReadWrite.expand(OWNER, OWNER);
    let disabled = Case::anonymous().with(&acl).with_object_acl(&acl);
    assert_eq!(allowed_actions(&disabled, "k"), []);
    assert_eq!(allowed_actions(&disabled.with(&OwnershipRecord { ownership: ObjectOwnership::BucketOwnerEnforced }), "k"), []);
    let enabled = disabled.with_acls();
    assert_eq!(
        allowed_actions(&enabled, "k"),
        [
            ListBucket,
            HeadBucket,
            Action::ListBucketVersions,
            Action::ListBucketMultipartUploads,
            GetObject,
            GetObjectVersion,
            Action::ListMultipartUploadParts,
            PutObject,
            Action::AbortMultipartUpload,
            DeleteObject,
        ]
    );
    assert_eq!(enabled.decide_for(GetObject, "k", Object::Unknown), NeedsObject);
    assert!(enabled.decide_for(PutObjectAcl, "k", Object::New).is_allowed());
    assert_eq!((disabled.bucket().is_public(), enabled.bucket().is_public()), (Ok(false), Ok(true)));
}

#[test]
fn the_writer_controls_its_object() {
    let case = policy("Allow", "s3:GetObject").with_acls().with_object_acl(&AclRecord::private(GUEST));
    let owner = case.signed(OWNER, Authority::Account);
    let guest = case.signed(GUEST, Authority::Account);
    assert_eq!(case.decide(GetObject, "k"), Deny(Reason::ForeignObject));
    assert_eq!(owner.decide(GetObject, "k"), Deny(Reason::ForeignObject));
    assert!(owner.allows(DeleteObject, "k") && case.signed(OWNER, READ).allows(GetObject, "k"));
    assert_eq!(guest.decide(PutObjectAcl, "k"), Allow(Reason::ObjectOwner));
    assert!(owner.with_object_acl(&CannedAcl::BucketOwnerRead.expand(GUEST, OWNER)).allows(GetObject, "k"));

    let full_control = Some(CannedAcl::BucketOwnerFullControl);
    for (ownership, canned, expected) in [
        (ObjectOwnership::ObjectWriter, full_control, GUEST),
        (ObjectOwnership::BucketOwnerPreferred, None, GUEST),
        (ObjectOwnership::BucketOwnerPreferred, full_control, OWNER),
        (ObjectOwnership::BucketOwnerEnforced, None, OWNER),
    ] {
        let case = guest.with(&OwnershipRecord { ownership });
        assert_eq!(new_object_owner(&case.request(PutObject, "k").identity, &case.bucket(), canned), Ok(expected));
    }
    let foreign = Case { tenant: TenantId(2), ..guest };
    assert_eq!(new_object_owner(&foreign.request(PutObject, "k").identity, &foreign.bucket(), None), Ok(OWNER));
}

#[test]
fn a_tag_condition_defers_the_decision() {
    let secret = json!({"StringEquals": {"s3:ExistingObjectTag/class": "secret"}});
    let mut case = Case::anonymous().with_policy(&statement("Deny", "s3:*", &secret)).signed(OWNER, WRITE);
    assert_eq!(case.decide_for(GetObject, "k", Object::Unknown), NeedsObject);
    assert!(case.decide_for(DeleteObject, "k", Object::Unknown).is_allowed());
    assert!(case.allows(GetObject, "k"));
    case.tags.push(("class".into(), "secret".into()));
    assert!(!case.allows(GetObject, "k"));
}

#[test]
fn only_a_client_that_may_list_a_key_learns_that_it_is_missing() {
    assert_eq!(policy("Allow", "s3:GetObject").decide_for(GetObject, "k", Object::Missing), Deny(Reason::MissingKeyHidden));
    let lister =
        Case::anonymous().with_policy(&statement("Allow", "s3:ListBucket", &json!({"StringLike": {"s3:prefix": "a/*"}})));
    assert_eq!(lister.decide_for(GetObject, "a/k", Object::Unknown), NeedsObject);
    assert_eq!(lister.decide_for(GetObject, "a/k", Object::Missing), Allow(Reason::MissingKeyListable));
    assert_eq!(lister.decide(GetObject, "a/k"), Deny(Reason::NothingAllows));
    assert_eq!(lister.decide_for(GetObject, "b/k", Object::Unknown), Deny(Reason::NothingAllows));
    assert!(policy("Deny", "s3:ListBucket").signed(OWNER, READ).decide_for(GetObject, "k", Object::Missing).is_allowed());
}

#[test]
fn only_an_account_key_or_a_tenant_grant_learns_that_a_bucket_is_missing() {
    let learns =
        |case: &Case| decide(&Request { target: Target::MissingBucket("assets"), ..case.request(GetObject, "k") }).is_allowed();
    let case = Case::anonymous();
    assert!(!learns(&case) && !learns(&case.signed(OWNER, Authority::Grants(None))));
    assert!(learns(&case.signed(OWNER, READ)) && learns(&case.signed(GUEST, Authority::Account)));
}

/// A1.
#[test]
fn an_unreadable_record_denies() {
    let corrupt = [(3, vec![9].into())];
    let case = Case { config: BucketConfig::from_stored(corrupt), ..Case::anonymous().signed(OWNER, ADMINISTER) };
    let unparsable = case.with(&cairn_types::records::PolicyRecord { text: "{}".into(), binding: None });
    for case in [case, unparsable] {
        assert_eq!(case.decide(GetObject, "k"), Deny(Reason::Unreadable(Unreadable("bucket policy"))));
        assert!(case.allows(DeleteBucketPolicy, ""));
    }
    let case = Case { attributes: ExtendedAttributes::from_stored([(1, vec![9].into())]), ..wide_open() };
    assert_eq!(case.decide(GetObject, "k"), Deny(Reason::Unreadable(Unreadable("ACL"))));
}
