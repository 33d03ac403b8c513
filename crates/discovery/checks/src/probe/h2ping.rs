//! The H2PING health check, which sends an HTTP/2 ping.

use super::{Outcome, tls_options};
use futures_util::FutureExt as _;
use outbound::dial::{Dialer, HTTP2};
use types::definition::CheckDefinition;

pub(super) async fn probe(c: &CheckDefinition, dialer: &Dialer) -> Outcome {
    match ping(c, dialer).await {
        Ok(()) => Outcome::passing("HTTP2 ping was successful"),
        Err(text) => Outcome::critical(text),
    }
}

async fn ping(c: &CheckDefinition, dialer: &Dialer) -> Result<(), String> {
    let failed = |e: h2::Error| format!("HTTP2 ping failed: {e}");
    let with_tls = c.h2ping_use_tls.unwrap_or(true).then_some(HTTP2);
    let stream = dialer
        .connect(&c.h2ping, &tls_options(c), with_tls)
        .await
        .map_err(|e| format!("HTTP2 ping failed: {e}"))?;
    let (_client, mut connection) = h2::client::handshake(stream).await.map_err(failed)?;
    let mut pinger = connection.ping_pong().ok_or("HTTP2 ping failed: no pinger")?;
    let mut pong = std::pin::pin!(pinger.ping(h2::Ping::opaque()));
    let ended = tokio::select! {
        biased;
        pong = &mut pong => return pong.map(|_| ()).map_err(failed),
        ended = &mut connection => ended,
    };
    // The pong may have arrived just before the connection closed.
    match (pong.now_or_never(), ended) {
        (Some(Ok(_)), _) => Ok(()),
        (_, Ok(())) => Err("HTTP2 ping failed: connection closed".into()),
        (_, Err(e)) => Err(failed(e)),
    }
}
