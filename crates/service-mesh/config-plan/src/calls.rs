//! Finds the calls whose outcome differs after a change of config entries.
//!
//! Each upstream or gateway host has a table of routing rules (`table`). The paths and methods that the old and new rules and intentions
//! match on divide all requests into equivalence classes (`requests`). One request of each class is evaluated against both versions
//! (`outcomes`) by [`mesh::predict`], which runs the proxy's own matching and rewriting. Conditions that a class leaves open, such as
//! headers, are compared for equality, so a change to one is never missed.

mod branch;
mod budget;
mod callers;
mod gateways;
mod intentions;
mod outcomes;
mod requests;
mod table;
mod version;

pub use budget::TooLarge;

use crate::{
    cluster::{Cluster, Permissions, ServiceId},
    pause,
    report::Call,
};
use budget::Budget;
use callers::{CallMode, Callers, Upstream};
use outcomes::Side;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use table::{Rule, Table};
use types::{entry::ConfigEntry, record::ServiceKind};
use version::Version;

const CALLS_MAX: usize = 5_000;

/// Returns the changed calls, and whether the list was truncated.
pub(crate) async fn compare(
    cluster: &Cluster,
    after: &[Arc<ConfigEntry>],
    permissions: &dyn Permissions,
) -> Result<(Vec<Call>, bool), TooLarge> {
    pause().await;
    let versions = [&cluster.entries[..], after].map(|entries| Version::new(cluster, entries, permissions));
    let callers = versions.each_ref().map(Callers::new);
    let mut groups = BTreeMap::<_, BTreeSet<_>>::new();
    for source in callers.iter().flat_map(|callers| callers.implicit.keys()) {
        let call_modes = callers.each_ref().map(|callers| callers.implicit.get(source).copied());
        groups.entry((&source.tenancy, call_modes)).or_default().insert(source);
    }
    let comparison = Comparison {
        versions: &versions,
        callers: &callers,
        groups: groups.into_values().collect(),
        changed_intentions: versions[0].intentions.changed(&versions[1].intentions),
        has_same_modes: callers[0].implicit == callers[1].implicit,
        has_same_normalization: versions[0].normalizations() == versions[1].normalizations(),
        budget: Budget::default(),
    };

    let mut calls = Vec::new();
    for gateway in cluster.services(&ServiceKind::ApiGateway) {
        comparison.gateway(&gateway, &mut calls).await?;
    }
    let upstreams: BTreeSet<_> = callers.iter().flat_map(|callers| callers.explicit.keys()).collect();
    for upstream in upstreams {
        if calls.len() <= CALLS_MAX {
            comparison.upstream(upstream, &mut calls).await?;
        }
    }
    let truncated = calls.len() > CALLS_MAX;
    calls.sort_by(|a, b| (a.change, &a.source, &a.destination).cmp(&(b.change, &b.source, &b.destination)));
    calls.truncate(CALLS_MAX);
    Ok((calls, truncated))
}

/// The state of a comparison. Two-element arrays hold the values before and after the change.
struct Comparison<'a> {
    versions: &'a [Version<'a>; 2],
    callers: &'a [Callers; 2],
    /// Services that can call others without declaring an upstream, grouped by tenancy and by how they dial. Members of a group behave
    /// identically unless a config entry names one of them.
    groups: Vec<BTreeSet<&'a ServiceId>>,
    changed_intentions: BTreeSet<&'a ServiceId>,
    has_same_modes: bool,
    has_same_normalization: bool,
    budget: Budget,
}

impl Comparison<'_> {
    fn has_same_access(&self, service: &ServiceId) -> bool {
        !service.with_wildcards().iter().any(|name| self.changed_intentions.contains(name))
            && self.versions[0].extensions(service) == self.versions[1].extensions(service)
    }

    fn is_unchanged(&self, [before, after]: [&[Rule]; 2]) -> bool {
        self.has_same_normalization
            && before == after
            && table::services(before).all(|service| self.has_same_access(service))
    }

    async fn gateway(&self, gateway: &ServiceId, calls: &mut Vec<Call>) -> Result<(), TooLarge> {
        pause().await;
        let [before, after] =
            self.versions.each_ref().map(|version| gateways::Hosts::new(version, gateway, &self.budget));
        let hosts = [before?, after?];
        let names: BTreeSet<_> = hosts.iter().flat_map(gateways::Hosts::names).collect();
        for (port, host) in names {
            pause().await;
            let tables = hosts.each_ref().map(|hosts| hosts.table(*port, host));
            if !self.is_unchanged(tables) {
                let sides = [0, 1].map(|i| Side { version: &self.versions[i], rules: tables[i] });
                calls.extend(
                    outcomes::compare(gateway, &format!("{host}:{port}"), sides, &self.budget).await?,
                );
            }
        }
        Ok(())
    }

    async fn upstream(&self, upstream: &Upstream, calls: &mut Vec<Call>) -> Result<(), TooLarge> {
        pause().await;
        let tables = self.versions.each_ref().map(|version| Tables::new(version, upstream));
        let all = || tables.iter().flat_map(Tables::all);
        self.budget.spend(all().map(table::size).sum())?;
        let explicit = self.callers.each_ref().map(|callers| callers.explicit.get(upstream));
        let has_same_callers = self.has_same_modes && explicit[0] == explicit[1];
        if has_same_callers && tables[0].all().zip(tables[1].all()).all(|pair| self.is_unchanged(pair.into()))
        {
            return Ok(());
        }

        let destination = upstream.to_string();
        let sides = |source: &ServiceId| {
            [0, 1].map(|i| {
                let (version, call_mode) = (&self.versions[i], self.callers[i].call_mode(source, upstream));
                Side { version, rules: tables[i].of(call_mode, version, source, upstream) }
            })
        };
        let mut named: BTreeSet<&ServiceId> =
            explicit.into_iter().flatten().flat_map(BTreeMap::keys).collect();
        if !self.groups.is_empty() {
            for service in all().flat_map(table::services).collect::<BTreeSet<_>>() {
                named.extend(self.versions.iter().flat_map(|version| version.intentions.sources(service)));
                self.budget.spend(named.len())?;
            }
        }
        for caller in all().flatten().flat_map(|rule| &rule.callers) {
            let tenancies = self.groups.iter().filter_map(BTreeSet::first).map(|first| &first.tenancy);
            named.extend(
                tenancies.filter_map(|tenancy| self.implicit(&ServiceId::new(tenancy, &caller.name))),
            );
        }
        for source in &named {
            calls.extend(outcomes::compare(source, &destination, sides(source), &self.budget).await?);
        }
        for group in &self.groups {
            let is_other = |one: &ServiceId| !named.contains(one) && *one != upstream.service;
            let Some(first) = group.iter().find(|one| is_other(one)) else { continue };
            let changes = outcomes::compare(first, &destination, sides(first), &self.budget).await?;
            let mut others = group.iter().filter(|one| is_other(one)).peekable();
            while let Some(source) = others.next_if(|_| !changes.is_empty() && calls.len() <= CALLS_MAX) {
                self.budget.keep(&changes)?;
                calls.extend(changes.iter().map(|call| Call { source: source.to_string(), ..call.clone() }));
            }
        }
        Ok(())
    }

    fn implicit(&self, service: &ServiceId) -> Option<&ServiceId> {
        self.callers
            .iter()
            .find_map(|callers| callers.implicit.get_key_value(service))
            .map(|(service, _)| service)
    }
}

/// The rule tables of one upstream, one per call mode.
struct Tables {
    routed: Table,
    tcp: Table,
    native: Table,
    closed: Table,
}

impl Tables {
    fn new(version: &Version<'_>, upstream: &Upstream) -> Self {
        let Upstream { service, datacenter, .. } = upstream;
        Self {
            routed: table::of_chain(version, service, datacenter, ""),
            tcp: table::of_chain(version, service, datacenter, "tcp"),
            native: table::direct(version, service),
            closed: table::closed(service),
        }
    }

    fn all(&self) -> impl Iterator<Item = &[Rule]> {
        [&self.routed, &self.tcp, &self.native].into_iter().map(Vec::as_slice)
    }

    fn of(
        &self,
        call_mode: Option<CallMode>,
        version: &Version<'_>,
        source: &ServiceId,
        upstream: &Upstream,
    ) -> &[Rule] {
        match call_mode {
            None => &[],
            Some(CallMode::Transparent) if !version.intentions.is_upstream(source, &upstream.service) => {
                &self.closed
            }
            Some(CallMode::Routed | CallMode::Transparent) => &self.routed,
            Some(CallMode::Tcp) => &self.tcp,
            Some(CallMode::Native) => &self.native,
        }
    }
}
