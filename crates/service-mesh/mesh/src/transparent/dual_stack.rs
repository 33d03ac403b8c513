//! Routes IPv6 addresses like their IPv4 counterparts.
//!
//! Virtual IPs are IPv4, and an instance has only one address. A sidecar therefore uses tagged addresses to register the IPv6 counterparts
//! of its virtual IP and instance address.

use super::dialed;
use proxy_plan::{Chain, Handler};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};
use types::query::QueryResult;

const TAG_PREFIX: &str = "ipv6:";

/// The `TaggedAddresses` key under which the IPv6 counterpart of `ipv4` is registered.
pub fn ipv6_tag(ipv4: &str) -> String {
    format!("{TAG_PREFIX}{ipv4}")
}

/// Pairs of an IPv4 address and its IPv6 counterpart, from the tagged addresses in the catalog.
#[derive(Default)]
pub(super) struct Counterparts(BTreeSet<(Ipv4Addr, Ipv6Addr)>);

impl Counterparts {
    /// Adds the address pairs of the sidecars in a query result.
    pub(super) fn read(&mut self, answer: &QueryResult) {
        let QueryResult::ServiceHealth(rows) = answer else { return };
        let tagged = rows.iter().flat_map(|row| row.service.tagged_addresses.iter().flatten());
        self.0.extend(tagged.filter_map(|(tag, to)| {
            Some((tag.strip_prefix(TAG_PREFIX)?.parse().ok()?, to.address.parse().ok()?))
        }));
    }

    fn of(&self, ip: IpAddr) -> impl Iterator<Item = IpAddr> {
        let ipv4 = match ip {
            IpAddr::V4(ip) => Some(ip),
            IpAddr::V6(_) => None,
        };
        let all = |ip| self.0.range((ip, Ipv6Addr::UNSPECIFIED)..=(ip, Ipv6Addr::from_bits(u128::MAX)));
        ipv4.into_iter().flat_map(all).map(|(_, ipv6)| IpAddr::V6(*ipv6))
    }

    /// Makes each filter chain also match the IPv6 counterparts of its IPv4 addresses.
    ///
    /// Counterparts are untrusted, because any service can register one. An IPv6 address that is claimed for several IPv4 addresses is
    /// blocked. An IPv6 address that a chain already matches stays with that chain.
    pub(super) fn extend(&self, chains: &mut Vec<Chain>) {
        if self.0.is_empty() {
            return;
        }
        let matched: BTreeSet<IpAddr> =
            chains.iter().flat_map(|chain| &chain.matches.addresses).copied().collect();
        let mut meanings = BTreeMap::<IpAddr, usize>::new();
        for ipv6 in matched.iter().flat_map(|ip| self.of(*ip)).filter(|ipv6| !matched.contains(ipv6)) {
            *meanings.entry(ipv6).or_default() += 1;
        }
        for addresses in chains.iter_mut().map(|chain| &mut chain.matches.addresses) {
            let all = addresses.iter().flat_map(|ip| self.of(*ip));
            let clear: Vec<_> = all.filter(|ipv6| meanings.get(ipv6) == Some(&1)).collect();
            addresses.extend(clear);
        }
        meanings.retain(|_, count| *count > 1);
        if !meanings.is_empty() {
            chains.push(dialed(meanings.into_keys().collect(), None, Handler::Close));
        }
    }
}
