//! Reconciles the catalog with gossip membership. `claims.rs` plans the writes; this module submits them.

use super::{BATCH_MAX, Duties, Halt};
use crate::{
    claims::{Claims, Gone},
    members::MemberEvent,
    reconcile::change,
};
use std::collections::{BTreeMap, BTreeSet};
use tokio::{sync::mpsc, time::Instant};
use types::{
    PeerName, RequestError, Str, Tenancy,
    command::{Command, CommandResponse},
    names::fold,
    query::{Query, QueryResult},
    record::SERF_HEALTH,
};

const EVENTS_MAX: usize = 256;
/// Maximum attempts to reconcile a node that is being modified concurrently. After that, it waits for [`Duties::reconcile_refused`].
const ATTEMPTS_MAX: u32 = 4;

/// The nodes to reconcile, by partition and case-folded name. `Gone` says whether a node without a member may be deregistered.
pub(crate) type Nodes = BTreeMap<Tenancy, BTreeMap<Str, Gone>>;

impl<R> Duties<'_, R> {
    /// Reconciles the members affected by the event `first` and by any queued events, then runs autopilot.
    pub(crate) async fn on_events(
        &mut self,
        first: MemberEvent,
        events: &mut mpsc::Receiver<MemberEvent>,
    ) -> Result<(), Halt> {
        // Use events only to choose which nodes to reconcile; their state is taken from the current member list.
        let (mut nodes, mut received) = (Nodes::new(), 0);
        let mut next = Some(first);
        while let Some(event) = next.take() {
            let (member, reaped) = match event {
                MemberEvent::Changed(member) => (member, false),
                MemberEvent::Reaped(member) => (member, true),
                MemberEvent::Resync => return self.full_pass().await,
            };
            let gone = if reaped { Gone::Reaped(Str::new(member.tag("id"))) } else { Gone::Unknown };
            self.awaited.joined(&(member.tenancy(), fold(&member.name)), Instant::now());
            nodes.entry(member.tenancy()).or_default().insert(fold(&member.name), gone);
            received += 1;
            if received < EVENTS_MAX {
                next = events.try_recv().ok();
            }
        }
        self.reconcile(nodes).await?;
        self.autopilot().await
    }

    /// Tries the nodes again whose writes were refused or held.
    pub(crate) async fn reconcile_refused(&mut self) -> Result<(), Halt> {
        self.reconcile(self.refused.clone()).await
    }

    pub(super) async fn reconcile(&mut self, nodes: Nodes) -> Result<(), Halt> {
        for (owner, nodes) in nodes {
            self.reconcile_partition(&owner, nodes).await?;
        }
        let pending = &self.refused;
        self.doubts.retain(|(owner, name)| pending.get(owner).is_some_and(|nodes| nodes.contains_key(name)));
        Ok(())
    }

    /// Reconciles nodes of one partition. A node is retried if an agent changed it between the read and the write.
    async fn reconcile_partition(
        &mut self,
        owner: &Tenancy,
        mut nodes: BTreeMap<Str, Gone>,
    ) -> Result<(), Halt> {
        let (mut last_errors, mut logged) = (BTreeMap::new(), BTreeSet::new());
        if let Some(waiting) = self.refused.get_mut(owner) {
            logged.extend(nodes.keys().filter(|name| waiting.remove(*name).is_some()).cloned());
        }
        self.refused.retain(|_, waiting| !waiting.is_empty());
        for _ in 0..ATTEMPTS_MAX {
            let (is_complete, pool) = (self.members.is_complete(owner), self.members.of_partition(owner));
            let claims = Claims::new(pool.iter().filter(|m| m.tenancy() == *owner));
            for name in claims.new_names(&nodes) {
                nodes.entry(name).or_insert(Gone::Unknown);
            }
            nodes.retain(|name, _| is_complete || claims.is_alive(name));
            let mut writes = Vec::new();
            for (name, gone) in &nodes {
                if let Some(command) = self.plan(owner, &claims, name, gone).await? {
                    writes.push((name.clone(), command));
                }
            }
            let marks_failure = |(name, _): &(Str, Command)| !claims.is_alive(name) && !claims.has_left(name);
            let failing = writes.iter().filter(|write| marks_failure(write)).map(|(name, _)| name.clone());
            let held = self.hold_failures(owner, &pool, &nodes, failing.collect()).await?;
            writes.retain(|(name, _)| !held.contains(name));
            // Bad news goes first, because many new nodes may be waiting for space.
            writes.sort_by_cached_key(|(name, _)| claims.is_alive(name));
            let changes: Vec<_> = writes.iter().map(|(name, write)| (name.clone(), change(write))).collect();
            let refused = self.write_all(writes).await?;
            for (member, change) in changes {
                if let Some(change) = change.filter(|_| !refused.contains_key(&member)) {
                    tracing::info!(%member, "{change}");
                }
            }
            if refused.is_empty() {
                return Ok(());
            }
            nodes.retain(|name, _| refused.contains_key(name));
            for (node, why) in &refused {
                tracing::debug!(%node, %why, "catalog entries of a member changed meanwhile, reconciling it again");
            }
            last_errors = refused;
            // Each of them has had all attempts before, and gets another one soon.
            if nodes.keys().all(|name| logged.contains(name)) {
                break;
            }
        }
        self.refused.entry(owner.clone()).or_default().extend(nodes);
        for (node, why) in last_errors.into_iter().filter(|(node, _)| !logged.contains(node)) {
            tracing::warn!(%node, partition = owner.partition(), %why, "failed to reconcile member, trying again later");
        }
        Ok(())
    }

    /// Returns the catalog write, if any, that reconciles the node `name` with its gossip state.
    async fn plan(
        &self,
        owner: &Tenancy,
        claims: &Claims<'_>,
        name: &str,
        gone: &Gone,
    ) -> Result<Option<Command>, Halt> {
        let rows = self.node_state(owner, name).await?;
        let mut twins = Vec::new();
        for twin in claims.twins(name, &rows) {
            twins.push(self.node_state(owner, &twin.name).await?);
        }
        // Protect this server's own node only in the default partition; a node of another partition may have the same name.
        let own_node = if owner.is_default() { self.config.node_name.as_str() } else { "" };
        Ok(claims.plan(name, gone, &rows, &twins, &self.config.datacenter, own_node))
    }

    /// Submits the writes in batches. Returns the reason for each rejected write, by node.
    async fn write_all(&self, writes: Vec<(Str, Command)>) -> Result<BTreeMap<Str, Str>, Halt> {
        let mut refused = BTreeMap::new();
        let mut batches: Vec<_> = writes.chunks(BATCH_MAX).rev().collect();
        while let Some(writes) = batches.pop() {
            let (names, mut batch): (Vec<_>, Vec<_>) = writes.iter().cloned().unzip();
            let command = if batch.len() == 1 { batch.remove(0) } else { Command::Batch(batch) };
            let answers = match self.write(command).await {
                Ok((_, CommandResponse::Batch(answers))) => answers,
                Ok((_, answer)) => vec![answer],
                // A new node may find no space, which must not hold back the failure of another.
                Err(Halt::Retry(RequestError::Refused(_))) if writes.len() > 1 => {
                    batches.extend(writes.chunks(1).rev());
                    continue;
                }
                Err(Halt::Retry(RequestError::Refused(text))) => vec![CommandResponse::Refused(text)],
                Err(halt) => return Err(halt),
            };
            for (name, answer) in names.into_iter().zip(answers) {
                let why = match answer {
                    CommandResponse::Refused(why) => Some(why),
                    CommandResponse::Txn(answer) => answer.errors.into_iter().next().map(|(_, why)| why),
                    _ => None,
                };
                refused.extend(why.map(|why| (name, why)));
            }
        }
        Ok(refused)
    }

    /// Reconciles the catalog with every gossip member. Also cleans up nodes whose member was reaped without this leader seeing the event.
    pub(crate) async fn full_pass(&mut self) -> Result<(), Halt> {
        let mut gossip = BTreeSet::new();
        for tenancy in self.partitions().await? {
            let (peer, state) = (PeerName::default(), "any".into());
            let any = Query::ChecksInState { tenancy: tenancy.clone(), peer, state };
            let QueryResult::Checks(checks) = self.read(any).await? else { continue };
            let checked = checks.iter().filter(|c| c.check_id.as_str() == SERF_HEALTH);
            gossip.extend(checked.map(|c| (tenancy.clone(), c.node.folded())));
        }
        // Read the member list last, to include members that joined while the catalog was being read.
        let mut nodes = Nodes::new();
        for member in self.members.members().iter() {
            nodes.entry(member.tenancy()).or_default().insert(fold(&member.name), Gone::Unknown);
        }
        let is_member = |owner: &Tenancy, name: &Str| nodes.get(owner).is_some_and(|n| n.contains_key(name));
        gossip.retain(|(owner, name)| !is_member(owner, name));
        // Wait for a grace period before deregistering a node that is not a gossip member. The member list may be incomplete after startup,
        // or the node may come from a restored snapshot.
        let now = self.started.elapsed();
        let is_complete = now >= self.config.reconcile_interval;
        let grace = self.config.unknown_node_grace_period;
        for (owner, node) in self.orphans.expired(gossip, now, grace, is_complete) {
            nodes.entry(owner).or_default().insert(node, Gone::Missing);
        }
        self.awaited
            .set(self.orphans.awaited(now, grace).map(|(name, _)| name.clone()).collect(), Instant::now());
        for ((owner, node), end) in self.orphans.awaited(now, grace) {
            let deadline_ms = self.started_ms.saturating_add(end.as_millis().try_into().unwrap_or(u64::MAX));
            nodes.entry(owner.clone()).or_default().insert(node.clone(), Gone::Awaited(deadline_ms));
        }
        self.reconcile(nodes).await
    }

    async fn partitions(&self) -> Result<BTreeSet<Tenancy>, Halt> {
        let mut all = BTreeSet::from([Tenancy::default()]);
        if let QueryResult::Partitions(rows) = self.read(Query::Partitions { name: None }).await? {
            all.extend(rows.iter().map(|row| Tenancy::new(&row.name, "")));
        }
        Ok(all)
    }
}
