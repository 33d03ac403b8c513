//! The state of one external check on the agent that runs it, with consul-esm's thresholds and defaults.

use crate::ProbeKind;
use std::{sync::Arc, time::Duration};
use types::{
    Str, Tenancy,
    definition::CheckDefinition,
    external::CheckResult,
    record::{
        HealthCheck,
        status::{CRITICAL, PASSING},
    },
};

const INTERVAL_DEFAULT: Duration = Duration::from_secs(30);
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);
const TIMEOUT_MAX: Duration = Duration::from_secs(60);
/// How long an output-only change is deferred.
const OUTPUT_INTERVAL: Duration = Duration::from_secs(300);

/// Builds the probe for a catalog check. Only network probe fields are copied, so a catalog row cannot make an agent run a program.
pub fn probe_of(check: &HealthCheck) -> Option<(ProbeKind, CheckDefinition)> {
    let row = *check.definition.clone()?;
    let targets = [(ProbeKind::Http, &row.http), (ProbeKind::Tcp, &row.tcp), (ProbeKind::Grpc, &row.grpc)];
    let (kind, _) = targets.into_iter().find(|(_, target)| !target.is_empty())?;
    let definition = CheckDefinition {
        http: row.http,
        method: row.method,
        header: row.header,
        body: row.body,
        disable_redirects: row.disable_redirects,
        tcp: row.tcp,
        tcp_use_tls: row.tcp_use_tls,
        grpc: row.grpc,
        grpc_use_tls: row.grpc_use_tls,
        tls_server_name: row.tls_server_name,
        tls_skip_verify: row.tls_skip_verify,
        output_max_size: row.output_max_size.cast_signed(),
        interval: if row.interval.is_zero() { INTERVAL_DEFAULT } else { row.interval.max(INTERVAL_MIN) },
        timeout: if row.timeout.is_zero() { TIMEOUT_DEFAULT } else { row.timeout.min(TIMEOUT_MAX) },
        ..CheckDefinition::default()
    };
    Some((kind, definition))
}

/// Flap damping: how many extra probe results it takes to change a check's status.
///
/// A result that disagrees with the current status increments a counter, and one that agrees decrements it.
#[derive(Clone, Copy, Default, Debug)]
pub struct FlapThresholds {
    /// Additional successes needed to become passing.
    pub passing: u32,
    /// Additional failures needed to become warning or critical.
    pub critical: u32,
}

/// The result of one probe.
#[derive(Clone, Debug)]
pub struct Observation {
    /// The probe's status.
    pub status: &'static str,
    /// The probe's output.
    pub output: Str,
    /// Whether the probe actually tried to reach its target. An inconclusive failure never deregisters a service.
    pub is_conclusive: bool,
}

/// The state of one external check. Times are offsets from an arbitrary fixed instant.
#[derive(Debug)]
pub struct ExternalCheck {
    stored: Arc<HealthCheck>,
    /// The result to report to the catalog.
    verdict: Option<Observation>,
    disagreements: u32,
    critical_since: Option<Duration>,
    deregisters: bool,
    output_held_until: Duration,
}

impl ExternalCheck {
    /// Creates the state of a check that has not been probed yet.
    pub fn new(stored: Arc<HealthCheck>) -> Self {
        Self {
            stored,
            verdict: None,
            disagreements: 0,
            critical_since: None,
            deregisters: false,
            output_held_until: Duration::ZERO,
        }
    }

    /// Updates the cached catalog row. Returns false if earlier probe results do not apply to the new row.
    pub fn update(&mut self, row: &Arc<HealthCheck>, now: Duration) -> bool {
        let old = std::mem::replace(&mut self.stored, row.clone());
        if old.output != row.output {
            // Delay the next output-only write by `OUTPUT_INTERVAL`, unless a re-registration has cleared the output.
            self.output_held_until = if row.output.is_empty() { now } else { now + OUTPUT_INTERVAL };
        }
        (old.index.create, &old.service_id, &old.definition)
            == (row.index.create, &row.service_id, &row.definition)
    }

    /// Records a probe result.
    pub fn observe(&mut self, seen: Observation, thresholds: FlapThresholds, now: Duration) {
        let has_failed = seen.status == CRITICAL && seen.is_conclusive;
        let status = self.verdict.as_ref().map_or(self.stored.status.as_str(), |verdict| verdict.status);
        let threshold = if seen.status == PASSING { thresholds.passing } else { thresholds.critical };
        let is_held_back = seen.status != status && self.disagreements < threshold;
        if is_held_back {
            self.disagreements += 1;
        } else {
            self.disagreements = if seen.status == status { self.disagreements.saturating_sub(1) } else { 0 };
            self.verdict = Some(seen);
        }
        self.critical_since = (has_failed && !is_held_back).then(|| self.critical_since.unwrap_or(now));
        let limit = self
            .stored
            .definition
            .as_ref()
            .map_or(Duration::ZERO, |probe| probe.deregister_critical_service_after);
        self.deregisters = !limit.is_zero()
            && !self.stored.service_id.is_empty()
            && self.critical_since.is_some_and(|since| now.saturating_sub(since) >= limit);
    }

    /// The tenancy and folded name of the service whose instance this check will deregister, unless it recovers.
    pub fn threatened_service(&self) -> Option<(Tenancy, Str)> {
        let HealthCheck { definition, service_id, service_name, tenancy, .. } = &*self.stored;
        let has_limit =
            definition.as_ref().is_some_and(|probe| !probe.deregister_critical_service_after.is_zero());
        (has_limit && self.critical_since.is_some() && !service_id.is_empty())
            .then(|| (tenancy.clone(), service_name.folded()))
    }

    /// Resets the `DeregisterCriticalServiceAfter` timer. Call it when the servers are unreachable, because the check may be failing only
    /// because this agent is partitioned.
    pub fn suspend_deregistration(&mut self) {
        (self.critical_since, self.deregisters) = (None, false);
    }

    /// The result to write, if it differs from the catalog.
    pub fn pending(&self, now: Duration) -> Option<CheckResult> {
        let (verdict, stored) = (self.verdict.as_ref()?, &self.stored);
        // The servers decide whether the service is below its minimum of healthy instances, so they must know of the failure first.
        let deregisters = self.deregisters && stored.status == CRITICAL;
        let is_due = deregisters
            || stored.status != verdict.status
            || (stored.output != verdict.output && now >= self.output_held_until);
        is_due.then(|| CheckResult {
            namespace: Str::new(stored.tenancy.namespace()),
            node: stored.node.clone(),
            check_id: stored.check_id.clone(),
            index: stored.index.modify,
            status: Str::new_static(verdict.status),
            output: verdict.output.clone(),
            deregisters,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::record::HealthCheckDefinition;

    /// Runs one probe per second: `p` passes, `f` fails, `l` fails while the catalog lags, `i` is inconclusive. Returns the catalog write
    /// after each probe: `.` none, `p` passing, `c` critical, `d` deregister.
    fn writes(probes: &str, critical: u32) -> String {
        let definition = HealthCheckDefinition {
            deregister_critical_service_after: Duration::from_secs(2),
            ..Default::default()
        };
        let row = HealthCheck {
            status: PASSING.into(),
            service_id: "db".into(),
            definition: Some(Box::new(definition)),
            ..Default::default()
        };
        let mut check = ExternalCheck::new(Arc::new(row));
        let step = |(second, probe)| {
            let (now, status) = (Duration::from_secs(second), if probe == 'p' { PASSING } else { CRITICAL });
            let seen = Observation { status, output: Str::default(), is_conclusive: probe != 'i' };
            check.observe(seen, FlapThresholds { passing: 0, critical }, now);
            let Some(result) = check.pending(now) else { return '.' };
            if probe != 'l' {
                check
                    .update(&Arc::new(HealthCheck { status: result.status, ..(*check.stored).clone() }), now);
            }
            match status {
                _ if result.deregisters => 'd',
                PASSING => 'p',
                _ => 'c',
            }
        };
        (0..).zip(probes.chars()).map(step).collect()
    }

    #[test]
    fn a_success_cancels_one_failure() {
        assert_eq!(writes("ffff", 3), "...c");
        assert_eq!(writes("ffpfpffpp", 2), "......cp.");
    }

    #[test]
    fn only_uninterrupted_failures_of_the_target_deregister() {
        assert_eq!(writes("ffpfff", 0), "c.pc.d");
        assert_eq!(writes("iiiiffif", 0), "c.......");
    }

    #[test]
    fn the_catalog_has_the_failure_before_the_deregistration() {
        assert_eq!(writes("lllff", 0), "ccccd");
    }
}
