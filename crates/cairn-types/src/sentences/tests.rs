//! The sentences of release 0.7.0, and the fields that replace them.

use super::*;
use crate::codec::{Field, Record};
use crate::records::KeyOrigin;

fn manifest(user: Option<&str>, is_fixed: bool) -> KeyIssuer {
    KeyIssuer::Manifest { bucket: "b".into(), user: user.map(Into::into), is_fixed }
}

fn operator(user: Option<&str>) -> KeyIssuer {
    KeyIssuer::Operator { namespace: "n".into(), name: "b".into(), uid: "1".into(), user: user.map(Into::into) }
}

fn imported(source: Option<&str>) -> KeyIssuer {
    KeyIssuer::Import { product: "MinIO".into(), source: source.map(Into::into), user: "a: b".into() }
}

fn cosi() -> KeyIssuer {
    KeyIssuer::Cosi { bucket: "n/b".into(), account: "a".into() }
}

#[test]
fn each_issuer_keeps_its_sentence() {
    for (issuer, text, creator) in [
        (manifest(None, false), "Manifest (b)", Some("uid 0")),
        (manifest(None, true), "Manifest (b), fixed", Some("token ci")),
        (manifest(Some("fixed"), false), "Manifest (b), user fixed", Some("uid 0")),
        (manifest(Some("reader"), true), "Manifest (b), user reader, fixed", Some("uid 0")),
        (operator(None), "Kubernetes n/b (1)", None),
        (operator(Some("reader")), "Kubernetes n/b (1), user reader", Some("certificate 00ff")),
        (cosi(), "COSI n/b (a)", Some("token operator")),
        (imported(None), "Imported from MinIO: a: b", None),
        (imported(Some("minio-2")), "Imported from MinIO: a: b", Some("import minio-2")),
    ] {
        assert_eq!(issuer.description(), text);
        assert_eq!(described_issuer(text, creator), issuer);
    }
}

#[test]
fn a_typed_description_names_no_issuer() {
    for text in ["Manifest (b)", "Kubernetes n/b (1)", "COSI n/b (a)", "Imported from MinIO: a"] {
        for creator in ["token ann@shop", "ann~0123456789abcdef", "key AKID"] {
            assert_eq!(described_issuer(text, Some(creator)), KeyIssuer::Administrator, "{text} by {creator}");
        }
    }
    for text in ["Manifest (b) backup", "Kubernetes backups (nightly)", "COSI test (old)", "Imported from MinIO: a"] {
        assert_eq!(described_issuer(text, Some("uid 0")), KeyIssuer::Administrator, "{text}");
    }
}

#[test]
fn a_field_overrides_the_sentence() {
    for (field, text, expected) in
        [(None, true, true), (None, false, false), (Some(false), true, false), (Some(true), false, true)]
    {
        let error = Some((if text { "the source is much emptier: it lists 0" } else { "down" }.to_owned(), true));
        assert_eq!(is_emptied(&ImportProgress { error, is_emptied: field, ..ImportProgress::default() }), expected);
        let unreadable = Some(if text { "an administrator accepted that it is gone" } else { "it is gone" }.to_owned());
        assert_eq!(is_accepted(&ImportedKeyRecord { unreadable, is_accepted: field, ..ImportedKeyRecord::default() }), expected);
    }
}

/// Invariant 8: these bytes are store format 6.
#[test]
fn the_fields_keep_their_encoding() {
    let key = ImportedKeyRecord { is_accepted: Some(true), ..ImportedKeyRecord::default() };
    assert_eq!(key.encode(), [&ImportedKeyRecord::default().encode()[..], b"\x01\x01"].concat());
    let progress = ImportProgress { is_emptied: Some(false), ..ImportProgress::default() };
    assert_eq!(progress.encode(), [&ImportProgress::default().encode()[..], b"\x01\x00"].concat());
    for (issuer, bytes) in [
        (KeyIssuer::Administrator, &b"\x01"[..]),
        (manifest(Some("u"), true), b"\x02\x01b\x01\x01u\x01"),
        (operator(None), b"\x03\x01n\x01b\x011\x00"),
        (cosi(), b"\x04\x03n/b\x01a"),
        (imported(Some("s")), b"\x05\x05MinIO\x01\x01s\x04a: b"),
    ] {
        let origin = KeyOrigin { issuer: Some(issuer), ..KeyOrigin::default() };
        let mut encoded = Vec::new();
        origin.write(&mut encoded);
        assert_eq!(encoded, [b"\x00\x00\x00\x00\x01", bytes].concat());
        assert_eq!(KeyOrigin::read(&mut encoded.into()), Ok(origin));
    }
}
