//! A keep-alive HTTP/1.1 connection for sequential requests.

use std::io;
use std::net::SocketAddr;

use cairn_testkit::s3_client::{S3Client, S3Request, TestResponse, read_response};
use tokio::io::{AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};

/// A connection to the gateway. It is opened on first use and reopened after a failure.
pub struct Connection {
    client: S3Client,
    open: Option<Halves>,
}

/// The read and write halves of an open connection.
pub struct Halves {
    pub reader: BufReader<OwnedReadHalf>,
    pub writer: OwnedWriteHalf,
}

impl Halves {
    pub async fn open(address: SocketAddr) -> io::Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let (reader, writer) = stream.into_split();
        Ok(Self { reader: BufReader::new(reader), writer })
    }
}

impl Connection {
    /// `client` signs the requests.
    pub fn new(client: S3Client) -> Self {
        Self { client, open: None }
    }

    /// Connects now, so that the next request does not have to.
    pub async fn open(&mut self) -> io::Result<()> {
        if self.open.is_none() {
            self.open = Some(Halves::open(self.client.address).await?);
        }
        Ok(())
    }

    /// Signs and sends a request, and reads the response.
    pub async fn send(&mut self, request: &S3Request) -> io::Result<TestResponse> {
        let bytes = self.client.signed(request);

        let mut halves = match self.open.take() {
            Some(halves) => halves,
            None => Halves::open(self.client.address).await?,
        };
        // Read while sending: a gateway that rejects a body responds before it has read all of it.
        let reader = &mut halves.reader;
        let writer = &mut halves.writer;
        let (response, sent) = {
            let mut sending = std::pin::pin!(writer.write_all(&bytes));
            let mut reading = std::pin::pin!(read_response(reader, request.method == "HEAD"));
            tokio::select! {
                response = &mut reading => (response?, false),
                sent = &mut sending => {
                    let response = reading.await?;
                    (response, sent.is_ok())
                }
            }
        };
        let is_closing = response.header("connection").is_some_and(|value| value.eq_ignore_ascii_case("close"));
        if sent && !is_closing {
            self.open = Some(halves);
        }
        Ok(response)
    }

    /// Sends a request and asserts the status of its response.
    pub async fn expect(&mut self, request: S3Request, status: u16) -> TestResponse {
        let response = self.send(&request).await.unwrap();
        assert_eq!(response.status, status, "{} {} {:?}: {}", request.method, request.path, request.query, response.text());
        response
    }

    /// Sends the first `count` bytes of a request and disconnects.
    pub async fn send_half(&mut self, request: &S3Request, count: usize) -> io::Result<()> {
        let bytes = self.client.signed(request);
        let mut halves = Halves::open(self.client.address).await?;
        halves.writer.write_all(bytes.get(..count).unwrap_or(&bytes)).await?;
        halves.writer.shutdown().await
    }
}
