//! Classifies failed requests. The API tells these cases apart only by their text; this is the one module that matches on it.

/// Error texts that indicate a problem with the whole cluster or the token rather than with one request.
const OUTAGES: [&str; 6] = [
    "No cluster leader",
    "No known Consul servers",
    "leadership lost",
    "rpc error getting client",
    "rate limit exceeded",
    "(ACL not found)",
];

/// A cause of failure that a migration handles specially. A message can match more than one.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Cause<'a> {
    /// The endpoint belongs to a feature that is turned off.
    FeatureDisabled,
    /// The endpoint needs the service mesh, which is turned off.
    MeshDisabled,
    /// This version or edition does not have this kind of config entry.
    UnknownEntryKind(&'a str),
    /// The cluster's release treats the namespace `*` as a literal name.
    NoWildcardNamespace,
    /// The response is larger than the client accepts.
    ResponseTooLarge,
    /// The servers are set up for a migration, and refuse a write to what Consul owns.
    OwnedByConsul,
    /// The cluster or the token is unusable, so every further write would fail too.
    Outage,
}

impl Cause<'_> {
    /// Whether `message` reports this cause. `message` must be formatted by [`crate::cluster::refusal`].
    pub(crate) fn matches(self, message: &str) -> bool {
        match self {
            Self::FeatureDisabled => message.contains("must be enabled"),
            Self::MeshDisabled => message.contains("Connect must be enabled"),
            Self::UnknownEntryKind(kind) => message.contains(&format!("invalid config entry kind: {kind}")),
            Self::NoWildcardNamespace => message.contains(r#"Namespace "*" does not exist"#),
            Self::ResponseTooLarge => message.contains("length limit exceeded"),
            Self::OwnedByConsul => message.contains("Consul owns this data"),
            Self::Outage => OUTAGES.iter().any(|outage| message.contains(outage)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Cause::*;

    #[test]
    fn messages_are_classified() {
        let all = [
            FeatureDisabled,
            MeshDisabled,
            NoWildcardNamespace,
            UnknownEntryKind("jwt-provider"),
            ResponseTooLarge,
            Outage,
        ];
        for (message, causes) in [
            (
                "status 500 (Connect must be enabled in order to use this endpoint)",
                vec![FeatureDisabled, MeshDisabled],
            ),
            ("status 500 (peering must be enabled to use this endpoint)", vec![FeatureDisabled]),
            ("status 500 (invalid config entry kind: jwt-provider)", vec![UnknownEntryKind("jwt-provider")]),
            ("status 500 (invalid config entry kind: mesh)", vec![]),
            ("Get \"http://agent/v1/kv/\": length limit exceeded", vec![ResponseTooLarge]),
            (
                r#"status 400 (Namespace "*" does not exist in partition "default")"#,
                vec![NoWildcardNamespace],
            ),
            (r#"status 400 (Partition "shop" does not exist)"#, vec![]),
            ("status 500 (No cluster leader)", vec![Outage]),
            ("status 403 (ACL not found)", vec![Outage]),
            ("status 403 (token does not exist: ACL not found)", vec![]),
        ] {
            assert_eq!(
                all.into_iter().filter(|cause| cause.matches(message)).collect::<Vec<_>>(),
                causes,
                "{message}"
            );
        }
    }
}
