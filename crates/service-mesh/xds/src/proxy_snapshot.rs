//! The configuration of one proxy, rebuilt whenever one of its inputs changes.

use crate::{
    revocation,
    server::Shared,
    status::Refused,
    watches::{Subscriber, Subscription},
};
use mesh::{Input, InputSource, InputValue, Proxy, Resources, configure};
use std::{
    collections::HashMap,
    sync::{Arc, atomic::Ordering::SeqCst},
    time::Duration,
};
use tokio::{sync::watch, time::Instant};
use types::{RequestError, SecretToken, Str};

/// How long to wait for missing inputs before sending a partial configuration. Without the wait, a proxy that reconnects after an
/// agent restart would briefly lose resources and their connections.
const INPUT_TIMEOUT: Duration = Duration::from_secs(5);
/// Minimum time between rebuilds, which batches changes.
const BATCH_DELAY: Duration = Duration::from_millis(50);
/// How long a change of config entries waits until the proxy's other inputs are known to be as new.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(2);

/// A proxy's subscriptions to its inputs. Each carries its start time for as long as it is waiting for its first result.
///
/// Start times are cleared only just before the configuration is built. A result that arrives during a build therefore counts as missing
/// for that build, and triggers the next one.
#[derive(Default)]
struct Subscriptions(HashMap<Arc<Input>, (Subscription, Option<Instant>)>);

impl InputSource for Subscriptions {
    fn get(&self, input: &Input) -> Option<InputValue> {
        self.answer(input).or_else(|| self.answer(self.previous_leaf(input)?))
    }
}

impl Subscriptions {
    fn answer(&self, input: &Input) -> Option<InputValue> {
        self.0.get(input)?.0.answer()
    }

    /// While the leaf certificate `input` is still being issued, returns an earlier leaf of the same service to use meanwhile. There is one
    /// if the certificate's host names have changed.
    fn previous_leaf(&self, input: &Input) -> Option<&Input> {
        let Input::Leaf { tenancy, service, .. } = input else { return None };
        let same_identity = |other: &&Input| matches!(other, Input::Leaf { tenancy: t, service: s, .. } if t == tenancy && s == service);
        if self.answer(input).is_some() {
            return None;
        }
        self.0.keys().map(|other| &**other).filter(same_identity).find(|other| self.answer(other).is_some())
    }

    fn mark_settled(&mut self) {
        for (subscription, since) in self.0.values_mut() {
            since.take_if(|_| subscription.is_settled());
        }
    }

    /// Has the inputs with config entries read again, and waits for that until `end`.
    async fn refresh(&self, end: Instant) {
        let reads: Vec<_> = self.0.values().filter_map(|(subscription, _)| subscription.refresh()).collect();
        for read in reads {
            let _ = tokio::time::timeout_at(end, read).await;
        }
    }

    /// The start time of each watch that has not delivered a value yet.
    fn missing(&self) -> impl Iterator<Item = Instant> {
        self.0.values().filter_map(|(_, since)| *since)
    }

    /// Returns the next deadline among the watches that are still waiting for their first value.
    fn awaited(&self) -> Option<Instant> {
        let now = Instant::now();
        self.missing().map(|since| since + INPUT_TIMEOUT).filter(|end| *end > now).min()
    }
}

pub(crate) struct ProxySnapshot {
    shared: Arc<Shared>,
    token: SecretToken,
    pub(crate) proxy: Proxy,
    subscriber: Arc<Subscriber>,
    strict: watch::Receiver<bool>,
    inputs: Subscriptions,
    /// The service that the proxy represents; `None` until the proxy is registered.
    pub(crate) service: Option<Str>,
    pub(crate) config_error: Option<String>,
    /// The proxy's xDS resources. `None`, so that nothing is sent, until the first complete configuration is built.
    pub(crate) resources: Option<Resources>,
    /// When to stop waiting for the watches that have not delivered a value yet.
    awaited: Option<Instant>,
    /// Until when configurations are held back, because config entries keep changing while they are read.
    held_until: Option<Instant>,
    /// Whether the last rebuild was incomplete, so that `resources` may be out of date.
    pub(crate) is_stale: bool,
}

impl ProxySnapshot {
    pub(crate) fn new(shared: Arc<Shared>, token: SecretToken, proxy: Proxy) -> Self {
        Self {
            strict: shared.agent.strict(),
            subscriber: Subscriber::new(proxy.id.clone()),
            shared,
            token,
            proxy,
            inputs: Subscriptions::default(),
            service: None,
            config_error: None,
            resources: None,
            awaited: None,
            held_until: None,
            is_stale: false,
        }
    }

    /// Waits until an input may have changed. Cancelling this loses no change, provided that the caller then runs [`Self::update`].
    pub(crate) async fn changed(&self) {
        let timeout = async {
            match self.awaited {
                Some(end) => tokio::time::sleep_until(end).await,
                None => std::future::pending().await,
            }
        };
        let mut strict = self.strict.clone();
        tokio::select! {
            () = self.subscriber.changed.notified() => {}
            () = timeout => {}
            Ok(()) = strict.changed() => {}
        }
    }

    /// Rebuilds the configuration after a short batching delay. Call it after [`Self::changed`].
    pub(crate) async fn follow(&mut self) -> Result<bool, RequestError> {
        tokio::time::sleep(BATCH_DELAY).await;
        // A stream of revocations must not extend the time for which a configuration is held back.
        if self.subscriber.has_revocation.swap(false, SeqCst) && self.held_until.is_none() {
            tokio::time::sleep(revocation::DELAY).await;
        }
        if self.subscriber.has_new_entries.swap(false, SeqCst) {
            let end = *self.held_until.get_or_insert_with(|| Instant::now() + REFRESH_TIMEOUT);
            Box::pin(self.inputs.refresh(end)).await;
        }
        self.update().await
    }

    /// Rebuilds the configuration and subscribes to its inputs. Returns whether it changed.
    ///
    /// # Errors
    /// The token lacks `service:write` on the proxy's service, or the request is shed.
    pub(crate) async fn update(&mut self) -> Result<bool, RequestError> {
        overload::current::turn_if_costly(0).await?;
        let proxy = &self.proxy;
        let mut agent_context = self.shared.config.agent_context.clone();
        agent_context.default_allow &= !*self.strict.borrow_and_update();
        let built = loop {
            self.inputs.mark_settled();
            let configured = configure(&agent_context, proxy, &self.inputs);
            let previous: Vec<Input> = configured
                .dependencies
                .iter()
                .filter_map(|input| self.inputs.previous_leaf(input))
                .cloned()
                .collect();
            self.inputs
                .0
                .retain(|input, _| configured.dependencies.contains(&**input) || previous.contains(&**input));
            let mut more = false;
            for input in &configured.dependencies {
                if !self.inputs.0.contains_key(input) {
                    let subscription = self.shared.watches.follow(&self.token, input, &self.subscriber);
                    // The watch may already have a result if another proxy shares it.
                    more |= subscription.is_settled();
                    self.inputs.0.insert(subscription.input(), (subscription, Some(Instant::now())));
                }
            }
            if let Some(why) =
                configured.config_error.as_ref().filter(|why| self.config_error.as_ref() != Some(*why))
            {
                tracing::warn!(proxy = %proxy.id, "a proxy gets no configuration: {why}");
            }
            (self.service, self.config_error) = (configured.service, configured.config_error);
            if !more {
                break configured.resources;
            }
        };
        // The change that set the flag also wakes this proxy again.
        let may_be_partial = self.subscriber.has_new_entries.load(SeqCst)
            && self.held_until.is_none_or(|end| Instant::now() < end);
        self.authorize().await?;
        self.awaited = self.inputs.awaited();
        self.is_stale = self.awaited.is_some() || built.is_none() || may_be_partial;
        if may_be_partial {
            self.held_until.get_or_insert_with(|| Instant::now() + REFRESH_TIMEOUT);
            return Ok(false);
        }
        self.held_until = None;
        if self.awaited.is_some() {
            return Ok(false);
        }
        let Some(mut built) = built else { return Ok(false) };
        if let Some(earlier) = &self.resources {
            built.keep(earlier);
        }
        built.compact(&mut self.shared.pool.lock());
        if self.resources.as_ref() == Some(&built) {
            return Ok(false);
        }
        let logged = self.resources.as_ref().map_or(&[][..], |earlier| &earlier.refused);
        for (kind, name, why) in built.refused.iter().filter(|refused| !logged.contains(refused)) {
            tracing::warn!(proxy = %self.proxy.id, ?kind, %name, "a part of a proxy's configuration is left out: {why}");
        }
        let missing = self.inputs.missing().count();
        if missing > 0 {
            tracing::warn!(proxy = %self.proxy.id, missing, "configuring a proxy although some queries have not been answered");
        }
        self.resources = Some(built);
        Ok(true)
    }

    /// Keeps the watches running for a short time, so that a polling proxy's next request can reuse them.
    pub(crate) fn linger(self) {
        self.shared
            .watches
            .linger(self.inputs.0.into_values().map(|(subscription, _)| subscription).collect());
    }

    /// Checks that the token still has `service:write` on the proxy's service.
    pub(crate) async fn authorize(&self) -> Result<(), RequestError> {
        let Some(service) = &self.service else { return Ok(()) };
        match self.shared.agent.authorize_service(&self.token, &self.proxy.tenancy, service).await {
            Err(error @ RequestError::PermissionDenied(_)) => Err(error),
            // Tolerate other errors, so that proxies stay connected while the servers are unreachable.
            Err(error) => {
                tracing::debug!(%error, "the token of a proxy cannot be looked at now");
                Ok(())
            }
            Ok(()) => Ok(()),
        }
    }

    /// Whether all watches have delivered a result and none of them contains the proxy's registration.
    pub(crate) fn lacks_registration(&self) -> bool {
        self.proxy.given.is_none() && self.service.is_none() && self.inputs.missing().next().is_none()
    }

    /// Checks directly whether the proxy is registered and readable by the token, because a shared watch may lag behind a write.
    ///
    /// # Errors
    /// The token is invalid, or the servers did not answer.
    pub(crate) async fn is_registered(&self) -> Result<bool, RequestError> {
        self.shared.agent.is_registered(&self.token, &self.proxy).await
    }

    /// Whether the token was deleted or has expired. The agent may go on accepting it from its cache, while the inputs stand still.
    pub(crate) fn has_lost_token(&self) -> bool {
        self.inputs.0.values().any(|(subscription, _)| subscription.has_lost_token())
    }

    /// Why the proxy gets no updates. An input that is merely slow is no obstacle: on a new stream it would take as long again.
    pub(crate) fn obstacle(&self) -> Option<String> {
        if self.has_lost_token() {
            return Some("the proxy's token was deleted or has expired".to_owned());
        }
        if !self.is_stale {
            return None;
        }
        if self.lacks_registration() {
            return Some("the proxy is not registered, or its token cannot read it".to_owned());
        }
        let certificate = self.certificate_problems().into_iter().next();
        let certificate = certificate.map(|one| format!("certificate of {}: {}", one.name, one.why));
        self.config_error.clone().or(certificate).or_else(|| {
            let has_all_answers = self.inputs.missing().next().is_none();
            has_all_answers
                .then(|| "an input of the configuration is missing; see the server's log".to_owned())
        })
    }

    /// Leaf certificates that cannot be issued or were not renewed in time.
    pub(crate) fn certificate_problems(&self) -> Vec<Refused> {
        let now = i64::try_from(self.shared.clock.unix_ms() / 1000).unwrap_or(i64::MAX);
        let problems = self.inputs.0.iter().filter_map(|(input, (subscription, _))| {
            let Input::Leaf { service, .. } = &**input else { return None };
            let why = match (subscription.leaf_error(), self.inputs.get(input)) {
                (Some(error), Some(_)) => {
                    format!("not issued, the previous certificate stays in use: {error}")
                }
                (Some(error), None) => format!("not issued: {error}"),
                // Renewal starts before 90% of the lifetime, so a certificate past 95% is overdue.
                (None, Some(InputValue::Leaf(leaf)))
                    if leaf.cert.valid_before - now
                        < (leaf.cert.valid_before - leaf.cert.valid_after) / 20 =>
                {
                    "renewal is overdue, see the agent's log".to_owned()
                }
                (None, _) => return None,
            };
            Some(Refused { kind: Str::new_static("certificate"), name: service.clone(), why: why.into() })
        });
        let mut problems: Vec<Refused> = problems.collect();
        problems.sort_by(|a, b| a.name.cmp(&b.name));
        problems
    }

    /// Returns the earliest expiry of the proxy's certificates in Unix seconds, or 0 if it has none.
    pub(crate) fn certificate_end(&self) -> i64 {
        let certificates =
            self.inputs.0.values().filter_map(|(subscription, _)| match subscription.answer()? {
                InputValue::Leaf(leaf) => Some(leaf.cert.valid_before),
                InputValue::Read(_) | InputValue::Checks(_) => None,
            });
        certificates.min().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests;
