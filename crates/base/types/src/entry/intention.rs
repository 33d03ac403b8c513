//! service-intentions.
#![allow(missing_docs, reason = "fields are those of the public API, whose reference explains them")]

use super::{
    ServiceRef,
    fields::{fields, record},
};
use crate::{
    names::{Str, Tenancy},
    record::Map,
};
use serde::{Deserialize, Serialize};

record!(
    /// A claim that a token must hold.
    ClaimVerification {
        path: Vec<Str> = "Path" keep,
        value: Str = "Value" keep,
    } added {
        /// An element of a list claim, instead of `Value`.
        contains: Str = "Contains" praetor,
    }
);
record!(
    /// An accepted issuer.
    IntentionJwtProvider {
        name: Str = "Name" omit,
        verify_claims: Vec<ClaimVerification> = "VerifyClaims" | "verify_claims" omit,
    }
);
record!(
    /// Tokens that a request must carry.
    IntentionJwt {
        providers: Vec<IntentionJwtProvider> = "Providers" omit,
    }
);
record!(
    /// A condition on a header.
    IntentionHeaderMatch {
        name: Str = "Name" keep,
        present: bool = "Present" omit,
        exact: Str = "Exact" omit,
        prefix: Str = "Prefix" omit,
        suffix: Str = "Suffix" omit,
        contains: Str = "Contains" omit,
        regex: Str = "Regex" omit,
        invert: bool = "Invert" omit,
        ignore_case: bool = "IgnoreCase" | "ignore_case" omit,
    }
);
record!(
    /// Conditions on a request.
    IntentionHttp {
        path_exact: Str = "PathExact" | "path_exact" omit,
        path_prefix: Str = "PathPrefix" | "path_prefix" omit,
        path_regex: Str = "PathRegex" | "path_regex" omit,
        header: Vec<IntentionHeaderMatch> = "Header" omit,
        methods: Vec<Str> = "Methods" omit,
    }
);
record!(
    /// Conditions that Consul lacks. Each one that is set must hold, and a list holds if any of its items does.
    IntentionConditions {} added {
        /// Addresses or CIDR blocks of the connection's peer.
        ips: Vec<Str> = "IPs" praetor,
        /// The same for the client's address in `X-Forwarded-For`.
        remote_ips: Vec<Str> = "RemoteIPs" | "remote_ips" praetor,
        /// Ports of the application.
        ports: Vec<u32> = "Ports" praetor,
        /// Host names, ignoring case. One may start or end with `*`.
        hosts: Vec<Str> = "Hosts" praetor,
        /// Whether the caller presents a mesh certificate.
        mutual_tls: Option<bool> = "MutualTLS" | "mutual_tls" praetor,
    }
);
record!(
    /// Requests that a permission does not match.
    IntentionExclusion {
        conditions: IntentionConditions = "" flat,
        http: Option<IntentionHttp> = "HTTP" omit,
        jwt: Option<IntentionJwt> = "JWT" omit,
    }
);
record!(
    /// What requests may do.
    IntentionPermission {
        action: Str = "Action" keep,
        http: Option<IntentionHttp> = "HTTP" omit,
        jwt: Option<IntentionJwt> = "JWT" omit,
    } added {
        conditions: IntentionConditions = "" flat,
        /// The permission matches only if none of these does.
        not: Vec<IntentionExclusion> = "Not" praetor,
    }
);
/// One source.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
#[serde(from = "StoredSource", into = "StoredSource")]
pub struct IntentionSource {
    pub name: Str,
    pub action: Str,
    pub permissions: Vec<IntentionPermission>,
    pub precedence: i64,
    pub legacy_id: Str,
    pub source_type: Str,
    pub description: Str,
    pub legacy_meta: Map,
    pub legacy_create_time: Str,
    pub legacy_update_time: Str,
    pub peer: Str,
    pub sameness_group: Str,
    /// As it was written, `""` for that of the destination.
    pub namespace: Str,
    /// As it was written, `""` for that of the destination.
    pub partition: Str,
}
fields!(IntentionSource {
    name: "Name" keep,
    action: "Action" omit,
    permissions: "Permissions" omit,
    precedence: "Precedence" keep,
    legacy_id: "LegacyID" | "legacy_id" omit,
    source_type: "Type" keep,
    description: "Description" omit,
    legacy_meta: "LegacyMeta" | "legacy_meta" omit,
    legacy_create_time: "LegacyCreateTime" | "legacy_create_time" omit,
    legacy_update_time: "LegacyUpdateTime" | "legacy_update_time" omit,
    peer: "Peer" omit,
    sameness_group: "SamenessGroup" | "sameness_group" omit,
    namespace: "Namespace" omit,
    partition: "Partition" omit,
});

impl IntentionSource {
    /// Who owns the source, by the owner of the destination. The namespace `*` is any of the partition.
    pub fn owner(&self, destination: &Tenancy) -> Tenancy {
        destination.named(&self.partition, &self.namespace)
    }

    /// Whether it says itself who owns the source, which the first release does not understand.
    pub fn names_its_owner(&self) -> bool {
        !(self.namespace.is_empty() && self.partition.is_empty())
    }
}

/// Stored as the peer of a source that allows a sameness group. Older agents ignore groups and would allow the local service of that
/// name; they never match a peer. Other sources of a group only restrict what such an agent allows.
const GROUP_PEER: &str = "\0";

/// A source as the first release stores it, but for an owner of its own.
#[derive(Serialize, Deserialize)]
#[serde(rename = "IntentionSource")]
struct StoredSource {
    name: ServiceRef,
    action: Str,
    permissions: Vec<IntentionPermission>,
    precedence: i64,
    legacy_id: Str,
    source_type: Str,
    description: Str,
    legacy_meta: Map,
    legacy_create_time: Str,
    legacy_update_time: Str,
    peer: Str,
    sameness_group: Str,
}

impl From<IntentionSource> for StoredSource {
    fn from(mut s: IntentionSource) -> Self {
        if s.peer.is_empty() && !s.sameness_group.is_empty() && s.action == "allow" {
            s.peer = Str::new_static(GROUP_PEER);
        }
        let name = ServiceRef { name: s.name, namespace: s.namespace, partition: s.partition };
        Self {
            name,
            action: s.action,
            permissions: s.permissions,
            precedence: s.precedence,
            legacy_id: s.legacy_id,
            source_type: s.source_type,
            description: s.description,
            legacy_meta: s.legacy_meta,
            legacy_create_time: s.legacy_create_time,
            legacy_update_time: s.legacy_update_time,
            peer: s.peer,
            sameness_group: s.sameness_group,
        }
    }
}

impl From<StoredSource> for IntentionSource {
    fn from(mut s: StoredSource) -> Self {
        if s.peer == GROUP_PEER && !s.sameness_group.is_empty() {
            s.peer = Str::default();
        }
        let ServiceRef { name, namespace, partition } = s.name;
        Self {
            name,
            action: s.action,
            permissions: s.permissions,
            precedence: s.precedence,
            legacy_id: s.legacy_id,
            source_type: s.source_type,
            description: s.description,
            legacy_meta: s.legacy_meta,
            legacy_create_time: s.legacy_create_time,
            legacy_update_time: s.legacy_update_time,
            peer: s.peer,
            sameness_group: s.sameness_group,
            namespace,
            partition,
        }
    }
}

record!(
    /// Who may talk to a service.
    ServiceIntentions {
        sources: Vec<IntentionSource> = "Sources" keep,
        jwt: Option<IntentionJwt> = "JWT" omit,
    } added {
        /// The client wrote `dry_run_sources` as `Sources`.
        dry_run: bool = "DryRun" | "dry_run" praetor,
        /// Counted but not enforced. They are evaluated with `sources`, and replace those of the same name.
        dry_run_sources: Vec<IntentionSource> = "DryRunSources" | "dry_run_sources" praetor,
    }
);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        codec,
        entry::{ConfigEntry, EntryBody, EntryKind},
    };

    #[test]
    fn an_older_agent_does_not_read_an_allowed_group_as_local() {
        for (action, local) in [("allow", false), ("deny", true)] {
            let (name, sameness_group) = ("web".into(), "all".into());
            let source =
                IntentionSource { name, sameness_group, action: action.into(), ..Default::default() };
            let bytes = codec::encode(&source).unwrap();
            assert_eq!(codec::decode::<StoredSource>(&bytes).unwrap().peer.is_empty(), local);
            assert_eq!(codec::decode::<IntentionSource>(&bytes).unwrap(), source);
        }
    }

    #[test]
    fn owners_are_stored_beside_names() {
        let plain =
            IntentionSource { name: "web".into(), action: "allow".into(), ..IntentionSource::default() };
        for (namespace, partition, format) in
            [("", "", 1), ("shop", "", 2), ("", "far", 2), ("*", "far", 2), ("default", "default", 2)]
        {
            let source =
                IntentionSource { namespace: namespace.into(), partition: partition.into(), ..plain.clone() };
            let bytes = codec::encode(&source).unwrap();
            assert_eq!(codec::decode::<IntentionSource>(&bytes).unwrap(), source);
            let mut entry = ConfigEntry::new(EntryKind::ServiceIntentions, "db");
            entry.body = EntryBody::ServiceIntentions(Box::new(ServiceIntentions {
                sources: vec![source],
                ..Default::default()
            }));
            assert_eq!(entry.format(), format, "{namespace}/{partition}");
        }
    }
}
