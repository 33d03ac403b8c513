//! Restricted forms of config entries, for agents that are too old to understand all of their fields.

use super::{
    ConfigEntry, DirectResponse, EntryBody, EntryKind, HttpRule, IntentionSource, ServiceIntentions,
};
use crate::{
    codec,
    format::{FIRST, FORMAT, TAGGED},
    names::{ANY, Str},
};
use std::collections::{BTreeMap, BTreeSet};

/// The `Meta` key that marks an entry as reduced for an older agent. It is longer than keys may be, so every release rejects a client's
/// attempt to write the reduced entry back.
const RESTRICTED_KEY: &str = "praetor: this entry is shown without the fields of a later release. Upgrade the agent, or send the \
    request to an upgraded one, to read or change the whole entry";

impl ConfigEntry {
    /// Whether this entry was reduced for an older agent. An older secondary datacenter stores the reduced entry until it is upgraded.
    pub fn is_restricted(&self) -> bool {
        self.meta.contains_key(RESTRICTED_KEY)
    }

    /// Marks this entry as a reduced copy for an older agent. `format` is the format version that the full entry needs.
    pub(super) fn mark_restricted(&mut self, format: u8) {
        self.meta.insert(Str::new_static(RESTRICTED_KEY), format!("format {format}").into());
    }

    /// Returns the format version that an agent needs to enforce this entry, if it is an API gateway whose listeners share a port but
    /// differ in hostname or TLS passthrough, or that has an `http2` or `grpc` listener.
    ///
    /// Older agents apply one listener's settings to the whole port, so they could skip another listener's `ClientCA`. They bind no
    /// route to a listener of a newer protocol.
    pub fn enforcing_format(&self) -> Option<u8> {
        let EntryBody::ApiGateway(body) = &self.body else { return None };
        if body.listeners.iter().any(super::ApiGatewayListener::is_http2) {
            return Some(6);
        }
        let mut ports = BTreeMap::new();
        let is_mixed = body.listeners.iter().any(|listener| {
            let selector = (&listener.hostname, listener.tls.passthrough);
            *ports.entry(listener.port).or_insert(selector) != selector
        });
        is_mixed.then_some(5)
    }

    /// Returns a copy without the fields that an agent at format version `reader` does not know. If a removed field restricts access, the
    /// copy denies all callers. Returns `None` if the entry can be sent as it is, or if its kind cannot express such a denial.
    pub fn restricted_for(&self, reader: u8) -> Option<Self> {
        let needs = codec::needs(self);
        let enforcing = self.enforcing_format().unwrap_or(FIRST);
        let is_critical = needs.withheld_from(reader).is_some() || reader < enforcing;
        if !is_critical && (needs.format < TAGGED || reader >= TAGGED) {
            return None;
        }
        let mut restricted = codec::without_newer(reader, self).ok()?;
        restricted.mark_restricted(needs.format.max(enforcing));
        (!is_critical || restricted.close()).then_some(restricted)
    }

    /// Returns the format version that every agent needs before a client may write this entry.
    ///
    /// A `mesh` entry has no form that denies, so an agent that lacks one of its critical fields cannot configure any new proxy.
    pub fn format_of_agents(&self) -> u8 {
        if self.kind() != EntryKind::Mesh {
            return FIRST;
        }
        let needs = codec::needs(self);
        (FIRST..FORMAT).find(|format| needs.withheld_from(*format).is_none()).unwrap_or(FORMAT)
    }

    /// Makes the entry deny all callers, if its kind can express that.
    fn close(&mut self) -> bool {
        let lowest = match self.name.as_str() {
            _ if self.is_for_all_namespaces() => 1,
            ANY => 4,
            _ => 7,
        };
        match &mut self.body {
            EntryBody::ServiceIntentions(body) => {
                let deny =
                    |source| IntentionSource { action: "deny".into(), permissions: Vec::new(), ..source };
                let mut sources: Vec<_> = body.sources.drain(..).map(deny).collect();
                // A wildcard source covers only one partition, peer or sameness group, so add a wildcard deny for each one in use.
                let origin = |s: &IntentionSource| [&s.partition, &s.peer, &s.sameness_group].map(Str::clone);
                let mut open: BTreeSet<_> = sources.iter().map(origin).chain([Default::default()]).collect();
                for source in sources.iter().filter(|s| s.name == ANY && s.namespace == ANY) {
                    open.remove(&origin(source));
                }
                sources.extend(open.into_iter().map(|[partition, peer, sameness_group]| {
                    deny(IntentionSource {
                        name: ANY.into(),
                        namespace: ANY.into(),
                        partition,
                        peer,
                        sameness_group,
                        precedence: lowest,
                        source_type: "consul".into(),
                        ..Default::default()
                    })
                }));
                **body = ServiceIntentions { sources, ..Default::default() };
            }
            EntryBody::IngressGateway(body) => body.listeners.clear(),
            EntryBody::TerminatingGateway(body) => body.services.clear(),
            EntryBody::ApiGateway(body) => body.listeners.clear(),
            // Make every rule respond with 403. Keep its match conditions, so that matching requests do not fall through to other routes.
            EntryBody::HttpRoute(body) => {
                for rule in &mut body.rules {
                    *rule = HttpRule { matches: std::mem::take(&mut rule.matches), ..HttpRule::default() };
                    rule.filters.policy.direct_response =
                        Some(DirectResponse { status: 403, ..Default::default() });
                }
            }
            EntryBody::TcpRoute(body) => body.services.clear(),
            EntryBody::ExportedServices(body) => body.services.clear(),
            EntryBody::ServiceDefaults(_)
            | EntryBody::ProxyDefaults(_)
            | EntryBody::Mesh(_)
            | EntryBody::ServiceResolver(_)
            | EntryBody::ServiceSplitter(_)
            | EntryBody::ServiceRouter(_)
            | EntryBody::SamenessGroup(_)
            | EntryBody::JwtProvider(_)
            | EntryBody::BoundApiGateway(_)
            | EntryBody::InlineCertificate(_)
            | EntryBody::FileSystemCertificate(_)
            | EntryBody::RequestLimit(_)
            | EntryBody::RateLimit(_)
            | EntryBody::ProductUsage(_) => return false,
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::Unknown;

    fn intentions(unknown: Unknown) -> ConfigEntry {
        let web =
            IntentionSource { name: "web".into(), action: "allow".into(), unknown, ..Default::default() };
        let body = ServiceIntentions { sources: vec![web], ..Default::default() };
        ConfigEntry {
            body: EntryBody::ServiceIntentions(Box::new(body)),
            ..ConfigEntry::new(EntryKind::ServiceIntentions, "db")
        }
    }

    fn actions(entry: &ConfigEntry) -> Vec<String> {
        let EntryBody::ServiceIntentions(body) = &entry.body else { panic!("{entry:?}") };
        body.sources.iter().map(|source| format!("{} {}", source.name, source.action)).collect()
    }

    #[test]
    fn an_optional_field_is_left_out_only_before_format_4() {
        let entry = intentions(Unknown::field(99, false, b"x"));
        assert_eq!(entry.restricted_for(TAGGED), None);
        let restricted = entry.restricted_for(3).unwrap();
        assert_eq!(restricted.body, intentions(Unknown::default()).body);
        assert!(restricted.is_restricted() && !entry.is_restricted() && RESTRICTED_KEY.len() > 128);
    }

    #[test]
    fn an_agent_that_lacks_a_critical_field_denies() {
        let entry = intentions(Unknown::field(99, true, b"x"));
        for reader in 1..=FORMAT {
            let sent = codec::encode_for(reader, &entry.restricted_for(reader).unwrap()).unwrap();
            assert_eq!(actions(&codec::decode(&sent).unwrap()), ["web deny", "* deny"]);
        }
        let mesh = ConfigEntry {
            unknown: Unknown::field(99, true, b""),
            ..ConfigEntry::new(EntryKind::Mesh, "mesh")
        };
        assert!(mesh.restricted_for(3).is_none() && codec::encode_for(3, &mesh).is_err());
    }

    #[test]
    fn an_older_agent_serves_no_listener_whose_tls_or_protocol_it_lacks() {
        use crate::entry::{ApiGateway, ApiGatewayListener, GatewayTls};
        let listeners = |protocol: &str, tls| {
            let listeners = vec![ApiGatewayListener { protocol: protocol.into(), ..Default::default() }];
            let body = EntryBody::ApiGateway(Box::new(ApiGateway { listeners, tls, ..Default::default() }));
            let entry = ConfigEntry { body, ..ConfigEntry::new(EntryKind::ApiGateway, "edge") };
            let EntryBody::ApiGateway(sent) = entry.restricted_for(5).unwrap_or(entry).body else { panic!() };
            sent.listeners.len()
        };
        let tls = GatewayTls { enabled: true, ..Default::default() };
        assert_eq!(
            [listeners("http", None), listeners("grpc", None), listeners("http", Some(tls))],
            [1, 0, 0]
        );
    }

    #[test]
    fn a_route_keeps_its_requests_and_denies_them() {
        let rule = HttpRule {
            matches: vec![Default::default()],
            services: vec![Default::default()],
            ..Default::default()
        };
        let mut route = crate::entry::HttpRoute { rules: vec![rule], ..Default::default() };
        route.rules[0].filters.access = vec![Default::default()];
        let body = EntryBody::HttpRoute(Box::new(route));
        let entry = ConfigEntry { body, ..ConfigEntry::new(EntryKind::HttpRoute, "admin") };
        let EntryBody::HttpRoute(route) = entry.restricted_for(3).unwrap().body else { panic!() };
        let [rule] = &route.rules[..] else { panic!("{route:?}") };
        let status = rule.filters.policy.direct_response.as_ref().map(|response| response.status);
        assert_eq!((rule.matches.len(), rule.services.len(), status), (1, 0, Some(403)));
    }

    #[test]
    fn the_denial_covers_every_peer_partition_and_group_that_the_entry_names() {
        let mut entry = intentions(Unknown::field(99, true, b"x"));
        let EntryBody::ServiceIntentions(body) = &mut entry.body else { panic!() };
        let web = body.sources[0].clone();
        body.sources = vec![
            IntentionSource { peer: "west".into(), ..web.clone() },
            IntentionSource { partition: "shop".into(), ..web.clone() },
            IntentionSource { name: ANY.into(), namespace: ANY.into(), sameness_group: "all".into(), ..web },
        ];
        let EntryBody::ServiceIntentions(body) = entry.restricted_for(3).unwrap().body else { panic!() };
        assert!(body.sources.iter().all(|s| s.action == "deny"));
        let wildcards = body.sources.iter().filter(|s| s.name == ANY && s.namespace == ANY);
        let origins: Vec<_> =
            wildcards.map(|s| format!("{}{}{}", s.partition, s.peer, s.sameness_group)).collect();
        assert_eq!(origins, ["all", "", "west", "shop"]);
    }

    #[test]
    fn an_older_agent_never_gets_a_mesh_entry_without_its_curves() {
        use crate::{
            command::Command,
            entry::{Mesh, MeshDirectionTls, MeshTls},
        };
        let mesh = |ecdh_curves| {
            let side = MeshDirectionTls { min_version: "TLSv1_3".into(), ecdh_curves, ..Default::default() };
            let tls = Some(MeshTls { outgoing: Some(side), ..Default::default() });
            let body = EntryBody::Mesh(Box::new(Mesh { tls, ..Default::default() }));
            ConfigEntry { body, ..ConfigEntry::new(EntryKind::Mesh, "mesh") }
        };
        let (plain, with_curves) = (mesh(Vec::new()), mesh(vec!["P-384".into()]));
        assert_eq!([plain.format_of_agents(), with_curves.format_of_agents()], [FIRST, 6]);
        let set = crate::command::EntryChange::Set { entry: with_curves.clone(), cas: None };
        assert_eq!(Command::Revised(Box::new(Command::EntryChanges(vec![set]))).format_of_agents(), 6);
        for reader in FIRST..6 {
            assert!(with_curves.restricted_for(reader).is_none());
            assert!(codec::encode_for(reader, &with_curves).is_err());
            assert!(codec::encode_for(reader, &plain).is_ok());
        }
    }

    /// Checks that every config entry kind can be encoded for every format that agents may have when it is written. Otherwise an older
    /// agent's proxies would keep stale rules.
    ///
    /// If this fails for a kind with a new critical field, handle that kind in `close`.
    #[test]
    fn every_declared_field_has_a_form_for_every_older_agent() {
        for kind in EntryKind::ALL {
            let entry = ConfigEntry { body: kind.sample(), ..ConfigEntry::new(*kind, "web") };
            for reader in entry.format_of_agents()..FORMAT {
                codec::encode_for(reader, entry.restricted_for(reader).as_ref().unwrap_or(&entry)).unwrap();
            }
        }
    }
}
