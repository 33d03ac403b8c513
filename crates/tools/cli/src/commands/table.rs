//! The table of commands, which drives dispatch and all forms of help.

use super::*;
use Entry::Command as C;

/// A command, a group of commands, or a Consul command that is not implemented.
#[derive(Debug)]
pub(crate) enum Entry {
    Command(&'static Command),
    Group { path: &'static str, synopsis: &'static str, about: &'static str },
    Later { path: &'static str, synopsis: &'static str },
}

impl Entry {
    pub(crate) fn path(&self) -> &'static str {
        match self {
            Self::Command(c) => c.path,
            Self::Group { path, .. } | Self::Later { path, .. } => path,
        }
    }

    pub(super) fn synopsis(&self) -> &'static str {
        match self {
            Self::Command(c) => c.synopsis,
            Self::Group { synopsis, .. } | Self::Later { synopsis, .. } => synopsis,
        }
    }

    /// The last word of the path.
    pub(crate) fn name(&self) -> &'static str {
        self.path().rsplit(' ').next().unwrap_or_default()
    }

    /// What follows the path in the usage line.
    pub(super) fn usage(&self) -> &'static str {
        match self {
            Self::Command(c) => c.usage,
            Self::Group { .. } => "<subcommand> [options] [args]",
            Self::Later { .. } => "[options]",
        }
    }

    pub(super) fn description(&self) -> String {
        match self {
            Self::Command(Command { about, .. }) | Self::Group { about, .. } => (*about).to_owned(),
            Self::Later { synopsis, .. } => {
                format!("{synopsis}.\n\nThis command is not implemented in this version.")
            }
        }
    }

    /// The flags, by section heading.
    pub(super) fn flag_sections(&self) -> Vec<(&'static str, Vec<Flag>)> {
        let Self::Command(command) = self else { return Vec::new() };
        let own = command.own_flags();
        let common = command.all_flags().split_off(own.len());
        [("Options", own), ("Common options", common)]
            .into_iter()
            .filter(|(_, flags)| !flags.is_empty())
            .collect()
    }
}

/// The entries directly below a group, sorted by name. The top level is `""`.
pub(crate) fn children(group: &str) -> Vec<&'static Entry> {
    let parent = |entry: &Entry| entry.path().rsplit_once(' ').map_or("", |(parent, _)| parent);
    let mut entries: Vec<_> = ALL.iter().filter(|entry| parent(entry) == group).collect();
    entries.sort_by_key(|entry| entry.path());
    entries
}

/// The entry with the longest name that `words` begin with, and how many words that took.
pub(crate) fn find(words: &[String]) -> Option<(&'static Entry, usize)> {
    let names = words.iter().take_while(|w| !w.starts_with('-')).take(4).collect::<Vec<_>>();
    (1..=names.len()).rev().find_map(|n| {
        let path = names[..n].iter().map(|w| w.as_str()).collect::<Vec<_>>().join(" ");
        ALL.iter().find(|e| e.path() == path).map(|e| (e, n))
    })
}

const fn group(path: &'static str, synopsis: &'static str, about: &'static str) -> Entry {
    Entry::Group { path, synopsis, about }
}
const fn later(path: &'static str, synopsis: &'static str) -> Entry {
    Entry::Later { path, synopsis }
}

/// All commands and groups.
pub(crate) static ALL: &[Entry] = &[
    C(&AGENT),
    group(
        "catalog",
        "Interact with the catalog",
        "This command has subcommands for interacting with Consul's catalog. The\n\
         catalog is the servers' registry of all nodes and services, as opposed to the\n\
         services registered with one agent.",
    ),
    C(&catalog::DATACENTERS),
    C(&catalog::NODES),
    C(&catalog::SERVICES),
    group(
        "completion",
        "Print a shell completion script",
        "Prints a script that completes commands and flags. An existing setup from\n\
         Consul's -autocomplete-install also works when it points to this program.",
    ),
    C(&completion::BASH),
    C(&completion::FISH),
    C(&completion::ZSH),
    C(&force_leave::COMMAND),
    group(
        "import",
        "Import from Istio or App Mesh",
        "Converts the objects of another service mesh to configuration entries.",
    ),
    C(&import::APP_MESH),
    C(&import::ISTIO),
    C(&info::COMMAND),
    C(&join::COMMAND),
    C(&k8s::COMMAND),
    C(&keygen::COMMAND),
    C(&keyring::COMMAND),
    group(
        "kv",
        "Interact with the key-value store",
        "This command has subcommands for reading and writing the key-value store.",
    ),
    C(&kv::get::COMMAND),
    C(&kv::put::COMMAND),
    C(&kv::delete::COMMAND),
    C(&kv::export::COMMAND),
    C(&kv::import::COMMAND),
    C(&kv::changes::COMMAND),
    group(
        "kv history",
        "Keep, compare and restore earlier versions of keys",
        "This command has subcommands for the history of the keys under chosen prefixes.",
    ),
    C(&kv::history::ENABLE),
    C(&kv::history::DISABLE),
    C(&kv::history::PREFIXES),
    C(&kv::history::LIST),
    C(&kv::history::GET),
    C(&kv::history::DIFF),
    C(&kv::history::REVERT),
    C(&kv::history::PURGE),
    group(
        "kv replication",
        "Replicate prefixes from the primary datacenter",
        "This command has subcommands for the read-only KV replicas of a secondary datacenter.",
    ),
    C(&kv::replication::ENABLE),
    C(&kv::replication::DISABLE),
    C(&kv::replication::PREFIXES),
    C(&leave::COMMAND),
    C(&maint::COMMAND),
    C(&man::COMMAND),
    C(&members::COMMAND),
    group(
        "migrate",
        "Migrate from or to Consul",
        "Checks a Consul cluster, and copies data between clusters.",
    ),
    C(&migrate::bridge::COMMAND),
    C(&migrate::check::COMMAND),
    C(&migrate::copy::COMMAND),
    C(&migrate::finish::COMMAND),
    C(&migrate::status::COMMAND),
    C(&monitor::COMMAND),
    group(
        "namespace",
        "Manage namespaces",
        "Manages namespaces, which isolate service names, KV keys and ACL rules.",
    ),
    C(&tenancies::NAMESPACE_CREATE),
    C(&tenancies::NAMESPACE_DELETE),
    C(&tenancies::NAMESPACE_LIST),
    C(&tenancies::NAMESPACE_READ),
    C(&tenancies::NAMESPACE_UPDATE),
    C(&tenancies::NAMESPACE_WRITE),
    group(
        "partition",
        "Manage admin partitions",
        "Manages admin partitions. Each has its own nodes and namespaces.",
    ),
    C(&tenancies::PARTITION_CREATE),
    C(&tenancies::PARTITION_DELETE),
    C(&tenancies::PARTITION_LIST),
    C(&tenancies::PARTITION_READ),
    C(&tenancies::PARTITION_UPDATE),
    C(&tenancies::PARTITION_WRITE),
    C(&reload::COMMAND),
    C(&rtt::COMMAND),
    C(&secure::COMMAND),
    group(
        "services",
        "Interact with services",
        "This command has subcommands for interacting with the services of the\nlocal agent.",
    ),
    C(&services::register::REGISTER),
    C(&services::register::DEREGISTER),
    C(&services::exports::EXPORT),
    C(&services::exports::EXPORTED),
    C(&services::exports::IMPORTED),
    C(&validate::COMMAND),
    C(&version::COMMAND),
    group(
        "acl",
        "Interact with ACLs",
        "This command has subcommands for tokens, policies, roles, auth methods and binding rules.",
    ),
    C(&acl::bootstrap::COMMAND),
    C(&acl::explain::COMMAND),
    C(&acl::agent_token::COMMAND),
    group("acl auth-method", "Manage auth methods", "This command has subcommands for auth methods."),
    C(&acl::auth_method::CREATE),
    C(&acl::auth_method::DELETE),
    C(&acl::auth_method::LIST),
    C(&acl::auth_method::READ),
    C(&acl::auth_method::UPDATE),
    group("acl binding-rule", "Manage binding rules", "This command has subcommands for binding rules."),
    C(&acl::binding_rule::CREATE),
    C(&acl::binding_rule::DELETE),
    C(&acl::binding_rule::LIST),
    C(&acl::binding_rule::READ),
    C(&acl::binding_rule::UPDATE),
    group("acl policy", "Manage policies", "This command has subcommands for ACL policies."),
    C(&acl::policy::CREATE),
    C(&acl::policy::DELETE),
    C(&acl::policy::LIST),
    C(&acl::policy::READ),
    C(&acl::policy::UPDATE),
    group("acl role", "Manage roles", "This command has subcommands for ACL roles."),
    C(&acl::role::CREATE),
    C(&acl::role::DELETE),
    C(&acl::role::LIST),
    C(&acl::role::READ),
    C(&acl::role::UPDATE),
    group(
        "acl templated-policy",
        "Manage templated policies",
        "This command has subcommands for templated policies.",
    ),
    C(&acl::templated_policy::LIST),
    C(&acl::templated_policy::PREVIEW),
    C(&acl::templated_policy::READ),
    group("acl token", "Manage tokens", "This command has subcommands for ACL tokens."),
    C(&acl::token::CLONE),
    C(&acl::token::CREATE),
    C(&acl::token::DELETE),
    C(&acl::token::LIST),
    C(&acl::token::READ),
    C(&acl::token::UPDATE),
    group(
        "config",
        "Manage configuration entries",
        "Reads, writes, lists and deletes configuration entries.",
    ),
    C(&config::check::CHECK),
    C(&config::DELETE),
    C(&config::LIST),
    C(&config::plan::PLAN),
    C(&config::READ),
    C(&config::write::WRITE),
    group(
        "connect",
        "Interact with the service mesh",
        "This command has subcommands for interacting with Consul Connect.",
    ),
    group(
        "connect ca",
        "Manage the mesh certificate authority (CA)",
        "This command has subcommands for interacting with Consul Connect's\n\
         certificate authority (CA), which signs all service certificates.",
    ),
    C(&connect::ca::GET),
    C(&connect::ca::SET),
    C(&connect::envoy::COMMAND),
    C(&connect::expose::COMMAND),
    C(&connect::gateway::COMMAND),
    C(&connect::proxy::COMMAND),
    C(&connect::redirect::COMMAND),
    C(&connect::explain::COMMAND),
    C(&connect::status::COMMAND),
    C(&debug::COMMAND),
    C(&demo::COMMAND),
    C(&doctor::COMMAND),
    C(&event::COMMAND),
    C(&exec::COMMAND),
    group(
        "intention",
        "Interact with service intentions",
        "Manages intentions, which allow or deny traffic between mesh services.",
    ),
    C(&intention::CHECK),
    C(&intention::CREATE),
    C(&intention::DELETE),
    C(&intention::GET),
    C(&intention::LIST),
    C(&intention::MATCH),
    C(&lock::COMMAND),
    C(&login::LOGIN),
    C(&login::LOGOUT),
    group(
        "operator",
        "Cluster-level tools for operators",
        "Inspects and repairs a cluster: Raft, autopilot, federation, storage formats, load and usage.",
    ),
    group(
        "operator autopilot",
        "Inspect and configure autopilot",
        "Manages autopilot, which promotes stable servers and removes dead ones.",
    ),
    C(&operator::autopilot::GET),
    C(&operator::autopilot::SET),
    C(&operator::autopilot::STATE),
    C(&operator::federation::FEDERATION),
    C(&operator::external_checks::COMMAND),
    C(&operator::format::COMMAND),
    group(
        "operator raft",
        "Inspect and change the Raft configuration",
        "The Raft operator command is used to interact with Consul's Raft subsystem. The\n\
         servers use Raft to replicate the datacenter's state.",
    ),
    C(&operator::raft::LIST_PEERS),
    C(&operator::raft::REMOVE_PEER),
    C(&operator::raft::TRANSFER_LEADER),
    C(&operator::recover::COMMAND),
    C(&operator::top::COMMAND),
    group("operator usage", "Show usage statistics", "Reports node and service counts."),
    C(&operator::usage::INSTANCES),
    group(
        "peering",
        "Create and manage cluster peerings",
        "This command has subcommands for cluster peerings. Generate a token in one\ncluster, then establish the peering with it in the other.",
    ),
    C(&peering::DELETE),
    C(&peering::ESTABLISH),
    C(&peering::EXPORTED_SERVICES),
    C(&peering::GENERATE_TOKEN),
    C(&peering::LIST),
    C(&peering::READ),
    group(
        "resource",
        "Interact with resources",
        "This command has subcommands for the generic resource API.",
    ),
    later("resource apply", "Write a resource"),
    later("resource apply-grpc", "Write a resource over gRPC"),
    later("resource delete", "Delete a resource"),
    later("resource delete-grpc", "Delete a resource over gRPC"),
    later("resource list", "List resources"),
    later("resource list-grpc", "List resources over gRPC"),
    later("resource read", "Read a resource"),
    later("resource read-grpc", "Read a resource over gRPC"),
    group(
        "snapshot",
        "Back up, restore and inspect the cluster state",
        "Saves, restores and inspects snapshots, which are backups of the cluster\n\
         state.",
    ),
    C(&snapshot::agent::COMMAND),
    C(&snapshot::inspect::DECODE),
    C(&snapshot::inspect::INSPECT),
    C(&snapshot::transfer::RESTORE),
    C(&snapshot::transfer::SAVE),
    group("tls", "Create CAs and certificates", "Creates CAs and certificates for agent TLS."),
    group(
        "tls ca",
        "Create certificate authorities",
        "This command has subcommands for interacting with Certificate Authorities.",
    ),
    C(&tls::CA_CREATE),
    group(
        "tls cert",
        "Create certificates",
        "This command has subcommands for interacting with certificates.",
    ),
    C(&tls::CERT_CREATE),
    group(
        "troubleshoot",
        "Troubleshoot the service mesh",
        "Diagnoses connectivity problems of proxies and agents.",
    ),
    C(&troubleshoot::PORTS),
    C(&troubleshoot::PROXY),
    C(&troubleshoot::UPSTREAMS),
    C(&watch::COMMAND),
];

/// Listed for its help and flags; the binary runs it.
static AGENT: Command = Command {
    path: "agent",
    synopsis: "Run an agent",
    usage: "[options]",
    about: "Runs the agent until it is interrupted. The agent registers this host's\n\
            services and runs their health checks. A server also stores the datacenter's\n\
            state.\n\n\
            For a single in-memory development server:\n\n    \
            praetor agent -dev\n\n\
            In production, use HCL or JSON configuration files:\n\n    \
            praetor agent -config-dir=/etc/praetor.d",
    flags: &[],
    common: Common::None,
    run: |session| Err(Failure::new(format!("the agent cannot run here\n\n{}", session.help))),
};
