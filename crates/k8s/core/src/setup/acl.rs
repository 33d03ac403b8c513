//! The policies, roles, auth methods and binding rules of a release.

mod repair;

pub use repair::Repair;

use super::SecretKey;
use crate::install::{NamespaceMapping, Servers};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use types::names::DEFAULT;

/// The description prefix of every object that the job manages.
pub const MANAGED: &str = "Managed by the Helm chart";

/// The input of the setup job that creates the release's ACL objects.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Acls {
    /// How to reach the servers.
    pub servers: Servers,
    /// The Secret key that holds the job's own ACL token.
    pub token: SecretKey,
    /// The prefix of the names of the release's objects.
    pub full_name: String,
    /// The local datacenter.
    pub datacenter: String,
    /// The primary datacenter. Set only in a secondary datacenter.
    pub primary: Option<Primary>,
    /// The admin partition, if partitions are on.
    pub partition: Option<String>,
    /// Whether cluster peering is on.
    #[serde(default)]
    pub peering: bool,
    /// Whether Consul namespaces are on.
    pub namespaces_enabled: bool,
    /// How the Kubernetes namespaces of mesh pods map to Consul namespaces.
    pub namespaces: NamespaceMapping,
    /// Whether the anonymous token may discover services.
    /// Calls from other datacenters need this, because a local token counts as anonymous there.
    pub anonymous_read: bool,
    /// The address at which the local servers reach the Kubernetes API server.
    pub kubernetes_host: String,
    /// The Secret with the service account token that the servers use for TokenReview calls.
    pub reviewer_secret: String,
    /// The selector of the binding rule for mesh pods. `None` without injection.
    pub pod_selector: Option<String>,
    /// The components that need permissions.
    pub components: Vec<Component>,
}

/// The primary datacenter, seen from a secondary.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Primary {
    /// The name of the primary datacenter.
    pub datacenter: String,
    /// The address at which the primary datacenter's servers reach this cluster's API server.
    pub kubernetes_host: String,
}

/// A part of the release that has permissions of its own.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Component {
    /// The name of the component's ServiceAccount, without the release's prefix.
    pub name: String,
    /// The component's function, which determines its ACL rules.
    pub duty: Duty,
    /// The Secret with the component's token. If `None`, the component logs in.
    #[serde(default)]
    pub token: Option<SecretKey>,
}

/// The function of a component.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase", deny_unknown_fields)]
pub enum Duty {
    /// A server agent, which also answers DNS queries.
    Server,
    /// A client agent, which also answers DNS queries.
    Client,
    /// Replication into secondary datacenters. The ACL setup job of a secondary uses the same permissions.
    Replication,
    /// The snapshot agent beside each server.
    SnapshotAgent,
    /// The controller.
    Controller,
    /// Catalog sync.
    SyncCatalog {
        /// The node that holds synced services.
        node: String,
        /// Whether catalog sync registers services in Consul.
        to_consul: bool,
    },
    /// A mesh gateway.
    MeshGateway {
        /// The gateway's service name.
        service: String,
    },
    /// An ingress gateway.
    IngressGateway {
        /// The gateway's Consul namespace.
        namespace: String,
    },
    /// A terminating gateway. Users add `service:write` on the linked services to its role.
    TerminatingGateway {
        /// The gateway's Consul namespace.
        namespace: String,
    },
}

/// The credentials with which servers call the TokenReview API.
pub struct Reviewer {
    /// The cluster's CA certificate.
    pub ca_cert: String,
    /// A service account token.
    pub jwt: String,
}

/// An auth method and all binding rules that the job manages for it.
pub struct AuthMethod {
    /// The auth method's name.
    pub name: String,
    /// The auth method's datacenter, or `None` for the local one.
    pub datacenter: Option<String>,
    /// The auth method's Consul namespace.
    pub namespace: String,
    /// The request body that writes the auth method.
    pub body: MethodRequest,
    /// The request bodies that write the binding rules.
    pub rules: Vec<BindingRule>,
}

impl AuthMethod {
    /// Returns the request body with `mark` as its description.
    pub fn marked(&self, mark: &str) -> Value {
        let mut body = serde_json::json!(self.body);
        body["Description"] = mark.into();
        body
    }
}

/// The body that writes an auth method. It is not `Debug`, because it holds the reviewer's token.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct MethodRequest {
    name: String,
    #[serde(rename = "Type")]
    kind: &'static str,
    description: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    token_locality: Option<&'static str>,
    config: MethodConfig,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct MethodConfig {
    host: String,
    #[serde(rename = "CACert")]
    ca_cert: String,
    #[serde(rename = "ServiceAccountJWT")]
    jwt: String,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    map_namespaces: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    consul_namespace_prefix: Option<String>,
}

/// A binding rule. It has an ID only once it is stored.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct BindingRule {
    #[serde(rename = "ID", skip_serializing)]
    id: Option<String>,
    auth_method: String,
    description: String,
    bind_type: String,
    bind_name: String,
    selector: String,
}

fn rule(resource: &str, name: &str, policy: &str) -> String {
    format!("{resource} {} {{ policy = \"{policy}\" }}", Value::from(name))
}

fn block(kind: &str, name: &str, rules: &[String]) -> String {
    let body: String = rules.iter().flat_map(|rule| rule.lines()).map(|line| format!("  {line}\n")).collect();
    format!("{kind} {} {{\n{body}}}", Value::from(name))
}

fn in_all_namespaces(rules: &[String]) -> String {
    block("namespace_prefix", "", rules)
}

impl Acls {
    /// Returns the name of an ACL policy or role. Their names are shared by all datacenters, so a secondary appends its datacenter name.
    pub fn global_name(&self, component: &str, kind: &str) -> String {
        let suffix = if self.primary.is_some() { format!("-{}", self.datacenter) } else { String::new() };
        format!("{}-{component}-{kind}{suffix}", self.full_name)
    }

    /// Returns rules for reading all services and nodes. In the default partition they cover all partitions; other partitions rely on
    /// exported services.
    pub fn discovery_rules(&self) -> String {
        let rules = in_all_namespaces(&[rule("service_prefix", "", "read"), rule("node_prefix", "", "read")]);
        self.in_all_partitions(rules)
    }

    fn in_all_partitions(&self, rules: String) -> String {
        if self.partition.as_deref() == Some("default") {
            block("partition_prefix", "", &[rules])
        } else {
            rules
        }
    }

    /// Renders the ACL policy rules of a component.
    pub fn rules(&self, component: &Component) -> String {
        let write = |resource: &str| format!("{resource} = \"write\"");
        let services = |policy, intentions| {
            format!("service_prefix \"\" {{ policy = \"{policy}\" intentions = \"{intentions}\" }}")
        };
        let own_service =
            |namespace| block("namespace", namespace, &[rule("service", &component.name, "write")]);
        let rules = match &component.duty {
            Duty::Server => {
                vec![
                    rule("node_prefix", &format!("{}-server-", self.full_name), "write"),
                    self.discovery_rules(),
                ]
            }
            Duty::Client => vec![rule("node_prefix", "", "write"), self.discovery_rules()],
            Duty::Replication => vec![
                write("acl"),
                write("operator"),
                rule("agent_prefix", "", "read"),
                rule("node_prefix", "", "write"),
                in_all_namespaces(&[write("acl"), services("read", "read")]),
            ],
            // Saving a snapshot needs `acl:write`, because a snapshot contains all tokens.
            Duty::SnapshotAgent => vec![
                write("acl"),
                rule("key", "consul-snapshot/lock", "write"),
                rule("session_prefix", &format!("{}-server-", self.full_name), "write"),
                rule("service", "consul-snapshot", "write"),
            ],
            Duty::Controller => vec![
                write("acl"),
                write("operator"),
                write("mesh"),
                format!("peering = \"{}\"", if self.peering { "write" } else { "read" }),
                rule("node_prefix", "", "write"),
                in_all_namespaces(&[write("acl"), services("write", "write")]),
            ],
            Duty::SyncCatalog { node, to_consul } => {
                let mut rules = vec![rule("node_prefix", "", "read")];
                let mut inner = vec![rule("service_prefix", "", if *to_consul { "write" } else { "read" })];
                rules.extend(to_consul.then(|| rule("node", node, "write")));
                inner.extend((*to_consul && self.namespaces_enabled).then(|| write("policy")));
                rules.push(in_all_namespaces(&inner));
                rules
            }
            // A mesh gateway needs its own leaf certificate for HTTP services that are exported to peers.
            Duty::MeshGateway { service } if self.peering => {
                let peering = self.in_all_partitions("peering = \"read\"".to_owned());
                vec![write("mesh"), peering, rule("service", service, "write"), self.discovery_rules()]
            }
            Duty::MeshGateway { service } => {
                vec!["mesh = \"read\"".to_owned(), rule("service", service, "write"), self.discovery_rules()]
            }
            Duty::IngressGateway { namespace } => vec![own_service(namespace), self.discovery_rules()],
            Duty::TerminatingGateway { namespace } => {
                vec![own_service(namespace), rule("node_prefix", "", "read")]
            }
        };
        rules.join("\n") + "\n"
    }

    /// The datacenters in which a component's policy applies. Empty means all.
    pub fn datacenters(&self, duty: &Duty) -> Vec<&str> {
        match duty {
            // These components run in secondary datacenters but write to the primary, so their policies apply everywhere.
            Duty::Replication | Duty::Controller => Vec::new(),
            _ => vec![&self.datacenter],
        }
    }

    /// Returns the auth methods in write order. The controller's binding rule comes last, so once the controller can log in, all
    /// other components can too.
    pub fn auth_methods(&self, kubernetes_namespace: &str, reviewer: &Reviewer) -> Vec<AuthMethod> {
        let method = |name: String, host: &str, rules: Vec<(&str, String, String)>| {
            let config = MethodConfig {
                host: host.to_owned(),
                ca_cert: reviewer.ca_cert.clone(),
                jwt: reviewer.jwt.clone(),
                ..MethodConfig::default()
            };
            let rule = |(kind, bind_name, selector)| BindingRule {
                id: None,
                auth_method: name.clone(),
                description: MANAGED.to_owned(),
                bind_type: String::from(kind),
                bind_name,
                selector,
            };
            AuthMethod {
                rules: rules.into_iter().map(rule).collect(),
                body: MethodRequest {
                    name: name.clone(),
                    kind: "kubernetes",
                    description: MANAGED,
                    token_locality: None,
                    config,
                },
                datacenter: None,
                namespace: DEFAULT.to_owned(),
                name,
            }
        };
        let bind = |component: &Component| {
            let selector = format!(
                "serviceaccount.namespace==\"{kubernetes_namespace}\" and serviceaccount.name==\"{}-{}\"",
                self.full_name, component.name
            );
            ("role", self.global_name(&component.name, "acl-role"), selector)
        };

        let mut methods = Vec::new();
        if let Some(selector) = &self.pod_selector {
            let rules = vec![("service", "${serviceaccount.name}".to_owned(), selector.clone())];
            let mut pods =
                method(format!("{}-k8s-auth-method", self.full_name), &self.kubernetes_host, rules);
            match &self.namespaces {
                NamespaceMapping::Off => {}
                NamespaceMapping::Single(namespace) => pods.namespace.clone_from(namespace),
                NamespaceMapping::Mirror { prefix } => {
                    pods.body.config.map_namespaces = true;
                    pods.body.config.consul_namespace_prefix = Some(prefix.clone());
                }
            }
            methods.push(pods);
        }

        let (controllers, others): (Vec<_>, Vec<_>) =
            self.components.iter().filter(|c| c.token.is_none()).partition(|c| c.duty == Duty::Controller);
        let name = format!("{}-k8s-component-auth-method", self.full_name);
        if let Some(primary) = &self.primary {
            methods.push(method(name.clone(), &self.kubernetes_host, others.into_iter().map(bind).collect()));
            if !controllers.is_empty() {
                // The controller writes config entries in the primary datacenter, so it needs a global token.
                let rules = controllers.into_iter().map(bind).collect();
                let mut global =
                    method(format!("{name}-{}", self.datacenter), &primary.kubernetes_host, rules);
                global.body.token_locality = Some("global");
                global.datacenter = Some(primary.datacenter.clone());
                methods.push(global);
            }
        } else {
            let rules = others.into_iter().chain(controllers).map(bind).collect();
            methods.push(method(name, &self.kubernetes_host, rules));
        }
        methods
    }
}

/// Returns the binding rules to create and the IDs of obsolete or duplicate managed rules. User-created rules are left alone.
pub fn rule_changes<'a>(
    wanted: &'a [BindingRule],
    existing: &'a [BindingRule],
) -> (Vec<&'a BindingRule>, Vec<&'a str>) {
    let same = |a: &BindingRule, b: &BindingRule| {
        a.bind_type == b.bind_type && a.bind_name == b.bind_name && a.selector == b.selector
    };
    let create = wanted.iter().filter(|rule| !existing.iter().any(|old| same(rule, old)));
    // Concurrent writers may create a rule twice. They all keep the one with the lowest ID.
    let managed = || existing.iter().filter(|old| old.description == MANAGED);
    let is_duplicate = |old: &BindingRule| managed().any(|other| same(other, old) && other.id < old.id);
    let delete = managed()
        .filter(|old| is_duplicate(old) || !wanted.iter().any(|rule| same(rule, old)))
        .filter_map(|old| old.id.as_deref());
    (create.collect(), delete.collect())
}

#[cfg(test)]
mod tests;
