//! The delay between SIGTERM and closing the S3 listener.

use cairn_testkit::s3_client::{S3Request, path};

use crate::common::create_bucket;
use crate::service::{Service, WAIT, status};

#[tokio::test]
async fn during_the_shutdown_delay_the_gateway_serves_but_is_not_ready() {
    let service = Service::start_with(&["--shutdown-delay", "10m"], &[]);
    service.gateway.begin_to_stop();
    let ready = service.health("/readyz").await;
    assert_eq!((ready.status, ready.text().as_str()), (503, "not ready: the gateway is shutting down\n"));
    assert_eq!(service.health("/healthz").await.status, 200);
    create_bucket(&service.root, "late").await;
    assert_eq!(status(&service.root, &S3Request::new("PUT", path("late", "a")).body("x")).await, 200);
    // The second signal ends the delay.
    service.stop();
}

#[tokio::test]
async fn the_listener_closes_after_the_shutdown_delay() {
    let service = Service::start_with(&["--shutdown-delay", "200ms"], &[]);
    service.gateway.begin_to_stop();
    WAIT.until("the listener is closed", async || tokio::net::TcpStream::connect(service.address).await.err()).await;
}
