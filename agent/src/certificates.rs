//! Reloads the agent's certificates when their files change, and monitors their expiry.

use crate::{base::Base, server::Server};
use rpc::Consensus as _;
use std::{path::PathBuf, sync::Arc, time::Duration};
use tls::{OwnCertificate, Tls};
use tokio::time::MissedTickBehavior;

/// Interval between checks of the files and expiry times.
const PERIOD: Duration = Duration::from_secs(2);
const DAY_S: i64 = 86_400;
/// Seconds before expiry at which warnings start.
const WARN_BEFORE_S: i64 = 7 * DAY_S;
/// For a short-lived certificate, warnings start when 1/N of its lifetime remains.
const WARN_LIFETIME_DIVISOR: i64 = 5;
/// Seconds between repeated warnings.
const WARN_INTERVAL_S: i64 = DAY_S;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Expiry {
    Far,
    Near,
    Past,
}

pub(crate) fn end(cert: &OwnCertificate, now: i64) -> Expiry {
    let left = cert.not_after - now;
    let near = WARN_BEFORE_S.min((cert.not_after - cert.not_before) / WARN_LIFETIME_DIVISOR);
    match left {
        ..=0 => Expiry::Past,
        _ if left < near => Expiry::Near,
        _ => Expiry::Far,
    }
}

/// Remembers which certificate expiry warnings were logged and when, so that they are not repeated too often.
#[derive(Default)]
struct Warnings(Vec<(PathBuf, i64, Expiry, i64)>);

impl Warnings {
    /// Returns the expiry warning to log for `cert` at `now`, if any. The same warning is repeated at most once a day.
    fn due(&mut self, cert: &OwnCertificate, now: i64) -> Option<Expiry> {
        let state = end(cert, now);
        if state == Expiry::Far {
            return None;
        }
        let same = |w: &&(PathBuf, i64, Expiry, i64)| {
            w.0 == cert.file && w.1 == cert.not_after && w.2 == state && now - w.3 < WARN_INTERVAL_S
        };
        if self.0.iter().any(|w| same(&w)) {
            return None;
        }
        self.0.retain(|w| w.0 != cert.file);
        self.0.push((cert.file.clone(), cert.not_after, state, now));
        Some(state)
    }
}

/// Watches certificate files and expiry until shutdown. Runs even without files, because a reload may add some.
pub(crate) fn start(base: &Arc<Base>, server: Option<&Server>) {
    let (shutdown, server) = (base.tasks.shutdown().clone(), server.cloned());
    let (here, mut loaded) = (base.clone(), base.tls.fingerprint());
    base.tasks.spawn("certificates", async move {
        let mut ticks = tokio::time::interval(PERIOD);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let (mut seen, mut warnings) = (loaded.clone(), Warnings::default());
        let mut failure = None;
        while shutdown.race(ticks.tick()).await.is_some() {
            let now = here.tls.fingerprint();
            // Reload only after the files have been unchanged for one interval, because the certificate and key are not written atomically.
            if now != loaded && now == seen && reload_files(&here.tls, &mut failure) {
                loaded = now.clone();
            }
            *here.tls_failure.lock() = failure.clone().filter(|_| now != loaded);
            seen = now;
            report_expiry(&here, &mut warnings);
            if let Some(server) = &server {
                report_ca_expiry(&here, server);
            }
        }
    });
}

/// Reloads the TLS files, and returns whether that succeeded. The same error is not logged twice in a row.
fn reload_files(tls: &Tls, last_failure: &mut Option<String>) -> bool {
    let failure = tls.reload().err().map(|error| error.to_string());
    match &failure {
        None => {
            let own = tls.own();
            let names: Vec<_> = own.iter().map(|c| format!("{}: {}", c.part, c.names)).collect();
            tracing::info!(certificates = names.join("; "), "TLS files changed, reloaded them");
        }
        Some(error) if failure != *last_failure => {
            tracing::warn!(%error, "TLS files changed, but are not usable: keeping the old ones");
        }
        Some(_) => {}
    }
    *last_failure = failure;
    last_failure.is_none()
}

/// Sets `agent.tls.cert.expiry` to the seconds until the earliest certificate expires, and logs expiry warnings.
fn report_expiry(base: &Base, warnings: &mut Warnings) {
    let now = i64::try_from(base.world.clock.unix_ms() / 1000).unwrap_or(i64::MAX);
    let own = base.tls.own();
    let Some(first) = own.iter().map(|c| c.not_after).min() else { return };
    base.metrics.gauge("agent.tls.cert.expiry", &[]).set((first - now) as f64);
    for cert in &own {
        let (file, part, issuer) = (cert.file.display(), cert.part, cert.expiring_issuer.as_deref());
        match warnings.due(cert, now) {
            Some(Expiry::Near) => tracing::warn!(
                part,
                %file,
                issuer,
                hours = (cert.not_after - now) / 3600,
                "certificate will expire soon, replace it"
            ),
            Some(Expiry::Past) => tracing::warn!(
                part,
                %file,
                issuer,
                "certificate has expired: others refuse this agent until it is replaced"
            ),
            Some(Expiry::Far) | None => {}
        }
    }
}

/// On the leader, sets `mesh.active-root-ca.expiry` and `mesh.active-signing-ca.expiry` to the seconds until those CAs expire. Other
/// servers have no value, so that a former leader does not keep its last one.
fn report_ca_expiry(base: &Base, server: &Server) {
    const NAMES: [&str; 2] = ["mesh.active-root-ca.expiry", "mesh.active-signing-ca.expiry"];
    if !server.consensus.leadership().is_leader {
        NAMES.iter().for_each(|name| base.metrics.gauge(name, &[]).set(f64::NAN));
        return;
    }
    let store = server.hub.load();
    let (Some((_, roots)), Some(state)) = (store.ca(), store.ca_provider_state()) else { return };
    let now = i64::try_from(base.world.clock.unix_ms() / 1000).unwrap_or(i64::MAX);
    let signing = connect_ca::CertFacts::read_pem(&state.root_pem).ok().map(|facts| facts.not_after);
    let root = roots.iter().find(|r| r.active).map(|r| r.not_after);
    for (name, end) in NAMES.into_iter().zip([root, signing]) {
        if let Some(end) = end {
            base.metrics.gauge(name, &[]).set((end - now) as f64);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cert(days: i64) -> OwnCertificate {
        OwnCertificate {
            part: "https",
            file: "/c.pem".into(),
            names: String::new(),
            not_before: 0,
            not_after: days * DAY_S,
            expiring_issuer: None,
        }
    }

    #[test]
    fn warns_a_week_or_a_fifth_of_the_lifetime_before_expiry() {
        assert_eq!(end(&cert(365), 300 * DAY_S), Expiry::Far);
        assert_eq!(end(&cert(365), 359 * DAY_S), Expiry::Near);
        assert_eq!(end(&cert(365), 365 * DAY_S), Expiry::Past);
        assert_eq!(end(&cert(3), 2 * DAY_S), Expiry::Far);
        assert_eq!(end(&cert(3), 3 * DAY_S - 3600), Expiry::Near);
    }

    #[test]
    fn warns_once_a_day_per_state_and_again_for_a_new_file() {
        let mut warnings = Warnings::default();
        let at = 359 * DAY_S;
        assert_eq!(warnings.due(&cert(365), at), Some(Expiry::Near));
        assert_eq!(warnings.due(&cert(365), at + 60), None);
        assert_eq!(warnings.due(&cert(365), at + DAY_S), Some(Expiry::Near));
        assert_eq!(warnings.due(&cert(365), 366 * DAY_S), Some(Expiry::Past));
        assert_eq!(warnings.due(&cert(800), 366 * DAY_S), None);
        assert_eq!(warnings.due(&cert(369), 366 * DAY_S), Some(Expiry::Near));
        assert_eq!(warnings.0.len(), 1);
    }
}
