//! Tests an accepting cluster's leader against scripted dialers, with tokio's clock paused.

use crate::{
    Config, Deps, Peerings,
    link::{Accepted, Stream},
    service::{OPEN_TIMEOUT, PeerStream, UNAUTHENTICATED_MAX, dialer_limit},
};
use catalog::{ApplyCtx, ChangeSet, Store};
use parking_lot::Mutex;
use peering::{
    Failure, Protocol,
    limits::{HEARTBEAT_INTERVAL, HEARTBEAT_TIMEOUT},
    message::{Kind, Message, Payload},
};
use prost::Message as _;
use rpc::{ViewHub, Writer};
use runtime::{BoxFuture, RngSeed, Shutdown, Tasks, TestClock, TokioNet};
use std::{sync::Arc, time::Duration};
use telemetry::{Metrics, MetricsConfig, metrics::TABLE};
use tokio::{
    sync::{oneshot, watch},
    task::JoinSet,
    time::{Instant, sleep},
};
use types::{
    RequestError, SecretToken,
    command::{Command, CommandResponse},
    peering::{
        Peering, PeeringAnswer, PeeringCommand, PeeringOp, PeeringRequest, PeeringState, StreamStatus,
    },
};

struct Log(Mutex<Store>, Arc<ViewHub>);

impl Writer for Log {
    fn submit(
        &self,
        _: Option<&str>,
        _: &SecretToken,
        command: Command,
    ) -> BoxFuture<'_, Result<(u64, CommandResponse), RequestError>> {
        let (mut store, mut changes) = (self.0.lock(), ChangeSet::new());
        let index = store.index() + 1;
        let response = store.apply(&ApplyCtx { index, proposed_at_ms: 0 }, &command, &mut changes);
        self.1.publish(Arc::new(store.clone()), &changes);
        Box::pin(std::future::ready(Ok((index, response))))
    }
}

struct Leader {
    peerings: Arc<Peerings>,
    leadership: watch::Sender<Option<u64>>,
}

struct Dialer {
    sender: grpc::Sender<Message>,
    receiver: grpc::Receiver,
    done: oneshot::Receiver<Result<(), Failure>>,
}

impl Leader {
    async fn start() -> Self {
        let (hub, clock) = (Arc::new(ViewHub::default()), Arc::new(TestClock::default()));
        let (leadership, terms) = watch::channel(Some(1));
        let config =
            Config { datacenter: "dc1".into(), locality: None, enabled: true, connect_enabled: true };
        let deps = Deps {
            writer: Arc::new(Log(Mutex::default(), hub.clone())),
            hub,
            leadership: terms,
            leader: Arc::new(|_| Box::pin(std::future::ready(Err(RequestError::NoLeader)))),
            servers: watch::channel(Vec::new()).1,
            net: Arc::new(TokioNet),
            metrics: Metrics::new(MetricsConfig { table: TABLE, ..MetricsConfig::default() }, clock.clone()),
            clock,
            seed: RngSeed::fixed(1),
            tasks: Tasks::new(Shutdown::new()),
        };
        let peerings = Peerings::start(config, deps);
        let (id, secret) = (|| "id".into(), || SecretToken::new("secret"));
        let peering = Box::new(Peering { id: id(), name: "west".into(), ..Peering::default() });
        for command in [
            PeeringCommand::Accept { peering, secret: secret() },
            PeeringCommand::Exchange { id: id(), establishment: secret(), pending: secret() },
            PeeringCommand::Promote { id: id(), pending: secret(), remote: Default::default() },
        ] {
            peerings.0.write(command).await.unwrap();
        }
        settle().await;
        Self { peerings, leadership }
    }

    async fn dial(&self) -> Dialer {
        let ((sender, inbound), (theirs, outbound), (report, done)) =
            (grpc::channel(), grpc::channel(), oneshot::channel());
        let stream = Stream {
            sender: theirs,
            receiver: grpc::Receiver::new(inbound),
            secret: SecretToken::new("secret"),
            message_bytes_max: usize::MAX,
        };
        assert!(
            self.peerings.0.link("id").unwrap().accepted.try_send(Accepted { stream, done: report }).is_ok()
        );
        settle().await;
        Dialer { sender, receiver: grpc::Receiver::new(outbound), done }
    }

    async fn ask(&self, op: PeeringOp) -> PeeringAnswer {
        self.peerings.handle(PeeringRequest { partition: "default".into(), op }).await.unwrap()
    }

    async fn status(&self) -> StreamStatus {
        let PeeringAnswer::Streams(mut streams) = self.ask(PeeringOp::Streams).await else {
            panic!("no streams")
        };
        streams.remove(0)
    }
}

/// Waits until all tasks are idle: only then does the paused clock advance and end the sleep.
async fn settle() {
    sleep(Duration::from_millis(1)).await;
}

async fn drain(receiver: &mut grpc::Receiver) -> Vec<Payload> {
    let mut payloads = Vec::new();
    while let Some(bytes) = receiver.next(usize::MAX).await.unwrap() {
        payloads.extend(Message::decode(bytes).unwrap().payload);
    }
    payloads
}

#[tokio::test(start_paused = true)]
async fn data_does_not_replace_heartbeats() {
    let leader = Leader::start().await;
    let Dialer { sender, mut receiver, done } = leader.dial().await;
    assert_eq!(leader.status().await.state, PeeringState::Active);
    let began = Instant::now();
    let script = async {
        sleep(HEARTBEAT_TIMEOUT / 2).await;
        sender.send(Payload::Heartbeat(()).into()).await.unwrap();
        sleep(HEARTBEAT_TIMEOUT / 2).await;
        let list = Protocol::new(&Peering::default()).send(Kind::List, &"list".into(), Default::default());
        sender.send(list).await.unwrap();
    };
    let ((), received) = tokio::join!(script, drain(&mut receiver));
    assert_eq!(done.await.unwrap(), Err(Failure::Silent));
    assert_eq!(began.elapsed().as_secs(), 180);
    assert_eq!(received.iter().filter(|payload| matches!(payload, Payload::Heartbeat(()))).count() / 2, 6);
    let status = leader.status().await;
    assert_eq!(
        (status.state, status.last_error.unwrap().message.as_str()),
        (PeeringState::Failing, "no heartbeat for 120 s")
    );
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_never_reads_is_dropped() {
    let leader = Leader::start().await;
    let Dialer { sender, receiver: _unread, done } = leader.dial().await;
    while sender.send(Payload::Heartbeat(()).into()).await.is_ok() {
        sleep(HEARTBEAT_INTERVAL).await;
    }
    assert_eq!(done.await.unwrap(), Err(Failure::NotReading));
}

#[tokio::test(start_paused = true)]
async fn a_new_stream_replaces_only_a_silent_one() {
    let leader = Leader::start().await;
    let first = leader.dial().await;
    assert_eq!(leader.dial().await.done.await.unwrap(), Err(Failure::Duplicate));
    assert_eq!(leader.status().await.state, PeeringState::Active);
    sleep(2 * HEARTBEAT_INTERVAL).await;
    let second = leader.dial().await;
    assert_eq!(first.done.await.unwrap(), Err(Failure::Replaced));
    assert_eq!(leader.status().await.state, PeeringState::Active);

    leader.leadership.send_replace(None);
    assert!(second.done.await.is_err(), "the worker is dropped");
    assert_eq!(leader.status().await.state, PeeringState::Pending);
}

#[tokio::test(start_paused = true)]
async fn deletion_does_not_wait_for_the_peer() {
    let leader = Leader::start().await;
    let mut dialer = leader.dial().await;
    leader.ask(PeeringOp::Delete { name: "west".into() }).await;
    assert_eq!(drain(&mut dialer.receiver).await.last(), Some(&Payload::Terminated(())));
    assert_eq!(dialer.done.await.unwrap(), Ok(()));
    settle().await;
    assert!(leader.peerings.0.store().peering("id").is_none() && leader.peerings.0.link("id").is_none());
}

#[tokio::test(start_paused = true)]
async fn idle_callers_are_displaced_and_time_out() {
    let leader = Leader::start().await;
    let (service, mut calls, began) =
        (PeerStream::new(leader.peerings.0.clone()), JoinSet::new(), Instant::now());
    for _ in 0..=UNAUTHENTICATED_MAX {
        let service = service.clone();
        calls.spawn(async move {
            let (_idle, body) = grpc::channel::<Message>();
            let failure =
                service.admit(service.open(grpc::Receiver::new(body), usize::MAX)).await.unwrap_err();
            (failure == Failure::Busy, began.elapsed())
        });
    }
    let ended = calls.join_all().await;
    assert_eq!(ended[0], (true, Duration::ZERO));
    assert!(ended[1..].iter().all(|end| *end == (false, OPEN_TIMEOUT)));
}

#[test]
fn a_consul_dialer_gets_smaller_messages() {
    let mut headers = http::HeaderMap::new();
    assert_eq!(dialer_limit(&headers), 50 << 20);
    headers.insert(http::header::USER_AGENT, http::HeaderValue::from_static("grpc-go/1.65.0"));
    assert_eq!(dialer_limit(&headers), 8 << 20);
}
