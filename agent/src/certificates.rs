//! Reloads the agent's certificates when their files change, and monitors their expiry.

mod leaf_metrics;

use crate::{base::Base, server::Server};
use authority::Leaves;
use config::settings::CertificateTelemetry;
use leaf_metrics::LeafGauges;
use rpc::Consensus as _;
use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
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

/// What is logged about a certificate's expiry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Notice {
    Info,
    Warning,
    Critical,
    Expired,
}

/// The notice of the most severe threshold that is set and reached, with `left` seconds to go.
fn by_threshold(settings: CertificateTelemetry, left: i64) -> Option<Notice> {
    let thresholds = [
        (settings.critical_days, Notice::Critical),
        (settings.warning_days, Notice::Warning),
        (settings.info_days, Notice::Info),
    ];
    thresholds
        .into_iter()
        .find(|(days, _)| *days > 0 && left < i64::from(*days) * DAY_S)
        .map(|(_, notice)| notice)
}

/// The notice about one of the agent's certificates. Thresholds skip one that it renews, which lives only for days.
fn notice(
    settings: CertificateTelemetry,
    cert: &OwnCertificate,
    is_renewed: bool,
    now: i64,
) -> Option<Notice> {
    if is_renewed && settings.exclude_auto_renewable {
        return None;
    }
    let settings = if is_renewed { CertificateTelemetry::default() } else { settings };
    match (end(cert, now), by_threshold(settings, cert.not_after - now)) {
        (Expiry::Past, _) => Some(Notice::Expired),
        (Expiry::Near, None | Some(Notice::Info)) if settings.warning_days == 0 => Some(Notice::Warning),
        (_, notice) => notice,
    }
}

/// Remembers which certificate expiry notices were logged and when, so that they are not repeated too often.
#[derive(Default)]
struct Warnings(Vec<(PathBuf, i64, Notice, i64)>);

impl Warnings {
    /// Returns `notice` if it is to be logged at `now`. The same notice about a certificate is repeated at most once a day.
    fn due(&mut self, file: &Path, not_after: i64, notice: Option<Notice>, now: i64) -> Option<Notice> {
        let notice = notice?;
        if self
            .0
            .iter()
            .any(|w| w.0 == file && w.1 == not_after && w.2 == notice && now - w.3 < WARN_INTERVAL_S)
        {
            return None;
        }
        self.0.retain(|w| w.0 != file);
        self.0.push((file.to_owned(), not_after, notice, now));
        Some(notice)
    }
}

/// Logs at the level of a notice.
macro_rules! log {
    ($notice:expr, $($event:tt)+) => {
        match $notice {
            Notice::Info => tracing::info!($($event)+),
            Notice::Warning | Notice::Expired => tracing::warn!($($event)+),
            Notice::Critical => tracing::error!($($event)+),
        }
    };
}

/// Watches certificate files and expiry until shutdown. Runs even without files, because a reload may add some.
pub(crate) fn start(base: &Arc<Base>, server: Option<&Server>, leaves: Arc<Leaves>) {
    let (shutdown, server) = (base.tasks.shutdown().clone(), server.cloned());
    let (here, mut loaded) = (base.clone(), base.tls.fingerprint());
    let config = base.config.load();
    let (settings, datacenter) = (config.telemetry.certificate, config.node.datacenter.clone());
    base.tasks.spawn("certificates", async move {
        let mut ticks = tokio::time::interval(PERIOD);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let (mut seen, mut warnings) = (loaded.clone(), Warnings::default());
        let (mut root_warnings, mut leaf_gauges) = (Warnings::default(), LeafGauges::default());
        let mut failure = None;
        while shutdown.race(ticks.tick()).await.is_some() {
            let now = here.tls.fingerprint();
            // Reload only after the files have been unchanged for one interval, because the certificate and key are not written atomically.
            if now != loaded && now == seen && reload_files(&here.tls, &mut failure) {
                loaded = now.clone();
            }
            *here.tls_failure.lock() = failure.clone().filter(|_| now != loaded);
            seen = now;
            leaf_metrics::count(&here.metrics, leaves.take_renewals());
            if settings.disabled {
                continue;
            }
            let now = i64::try_from(here.world.clock.unix_ms() / 1000).unwrap_or(i64::MAX);
            report_expiry(&here, settings, &mut warnings, now);
            leaf_gauges.update(&here.metrics, datacenter.as_str(), &leaves.states(), now);
            if let Some(end) = server.as_ref().and_then(|server| report_ca_expiry(&here, server, now))
                && let Some(notice) =
                    root_warnings.due(Path::new(""), end, by_threshold(settings, end - now), now)
            {
                log!(notice, hours = (end - now) / 3600, "the mesh's root CA will expire soon, rotate it");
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
fn report_expiry(base: &Base, settings: CertificateTelemetry, warnings: &mut Warnings, now: i64) {
    let own = base.tls.own();
    let Some(first) = own.iter().map(|c| c.not_after).min() else { return };
    base.metrics.gauge("agent.tls.cert.expiry", &[]).set((first - now) as f64);
    let config = base.config.load();
    let files =
        [&config.tls.internal_rpc, &config.tls.https, &config.tls.grpc].map(|part| part.cert_file.as_ref());
    for cert in &own {
        let (file, part, issuer) = (cert.file.display(), cert.part, cert.expiring_issuer.as_deref());
        let is_renewed = !files.contains(&Some(&cert.file));
        match warnings.due(&cert.file, cert.not_after, notice(settings, cert, is_renewed, now), now) {
            Some(Notice::Expired) => tracing::warn!(
                part,
                %file,
                issuer,
                "certificate has expired: others refuse this agent until it is replaced"
            ),
            Some(notice) => log!(
                notice,
                part,
                %file,
                issuer,
                hours = (cert.not_after - now) / 3600,
                "certificate will expire soon, replace it"
            ),
            None => {}
        }
    }
}

/// On the leader, sets `mesh.active-root-ca.expiry` and `mesh.active-signing-ca.expiry` to the seconds until those CAs expire. Other
/// servers have no value, so that a former leader does not keep its last one. Returns the root's expiry.
fn report_ca_expiry(base: &Base, server: &Server, now: i64) -> Option<i64> {
    const NAMES: [&str; 2] = ["mesh.active-root-ca.expiry", "mesh.active-signing-ca.expiry"];
    if !server.consensus.leadership().is_leader {
        NAMES.iter().for_each(|name| base.metrics.gauge(name, &[]).set(f64::NAN));
        return None;
    }
    let store = server.hub.load();
    let ((_, roots), state) = (store.ca()?, store.ca_provider_state()?);
    let signing = connect_ca::CertFacts::read_pem(&state.root_pem).ok().map(|facts| facts.not_after);
    let root = roots.iter().find(|r| r.active).map(|r| r.not_after);
    for (name, end) in NAMES.into_iter().zip([root, signing]) {
        if let Some(end) = end {
            base.metrics.gauge(name, &[]).set((end - now) as f64);
        }
    }
    root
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
        let mut due = |days: i64, now: i64| {
            let cert = cert(days);
            warnings.due(
                &cert.file,
                cert.not_after,
                notice(CertificateTelemetry::default(), &cert, false, now),
                now,
            )
        };
        let at = 359 * DAY_S;
        assert_eq!(due(365, at), Some(Notice::Warning));
        assert_eq!(due(365, at + 60), None);
        assert_eq!(due(365, at + DAY_S), Some(Notice::Warning));
        assert_eq!(due(365, 366 * DAY_S), Some(Notice::Expired));
        assert_eq!(due(800, 366 * DAY_S), None);
        assert_eq!(due(369, 366 * DAY_S), Some(Notice::Warning));
        assert_eq!(warnings.0.len(), 1);
    }

    #[test]
    fn thresholds_apply_to_the_certificates_that_the_agent_does_not_renew() {
        use Notice::{Critical, Expired, Info, Warning};
        let notices = |settings, is_renewed| {
            [100, 60, 20, 5, 0].map(|left| notice(settings, &cert(365), is_renewed, (365 - left) * DAY_S))
        };
        let info = CertificateTelemetry { info_days: 90, ..CertificateTelemetry::default() };
        assert_eq!(notices(info, false), [None, Some(Info), Some(Info), Some(Warning), Some(Expired)]);
        let all = CertificateTelemetry { critical_days: 7, warning_days: 30, ..info };
        assert_eq!(notices(all, false), [None, Some(Info), Some(Warning), Some(Critical), Some(Expired)]);
        assert_eq!(notices(all, true), [None, None, None, Some(Warning), Some(Expired)]);
        let excluding = CertificateTelemetry { exclude_auto_renewable: true, ..all };
        assert_eq!((notices(excluding, true), notices(excluding, false)), ([None; 5], notices(all, false)));
    }
}
