//! Classifies error responses. The API distinguishes these cases only by their text, and all matching on that text is in this module.

/// Why the agent rejected a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rejection<'a> {
    /// The ACL system has already been bootstrapped.
    AlreadyBootstrapped,
    /// The intention cannot be written through the legacy, ID-based API.
    LegacyIntentionApi,
    /// Plain HTTP was sent to an HTTPS listener.
    HttpsRequired,
    /// The request's namespace does not exist.
    NamespaceNotFound,
    /// During a login, a binding rule produced a bind name that is invalid for the rule's bind type.
    InvalidBindName,
    /// The requested ACL object does not exist.
    ObjectNotFound,
    /// The request's token is unknown.
    TokenNotFound,
    /// The request's token lacks a permission.
    MissingPermission {
        /// The permission, such as `key:write`.
        permission: &'a str,
        /// Name of the resource; empty if it has none.
        name: &'a str,
    },
    /// The rules of a policy are invalid.
    InvalidRules {
        /// The 1-based line of the error.
        line: usize,
        /// The error, without the position and the Consul-compatible wrapper text.
        reason: &'a str,
    },
    /// Any other 401 or 403.
    Denied,
}

impl<'a> Rejection<'a> {
    pub(crate) fn of(status: u16, body: &'a str) -> Option<Self> {
        let has = |text| body.contains(text);
        Some(match status {
            _ if has("bootstrap no longer allowed") => Self::AlreadyBootstrapped,
            401 | 403 if has("does not exist") => Self::ObjectNotFound,
            401 | 403 if has("ACL not found") && !has("bootstrapped") => Self::TokenNotFound,
            401 | 403 => Self::missing_permission(body).unwrap_or(Self::Denied),
            400 if has("HTTPS server") => Self::HttpsRequired,
            400 if body.starts_with("Namespace ") && has(" does not exist") => Self::NamespaceNotFound,
            _ if has("invalid bind name") => Self::InvalidBindName,
            _ if has("legacy intention API") || has("legacy APIs") => Self::LegacyIntentionApi,
            _ => return Self::invalid_rules(body),
        })
    }

    fn invalid_rules(body: &'a str) -> Option<Self> {
        let located = match body.strip_prefix("Failed to parse ACL rules: ") {
            Some(rest) => rest.strip_prefix("At ").or_else(|| rest.strip_prefix("line "))?,
            None => body.strip_prefix("Invalid ")?.split_once(" policy: ")?.1.split_once("; line ")?.1,
        };
        let (position, reason) = located.split_once(": ")?;
        Some(Self::InvalidRules { line: position.split(':').next()?.parse().ok()?, reason })
    }

    fn missing_permission(body: &'a str) -> Option<Self> {
        let (permission, rest) = body.split_once("lacks permission '")?.1.split_once('\'')?;
        let name =
            rest.strip_prefix(" on \"").and_then(|rest| rest.split_once('"')).map_or("", |(name, _)| name);
        Some(Self::MissingPermission { permission, name })
    }
}

const TEMPLATES: &str = "`acl templated-policy list` shows the names, such as builtin/service.";

/// Fragments of Consul-compatible error messages, each with a remedy to show alongside.
const REMEDIES: &[(&str, &str)] = &[
    // This 403 concerns the peering token, so it must not get the advice for ACL tokens.
    (
        "a new peering token must be generated",
        "A peering token works once. Run \"peering generate-token\" in the other cluster.",
    ),
    ("ACL support disabled", "Set acl.enabled = true in the configuration of every agent, and restart them."),
    (
        "No path to datacenter",
        "`catalog datacenters` lists the known datacenters, and `members -wan` their servers.",
    ),
    (
        "not a recognized HTTP API endpoint",
        "Give the agent's address without /v1. If it has none, the agent may be too old for this command.",
    ),
    ("No such ACL policy with", "`acl policy list` shows the policies. For several, repeat the flag."),
    ("No such ACL role with", "`acl role list` shows the roles. For several, repeat the flag."),
    ("A Policy with Name", "Change it with `acl policy update`, or choose another name."),
    ("A Role with Name", "Change it with `acl role update`, or choose another name."),
    ("cannot find auth method with name", "`acl auth-method list` shows the auth methods."),
    ("no such ACL templated policy", TEMPLATES),
    ("invalid templated name", TEMPLATES),
    ("Invalid templated policy Name", TEMPLATES),
    ("Expected: object, given: null", "This templated policy needs a name: add -var name:NAME."),
    ("not a valid UUID", "Generate one with `uuidgen`, or leave it out to get a random one."),
    (
        "config entry lookup: index error",
        "A single argument is an intention's ID. Otherwise give its source and destination.",
    ),
    (
        "invalid session \"",
        "The session has ended or never existed. PUT /v1/session/create returns the ID of a new one.",
    ),
    ("No node found with name", "`members` lists the names of the nodes."),
    ("not found in the Raft configuration", "`operator raft list-peers` shows the IDs and addresses."),
    ("Unknown log level", "The levels are trace, debug, info, warn and error."),
    ("(LAN) error: illegal base64", "A gossip key is in base64. `keygen` generates one."),
    ("failed to decode token", "Give the whole output of `peering generate-token` in the other cluster."),
    ("gzip: invalid header", "Give a file that `snapshot save` wrote, without unpacking it."),
];

pub(crate) fn remedy(body: &str) -> Option<&'static str> {
    REMEDIES.iter().find(|(part, _)| body.contains(part)).map(|(_, remedy)| *remedy)
}
