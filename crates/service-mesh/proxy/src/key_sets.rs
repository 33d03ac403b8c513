//! The keys of JWT providers: inline, in files, or fetched from JWKS servers.

use crate::{shared::Shared, tls::Cached, upstream::fetch};
use proxy_core::{jwt::KeySet, retry};
use proxy_plan::{Keys, RemoteKeys, defaults};
use std::{
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

/// Retry delay after a failed JWKS fetch, and the minimum cache duration.
const REFETCH_PAUSE: Duration = Duration::from_secs(1);

/// Fetched keys and their expiry; `None` until the first fetch has ended.
type Fetched = Option<(Option<Arc<KeySet>>, Duration)>;

pub(crate) struct KeySource {
    pub(crate) plan: Keys,
    local: Cached<KeySet>,
    remote: watch::Sender<Fetched>,
}

impl KeySource {
    /// The provider's current key set; `None` if it cannot be read or has expired.
    pub(crate) fn get(&self, shared: &Shared) -> Option<Arc<KeySet>> {
        let Keys::Local(source) = &self.plan else {
            let (keys, expiry) = self.remote.borrow().clone()?;
            return keys.filter(|_| shared.common.now() < expiry);
        };
        let read = || {
            let keys = KeySet::read(shared.common.secrets.read(source)?.as_bytes());
            keys.ok_or_else(|| format!("the JWKS ({source:?}) has no usable key"))
        };
        self.local.get(&shared.common.secrets, read).ok()
    }

    pub(crate) fn is_pending(&self) -> bool {
        matches!(self.plan, Keys::Remote(_)) && self.remote.borrow().is_none()
    }

    /// Waits until the first fetch from the JWKS server has succeeded or failed.
    pub(crate) async fn fetched(&self) {
        let _ = self.remote.subscribe().wait_for(Option::is_some).await;
    }
}

/// A registry through which filter chains share JWT key sets, including across configuration updates.
#[derive(Default)]
pub(crate) struct KeyRegistry {
    known: Vec<Weak<KeySource>>,
    new: Vec<(Weak<KeySource>, RemoteKeys)>,
}

impl KeyRegistry {
    pub(crate) fn source(&mut self, plan: &Keys) -> Arc<KeySource> {
        if let Some(known) = self.known.iter().filter_map(Weak::upgrade).find(|known| known.plan == *plan) {
            return known;
        }
        let source = Arc::new(KeySource {
            plan: plan.clone(),
            local: Cached::default(),
            remote: watch::Sender::new(None),
        });
        self.known.retain(|known| known.strong_count() > 0);
        self.known.push(Arc::downgrade(&source));
        if let Keys::Remote(server) = plan {
            self.new.push((Arc::downgrade(&source), server.clone()));
        }
        source
    }

    /// Starts fetching new key sets. Call it after their clusters are active.
    pub(crate) fn start(&mut self, shared: &Arc<Shared>) {
        self.new.drain(..).for_each(|(source, server)| {
            shared.common.spawn("jwks", refresh_loop(shared.clone(), source, server));
        });
    }
}

/// Refreshes a key set before it expires, for as long as a chain uses it.
async fn refresh_loop(shared: Arc<Shared>, source: Weak<KeySource>, server: RemoteKeys) {
    let lifetime = server.cache_duration.unwrap_or(defaults::JWKS_CACHE).max(REFETCH_PAUSE);
    let mut is_failing = false;
    while let Some(source) = source.upgrade() {
        let fetched = fetch_with_retries(&shared, &server).await;
        if let Some(why) = fetched.as_ref().err().filter(|_| !is_failing) {
            tracing::warn!(cluster = %server.cluster, "cannot fetch a JWKS: {why}");
        }
        is_failing = fetched.is_err();
        source.remote.send_modify(|state| match fetched {
            // Extend the expiry by the fetch timeout, so that the keys stay valid during the next refresh.
            Ok(keys) => {
                *state = Some((
                    Some(Arc::new(keys)),
                    shared.common.now().saturating_add(lifetime).saturating_add(server.timeout),
                ));
            }
            Err(_) => drop(state.get_or_insert_default()),
        });
        drop(source);
        sleep(if is_failing { REFETCH_PAUSE } else { lifetime.mul_f64(0.8) }).await;
    }
}

async fn fetch_with_retries(shared: &Arc<Shared>, server: &RemoteKeys) -> Result<KeySet, String> {
    let (retries, back_off) = server.retry.unwrap_or_default();
    let mut tried = 0;
    loop {
        let body = timeout(server.timeout, fetch(shared, &server.cluster, &server.uri, None)).await;
        let body = body.unwrap_or_else(|_| Err("timeout".to_owned()));
        let keys = body.and_then(|body| KeySet::read(&body).ok_or_else(|| "it has no usable key".to_owned()));
        if keys.is_ok() || tried >= retries {
            return keys;
        }
        sleep(retry::pause(back_off, REFETCH_PAUSE, tried, &mut shared.common.rng())).await;
        tried += 1;
    }
}
