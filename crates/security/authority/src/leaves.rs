//! Leaf certificates of this agent.

use crate::{ca_server::refused, schedule, unix_s};
use connect_ca::{Identity, SpiffeId, key_pem, leaf_csr};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use parking_lot::Mutex;
use poll::Backoff;
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use rpc::{Follower, Pace, Reader};
use runtime::{RngSeed, Tasks, WallClock};
use std::{
    collections::{BTreeMap, HashMap},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::{mpsc, watch},
    time::Instant,
};
use types::{
    DatacenterName, Denial, RequestError, SecretToken, Str, Tenancy,
    ca::{CaAnswer, CaRequest, CaRoots, ServiceLeaf},
    query::{Query, QueryOptions, QueryResult},
};

/// Maximum number of cached leaf certificates, which is enough for one per gRPC connection that the agent can accept.
const LEAVES_MAX: usize = 16_384;
/// How long an unused leaf stays cached.
const UNUSED_MAX: Duration = Duration::from_secs(72 * 3600);
/// Interval for rechecking the wall clock while no renewal is due.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(600);
/// Initial and maximum exponential backoff after a failure.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
/// Timing of the watch on the CA roots.
const ROOTS: Pace = Pace {
    wait: Duration::from_secs(300),
    pause: BACKOFF.min,
    pause_max: BACKOFF.max,
    gap: Duration::from_secs(1),
};

/// The dependencies of `Leaves`.
pub struct LeavesDeps {
    /// The local datacenter.
    pub datacenter: DatacenterName,
    /// Queries the CA roots.
    pub query: Arc<dyn Reader>,
    /// The CA that signs CSRs.
    pub authority: Arc<dyn rpc::Authority>,
    /// The clock for certificate validity periods.
    pub clock: Arc<dyn WallClock>,
    /// Seed for renewal jitter.
    pub seed: RngSeed,
    /// Owner of the tasks that renew the leaves.
    pub tasks: Tasks,
}

/// The cache key: tenancy, service name, and DNS SANs for callers outside the mesh. An empty service name means the partition's mesh
/// gateway.
type CacheKey = (Tenancy, Str, Vec<Str>);

/// A cache of leaf certificates by service. They are issued on first use and renewed while in use.
pub struct Leaves {
    deps: LeavesDeps,
    rng: Mutex<ChaCha8Rng>,
    entries: Mutex<HashMap<CacheKey, Arc<Entry>>>,
    /// Key ID of the active signing certificate.
    signing: watch::Sender<Str>,
    /// Passes new cache entries to the renewal task, once the first leaf has started it. [`LEAVES_MAX`] bounds this queue too.
    renewal_queue: OnceLock<mpsc::UnboundedSender<Arc<Entry>>>,
    renewals: Mutex<Renewals>,
}

/// The outcomes of background renewals.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Renewals {
    /// A new leaf was issued.
    pub succeeded: u32,
    /// The CA's rate limit refused the request.
    pub rate_limited: u32,
    /// Any other failure.
    pub failed: u32,
}

/// The state of one service's cached leaves.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct LeafState {
    /// The earliest expiry, in Unix seconds.
    pub expiry: i64,
    /// How many of the latest renewals in a row the CA's rate limit refused.
    pub rate_limited: u32,
    /// Whether the last renewal failed for another reason.
    pub has_failed: bool,
}

struct Entry {
    name: CacheKey,
    current: watch::Sender<Option<Arc<ServiceLeaf>>>,
    /// Serializes signing requests for this entry.
    signing_lock: tokio::sync::Mutex<()>,
    used: Mutex<Instant>,
    /// The ACL token of the last authorized caller, which is used for renewals.
    token: Mutex<SecretToken>,
    is_renewing: AtomicBool,
    /// The state of `current`, with the failures since it was issued.
    state: Mutex<Option<LeafState>>,
}

impl Leaves {
    /// Creates an empty cache.
    pub fn new(deps: LeavesDeps) -> Arc<Self> {
        Arc::new(Self {
            rng: Mutex::new(deps.seed.fork("leaf renewal")),
            deps,
            entries: Mutex::default(),
            signing: watch::channel(Str::default()).0,
            renewal_queue: OnceLock::new(),
            renewals: Mutex::default(),
        })
    }

    /// The worst state among the cached leaves of each service. The name of a mesh gateway is empty.
    pub fn states(&self) -> BTreeMap<(Tenancy, Str), LeafState> {
        let mut states = BTreeMap::new();
        let entries: Vec<_> = self.entries.lock().values().cloned().collect();
        for entry in entries {
            let Some(own) = *entry.state.lock() else { continue };
            let worst = states.entry((entry.name.0.clone(), entry.name.1.clone())).or_insert(own);
            worst.expiry = worst.expiry.min(own.expiry);
            worst.rate_limited = worst.rate_limited.max(own.rate_limited);
            worst.has_failed |= own.has_failed;
        }
        states
    }

    /// Returns the renewals since the previous call.
    pub fn take_renewals(&self) -> Renewals {
        std::mem::take(&mut *self.renewals.lock())
    }

    /// Returns a service's leaf certificate, and whether it came from the cache. The caller needs `service:write`.
    ///
    /// If `min_index` is set, the call blocks for up to `wait` until there is a newer leaf. If not, the leaf is signed by the active CA,
    /// provided that the servers are reachable.
    ///
    /// # Errors
    /// No leaf is cached and signing fails, or [`RequestError::Overloaded`] if the cache is full.
    pub async fn get(
        self: &Arc<Self>,
        owner: &Tenancy,
        service: &str,
        token: &SecretToken,
        min_index: u64,
        wait: Duration,
    ) -> Result<(Arc<ServiceLeaf>, bool), RequestError> {
        self.get_for(owner, service, &[], token, min_index, wait).await
    }

    /// Like `get`, with additional DNS SANs for callers outside the mesh.
    ///
    /// # Errors
    /// As [`Self::get`].
    pub async fn get_for(
        self: &Arc<Self>,
        owner: &Tenancy,
        service: &str,
        hosts: &[Str],
        token: &SecretToken,
        min_index: u64,
        wait: Duration,
    ) -> Result<(Arc<ServiceLeaf>, bool), RequestError> {
        if service.is_empty() {
            return Err(refused("a leaf certificate needs a service name"));
        }
        let entry = self.entry((owner.clone(), Str::new(service), hosts.to_vec()))?;
        self.leaf_of(entry, token, min_index, wait).await
    }

    /// Returns the leaf certificate for a partition's mesh gateways. The caller needs `mesh:write` in that partition.
    ///
    /// # Errors
    /// As [`Self::get`].
    pub async fn mesh_gateway(
        self: &Arc<Self>,
        tenancy: &Tenancy,
        token: &SecretToken,
        min_index: u64,
        wait: Duration,
    ) -> Result<(Arc<ServiceLeaf>, bool), RequestError> {
        let entry = self.entry((tenancy.node_scope(), Str::default(), Vec::new()))?;
        self.leaf_of(entry, token, min_index, wait).await
    }

    async fn leaf_of(
        self: &Arc<Self>,
        entry: Arc<Entry>,
        token: &SecretToken,
        min_index: u64,
        wait: Duration,
    ) -> Result<(Arc<ServiceLeaf>, bool), RequestError> {
        let cached = entry.current.borrow().clone();
        let (leaf, hit) = match cached {
            Some(leaf) if min_index > 0 => (leaf, true),
            // Boxed so that the futures of blocked callers do not include the large signing future.
            _ => match Box::pin(self.ensure(&entry, token)).await {
                Ok(found) => found,
                Err(error) => {
                    // Do not cache an entry that never got a leaf.
                    self.evict_if(&entry, || entry.current.borrow().is_none());
                    return Err(error);
                }
            },
        };
        entry.token.lock().clone_from(token);
        self.start_renewal(&entry);
        if min_index == 0 || leaf.cert.index > min_index {
            return Ok((leaf, hit));
        }
        let mut updates = entry.current.subscribe();
        let newer = updates.wait_for(|l| l.as_ref().is_some_and(|l| l.cert.index > min_index));
        // On a timeout, return the current leaf.
        let _ = tokio::time::timeout(wait, newer).await;
        let now = entry.current.borrow().clone().unwrap_or(leaf);
        Ok((now, true))
    }

    fn entry(&self, name: CacheKey) -> Result<Arc<Entry>, RequestError> {
        let mut entries = self.entries.lock();
        if let Some(entry) = entries.get(&name) {
            *entry.used.lock() = Instant::now();
            return Ok(entry.clone());
        }
        if entries.len() >= LEAVES_MAX {
            return Err(RequestError::Overloaded);
        }
        let entry = Arc::new(Entry {
            name: name.clone(),
            current: watch::channel(None).0,
            signing_lock: tokio::sync::Mutex::default(),
            used: Mutex::new(Instant::now()),
            token: Mutex::default(),
            is_renewing: AtomicBool::new(false),
            state: Mutex::default(),
        });
        entries.insert(name, entry.clone());
        Ok(entry)
    }

    /// Removes a cache entry if `condition` holds, unless a newer entry has replaced it. `condition` is evaluated under the lock.
    fn evict_if(&self, entry: &Arc<Entry>, condition: impl FnOnce() -> bool) {
        let mut entries = self.entries.lock();
        if entries.get(&entry.name).is_some_and(|cached| Arc::ptr_eq(cached, entry)) && condition() {
            entries.remove(&entry.name);
        }
    }

    async fn roots(&self, token: &SecretToken) -> Result<CaRoots, RequestError> {
        let options = QueryOptions { token: token.clone(), ..QueryOptions::default() };
        match self.deps.query.query(Query::CaRoots, options).await?.result {
            QueryResult::CaRoots(roots) => Ok(roots),
            _ => Err(RequestError::Malformed("roots expected".into())),
        }
    }

    /// Returns a leaf from the active CA. If that fails, falls back to an unexpired cached leaf.
    async fn ensure(
        &self,
        entry: &Entry,
        token: &SecretToken,
    ) -> Result<(Arc<ServiceLeaf>, bool), RequestError> {
        let _guard = entry.signing_lock.lock().await;
        let now = unix_s(&*self.deps.clock);
        let cached = entry.current.borrow().clone().filter(|l| l.cert.valid_before > now);
        let fresh = async {
            let roots = self.roots(token).await?;
            let Some(active) = roots.roots.iter().find(|r| r.active) else {
                // The CA has no root yet. Send a CSR anyway to learn why from the leader's error, for example that Vault is sealed.
                let reason = match self.issue(entry, "uninitialized.consul", token).await {
                    Err(RequestError::Refused(reason)) => reason,
                    _ => "the certificate authority is not initialized yet, try again later".into(),
                };
                return Err(refused(format!("Failed to find the active CA root: {reason}")));
            };
            match &cached {
                Some(leaf)
                    if leaf.cert.signing_key_id == active.signing_key_id
                        && !schedule::is_overdue(leaf.cert.valid_after, leaf.cert.valid_before, now) =>
                {
                    Ok((leaf.clone(), true))
                }
                _ => self.issue(entry, &roots.trust_domain, token).await.map(|leaf| (leaf, false)),
            }
        };
        match (fresh.await, &cached) {
            (Ok(found), _) => Ok(found),
            (Err(error), Some(leaf)) => {
                tracing::debug!(service = %entry.name.1, %error, "leaf certificate not renewed now");
                Ok((leaf.clone(), true))
            }
            (Err(error), None) => Err(error),
        }
    }

    /// Generates a key and requests a certificate for it.
    async fn issue(
        &self,
        entry: &Entry,
        trust_domain: &str,
        token: &SecretToken,
    ) -> Result<Arc<ServiceLeaf>, RequestError> {
        let (owner, service, hosts) = &entry.name;
        let hosts: Vec<String> = hosts.iter().map(Str::to_string).collect();
        let key = connect_ca::generate_key().map_err(refused)?;
        let datacenter = &self.deps.datacenter;
        let id = if service.is_empty() {
            let who = Identity::MeshGateway {
                partition: owner.partition().into(),
                datacenter: datacenter.to_string(),
            };
            SpiffeId { trust_domain: trust_domain.into(), who }
        } else {
            SpiffeId::service(trust_domain, owner, datacenter, service)
        };
        let csr = leaf_csr(&key, &id, &hosts, &[]).map_err(refused)?;
        let request = CaRequest::Sign { csr: Str::from(csr) };
        let CaAnswer::Leaf(cert) = self.deps.authority.authority(None, token, request).await? else {
            return Err(RequestError::Malformed("leaf certificate expected".into()));
        };
        let private_key_pem = key_pem(&key).ok_or_else(|| refused("the key has no PEM form"))?;
        let leaf = Arc::new(ServiceLeaf {
            service: service.clone(),
            cert,
            private_key_pem: SecretToken::new(private_key_pem),
        });
        *entry.state.lock() = Some(LeafState { expiry: leaf.cert.valid_before, ..LeafState::default() });
        entry.current.send_replace(Some(leaf.clone()));
        Ok(leaf)
    }

    /// Starts background renewal of a leaf, unless it is already running.
    fn start_renewal(self: &Arc<Self>, entry: &Arc<Entry>) {
        if entry.is_renewing.swap(true, Ordering::Relaxed) {
            return;
        }
        let renewal_queue = self.renewal_queue.get_or_init(|| {
            let (renewal_queue, entries) = mpsc::unbounded_channel();
            self.deps.tasks.spawn("roots of leaves", self.clone().watch_roots());
            self.deps.tasks.spawn("leaf certificates", self.clone().run_renewals(entries));
            renewal_queue
        });
        // Sending fails only after shutdown, when renewals no longer matter.
        let _ = renewal_queue.send(entry.clone());
    }

    /// Renews all leaves in one task, because a task per leaf would use as much memory as the leaf itself.
    async fn run_renewals(self: Arc<Self>, mut entries: mpsc::UnboundedReceiver<Arc<Entry>>) {
        let mut renewals = FuturesUnordered::new();
        loop {
            tokio::select! {
                () = self.deps.tasks.shutdown().wait() => return,
                Some(entry) = entries.recv() => renewals.push(self.renew_while_used(entry)),
                Some(()) = renewals.next() => {}
            }
        }
    }

    /// Watches the CA roots and publishes the active signing key ID.
    pub(crate) async fn watch_roots(self: Arc<Self>) {
        let stop = self.deps.tasks.shutdown().clone();
        let seed = self.rng.lock().random();
        let mut roots = Follower::new(Query::CaRoots, QueryOptions::default(), ROOTS, seed);
        while let Some(update) = stop.race(roots.next(&*self.deps.query)).await {
            match update.map(|update| update.result) {
                Ok(QueryResult::CaRoots(roots)) => {
                    if let Some(active) = roots.roots.into_iter().find(|r| r.active) {
                        let id = active.signing_key_id;
                        self.signing.send_if_modified(|old| {
                            let is_changed = *old != id;
                            *old = id;
                            is_changed
                        });
                    }
                }
                Ok(_) => {}
                Err(error) => {
                    tracing::debug!(%error, "cannot watch the CA roots");
                }
            }
        }
    }

    #[cfg(test)]
    pub(crate) fn signing(&self) -> Str {
        self.signing.borrow().clone()
    }

    fn jitter(&self) -> f64 {
        self.rng.lock().random()
    }

    /// Keeps renewing a leaf until it is no longer used.
    async fn renew_while_used(&self, entry: Arc<Entry>) {
        let mut signing = self.signing.subscribe();
        let mut updates = entry.current.subscribe();
        let mut backoff = BACKOFF;
        loop {
            let Some(leaf) = updates.borrow_and_update().clone() else { return };
            let cert = &leaf.cert;
            let renew_at = schedule::renew_at(cert.valid_after, cert.valid_before, self.jitter());
            let received = Instant::now();
            let mut replaced_at: Option<Instant> = None;
            let mut window = Instant::now();
            let mut retry_at: Option<Instant> = None;
            while !updates.has_changed().unwrap_or(true) {
                if entry.used.lock().elapsed() > UNUSED_MAX {
                    self.evict_if(&entry, || true);
                    return;
                }
                let active = signing.borrow_and_update().clone();
                let is_old = !active.is_empty() && active != cert.signing_key_id;
                let left = schedule::renewal_wait(
                    cert.valid_after,
                    renew_at,
                    unix_s(&*self.deps.clock),
                    received.elapsed(),
                );
                let due = Instant::now() + left.min(CLOCK_CHECK_INTERVAL);
                if is_old && replaced_at.is_none() {
                    // Renew soon, with jitter so that agents do not all send CSRs at the same time.
                    replaced_at = Some(Instant::now() + schedule::WINDOW.mul_f64(self.jitter()));
                }
                let replaced_at = replaced_at.filter(|_| is_old);
                let due = retry_at.or(replaced_at).unwrap_or(due);
                tokio::select! {
                    () = tokio::time::sleep_until(due) => {}
                    _ = signing.changed() => continue,
                    _ = updates.changed() => break,
                }
                if left > CLOCK_CHECK_INTERVAL && !is_old && retry_at.is_none() {
                    continue;
                }
                let renewed = Box::pin(self.renew(&entry)).await;
                self.count(&entry, renewed.as_ref().err());
                match renewed {
                    Ok(()) => backoff.reset(),
                    Err(error) if Denial::of(&error) == Some(Denial::CaBusy) => {
                        let wait = schedule::next_window(window.elapsed(), self.jitter());
                        window += schedule::WINDOW;
                        retry_at = Some(Instant::now() + wait);
                    }
                    Err(error) => {
                        tracing::warn!(service = %entry.name.1, %error, "cannot renew a leaf certificate, trying again");
                        retry_at = Some(Instant::now() + backoff.advance());
                    }
                }
            }
        }
    }

    fn count(&self, entry: &Entry, failure: Option<&RequestError>) {
        if let (Some(error), Some(state)) = (failure, entry.state.lock().as_mut()) {
            state.has_failed = Denial::of(error) != Some(Denial::CaBusy);
            state.rate_limited = if state.has_failed { 0 } else { state.rate_limited.saturating_add(1) };
        }
        let mut renewals = self.renewals.lock();
        let count = match failure.map(Denial::of) {
            None => &mut renewals.succeeded,
            Some(Some(Denial::CaBusy)) => &mut renewals.rate_limited,
            Some(_) => &mut renewals.failed,
        };
        *count = count.saturating_add(1);
    }

    async fn renew(&self, entry: &Entry) -> Result<(), RequestError> {
        let _guard = entry.signing_lock.lock().await;
        let token = entry.token.lock().clone();
        let roots = self.roots(&token).await?;
        self.issue(entry, &roots.trust_domain, &token).await.map(drop)
    }
}
