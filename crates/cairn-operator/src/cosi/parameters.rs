//! The parameters of a BucketClass and of a BucketAccessClass, with the names that Cozystack's classes use. No I/O.

use cairn_admin_api::{DefaultRetention, ObjectLock, RetentionMode};
use cairn_types::records::RetentionPeriod;

use super::grpc::{Code, Status};
use super::wire::Parameters;
use crate::gateway::{Access, Permissions};

const ACCESS_POLICY: &str = "accessPolicy";
const DISK: &str = "disk";
const LOCK: &str = "objectLockEnabled";
const MODE: &str = "objectLockRetentionMode";
const DAYS: &str = "objectLockRetentionDays";
const YEARS: &str = "objectLockRetentionYears";

/// The end of every driver name that Cozystack demands.
const COZYSTACK_SUFFIX: &str = ".seaweedfs.objectstorage.k8s.io";

const DAYS_PER_YEAR: u32 = 365;

/// What a BucketAccess asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AccessPolicy {
    ReadWrite,
    ReadOnly,
    /// No key. Anyone may download the objects.
    PublicRead,
}

impl AccessPolicy {
    /// The permissions of its key, if it has one, in a bucket that was created with these parameters.
    pub fn permissions(self, bucket: &Parameters, driver_name: &str) -> Option<Permissions> {
        // In Cozystack, such a class leaves the default retention to the application. Elsewhere, it is for legal holds.
        let has_open_lock = driver_name.ends_with(COZYSTACK_SUFFIX)
            && value(bucket, LOCK).is_some_and(|text| text.eq_ignore_ascii_case("true"))
            && value(bucket, MODE).is_none();
        let access = match self {
            Self::ReadWrite if has_open_lock => Access::Administer,
            Self::ReadWrite => Access::Write,
            Self::ReadOnly => Access::Read,
            Self::PublicRead => return None,
        };
        Some(Permissions { access, prefix: None })
    }
}

/// Reads the parameters of a bucket, and returns its Object Lock configuration. `disks` are the accepted values of `disk`.
pub fn bucket(parameters: &Parameters, disks: &[String]) -> Result<Option<ObjectLock>, Status> {
    refuse_others(parameters, &[DISK, LOCK, MODE, DAYS, YEARS])?;
    if let Some(disk) = value(parameters, DISK).filter(|disk| !disks.iter().any(|known| known.eq_ignore_ascii_case(disk))) {
        return Err(invalid(format!(
            "{DISK} is {disk:?}, but the driver's --disks are {disks:?}. Add it there, or remove the parameter"
        )));
    }
    let is_locked = choice(parameters, LOCK, &[("true", true), ("false", false)])?.unwrap_or(false);
    let mode = choice(parameters, MODE, &[("COMPLIANCE", RetentionMode::Compliance), ("GOVERNANCE", RetentionMode::Governance)])?;
    let default_retention = match (mode, period(parameters, DAYS, 1)?, period(parameters, YEARS, DAYS_PER_YEAR)?) {
        (None, None, None) => None,
        (Some(mode), Some(days), None) | (Some(mode), None, Some(days)) => Some(DefaultRetention { mode, days }),
        _ => return Err(invalid(format!("a default retention needs {MODE}, and either {DAYS} or {YEARS}"))),
    };
    if default_retention.is_some() && !is_locked {
        return Err(invalid(format!("a default retention needs {LOCK}: \"true\"")));
    }
    Ok(is_locked.then_some(ObjectLock { default_retention }))
}

/// Reads the parameters of an access.
pub fn access(parameters: &Parameters) -> Result<AccessPolicy, Status> {
    refuse_others(parameters, &[ACCESS_POLICY])?;
    // An empty value must not turn into the wider default.
    if parameters.contains_key(ACCESS_POLICY) && value(parameters, ACCESS_POLICY).is_none() {
        return Err(invalid(format!("{ACCESS_POLICY} is empty; expected readwrite, readonly or public-read")));
    }
    let policies =
        [("readwrite", AccessPolicy::ReadWrite), ("readonly", AccessPolicy::ReadOnly), ("public-read", AccessPolicy::PublicRead)];
    Ok(choice(parameters, ACCESS_POLICY, &policies)?.unwrap_or(AccessPolicy::ReadWrite))
}

fn invalid(message: String) -> Status {
    Code::InvalidArgument.because(message)
}

/// Refuses unknown parameters, because a misspelled one would silently drop a lock or widen an access.
fn refuse_others(parameters: &Parameters, known: &[&str]) -> Result<(), Status> {
    match parameters.keys().find(|name| !known.contains(&name.as_str())) {
        Some(name) => Err(invalid(format!("unknown parameter {name:?}; this class accepts {}", known.join(", ")))),
        None => Ok(()),
    }
}

fn value<'a>(parameters: &'a Parameters, name: &str) -> Option<&'a str> {
    parameters.get(name).map(|value| value.trim()).filter(|value| !value.is_empty())
}

fn choice<T: Copy>(parameters: &Parameters, name: &str, choices: &[(&str, T)]) -> Result<Option<T>, Status> {
    let Some(given) = value(parameters, name) else { return Ok(None) };
    let Some((_, chosen)) = choices.iter().find(|(text, _)| text.eq_ignore_ascii_case(given)) else {
        let expected: Vec<_> = choices.iter().map(|(text, _)| *text).collect();
        return Err(invalid(format!("{name} is {given:?}; expected {}", expected.join(" or "))));
    };
    Ok(Some(*chosen))
}

/// Reads a number of units, and returns it in days.
fn period(parameters: &Parameters, name: &str, days_per_unit: u32) -> Result<Option<u32>, Status> {
    let Some(given) = value(parameters, name) else { return Ok(None) };
    let most = RetentionPeriod::DAYS_MAX / days_per_unit;
    match given.parse::<u32>() {
        Ok(count) if (1..=most).contains(&count) => Ok(Some(count * days_per_unit)),
        _ => Err(invalid(format!("{name} is {given:?}; expected a number from 1 to {most}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parameters(pairs: &[(&str, &str)]) -> Parameters {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    fn lock(pairs: &[(&str, &str)]) -> Result<Option<ObjectLock>, Status> {
        bucket(&parameters(pairs), &["ssd".to_owned()])
    }

    #[test]
    fn bucket_parameters_give_the_lock() {
        let retained = |mode, days| Ok(Some(ObjectLock { default_retention: Some(DefaultRetention { mode, days }) }));
        assert_eq!(lock(&[]), Ok(None));
        assert_eq!(lock(&[(DISK, "SSD"), (LOCK, "false")]), Ok(None));
        assert_eq!(lock(&[(LOCK, "True")]), Ok(Some(ObjectLock::default())));
        assert_eq!(lock(&[(LOCK, "true"), (MODE, "COMPLIANCE"), (DAYS, " 365 ")]), retained(RetentionMode::Compliance, 365));
        assert_eq!(lock(&[(LOCK, "true"), (MODE, "governance"), (YEARS, "2")]), retained(RetentionMode::Governance, 730));
    }

    #[test]
    fn invalid_bucket_parameters_name_the_cause() {
        for (pairs, cause) in [
            (&[("objectLockEnable", "true")][..], "unknown parameter \"objectLockEnable\""),
            (&[(DISK, "tape")], "--disks are [\"ssd\"]"),
            (&[(LOCK, "yes")], "expected true or false"),
            (&[(MODE, "COMPLIANCE"), (DAYS, "1")], "needs objectLockEnabled"),
            (&[(LOCK, "true"), (MODE, "COMPLIANCE")], "either"),
            (&[(LOCK, "true"), (DAYS, "1")], "either"),
            (&[(LOCK, "true"), (MODE, "COMPLIANCE"), (DAYS, "1"), (YEARS, "1")], "either"),
            (&[(LOCK, "true"), (MODE, "COMPLIANCE"), (DAYS, "0")], "from 1 to 36500"),
            (&[(LOCK, "true"), (MODE, "COMPLIANCE"), (YEARS, "101")], "from 1 to 100"),
        ] {
            let status = lock(pairs).unwrap_err();
            assert!(status.code == Code::InvalidArgument && status.message.contains(cause), "{pairs:?}: {status}");
        }
    }

    #[test]
    fn a_mistake_never_widens_an_access() {
        let policy = |pairs: &[(&str, &str)]| access(&parameters(pairs)).ok();
        assert_eq!(policy(&[]), Some(AccessPolicy::ReadWrite));
        assert_eq!(policy(&[(ACCESS_POLICY, "readwrite")]), Some(AccessPolicy::ReadWrite));
        assert_eq!(policy(&[(ACCESS_POLICY, "ReadOnly")]), Some(AccessPolicy::ReadOnly));
        assert_eq!(policy(&[(ACCESS_POLICY, "public-read")]), Some(AccessPolicy::PublicRead));
        for mistake in
            [(ACCESS_POLICY, "read-only"), (ACCESS_POLICY, "public"), (ACCESS_POLICY, ""), ("accesspolicy", "readonly")]
        {
            assert_eq!(policy(&[mistake]), None, "{mistake:?}");
        }
    }

    #[test]
    fn only_a_writer_in_cozystack_without_a_default_retention_may_set_one() {
        let open = [(LOCK, "true")];
        let fixed = [(LOCK, "true"), (MODE, "COMPLIANCE"), (DAYS, "365")];
        for (policy, bucket, expected) in [
            (AccessPolicy::ReadWrite, &open[..], Some(Access::Administer)),
            (AccessPolicy::ReadWrite, &fixed[..], Some(Access::Write)),
            (AccessPolicy::ReadWrite, &[][..], Some(Access::Write)),
            (AccessPolicy::ReadOnly, &open[..], Some(Access::Read)),
            (AccessPolicy::PublicRead, &open[..], None),
        ] {
            let level = |driver| policy.permissions(&parameters(bucket), driver).map(|permissions| permissions.access);
            assert_eq!(level("tenant-root.seaweedfs.objectstorage.k8s.io"), expected, "{policy:?} in {bucket:?}");
            assert_ne!(level("cairn.objectstorage.k8s.io"), Some(Access::Administer), "{policy:?} in {bucket:?}");
        }
    }
}
