//! Built-in policies, and the rules generated for identities and templated policies.

use super::{AclPolicy, GLOBAL_MANAGEMENT, GLOBAL_READ_ONLY, NodeIdentity, ServiceIdentity, TemplatedPolicy};
use crate::{
    names::{Str, Tenancy},
    record::RaftIndex,
};
use std::fmt::Write as _;

/// Maximum name length in a service or node identity.
pub const IDENTITY_NAME_MAX: usize = 256;

/// A policy template.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Template {
    /// Template name.
    pub name: &'static str,
    /// The ID exposed to clients.
    pub id: &'static str,
    /// Whether the template takes the variable `name`.
    pub has_name: bool,
    /// Human-readable description.
    pub description: &'static str,
    rules: &'static str,
}

/// The placeholder for the `name` variable.
const NAME: &str = "{{.Name}}";
const SCHEMA: &str = r##"{
	"type": "object",
	"properties": {
		"name": { "type": "string", "$ref": "#/definitions/min-length-one" }
	},
	"required": ["name"],
	"definitions": {
		"min-length-one": { "type": "string", "minLength": 1 }
	}
}"##;

const SERVICE: &str = "service \"{{.Name}}\" {\n\tpolicy = \"write\"\n}\nservice \"{{.Name}}-sidecar-proxy\" {\n\tpolicy = \"write\"\n}\nservice_prefix \"\" {\n\tpolicy = \"read\"\n}\nnode_prefix \"\" {\n\tpolicy = \"read\"\n}";
const NODE: &str =
    "node \"{{.Name}}\" {\n\tpolicy = \"write\"\n}\nservice_prefix \"\" {\n\tpolicy = \"read\"\n}";

/// All templates.
pub const TEMPLATES: [Template; 6] = [
    Template {
        name: "builtin/api-gateway",
        id: "00000000-0000-0000-0000-000000000008",
        has_name: true,
        description: "Gives the token or role permissions to read services and nodes, to see the mesh and to run an API gateway of this name.",
        rules: "mesh = \"read\"\nnode_prefix \"\" {\n\tpolicy = \"read\"\n}\nservice_prefix \"\" {\n\tpolicy = \"read\"\n}\nservice \"{{.Name}}\" {\n\tpolicy = \"write\"\n}",
    },
    Template {
        name: "builtin/dns",
        id: "00000000-0000-0000-0000-000000000005",
        has_name: false,
        description: "Gives the token or role permissions to find services, nodes and prepared queries by DNS.",
        rules: "node_prefix \"\" {\n\tpolicy = \"read\"\n}\nservice_prefix \"\" {\n\tpolicy = \"read\"\n}\nquery_prefix \"\" {\n\tpolicy = \"read\"\n}",
    },
    Template {
        name: "builtin/node",
        id: "00000000-0000-0000-0000-000000000004",
        has_name: true,
        description: "Gives the token or role permissions of an agent: to register its node, and to read all services.",
        rules: NODE,
    },
    Template {
        name: "builtin/nomad-client",
        id: "00000000-0000-0000-0000-000000000009",
        has_name: false,
        description: "Gives the token or role permissions that Nomad's clients need.",
        rules: "agent_prefix \"\" {\n\tpolicy = \"read\"\n}\nnode_prefix \"\" {\n\tpolicy = \"read\"\n}\nservice_prefix \"\" {\n\tpolicy = \"write\"\n}\nkey_prefix \"\" {\n\tpolicy = \"read\"\n}",
    },
    Template {
        name: "builtin/nomad-server",
        id: "00000000-0000-0000-0000-000000000006",
        has_name: false,
        description: "Gives the token or role permissions that Nomad's servers need.",
        rules: "acl = \"write\"\nagent_prefix \"\" {\n\tpolicy = \"read\"\n}\nnode_prefix \"\" {\n\tpolicy = \"read\"\n}\nservice_prefix \"\" {\n\tpolicy = \"write\"\n}",
    },
    Template {
        name: "builtin/service",
        id: "00000000-0000-0000-0000-000000000003",
        has_name: true,
        description: "Gives the token or role permissions to register a service and its sidecar proxy, and to find all others.",
        rules: SERVICE,
    },
];

/// The error for an invalid `name` variable in a templated policy. The message to the client prefixes it with the template's name.
#[derive(PartialEq, Eq, Debug, thiserror::Error)]
#[error("{kind} identity {name:?} has an invalid name. {IDENTITY_NAMES}")]
pub struct InvalidIdentityName {
    kind: &'static str,
    name: String,
}

impl Template {
    /// Looks up a template by name.
    pub fn of_name(name: &str) -> Option<&'static Self> {
        TEMPLATES.iter().find(|t| t.name == name)
    }
    /// Returns the template source, with `{{.Name}}` for the variable.
    pub fn text(&self) -> &'static str {
        self.rules
    }
    /// Returns the JSON schema of the template's variables, or `""` if it has none.
    pub fn schema(&self) -> &'static str {
        if self.has_name { SCHEMA } else { "" }
    }
    /// Renders the rules for `name`, which must be valid.
    pub fn rules(&self, name: &str) -> String {
        self.rules.replace(NAME, name)
    }
    /// Validates the `name` variable.
    ///
    /// # Errors
    /// The name is not valid for an identity.
    pub fn check(&self, name: &str) -> Result<(), InvalidIdentityName> {
        let kind = match self.name {
            _ if !self.has_name || is_identity_name(name) => return Ok(()),
            "builtin/node" => "node",
            "builtin/api-gateway" => "api gateway",
            _ => "service",
        };
        Err(InvalidIdentityName { kind, name: name.to_owned() })
    }
}

/// Error text that describes valid identity names.
pub const IDENTITY_NAMES: &str = "Only lowercase alphanumeric characters, '-' and '_' are allowed";

/// Whether `name` is valid for an identity. Names are restricted because they are interpolated into rules.
pub fn is_identity_name(name: &str) -> bool {
    let end = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit();
    let bytes = name.as_bytes();
    match (bytes.first(), bytes.last()) {
        (Some(first), Some(last)) => {
            name.len() <= IDENTITY_NAME_MAX
                && end(*first)
                && end(*last)
                && bytes.iter().all(|b| end(*b) || matches!(b, b'-' | b'_'))
        }
        _ => false,
    }
}

/// Rules of a service identity.
pub fn service_rules(identity: &ServiceIdentity) -> String {
    SERVICE.replace(NAME, &identity.service)
}

/// Rules of a node identity.
pub fn node_rules(identity: &NodeIdentity) -> String {
    NODE.replace(NAME, &identity.node)
}

/// Rules of a templated policy, `None` if there is no such template.
pub fn templated_rules(policy: &TemplatedPolicy) -> Option<String> {
    Template::of_name(&policy.template).map(|template| template.rules(&policy.name))
}

/// Returns rules that grant `level` on every resource.
fn everything(level: &str) -> String {
    let mut out = format!("acl = \"{level}\"\n");
    for resource in ["agent", "event", "key", "node", "query", "service", "session"] {
        let intentions =
            if resource == "service" { format!("\n\tintentions = \"{level}\"") } else { String::new() };
        let _ = writeln!(out, "{resource}_prefix \"\" {{\n\tpolicy = \"{level}\"{intentions}\n}}");
    }
    for resource in ["keyring", "mesh", "operator", "peering"] {
        let _ = writeln!(out, "{resource} = \"{level}\"");
    }
    out
}

/// Returns the built-in policy with this ID. It applies in every namespace.
pub fn policy(id: &str) -> Option<AclPolicy> {
    let (name, description, level) = match id {
        GLOBAL_MANAGEMENT => ("global-management", "A policy that grants unlimited access", "write"),
        GLOBAL_READ_ONLY => {
            ("builtin/global-read-only", "A policy that grants unlimited read-only access", "read")
        }
        _ => return None,
    };
    Some(AclPolicy {
        id: Str::new(id),
        name: Str::new_static(name),
        description: Str::new_static(description),
        rules: Str::from(everything(level)),
        datacenters: Vec::new(),
        tenancy: Tenancy::default(),
        index: RaftIndex { create: 1, modify: 1 },
        ..Default::default()
    })
}

/// Whether a policy is built in.
pub fn is_builtin(id: &str) -> bool {
    id == GLOBAL_MANAGEMENT || id == GLOBAL_READ_ONLY
}
