//! Encodes user metadata as RFC 2047 encoded words, as AWS does ("Working with object metadata": "If the metadata contains
//! unprintable characters, it is returned as RFC 2047 encoded").

use bytes::Bytes;

use super::{base64, hexadecimal, latin1};

/// Returns the response header value for stored user metadata: the text itself if it is printable ASCII, and otherwise one UTF-8
/// encoded word. A value that was uploaded as an encoded word is decoded first.
#[must_use]
pub fn show(value: &Bytes) -> Bytes {
    match decode(value) {
        Some(decoded) if is_printable(&decoded) => Bytes::copy_from_slice(&decoded),
        // An encoded word declares UTF-8, so only a raw value can be ISO 8859-1.
        Some(decoded) => encode(&String::from_utf8_lossy(&decoded)).into(),
        None if is_printable(value) => value.clone(),
        None => encode(&latin1::decode_unless_utf8(value)).into(),
    }
}

fn is_printable(text: &[u8]) -> bool {
    text.iter().all(|byte| matches!(byte, 0x20..=0x7e | b'\t'))
}

/// Uses Q encoding if most characters are plain ASCII, and Base64 otherwise. AWS was observed to do this, like JavaMail.
fn encode(text: &str) -> String {
    let is_plain = |character: &char| matches!(character, ' '..='~' | '\t' | '\r' | '\n');
    let plain = text.chars().filter(is_plain).count();
    if plain <= text.chars().count() - plain {
        return format!("=?UTF-8?B?{}?=", base64::encode(text.as_bytes()));
    }
    let mut out = String::with_capacity(16 + text.len() * 3);
    out.push_str("=?UTF-8?Q?");
    for byte in text.bytes() {
        match byte {
            b' ' => out.push('_'),
            b'=' | b'_' | b'?' | ..b' ' | 0x7f.. => {
                out.push('=');
                out.extend(hexadecimal::encode::<1, 2>(&[byte]).iter().map(|digit| char::from(digit.to_ascii_uppercase())));
            }
            _ => out.push(char::from(byte)),
        }
    }
    out.push_str("?=");
    out
}

/// Decodes a value that consists of exactly one UTF-8 encoded word.
fn decode(value: &[u8]) -> Option<Vec<u8>> {
    let word = value.strip_prefix(b"=?")?.strip_suffix(b"?=")?;
    let mut parts = word.splitn(3, |byte| *byte == b'?');
    let charset = parts.next()?;
    let coding = parts.next()?;
    let text = parts.next()?;
    if !charset.eq_ignore_ascii_case(b"UTF-8") || text.contains(&b'?') {
        return None;
    }
    match coding {
        b"B" | b"b" => base64::decode(text),
        b"Q" | b"q" => {
            let mut out = Vec::with_capacity(text.len());
            let mut bytes = text.iter().copied();
            while let Some(byte) = bytes.next() {
                out.push(match byte {
                    b'_' => b' ',
                    b'=' => hexadecimal::decode::<1>(&[bytes.next()?, bytes.next()?])?[0],
                    other => other,
                });
            }
            Some(out)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unprintable_values_are_encoded() {
        let shown = |value: &str| String::from_utf8(show(&Bytes::copy_from_slice(value.as_bytes())).to_vec()).unwrap();
        // The expected encoded words were observed from AWS.
        for (value, expected) in [
            ("plain =_? text", "plain =_? text"),
            ("=?UTF-8?B?YWJj?=", "abc"),
            ("=?UTF-8?Q?actually-ascii?=", "actually-ascii"),
            ("ÄMÄZÕÑ S3", "=?UTF-8?Q?=C3=84M=C3=84Z=C3=95=C3=91_S3?="),
            ("=?UTF-8?Q?=C3=84M=C3=84Z=C3=95=C3=91_S3?=", "=?UTF-8?Q?=C3=84M=C3=84Z=C3=95=C3=91_S3?="),
            ("test_—_file%E2%80%94_é_2?.pdf", "=?UTF-8?Q?test=5F=E2=80=94=5Ffile%E2%80%94=5F=C3=A9=5F2=3F.pdf?="),
            ("=?UTF-8?B?AAECAw==?=", "=?UTF-8?B?AAECAw==?="),
            ("\u{fffd}\u{fffd}", "=?UTF-8?B?77+977+9?="),
            // Anything but one complete UTF-8 encoded word is plain text.
            ("=?UTF-8?B?=GGG?=", "=?UTF-8?B?=GGG?="),
            ("=?UTF-8?X?abc?=", "=?UTF-8?X?abc?="),
            ("=?ISO-8859-1?Q?abc?=", "=?ISO-8859-1?Q?abc?="),
            ("=?UTF-8?Q?=4?=", "=?UTF-8?Q?=4?="),
            ("a =?UTF-8?Q?abc?=", "a =?UTF-8?Q?abc?="),
            ("=?UTF-8?Q?a=0D=0Ab?=", "=?UTF-8?Q?a=0D=0Ab?="),
        ] {
            assert_eq!(shown(value), expected, "{value}");
        }
        assert_eq!(show(&Bytes::from_static(b"caf\xe9")), "=?UTF-8?Q?caf=C3=A9?=".as_bytes());
        assert_eq!(shown("=?UTF-8?Q?caf=E9?="), "=?UTF-8?Q?caf=EF=BF=BD?=");
    }
}
