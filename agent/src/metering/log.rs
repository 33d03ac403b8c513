//! Metrics for Raft proposals and leadership confirmations.

use std::time::Duration;
use telemetry::{Counter, Metrics, Sample};
use types::{acl::AclCommand, command::Command};

/// Timer name for each kind of command.
const TIMERS: [&str; 22] = [
    "kvs.apply",
    "catalog.register",
    "catalog.deregister",
    "txn.apply",
    "session.apply",
    "session_ttl.invalidate",
    "prepared-query.apply",
    "config_entry.apply",
    "federation_state.apply",
    "leader.reapTombstones",
    "acl.login",
    "acl.logout",
    "acl.token.upsert",
    "acl.token.delete",
    "acl.policy.upsert",
    "acl.policy.delete",
    "acl.role.upsert",
    "acl.role.delete",
    "acl.authmethod.upsert",
    "acl.authmethod.delete",
    "acl.bindingrule.upsert",
    "acl.bindingrule.delete",
];

fn acl_timer(command: &AclCommand) -> Option<usize> {
    Some(match command {
        AclCommand::TokenSet(set) if !set.token.auth_method.is_empty() => 10,
        AclCommand::Logout { .. } => 11,
        AclCommand::Bootstrap { .. } | AclCommand::TokenSet(_) => 12,
        AclCommand::TokenDelete { .. } => 13,
        AclCommand::PolicySet { .. } => 14,
        AclCommand::PolicyDelete { .. } => 15,
        AclCommand::RoleSet { .. } => 16,
        AclCommand::RoleDelete { .. } => 17,
        AclCommand::AuthMethodSet { .. } => 18,
        AclCommand::AuthMethodDelete { .. } => 19,
        AclCommand::BindingRuleSet { .. } => 20,
        AclCommand::BindingRuleDelete { .. } => 21,
        AclCommand::EnsureManagement { .. }
        | AclCommand::ServerSecret(_)
        | AclCommand::TokensExpire { .. }
        | AclCommand::Replicate(_) => return None,
    })
}

/// The number of Raft commands of each kind, in the order of [`TIMERS`].
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Kinds([u32; TIMERS.len()]);

impl Kinds {
    fn count(&mut self, command: &Command) {
        let timer = match command.unwrapped() {
            Command::Kv { .. } => 0,
            Command::Register(_) => 1,
            Command::Deregister(_) => 2,
            Command::Txn { .. } => 3,
            Command::SessionCreate(_) | Command::SessionDestroy { .. } => 4,
            Command::PreparedQuerySet { .. }
            | Command::PreparedQueryRe2Set { .. }
            | Command::PreparedQueryDelete { .. } => 6,
            Command::ConfigEntrySet { .. }
            | Command::ConfigEntryDelete { .. }
            | Command::EntryChange(_)
            | Command::EntryChanges(_)
            | Command::Export(_) => 7,
            Command::FederationStateSet { .. } | Command::FederationStateDelete { .. } => 8,
            Command::ReapTombstones { .. } => 9,
            Command::Acl(command) => match acl_timer(command) {
                Some(timer) => timer,
                None => return,
            },
            Command::Batch(commands) => {
                // Count a batch of session destroys as one TTL expiry, because only the leader's expiry task sends such a batch.
                match commands.first() {
                    Some(Command::SessionDestroy { .. }) => self.0[5] += 1,
                    _ => commands.iter().for_each(|c| self.count(c)),
                }
                return;
            }
            _ => return,
        };
        self.0[timer] += 1;
    }
}

/// Records the latency of proposals and leadership confirmations.
pub struct LogMeter {
    apply: Counter,
    commit_time: Sample,
    kinds: [Sample; TIMERS.len()],
    confirmations: Counter,
    confirm_time: Sample,
}

impl LogMeter {
    pub fn new(metrics: &Metrics) -> Self {
        Self {
            apply: metrics.counter("raft.apply", &[]),
            commit_time: metrics.sample("raft.commitTime", &[]),
            kinds: TIMERS.map(|name| metrics.sample(name, &[])),
            confirmations: metrics.counter("raft.verify_leader", &[]),
            confirm_time: metrics.sample("rpc.consistentRead", &[]),
        }
    }

    /// Classifies `command` by timer.
    pub fn kinds(&self, command: &Command) -> Kinds {
        let mut kinds = Kinds::default();
        kinds.count(command);
        kinds
    }

    /// Records a commit and its latency.
    pub fn committed(&self, kinds: Kinds, took: Duration) {
        self.apply.incr();
        self.commit_time.record_duration(took);
        for (sample, n) in self.kinds.iter().zip(kinds.0) {
            sample.record_times(took.as_secs_f64() * 1000.0, n.into());
        }
    }

    /// Records a leadership confirmation and its latency.
    pub fn confirmed(&self, took: Duration) {
        self.confirmations.incr();
        self.confirm_time.record_duration(took);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metering::tests::metrics;
    use types::Tenancy;

    #[test]
    fn a_command_is_timed_as_a_write_and_by_kind() {
        let metrics = metrics();
        let meter = LogMeter::new(&metrics);
        let register = || Command::Register(Box::default());
        let end = || Command::SessionDestroy { tenancy: Tenancy::default(), id: "s".into() };
        let policy = Command::Acl(Box::new(AclCommand::PolicyDelete { id: "p".into() }));
        let batches = [Command::Batch(vec![register(), register()]), Command::Batch(vec![end(), end()])];
        for command in [register(), Command::Noop, end(), policy].iter().chain(&batches) {
            meter.committed(meter.kinds(command), Duration::from_millis(1));
        }
        let summary = metrics.display();
        let count = |name: &str| summary.samples.iter().find(|s| s.name == name).map_or(0, |s| s.count);
        assert_eq!((count("consul.raft.commitTime"), count("consul.catalog.register")), (6, 3));
        assert_eq!((count("consul.acl.policy.delete"), count("consul.acl.policy.upsert")), (1, 0));
        assert_eq!((count("consul.session.apply"), count("consul.session_ttl.invalidate")), (1, 1));
        assert_eq!(summary.counters.iter().find(|c| c.name == "consul.raft.apply").map(|c| c.sum), Some(6.0));
    }
}
