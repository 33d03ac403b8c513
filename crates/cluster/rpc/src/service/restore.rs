//! Replaces the state of a datacenter: the state is staged in chunks through the log, and then committed or discarded.

mod pipeline;

use crate::ports::Writer;
use bytes::Bytes;
use runtime::BoxFuture;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::mpsc;
use types::{RequestError, SecretToken, Str, command::Command, migration::MigrationCommand};

/// Why a restore failed.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum RestoreError<E> {
    /// Reading the snapshot failed. The datacenter's state is unchanged.
    #[error(transparent)]
    Source(E),
    /// Submitting a snapshot chunk or the final commit failed.
    #[error(transparent)]
    Request(RequestError),
}

/// A snapshot restore, which stages the snapshot through the Raft log and then commits it.
pub struct Restore<'a> {
    writer: &'a dyn Writer,
    datacenter: Option<&'a str>,
    token: &'a SecretToken,
    id: Str,
    /// Whether any chunk was sent, in which case servers may hold staged data.
    began: AtomicBool,
    commit: fn(Str, u32) -> Command,
}

impl<'a> Restore<'a> {
    /// Snapshot bytes per log entry. Including its header, an entry stays below 512 KiB, so that two entries fit in one replication request
    /// and the allocator can reuse the buffer.
    pub const CHUNK_BYTES: usize = 511 << 10;

    /// Creates a restore of `datacenter` (`None` for the local one). `id` must be unique.
    pub fn new(writer: &'a dyn Writer, datacenter: Option<&'a str>, token: &'a SecretToken, id: Str) -> Self {
        Self {
            writer,
            datacenter,
            token,
            id,
            began: AtomicBool::new(false),
            commit: |id, chunks| Command::RestoreCommit { id, chunks },
        }
    }

    /// Makes it replace only what Consul has owned during a migration.
    #[must_use]
    pub fn taking_over(self) -> Self {
        Self { commit: |id, chunks| Command::Migration(MigrationCommand::TakeOver { id, chunks }), ..self }
    }

    /// Stages `chunks` while `source` produces them. If `source` succeeds, commits the restore and returns the result of `source`.
    ///
    /// # Errors
    /// [`RestoreError`]. The state is unchanged, unless the outcome of the commit is unknown.
    pub async fn run<T, E>(
        self,
        chunks: mpsc::Receiver<Bytes>,
        source: impl Future<Output = Result<T, E>>,
    ) -> Result<T, RestoreError<E>> {
        let error = match tokio::join!(source, self.stage(chunks)) {
            (Ok(result), Ok(chunks)) => {
                let commit = (self.commit)(self.id.clone(), chunks);
                self.submit(commit).await.map_err(RestoreError::Request)?;
                tracing::info!(chunks, "the state was replaced by a snapshot");
                return Ok(result);
            }
            // A staging error also makes the source fail, so report the staging error as the root cause.
            (_, Err(error)) => RestoreError::Request(error),
            (Err(error), Ok(_)) => RestoreError::Source(error),
        };
        if self.began.load(Ordering::Relaxed) {
            // Best effort: if this command is lost, the leader discards the chunks later.
            let _refused = self.submit(Command::discard_restore(self.id.clone())).await;
        }
        Err(error)
    }

    /// Submits all chunks, and returns their count.
    fn stage(&self, mut chunks: mpsc::Receiver<Bytes>) -> BoxFuture<'_, Result<u32, RequestError>> {
        let chunks = futures_util::stream::poll_fn(move |cx| chunks.poll_recv(cx));
        Box::pin(pipeline::submit(chunks, |at, data| {
            self.began.store(true, Ordering::Relaxed);
            self.submit(Command::RestoreChunk { id: self.id.clone(), at, data })
        }))
    }

    async fn submit(&self, command: Command) -> Result<(), RequestError> {
        self.writer.submit(self.datacenter, self.token, command).await.map(drop)
    }
}

/// Whether `command` is the commit of a snapshot restore, which replaces the whole state.
pub(super) fn is_commit(command: &Command) -> bool {
    command.committed_restore().is_some()
}

#[cfg(test)]
mod tests {
    use super::*;
    use parking_lot::Mutex;
    use types::command::CommandResponse;

    /// A mock writer that records commands. The second field is the number of a chunk that it should fail.
    struct Log(Mutex<Vec<Command>>, Option<u32>);

    impl Writer for Log {
        fn submit(
            &self,
            _: Option<&str>,
            _: &SecretToken,
            command: Command,
        ) -> BoxFuture<'_, Result<(u64, CommandResponse), RequestError>> {
            let fails = matches!(command, Command::RestoreChunk { at, .. } if Some(at) == self.1);
            self.0.lock().push(command);
            let result = if fails { Err(RequestError::Unknown) } else { Ok((1, CommandResponse::Ok)) };
            Box::pin(std::future::ready(result))
        }
    }

    /// Runs a restore against the mock writer. Returns the result and the last command submitted.
    async fn restore(
        chunks: u32,
        source: Result<(), &'static str>,
        failing_chunk: Option<u32>,
    ) -> (Result<(), RestoreError<&'static str>>, Option<Command>) {
        let log = Log(Mutex::default(), failing_chunk);
        let (sender, receiver) = mpsc::channel(1);
        let source = async move {
            for _ in 0..chunks {
                sender.send(Bytes::from_static(b"state")).await.map_err(|_closed| "closed")?;
            }
            source
        };
        let token = SecretToken::default();
        let result = Restore::new(&log, None, &token, "r".into()).run(receiver, source).await;
        (result, log.0.into_inner().pop())
    }

    #[tokio::test]
    async fn only_a_complete_restore_is_committed_and_any_other_is_discarded() {
        let commit = Command::RestoreCommit { id: "r".into(), chunks: 20 };
        assert_eq!(restore(20, Ok(()), None).await, (Ok(()), Some(commit)));
        let discard = Some(Command::discard_restore("r".into()));
        let damaged = || Err(RestoreError::Source("damaged"));
        assert_eq!(restore(20, Err("damaged"), None).await, (damaged(), discard.clone()));
        assert_eq!(restore(0, Err("damaged"), None).await, (damaged(), None));
        let lost = Err(RestoreError::Request(RequestError::Unknown));
        assert_eq!(restore(20, Ok(()), Some(3)).await, (lost, discard));
    }
}
