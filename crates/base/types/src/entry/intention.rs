//! The `service-intentions` config entry.
#![allow(missing_docs, reason = "fields are those of the public API, whose reference explains them")]

use super::fields::{fields, record};
use crate::{
    codec::extensible,
    names::{Str, Tenancy},
    record::Map,
};

record!(
    /// A claim that a JWT must contain.
    ClaimVerification {
        path: Vec<Str> = "Path" keep,
        value: Str = "Value" keep,
    } added {
        /// A value that a list claim must contain. An alternative to `Value`.
        contains: Str = "Contains" praetor => packed(1),
    }
);
record!(
    /// A JWT provider that an intention accepts, with the claims to verify.
    IntentionJwtProvider {
        name: Str = "Name" omit,
        verify_claims: Vec<ClaimVerification> = "VerifyClaims" | "verify_claims" omit,
    }
);
record!(
    /// JWT requirements of a request.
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
    /// Match conditions that Consul lacks. All conditions that are set must match. A list matches if any item matches.
    IntentionConditions {} added {
        /// The source IP addresses or CIDR blocks to match.
        ips: Vec<Str> = "IPs" praetor => packed(1),
        /// Addresses or CIDR blocks of the client in `X-Forwarded-For`.
        remote_ips: Vec<Str> = "RemoteIPs" | "remote_ips" praetor => packed(2),
        /// The ports of the destination application to match.
        ports: Vec<u32> = "Ports" praetor => packed(3),
        /// Host names, matched case-insensitively. A name may start or end with `*`.
        hosts: Vec<Str> = "Hosts" praetor => packed(4),
        /// Whether the caller presents a mesh certificate.
        mutual_tls: Option<bool> = "MutualTLS" | "mutual_tls" praetor => packed(5),
    }
);
record!(
    /// An exception to an intention permission: requests that meet these conditions do not match the permission.
    IntentionExclusion {
        conditions: IntentionConditions = "" flat,
        http: Option<IntentionHttp> = "HTTP" omit,
        jwt: Option<IntentionJwt> = "JWT" omit,
    }
);
record!(
    /// A rule that allows or denies matching requests.
    IntentionPermission {
        action: Str = "Action" keep,
        http: Option<IntentionHttp> = "HTTP" omit,
        jwt: Option<IntentionJwt> = "JWT" omit,
    } added {
        conditions: IntentionConditions = "" flat => packed(1),
        /// Exclusions. The permission does not match a request that matches any exclusion.
        not: Vec<IntentionExclusion> = "Not" praetor => packed(2),
    }
);
extensible! {
    /// The source of an intention.
    #[derive(Clone, Default, PartialEq, Debug)]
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
    }
    added {
        /// The source's namespace; `""` means the destination's namespace.
        pub namespace: Str => packed(1),
        /// The source's partition; `""` means the destination's partition.
        pub partition: Str => packed(2),
    }
    packed in legacy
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
    /// Returns the source's tenancy, with defaults from `destination`. The namespace `*` matches all namespaces of the partition.
    pub fn owner(&self, destination: &Tenancy) -> Tenancy {
        destination.named(&self.partition, &self.namespace)
    }

    /// Whether the intention source names a partition or namespace, which the first release does not support.
    pub fn has_explicit_tenancy(&self) -> bool {
        !(self.namespace.is_empty() && self.partition.is_empty())
    }
}

record!(
    /// The intentions of one destination service.
    ServiceIntentions {
        sources: Vec<IntentionSource> = "Sources" keep,
        jwt: Option<IntentionJwt> = "JWT" omit,
    } added {
        /// Whether the client submitted the entry as a dry run, in which case its `Sources` are stored in `dry_run_sources`.
        dry_run: bool = "DryRun" | "dry_run" praetor => packed(1),
        /// Sources whose decisions are reported in metrics but not enforced. They are evaluated together with `sources`, and override a
        /// source of the same name.
        dry_run_sources: Vec<IntentionSource> = "DryRunSources" | "dry_run_sources" praetor => packed(2),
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
