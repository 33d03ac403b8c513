//! Failover targets, and sameness groups as targets.
//!
//! A sameness group never makes a chain invalid, because groups can differ between datacenters or change after the resolver was accepted.
//! Members that do not resolve are skipped, e.g. a partition in which the service has a different protocol.

use super::{Compiler, Found, TargetRef};
use crate::sameness::{self, Member};
use types::{
    Str,
    entry::{Failover, FailoverTarget},
};

impl<'a> Compiler<'_, 'a> {
    /// Follows redirects and returns the final target. If the last redirect is to a sameness group, the target is the group's first member,
    /// and the remaining members are returned as well.
    pub(super) fn locate(
        &self,
        target_ref: TargetRef,
    ) -> Result<(Found<'a>, Option<Vec<Found<'a>>>), String> {
        let (target_ref, resolver) = self.find(target_ref)?;
        // `find` has already followed every redirect except a redirect to a sameness group.
        let redirect = resolver.and_then(|r| r.redirect.as_ref()).filter(|r| !r.sameness_group.is_empty());
        let Some(redirect) = redirect else { return Ok(((target_ref, resolver), None)) };
        let (owner, none) = (&target_ref.owner, Str::default());
        let namespace = self.view.owner(owner, &redirect.namespace, "");
        let local = target_ref.to(namespace, &redirect.service, &none, &none, &none);
        let mut members = self.members(&local, self.view.of(owner).group(&redirect.sameness_group));
        if members.is_empty() {
            return Ok((self.find(local).unwrap_or((target_ref, resolver)), None));
        }
        Ok((members.remove(0), Some(members)))
    }

    /// Returns a target's failover targets in order, from its resolver or else from its partition's default sameness group.
    pub(super) fn fallbacks(
        &self,
        from: &TargetRef,
        failover: Option<&Failover>,
    ) -> Result<Vec<Found<'a>>, String> {
        let view = self.view.of(&from.owner);
        let Some(failover) = failover else {
            // The request has no datacenter while its dependencies are being collected. Treat every target as local then, so that the
            // dependencies cover any datacenter.
            let datacenter = self.request.datacenter;
            let local = from.peer.is_empty() && (datacenter.is_empty() || from.datacenter == datacenter);
            let external = view.defaults(&from.service).is_some_and(|d| !d.external_sni.is_empty());
            let group = view.default_group().filter(|_| local && !external);
            return Ok(self.members(from, group.map(sameness::members).unwrap_or_default()));
        };
        let mut out = Vec::new();
        for target_ref in self.target_refs(from, failover) {
            match failover.sameness_group.as_str() {
                "" => out.push(self.locate(target_ref)?.0),
                group => out.extend(self.members(&target_ref, view.group(group))),
            }
        }
        Ok(out)
    }

    /// Resolves the service at each member of a sameness group. A member's own redirect to a sameness group is ignored: typically every
    /// member has one, so following it would loop.
    fn members(&self, local: &TargetRef, members: Vec<Member>) -> Vec<Found<'a>> {
        let none = Str::default();
        let target_ref = |member| match member {
            Member::Partition(name) => {
                local.to(self.view.owner(&local.owner, "", &name), "", &none, &none, &none)
            }
            Member::Peer(name) => local.to(local.owner.clone(), "", &none, &none, &name),
        };
        members.into_iter().filter_map(|member| self.find(target_ref(member)).ok()).collect()
    }

    /// Returns the targets that a failover names, in order, without expanding groups.
    pub(super) fn target_refs(&self, from: &TargetRef, f: &Failover) -> Vec<TargetRef> {
        let none = Str::default();
        let owner = |namespace: &str, partition: &str| self.view.owner(&from.owner, namespace, partition);
        if !f.targets.is_empty() {
            let to = |t: &FailoverTarget| {
                let owner = owner(&t.namespace, &t.partition);
                from.to(owner, &t.service, &t.service_subset, &t.datacenter, &t.peer)
            };
            return f.targets.iter().map(to).collect();
        }
        let owner = owner(&f.namespace, "");
        if !f.datacenters.is_empty() {
            let to = |dc: &Str| from.to(owner.clone(), &f.service, &f.service_subset, dc, &none);
            return f.datacenters.iter().map(to).collect();
        }
        vec![from.to(owner, &f.service, &f.service_subset, &none, &none)]
    }
}
