use cairn_store::checksum::{crc_algorithm, crc_checksum};
use cairn_types::{ChecksumType, ETag};
use futures::FutureExt as _;
use http::{HeaderMap, HeaderName, HeaderValue};
use proptest::prelude::*;

use super::headers::{DeclaredDigests, parse_value, requested};
use super::multipart::{combine_checksums, combine_etags, is_supported};
use super::*;

/// Computes the checksum of `bytes`.
fn checksum_of(algorithm: ChecksumAlgorithm, bytes: &[u8]) -> Option<Checksum> {
    let mut hasher = Hasher::new(algorithm);
    hasher.update(bytes);
    hasher.finish()
}

#[test]
fn check_values_are_the_published_ones() {
    // "123456789" is the check input of the reveng CRC catalogue and of RFC 3720. The MD5 and SHA values come from coreutils, and
    // the xxHash values from the C library that the AWS SDKs use.
    let value = |algorithm| hex::encode(checksum_of(algorithm, b"123456789").unwrap().value());
    assert_eq!(value(ChecksumAlgorithm::Crc32), "cbf43926");
    assert_eq!(value(ChecksumAlgorithm::Crc32c), "e3069283");
    assert_eq!(value(ChecksumAlgorithm::Crc64Nvme), "ae8b14860a799888");
    assert_eq!(value(ChecksumAlgorithm::Sha1), "f7c3bc1d808e04732adf679965ccc34ca7ae3441");
    assert_eq!(value(ChecksumAlgorithm::Sha256), "15e2b0d3c33891ebb0f1ef609ec419420c20e320ce94c65fbc8c3312448eb225");
    let sha512 = "d9e6762dd1c8eaf6d61b3c6192fc408d4d6d5f1176d0c29169bc24e71c3f274ad27fcd5811b313d681f7e55ec02d73d499c95455b6b5bb503acf574fba8ffe85";
    assert_eq!(value(ChecksumAlgorithm::Sha512), sha512);
    assert_eq!(value(ChecksumAlgorithm::Md5), "25f9e794323b453885f5181f1b624d0b");
    assert_eq!(value(ChecksumAlgorithm::Xxhash64), "8cb841db40e6ae83");
    assert_eq!(value(ChecksumAlgorithm::Xxhash3), "72dcb18b67a17dff");
    assert_eq!(value(ChecksumAlgorithm::Xxhash128), "33119477ede5dcd5e9716427681d5860");
}

fn finished(mut set: HasherSet) -> Computed {
    std::future::poll_fn(|context| set.poll_finish(context)).now_or_never().expect("hashing in place never waits")
}

#[test]
fn hasher_set_computes_only_requested_digests() {
    let mut set = HasherSet::new(true, true, Some(ChecksumAlgorithm::Sha256));
    set.update(&Bytes::from_static(b"1234"));
    set.update(&Bytes::from_static(b"56789"));
    let computed = finished(set);
    assert_eq!(hex::encode(computed.md5.unwrap()), "25f9e794323b453885f5181f1b624d0b");
    assert_eq!(computed.checksum.unwrap().value(), computed.payload_sha256.unwrap());
    let computed = finished(HasherSet::new(false, false, Some(ChecksumAlgorithm::Crc32)));
    assert_eq!((computed.payload_sha256, computed.checksum.unwrap().value()), (None, &[0; 4][..]));
    assert_eq!(finished(HasherSet::new(false, false, None)).checksum, None);
}

#[test]
fn etags_combine_as_s3_does() {
    // md5(md5("a") || md5("b")), computed with md5sum.
    let part = |text: &[u8]| ETag::of_bytes(Md5::digest(text).into());
    assert_eq!(combine_etags(&[part(b"a"), part(b"b")]).to_string(), "96e024ba2074fe77e8e965ba43a704be-2");
}

proptest! {
    #![proptest_config(cairn_testkit::seeds::properties())]

    #[test]
    fn crc_combination_matches_the_library(first: u32, second: u32, length in 1_u64..=5 << 40) {
        for algorithm in [ChecksumAlgorithm::Crc32, ChecksumAlgorithm::Crc32c, ChecksumAlgorithm::Crc64Nvme] {
            let known = [first, second].map(|value| (crc_checksum(algorithm, value.into()), length));
            let expected = crc_fast::checksum_combine(crc_algorithm(algorithm), first.into(), second.into(), length);
            prop_assert_eq!(combine_checksums(algorithm, ChecksumType::FullObject, &known), crc_checksum(algorithm, expected));
        }
    }

    #[test]
    fn combined_crc_equals_full_object_crc(parts in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..300), 1..8)) {
        let whole = parts.concat();
        for algorithm in [ChecksumAlgorithm::Crc32, ChecksumAlgorithm::Crc32c, ChecksumAlgorithm::Crc64Nvme] {
            let known: Vec<_> = parts.iter().map(|part| (checksum_of(algorithm, part), part.len() as u64)).collect();
            prop_assert_eq!(combine_checksums(algorithm, ChecksumType::FullObject, &known), checksum_of(algorithm, &whole));
        }
    }
}

#[test]
fn composite_checksum_hashes_the_part_checksums() {
    let parts: Vec<_> = [&b"a"[..], b"b"].iter().map(|part| (checksum_of(ChecksumAlgorithm::Sha256, part), 1)).collect();
    let combined = combine_checksums(ChecksumAlgorithm::Sha256, ChecksumType::Composite, &parts).unwrap();
    let values: Vec<u8> = parts.iter().flat_map(|(checksum, _)| checksum.unwrap().value().to_vec()).collect();
    assert_eq!(combined.value(), checksum_of(ChecksumAlgorithm::Sha256, &values).unwrap().value());
    assert!(to_text(&combined).ends_with("=-2"));
    assert!(combine_checksums(ChecksumAlgorithm::Sha256, ChecksumType::FullObject, &parts).is_none());
    assert!(combine_checksums(ChecksumAlgorithm::Sha1, ChecksumType::Composite, &parts).is_none());
    assert!(combine_checksums(ChecksumAlgorithm::Sha256, ChecksumType::Composite, &[(None, 1)]).is_none());
    assert!(!is_supported(ChecksumAlgorithm::Crc64Nvme, ChecksumType::Composite));
}

fn headers(pairs: &[(&str, &str)]) -> HeaderMap {
    pairs.iter().map(|(name, value)| (name.parse::<HeaderName>().unwrap(), HeaderValue::from_str(value).unwrap())).collect()
}

#[test]
fn declared_digests_are_parsed() {
    let declared =
        DeclaredDigests::parse(&headers(&[("content-md5", "1B2M2Y8AsgTpgAmY7PhCfg=="), ("x-amz-checksum-crc32", "AAAAAA==")]))
            .unwrap();
    assert_eq!(hex::encode(declared.md5.unwrap()), "d41d8cd98f00b204e9800998ecf8427e");
    assert_eq!(declared.checksum, parse_value(ChecksumAlgorithm::Crc32, b"AAAAAA=="));
    let declared = DeclaredDigests::parse(&headers(&[
        ("x-amz-trailer", "x-amz-checksum-crc64nvme"),
        ("x-amz-sdk-checksum-algorithm", "CRC64NVME"),
    ]));
    assert_eq!(declared.unwrap().trailer, Some(ChecksumAlgorithm::Crc64Nvme));
    for (bad, code) in [
        (&[("content-md5", "")][..], "InvalidDigest"),
        (&[("content-md5", "1B2M2Y8AsgTpgAmY7PhCfg")], "InvalidDigest"),
        (&[("content-md5", "AAAA")], "InvalidDigest"),
        (&[("x-amz-checksum-crc32", "AAAA")], "InvalidRequest"),
        (&[("x-amz-checksum-crc32", "AAAAAA=="), ("x-amz-checksum-crc32c", "AAAAAA==")], "InvalidRequest"),
        (&[("x-amz-checksum-crc32", "AAAAAA=="), ("x-amz-trailer", "x-amz-checksum-crc32")], "InvalidRequest"),
        (&[("x-amz-checksum-xxhash64", "AAAAAA==")], "InvalidRequest"),
        (&[("x-amz-checksum-crc16", "AAAAAA==")], "InvalidRequest"),
        (&[("x-amz-trailer", "x-amz-meta-a")], "InvalidRequest"),
        (&[("x-amz-sdk-checksum-algorithm", "CRC32")], "InvalidRequest"),
        (&[("x-amz-sdk-checksum-algorithm", "CRC32C"), ("x-amz-checksum-crc32", "AAAAAA==")], "InvalidRequest"),
    ] {
        assert_eq!(DeclaredDigests::parse(&headers(bad)).unwrap_err().code().name, code, "{bad:?}");
    }
}

#[test]
fn requested_checksums_are_read() {
    assert_eq!(requested(&headers(&[])).unwrap(), None);
    assert_eq!(requested(&headers(&[("x-amz-checksum-algorithm", "crc32")])).unwrap(), Some((ChecksumAlgorithm::Crc32, None)));
    let both = headers(&[("x-amz-checksum-algorithm", "CRC32"), ("x-amz-checksum-type", "FULL_OBJECT")]);
    assert_eq!(requested(&both).unwrap(), Some((ChecksumAlgorithm::Crc32, Some(ChecksumType::FullObject))));
    assert!(requested(&headers(&[("x-amz-checksum-type", "FULL_OBJECT")])).is_err());
    assert!(requested(&headers(&[("x-amz-checksum-algorithm", "CRC16")])).is_err());
}
