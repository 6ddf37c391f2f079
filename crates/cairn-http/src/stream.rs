//! A response body that is read piece by piece.

use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, BoxStream, Stream, StreamExt as _, TryStreamExt as _};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use tokio::time::timeout;

use crate::Error;

/// The body of [`crate::Client::stream`].
pub struct Body(BoxStream<'static, Result<Bytes, Error>>);

impl Body {
    /// A body that consists of these pieces, none of which is empty.
    pub fn new(pieces: impl Stream<Item = Result<Bytes, Error>> + Send + 'static) -> Self {
        Self(pieces.boxed())
    }

    /// A body that arrives on a connection, which is reused only if the body is read to its end.
    pub(crate) fn receiving(incoming: Incoming, silence_max: Duration) -> Self {
        let pieces = stream::try_unfold(incoming.into_data_stream(), move |mut rest| async move {
            let piece = timeout(silence_max, rest.try_next()).await.map_err(|_| Error::TimedOut(silence_max))?;
            Ok(piece.map_err(|error| Error::Incomplete(error.into()))?.map(|piece| (piece, rest)))
        });
        Self::new(pieces.try_filter(|piece| std::future::ready(!piece.is_empty())))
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
