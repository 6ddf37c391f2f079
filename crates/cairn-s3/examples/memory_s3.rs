//! An in-memory S3 server for testing clients: `cargo run -p cairn-s3 --example memory_s3 [ADDR:PORT]
//! [DOMAIN]`.
//!
//! It uses the example access key from AWS's documentation, persists nothing and never frees deleted data.

use cairn_disk::Environment;
use cairn_s3::{Config, GatewayParts, S3Service, Server};
use cairn_testkit::test_store::TestStore;
use cairn_types::StoreFormat;
use tokio::net::TcpListener;
use tokio::sync::watch;

fn main() -> std::io::Result<()> {
    tokio::runtime::Builder::new_multi_thread().enable_all().build()?.block_on(async {
        let mut arguments = std::env::args().skip(1);
        let address = arguments.next().unwrap_or_else(|| "127.0.0.1:9000".to_owned());
        let environment = Environment::real();
        let store = TestStore::with_root(environment.clock.clone(), environment.random.clone(), StoreFormat::CURRENT).await.store;
        let config = Config { domains: arguments.collect(), ..Config::default() };
        let random = &*environment.random;
        let service = S3Service::new(store, config, environment.clock.clone(), random, GatewayParts::NONE);
        let listener = TcpListener::bind(&address).await?;
        println!("listening on http://{}", listener.local_addr()?);
        let (_stop, stopped) = watch::channel(false);
        Server::new(service).run(listener, stopped).await;
        Ok(())
    })
}
