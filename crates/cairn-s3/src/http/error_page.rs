//! The HTML error pages of website endpoints.

use http::HeaderValue;
use http::header::CONTENT_TYPE;
use quick_xml::escape::escape;

use super::request_id::RequestId;
use super::response::{self, ResponseBody, S3Response};
use crate::error::S3Error;

/// Converts an error to a page. It has the status and headers that the S3 API would send.
pub(super) fn error_page(error: &S3Error, request_id: &RequestId, host_id: &HeaderValue, is_head: bool) -> S3Response {
    // Build the response as for `HEAD`, to get the status and the headers without the XML body.
    let mut response = response::error(error, "", request_id, host_id, true);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/html; charset=utf-8"));
    if !is_head {
        let item = |name: &str, value: &str| format!("<li>{name}: {}</li>", escape(value));
        let mut items = vec![item("Code", error.code().name), item("Message", error.message())];
        for (name, value) in error.fields() {
            if *name == "Key" {
                items.push(item(name, value));
            }
        }
        items.push(item("RequestId", request_id.as_str()));
        let items = items.join("\n");
        let status = error.code().status;
        let page = format!(
            "<!DOCTYPE html>\n<html>\n<head><title>{status}</title></head>\n<body>\n<h1>{status}</h1>\n<ul>\n{items}\n</ul>\n</body>\n</html>\n"
        );
        *response.body_mut() = ResponseBody::whole(page.into());
    }
    response
}
