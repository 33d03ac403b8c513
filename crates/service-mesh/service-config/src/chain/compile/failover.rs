//! Failover targets, and sameness groups as targets.
//!
//! A group never makes a chain invalid, because it may change, or differ between datacenters, after the resolver was accepted. Members
//! that do not resolve, such as a partition where the service has another protocol, are left out.

use super::{Compiler, Found, Place};
use crate::sameness::{self, Member};
use types::{
    Str,
    entry::{Failover, FailoverTarget},
};

impl<'a> Compiler<'_, 'a> {
    /// Follows redirects, including a final one to a group, whose first member is the result. Then it also returns the other members.
    pub(super) fn locate(&self, place: Place) -> Result<(Found<'a>, Option<Vec<Found<'a>>>), String> {
        let (place, resolver) = self.find(place)?;
        // `find` has followed any other redirect.
        let redirect = resolver.and_then(|r| r.redirect.as_ref()).filter(|r| !r.sameness_group.is_empty());
        let Some(redirect) = redirect else { return Ok(((place, resolver), None)) };
        let (owner, none) = (&place.owner, Str::default());
        let namespace = self.view.owner(owner, &redirect.namespace, "");
        let local = place.to(namespace, &redirect.service, &none, &none, &none);
        let mut members = self.members(&local, self.view.of(owner).group(&redirect.sameness_group));
        if members.is_empty() {
            return Ok((self.find(local).unwrap_or((place, resolver)), None));
        }
        Ok((members.remove(0), Some(members)))
    }

    /// Where a place fails over to, in order: by its resolver, or else to the default group of its partition.
    pub(super) fn fallbacks(
        &self,
        from: &Place,
        failover: Option<&Failover>,
    ) -> Result<Vec<Found<'a>>, String> {
        let view = self.view.of(&from.owner);
        let Some(failover) = failover else {
            // A chain without a datacenter is traced for its entries, and must see those of every datacenter.
            let datacenter = self.request.datacenter;
            let local = from.peer.is_empty() && (datacenter.is_empty() || from.datacenter == datacenter);
            let external = view.defaults(&from.service).is_some_and(|d| !d.external_sni.is_empty());
            let group = view.default_group().filter(|_| local && !external);
            return Ok(self.members(from, group.map(sameness::members).unwrap_or_default()));
        };
        let mut out = Vec::new();
        for place in self.places(from, failover) {
            match failover.sameness_group.as_str() {
                "" => out.push(self.locate(place)?.0),
                group => out.extend(self.members(&place, view.group(group))),
            }
        }
        Ok(out)
    }

    /// The same service at each member. A member's own redirect to a group is not followed: every member usually has one.
    fn members(&self, local: &Place, members: Vec<Member>) -> Vec<Found<'a>> {
        let none = Str::default();
        let place = |member| match member {
            Member::Partition(name) => {
                local.to(self.view.owner(&local.owner, "", &name), "", &none, &none, &none)
            }
            Member::Peer(name) => local.to(local.owner.clone(), "", &none, &none, &name),
        };
        members.into_iter().filter_map(|member| self.find(place(member)).ok()).collect()
    }

    /// The places that a failover names, in order, before groups are expanded.
    pub(super) fn places(&self, from: &Place, f: &Failover) -> Vec<Place> {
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
