//! Validation of the discovery chain of a service exported to a peer. A mesh gateway serves such a service from local instances only.

use super::{Compiler, InvalidChain, STEPS_MAX, TargetRef};
use crate::{View, chain::Request, is_http};
use std::collections::BTreeMap;
use types::{Str, Tenancy, names::fold};

/// Describes a chain feature that is not allowed in an exported service.
type Violation = Option<&'static str>;

/// Validates the discovery chains of exported services. It caches results, so the config entries must not change meanwhile.
#[derive(Default)]
pub struct ExportValidator {
    splitters: BTreeMap<(Tenancy, Str), Violation>,
    resolvers: BTreeMap<TargetRef, Violation>,
}

impl ExportValidator {
    /// Checks that a service can be exported to a peer. [`super::Validator`] checks the chain's general validity.
    ///
    /// # Errors
    /// A mesh gateway cannot serve the chain.
    pub fn check(&mut self, view: &View<'_>, service: &str) -> Result<(), InvalidChain> {
        // Compile with an empty datacenter, so that a target has a datacenter only if an entry sets it explicitly.
        let request = Request { service, datacenter: "", trust_domain: "", overrides: &Default::default() };
        let (compiler, here) = (Compiler::new(view, &request), view.tenancy());
        let routes = view.router(service).into_iter().flat_map(|router| &router.routes);
        let mirrors = routes.clone().flat_map(|r| compiler.mirrors(r)).map(|target_ref| (false, target_ref));
        let destinations = routes.flat_map(|r| compiler.destinations(r)).map(|(target_ref, _)| target_ref);
        let destinations = destinations.chain([compiler.target_ref(here, service, "")]);
        let mut all =
            destinations.map(|target_ref| (target_ref.subset.is_empty(), target_ref)).chain(mirrors);
        let violation =
            all.find_map(|(splits, target_ref)| match target_ref.owner.partition() == here.partition() {
                true => self.destination(&compiler, splits, target_ref, 0),
                false => Some("cross-partition route destination"),
            });
        violation.map_or(Ok(()), |what| {
            Err(InvalidChain(format!("peer exported service {service:?} contains {what}")))
        })
    }

    /// Rejects a change that gives an exported TCP service a new target.
    ///
    /// The mesh gateway passes TCP through, so the peer's proxies verify the target's SPIFFE ID themselves. They would reject the new
    /// target until its ID has been replicated to the peer.
    ///
    /// # Errors
    /// The change gives a TCP service a new target.
    pub fn check_change(before: &View<'_>, after: &View<'_>, service: &str) -> Result<(), InvalidChain> {
        let protocol = super::protocol(after, service);
        if is_http(&protocol) {
            return Ok(());
        }
        let request = Request { service, datacenter: "", trust_domain: "", overrides: &Default::default() };
        let target = |view: &View<'_>| {
            let compiler = Compiler::new(view, &request);
            let ((target_ref, _), _) =
                compiler.locate(compiler.target_ref(view.tenancy(), service, "")).ok()?;
            Some((target_ref.owner, fold(&target_ref.service)))
        };
        let own = (after.tenancy().clone(), fold(service));
        let Some((owner, name)) =
            target(after).filter(|new| *new != own && target(before).as_ref() != Some(new))
        else {
            return Ok(());
        };
        let id = format!("{name}.{}.{}", owner.namespace(), owner.partition());
        Err(InvalidChain(format!(
            "peer exported service {service:?} uses protocol={protocol:?} and cannot introduce new discovery chain targets like {id:?}"
        )))
    }

    fn destination(
        &mut self,
        compiler: &Compiler<'_, '_>,
        splits: bool,
        target_ref: TargetRef,
        depth: usize,
    ) -> Violation {
        let Some(splitter) =
            compiler.view.of(&target_ref.owner).splitter(&target_ref.service).filter(|_| splits)
        else {
            return self.resolver(compiler, target_ref);
        };
        let key = (target_ref.owner.clone(), fold(&target_ref.service));
        if let Some(known) = self.splitters.get(&key) {
            return *known;
        }
        if depth >= STEPS_MAX {
            return None;
        }
        // Insert a placeholder first, so that cycles terminate.
        self.splitters.insert(key.clone(), None);
        let violation = splitter.splits.iter().find_map(|split| {
            let (to, nests) = compiler.share(&target_ref.owner, &target_ref.service, split);
            match to.owner.partition() == target_ref.owner.partition() {
                true => self.destination(compiler, nests, to, depth + 1),
                false => Some("cross-partition split destination"),
            }
        });
        self.splitters.insert(key, violation);
        violation
    }

    fn resolver(&mut self, compiler: &Compiler<'_, '_>, target_ref: TargetRef) -> Violation {
        if let Some(known) = self.resolvers.get(&target_ref) {
            return *known;
        }
        let ((target, resolver), _) = compiler.locate(target_ref.clone()).ok()?;
        // An exported service may fail over to peers and partitions. That failover applies only to local callers, because the mesh gateway
        // ignores it.
        let failover =
            target.failover(resolver).map(|f| compiler.target_refs(&target, f)).unwrap_or_default();
        let violation = if !target.peer.is_empty() {
            Some("cross-peer resolver redirect")
        } else if !target.datacenter.is_empty() {
            Some("cross-datacenter resolver redirect")
        } else if target.owner.partition() != target_ref.owner.partition() {
            Some("cross-partition resolver redirect")
        } else {
            failover.iter().any(|other| !other.datacenter.is_empty()).then_some("cross-datacenter failover")
        };
        self.resolvers.insert(target_ref, violation);
        violation
    }
}
