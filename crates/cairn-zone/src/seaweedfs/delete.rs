//! Deletes needles in batches from every replica of a volume. SeaweedFS does not sync deletions, so this module does.

use std::collections::BTreeMap;

use cairn_types::{ChunkId, Locator};
use futures::StreamExt as _;
use futures::stream;

use super::core::Core;
use super::format::{Fid, NeedleAddress};
use super::grpc::CallError;
use super::index::Replay;
use super::masters::{Server, too_few_replicas};
use super::wire::{BatchDeleteRequest, DeleteResult};
use crate::ZoneError;

impl Core {
    /// Deletes chunks and returns one result for each, in order.
    pub async fn delete(&self, chunks: &[(Locator, ChunkId)]) -> Vec<Result<(), ZoneError>> {
        // `None` stands for the result of the next needle in `wanted`.
        let mut responses: Vec<Option<Result<(), ZoneError>>> = Vec::with_capacity(chunks.len());
        let mut wanted: Vec<Fid> = Vec::new();
        let access = self.access().may_delete();
        for (locator, id) in chunks {
            match NeedleAddress::try_from(locator) {
                Err(error) => responses.push(Some(Err(error))),
                // Another incarnation's chunks are in another collection.
                Ok(address) if address.incarnation != self.incarnation => responses.push(Some(Ok(()))),
                Ok(address) if address.id != *id => {
                    responses.push(Some(Err(ZoneError::Mismatch(format!("found {:?}, expected {id:?}", address.id)))));
                }
                // A process may always delete the chunks that it wrote itself.
                Ok(address) if access.is_err() && !self.has_generated(address.fid) => responses.push(Some(access.clone())),
                Ok(address) => {
                    responses.push(None);
                    wanted.push(address.fid);
                }
            }
        }
        let mut removed = self.remove(&wanted).await.into_iter();
        self.trust.deleted_from.lock().extend(wanted.iter().map(|fid| fid.volume));
        let fill = |response: Option<Result<(), ZoneError>>| response.unwrap_or_else(|| removed.next().unwrap_or_else(no_result));
        responses.into_iter().map(fill).collect()
    }

    /// Deletes needles and returns one result for each, in order.
    pub async fn remove(&self, fids: &[Fid]) -> Vec<Result<(), ZoneError>> {
        let mut by_volume: BTreeMap<u32, Vec<(usize, Fid)>> = BTreeMap::new();
        for (at, fid) in fids.iter().enumerate() {
            by_volume.entry(fid.volume).or_default().push((at, *fid));
        }
        let mut batches: Vec<(u32, Vec<(usize, Fid)>)> = Vec::new();
        for (volume, needles) in by_volume {
            for batch in needles.chunks(self.settings.delete_count_max.max(1)) {
                batches.push((volume, batch.to_vec()));
            }
        }
        let mut responses: Vec<Option<Result<(), ZoneError>>> = vec![None; fids.len()];
        let mut removing = stream::iter(batches)
            .map(|(volume, batch)| async move {
                let needles: Vec<Fid> = batch.iter().map(|(_, fid)| *fid).collect();
                (batch, self.remove_from_volume(volume, &needles).await)
            })
            .buffer_unordered(self.settings.parallelism.max(1));
        while let Some((batch, results)) = removing.next().await {
            for ((at, _), result) in batch.into_iter().zip(results) {
                if let Some(response) = responses.get_mut(at) {
                    *response = Some(result);
                }
            }
        }
        responses.into_iter().map(|response| response.unwrap_or_else(no_result)).collect()
    }

    /// Deletes needles of one volume at its cached location. On failure, retries with a fresh lookup.
    async fn remove_from_volume(&self, volume: u32, fids: &[Fid]) -> Vec<Result<(), ZoneError>> {
        // The deletions count as done. A volume that was declared lost keeps its chunks, and takes no new ones.
        if self.volumes.is_declared_lost(volume) {
            return vec![Ok(()); fids.len()];
        }
        let mut contacted = Vec::new();
        let mut results = vec![no_result(); fids.len()];
        for attempt in 0..2 {
            let servers = if attempt == 0 { self.volumes.locate(volume).await } else { self.volumes.look_up(volume).await };
            results = match servers {
                Ok(servers) => {
                    contacted.extend(servers.iter().cloned());
                    match self.check_deletable(volume, &servers).await {
                        Ok(()) => self.remove_everywhere(volume, &servers, fids).await,
                        Err(error) => vec![Err(error); fids.len()],
                    }
                }
                Err(error) => vec![Err(error); fids.len()],
            };
            if results.iter().all(Result::is_ok) {
                break;
            }
        }
        results.into_iter().map(|result| result.map_err(|error| self.narrow_to_volume(error, &contacted))).collect()
    }

    /// Fails unless a deletion on these servers would be durable in every replica of the volume.
    async fn check_deletable(&self, volume: u32, servers: &[Server]) -> Result<(), ZoneError> {
        // Each shard records deletions separately and never syncs them.
        if self.volumes.is_erasure_coded(volume) {
            let why = format!("volume {volume} is erasure-coded (ec.encode), so deletions in it cannot be made durable");
            return Err(ZoneError::Offline(why));
        }
        let copies = self.volumes.copies(volume).await?;
        if servers.len() < copies {
            return Err(ZoneError::Offline(too_few_replicas(volume, servers, copies)));
        }
        Ok(())
    }

    async fn remove_everywhere(&self, volume: u32, servers: &[Server], fids: &[Fid]) -> Vec<Result<(), ZoneError>> {
        let mut results = vec![Ok(()); fids.len()];
        for server in servers {
            for (result, reported) in results.iter_mut().zip(self.remove_from(volume, server, fids).await) {
                if reported.is_err() {
                    *result = reported;
                }
            }
        }
        if servers.is_empty() {
            results.fill(Err(ZoneError::Offline(format!("no server has volume {volume}"))));
        }
        // Sync even if the needle was already gone: that deletion may exist only in memory.
        if results.iter().any(Result::is_ok)
            && let Err(error) = self.sync(volume, servers).await
        {
            for result in results.iter_mut().filter(|result| result.is_ok()) {
                *result = Err(not_synced(volume, &error));
            }
        }
        let gone: Vec<Fid> = fids.iter().zip(&results).filter(|(_, result)| result.is_ok()).map(|(fid, _)| *fid).collect();
        self.trust.forget(&gone);
        results
    }

    /// Deletes needles on one server. "Not found" is accepted only if the server reports it twice and, in between, proves that it
    /// holds the recorded volume and can read it.
    async fn remove_from(&self, volume: u32, server: &Server, fids: &[Fid]) -> Vec<Result<(), ZoneError>> {
        let mut reported = self.request_deletion(server, fids, false).await;
        let said_gone: Vec<Fid> =
            fids.iter().zip(&reported).filter(|(_, first)| **first == Removed::Gone).map(|(fid, _)| *fid).collect();
        if !said_gone.is_empty() {
            let second_results = match self.holds(server, volume).await {
                Ok(()) => self.request_deletion(server, &said_gone, false).await,
                Err(why) => vec![Removed::Not(why); said_gone.len()],
            };
            let unconfirmed = reported.iter_mut().filter(|first| **first == Removed::Gone);
            for (first, second) in unconfirmed.zip(second_results) {
                *first = second;
            }
        }
        let mut results = Vec::with_capacity(reported.len());
        for (fid, reported) in fids.iter().zip(reported) {
            results.push(match reported {
                Removed::Now | Removed::Gone => Ok(()),
                Removed::Corrupt(why) => self.remove_corrupt(server, *fid, &why).await,
                Removed::Not(why) => Err(ZoneError::Offline(why)),
            });
        }
        results
    }

    async fn request_deletion(&self, server: &Server, fids: &[Fid], skip_cookie_check: bool) -> Vec<Removed> {
        let request = BatchDeleteRequest { file_ids: fids.iter().map(Fid::to_string).collect(), skip_cookie_check };
        match self.call(server, &request).await {
            Ok(response) if response.results.len() == fids.len() => {
                response.results.iter().map(|reported| classify_deletion(server, reported)).collect()
            }
            Ok(_) => vec![Removed::Not(format!("{} did not return a result for each deletion", server.http)); fids.len()],
            Err(error) => vec![Removed::Not(error.to_string()); fids.len()],
        }
    }

    /// Deletes a corrupt needle. SeaweedFS reads a needle to compare its cookie, so it never deletes an unreadable one. This
    /// compares the cookie at the needle's offset instead (B7) and then skips SeaweedFS's check.
    async fn remove_corrupt(&self, server: &Server, fid: Fid, why: &str) -> Result<(), ZoneError> {
        let fail = |more: &str| Err(ZoneError::Offline(format!("{}: {fid} was not deleted: {why}; {more}", server.http)));
        let mut replay = Replay::new(fid.key, 1);
        if let Err(error) = self.fetch_index(fid.volume, server, &mut replay).await {
            return fail(&error.to_string());
        }
        let window = replay.window(fid.volume, [server.clone()].into());
        let Some(needle) = window.needles.first().filter(|needle| needle.key == fid.key) else {
            return fail("it is not in the volume's index");
        };
        match self.read_start(&window, *needle).await {
            Ok(Some((needle_header, _))) if (needle_header.key, needle_header.cookie) == (fid.key, fid.cookie) => {}
            _ => return fail("the needle at its offset cannot be identified"),
        }
        match self.request_deletion(server, &[fid], true).await.pop() {
            Some(Removed::Now | Removed::Gone) => Ok(()),
            Some(Removed::Corrupt(more) | Removed::Not(more)) => fail(&more),
            None => no_result(),
        }
    }
}

/// A volume server's result for one deletion.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Removed {
    /// Deleted by this request.
    Now,
    /// The needle does not exist, or the volume is not open.
    Gone,
    /// The server cannot read the needle.
    Corrupt(String),
    /// The deletion failed.
    Not(String),
}

fn classify_deletion(server: &Server, reported: &DeleteResult) -> Removed {
    let error = reported.error.as_str();
    let message = || format!("{}: {} was not deleted: {error} ({})", server.http, reported.file_id, reported.status);
    match reported.status {
        202 => Removed::Now,
        304 => Removed::Gone,
        404 if error == "not found" || error == "already deleted" => Removed::Gone,
        // The key belongs to another needle, which was left alone, so the chunk is gone (B7).
        400 if error.contains("Cookie") => Removed::Gone,
        // A missing volume is also a 404. Only the message differs.
        404 if !error.starts_with("volume") => Removed::Corrupt(message()),
        _ => Removed::Not(message()),
    }
}

fn not_synced(volume: u32, error: &CallError) -> ZoneError {
    ZoneError::Offline(format!("deletions in volume {volume} were not synced: {error}"))
}

fn no_result() -> Result<(), ZoneError> {
    Err(ZoneError::Offline("the deletion got no response".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deletion_results_are_classified() {
        let server = Server::new("volume:8080", 0).unwrap();
        let reported = |status, error: &str| {
            let reported = DeleteResult { file_id: "3,01".to_owned(), status, error: error.to_owned() };
            classify_deletion(&server, &reported)
        };
        assert_eq!(reported(202, ""), Removed::Now);
        for (status, error) in
            [(304, ""), (404, "not found"), (404, "already deleted"), (400, "File Random Cookie does not match.")]
        {
            assert_eq!(reported(status, error), Removed::Gone);
        }
        assert!(matches!(reported(404, "volume 3 not found"), Removed::Not(_)), "the volume may have moved");
        assert!(matches!(reported(404, "invalid CRC for needle 7"), Removed::Corrupt(_)));
        for (status, error) in [(400, "parse error"), (500, "volume 3 is read only"), (406, "")] {
            assert!(matches!(reported(status, error), Removed::Not(_)));
        }
    }
}
