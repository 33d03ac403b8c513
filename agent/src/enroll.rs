//! `auto_encrypt`: a client agent gets its certificate from the servers, which trust the CA that signed it.

use crate::{base::Base, connections::Connections, tls_refusals::TlsRefusals};
use config::settings::NodeSettings;
use connect_ca::{Identity, SpiffeId, key_pem, leaf_csr};
use poll::Backoff;
use rand::RngExt as _;
use rpc::{Follower, Pace, Pool, Reader, ServerList, Service, message::Enrolled};
use runtime::{RngSeed, Tasks, WallClock};
use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};
use tls::{Learned, Tls};
use types::{
    RequestError, SecretToken, Str,
    query::{Consistency, Query, QueryOptions, QueryResponse, QueryResult},
};

/// Placeholder trust domain for the CSR. The servers replace it with the real domain, which the client does not know yet.
const ANY_TRUST_DOMAIN: &str = "unknown.consul";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
pub(crate) const RETRY: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(30));
/// Timing of the CA roots watch.
pub(crate) const ROOTS: Pace = Pace {
    wait: Duration::from_secs(300),
    pause: RETRY.min,
    pause_max: RETRY.max,
    gap: Duration::from_secs(1),
};
/// Longest sleep before the wall clock is checked again.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(600);

/// Requests and renews a client agent's certificate.
struct CertRequester {
    /// The agent's name, datacenter and partition.
    node: NodeSettings,
    /// Additional DNS SANs, from `auto_encrypt.dns_san`.
    dns_names: Vec<Str>,
    /// Additional IP SANs, from `auto_encrypt.ip_san`.
    addresses: Vec<IpAddr>,
    /// Servers discovered through gossip.
    servers: Arc<ServerList>,
    pool: Pool,
    /// The TLS configuration in which the certificate is installed.
    tls: Arc<Tls>,
    clock: Arc<dyn WallClock>,
    /// Source of the agent token, which can change between attempts.
    base: Arc<Base>,
}

/// Starts the `auto_encrypt` tasks that are enabled for this agent.
pub(crate) fn start(base: &Arc<Base>, connections: &Connections, service: &Arc<Service>) {
    let config = base.config.load();
    if config.auto_encrypt.tls {
        let applicant = CertRequester {
            node: config.node.clone(),
            dns_names: config.auto_encrypt.dns_san.clone(),
            addresses: config.auto_encrypt.ip_san.clone(),
            servers: connections.servers.clone(),
            pool: connections.pool.clone(),
            tls: base.tls.clone(),
            clock: base.world.clock.clone(),
            base: base.clone(),
        };
        applicant.start(base.world.seed, &base.tasks);
    }
    if config.auto_encrypt.allow_tls || config.auto_config.authorization_enabled {
        trust(Arc::new(service.as_server()), base.tls.clone(), &base.tasks);
    }
}

impl CertRequester {
    /// Spawns a task that requests a certificate once a server is known, and renews it before expiry or when servers reject it.
    fn start(self, seed: RngSeed, tasks: &Tasks) {
        let stop = tasks.shutdown().clone();
        tasks.spawn_critical("auto_encrypt", async move {
            stop.race(self.run(seed)).await;
        });
    }

    async fn run(self, seed: RngSeed) {
        let mut rng = seed.fork("auto_encrypt");
        let (mut backoff, mut last_error) = (RETRY, String::new());
        let mut refusals = TlsRefusals::new(self.pool.tls_failures());
        loop {
            let Some(server) = self.servers.pick() else {
                // Wait for gossip to discover a server.
                tokio::time::sleep(RETRY.min).await;
                continue;
            };
            match self.apply(server).await {
                Ok((after, before)) => {
                    tracing::info!(valid_before = before, "auto_encrypt: received a certificate");
                    backoff.reset();
                    last_error.clear();
                    refusals.renewed();
                    tokio::select! {
                        () = await_renewal(&*self.clock, after, authority::renew_at(after, before, rng.random())) => {}
                        () = refusals.next() => tracing::info!("auto_encrypt: TLS with a server failed, renewing the certificate"),
                    }
                }
                Err(why) => {
                    if last_error != why {
                        tracing::warn!(error = %why, "auto_encrypt: no certificate from the servers yet, trying again");
                        last_error = why;
                    }
                    tokio::time::sleep(backoff.advance()).await;
                }
            }
        }
    }

    /// Sends the signing request with the agent token, which needs `node:write` where the servers enforce ACLs.
    async fn request(&self, server: SocketAddr, csr: Str) -> Result<Enrolled, RequestError> {
        // With ACLs disabled, try without the token first, because format 1 servers cannot decode a request that has one.
        if !self.base.config.load().acl.enabled {
            match self.pool.enroll(server, &SecretToken::default(), csr.clone()).await {
                Err(RequestError::PermissionDenied(_)) => {}
                answer => return answer,
            }
        }
        self.pool.enroll(server, &self.base.tokens.agent(), csr).await
    }

    /// Requests and installs a certificate, and returns its validity period.
    async fn apply(&self, server: SocketAddr) -> Result<(i64, i64), String> {
        let (key, csr) = signing_request(&self.node, &self.dns_names, &self.addresses)?;
        let attempt = tokio::time::timeout(REQUEST_TIMEOUT, self.request(server, csr)).await;
        let enrolled = match attempt {
            Ok(Ok(enrolled)) => enrolled,
            Ok(Err(e)) => {
                self.servers.failed(server);
                return Err(e.to_string());
            }
            Err(_elapsed) => {
                self.servers.failed(server);
                return Err(format!("the request to {server} timed out"));
            }
        };
        let (after, before) = (enrolled.cert.valid_after, enrolled.cert.valid_before);
        let learned = Learned {
            server_authorities: enrolled.authorities,
            client_authorities: Vec::new(),
            own: Some((enrolled.cert.cert_pem, key)),
            verify_server_hostname: enrolled.verify_server_hostname,
        };
        self.tls.learn(learned).map_err(|e| e.to_string())?;
        Ok((after, before))
    }
}

/// Generates a private key, and a CSR for the agent's identity, its loopback names and the given SANs. Both are PEM.
pub(crate) fn signing_request(
    node: &NodeSettings,
    dns_names: &[Str],
    addresses: &[IpAddr],
) -> Result<(SecretToken, Str), String> {
    let key = connect_ca::generate_key().map_err(|e| e.to_string())?;
    let id = SpiffeId {
        trust_domain: ANY_TRUST_DOMAIN.to_owned(),
        who: identity(node.tenancy.partition(), &node.datacenter, &node.name),
    };
    let names: Vec<_> =
        ["localhost".to_owned()].into_iter().chain(dns_names.iter().map(Str::to_string)).collect();
    let loopback = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
    let addresses: Vec<IpAddr> = loopback.into_iter().chain(addresses.iter().copied()).collect();
    let csr = leaf_csr(&key, &id, &names, &addresses).map_err(|e| e.to_string())?;
    Ok((SecretToken::new(key_pem(&key).ok_or("cannot encode the key as PEM")?), csr.into()))
}

/// The SPIFFE identity of a client agent.
pub(crate) fn identity(partition: &str, datacenter: &str, node: &str) -> Identity {
    Identity::Agent { partition: partition.into(), datacenter: datacenter.into(), node: node.into() }
}

pub(crate) fn unix_s(clock: &dyn WallClock) -> i64 {
    i64::try_from(clock.unix_ms() / 1000).unwrap_or(i64::MAX)
}

/// Sleeps until a newly issued certificate is due for renewal.
async fn await_renewal(clock: &dyn WallClock, valid_after: i64, renew_at: i64) {
    let received = tokio::time::Instant::now();
    let left = || authority::renewal_wait(valid_after, renew_at, unix_s(clock), received.elapsed());
    while !left().is_zero() {
        tokio::time::sleep(left().min(CLOCK_CHECK_INTERVAL)).await;
    }
}

/// Sleeps until the wall clock, which may jump, reaches `at`.
pub(crate) async fn sleep_until(clock: &dyn WallClock, at: i64) {
    while let left @ 1.. = at.saturating_sub(unix_s(clock)) {
        tokio::time::sleep(Duration::from_secs(left.unsigned_abs()).min(CLOCK_CHECK_INTERVAL)).await;
    }
}

/// Watches the mesh CA's roots until shutdown, so that this server accepts client certificates signed by them.
fn trust(query: Arc<dyn Reader>, tls: Arc<Tls>, tasks: &Tasks) {
    let stop = tasks.shutdown().clone();
    tasks.spawn_critical("auto_encrypt", async move {
        let options = QueryOptions { consistency: Consistency::Stale, ..QueryOptions::default() };
        // Pass a fixed seed for retry jitter, because this watch reads the server's own state and cannot overload another server.
        let (mut roots, mut trusted) = (Follower::new(Query::CaRoots, options, ROOTS, 0), None);
        while let Some(update) = stop.race(roots.next(&*query)).await {
            let why = match update {
                Ok(QueryResponse { result: QueryResult::CaRoots(found), .. })
                    if trusted.as_ref() != Some(&found) =>
                {
                    let client_authorities = found.roots.iter().map(|r| r.root_cert.clone()).collect();
                    let Err(e) = tls.learn(Learned { client_authorities, ..Learned::default() }) else {
                        trusted = Some(found);
                        continue;
                    };
                    roots.failed();
                    e.to_string()
                }
                Ok(_) => continue,
                Err(e) => e.to_string(),
            };
            tracing::debug!(error = %why, "auto_encrypt: cannot watch the CA roots");
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use rpc::Script;
    use runtime::{Shutdown, TestClock};
    use types::ca::CaRoots;

    #[tokio::test(start_paused = true)]
    async fn roots_are_followed_through_failures_and_a_restored_state() {
        let roots = |index| Ok((index, QueryResult::CaRoots(CaRoots::default())));
        let script = Script::new([roots(9), Err(RequestError::ShuttingDown), roots(9), roots(4), roots(5)]);
        let (script, tasks) = (Arc::new(script), Tasks::new(Shutdown::new()));
        trust(script.clone(), Arc::new(Tls::off(Arc::new(TestClock::at(0)))), &tasks);
        assert_eq!(script.played().await, [0, 9, 0, 9, 4, 5]);
        tasks.shutdown().trigger();
        assert!(tasks.join(REQUEST_TIMEOUT).await);
    }
}
