//! Saves a sidecar's configuration and certificate, so that it can restart while the servers are down.

mod file;

use crate::{ProxyIdentity, plans::Plans, source::agent::Agent};
use api_client::ClientError;
use file::{Content, File};
use http::Method;
use runtime::{SystemClock, WallClock as _};
use serde_json::Value as Json;
use std::{collections::BTreeSet, convert::Infallible, io, path::Path, time::Duration};
use tokio::time::{Instant, sleep, timeout};

/// How long the agent may take to name a leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(3);
/// How often a proxy on a saved configuration checks whether it may go on.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long it goes on if the servers are back but send it no configuration, as after its token was deleted.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);
/// The least time between two saves.
const PAUSE: Duration = Duration::from_millis(250);
/// The time after which a change of endpoints alone is saved.
const ENDPOINTS_INTERVAL: Duration = Duration::from_secs(30);
/// The time after which a failed save is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Saved(File);

fn now() -> i64 {
    i64::try_from(SystemClock.unix_ms() / 1000).unwrap_or(i64::MAX)
}

impl Saved {
    /// Prepares the file of a registered proxy below `directory`. Warns and returns `None` if that is not private.
    pub(crate) fn open(
        directory: &Path,
        agent: &Agent,
        identity: &ProxyIdentity,
        registration: Option<&Json>,
    ) -> Option<Self> {
        if matches!(identity, ProxyIdentity::Unregistered(_)) {
            return None;
        }
        let client = agent.client();
        let proxy = format!("{:?}", (client.shown(), client.tenancy(), identity, registration));
        let warn = |error: &io::Error| {
            tracing::warn!(directory = %directory.display(), %error, "the configuration is not saved, so a restart needs the servers");
        };
        File::open(directory, &proxy, now()).inspect_err(warn).ok().map(Self)
    }

    /// Applies the saved configuration if the servers are down. Returns when its certificate expires, if it did.
    pub(crate) async fn restore(&self, plans: &Plans, agent: &Agent) -> Option<i64> {
        let read = self
            .0
            .read(now())
            .inspect_err(|error| tracing::warn!(%error, "cannot read the saved configuration"));
        let content = read.ok()??;
        if has_leader(agent).await {
            return None;
        }
        let [saved, expires] =
            [content.saved, content.expires].map(|time| api::time::rfc3339(time.saturating_mul(1000)));
        tracing::warn!(
            saved,
            expires,
            "the servers are down; serving with the saved configuration, which may be stale"
        );
        if let Err(error) = plans.replace(&content.resources, BTreeSet::new()).await {
            tracing::error!("{error}");
        }
        plans.state().is_stale = true;
        Some(content.expires)
    }

    /// Saves each configuration from the agent. `restored` is the result of [`Self::restore`].
    pub(crate) async fn keep(&self, plans: &Plans, agent: &Agent, restored: Option<i64>) -> Infallible {
        if let Some(expires) = restored {
            self.outlast(plans, agent, expires).await;
        }
        let mut last_failure = None;
        loop {
            let saved = self.save(plans).await;
            if let Err(error) = &saved
                && last_failure.replace(error.kind()) != Some(error.kind())
            {
                tracing::warn!(%error, "cannot save the configuration, so a restart needs the servers");
            }
            sleep(PAUSE).await;
            let interval = if saved.is_ok() { ENDPOINTS_INTERVAL } else { RETRY_INTERVAL };
            let _due_anyway = timeout(interval, plans.changed.notified()).await;
        }
    }

    /// Waits until the agent has replaced the saved configuration, and withdraws that if it must no longer be used.
    async fn outlast(&self, plans: &Plans, agent: &Agent, expires: i64) {
        let mut down = Instant::now();
        loop {
            let _unchanged = timeout(CHECK_INTERVAL, plans.changed.notified()).await;
            if plans.state().is_stale && !has_leader(agent).await {
                down = Instant::now();
            }
            let why = match () {
                () if !plans.state().is_stale => {
                    return tracing::info!("the agent has replaced the saved configuration");
                }
                () if now() >= expires => "its certificate has expired",
                () if down.elapsed() >= RECOVERY_TIMEOUT => {
                    "the servers are back, and send no configuration for this proxy"
                }
                () => continue,
            };
            tracing::error!("no longer serving with the saved configuration: {why}");
            return plans.withdraw().await;
        }
    }

    /// Saves the current configuration if it has changed. One without a certificate removes the file, and so does a failure, which leaves it unsaved.
    async fn save(&self, plans: &Plans) -> io::Result<()> {
        let Some(resources) = plans.take_unsaved() else { return Ok(()) };
        let (file, content) = (self.0.clone(), Content::new(resources, now()));
        let written = tokio::task::spawn_blocking(move || file.write(content)).await?;
        written.inspect_err(|_| plans.mark_unsaved())
    }
}

/// Whether the agent knows a leader. A refusal says that it is there to ask.
async fn has_leader(agent: &Agent) -> bool {
    let asked =
        agent.client().call(Method::GET, "/v1/status/leader", &[], String::new(), LEADER_TIMEOUT).await;
    match asked.and_then(|answer| answer.ok()) {
        Ok(body) => body.trim_ascii() != b"\"\"",
        Err(ClientError::Status { status, .. }) => status < 500,
        Err(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Startup, hot_restart::Inherited};
    use proxy::{Context, Proxy};
    use runtime::{RngSeed, Shutdown, Tasks};
    use std::{fs, sync::Arc};

    #[tokio::test]
    async fn a_failed_save_is_repeated_without_a_change() {
        let proxy = Proxy::new(Context {
            tasks: Tasks::new(Shutdown::new()),
            workers: tokio::runtime::Handle::current(),
            clock: Arc::new(SystemClock),
            seed: RngSeed::from_os(),
            network: Arc::new(Inherited::default()),
            hostname: "host".into(),
            environment: Arc::new(|_: &str| None),
            limits: Default::default(),
            observer: None,
        });
        let (plans, state) =
            (Plans::new(proxy, Startup::Retry, Vec::new()).await, tempfile::tempdir().unwrap());
        let saved = Saved(File::open(state.path(), "web", 0).unwrap());
        saved.0.write(Some(Content { expires: 100, saved: 0, resources: Vec::new() })).unwrap();
        let path = fs::read_dir(state.path().join("proxies")).unwrap().next().unwrap().unwrap().path();
        let aside = state.path().join("aside");
        fs::rename(&path, &aside).unwrap();
        fs::create_dir(&path).unwrap();

        let cluster = serde_json::from_str(r#"{ "Cluster": { "name": "c" } }"#).unwrap();
        plans.replace(&[cluster], BTreeSet::new()).await.unwrap();
        saved.save(&plans).await.unwrap_err();
        fs::remove_dir(&path).unwrap();
        fs::rename(&aside, &path).unwrap();
        saved.save(&plans).await.unwrap();
        assert!(!path.exists(), "a configuration without a certificate removes the outdated file");
        assert!(plans.take_unsaved().is_none());
    }
}
