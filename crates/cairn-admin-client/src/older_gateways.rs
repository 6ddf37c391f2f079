//! Gateways up to 0.6.0 report some facts only as message text, where newer gateways send fields. This module extracts those
//! facts from the text. That is safe because the messages of released versions can no longer change.

use cairn_admin_api::{CORRUPT_CATALOG_NOTICE, Failure, FailureCode, FailureReason, STILL_COUNTING, Zone};

/// Adds the reason that a newer gateway would have sent.
pub fn with_reason(failure: Failure) -> Failure {
    let message = &failure.message;
    let reason = match failure.code {
        _ if failure.reason.is_some() => return failure,
        FailureCode::Unavailable if message.starts_with(STILL_COUNTING) => FailureReason::StillCounting,
        FailureCode::NotFound if message.starts_with("there is no bucket") && message.contains(" in the trash;") => {
            FailureReason::NotInTrash
        }
        _ => return failure,
    };
    failure.with_reason(reason)
}

pub fn has_corrupt_catalog(zone: &Zone) -> bool {
    zone.has_corrupt_catalog || zone.notices.iter().any(|notice| notice == CORRUPT_CATALOG_NOTICE)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::tests::voting;

    #[test]
    fn the_messages_of_release_0_6_get_their_reasons() {
        let reason = |code, message: &str| with_reason(Failure::new(code, message)).reason;
        let counting = "the gateway is still counting the lost data. Nothing was changed.";
        assert_eq!(reason(FailureCode::Unavailable, counting), Some(FailureReason::StillCounting));
        let unknown = "there is no bucket \"a\" in the trash; use an ID from `cairn admin trash list`";
        assert_eq!(reason(FailureCode::NotFound, unknown), Some(FailureReason::NotInTrash));
        assert_eq!(reason(FailureCode::NotFound, "there is no bucket \"a\""), None);
        let notices = vec!["its copy of the catalog is corrupt".to_owned()];
        assert!(has_corrupt_catalog(&Zone { notices, ..voting("geneva", 1, 1) }));
    }
}
