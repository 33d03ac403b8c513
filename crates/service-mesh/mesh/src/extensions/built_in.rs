//! Extension handling for the built-in proxy, which supports only `builtin/ext-authz` and `praetor/fault`.

use super::{Change, Extension, Extensions, OTEL_LOG, Patch, Side, upstream};
use crate::kind::Kind;
use entries::proxy::route_policy::FAULT_EXTENSION;
use proxy_plan::{Cluster, Fault, Handler};

impl Extension {
    /// Whether the extension is safe to skip, because it is known not to control access.
    fn is_optional(&self) -> bool {
        [OTEL_LOG, FAULT_EXTENSION].contains(&self.name.as_str())
    }
}

impl Patch {
    fn names(&self, upstreams: &[&str]) -> bool {
        let named = |service: &String| upstreams.iter().any(|name| service.eq_ignore_ascii_case(name));
        self.services.is_empty() || self.services.iter().any(named)
    }
}

impl Extensions {
    /// Marks all `ext-authz` extensions as Envoy-only. Use it for a built-in proxy that does not support external authorization.
    pub(crate) fn discard_authorizer_plans(&mut self) {
        for extension in &mut self.list {
            if let Ok(Change::Authorize(_, planned, _)) = &mut extension.effect {
                *planned = None;
            }
        }
    }

    /// The clusters for the `ext-authz` services that run on the proxy's own host.
    pub(crate) fn authorizer_clusters(&self) -> Vec<Cluster> {
        let each = self.list.iter().filter_map(|extension| match &extension.effect {
            Ok(Change::Authorize(_, Some(planned), _)) => planned.cluster.clone(),
            _ => None,
        });
        each.collect()
    }

    /// Adds the `ext-authz` filters that apply to `listener` to one of its filter chains.
    /// If a filter cannot be inserted, returns the name of its extension.
    pub(crate) fn add_authorizers(
        &self,
        listener: &str,
        handler: &mut Handler,
        either_side: bool,
    ) -> Option<&str> {
        for extension in &self.list {
            if let Ok(Change::Authorize(filter, Some(planned), _)) = &extension.effect
                && (either_side || Side::of(Kind::Listener, listener) == Some(filter.side))
                && !planned.add(&filter.insert_at, handler)
            {
                return Some(&extension.name);
            }
        }
        None
    }

    /// Returns the first Envoy-only extension that may control access on a filter chain of `listener`. `target` is the chain's cluster or
    /// route table. Set `either_side` for a gateway, whose listeners are both inbound and outbound.
    pub(crate) fn needing_envoy(
        &self,
        listener: &str,
        target: (Kind, &str),
        either_side: bool,
    ) -> Option<&str> {
        let side = Side::of(Kind::Listener, listener);
        let is_on = |own: Side| either_side || side == Some(own);
        let names = [
            upstream(Kind::Listener, listener),
            upstream(target.0, target.1),
            upstream(Kind::Cluster, target.1),
        ];
        let patches =
            |patch: &Patch| patch.side.map_or(either_side || side.is_some(), is_on) && patch.names(&names);
        let concerned = |extension: &&Extension| match &extension.effect {
            Ok(Change::Filter(filter) | Change::Authorize(filter, None, _)) => is_on(filter.side),
            Ok(Change::Override(all)) => all.iter().any(patches),
            Ok(Change::Authorize(..) | Change::Fault(..) | Change::Log { .. } | Change::Nothing) => false,
            Err(_) => is_on(extension.side),
        };
        self.list.iter().filter(|e| !e.is_optional()).find(concerned).map(|e| e.name.as_str())
    }

    /// The first extension that changes a cluster or its endpoints.
    pub(crate) fn patching(&self, cluster: &str) -> Option<&str> {
        let side = Side::of(Kind::Cluster, cluster)?;
        let patches = |patch: &Patch| {
            matches!(patch.kind, Kind::Cluster | Kind::Endpoints)
                && patch.side.is_none_or(|own| own == side)
                && patch.names(&[upstream(Kind::Cluster, cluster)])
        };
        let found = self
            .list
            .iter()
            .find(|e| matches!(&e.effect, Ok(Change::Override(all)) if all.iter().any(patches)));
        found.map(|e| e.name.as_str())
    }

    pub(crate) fn may_control_access(&self) -> bool {
        self.list.iter().any(|e| !e.is_optional() && e.effect != Ok(Change::Nothing))
    }

    /// Returns the extensions that the built-in proxy skips, which is safe because they do not control access. Fault extensions are skipped
    /// unless `injects_faults` is set.
    pub(crate) fn ignored(&self, injects_faults: bool) -> impl Iterator<Item = &str> {
        let is_ignored = move |e: &&Extension| match e.effect {
            Ok(Change::Nothing) => false,
            Ok(Change::Fault(..)) => !injects_faults,
            _ => e.is_optional(),
        };
        self.list.iter().filter(is_ignored).map(|e| e.name.as_str())
    }

    pub(crate) fn faults(&self, listener: &str) -> impl Iterator<Item = Fault> {
        let wanted = Side::of(Kind::Listener, listener);
        self.list.iter().filter_map(move |e| match e.effect {
            Ok(Change::Fault(side, fault)) if wanted == Some(side) => Some(fault),
            _ => None,
        })
    }
}
