//! A response body that is read piece by piece.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, BoxStream, Stream, StreamExt as _, TryStreamExt as _};
use http_body_util::BodyExt;
use hyper::body::{Body as _, Incoming};
use tokio::time::timeout;

use crate::{Error, Pool, Sender};

/// The body of [`crate::Client::stream`].
pub struct Body(BoxStream<'static, Result<Bytes, Error>>);

impl Body {
    /// A body that consists of these pieces, none of which is empty.
    pub fn new(pieces: impl Stream<Item = Result<Bytes, Error>> + Send + 'static) -> Self {
        Self(pieces.boxed())
    }

    /// Returns the next piece, or `None` at the end. A body that is shorter than its declared length is an error.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        self.0.try_next().await
    }

    /// Reads the rest, up to a limit.
    pub async fn collect(mut self, bytes_max: usize) -> Result<Bytes, Error> {
        let mut all = Vec::new();
        while let Some(piece) = self.next().await? {
            if all.len() + piece.len() > bytes_max {
                return Err(Error::TooLarge(bytes_max));
            }
            all.extend_from_slice(&piece);
        }
        Ok(all.into())
    }
}

/// A body that arrives on a connection, which is reused only if the body is read to its end.
pub(crate) struct Receiving {
    pub(crate) incoming: Incoming,
    pub(crate) sender: Option<Sender>,
    pub(crate) pool: Arc<Pool>,
    pub(crate) silence_max: Duration,
}

impl Receiving {
    pub(crate) fn into_body(self) -> Body {
        Body::new(stream::try_unfold(self, |mut body| async move { Ok(body.next().await?.map(|piece| (piece, body))) }))
    }

    async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        loop {
            let frame = timeout(self.silence_max, self.incoming.frame()).await.map_err(|_| Error::TimedOut(self.silence_max))?;
            let Some(frame) = frame.transpose().map_err(|error| Error::Incomplete(error.into()))? else {
                if let Some(sender) = self.sender.take() {
                    self.pool.keep(sender);
                }
                return Ok(None);
            };
            if let Some(piece) = frame.into_data().ok().filter(|piece| !piece.is_empty()) {
                return Ok(Some(piece));
            }
        }
    }
}

impl Drop for Receiving {
    fn drop(&mut self) {
        if let Some(sender) = self.sender.take()
            && self.incoming.is_end_stream()
        {
            self.pool.keep(sender);
        }
    }
}
