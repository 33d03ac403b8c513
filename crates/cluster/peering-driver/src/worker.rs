//! The task of one peering: it dials or accepts streams, and purges the imports when the peering ends.

use crate::{
    context::Context,
    dial,
    link::{Accepted, Link},
    session,
};
use catalog::{Store, TableTopic};
use peering::{
    Failure, addresses,
    limits::{HEARTBEAT_INTERVAL, HEARTBEAT_TIMEOUT},
    message::Payload,
    pacing::Retry,
};
use rand::RngExt as _;
use std::{pin::pin, sync::Arc, time::Duration};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};
use types::{
    SecretToken, Str,
    command::CommandResponse,
    peering::{Peering, PeeringCommand, PeeringState},
};

/// Maximum number of imported instances that one Raft write removes after a peering has ended.
const PURGE_BATCH: u32 = 1000;
/// Pause after a failed purge.
const PURGE_RETRY: Duration = Duration::from_secs(1);
/// How long the current stream must go without a heartbeat before a new stream with the same secret may replace it.
const TAKEOVER_AFTER: Duration = HEARTBEAT_INTERVAL.saturating_add(Duration::from_secs(5));
/// How long a stream must stay open for the reconnect backoff to be reset.
const STABLE_AFTER: Duration = Duration::from_secs(5);
/// Delay before redialing, so that the acceptor can notice that the previous stream is closed.
const REDIAL_PAUSE: Duration = Duration::from_millis(100);

/// Runs until the peering's record is deleted.
pub(crate) async fn run(context: &Context, link: &Link, mut accepted: mpsc::Receiver<Accepted>) {
    // Use a closure, because a temporary in the loop condition would keep the store version alive for the whole body.
    let stored = || context.store().peering(&link.id).cloned();
    while let Some(peering) = stored() {
        if !peering.is_live() {
            *link.health.lock() = Default::default();
            tokio::select! {
                () = purge(context, &peering) => {}
                () = reject_streams(&mut accepted) => {}
            }
        } else if peering.is_dialer() {
            keep_dialing(context, link).await;
        } else {
            keep_accepting(context, link, &mut accepted).await;
        }
    }
    tracing::info!(peer = %link.name, "peering deleted");
}

/// Resolves once `read` returns a value other than `known`. Watches peerings, the `mesh` entry and mesh gateways.
async fn changed<T: PartialEq>(context: &Context, known: &T, read: impl Fn(&Store) -> T) {
    loop {
        let topics = addresses::topics(&context.store());
        let changes = context.watch(topics.iter().cloned().chain([TableTopic::Peerings.into()]));
        let store = context.store();
        if read(&store) != *known {
            return;
        }
        if addresses::topics(&store) == topics {
            drop(store);
            changes.next().await;
        }
    }
}

/// Removes the imported rows, and the record of a deleted peering. A terminated peering's record stays until it is deleted or
/// renewed.
async fn purge(context: &Context, peering: &Peering) {
    let state = |store: &Store| store.peering(&peering.id).map(|stored| stored.state);
    let mut is_empty =
        peering.state == PeeringState::Terminated && context.store().imported_instance_count(peering) == 0;
    while !is_empty && state(&context.store()) == Some(peering.state) {
        match context.write(PeeringCommand::Purge { id: peering.id.clone(), limit: PURGE_BATCH }).await {
            Ok(response) => is_empty = response == CommandResponse::Bool(true),
            Err(error) => {
                tracing::warn!(peer = %peering.name, %error, "cannot remove imported services");
                sleep(PURGE_RETRY).await;
            }
        }
    }
    changed(context, &Some(peering.state), state).await;
}

/// Tells dialers that the peering has ended.
async fn reject_streams(accepted: &mut mpsc::Receiver<Accepted>) {
    while let Some(Accepted { stream, done }) = accepted.recv().await {
        // Ignore send errors, because the dialer may have disconnected already.
        let _ = stream.sender.send(Payload::Terminated(()).into()).await;
        let _ = done.send(Err(Failure::Ended));
    }
}

/// Serves one stream at a time while the peering is live.
async fn keep_accepting(context: &Context, link: &Link, accepted: &mut mpsc::Receiver<Accepted>) {
    let live = |store: &Store| store.peering(&link.id).filter(|peering| peering.is_live()).cloned();
    let mut next = None;
    loop {
        let Accepted { stream, done } = match next.take() {
            Some(next) => next,
            None => tokio::select! {
                Some(first) = accepted.recv() => first,
                () = changed(context, &true, |store| live(store).is_some()) => return,
                () = sleep(HEARTBEAT_TIMEOUT) => {
                    let was_dialed = context.store().peering_secrets(&link.id).is_some_and(|s| !s.active.is_empty());
                    if was_dialed && !link.health.lock().is_failing() {
                        link.fail(&Failure::NotDialed, context.now_ms());
                    }
                    continue;
                }
            },
        };
        link.throttle(|rates| &mut rates.streams, 1).await;
        *link.alive_at.lock() = Instant::now();
        let secret = stream.secret.clone();
        let mut session = pin!(session::run(context, link, stream, None));
        let result = loop {
            tokio::select! {
                biased;
                result = &mut session => break result,
                Some(newer) = accepted.recv() => {
                    // A clone of the dialing cluster, restored from a snapshot, has the same secret but must not displace a working
                    // stream.
                    if newer.stream.secret == secret && link.alive_at.lock().elapsed() < TAKEOVER_AFTER {
                        let _ = newer.done.send(Err(Failure::Duplicate));
                    } else {
                        next = Some(newer);
                        break Err(Failure::Replaced);
                    }
                }
            }
        };
        record_end(context, link, &result);
        let _ = done.send(result);
    }
}

fn record_end(context: &Context, link: &Link, result: &Result<(), Failure>) {
    match result {
        Ok(()) | Err(Failure::Replaced) => link.health.lock().disconnect(),
        Err(failure) => link.fail(failure, context.now_ms()),
    }
}

/// Everything that dialing a peer depends on. A change to any field ends the reconnect backoff early.
#[derive(Clone, PartialEq)]
struct Route {
    peering: Arc<Peering>,
    secret: SecretToken,
    gateways: Vec<Str>,
}

fn route(store: &Store, id: &str) -> Option<Route> {
    let peering = store.peering(id).filter(|peering| peering.is_live())?.clone();
    Some(Route {
        peering,
        secret: store.peering_secrets(id)?.active.clone(),
        gateways: addresses::local_gateways(store),
    })
}

/// Keeps a stream open while the peering is live.
async fn keep_dialing(context: &Context, link: &Link) {
    let mut rng = context.deps.seed.fork(&format!("peering {}", link.id));
    let mut retry = Retry::default();
    // Index of the address to try first, so that an unreachable address does not delay every reconnection.
    let mut first = 0;
    let stored = || route(&context.store(), &link.id);
    while let Some(current) = stored() {
        let Route { peering, secret, gateways } = &current;
        let known = Some(current.clone());
        let rerouted = || changed(context, &known, |store| route(store, &link.id));
        if secret.is_empty() {
            if !context.establishing.lock().contains(&(peering.partition.clone(), peering.name.clone())) {
                link.health.lock().note(&Failure::NoSecret, context.now_ms());
            }
            rerouted().await;
            continue;
        }
        let mut direct = peering.dial_addresses().to_vec();
        let start = first % direct.len().max(1);
        direct.rotate_left(start);
        let addresses = [gateways.as_slice(), &direct].concat();
        let in_use = Some(secret.clone());
        let opened = tokio::select! {
            opened = dial::open_stream(context, peering, secret, &addresses) => opened,
            () = changed(context, &in_use, |store| route(store, &link.id).map(|route| route.secret)) => continue,
        };
        let pause = match opened {
            Ok(dial::Opened { client, stream, first_message, position }) => {
                first = start + position.checked_sub(gateways.len()).map_or(0, |at| at + 1);
                let began = Instant::now();
                let result = session::run(context, link, stream, Some(first_message)).await;
                drop(client);
                record_end(context, link, &result);
                if began.elapsed() >= STABLE_AFTER || result == Err(Failure::Replaced) {
                    retry = Retry::default();
                }
                sleep(REDIAL_PAUSE).await;
                link.throttle(|rates| &mut rates.streams, 1).await;
                continue;
            }
            Err(failure) => {
                if !failure.is_follower() || !retry.is_searching() {
                    link.fail(&failure, context.now_ms());
                }
                retry.pause(failure.is_follower(), rng.random())
            }
        };
        tokio::select! {
            () = sleep(pause) => {}
            () = rerouted() => retry = Retry::default(),
        }
    }
}
