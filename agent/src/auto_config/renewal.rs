//! Keeps the certificate and the server addresses of an `auto_config` client current.

use super::{Client, client::request, issuer::join_addresses, saved::Saved};
use crate::{
    agent::Agent,
    enroll::{RETRY, ROOTS, signing_request, sleep_until, unix_s},
    outage::{Outage, has_lost_servers},
    tls_refusals::TlsRefusals,
};
use rand::RngExt as _;
use rpc::{Follower, Pool};
use std::sync::Arc;
use types::{
    RequestError, Str,
    query::{Consistency, Query, QueryOptions, QueryResult},
};

/// Seconds over which the clients spread their renewals after a root rotation.
const ROTATION_SPREAD_S: i64 = 30;
/// Shortest time between scheduled renewals, in seconds. It matters only if the clock is wrong.
const INTERVAL_MIN_S: i64 = 30;

impl Client {
    /// Starts renewing the certificate before it expires and after a root CA rotation. A certificate that lacks a configured SAN, or that
    /// the servers reject, is renewed immediately.
    pub(crate) fn start_renewals(self, agent: &Arc<Agent>, pool: &Pool) {
        let (tasks, agent, pool) = (&agent.base.tasks, agent.clone(), pool.clone());
        tasks.spawn_critical("auto_config", async move {
            agent.base.tasks.shutdown().race(self.run(&agent, &pool)).await;
        });
    }

    async fn run(mut self, agent: &Agent, pool: &Pool) {
        let (clock, mut rng) = (&*agent.base.world.clock, agent.base.world.seed.fork("auto_config renewal"));
        let options = QueryOptions { consistency: Consistency::Stale, ..QueryOptions::default() };
        let mut roots = Follower::new(Query::CaRoots, options, ROOTS, rng.random());
        let (mut active_root, mut backoff) = (Str::default(), RETRY);
        let (from, until) = self.saved.validity();
        let complete = self.saved.covers(&agent.base.config.load().auto_config);
        let mut due = if complete { authority::renew_at(from, until, rng.random()) } else { 0 };
        let (mut refusals, mut is_refused) = (TlsRefusals::new(pool.tls_failures()), false);
        let (members, config) = (&agent.gossip.members, agent.base.config.load_full());
        let mut outage = Outage::new(members.changes(), &mut rng);
        let mut save_retries = tokio::time::interval(disk::RETRY_INTERVAL);
        save_retries.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            let update = tokio::select! {
                () = refusals.next(), if !is_refused => {
                    (is_refused, due) = (true, 0);
                    continue;
                }
                () = outage.search_due(|| has_lost_servers(members, &config.node.datacenter)) => {
                    match self.find_servers(agent, pool).await {
                        Ok(()) => {
                            tracing::info!("auto_config: found servers through server_addresses");
                            let (from, until) = self.saved.validity();
                            (is_refused, due) = (false, authority::renew_at(from, until, rng.random()));
                            refusals.renewed();
                        }
                        Err(error) => tracing::warn!(%error, "auto_config: no live server, and server_addresses leads to none"),
                    }
                    outage.repeat_after(config.join.interval_lan);
                    continue;
                }
                () = sleep_until(clock, due) => None,
                update = roots.next(&*agent.service) => Some(update),
                _ = save_retries.tick(), if self.is_unsaved => {
                    self.save_or_retry().await;
                    continue;
                }
            };
            if let Some(update) = update {
                // Errors need no handling here: the watch backs off and retries.
                if let Ok(QueryResult::CaRoots(found)) = update.map(|update| update.result)
                    && let Some(root) = found.roots.iter().find(|root| root.active && root.id != active_root)
                {
                    active_root = root.id.clone();
                    let (chain, now) = (&self.saved.certificate.chain, unix_s(clock));
                    if connect_ca::verify_chain(chain, [root.root_cert.as_str()], now).is_err() {
                        due = due.min(now + rng.random_range(0..ROTATION_SPREAD_S));
                    }
                }
            } else if let Err(error) = self.renew(agent, pool, is_refused).await {
                tracing::warn!(%error, "auto_config: failed to renew the certificate, retrying");
                tokio::time::sleep(backoff.advance().mul_f64(rng.random_range(0.5..1.0))).await;
            } else {
                let (from, until) = self.saved.validity();
                tracing::info!(valid_before = until, "auto_config: renewed the certificate");
                due = authority::renew_at(from, until, rng.random()).max(unix_s(clock) + INTERVAL_MIN_S);
                backoff.reset();
                is_refused = false;
                refusals.renewed();
            }
        }
    }

    /// Renews the certificate, authenticating with the agent token. Uses the intro token instead if the agent token is denied, or if the
    /// certificate has expired or been rejected.
    async fn renew(&mut self, agent: &Agent, pool: &Pool, is_refused: bool) -> Result<(), String> {
        let (base, config) = (&agent.base, agent.base.config.load_full());
        let (key, csr) =
            signing_request(&config.node, &config.auto_config.dns_sans, &config.auto_config.ip_sans)?;
        let renewed = match agent.service.renew_certificate(&base.tokens.agent(), csr).await {
            Ok(enrolled) => {
                let mut received = self.saved.config.clone();
                // Refresh the saved server addresses for the next start, because the servers may have been replaced.
                let servers = join_addresses(&agent.gossip.members);
                if !servers.is_empty() {
                    received.gossip.servers = servers;
                }
                Saved::new(received, enrolled, key)
            }
            Err(error) => {
                let expired = self.saved.validity().1 <= unix_s(&*base.world.clock);
                if !expired && !is_refused && !matches!(error, RequestError::PermissionDenied(_)) {
                    return Err(error.to_string());
                }
                let fresh = self.introduce(agent, pool).await;
                fresh.map_err(|second| format!("{error}; with the intro token: {second}"))?
            }
        };
        self.install_renewed(agent, renewed).await
    }

    /// Discovers the current servers through `server_addresses` and joins them, in case all saved servers were replaced.
    async fn find_servers(&mut self, agent: &Agent, pool: &Pool) -> Result<(), String> {
        let fresh = self.introduce(agent, pool).await?;
        let servers: Vec<_> = fresh.config.gossip.servers.iter().map(Str::to_string).collect();
        self.install_renewed(agent, fresh).await?;
        agent.gossip.join_lan(&servers).await.map(drop).map_err(|e| e.to_string())
    }

    /// Presents the intro token, and installs the new agent token.
    async fn introduce(&self, agent: &Agent, pool: &Pool) -> Result<Saved, String> {
        let fresh = request(&agent.base.config.load_full(), pool, &agent.base.world).await?;
        self.loader.set(&fresh.config);
        agent.base.tokens.replace_agent(&self.saved.config.agent_token(), &fresh.config.agent_token());
        agent.use_tokens();
        Ok(fresh)
    }

    async fn install_renewed(&mut self, agent: &Agent, renewed: Saved) -> Result<(), String> {
        agent.base.tls.learn(renewed.learned()).map_err(|e| e.to_string())?;
        self.saved = renewed;
        self.is_new = true;
        self.save_or_retry().await;
        Ok(())
    }

    /// Saves the settings and ignores any error: [`Self::save`] logs it, and [`Self::run`] retries the save.
    async fn save_or_retry(&mut self) {
        let _retried = self.save().await;
    }
}
