//! The leader's record of one peering's stream. Times are Unix milliseconds.

use crate::{
    error::{Failure, Refusal, excerpt},
    names::display_name,
};
use catalog::Store;
use std::collections::BTreeMap;
use types::{
    Str,
    peering::{Peering, PeeringState, SIDECAR_SUFFIX, StreamError, StreamStatus},
};

/// Maximum number of rejected resources that are remembered for a peering's status.
const REFUSALS_MAX: usize = 256;

/// Which way a resource travels.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Direction {
    /// The resource was received from the peer.
    Import,
    /// The resource was sent to the peer, which ACKs or NACKs it.
    Export,
    /// The resource was meant for the peer, but could not be encoded.
    Encode,
}

/// The status of one peering's stream, as tracked by the leader.
#[derive(Default, Debug)]
pub struct Health {
    connected: bool,
    /// The error that ended the last stream or prevents opening one.
    failure: Option<StreamError>,
    /// Whether `failure` puts the peering in the `Failing` state.
    failing: bool,
    refusals: BTreeMap<(Direction, Str), StreamError>,
    /// The names of the services exported to the peer.
    pub exported: Vec<Str>,
    /// Last heartbeat received.
    pub last_heartbeat_ms: Option<u64>,
    /// Last resource received.
    pub last_receive_ms: Option<u64>,
    /// Last resource sent.
    pub last_send_ms: Option<u64>,
}

impl Health {
    /// Records that a stream opened. It transfers every resource again, so earlier refusals are cleared.
    pub fn connect(&mut self) {
        (self.connected, self.failing, self.failure) = (true, false, None);
        self.refusals.clear();
    }

    /// Records that the stream closed cleanly.
    pub fn disconnect(&mut self) {
        self.connected = false;
        self.refusals.clear();
    }

    /// Records that the stream broke or cannot be opened. Returns whether the failure is new.
    pub fn fail(&mut self, failure: &Failure, now_ms: u64) -> bool {
        self.disconnect();
        self.failing = true;
        self.note(failure, now_ms)
    }

    /// Records a failure without changing the peering's state. Returns whether the failure is new.
    pub fn note(&mut self, failure: &Failure, now_ms: u64) -> bool {
        let error = StreamError {
            message: failure.to_string().into(),
            remedy: failure.remedy().into(),
            at_ms: now_ms,
        };
        let message = error.message.clone();
        !self.connected && self.failure.replace(error).is_none_or(|previous| previous.message != message)
    }

    /// Whether a failure has been recorded since the last stream opened.
    pub fn is_failing(&self) -> bool {
        self.failing
    }

    /// Records the outcome for a resource. Returns the error message if the resource is newly rejected.
    pub fn settle(
        &mut self,
        direction: Direction,
        id: &str,
        refusal: Option<&Refusal>,
        now_ms: u64,
    ) -> Option<Str> {
        if refusal.is_none() && self.refusals.is_empty() {
            return None;
        }
        let key = (direction, Str::from(excerpt(id)));
        let was_refused = self.refusals.remove(&key).is_some();
        let refusal = refusal.filter(|_| self.refusals.len() < REFUSALS_MAX)?;
        let verb = if direction == Direction::Import { "import" } else { "export" };
        let message = Str::from(format!("cannot {verb} {:?}: {refusal}", key.1));
        self.refusals.insert(
            key,
            StreamError { message: message.clone(), remedy: refusal.remedy().into(), at_ms: now_ms },
        );
        (!was_refused).then_some(message)
    }

    /// Discards the recorded rejections of services that are not in `names`. `imported` selects the import or export direction.
    pub fn retain_services(&mut self, imported: bool, names: &[Str]) {
        self.refusals.retain(|(direction, id), _| {
            let service = id.strip_suffix(SIDECAR_SUFFIX).unwrap_or(id);
            (*direction == Direction::Import) != imported
                || crate::message::Kind::ALL.iter().any(|kind| kind.id() == Some(id))
                || names.iter().any(|name| name == id || name == service)
        });
    }

    /// Builds the stream status that the API reports for `peering`.
    pub fn status(&self, store: &Store, peering: &Peering) -> StreamStatus {
        let (id, mut state) = (peering.id.clone(), peering.state);
        if !peering.is_live() {
            return StreamStatus { id, state, ..StreamStatus::default() };
        }
        if self.connected {
            state = PeeringState::Active;
        } else if self.failing {
            state = PeeringState::Failing;
        }
        let mut imported: Vec<_> =
            store.imported_names(&id).iter().map(|(namespace, name)| display_name(namespace, name)).collect();
        imported.sort();
        let refusal = self.refusals.values().max_by_key(|error| error.at_ms);
        StreamStatus {
            id,
            state,
            imported,
            exported: self.exported.clone(),
            last_heartbeat_ms: self.last_heartbeat_ms,
            last_receive_ms: self.last_receive_ms,
            last_send_ms: self.last_send_ms,
            last_error: self.failure.as_ref().or(refusal).cloned(),
        }
    }
}
