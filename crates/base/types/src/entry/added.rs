//! Handles the `added` fields of config entries, which are unknown to Consul clients and to agents that support only format 1 or 2.

use super::{ApiGatewayListener, EntryBody, IntentionSource, Origin, Sink, Value};
use crate::names::{Opaque, Str};
use std::collections::BTreeSet;

impl EntryBody {
    /// Makes the entry safe for an older agent that ignores the added fields: the agent must not admit a caller that the full entry denies.
    pub fn restrict_to_released_fields(&mut self) {
        match self {
            Self::ServiceIntentions(b) => {
                let everywhere = b.jwt.as_ref().is_some_and(is_extended);
                for source in b.sources.iter_mut().filter(|s| everywhere || is_extended::<IntentionSource>(s))
                {
                    source.action = Str::new_static("deny");
                    source.permissions.clear();
                }
                if b.sources.is_empty() {
                    b.jwt = None;
                }
            }
            Self::ServiceDefaults(b) if !b.ports.is_empty() || b.plaintext_intentions => {
                b.mutual_tls_mode = Str::new_static("strict");
            }
            Self::ServiceRouter(b) => b.routes.retain(|r| !r.matches.as_ref().is_some_and(is_extended)),
            Self::ApiGateway(b) => b.listeners.retain(|l| !is_extended::<ApiGatewayListener>(l)),
            Self::HttpRoute(b) => {
                let restricts = |rule: &super::HttpRule| {
                    let mut filters = rule.services.iter().map(|s| &s.filters).chain([&rule.filters]);
                    let policy = &rule.filters.policy;
                    filters.any(|f| f.jwt.as_ref().is_some_and(is_extended))
                        || !rule.filters.access.is_empty()
                        || rule.priority != 0
                        || rule.services.iter().any(|s| s.port != 0)
                        || is_extended(&rule.matches)
                        || policy.direct_response.is_some()
                        || policy.redirect.is_some()
                };
                // If any rule restricts access, drop all rules. Dropping only that rule could let a broader rule match its requests.
                if b.rules.iter().any(restricts) || !b.external_services.is_empty() {
                    b.rules.clear();
                }
            }
            Self::TcpRoute(b) => b.services.clear(),
            // These kinds have no added field that affects access control.
            Self::ServiceDefaults(_)
            | Self::ProxyDefaults(_)
            | Self::Mesh(_)
            | Self::ServiceResolver(_)
            | Self::ServiceSplitter(_)
            | Self::IngressGateway(_)
            | Self::TerminatingGateway(_)
            | Self::ExportedServices(_)
            | Self::SamenessGroup(_)
            | Self::JwtProvider(_)
            | Self::BoundApiGateway(_)
            | Self::InlineCertificate(_)
            | Self::FileSystemCertificate(_)
            | Self::RequestLimit(_)
            | Self::RateLimit(_)
            | Self::ProductUsage(_) => {}
        }
    }

    /// Whether the entry sets any field that was added to its record type after that type's first release.
    pub fn has_added_fields(&self) -> bool {
        let mut added = AddedFields::default();
        self.show_fields(&mut added);
        added.any
    }

    /// The names of the fields in use that Consul does not have.
    pub fn praetor_fields(&self) -> BTreeSet<&'static str> {
        let mut added = AddedFields::default();
        self.show_fields(&mut added);
        added.praetor
    }
}

fn is_extended<T: Value>(value: &T) -> bool {
    let mut added = AddedFields::default();
    value.show(&mut added);
    added.any
}

/// A sink that records which added fields are set, and discards all values.
#[derive(Default)]
struct AddedFields {
    any: bool,
    praetor: BTreeSet<&'static str>,
}

impl Sink for AddedFields {
    fn added(&mut self, name: &'static str, origin: Origin) -> bool {
        self.any = true;
        if origin == Origin::Praetor {
            self.praetor.insert(name);
        }
        origin == Origin::Consul
    }
    fn begin_object(&mut self) {}
    fn key(&mut self, _: &str) {}
    fn end_object(&mut self) {}
    fn begin_list(&mut self) {}
    fn end_list(&mut self) {}
    fn null(&mut self) {}
    fn bool(&mut self, _: bool) {}
    fn i64(&mut self, _: i64) {}
    fn u64(&mut self, _: u64) {}
    fn decimal(&mut self, _: i64, _: u32) {}
    fn str(&mut self, _: &str) {}
    fn span(&mut self, _: i64) {}
    fn opaque(&mut self, _: &Opaque) {}
}
