//! The receive loop of one UDP socket. It answers batches on the fast path, and spawns tasks for slow-path queries.

use crate::{
    backlog::Backlog,
    hot::{Done, Hot},
    limits::Client,
    resolve,
    server::{Shared, exceeds},
};
use dns::Transport;
use platform::socket::batch::{self, BATCH, Batch, Peer};
use rpc::limits::Source;
use std::{
    io,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};
use tokio::{net::UdpSocket, time::Instant};

/// Batches to process before yielding to other tasks.
const BATCHES_PER_TURN: usize = 8;
/// It also yields after a batch that took this long.
const TURN: Duration = Duration::from_millis(1);
/// The loop pauses after this many consecutive errors, so that a persistent error does not spin a core.
const ERRORS_MAX: u32 = 8;
const ERROR_PAUSE: Duration = Duration::from_millis(100);

pub(crate) async fn run(socket: Arc<UdpSocket>, mut hot: Hot, shared: Arc<Shared>) {
    let shutdown = shared.tasks.shutdown().clone();
    let stop = shutdown.wait();
    tokio::pin!(stop);
    let mut batch = Batch::default();
    let mut outs: Vec<Vec<u8>> = (0..BATCH).map(|_| Vec::with_capacity(1024)).collect();
    let (mut errors, mut backlog) = (0, Backlog::default());
    loop {
        // Both branches are cancel safe.
        tokio::select! {
            biased;
            () = &mut stop => return,
            ready = socket.readable() => if let Err(error) = ready {
                tracing::error!(%error, "DNS socket failed");
                return;
            },
        }
        for _ in 0..BATCHES_PER_TURN {
            let n = match batch.receive(&socket) {
                Ok(n) => n,
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => {
                    backlog.clear();
                    break;
                }
                // An earlier response was undeliverable. The socket is still usable.
                Err(error) => {
                    tracing::debug!(%error, "DNS receive failed");
                    errors += 1;
                    if errors % ERRORS_MAX == 0 {
                        tokio::time::sleep(ERROR_PAUSE).await;
                    }
                    continue;
                }
            };
            errors = 0;
            hot.refresh();
            let (now, limits) = (shared.now(), shared.limits());
            let mut answered: smallvec::SmallVec<(Peer, usize), BATCH> = smallvec::SmallVec::new();
            for (i, out) in outs.iter_mut().enumerate().take(n) {
                let (packet, peer) = (batch.packet(i), batch.peer(i));
                let mut done = match limits {
                    Some(limits) if exceeds(limits, Source::Datagram(peer.ip())) => {
                        hot.count_refusal(peer.ip());
                        hot.limited(packet, out)
                    }
                    _ if !backlog.admits(peer.ip()) => {
                        hot.count_refusal(peer.ip());
                        hot.overloaded(packet, Transport::Udp, out)
                    }
                    _ => {
                        let begun = backlog.is_draining().then(Instant::now);
                        let done = hot.handle(peer.ip(), packet, Transport::Udp, now, out);
                        begun.inspect(|begun| backlog.charge(peer.ip(), begun.elapsed()));
                        done
                    }
                };
                if done == Done::Wait {
                    done = spawn_slow_path(packet, peer, &socket, &mut hot, &shared, out);
                }
                if done == Done::Answered {
                    answered.push((peer, i));
                }
            }
            let took = hot.flush_counts(Transport::Udp);
            if n < BATCH {
                backlog.clear();
            } else {
                backlog.end_batch(n, took, || batch::queued(&socket));
            }
            let answers: smallvec::SmallVec<(Peer, &[u8]), BATCH> =
                answered.iter().map(|&(peer, i)| (peer, outs[i].as_slice())).collect();
            send_all(&socket, &answers).await;
            if n < BATCH || took >= TURN {
                break;
            }
        }
        tokio::task::yield_now().await;
    }
}

async fn send_all(socket: &UdpSocket, mut answers: &[(Peer, &[u8])]) {
    while !answers.is_empty() {
        let sent = batch::send(socket, answers).await;
        // An error (unreachable client, oversized datagram) concerns only the batch's first response, so skip that response.
        let n = sent.unwrap_or(1).max(1);
        answers = answers.get(n..).unwrap_or_default();
    }
}

/// Spawns a slow-path task for the query, or writes `SERVFAIL` if too many are running.
fn spawn_slow_path(
    packet: &[u8],
    peer: Peer,
    socket: &Arc<UdpSocket>,
    hot: &mut Hot,
    shared: &Arc<Shared>,
    out: &mut Vec<u8>,
) -> Done {
    let Ok(permit) = Arc::clone(&shared.udp_tasks).try_acquire_owned() else {
        hot.count_refusal(peer.ip());
        return hot.overloaded(packet, Transport::Udp, out);
    };
    shared.counters.deferred.fetch_add(1, Relaxed);
    let (packet, seed) = (packet.to_vec(), hot.seed());
    let (owner, shared, socket) = (shared.tasks.clone(), Arc::clone(shared), Arc::clone(socket));
    owner.spawn("dns-question", async move {
        let _permit = permit;
        let client = Client { address: Some(peer.ip().to_canonical()), holds_connection: false };
        let stop = shared.tasks.shutdown().clone();
        tokio::select! {
            biased;
            () = stop.wait() => {}
            answer = resolve::resolve(&shared, &packet, Transport::Udp, client, seed) => {
                if let Some(bytes) = answer {
                    send_all(&socket, &[(peer, &bytes)]).await;
                }
            }
        }
    });
    Done::Dropped
}
