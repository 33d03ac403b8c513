//! A connection after its upgrade to WebSocket.

use super::{exchange::Exchange, http1::Watched, peer::Peer};
use crate::{
    shared::Drain,
    stream::Stream,
    tcp,
    upstream::{Lease, UntilRead},
};
use bytes::Bytes;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use proxy_core::{admit::Admitted, decide::Rules, jwt::Tokens};
use std::sync::Arc;
use tokio::sync::watch;

pub(super) struct Tunnel {
    pub(super) client: OnUpgrade,
    pub(super) upstream: OnUpgrade,
    pub(super) exchange: Arc<Exchange>,
    /// The request as the rules saw it.
    pub(super) authorized: (Admitted, Tokens),
    pub(super) _lease: Lease,
}

/// Puts back what hyper has read beyond the head.
fn with_unread(mut stream: Stream, read: &[u8]) -> Stream {
    stream.unread = Bytes::from([read, &stream.unread].concat());
    stream
}

impl Tunnel {
    /// Forwards bytes until either side closes, or new rules deny the request.
    pub(super) async fn run(self, peer: &Peer, mut changes: watch::Receiver<Vec<Drain>>) {
        let Self { client, upstream, exchange, authorized: (request, tokens), _lease } = self;
        let shared = peer.shared();
        let is_allowed = || {
            let snapshot = shared.snapshot.load();
            let Some(chain) = peer.chain(&snapshot) else { return false };
            let table = chain.table(&snapshot);
            let routes = chain.plan().http().zip(chain.routes(table.as_deref()));
            routes.is_some_and(|(http, (table, router))| {
                Rules { http, table, router, connection: &peer.client.facts }.still_allow(&request, &tokens)
            })
        };
        let forward = async {
            let client = client.await.ok()?.downcast::<TokioIo<Watched>>().ok()?;
            let upstream = upstream.await.ok()?.downcast::<TokioIo<UntilRead>>().ok()?;
            let client = with_unread(client.io.into_inner().stream, &client.read_buf);
            let upstream = with_unread(upstream.io.into_inner().0, &upstream.read_buf);
            let (received, sent) = (|n| exchange.receive(n, false), |n| exchange.send(n));
            tcp::forward(shared, client, upstream, [&received, &sent]).await.ok()
        };
        changes.mark_changed();
        tokio::select! {
            biased;
            () = tcp::denied(&mut changes, is_allowed) => {
                exchange.state.lock().record.details = "rbac_access_denied_matched_policy[none]";
            }
            _ = forward => {}
            timeout = exchange.expired(None) => exchange.abort(timeout),
        }
    }
}
