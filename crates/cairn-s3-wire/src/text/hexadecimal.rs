//! Hexadecimal encoding of fixed-size values, such as signatures and digests, without allocation.

/// Encodes `bytes` in lower case. `OUT` must be twice `LENGTH`.
#[must_use]
pub fn encode<const LENGTH: usize, const OUT: usize>(bytes: &[u8; LENGTH]) -> [u8; OUT] {
    const { assert!(OUT == LENGTH * 2, "a byte has two hexadecimal digits") };
    let mut out = [0; OUT];
    // The only possible error is a wrong length, which the assertion rules out.
    let _ = hex::encode_to_slice(bytes, &mut out);
    out
}

/// Decodes exactly `LENGTH` bytes from digits of either case.
#[must_use]
pub fn decode<const LENGTH: usize>(text: &[u8]) -> Option<[u8; LENGTH]> {
    let mut out = [0; LENGTH];
    hex::decode_to_slice(text, &mut out).ok().map(|()| out)
}

/// Like [`decode`], but accepts only lower case, as AWS does for signatures and payload hashes.
#[must_use]
pub fn decode_lower<const LENGTH: usize>(text: &[u8]) -> Option<[u8; LENGTH]> {
    if text.iter().any(u8::is_ascii_uppercase) { None } else { decode(text) }
}
