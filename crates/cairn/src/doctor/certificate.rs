//! Reads the validity period of an X.509 certificate (RFC 5280, section 4.1.2.5).

use der::asn1::{AnyRef, GeneralizedTime, UtcTime};
use der::{Decode as _, SliceReader, Tag, Tagged as _};

/// Warn this long before a certificate expires, or in the last tenth of its life if that is longer.
const RENEW_BEFORE_SECONDS: u64 = 14 * 86_400;

/// Whether a certificate with this validity period expires soon, or has expired. The times are in seconds since 1970.
pub fn needs_renewal(not_before: u64, not_after: u64, now: u64) -> bool {
    not_after.saturating_sub(now) < RENEW_BEFORE_SECONDS.max(not_after.saturating_sub(not_before) / 10)
}

/// A validity period, in seconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Validity {
    pub not_before: u64,
    pub not_after: u64,
}

/// Returns `None` if `der` is not a certificate. Verifies nothing.
pub fn validity(der: &[u8]) -> Option<Validity> {
    let certificate = values(der).next()?;
    let signed = fields(certificate)?.next()?;
    // After the optional version come the serial number, the signature algorithm and the issuer.
    let validity = fields(signed)?.skip_while(|field| field.tag().is_context_specific()).nth(3)?;
    let mut times = fields(validity)?.map(seconds);
    let not_before = times.next()??;
    let not_after = times.next()??;
    Some(Validity { not_before, not_after })
}

/// The DER values at the start of `bytes`.
fn values(bytes: &[u8]) -> impl Iterator<Item = AnyRef<'_>> {
    let mut reader = SliceReader::new(bytes).ok();
    std::iter::from_fn(move || AnyRef::decode(reader.as_mut()?).ok())
}

fn fields(sequence: AnyRef<'_>) -> Option<impl Iterator<Item = AnyRef<'_>>> {
    if sequence.tag() == Tag::Sequence { Some(values(sequence.value())) } else { None }
}

fn seconds(time: AnyRef<'_>) -> Option<u64> {
    let since_1970 = match time.tag() {
        Tag::UtcTime => time.decode_as::<UtcTime>().ok()?.to_unix_duration(),
        _ => time.decode_as::<GeneralizedTime>().ok()?.to_unix_duration(),
    };
    Some(since_1970.as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_validity_period() {
        let key = rcgen::KeyPair::generate().unwrap();
        for (from, to, seconds) in [
            ((2024, 1, 2), (2049, 12, 31), (1_704_153_600, 2_524_521_600)),
            ((1999, 12, 31), (2050, 1, 1), (946_598_400, 2_524_608_000)),
        ] {
            let mut parameters = rcgen::CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
            parameters.not_before = rcgen::date_time_ymd(from.0, from.1, from.2);
            parameters.not_after = rcgen::date_time_ymd(to.0, to.1, to.2);
            let certificate = parameters.self_signed(&key).unwrap();
            assert_eq!(validity(certificate.der()), Some(Validity { not_before: seconds.0, not_after: seconds.1 }));
        }
    }

    #[test]
    fn rejects_invalid_certificates() {
        let key = rcgen::KeyPair::generate().unwrap();
        let certificate = rcgen::CertificateParams::new(vec!["localhost".to_owned()]).unwrap().self_signed(&key).unwrap();
        for end in 0..100 {
            assert_eq!(validity(&certificate.der()[..end]), None);
        }
        for bytes in [&[][..], &[0x30, 0x80], &[0x30, 0x85, 1, 1, 1, 1, 1], &[0x30, 0x84, 0xff, 0xff, 0xff, 0xff], &[0x30; 50]] {
            assert_eq!(validity(bytes), None);
        }
    }
}
