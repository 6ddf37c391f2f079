//! Tests the client against the examples of AWS's documentation, and against responses of other servers.

use http::Method;

use super::*;

/// The signer of AWS's "Signature Calculations: Examples".
const SIGNER: Signer<'static> = Signer {
    access_key_id: "AKIAIOSFODNN7EXAMPLE",
    secret: b"wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY",
    region: "us-east-1",
    host: "examplebucket.s3.amazonaws.com",
    now: 1_369_353_600,
};

fn get(path: &str) -> Request {
    Request::new(Method::GET, path.to_owned())
}

fn page(children: &str) -> Result<ListingPage, InvalidListing> {
    ListingPage::read(&xml::parse(format!("<A>{children}</A>").as_bytes(), "A").unwrap())
}

#[test]
fn signs_as_aws_does() {
    for (request, signature) in [
        (get("/").subresource("lifecycle"), "fea454ca298b7da1c68078a5d1bdbfbbe0d65c699e0f91ac7a200a0136783543"),
        (get("/test.txt").header("Range", "bytes=0-9"), "f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41"),
        (
            get("/").query("prefix", "J").query("max-keys", "2"),
            "34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7",
        ),
    ] {
        let signed = request.sign(&SIGNER).unwrap();
        let authorization = header(signed.headers(), "authorization").unwrap();
        assert!(authorization.ends_with(&format!("Signature={signature}")), "{request:?}: {authorization}");
    }
}

#[test]
fn presigns_as_aws_does() {
    assert_eq!(
        get("/test.txt").presign(&SIGNER, 86_400).unwrap(),
        "/test.txt?X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential=AKIAIOSFODNN7EXAMPLE%2F20130524%2Fus-east-1%2Fs3%2Faws4_request\
         &X-Amz-Date=20130524T000000Z&X-Amz-Expires=86400&X-Amz-SignedHeaders=host\
         &X-Amz-Signature=aeeed9bbccd4d02ee5c0109b86d86835f995330da4c265957d157751f604d404"
    );
}

#[test]
fn key_is_encoded_once_and_never_normalized() {
    let request = Request::object(Method::GET, "b", "a//../c d+%").query("versionId", "x/y").query("partNumber", None);
    assert_eq!(request.sign(&SIGNER).unwrap().uri(), "/b/a//../c%20d%2B%25?versionId=x%2Fy");
}

#[test]
fn request_that_http_cannot_carry_is_rejected() {
    assert_eq!(get("/").header("a", "1\r\nb: 2").sign(&SIGNER).err(), Some(InvalidRequest::Header("a".to_owned())));
    assert_eq!(get(&"/".repeat(1 << 16)).sign(&SIGNER).err(), Some(InvalidRequest::Target));
}

#[test]
fn keys_are_decoded_only_if_the_server_encoded_them() {
    let rest = "<IsTruncated>true</IsTruncated><NextKeyMarker>a+%2B</NextKeyMarker><Version><Key>a+%2B\n</Key></Version>";
    for (encoding, key) in [("", "a+%2B"), ("<EncodingType>url</EncodingType>", "a +")] {
        let page = page(&format!("{encoding}{rest}")).unwrap();
        assert_eq!((&page.entries[0].key, page.next_marker.as_deref()), (&format!("{key}\n"), Some(key)));
    }
}

#[test]
fn incomplete_listing_is_an_error() {
    assert_eq!(page("<Contents><Key>a</Key></Contents>"), Err(InvalidListing("IsTruncated")));
    assert_eq!(page("<IsTruncated>false</IsTruncated><DeleteMarker/>"), Err(InvalidListing("Key")));
}

#[test]
fn error_without_a_document_has_an_empty_code() {
    let read = |body: &str| ErrorResponse::read(StatusCode::FORBIDDEN, &HeaderMap::new(), body.as_bytes());
    let error = read("<Error><Code>AccessDenied</Code><Message>a &amp; b</Message></Error>");
    assert_eq!((&*error.code, &*error.message), ("AccessDenied", "a & b"));
    assert_eq!(read("<html><Code>Proxy</Code></html>").code, "");
}
