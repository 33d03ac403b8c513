//! The leader's background CA tasks: pruning old roots, and replicating the primary's roots in a secondary datacenter.

use crate::{
    ca_server::{CertificateAuthority, Stored, refused},
    follow::{Step, cluster_id, local_roots, next_step},
    unix_s, upkeep,
};
use connect_ca::{CaCert, Provider, Settings, intermediate_csr, new_key, take_intermediate, trust_domain};
use rpc::{Follower, Pace, Reader};
use runtime::Tasks;
use std::{
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{MissedTickBehavior, interval},
};
use types::{
    RequestError, Str,
    ca::{CaAnswer, CaConfig, CaRequest, CaRoots},
    query::{Query, QueryOptions, QueryResult},
};

const NO_ROOT: &str = "it has no certificate authority yet";
/// Interval between checks for roots to prune.
const PRUNE_PERIOD: Duration = Duration::from_secs(3600);
/// Timing of the watch on the primary's roots. The local CA is rechecked whenever the query returns.
const PACE: Pace = Pace {
    wait: Duration::from_secs(300),
    pause: Duration::from_secs(1),
    pause_max: Duration::from_secs(32),
    gap: Duration::from_secs(1),
};

/// RPC handles for the primary datacenter. The references are weak because the RPC service owns the CA.
pub(crate) struct Primary {
    query: Weak<dyn Reader>,
    ca: Weak<dyn rpc::Authority>,
}

/// Runs the CA's background tasks while this server is the leader.
#[derive(Clone, Copy, Debug)]
pub struct CaRotation;

impl CaRotation {
    /// Starts the CA maintenance task, which idles until this server is the leader. Must be called within a tokio runtime.
    pub fn start(
        authority: Arc<CertificateAuthority>,
        query: Arc<dyn Reader>,
        remote: Arc<dyn rpc::Authority>,
        mut leadership: watch::Receiver<Option<u64>>,
        tasks: &Tasks,
    ) {
        if !authority.config.enabled {
            return;
        }
        authority.set_primary(&query, &remote);
        let stop = tasks.shutdown().clone();
        tasks.spawn_critical("certificate authority", async move {
            // Hold a strong reference for the task's lifetime, because `Primary::ca` is only a `Weak`.
            let _remote = remote;
            loop {
                let is_leader = leadership.borrow_and_update().is_some();
                let duties = async {
                    match (is_leader, authority.config.is_primary()) {
                        (false, _) => std::future::pending().await,
                        (true, true) => tokio::join!(prune(&authority), upkeep::run(&authority)),
                        (true, false) => tokio::join!(follow(&authority, &*query), upkeep::run(&authority)),
                    }
                };
                // Cancelling the tasks is safe, because every change is a single Raft write.
                tokio::select! {
                    biased;
                    () = stop.wait() => return,
                    changed = leadership.changed() => if changed.is_err() { return },
                    ((), ()) = duties => {}
                }
            }
        });
    }
}

/// Periodically removes rotated-out roots whose leaves have all expired.
async fn prune(authority: &CertificateAuthority) {
    let mut ticks = interval(PRUNE_PERIOD);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        if let Err(error) = prune_once(authority).await {
            tracing::warn!(%error, "cannot prune old CA roots, trying again later");
        }
    }
}

pub(crate) async fn prune_once(authority: &CertificateAuthority) -> Result<(), RequestError> {
    let _guard = authority.changing.lock().await;
    let Some(mut stored) = authority.stored().await? else { return Ok(()) };
    let settings = Settings::of(&stored.config).map_err(refused)?;
    let keep_s = i64::try_from(settings.leaf_ttl.as_secs()).unwrap_or(i64::MAX).saturating_mul(2);
    let now = unix_s(&*authority.clock);
    let before = stored.roots.len();
    stored.roots.retain(|r| r.active || now.saturating_sub(r.rotated_out_at) <= keep_s);
    if stored.roots.len() < before {
        tracing::info!(count = before - stored.roots.len(), "pruning rotated-out CA roots");
        let expect = stored.config.index.modify;
        authority.store(expect, stored).await?;
    }
    Ok(())
}

/// Keeps a secondary's CA in sync with the primary's roots until leadership ends.
pub(crate) async fn follow(authority: &CertificateAuthority, query: &dyn Reader) {
    let new = || Follower::new(Query::CaRoots, authority.primary_options(), PACE, authority.jitter_seed());
    let mut roots = new();
    loop {
        // Cancelling a sync is safe, because it ends in a single Raft write.
        let synced = tokio::select! {
            synced = sync_once(authority, query, &mut roots) => synced,
            () = authority.reconfigured.notified() => {
                roots = new();
                continue;
            }
        };
        if let Err(error) = synced
            && authority.set_problem(&error.to_string())
        {
            tracing::warn!(%error, "cannot sync the CA with the primary datacenter, trying again");
        }
    }
}

/// Waits until the primary's roots change or the query times out, then reconciles the local CA.
async fn sync_once(
    authority: &CertificateAuthority,
    query: &dyn Reader,
    roots: &mut Follower,
) -> Result<(), RequestError> {
    let update = roots.next(query).await.map_err(|error| authority.primary_error(error))?;
    let QueryResult::CaRoots(primary) = update.result else {
        roots.failed();
        return Err(RequestError::Malformed("roots expected".into()));
    };
    reconcile(authority, primary).await.inspect_err(|_error| roots.failed())
}

/// Updates this datacenter's CA to match the primary's roots. It does not hold the `changing` lock, so that an unresponsive Vault cannot
/// block an operator's configuration change.
async fn reconcile(authority: &CertificateAuthority, primary: CaRoots) -> Result<(), RequestError> {
    let config = &authority.config;
    let stored = authority.stored().await?;
    let provider = match &stored {
        Some(stored) => stored.provider(),
        None => Provider::initial(&config.ca_provider, config.ca_config.as_ref(), false).map_err(refused),
    }?;
    let expect = provider.config.index.modify;
    match (next_step(stored.as_ref(), &primary, &provider.settings, unix_s(&*authority.clock)), stored) {
        (Step::NoRoot, _) => return Err(authority.primary_error(refused(NO_ROOT))),
        (Step::Roots(roots), Some(stored)) => {
            authority.store(expect, Stored { roots, ..stored }).await?;
            tracing::info!("replicated the CA roots of the primary datacenter");
        }
        (Step::Intermediate(why), _) => {
            authority.check_format(&provider)?;
            authority.store(expect, authority.signed_by_primary(&primary, &provider).await?).await?;
            provider.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
            tracing::info!(%why, primary = %config.primary, "certificate authority signed by the primary datacenter");
        }
        (Step::Wait | Step::Roots(_), _) => {}
    }
    if authority.set_problem("") {
        tracing::info!("the CA is in sync with the primary datacenter");
    }
    Ok(())
}

impl CertificateAuthority {
    pub(crate) fn set_primary(&self, query: &Arc<dyn Reader>, ca: &Arc<dyn rpc::Authority>) {
        self.primary.get_or_init(|| Primary { query: Arc::downgrade(query), ca: Arc::downgrade(ca) });
    }

    fn primary_options(&self) -> QueryOptions {
        QueryOptions {
            datacenter: Some(self.config.primary.clone()),
            token: self.config.token.clone(),
            ..QueryOptions::default()
        }
    }

    fn primary_error(&self, error: RequestError) -> RequestError {
        let primary = &self.config.primary;
        refused(match error {
            RequestError::DatacenterUnreachable
            | RequestError::NoPathToDatacenter
            | RequestError::Transport { .. } => {
                format!("primary datacenter is unreachable: {primary}: {error}")
            }
            other => format!("primary datacenter {primary}: {other}"),
        })
    }

    pub(crate) async fn primary_roots(&self) -> Result<CaRoots, RequestError> {
        let query =
            self.primary.get().and_then(|primary| primary.query.upgrade()).ok_or(RequestError::NotLeader)?;
        let response = query.query(Query::CaRoots, self.primary_options()).await;
        match response.map_err(|error| self.primary_error(error))?.result {
            QueryResult::CaRoots(roots) => Ok(roots),
            _ => Err(RequestError::Malformed("roots expected".into())),
        }
    }

    async fn request_intermediate(&self, csr: String) -> Result<String, RequestError> {
        let ca =
            self.primary.get().and_then(|primary| primary.ca.upgrade()).ok_or(RequestError::NotLeader)?;
        let request = CaRequest::SignIntermediate { csr: Str::from(csr) };
        let response = ca.authority(Some(&self.config.primary), &self.config.token, request).await;
        match response.map_err(|error| self.primary_error(error))? {
            CaAnswer::Intermediate(pem) => Ok(pem.into()),
            _ => Err(RequestError::Malformed("intermediate CA expected".into())),
        }
    }

    /// Creates an intermediate with `provider`, has the primary sign it, and returns the CA state to store.
    pub(crate) async fn signed_by_primary(
        &self,
        primary: &CaRoots,
        provider: &Provider,
    ) -> Result<Stored, RequestError> {
        let root =
            primary.roots.iter().find(|r| r.active).ok_or_else(|| self.primary_error(refused(NO_ROOT)))?;
        let (id, kind) = (cluster_id(primary), provider.settings.key);
        let (key_id, state) = if let Some(settings) = &provider.vault {
            let root = CaCert::read(&root.root_cert).map_err(refused)?;
            let ca = self.new_ca("sec", id, provider.settings.intermediate_ttl);
            let cert = self
                .vault
                .open(settings)
                .new_intermediate(&ca, kind, &root, |csr| self.request_intermediate(csr))
                .await?;
            (cert.key_id().to_owned(), settings.state(&cert.pem()))
        } else {
            let key = runtime::beside(kind.rsa, move || new_key(kind)).await.map_err(refused)?;
            let pem = self
                .request_intermediate(intermediate_csr(&key, id, &self.name_id()).map_err(refused)?)
                .await?;
            let now = unix_s(&*self.clock);
            let (signer, state) =
                take_intermediate(&pem, &key, &trust_domain(id), &root.root_cert, now).map_err(refused)?;
            (signer.key_id().to_owned(), state)
        };
        let roots = local_roots(primary, &state.root_pem, &key_id);
        Ok(Stored { config: CaConfig { cluster_id: Str::new(id), ..provider.config.clone() }, state, roots })
    }
}
