//! A connection after its upgrade to WebSocket.

use super::{exchange::Exchange, peer::Peer, watched::Transport};
use crate::{
    drain::Drain,
    stream::Stream,
    tcp,
    traffic::Traffic,
    upstream::{Lease, Wire},
};
use bytes::Bytes;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use proxy_core::{admit::Admitted, decide::Rules, jwt::Tokens};
use std::{sync::Arc, time::Duration};
use tokio::sync::watch;

pub(super) struct Tunnel {
    pub(super) client: OnUpgrade,
    pub(super) upstream: OnUpgrade,
    pub(super) exchange: Arc<Exchange>,
    /// The upgrade request and its JWT claims, which [`Rules::still_allow`] re-checks when the access rules change.
    pub(super) authorized: (Vec<Admitted>, Tokens),
    pub(super) _lease: Lease,
}

/// Pushes the bytes that hyper read past the HTTP headers back onto the front of `stream`.
fn with_unread(mut stream: Stream, read: &[u8]) -> Stream {
    stream.unread = Bytes::from([read, &stream.unread].concat());
    stream
}

impl Tunnel {
    /// Forwards bytes until either side closes, or updated access rules would deny the upgrade request.
    pub(super) async fn run(self, peer: &Peer, mut changes: watch::Receiver<Vec<Drain>>) {
        let Self { client, upstream, exchange, authorized: (stages, tokens), _lease } = self;
        let shared = peer.shared();
        let earlier = exchange.chain.as_ref().and_then(|chain| chain.plan().http());
        let is_allowed = || {
            let snapshot = shared.snapshot.load();
            let Some(chain) = peer.chain(&snapshot) else { return false };
            let table = chain.table(&snapshot);
            let routes = chain.plan().http().zip(chain.routes(table.as_deref()));
            routes.zip(earlier).is_some_and(|((http, (table, router)), earlier)| {
                Rules { http, table, router, connection: &peer.client.facts }
                    .still_allow(earlier, &stages, &tokens)
            })
        };
        let forward = async {
            let client = client.await.ok()?.downcast::<TokioIo<Transport>>().ok()?;
            let upstream = upstream.await.ok()?.downcast::<TokioIo<Wire>>().ok()?;
            let (watched, held) = client.io.into_inner().into_parts();
            let client = with_unread(with_unread(watched.stream, &held), &client.read_buf);
            let upstream = with_unread(upstream.io.into_inner().stream, &upstream.read_buf);
            let traffic = Traffic::new([&client, &upstream]);
            let received = |bytes| {
                traffic.receive(bytes);
                exchange.receive(bytes, false);
            };
            let sent = |bytes| {
                traffic.send(bytes);
                exchange.send(bytes);
            };
            tokio::select! {
                _ = tcp::forward(shared, client, upstream, &traffic, Duration::MAX, [&received, &sent]) => {}
                () = traffic.idle_at_exit(shared, peer.client.role) => exchange.state.lock().record.details = "idle_at_exit",
            }
            Some(())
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
