//! The agent's own certificates while it runs: taken over when their files change, and watched for their end.

use crate::{base::Base, server::Server};
use rpc::Consensus as _;
use std::{path::PathBuf, sync::Arc, time::Duration};
use tls::{OwnCertificate, Tls};
use tokio::time::MissedTickBehavior;

/// How often files and times are looked at.
const PERIOD: Duration = Duration::from_secs(2);
const DAY_S: i64 = 86_400;
/// Time before the end of a certificate that is called near, seconds.
const NEAR_S: i64 = 7 * DAY_S;
/// For a certificate that lives shorter: this part of its life.
const NEAR_PART: i64 = 5;
/// A warning is repeated after this time, seconds.
const AGAIN_S: i64 = DAY_S;

/// How near the end of a certificate is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum End {
    Far,
    Near,
    Past,
}

fn end(cert: &OwnCertificate, now: i64) -> End {
    let left = cert.not_after - now;
    let near = NEAR_S.min((cert.not_after - cert.not_before) / NEAR_PART);
    match left {
        ..=0 => End::Past,
        _ if left < near => End::Near,
        _ => End::Far,
    }
}

/// Which warnings are due.
#[derive(Default)]
struct Warnings(Vec<(PathBuf, i64, End, i64)>);

impl Warnings {
    /// Whether to warn of `cert` at `now`; each state of each certificate is told once a day.
    fn due(&mut self, cert: &OwnCertificate, now: i64) -> Option<End> {
        let state = end(cert, now);
        if state == End::Far {
            return None;
        }
        let same = |w: &&(PathBuf, i64, End, i64)| {
            w.0 == cert.file && w.1 == cert.not_after && w.2 == state && now - w.3 < AGAIN_S
        };
        if self.0.iter().any(|w| same(&w)) {
            return None;
        }
        self.0.retain(|w| w.0 != cert.file);
        self.0.push((cert.file.clone(), cert.not_after, state, now));
        Some(state)
    }
}

/// Follows files and times until the agent ends. Without files there is nothing to follow, but a reload may bring some.
pub(crate) fn start(base: &Arc<Base>, server: Option<&Server>) {
    let (shutdown, server) = (base.tasks.shutdown().clone(), server.cloned());
    let (here, mut taken) = (base.clone(), base.tls.fingerprint());
    base.tasks.spawn("certificates", async move {
        let mut ticks = tokio::time::interval(PERIOD);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let (mut seen, mut warnings) = (taken.clone(), Warnings::default());
        let mut failure = None;
        loop {
            tokio::select! {
                () = shutdown.wait() => return,
                _ = ticks.tick() => {}
            }
            let now = here.tls.fingerprint();
            // Taken once nothing moves: certificate and key are two files, and writing takes time.
            if now != taken && now == seen && take_over(&here.tls, &mut failure) {
                taken = now.clone();
            }
            seen = now;
            watch_ends(&here, &mut warnings);
            if let Some(server) = &server {
                watch_authority(&here, server);
            }
        }
    });
}

/// Loads the files. A failure may pass, as a lack of descriptors does, so it is logged only if it differs from the last.
fn take_over(tls: &Tls, last_failure: &mut Option<String>) -> bool {
    let failure = tls.reload().err().map(|error| error.to_string());
    match &failure {
        None => {
            let own = tls.own();
            let names: Vec<_> = own.iter().map(|c| format!("{}: {}", c.part, c.names)).collect();
            tracing::info!(certificates = names.join("; "), "TLS files changed, taken over");
        }
        Some(error) if failure != *last_failure => {
            tracing::warn!(%error, "TLS files changed, but are not usable: the old ones stay in force");
        }
        Some(_) => {}
    }
    *last_failure = failure;
    last_failure.is_none()
}

/// Seconds to the end of the first of the agent's certificates to end (`agent.tls.cert.expiry`), and warnings.
fn watch_ends(base: &Base, warnings: &mut Warnings) {
    let now = i64::try_from(base.world.clock.unix_ms() / 1000).unwrap_or(i64::MAX);
    let own = base.tls.own();
    let Some(first) = own.iter().map(|c| c.not_after).min() else { return };
    base.metrics.gauge("agent.tls.cert.expiry", &[]).set((first - now) as f64);
    for cert in &own {
        let (file, part) = (cert.file.display(), cert.part);
        match warnings.due(cert, now) {
            Some(End::Near) => tracing::warn!(
                part,
                %file,
                hours = (cert.not_after - now) / 3600,
                "certificate will expire soon, replace it"
            ),
            Some(End::Past) => tracing::warn!(
                part,
                %file,
                "certificate has expired: others refuse this agent until it is replaced"
            ),
            Some(End::Far) | None => {}
        }
    }
}

/// On the leader: seconds to the end of the mesh's root, and of the authority that signs (`mesh.active-root-ca.expiry`,
/// `mesh.active-signing-ca.expiry`).
fn watch_authority(base: &Base, server: &Server) {
    if !server.consensus.leadership().is_leader {
        return;
    }
    let store = server.hub.load();
    let (Some((_, roots)), Some(state)) = (store.ca(), store.ca_provider_state()) else { return };
    let now = i64::try_from(base.world.clock.unix_ms() / 1000).unwrap_or(i64::MAX);
    let signing = connect_ca::CertFacts::read_pem(&state.root_pem).ok().map(|facts| facts.not_after);
    let root = roots.iter().find(|r| r.active).map(|r| r.not_after);
    for (name, end) in [("mesh.active-root-ca.expiry", root), ("mesh.active-signing-ca.expiry", signing)] {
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
        }
    }

    #[test]
    fn near_is_a_week_or_a_fifth_of_a_short_life() {
        assert_eq!(end(&cert(365), 300 * DAY_S), End::Far);
        assert_eq!(end(&cert(365), 359 * DAY_S), End::Near);
        assert_eq!(end(&cert(365), 365 * DAY_S), End::Past);
        assert_eq!(end(&cert(3), 2 * DAY_S), End::Far);
        assert_eq!(end(&cert(3), 3 * DAY_S - 3600), End::Near);
    }

    #[test]
    fn each_state_is_told_once_a_day_and_again_for_a_new_file() {
        let mut warnings = Warnings::default();
        let at = 359 * DAY_S;
        assert_eq!(warnings.due(&cert(365), at), Some(End::Near));
        assert_eq!(warnings.due(&cert(365), at + 60), None);
        assert_eq!(warnings.due(&cert(365), at + DAY_S), Some(End::Near));
        assert_eq!(warnings.due(&cert(365), 366 * DAY_S), Some(End::Past));
        assert_eq!(warnings.due(&cert(800), 366 * DAY_S), None);
        assert_eq!(warnings.due(&cert(369), 366 * DAY_S), Some(End::Near));
        assert_eq!(warnings.0.len(), 1);
    }
}
