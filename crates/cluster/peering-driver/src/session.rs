//! Runs one open stream, on both the dialer and the acceptor. Reading, importing, exporting and heartbeats are concurrent futures.
//!
//! Reading never waits for sending. Otherwise two clusters that both export a lot could deadlock.

use crate::{
    context::{Context, receive_failure, write_failure},
    link::{Link, Stream},
};
use bytes::Bytes;
use parking_lot::Mutex;
use peering::{
    Ack, Direction, Event, Exporter, Failure, Importer, Protocol, Refusal, Step, Update,
    limits::{HEARTBEAT_INTERVAL, MESSAGE_BYTES_MAX, TRUST_BUNDLE_TIMEOUT, UNANSWERED_MAX},
    message::{Kind, Message, Payload},
    pacing::MESSAGE_COST_MIN,
};
use runtime::beside;
use std::{convert::Infallible, sync::Arc, time::Duration};
use tokio::{
    sync::{Notify, Semaphore, mpsc},
    time::{Instant, sleep, sleep_until, timeout, timeout_at},
};
use types::{
    RequestError, SecretToken,
    command::{Command, CommandResponse},
    peering::{Peering, PeeringCommand, PeeringState},
};

/// Maximum bytes of received resources queued for the importer. A larger resource is admitted only into an empty queue.
const QUEUE_BYTES: usize = 8 << 20;
/// Timeout for one export pass. It bounds how long the pass keeps a version of the state in memory.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(600);
/// How long a closing stream waits for the peer to read `Terminated`, or for the peer's final gRPC status.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The shortest pause between exports that is worth sleeping for; shorter ones are skipped.
const EXPORT_PAUSE_MIN: Duration = Duration::from_millis(2);

/// Which side deleted the peering.
enum Deleted {
    Here,
    ByPeer,
}

struct Session<'a> {
    context: &'a Context,
    link: &'a Link,
    peering: Arc<Peering>,
    sender: grpc::Sender<Message>,
    protocol: Mutex<Protocol>,
    opened: Instant,
    subscribed: Notify,
    /// Bounds the queue of received resources, with one permit per free byte.
    room: Semaphore,
    answers: mpsc::Sender<Message>,
}

/// Runs a stream until it fails, or the peering ends (`Ok`). `first` is a message that was already read.
pub(crate) async fn run(
    context: &Context,
    link: &Link,
    stream: Stream,
    first: Option<Bytes>,
) -> Result<(), Failure> {
    let Stream { sender, mut receiver, secret, message_bytes_max } = stream;
    // Commit a barrier: a new leader may not have applied the whole log, and the previous stream may still have a write in flight.
    context.submit(Command::Noop).await.map_err(write_failure)?;
    let peering = context.store().peering(&link.id).cloned().ok_or(Failure::Ended)?;
    let (answers, queued_answers) = mpsc::channel(UNANSWERED_MAX);
    let session = Session {
        context,
        link,
        protocol: Mutex::new(Protocol::new(&peering)),
        peering,
        sender,
        opened: Instant::now(),
        subscribed: Notify::new(),
        room: Semaphore::new(QUEUE_BYTES),
        answers,
    };
    let (updates, queued_updates) = mpsc::channel(QUEUE_BYTES / MESSAGE_COST_MIN);
    let transfer = async {
        let subscriptions = session.protocol.lock().subscribe();
        for subscription in subscriptions {
            session.send(subscription).await?;
        }
        link.health.lock().connect();
        tracing::info!(peer = %link.name, "peering stream opened");
        tokio::select! {
            result = session.read(&mut receiver, first, updates) => result,
            Err(failure) = session.import(queued_updates) => Err(failure),
            Err(failure) = session.answer(queued_answers) => Err(failure),
            Err(failure) = session.export(message_bytes_max) => Err(failure),
            Err(failure) = session.send_heartbeats() => Err(failure),
            failure = session.expect_heartbeats() => Err(failure),
        }
    };
    let result = tokio::select! {
        biased;
        result = session.watch_record(&secret) => result,
        result = transfer => result,
    };
    // Check the peering record before the stream's error, because deleting the peering makes a concurrent import fail.
    match session.check_record(&secret).unwrap_or(result)? {
        Deleted::Here => {
            let Session { sender, .. } = session;
            let farewell = async {
                let _ = sender.send(Payload::Terminated(()).into()).await;
                drop(sender);
                while let Ok(Some(_)) = receiver.next(MESSAGE_BYTES_MAX).await {}
            };
            // Use a timeout, because Consul may never close its end of the stream.
            let _ = timeout(CLOSE_TIMEOUT, farewell).await;
        }
        Deleted::ByPeer => {
            tracing::info!(peer = %link.name, "the peer deleted the peering");
            context.write(PeeringCommand::Terminate { id: link.id.clone() }).await.map_err(write_failure)?;
        }
    }
    Ok(())
}

impl Session<'_> {
    async fn send(&self, message: Message) -> Result<(), Failure> {
        if self.sender.send(message).await.is_ok() {
            return Ok(());
        }
        // A failed send may mean that the gRPC call has ended. Wait, so that the reading future can report the call's status instead.
        sleep(CLOSE_TIMEOUT).await;
        Err(Failure::NotReading)
    }

    /// Returns why the stream must end, if the peering was deleted or terminated or `secret` is no longer current.
    fn check_record(&self, secret: &SecretToken) -> Option<Result<Deleted, Failure>> {
        let store = self.context.store();
        match store.peering(&self.link.id).map(|peering| peering.state) {
            None | Some(PeeringState::Deleting) => Some(Ok(Deleted::Here)),
            Some(PeeringState::Terminated) => Some(Err(Failure::Ended)),
            Some(_) => {
                let is_current =
                    store.peering_secrets(&self.link.id).is_some_and(|secrets| secrets.active == *secret);
                (!is_current).then_some(Err(Failure::Replaced))
            }
        }
    }

    async fn watch_record(&self, secret: &SecretToken) -> Result<Deleted, Failure> {
        let changes = self.context.watch_peerings();
        loop {
            match self.check_record(secret) {
                Some(result) => return result,
                None => changes.next().await,
            }
        }
    }

    async fn read(
        &self,
        receiver: &mut grpc::Receiver,
        mut first: Option<Bytes>,
        updates: mpsc::Sender<(Update, usize)>,
    ) -> Result<Deleted, Failure> {
        loop {
            let bytes = match first.take() {
                Some(bytes) => bytes,
                None => {
                    receiver.next(MESSAGE_BYTES_MAX).await.map_err(receive_failure)?.ok_or(Failure::Closed)?
                }
            };
            let cost = bytes.len().max(MESSAGE_COST_MIN);
            self.link.throttle(|rates| &mut rates.received_bytes, cost).await;
            // Yield to the runtime, because one chunk can hold many small messages.
            tokio::task::coop::consume_budget().await;
            let event = self.protocol.lock().receive(bytes, self.opened.elapsed())?;
            let now_ms = self.context.now_ms();
            match event {
                Event::Ignored => {}
                Event::Heartbeat => {
                    self.link.health.lock().last_heartbeat_ms = Some(now_ms);
                    *self.link.alive_at.lock() = Instant::now();
                }
                Event::Subscribed => self.subscribed.notify_one(),
                Event::Answered(id, refusal) => {
                    self.link.settle(Direction::Export, &id, refusal.as_ref(), now_ms);
                }
                Event::Update(update) => {
                    self.link.health.lock().last_receive_ms = Some(now_ms);
                    let cost = cost.min(QUEUE_BYTES);
                    self.room.acquire_many(cost as u32).await.map_err(|_closed| Failure::Closed)?.forget();
                    updates.send((update, cost)).await.map_err(|_closed| Failure::Closed)?;
                }
                Event::Unusable(refusal, answer) => {
                    self.link.settle(Direction::Import, "response", Some(&refusal), now_ms);
                    self.queue_answer(answer)?;
                }
                Event::Terminated => return Ok(Deleted::ByPeer),
            }
        }
    }

    fn queue_answer(&self, answer: Message) -> Result<(), Failure> {
        self.answers.try_send(answer).map_err(|_full| Failure::NotReading)
    }

    async fn answer(&self, mut answers: mpsc::Receiver<Message>) -> Result<Infallible, Failure> {
        loop {
            self.send(answers.recv().await.ok_or(Failure::Closed)?).await?;
        }
    }

    /// Imports received resources. Each step takes all that have arrived, so batches grow with the load.
    async fn import(&self, mut updates: mpsc::Receiver<(Update, usize)>) -> Result<Infallible, Failure> {
        let (store, peering) = (self.context.store(), self.peering.clone());
        let mut importer = beside(true, move || Importer::new(&store, peering)).await;
        let (mut arrived, mut deadline) = (Vec::new(), None);
        loop {
            let arrival = updates.recv_many(&mut arrived, usize::MAX);
            if importer.is_waiting() {
                let missing =
                    |_elapsed| Failure::Protocol("the peer sent a mesh service but no trust bundle".into());
                let deadline = deadline.get_or_insert_with(|| Instant::now() + TRUST_BUNDLE_TIMEOUT);
                timeout_at(*deadline, arrival).await.map_err(missing)?;
            } else if arrival.await == 0 {
                return Err(Failure::Closed);
            }
            for (update, cost) in arrived.drain(..) {
                self.room.add_permits(cost);
                importer.push(update)?;
            }
            loop {
                let store = self.context.store();
                let next;
                (next, importer) = beside(true, move || (importer.step(&store), importer)).await;
                match next {
                    Some(step) => self.apply(step).await?,
                    None => break,
                }
            }
        }
    }

    async fn apply(&self, step: Step) -> Result<(), Failure> {
        let mut conflict = None;
        for write in step.writes {
            self.link.throttle(|rates| &mut rates.writes, 1).await;
            self.link.throttle(|rates| &mut rates.written_bytes, write.bytes).await;
            self.link.import_writes.incr();
            let is_bundle = matches!(write.command, PeeringCommand::SetTrustBundle { .. });
            match self.context.write(write.command).await {
                Ok(CommandResponse::Bool(false)) if is_bundle => tracing::info!(
                    peer = %self.link.name,
                    "new CA roots take effect once all peerings with this trust domain have sent them"
                ),
                Ok(_) => {}
                Err(RequestError::Refused(why)) if is_bundle => conflict = Some(Refusal::Conflict(why)),
                // End the stream, because a failed write leaves the importer's view of the stored rows unreliable. The next stream starts
                // over.
                Err(error) => return Err(write_failure(error)),
            }
        }
        if let Some(names) = step.listed {
            self.link.health.lock().retain_services(true, &names);
        }
        let now_ms = self.context.now_ms();
        for Ack { kind, id, nonce, refusal } in step.answers {
            let refusal = refusal.or_else(|| conflict.take());
            self.link.settle(Direction::Import, &id, refusal.as_ref(), now_ms);
            self.queue_answer(Protocol::answer(kind.url(), &nonce, refusal.as_ref()))?;
        }
        Ok(())
    }

    async fn export(&self, message_bytes_max: usize) -> Result<Infallible, Failure> {
        let mut exporter =
            Exporter::new(self.peering.clone(), self.context.config.datacenter.clone(), message_bytes_max);
        let mut servers = self.context.deps.servers.clone();
        let mut changes = self.context.watch([]);
        loop {
            let (store, began) = (self.context.store(), Instant::now());
            let (subscriptions, addresses) =
                (self.protocol.lock().subscriptions().clone(), servers.borrow_and_update().clone());
            let (version, rewatch, mut batch);
            (version, rewatch, batch, exporter) = beside(true, move || {
                let rewatch = exporter.refresh(&store, &subscriptions, &addresses);
                let batch = exporter.next_batch(&store);
                (store, rewatch, batch, exporter)
            })
            .await;
            let busy = began.elapsed();
            if rewatch {
                changes = self.context.watch(exporter.topics());
                let mut health = self.link.health.lock();
                health.exported = exporter.names();
                health.retain_services(false, &exporter.wire_names());
            }
            loop {
                for outgoing in batch {
                    let now_ms = self.context.now_ms();
                    if outgoing.kind == Kind::Service {
                        self.link.settle(Direction::Encode, &outgoing.id, outgoing.problem.as_ref(), now_ms);
                    }
                    let message = self.protocol.lock().send(outgoing.kind, &outgoing.id, outgoing.value);
                    timeout_at(began + EXPORT_TIMEOUT, self.send(message))
                        .await
                        .unwrap_or(Err(Failure::NotReading))?;
                    self.link.health.lock().last_send_ms = Some(now_ms);
                }
                if exporter.is_done() {
                    break;
                }
                let version = version.clone();
                (batch, exporter) = beside(true, move || (exporter.next_batch(&version), exporter)).await;
            }
            drop(version);
            // Pause for as long as the export took. Under constant change, this leaves half the time for other work and coalesces changes.
            if busy >= EXPORT_PAUSE_MIN {
                sleep(busy).await;
            }
            // If the watched topics changed, skip the wait and refresh again, to catch changes made before the new subscription began.
            if !rewatch {
                tokio::select! {
                    () = changes.next() => {}
                    () = self.subscribed.notified() => {}
                    Ok(()) = servers.changed() => {}
                }
            }
        }
    }

    async fn send_heartbeats(&self) -> Result<Infallible, Failure> {
        loop {
            sleep(HEARTBEAT_INTERVAL).await;
            self.send(Payload::Heartbeat(()).into()).await?;
        }
    }

    async fn expect_heartbeats(&self) -> Failure {
        loop {
            let deadline = self.opened + self.protocol.lock().deadline();
            if Instant::now() >= deadline {
                return Failure::Silent;
            }
            sleep_until(deadline).await;
        }
    }
}
