//! Compiles the `Action` element to a bit set.

use std::sync::LazyLock;

use super::action_names::ActionNames;
use super::message::{quote, unknown};
use super::pattern::Pattern;
use super::{Effect, PolicyKind};
use crate::Action;

/// Actions that AWS has and Cairn never checks. A policy may name them, with no effect.
const UNCHECKED: &str = "
    s3:GetObjectAttributes s3:GetObjectVersionAttributes s3:GetObjectTorrent s3:GetObjectVersionTorrent s3:RestoreObject
    s3:GetObjectVersionForReplication s3:ReplicateDelete s3:ReplicateTags s3:InitiateReplication
    s3:PauseReplication s3:ObjectOwnerOverrideToBucketOwner s3:UpdateObjectEncryption s3:GetBucketAbac s3:PutBucketAbac
    s3:CreateBucketMetadataTableConfiguration
    s3:DeleteBucketMetadataTableConfiguration s3:GetBucketMetadataTableConfiguration
    s3:UpdateBucketMetadataInventoryTableConfiguration s3:UpdateBucketMetadataJournalTableConfiguration
    s3:GetAccountPublicAccessBlock s3:PutAccountPublicAccessBlock s3:CreateAccessPoint s3:DeleteAccessPoint s3:GetAccessPoint
    s3:ListAccessPoints s3:GetAccessPointPolicy s3:PutAccessPointPolicy s3:DeleteAccessPointPolicy s3:GetAccessPointPolicyStatus
    s3:PutAccessPointPublicAccessBlock s3:ListAccessPointsForObjectLambda s3:ListMultiRegionAccessPoints
    s3:CreateJob s3:DescribeJob s3:ListJobs s3:UpdateJobPriority s3:UpdateJobStatus s3:GetJobTagging s3:PutJobTagging
    s3:DeleteJobTagging s3:GetStorageLensConfiguration s3:PutStorageLensConfiguration s3:DeleteStorageLensConfiguration
    s3:ListStorageLensConfigurations s3:GetStorageLensDashboard s3:GetStorageLensConfigurationTagging
    s3:PutStorageLensConfigurationTagging s3:DeleteStorageLensConfigurationTagging";

/// More such actions. One [`ActionNames`] cannot hold both lists.
const MORE_UNCHECKED: &str = "
    s3:GetDataAccess s3:CreateAccessGrant s3:GetAccessGrant s3:DeleteAccessGrant s3:ListAccessGrants s3:ListCallerAccessGrants
    s3:CreateAccessGrantsInstance s3:GetAccessGrantsInstance s3:GetAccessGrantsInstanceForPrefix s3:DeleteAccessGrantsInstance
    s3:ListAccessGrantsInstances s3:GetAccessGrantsInstanceResourcePolicy s3:PutAccessGrantsInstanceResourcePolicy
    s3:DeleteAccessGrantsInstanceResourcePolicy s3:CreateAccessGrantsLocation s3:GetAccessGrantsLocation
    s3:UpdateAccessGrantsLocation s3:DeleteAccessGrantsLocation s3:ListAccessGrantsLocations
    s3:AssociateAccessGrantsIdentityCenter s3:DissociateAccessGrantsIdentityCenter
    s3:CreateAccessPointForObjectLambda s3:GetAccessPointForObjectLambda s3:DeleteAccessPointForObjectLambda
    s3:GetAccessPointConfigurationForObjectLambda s3:PutAccessPointConfigurationForObjectLambda
    s3:GetAccessPointPolicyForObjectLambda s3:PutAccessPointPolicyForObjectLambda s3:DeleteAccessPointPolicyForObjectLambda
    s3:GetAccessPointPolicyStatusForObjectLambda
    s3:CreateMultiRegionAccessPoint s3:GetMultiRegionAccessPoint s3:DeleteMultiRegionAccessPoint
    s3:DescribeMultiRegionAccessPointOperation s3:GetMultiRegionAccessPointPolicy s3:PutMultiRegionAccessPointPolicy
    s3:GetMultiRegionAccessPointPolicyStatus s3:GetMultiRegionAccessPointRoutes s3:SubmitMultiRegionAccessPointRoutes
    s3:CreateStorageLensGroup s3:GetStorageLensGroup s3:UpdateStorageLensGroup s3:DeleteStorageLensGroup s3:ListStorageLensGroups
    s3:GetObjectAnnotation s3:PutObjectAnnotation s3:DeleteObjectAnnotation s3:ListObjectAnnotations s3:ReplicateObjectAnnotation
    s3:GetObjectVersionAnnotation s3:PutObjectVersionAnnotation s3:DeleteObjectVersionAnnotation s3:ListObjectVersionAnnotations
    s3:GetObjectVersionAnnotationForReplication s3:UpdateBucketMetadataAnnotationTableConfiguration
    s3:AllowVendedLogDeliveryForResource";

fn unchecked<'a>() -> impl Iterator<Item = &'a str> {
    UNCHECKED.split_whitespace().chain(MORE_UNCHECKED.split_whitespace())
}

/// The bit of each name is that of its action.
static CHECKED_NAMES: LazyLock<ActionNames> = LazyLock::new(|| ActionNames::new(Action::ALL.iter().map(|action| action.name())));
static UNCHECKED_NAMES: LazyLock<ActionNames> = LazyLock::new(|| ActionNames::new(UNCHECKED.split_whitespace()));
static MORE_NAMES: LazyLock<ActionNames> = LazyLock::new(|| ActionNames::new(MORE_UNCHECKED.split_whitespace()));

/// What the S3 actions of a statement's `Action` or `NotAction` come to.
pub(super) struct Parsed {
    /// The actions that the statement covers.
    pub set: u128,
    /// Whether a pattern matches only actions that Cairn never checks.
    pub names_unchecked: bool,
    /// The patterns that match no action of S3.
    pub unknown: Vec<String>,
}

fn is_unchecked(text: &str) -> bool {
    UNCHECKED_NAMES.matching(text) != 0 || MORE_NAMES.matching(text) != 0
}

/// Says that a pattern matches no action of S3, and suggests a similar name.
pub(super) fn describe_unknown(text: &str) -> String {
    unknown("action", text, Action::ALL.iter().map(|action| action.name()).chain(unchecked()))
}

/// Without `accepts_unknown`, each pattern must match some action of S3.
pub(super) fn parse(patterns: &[&str], is_negated: bool, accepts_unknown: bool) -> Result<Parsed, String> {
    let mut parsed = Parsed { set: 0, names_unchecked: false, unknown: Vec::new() };
    for &text in patterns {
        let lower = text.to_ascii_lowercase();
        if lower != "*" && !lower.starts_with("s3:") {
            return Err(format!(
                "the action {} must be \"*\" or start with \"s3:\"; Cairn evaluates only S3 actions",
                quote(text)
            ));
        }
        let bits = CHECKED_NAMES.matching(text);
        parsed.set |= bits;
        if bits == 0 && is_unchecked(text) {
            parsed.names_unchecked = true;
        } else if bits == 0 {
            if !accepts_unknown {
                return Err(describe_unknown(text));
            }
            parsed.unknown.push(text.to_owned());
        }
    }
    Ok(if is_negated { Parsed { set: !parsed.set, ..parsed } } else { parsed })
}

/// The actions of S3 Control, each with the S3 action that has the same effect. Release 0.2.0 accepted them with no effect.
const CONTROL: [(Action, Action); 3] = [
    (Action::ListTagsForResource, Action::GetBucketTagging),
    (Action::TagResource, Action::PutBucketTagging),
    (Action::UntagResource, Action::PutBucketTagging),
];

/// Removes the actions of S3 Control from a set.
pub(super) fn without_control(set: u128) -> u128 {
    CONTROL.iter().fold(set, |set, (action, _)| set & !action.bit())
}

/// Keeps an action of S3 Control in an `Allow` only if the statement names it or allows its equivalent. Otherwise a wildcard or a
/// `NotAction` in a stored policy would give access to tags that the policy was written to withhold.
pub(super) fn limit_allowed(set: u128, names: &[&str]) -> u128 {
    let is_named = |action: Action| names.iter().any(|name| name.eq_ignore_ascii_case(action.name()));
    let withheld = CONTROL.iter().filter(|(action, equivalent)| set & equivalent.bit() == 0 && !is_named(*action));
    withheld.fold(set, |set, (action, _)| set & !action.bit())
}

/// The bit in the set of an `Allow` that has `s3:PutObjectLegalHold` by name. No action has this bit.
pub(super) const NAMED_HOLD: u128 = {
    assert!(Action::ALL.len() < 128);
    1 << 127
};

/// Sets or clears [`NAMED_HOLD`] in the set of an `Allow`. `names` are the values of its `Action` or its `NotAction`.
pub(super) fn mark_named_hold(set: u128, names: &[&str]) -> u128 {
    let action = Action::PutObjectLegalHold;
    let is_named = set & action.bit() != 0 && names.iter().any(|name| name.eq_ignore_ascii_case(action.name()));
    if is_named { set | NAMED_HOLD } else { set & !NAMED_HOLD }
}

/// Whether this is the prefix of another AWS service. One that is a single edit away from `s3` counts as a misspelling.
pub(super) fn is_other_service(service: &str) -> bool {
    (1..=64).contains(&service.len())
        && service.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        && strsim::osa_distance(&service.to_ascii_lowercase(), "s3") > 1
        && !["s3api", "aws", "cairn"].iter().any(|mistake| service.eq_ignore_ascii_case(mistake))
}

/// The service of an action such as `kms:Decrypt`, unless it is S3.
pub(super) fn other_service(action: &str) -> Option<&str> {
    action.split_once(':').filter(|(service, name)| is_other_service(service) && !name.is_empty()).map(|(service, _)| service)
}

/// An action of another service has no effect. Rejects a `Deny` of something that Cairn does without checking that action,
/// and a restriction that looks like an S3 action with the wrong prefix.
pub(super) fn check_other(text: &str, kind: PolicyKind, effect: Effect, is_negated: bool) -> Result<(), String> {
    let lower = text.to_ascii_lowercase();
    // An S3 action's name after another prefix is probably a mistake, with two exceptions. Services such as `s3express` have
    // actions with S3's names, and many services have the tagging actions of S3 Control.
    let of_s3 = lower.rsplit(':').next().and_then(Action::parse).filter(|action| without_control(action.bit()) != 0);
    let restricts = (effect == Effect::Deny) != is_negated;
    if restricts
        && !lower.starts_with("s3")
        && let Some(action) = of_s3
    {
        return Err(format!("unknown action {}; did you mean \"{action}\"?", quote(text)));
    }
    let pattern = Pattern::glob(&lower);
    let denies = |names: [&str; 3]| effect == Effect::Deny && !is_negated && names.iter().any(|name| pattern.matches_fixed(name));
    if denies(["kms:decrypt", "kms:encrypt", "kms:generatedatakey"]) {
        return Err(format!(
            "Cairn cannot deny {}, because KMS keys have no permissions; deny the S3 actions instead",
            quote(text)
        ));
    }
    // A session policy may deny these, because temporary credentials cannot request further credentials anyway.
    if kind != PolicyKind::Session && denies(["sts:assumerole", "sts:getfederationtoken", "sts:getsessiontoken"]) {
        return Err(format!("Cairn cannot deny {}; remove it, because this policy also binds the key's sessions", quote(text)));
    }
    Ok(())
}

pub(super) fn members(set: u128) -> impl Iterator<Item = Action> {
    Action::ALL.iter().copied().filter(move |action| set & action.bit() != 0)
}
