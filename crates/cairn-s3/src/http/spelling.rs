//! Spells the names of response headers as AWS does. Over HTTP/1.1, htslib (samtools, pysam) and libs3 compare them exactly.
//!
//! hyper writes names in lower case, unless the response has an extension with their spelling. That extension's type is private,
//! but hyper attaches one to a request when it preserves the case of its headers. So this module lets hyper parse one request
//! that has every name, and copies that request's extensions to each response.

use std::cell::Cell;
use std::convert::Infallible;
use std::task::{Context, Waker};

use http::{Extensions, Request, Response};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;

/// The names that AWS does not send in lower case. Each of them adds to the cost of every response.
const NAMES: &[&str] = &[
    "Accept-Ranges",
    "Access-Control-Allow-Credentials",
    "Access-Control-Allow-Headers",
    "Access-Control-Allow-Methods",
    "Access-Control-Allow-Origin",
    "Access-Control-Expose-Headers",
    "Access-Control-Max-Age",
    "Allow",
    "Cache-Control",
    "Connection",
    "Content-Disposition",
    "Content-Encoding",
    "Content-Language",
    "Content-Length",
    "Content-Range",
    "Content-Type",
    "Date",
    "ETag",
    "Expires",
    "Last-Modified",
    "Location",
    "Retry-After",
    "Server",
    "Transfer-Encoding",
    "Vary",
    "x-amz-server-side-encryption-customer-key-MD5",
    "x-amzn-RequestId",
];

thread_local! {
    // Each thread has its own value. Cloning it changes reference counts, for which threads would otherwise contend.
    static SPELLINGS: Extensions = learn();
}

/// Makes hyper write the response's headers as AWS spells them. It replaces the response's extensions.
pub fn apply<B>(response: &mut Response<B>) {
    *response.extensions_mut() = SPELLINGS.with(Extensions::clone);
}

fn learn() -> Extensions {
    let mut request = "PUT / HTTP/1.1\r\n".to_owned();
    for &name in NAMES {
        request.extend([name, if name == "Transfer-Encoding" { ": chunked\r\n" } else { ": 0\r\n" }]);
    }
    request.push_str("\r\n");
    let learned = Cell::new(Extensions::new());
    let handler = service_fn(|request: Request<_>| {
        learned.set(request.into_parts().0.extensions);
        std::future::pending::<Result<Response<String>, Infallible>>()
    });
    let stream = TokioIo::new(tokio::io::join(request.as_bytes(), Vec::new()));
    let mut builder = http1::Builder::new();
    builder.preserve_header_case(true).header_read_timeout(None);
    // The whole request is in memory, so the first poll calls the handler.
    let _ = std::pin::pin!(builder.serve_connection(stream, handler)).poll(&mut Context::from_waker(Waker::noop()));
    learned.take()
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    /// This fails if a new version of hyper stops reading the spelling from a response.
    #[tokio::test]
    async fn hyper_writes_each_name_as_listed_and_others_in_lower_case() {
        let handler = service_fn(async |request: Request<_>| {
            let framing = request.uri().path()[1..].to_owned();
            let mut response = Response::builder().header("X-Amz-Meta-Colour", "red");
            for &name in NAMES {
                response = match name {
                    "Content-Length" | "Transfer-Encoding" if name != framing => response,
                    "Transfer-Encoding" => response.header(name, "chunked"),
                    _ => response.header(name, "1"),
                };
            }
            let mut response = response.body("x".to_owned())?;
            apply(&mut response);
            Ok::<_, http::Error>(response)
        });
        let (mut near, far) = tokio::io::duplex(1 << 16);
        tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(far), handler));
        let requests = "GET /Content-Length HTTP/1.1\r\n\r\nGET /Transfer-Encoding HTTP/1.1\r\nconnection: close\r\n\r\n";
        near.write_all(requests.as_bytes()).await.unwrap();
        let mut text = String::new();
        near.read_to_string(&mut text).await.unwrap();
        for name in NAMES.iter().chain(&["x-amz-meta-colour"]) {
            assert!(text.contains(&format!("\r\n{name}: ")), "{name} is not in {text}");
        }
    }
}
