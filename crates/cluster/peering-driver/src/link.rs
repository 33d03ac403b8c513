//! The leader's live state of one peering: its status, metrics and rate limits.

use catalog::Store;
use parking_lot::Mutex;
use peering::{
    Direction, Failure, Health, Refusal,
    message::Message,
    pacing::{Rate, Rates},
};
use std::sync::Arc;
use telemetry::{Counter, Gauge, Metrics};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, sleep},
};
use types::{
    SecretToken, Str,
    peering::{Peering, PeeringState},
};

/// A peering stream whose `Open` message has been exchanged.
pub(crate) struct Stream {
    pub sender: grpc::Sender<Message>,
    pub receiver: grpc::Receiver,
    /// The stream secret that authenticated this stream.
    pub secret: SecretToken,
    /// The largest message that the peer accepts.
    pub message_bytes_max: usize,
}

/// An authenticated incoming stream, which the gRPC service hands to the peering's worker task.
pub(crate) struct Accepted {
    pub stream: Stream,
    /// Receives the final status of the gRPC call.
    pub done: oneshot::Sender<Result<(), Failure>>,
}

pub(crate) struct Link {
    pub id: Str,
    pub name: Str,
    pub health: Mutex<Health>,
    pub accepted: mpsc::Sender<Accepted>,
    /// When the current stream was opened or last received a heartbeat.
    pub alive_at: Mutex<Instant>,
    pub import_writes: Counter,
    resources_refused: Counter,
    gauges: [Gauge; 5],
    rates: Mutex<Rates>,
    created: Instant,
}

impl Link {
    pub fn new(peering: &Peering, metrics: &Metrics) -> (Arc<Self>, mpsc::Receiver<Accepted>) {
        let labels: [(&str, &str); 3] =
            [("peer_name", &peering.name), ("peer_id", &peering.id), ("partition", &peering.partition)];
        let gauges = [
            "peering.healthy",
            "peering.exported_services",
            "peering.imported_services",
            "peering.imported_instances",
            "peering.heartbeat_age",
        ];
        let (accepted, incoming) = mpsc::channel(1);
        let link = Self {
            id: peering.id.clone(),
            name: peering.name.clone(),
            health: Mutex::default(),
            accepted,
            alive_at: Mutex::new(Instant::now()),
            import_writes: metrics.counter("peering.import_writes", &labels),
            resources_refused: metrics.counter("peering.resources_refused", &labels),
            gauges: gauges.map(|name| metrics.gauge(name, &labels)),
            rates: Mutex::default(),
            created: Instant::now(),
        };
        (Arc::new(link), incoming)
    }

    /// Waits until a rate limit allows `amount`.
    pub async fn throttle(&self, rate: fn(&mut Rates) -> &mut Rate, amount: usize) {
        let delay = rate(&mut self.rates.lock()).take(amount, self.created.elapsed());
        if !delay.is_zero() {
            sleep(delay).await;
        }
    }

    /// Records that the stream broke or cannot be opened. Repetitions are not logged.
    pub fn fail(&self, failure: &Failure, now_ms: u64) {
        if self.health.lock().fail(failure, now_ms) {
            tracing::warn!(peer = %self.name, error = %failure, remedy = failure.remedy(), "peering stream failed");
        }
    }

    /// Records whether a resource was accepted or rejected.
    pub fn settle(&self, direction: Direction, id: &str, refusal: Option<&Refusal>, now_ms: u64) {
        if direction == Direction::Import && refusal.is_some() {
            self.resources_refused.incr();
        }
        if let Some(error) = self.health.lock().settle(direction, id, refusal, now_ms) {
            tracing::warn!(peer = %self.name, %error, "peering resource refused");
        }
    }

    /// Updates the peering's metric gauges from its current status.
    pub fn report(&self, store: &Store, now_ms: u64) {
        let Some(peering) = store.peering(&self.id) else { return };
        let status = self.health.lock().status(store, peering);
        let healthy = match status.state {
            PeeringState::Pending => f64::NAN,
            state => f64::from(state == PeeringState::Active && status.last_error.is_none()),
        };
        let values = [
            healthy,
            status.exported.len() as f64,
            status.imported.len() as f64,
            store.imported_instance_count(peering) as f64,
            status.last_heartbeat_ms.map_or(f64::NAN, |at| now_ms.saturating_sub(at) as f64 / 1000.0),
        ];
        self.gauges.iter().zip(values).for_each(|(gauge, value)| gauge.set(value));
    }

    /// Sets the peering's gauges to NaN, after the peering is deleted or this server loses leadership.
    pub fn retire(&self) {
        self.gauges.iter().for_each(|gauge| gauge.set(f64::NAN));
    }
}
