//! Derives signing keys.

use aws_lc_rs::hmac;
use subtle::ConstantTimeEq;

/// The HMAC-SHA256 key for one access key, date, region and service.
#[derive(Clone)]
pub struct SigningKey(hmac::Key);

impl SigningKey {
    /// Derives the key for S3. `date` is `YYYYMMDD`.
    #[must_use]
    pub fn derive(secret: &[u8], date: &str, region: &str) -> Self {
        Self::for_service(secret, date, region, "s3")
    }

    /// Derives the key for any service (AWS, "Create a signed request", step 4).
    #[must_use]
    pub fn for_service(secret: &[u8], date: &str, region: &str, service: &str) -> Self {
        let mut prefixed = Vec::with_capacity(4 + secret.len());
        prefixed.extend_from_slice(b"AWS4");
        prefixed.extend_from_slice(secret);
        let keyed = |key: &[u8]| hmac::Key::new(hmac::HMAC_SHA256, key);
        let mut key = keyed(&prefixed);
        for part in [date, region, service, "aws4_request"] {
            key = keyed(hmac::sign(&key, part.as_bytes()).as_ref());
        }
        Self(key)
    }

    /// Signs `text`.
    #[must_use]
    pub fn sign(&self, text: &[u8]) -> [u8; 32] {
        let mut signature = [0; 32];
        signature.copy_from_slice(hmac::sign(&self.0, text).as_ref());
        signature
    }

    /// Whether `signature` matches `text`. Compares in constant time.
    #[inline]
    #[must_use]
    pub fn verify(&self, text: &[u8], signature: &[u8; 32]) -> bool {
        self.sign(text).ct_eq(signature).into()
    }
}
