//! Leader election on a Kubernetes Lease. Expiry is measured on the local monotonic clock, so clock skew between nodes does not matter.

use crate::component::Context;
use anyhow::Result;
use k8s_openapi::{
    api::coordination::v1::{Lease, LeaseSpec},
    apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta},
    jiff::Timestamp,
};
use kube::{Api, api::PostParams};
use runtime::{Shutdown, SystemClock, WallClock as _};
use std::time::Duration;
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until, timeout},
};

/// The time after which a Lease that has not been renewed expires.
const LEASE_SECONDS: u16 = 15;
/// How long the leader keeps working without a renewal. Shorter than the Lease duration, so that two leaders never overlap.
const RENEW_DEADLINE: Duration = Duration::from_secs(10);
/// The pause between the leader's renewals of the Lease, and between a standby's attempts to acquire it.
const INTERVAL: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(5);

/// Runs `work` whenever this replica holds the Lease `<full name>-<component>`, and drops it when the Lease is lost.
pub(crate) async fn while_leader<F: Future<Output = Result<()>>>(
    context: &Context,
    component: &str,
    work: impl Fn() -> F,
) -> Result<()> {
    let pod = std::env::var("POD_NAME").unwrap_or_default();
    let candidate = Candidate {
        api: Api::namespaced(context.kube.clone(), &context.install.namespace),
        name: format!("{}-{component}", context.install.full_name),
        identity: format!("{pod}_{}", uuid::Uuid::new_v4()),
        observed: None,
    };
    let (sender, mut deadline) = watch::channel(None);
    // Spawn a task, so that the Lease can be released after this future is dropped.
    context.tasks.spawn_critical("leader election", candidate.run(sender, context.tasks.shutdown().clone()));
    loop {
        deadline.wait_for(|until| until.is_some_and(|until| until > Instant::now())).await?;
        tracing::info!(component, "became the leader");
        tokio::select! {
            outcome = work() => return outcome,
            () = expired(&mut deadline) => tracing::warn!(component, "lost leadership"),
        }
    }
}

/// Waits until the leadership deadline passes or is cleared.
async fn expired(deadline: &mut watch::Receiver<Option<Instant>>) {
    loop {
        let Some(until) = *deadline.borrow_and_update() else { return };
        tokio::select! {
            biased;
            changed = deadline.changed() => if changed.is_err() { return },
            () = sleep_until(until) => return,
        }
    }
}

struct Candidate {
    api: Api<Lease>,
    name: String,
    identity: String,
    /// The Lease's resource version, and when it was first seen.
    observed: Option<(Option<String>, Instant)>,
}

impl Candidate {
    /// Campaigns for the Lease, and publishes on `deadline` the time until which this replica may act as the leader.
    async fn run(mut self, deadline: watch::Sender<Option<Instant>>, shutdown: Shutdown) {
        let campaign = async {
            loop {
                let started = Instant::now();
                match timeout(TIMEOUT, self.attempt()).await {
                    Ok(Ok(held)) => drop(deadline.send_replace(held.then_some(started + RENEW_DEADLINE))),
                    // Another replica updated the Lease first.
                    Ok(Err(kube::Error::Api(status))) if status.code == 409 => {}
                    Ok(Err(error)) => tracing::warn!(lease = self.name, %error, "cannot update the Lease"),
                    Err(_) => tracing::warn!(lease = self.name, "timeout while updating the Lease"),
                }
                sleep(INTERVAL).await;
            }
        };
        shutdown.race(campaign).await;
        if let Ok(Err(error)) = timeout(INTERVAL, self.release()).await {
            tracing::warn!(lease = self.name, %error, "cannot release the Lease");
        }
    }

    /// Acquires or renews the Lease if it is available. Writes carry the resource version, so only one candidate succeeds.
    async fn attempt(&mut self) -> kube::Result<bool> {
        let now = i64::try_from(SystemClock.unix_ms())
            .ok()
            .and_then(|ms| Timestamp::from_millisecond(ms).ok())
            .map(MicroTime);
        let Some(mut lease) = self.api.get_opt(&self.name).await? else {
            let metadata = ObjectMeta { name: Some(self.name.clone()), ..ObjectMeta::default() };
            let spec = claim(LeaseSpec::default(), &self.identity, Duration::ZERO, now);
            self.api.create(&PostParams::default(), &Lease { metadata, spec }).await?;
            return Ok(true);
        };
        let version = &lease.metadata.resource_version;
        let (_, since) = match &self.observed {
            Some(observed) if observed.0 == *version => observed,
            _ => self.observed.insert((version.clone(), Instant::now())),
        };
        lease.spec = claim(lease.spec.unwrap_or_default(), &self.identity, since.elapsed(), now);
        if lease.spec.is_some() {
            self.api.replace(&self.name, &PostParams::default(), &lease).await?;
        }
        Ok(lease.spec.is_some())
    }

    /// Releases the Lease, so that a standby can take over immediately.
    async fn release(&self) -> kube::Result<()> {
        if let Some(mut lease) = self.api.get_opt(&self.name).await?
            && let Some(spec) = &mut lease.spec
            && spec.holder_identity.take().as_ref() == Some(&self.identity)
        {
            self.api.replace(&self.name, &PostParams::default(), &lease).await?;
        }
        Ok(())
    }
}

/// Returns the Lease updated to be held by `identity`, or `None` if another holder's lease has not expired.
fn claim(
    mut spec: LeaseSpec,
    identity: &str,
    unchanged_for: Duration,
    now: Option<MicroTime>,
) -> Option<LeaseSpec> {
    let holder = spec.holder_identity.as_deref().unwrap_or_default();
    if holder != identity {
        if !holder.is_empty() && unchanged_for < Duration::from_secs(LEASE_SECONDS.into()) {
            return None;
        }
        spec.holder_identity = Some(identity.to_owned());
        spec.acquire_time.clone_from(&now);
        spec.lease_transitions = Some(spec.lease_transitions.map_or(0, |count| count.saturating_add(1)));
    }
    Some(LeaseSpec { renew_time: now, lease_duration_seconds: Some(LEASE_SECONDS.into()), ..spec })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_changes_hands_only_when_released_or_expired() {
        let take = |spec: &LeaseSpec, identity, seconds| {
            claim(spec.clone(), identity, Duration::from_secs(seconds), None)
        };
        let held = take(&LeaseSpec::default(), "a", 0).unwrap();
        assert_eq!(take(&held, "a", 1), Some(held.clone()));
        assert_eq!(take(&held, "b", 14), None);
        let taken = take(&held, "b", 15).unwrap();
        assert_eq!((taken.holder_identity.as_deref(), taken.lease_transitions), (Some("b"), Some(1)));
        assert!(take(&LeaseSpec { holder_identity: None, ..held }, "b", 0).is_some());
    }
}
