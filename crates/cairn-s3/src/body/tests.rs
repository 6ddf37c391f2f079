use std::time::Duration;

use md5::{Digest as _, Md5};

use super::*;
use crate::text::hexadecimal;

fn expectations(payload: PayloadMode, length: u64, declared: DeclaredDigests) -> Expectations {
    Expectations {
        payload,
        chunk_signer: None,
        length,
        length_min: None,
        declared,
        wants_etag: true,
        default_checksum: Some(ChecksumAlgorithm::Crc32),
        idle_timeout: Duration::from_secs(1),
    }
}

async fn read(expectations: Expectations, pieces: &[&'static [u8]]) -> Result<(Vec<u8>, Digests), &'static str> {
    let pieces = pieces.iter().map(|piece| Bytes::from_static(piece)).collect();
    read_with_threads(None, expectations, pieces).await
}

async fn read_with_threads(
    digests: Option<&DigestThreads>,
    expectations: Expectations,
    pieces: Vec<Bytes>,
) -> Result<(Vec<u8>, Digests), &'static str> {
    let mut inbound = Inbound::from_memory(pieces);
    let mut body = VerifiedBody::new(&mut inbound, expectations).with_digest_threads(digests);
    let mut out = Vec::new();
    while let Some(piece) = body.next().await {
        match piece {
            Ok(piece) => out.extend_from_slice(&piece),
            Err(failed) => return Err(body.failure(failed).code().name),
        }
    }
    match body.finish().await {
        Ok(digests) => Ok((out, digests)),
        Err(failed) => Err(body.failure(failed).code().name),
    }
}

fn md5(text: &str) -> Option<[u8; 16]> {
    hexadecimal::decode(text.as_bytes())
}

#[tokio::test]
async fn body_must_match_declared_digests() {
    let plain = |length, declared| expectations(PayloadMode::Unsigned, length, declared);
    let (bytes, digests) = read(plain(5, DeclaredDigests::default()), &[b"he", b"llo"]).await.unwrap();
    assert_eq!(bytes, b"hello");
    assert_eq!(digests.etag.to_string(), "5d41402abc4b2a76b9719d911017c592");
    assert_eq!(base64::encode(digests.checksum.unwrap().value()), "NhCmhg==");
    let declared = DeclaredDigests { md5: md5("5d41402abc4b2a76b9719d911017c592"), ..DeclaredDigests::default() };
    assert!(read(plain(5, declared), &[b"hello"]).await.is_ok());
    assert_eq!(read(plain(5, declared), &[b"hellp"]).await.unwrap_err(), "BadDigest");
    let declared =
        DeclaredDigests { checksum: headers::parse_value(ChecksumAlgorithm::Crc32, b"NhCmhg=="), ..DeclaredDigests::default() };
    assert!(read(plain(5, declared), &[b"hello"]).await.is_ok());
    assert_eq!(read(plain(5, declared), &[b"hellp"]).await.unwrap_err(), "BadDigest");
    let sha256 = hexadecimal::decode(b"2cf24dba5fb0a30e26e83b2ac5b9e29e1b161e5c1fa7425e73043362938b9824").unwrap();
    let signed = || expectations(PayloadMode::Sha256(sha256), 5, DeclaredDigests::default());
    assert!(read(signed(), &[b"hello"]).await.is_ok());
    assert_eq!(read(signed(), &[b"hellp"]).await.unwrap_err(), "XAmzContentSHA256Mismatch");
}

#[tokio::test]
async fn digest_threads_verify_large_bodies() {
    let digests = DigestThreads::start(Some(1)).unwrap().expect("a CPU with SIMD instructions");
    let body: Vec<u8> = (0..1_000_000_u32).map(|at| (at ^ (at >> 8)) as u8).collect();
    let mut other = body.clone();
    other[999_999] ^= 1;
    let read = async |payload, declared, body: &[u8]| {
        let pieces = body.chunks(60_000).map(Bytes::copy_from_slice).collect();
        read_with_threads(Some(&digests), expectations(payload, 1_000_000, declared), pieces)
            .await
            .map(|(_, digests)| digests.etag)
    };
    let md5: [u8; 16] = Md5::digest(&body).into();
    let sha256: [u8; 32] = sha2::Sha256::digest(&body).into();
    // With many concurrent bodies, SHA-256 is batched too.
    for others in [0, 1000] {
        let _others: Vec<_> = (0..others).map(|_| digests.begin(false, true)).collect();
        let declared = DeclaredDigests { md5: Some(md5), ..DeclaredDigests::default() };
        assert_eq!(read(PayloadMode::Unsigned, declared, &body).await, Ok(ETag::of_bytes(md5)));
        assert_eq!(read(PayloadMode::Unsigned, declared, &other).await, Err("BadDigest"));
        assert_eq!(read(PayloadMode::Sha256(sha256), DeclaredDigests::default(), &body).await, Ok(ETag::of_bytes(md5)));
        assert_eq!(read(PayloadMode::Sha256(sha256), DeclaredDigests::default(), &other).await, Err("XAmzContentSHA256Mismatch"));
    }
}

#[tokio::test]
async fn lengths_are_enforced() {
    let plain = |length| expectations(PayloadMode::Unsigned, length, DeclaredDigests::default());
    assert_eq!(read(plain(6), &[b"hello"]).await.unwrap_err(), "IncompleteBody");
    assert_eq!(read(plain(4), &[b"hello"]).await.unwrap_err(), "IncompleteBody");
    assert_eq!(read(plain(0), &[b"hello"]).await.unwrap_err(), "IncompleteBody");
    assert!(read(plain(0), &[]).await.is_ok());
}

#[tokio::test]
async fn trailer_must_match_its_announcement() {
    let crc32 = Some(ChecksumAlgorithm::Crc32);
    let streaming = |trailer| {
        expectations(PayloadMode::StreamingUnsignedTrailer, 5, DeclaredDigests { trailer, ..DeclaredDigests::default() })
    };
    let (bytes, digests) = read(streaming(crc32), &[b"5\r\nhello\r\n0\r\nx-amz-checksum-crc32:NhCmhg==\r\n\r\n"]).await.unwrap();
    assert_eq!((bytes.as_slice(), digests.checksum.unwrap().algorithm()), (&b"hello"[..], ChecksumAlgorithm::Crc32));
    let code = |trailer, body: &'static [u8]| async move { read(streaming(trailer), &[body]).await.unwrap_err() };
    assert_eq!(code(crc32, b"5\r\nhello\r\n0\r\nx-amz-checksum-crc32:AAAAAA==\r\n\r\n").await, "BadDigest");
    assert_eq!(code(crc32, b"5\r\nhello\r\n0\r\nx-amz-checksum-crc32:AAAA\r\n\r\n").await, "InvalidRequest");
    assert_eq!(code(crc32, b"5\r\nhello\r\n0\r\nx-amz-checksum-crc32c:NhCmhg==\r\n\r\n").await, "MalformedTrailerError");
    assert_eq!(code(crc32, b"5\r\nhello\r\n0\r\n\r\n").await, "MalformedTrailerError");
    assert_eq!(code(None, b"5\r\nhello\r\n0\r\nx-amz-checksum-crc32:NhCmhg==\r\n\r\n").await, "MalformedTrailerError");
    assert_eq!(code(crc32, b"5\r\nhello\r\n0\r\nx-amz-checksum-crc32:NhCmhg==\r\n").await, "IncompleteBody");
}

#[tokio::test]
async fn unread_body_cannot_be_finished() {
    let mut inbound = Inbound::from_memory([Bytes::from_static(b"hello")]);
    let mut body = VerifiedBody::new(&mut inbound, expectations(PayloadMode::Unsigned, 5, DeclaredDigests::default()));
    // A store that finishes without reading everything would commit truncated data.
    assert!(body.finish().await.is_err());
    assert!(body.finish().await.is_err());
    let mut inbound = Inbound::from_memory([]);
    let mut body = VerifiedBody::new(&mut inbound, expectations(PayloadMode::Unsigned, 0, DeclaredDigests::default()));
    assert!(body.finish().await.is_ok());
    assert!(body.finish().await.is_err());
}

#[tokio::test]
async fn documents_are_bounded() {
    let mut inbound = Inbound::from_memory([Bytes::from_static(b"hello")]);
    let mut body = VerifiedBody::new(&mut inbound, expectations(PayloadMode::Unsigned, 5, DeclaredDigests::default()));
    assert_eq!(body.read_all(4).await.unwrap_err().code().name, "MaxMessageLengthExceeded");
    assert!(!inbound.is_polled());
    let mut body = VerifiedBody::new(&mut inbound, expectations(PayloadMode::Unsigned, 5, DeclaredDigests::default()));
    assert_eq!(body.read_all(5).await.unwrap(), "hello");
}
