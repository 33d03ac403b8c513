//! Fuzzes a server's RPC port.

use crate::{
    fixture::{clock, net, server::Server, simulate, state::assert_reloads},
    input::{parts, with_length},
};
use bytes::BytesMut;
use rpc::{
    AccessConfig,
    message::{Answer, Kind, PREFACE, take_frame},
    server::{PortLimits, serve},
};
use std::{sync::Arc, time::Duration};
use types::codec;

/// Input: RPC frames without length prefixes, sent to servers with and without ACLs. Every response must decode, and the resulting state
/// must survive a snapshot.
///
/// The raw input is also passed to the client's decoder.
pub(super) fn rpc_frame(input: &[u8]) {
    let mut raw = BytesMut::from(input);
    while let Ok(Some(frame)) = take_frame(&mut raw) {
        let _ = codec::decode::<Answer>(&frame.payload);
    }
    let sent: Vec<u8> = PREFACE.into_iter().chain(parts(input).into_iter().flat_map(with_length)).collect();
    for enabled in [false, true] {
        let (listener, received) = net::client(sent.clone(), usize::MAX);
        let changed = simulate(async {
            let server = Server::start(AccessConfig { enabled, ..AccessConfig::default() });
            let limits = PortLimits { handshake_timeout: Duration::from_secs(1), open_files: None };
            let tls = Arc::new(tls::Tls::off(clock()));
            serve(
                listener,
                tls,
                limits,
                server.service.clone(),
                Default::default(),
                Default::default(),
                &server.tasks,
            );
            server.finish().await
        });
        changed.inspect(assert_reloads);
        let mut received = BytesMut::from(received.lock().as_slice());
        while let Some(frame) = take_frame(&mut received).expect("the server sends valid frames") {
            if frame.kind == Kind::Response {
                let _answer: Answer = codec::decode(&frame.payload).expect("a response can be decoded");
            }
        }
    }
}
