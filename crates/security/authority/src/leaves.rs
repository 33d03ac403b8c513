//! Leaf certificates of this agent.

use crate::{ca_server::refused, schedule, unix_s};
use connect_ca::{Identity, KeyPair, SpiffeId, key_pem, leaf_csr};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use parking_lot::Mutex;
use rand::Rng as _;
use rand_chacha::ChaCha8Rng;
use rpc::{Follower, Pace, Reader};
use runtime::{RngSeed, Tasks, WallClock};
use std::{
    collections::HashMap,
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

/// Leaves that one agent keeps: one for each gRPC connection that it accepts.
const LEAVES_MAX: usize = 16_384;
/// How long a leaf that nobody asks for is kept.
const UNUSED_MAX: Duration = Duration::from_secs(72 * 3600);
/// How often the wall clock is looked at while nothing is due.
const LOOK: Duration = Duration::from_secs(600);
/// Pause after a failure, doubled up to the second value.
const RETRY: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));
/// How the roots are followed.
const ROOTS: Pace =
    Pace { wait: Duration::from_secs(300), pause: RETRY.0, pause_max: RETRY.1, gap: Duration::from_secs(1) };

/// What the leaves are given.
pub struct LeavesDeps {
    /// Own datacenter.
    pub datacenter: DatacenterName,
    /// Reads of the roots.
    pub query: Arc<dyn Reader>,
    /// Who signs.
    pub authority: Arc<dyn rpc::Authority>,
    /// Times of certificates.
    pub clock: Arc<dyn WallClock>,
    /// Spreads renewals.
    pub seed: RngSeed,
    /// Owner of the tasks that renew the leaves.
    pub tasks: Tasks,
}

/// Owner and name of a service, and the names of hosts that callers outside the mesh know it by. An empty name is the partition's
/// mesh gateway.
type Name = (Tenancy, Str, Vec<Str>);

/// Leaf certificates by service: made when first asked for, kept current while they are used.
pub struct Leaves {
    deps: LeavesDeps,
    rng: Mutex<ChaCha8Rng>,
    entries: Mutex<HashMap<Name, Arc<Entry>>>,
    /// Key id of the authority that signs now.
    signing: watch::Sender<Str>,
    /// Entries whose renewal is to start; unset until the first leaf. Each is sent once, so [`LEAVES_MAX`] bounds the queue.
    to_keep: OnceLock<mpsc::UnboundedSender<Arc<Entry>>>,
}

struct Entry {
    name: Name,
    current: watch::Sender<Option<Arc<ServiceLeaf>>>,
    /// Held by the one who asks for a leaf.
    asking: tokio::sync::Mutex<()>,
    used: Mutex<Instant>,
    /// Of whoever asked last, who was allowed to have it: it is renewed for them.
    token: Mutex<SecretToken>,
    kept: AtomicBool,
}

impl Leaves {
    /// None yet.
    pub fn new(deps: LeavesDeps) -> Arc<Self> {
        Arc::new(Self {
            rng: Mutex::new(deps.seed.fork("leaf renewal")),
            deps,
            entries: Mutex::default(),
            signing: watch::channel(Str::default()).0,
            to_keep: OnceLock::new(),
        })
    }

    /// The leaf of a service, and whether it was there already, for a caller who may write the service. With `min_index`, waits for one
    /// that is newer, at most `wait`; else the leaf is one of the authority that signs now, if the servers can be asked.
    ///
    /// # Errors
    /// When there is no leaf yet and none can be had; [`RequestError::Overloaded`] when there are too many.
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

    /// The same with names of hosts, for callers outside the mesh.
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

    /// The leaf of a partition's mesh gateways, for a caller with `mesh:write` there.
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
        let known = entry.current.borrow().clone();
        let (leaf, hit) = match known {
            Some(leaf) if min_index > 0 => (leaf, true),
            // Boxed so that a caller who waits for a renewal holds no room for signing.
            _ => match Box::pin(self.ensure(&entry, token)).await {
                Ok(found) => found,
                Err(error) => {
                    // A name that never had a leaf is not remembered.
                    self.forget_if(&entry, || entry.current.borrow().is_none());
                    return Err(error);
                }
            },
        };
        entry.token.lock().clone_from(token);
        self.keep(&entry);
        if min_index == 0 || leaf.cert.index > min_index {
            return Ok((leaf, hit));
        }
        let mut updates = entry.current.subscribe();
        let newer = updates.wait_for(|l| l.as_ref().is_some_and(|l| l.cert.index > min_index));
        // Nothing newer in time is an answer too: what there is.
        let _ = tokio::time::timeout(wait, newer).await;
        let now = entry.current.borrow().clone().unwrap_or(leaf);
        Ok((now, true))
    }

    fn entry(&self, name: Name) -> Result<Arc<Entry>, RequestError> {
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
            asking: tokio::sync::Mutex::default(),
            used: Mutex::new(Instant::now()),
            token: Mutex::default(),
            kept: AtomicBool::new(false),
        });
        entries.insert(name, entry.clone());
        Ok(entry)
    }

    /// Removes an entry, unless another one has taken its name. `condition` is evaluated under the lock.
    fn forget_if(&self, entry: &Arc<Entry>, condition: impl FnOnce() -> bool) {
        let mut entries = self.entries.lock();
        if entries.get(&entry.name).is_some_and(|known| Arc::ptr_eq(known, entry)) && condition() {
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

    /// A leaf of the authority that signs now; one of an older authority while the servers cannot be asked.
    async fn ensure(
        &self,
        entry: &Entry,
        token: &SecretToken,
    ) -> Result<(Arc<ServiceLeaf>, bool), RequestError> {
        let _one = entry.asking.lock().await;
        let now = unix_s(&*self.deps.clock);
        let known = entry.current.borrow().clone().filter(|l| l.cert.valid_before > now);
        let fresh = async {
            let roots = self.roots(token).await?;
            let Some(active) = roots.roots.iter().find(|r| r.active) else {
                // The leader's refusal says why, for example that Vault is sealed.
                let why = match self.ask(entry, "uninitialized.consul", token).await {
                    Err(RequestError::Refused(why)) => why,
                    _ => "the certificate authority is not initialized yet, try again later".into(),
                };
                return Err(refused(format!("Failed to find the active CA root: {why}")));
            };
            match &known {
                Some(leaf)
                    if leaf.cert.signing_key_id == active.signing_key_id
                        && !schedule::is_overdue(leaf.cert.valid_after, leaf.cert.valid_before, now) =>
                {
                    Ok((leaf.clone(), true))
                }
                _ => self.ask(entry, &roots.trust_domain, token).await.map(|leaf| (leaf, false)),
            }
        };
        match (fresh.await, &known) {
            (Ok(found), _) => Ok(found),
            (Err(error), Some(leaf)) => {
                tracing::debug!(service = %entry.name.1, %error, "leaf certificate not renewed now");
                Ok((leaf.clone(), true))
            }
            (Err(error), None) => Err(error),
        }
    }

    /// Has a fresh key certified.
    async fn ask(
        &self,
        entry: &Entry,
        trust_domain: &str,
        token: &SecretToken,
    ) -> Result<Arc<ServiceLeaf>, RequestError> {
        let (owner, service, hosts) = &entry.name;
        let hosts: Vec<String> = hosts.iter().map(Str::to_string).collect();
        let key = KeyPair::generate().map_err(refused)?;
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
        let private_key_pem = key_pem(&key).ok_or_else(|| refused("the key has no text form"))?;
        let leaf = Arc::new(ServiceLeaf {
            service: service.clone(),
            cert,
            private_key_pem: SecretToken::new(private_key_pem),
        });
        entry.current.send_replace(Some(leaf.clone()));
        Ok(leaf)
    }

    /// Starts what keeps a leaf current, once.
    fn keep(self: &Arc<Self>, entry: &Arc<Entry>) {
        if entry.kept.swap(true, Ordering::Relaxed) {
            return;
        }
        let to_keep = self.to_keep.get_or_init(|| {
            let (to_keep, entries) = mpsc::unbounded_channel();
            self.deps.tasks.spawn("roots of leaves", self.clone().follow_roots());
            self.deps.tasks.spawn("leaf certificates", self.clone().keep_all_current(entries));
            to_keep
        });
        // The receiver is gone only after shutdown.
        let _ = to_keep.send(entry.clone());
    }

    /// Renews all leaves in one task, because a task for each would be as large as the leaf.
    async fn keep_all_current(self: Arc<Self>, mut entries: mpsc::UnboundedReceiver<Arc<Entry>>) {
        let mut renewals = FuturesUnordered::new();
        loop {
            tokio::select! {
                () = self.deps.tasks.shutdown().wait() => return,
                Some(entry) = entries.recv() => renewals.push(self.keep_current(entry)),
                Some(()) = renewals.next() => {}
            }
        }
    }

    /// Publishes which authority signs.
    pub(crate) async fn follow_roots(self: Arc<Self>) {
        let stop = self.deps.tasks.shutdown().clone();
        let seed = self.rng.lock().random();
        let mut roots = Follower::new(Query::CaRoots, QueryOptions::default(), ROOTS, seed);
        loop {
            let told = tokio::select! {
                () = stop.wait() => return,
                told = roots.next(&*self.deps.query) => told,
            };
            match told.map(|told| told.response.result) {
                Ok(QueryResult::CaRoots(roots)) => {
                    if let Some(active) = roots.roots.into_iter().find(|r| r.active) {
                        let id = active.signing_key_id;
                        self.signing.send_if_modified(|old| {
                            let news = *old != id;
                            *old = id;
                            news
                        });
                    }
                }
                Ok(_) => {}
                Err(error) => {
                    tracing::debug!(%error, "roots of the certificate authority cannot be followed");
                }
            }
        }
    }

    #[cfg(test)]
    pub(crate) fn signing(&self) -> Str {
        self.signing.borrow().clone()
    }

    fn chance(&self) -> f64 {
        self.rng.lock().random()
    }

    /// Renews a leaf until nobody uses it.
    async fn keep_current(&self, entry: Arc<Entry>) {
        let mut signing = self.signing.subscribe();
        let mut updates = entry.current.subscribe();
        let mut pause = RETRY.0;
        loop {
            let Some(leaf) = updates.borrow_and_update().clone() else { return };
            let cert = &leaf.cert;
            let renew_at = schedule::renew_at(cert.valid_after, cert.valid_before, self.chance());
            let received = Instant::now();
            let mut replaced_at: Option<Instant> = None;
            let mut window = Instant::now();
            let mut retry_at: Option<Instant> = None;
            while !updates.has_changed().unwrap_or(true) {
                if entry.used.lock().elapsed() > UNUSED_MAX {
                    self.forget_if(&entry, || true);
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
                let due = Instant::now() + left.min(LOOK);
                if is_old && replaced_at.is_none() {
                    // Soon, though not by all agents at once.
                    replaced_at = Some(Instant::now() + schedule::WINDOW.mul_f64(self.chance()));
                }
                let replaced_at = replaced_at.filter(|_| is_old);
                let due = retry_at.or(replaced_at).unwrap_or(due);
                tokio::select! {
                    () = tokio::time::sleep_until(due) => {}
                    _ = signing.changed() => continue,
                    _ = updates.changed() => break,
                }
                if left > LOOK && !is_old && retry_at.is_none() {
                    continue;
                }
                match Box::pin(self.renew(&entry)).await {
                    Ok(()) => pause = RETRY.0,
                    Err(error) if Denial::of(&error) == Some(Denial::CaBusy) => {
                        let wait = schedule::next_window(window.elapsed(), self.chance());
                        window += schedule::WINDOW;
                        retry_at = Some(Instant::now() + wait);
                    }
                    Err(error) => {
                        tracing::warn!(service = %entry.name.1, %error, "cannot renew a leaf certificate, trying again");
                        retry_at = Some(Instant::now() + pause);
                        pause = (pause * 2).min(RETRY.1);
                    }
                }
            }
        }
    }

    async fn renew(&self, entry: &Entry) -> Result<(), RequestError> {
        let _one = entry.asking.lock().await;
        let token = entry.token.lock().clone();
        let roots = self.roots(&token).await?;
        self.ask(entry, &roots.trust_domain, &token).await.map(drop)
    }
}
