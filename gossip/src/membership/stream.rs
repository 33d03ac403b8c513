//! Messages on streams: the full state exchange, probes, and the keyring.

use super::{Core, Leave, Output, joins::Via};
use crate::{
    Evidence, Key, KeyError, NodeId, Refusal,
    meta::Meta,
    packet::{Item, Packet},
    seal::{OpenError, StreamBinding, StreamReader},
    sync::{CLUSTER_FORMAT, KeyringAction, StreamMessage, SyncEntry, SyncEvent, SyncState},
    wire::WireError,
};
use faults::Fault;
use foca::{Member, Message, State};
use std::time::Duration;
use zeroize::Zeroizing;

/// Why a message on a stream was refused. Nothing was changed; close the stream.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum StreamError {
    /// The message could not be authenticated or decrypted.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The message is malformed.
    #[error(transparent)]
    Wire(#[from] WireError),
    /// A message of another kind was expected here.
    #[error("unexpected message")]
    Unexpected,
    /// The peer rejected the request.
    #[error("{0}")]
    Refused(String),
    /// The remote member belongs to another cluster.
    #[error("{0}")]
    OtherCluster(Box<Refusal>),
    /// The peer merged nothing, because the request's cluster ID was missing or is outdated. Retry the request.
    #[error("the member refuses the cluster of this agent")]
    Repeat,
    /// The local member has left the pool.
    #[error("member has left")]
    Left,
}

/// The result of handling a stream request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StreamAnswer {
    /// The response to seal and send.
    pub body: Vec<u8>,
    /// Whether the keyring changed and must be persisted.
    pub keys_changed: bool,
}

/// A member's response to a keyring request.
#[derive(Clone, PartialEq, Eq)]
pub struct KeysAnswer {
    /// The error message, or empty on success.
    pub error: String,
    /// The base64-encoded keys, primary first.
    pub keys: Vec<Zeroizing<String>>,
}

impl std::fmt::Debug for KeysAnswer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KeysAnswer").field("error", &self.error).field("keys", &self.keys.len()).finish()
    }
}

impl Core {
    /// Encrypts a message for a TCP stream. Also returns the value that ties the reply to this message.
    pub fn seal_stream(&mut self, body: &[u8], bound_to: StreamBinding) -> (Vec<u8>, StreamBinding) {
        self.seal.seal_stream(body, bound_to)
    }

    /// Decrypts one record of a TCP stream, and returns whether the message is complete.
    ///
    /// # Errors
    /// [`OpenError`]. The caller must close the stream.
    pub fn open_record(
        &mut self,
        reader: &mut StreamReader,
        header: [u8; 4],
        record: &[u8],
    ) -> Result<bool, OpenError> {
        let opened = self.seal.open_record(reader, header, record);
        if let Err(e) = opened {
            self.counters.count_drop(e);
        }
        opened
    }

    /// Builds a push/pull request with the full local state.
    pub fn sync_request(&self, now: Duration, join: bool) -> Vec<u8> {
        self.state(join, self.entries(now))
    }

    fn entries(&self, now: Duration) -> Vec<SyncEntry<'_>> {
        self.entries_beyond(now, &[])
    }

    /// The entries for a push/pull response: this member, the servers, and every member that is missing or different in `theirs`.
    fn entries_beyond(&self, now: Duration, theirs: &[SyncEntry<'_>]) -> Vec<SyncEntry<'_>> {
        // After the sender's own entry, `theirs` is sorted like our table. Unsorted input only makes the response larger.
        let mut theirs = theirs.iter().skip(1).peekable();
        let own = self.id();
        let state = if self.leave == Leave::No { SyncState::Alive } else { SyncState::Left };
        let mut entries = vec![SyncEntry {
            id: own,
            incarnation: self.sink.incarnation,
            state,
            ago_s: 0,
            record: self.meta.encoded(),
        }];
        for node in self.roster.nodes().filter(|n| n.id != own) {
            let state = match (node.active, node.left) {
                (true, _) if self.suspicions.contains_key(&node.id) => SyncState::Suspect,
                (true, _) => SyncState::Alive,
                (false, true) => SyncState::Left,
                (false, false) => SyncState::Failed,
            };
            let record = node.meta.as_ref().map_or(&[][..], |m| m.encoded());
            if !node.active && record.is_empty() {
                continue;
            }
            while theirs.next_if(|e| e.id.key() < node.id.key()).is_some() {}
            let is_known = theirs.peek().is_some_and(|e| {
                (e.id, e.incarnation, e.state) == (node.id, node.incarnation, state) && e.record == record
            });
            // Skip members that the peer already knows, except servers: the peer needs their records to check the cluster ID.
            if is_known && !node.meta.as_ref().and_then(|m| m.claim).is_some_and(|claim| claim.has_log) {
                continue;
            }
            let ago = if node.active { Duration::ZERO } else { now.saturating_sub(node.since.time()) };
            entries.push(SyncEntry {
                id: node.id,
                incarnation: node.incarnation,
                state,
                ago_s: u32::try_from(ago.as_secs()).unwrap_or(u32::MAX),
                record,
            });
        }
        entries
    }

    fn state(&self, join: bool, entries: Vec<SyncEntry<'_>>) -> Vec<u8> {
        let events =
            self.user.recent().map(|(ltime, name, payload)| SyncEvent { ltime, name: name.clone(), payload });
        StreamMessage::Sync { join, clock: self.user.clock(), events: events.collect(), entries }.encode()
    }

    /// Handles the request on an inbound stream.
    ///
    /// # Errors
    /// [`StreamError`]. The caller must close the stream.
    pub fn handle_request(&mut self, now: Duration, body: &[u8]) -> Result<StreamAnswer, StreamError> {
        if self.leave == Leave::Done {
            return Err(StreamError::Left);
        }
        let mut keys_changed = false;
        let body = match StreamMessage::decode(body)? {
            // A sync request without entries only reads the member list; see `Self::peek_request`.
            StreamMessage::Sync { join: servers_only, entries, .. } if entries.is_empty() => {
                let mut entries = self.entries(now);
                entries.retain(|e| {
                    !servers_only || super::peek::member(e).is_some_and(|m| m.server().is_some())
                });
                StreamMessage::Sync { join: false, clock: 0, events: Vec::new(), entries }.encode()
            }
            StreamMessage::Sync { join, clock, events, entries } => {
                if let Some(body) = self.reject_state(now, &entries, join) {
                    return Ok(StreamAnswer { body, keys_changed });
                }
                // Build the response before merging, so that it does not echo the peer's entries.
                let response = self.state(false, self.entries_beyond(now, &entries));
                let is_stranger = entries.first().is_some_and(|peer| !self.is_active(&peer.id));
                self.merge(
                    now,
                    &entries,
                    Some(if is_stranger { Via::Introduction } else { Via::Incidental }),
                );
                self.catch_up(clock, &events, false);
                response
            }
            StreamMessage::Ping { dst } if dst == self.id() => {
                StreamMessage::Pong { src: dst, incarnation: self.sink.incarnation }.encode()
            }
            StreamMessage::Ping { .. } => {
                StreamMessage::Refused { why: "another member has this address".to_owned() }.encode()
            }
            StreamMessage::Keyring { action, key } => {
                let (response, changed) = self.keyring_action(action, &key);
                keys_changed = changed;
                StreamMessage::Keys { error: response.error, keys: response.keys }.encode()
            }
            StreamMessage::Pong { .. }
            | StreamMessage::Keys { .. }
            | StreamMessage::Refused { .. }
            | StreamMessage::Cluster { .. }
            | StreamMessage::PoolKeys { .. } => {
                return Err(StreamError::Unexpected);
            }
        };
        Ok(StreamAnswer { body, keys_changed })
    }

    /// Returns the encoded response that rejects a push/pull, if the peer's state must not be merged now.
    fn reject_state(&mut self, now: Duration, entries: &[SyncEntry<'_>], join: bool) -> Option<Vec<u8>> {
        let peer = Meta::decode(entries.first()?.record).ok()?;
        // Reject an unknown peer that is trying to reconnect to the previous owner of our address. Merging its state would join two
        // unrelated pools.
        let own = self.id();
        let seeks_another = entries.iter().any(|e| e.id.key() == own.key() && !e.id.same_member(&own));
        let shares_cluster = self.claim.is_some() && self.cluster() == peer.claim.map(|claim| claim.cluster);
        if !join
            && seeks_another
            && !shares_cluster
            && !self.roster.knows(&peer.id)
            && !faults::on(Fault::ForeignClusterAccepted)
        {
            return Some(
                StreamMessage::Refused { why: "another member has this address".to_owned() }.encode(),
            );
        }
        let knows_clusters = peer.format() >= CLUSTER_FORMAT;
        match self.check_cluster(now, entries, join) {
            // A peer without a cluster ID must adopt ours and retry before any state is merged. Otherwise concurrent joins could put it in
            // two clusters.
            Ok(()) => {
                let is_new = knows_clusters && peer.claim.is_none() && self.claim.is_some();
                (is_new && peer.datacenter() == self.meta.datacenter()).then_some(())?;
            }
            Err(refusal) => {
                let why = Refusal {
                    name: self.meta.name.clone(),
                    addr: self.id().addr(),
                    ours: refusal.theirs,
                    theirs: refusal.ours,
                    ..(*refusal).clone()
                };
                // Warn the operator only if the peer's cluster has a live server. If it has none, the peer may be about to switch to our
                // cluster.
                if refusal.has_servers {
                    self.output(Output::Refused(refusal));
                }
                if !knows_clusters {
                    return Some(StreamMessage::Refused { why: why.to_string() }.encode());
                }
            }
        }
        let mut entries = self.entries(now);
        let has_log =
            |id: &NodeId| self.roster.run(id).and_then(|n| n.meta.as_ref()?.claim).is_some_and(|c| c.has_log);
        entries.retain(|e| e.id == self.id() || has_log(&e.id));
        Some(StreamMessage::Cluster { entries }.encode())
    }

    /// Handles the response to [`Self::sync_request`], and returns the peer's identity.
    ///
    /// # Errors
    /// [`StreamError`].
    pub fn sync_answered(&mut self, now: Duration, body: &[u8]) -> Result<NodeId, StreamError> {
        self.answered(now, body, false)
    }

    /// Like [`Self::sync_answered`], for a join. User events fired before the join are ignored.
    ///
    /// # Errors
    /// [`StreamError`].
    pub fn join_answered(&mut self, now: Duration, body: &[u8]) -> Result<NodeId, StreamError> {
        self.answered(now, body, true)
    }

    fn answered(&mut self, now: Duration, body: &[u8], joining: bool) -> Result<NodeId, StreamError> {
        match StreamMessage::decode(body)? {
            StreamMessage::Sync { clock, events, entries, .. } => {
                let first = entries.first().ok_or(StreamError::Unexpected)?.id;
                self.check_cluster(now, &entries, false).map_err(StreamError::OtherCluster)?;
                // A member that knew no peers before joining need not gossip what it learns, because the pool already has that state.
                let before = self.members_alive();
                let meets = || entries.iter().all(|e| e.id == self.id() || !self.is_active(&e.id));
                let via = (before > 1).then(|| if meets() { Via::Introduction } else { Via::Incidental });
                self.merge(now, &entries, via);
                self.exchanged(now, first, self.members_alive().saturating_sub(before));
                self.catch_up(clock, &events, joining);
                Ok(first)
            }
            StreamMessage::Cluster { entries } => {
                self.check_cluster(now, &entries, false).map_err(StreamError::OtherCluster)?;
                Err(StreamError::Repeat)
            }
            StreamMessage::Refused { why } => Err(StreamError::Refused(why)),
            _ => Err(StreamError::Unexpected),
        }
    }

    /// Handles the response to [`Self::ping_request`] for probe `number`.
    ///
    /// # Errors
    /// [`StreamError`].
    pub fn ping_answered(&mut self, now: Duration, number: u8, body: &[u8]) -> Result<(), StreamError> {
        match StreamMessage::decode(body)? {
            StreamMessage::Pong { src, incarnation } => {
                self.pong(now, src, incarnation, number);
                Ok(())
            }
            StreamMessage::Refused { why } => Err(StreamError::Refused(why)),
            _ => Err(StreamError::Unexpected),
        }
    }

    /// Merges another member's state. Changes are gossiped only if `via` is set.
    fn merge(&mut self, now: Duration, entries: &[SyncEntry<'_>], via: Option<Via>) {
        self.counters.syncs += 1;
        self.roster.clock = now;
        let own = self.id();
        self.informant = entries.first().map(|e| e.id);
        let (mut updates, mut quiet, mut dead, mut unknown) =
            (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        let (mut buried, mut records, mut repeats_prune) = (false, Vec::new(), false);
        for e in entries {
            let meta = if e.record.is_empty() { None } else { self.decode_new(e.record) };
            if meta.as_ref().is_some_and(|meta| self.refusal_of(meta, entries).is_some()) {
                continue;
            }
            let version = meta.as_ref().map(|meta| meta.version);
            records.extend(meta);
            if e.id.addr() == own.addr() {
                self.reported_bump = self.reported_bump.max(e.id.bump());
                buried |= e.id == own && matches!(e.state, SyncState::Failed | SyncState::Left);
                if e.id == own && e.state == SyncState::Suspect {
                    updates.push(Member::new(e.id, e.incarnation, State::Suspect));
                }
                continue;
            }
            let (known, active, here) = self
                .roster
                .node(&e.id.key())
                .map_or((None, false, 0), |n| (Some(n.id), n.active, n.incarnation));
            let same = known == Some(e.id);
            match e.state {
                SyncState::Alive if same && active && e.incarnation <= here => {}
                // We consider this member dead, but the peer does not.
                // Tell the member itself, so that it rejoins with a new identity if it is alive.
                SyncState::Alive | SyncState::Suspect if same && !active => dead.push(e.id),
                SyncState::Alive => updates.push(Member::new(e.id, e.incarnation, State::Alive)),
                SyncState::Suspect => updates.push(Member::new(e.id, e.incarnation, State::Suspect)),
                SyncState::Left if same && active => {
                    self.roster.force(&e.id, u32::MAX);
                    updates.push(Member::new(e.id, e.incarnation, State::Down));
                }
                SyncState::Left if same => self.roster.mark_left(&e.id),
                // The peer reports this member as failed. Only suspect it, so that it has a chance to refute that.
                SyncState::Failed if same && active => {
                    updates.push(Member::new(e.id, e.incarnation.max(here), State::Suspect));
                }
                SyncState::Failed | SyncState::Left => match known {
                    None if !self.pruned.contains_key(&e.id) => unknown.push(e),
                    // An operator pruned this member, but the peer still lists it, so gossip the prune again.
                    None => {
                        if let Some(version) = version {
                            self.broadcast(&Item::ForceLeave { target: e.id, version, prune: true });
                            repeats_prune = true;
                        }
                    }
                    Some(other) if e.id.bump() > other.bump() => {
                        quiet.push(Member::new(e.id, e.incarnation, State::Down));
                    }
                    _ => {}
                },
            }
        }
        let batched = via.filter(|_| self.is_large(entries.len()));
        for update in &updates {
            match batched {
                Some(via) => self.receive_batched(now, update, via),
                None => self.update(now, update, via.is_some()),
            }
        }
        for e in entries.iter().filter(|e| e.state == SyncState::Failed) {
            if let Some(suspicion) = self.suspicions.get_mut(&e.id) {
                suspicion.is_failed_elsewhere = true;
            }
            self.roster.corroborate(&e.id);
        }
        for update in &quiet {
            self.update(now, update, false);
        }
        for e in unknown {
            let since = now.saturating_sub(Duration::from_secs(u64::from(e.ago_s)));
            self.roster.gone(e.id, e.state == SyncState::Left, since);
            self.roster.set_evidence(&e.id, Evidence::Reported);
        }
        for meta in records {
            self.learn_decoded(meta);
        }
        if let Some(informant) = self.informant.filter(|_| repeats_prune) {
            self.send_message(informant, Message::Broadcast);
        }
        for id in dead {
            self.send(id.addr(), &Packet::Dead { dst: id });
        }
        if buried && self.leave == Leave::No {
            self.declared_dead(now);
        }
        self.informant = None;
        self.supersede_reported_identity(now);
        self.finish(now);
    }

    /// Builds a keyring request for another member.
    pub fn keyring_request(&self, action: KeyringAction, key: &str) -> Vec<u8> {
        StreamMessage::Keyring { action, key: Zeroizing::new(key.to_owned()) }.encode()
    }

    /// Decodes the response to [`Self::keyring_request`].
    ///
    /// # Errors
    /// [`StreamError`].
    pub fn keyring_answered(&self, body: &[u8]) -> Result<KeysAnswer, StreamError> {
        match StreamMessage::decode(body)? {
            StreamMessage::Keys { error, keys } => Ok(KeysAnswer { error, keys }),
            StreamMessage::Refused { why } => Err(StreamError::Refused(why)),
            _ => Err(StreamError::Unexpected),
        }
    }

    /// Applies a keyring operation locally. Also returns whether the keys changed.
    pub fn keyring_action(&mut self, action: KeyringAction, key: &str) -> (KeysAnswer, bool) {
        let Some(ring) = self.seal.keyring_mut() else {
            let error = match action {
                KeyringAction::List => "Keyring is empty (encryption not enabled)",
                _ => "No keyring to modify (encryption not enabled)",
            };
            return (KeysAnswer { error: error.to_owned(), keys: Vec::new() }, false);
        };
        let before = ring.clone();
        let done: Result<(), KeyError> = match action {
            KeyringAction::List => Ok(()),
            KeyringAction::Install => Key::from_base64(key).and_then(|k| ring.install(k)),
            KeyringAction::Use => Key::from_base64(key).and_then(|k| ring.use_key(&k)),
            KeyringAction::Remove => Key::from_base64(key).and_then(|k| ring.remove(&k)),
        };
        let changed = *ring != before;
        let keys = match action {
            KeyringAction::List => ring.keys().iter().map(|k| Zeroizing::new(k.to_base64())).collect(),
            _ => Vec::new(),
        };
        let error = done.err().map(|e| e.to_string()).unwrap_or_default();
        (KeysAnswer { error, keys }, changed)
    }

    /// Encodes the error response to a keyring request.
    pub fn keys_refused(&self, why: &str) -> Vec<u8> {
        StreamMessage::Keys { error: why.to_owned(), keys: Vec::new() }.encode()
    }

    /// Replaces the keyring, for example to undo a change that is not persisted.
    pub fn restore_keyring(&mut self, ring: crate::Keyring) {
        if let Some(current) = self.seal.keyring_mut() {
            *current = ring;
        }
    }
}
