//! Snapshot save and restore.

use crate::agent::Agent;
use http_api::port::{ArchivePieces, PortFuture, SnapshotPort};
use rpc::message::SnapshotHead;
use std::io;
use tokio::sync::mpsc;
use types::{SecretToken, Str};

const BUFFERED_CHUNKS: usize = 2;

impl SnapshotPort for Agent {
    fn snapshot(
        &self,
        datacenter: Option<&str>,
        stale: bool,
        token: SecretToken,
    ) -> PortFuture<'_, (SnapshotHead, ArchivePieces)> {
        let datacenter = datacenter.map(Str::new);
        Box::pin(async move {
            let head = self.service.open_snapshot(datacenter, stale, token).await?;
            let (chunks, to_client) = mpsc::channel(BUFFERED_CHUNKS);
            let (service, id) = (self.service.clone(), head.id);
            self.base.tasks.spawn("snapshot for a client", async move {
                loop {
                    let chunk = match service.snapshot_piece(id).await {
                        Ok(Some(chunk)) => Ok(chunk),
                        Ok(None) => return,
                        Err(e) => Err(io::Error::other(e.to_string())),
                    };
                    let broken = chunk.is_err();
                    if chunks.send(chunk).await.is_err() || broken {
                        return;
                    }
                }
            });
            Ok((head, to_client))
        })
    }
}
