//! Prepared queries: stored service lookups with filters and failover.

use crate::{
    codec::extensible,
    names::{SecretToken, Str, Tenancy},
    record::{CheckServiceNode, Map, RaftIndex, status},
    validate,
};
use serde::{Deserialize, Serialize};
use std::{net::IpAddr, sync::Arc};

/// The only type of template.
pub const NAME_PREFIX_MATCH: &str = "name_prefix_match";
/// Maximum length of a prepared query's name, in bytes.
pub const NAME_MAX: usize = 1024;
/// Maximum total size of a query's strings, which every server stores and every execution processes.
pub const TEXTS_MAX: usize = 64 << 10;
/// Placeholder for a redacted token.
pub const HIDDEN_TOKEN: &str = "<hidden>";

extensible! {
    /// A prepared query.
    #[derive(Clone, Default, PartialEq, Eq, Debug)]
    pub struct PreparedQuery {
        /// The ID, a UUID.
        pub id: Str,
        /// The query's name, or the name prefix for a template.
        pub name: Str,
        /// Session whose invalidation deletes the query, or `""`.
        pub session: Str,
        /// The ACL token that executes the query, instead of the caller's token.
        pub token: SecretToken,
        /// Template settings.
        pub template: QueryTemplate,
        /// The service lookup.
        pub service: QueryService,
        /// DNS TTL as submitted; `""` uses the service's TTL.
        pub dns_ttl: Str,
        /// `dns_ttl` in nanoseconds.
        pub dns_ttl_ns: i64,
        /// Raft create and modify indexes.
        pub index: RaftIndex,
    }
    named by name
}

extensible! {
    /// The template settings of a prepared query, which interpolates the name that the client requests.
    #[derive(Clone, Default, PartialEq, Eq, Debug)]
    pub struct QueryTemplate {
        /// The template type: [`NAME_PREFIX_MATCH`], or empty if the query is not a template.
        pub kind: Str,
        /// A regular expression applied to the whole query name. Its groups are available as `${match(N)}`.
        pub regexp: Str,
        /// Drop tags that render to an empty string.
        pub remove_empty_tags: bool,
    }
}

extensible! {
    /// The service lookup of a prepared query.
    #[derive(Clone, Default, PartialEq, Eq, Debug)]
    pub struct QueryService {
        /// Service.
        pub service: Str,
        /// Sameness group whose members are tried in order. If it does not exist, the lookup is local.
        pub sameness_group: Str,
        /// Failover policy, used when no local instance is found.
        pub failover: QueryFailover,
        /// Also exclude instances in the warning state.
        pub only_passing: bool,
        /// Checks to ignore when filtering by health.
        pub ignore_check_ids: Option<Vec<Str>>,
        /// The node by whose network distance results are sorted: a node name, `_agent` or `_ip`.
        pub near: Str,
        /// Required tags. A tag prefixed with `!` must be absent.
        pub tags: Option<Vec<Str>>,
        /// Required node metadata.
        pub node_meta: Option<Map>,
        /// Required service metadata.
        pub service_meta: Option<Map>,
        /// Return the service's mesh-capable instances, such as its sidecars.
        pub connect: bool,
        /// The cluster peer whose imported instances are queried.
        pub peer: Str,
    }
    added {
        /// Partition of the instances; empty means the default partition.
        pub partition: Str => packed(1),
        /// Namespace of the instances; empty means the default namespace.
        pub namespace: Str => packed(2),
    }
    packed in legacy
}

/// The partition, namespace and peer in which a prepared query looks up instances. A failover target inherits an empty partition or
/// namespace from the query's service. If the service has none either, the default one is used.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Location {
    /// The partition.
    pub partition: Str,
    /// The namespace.
    pub namespace: Str,
    /// The cluster peer. Unlike the partition and namespace, it is never inherited when empty.
    pub peer: Str,
}

impl Location {
    /// Builds a location; an empty `peer` means local. Default partition and namespace names are omitted.
    pub fn new(tenancy: &Tenancy, peer: Str) -> Self {
        let named = |name: &str| Str::new(if name == crate::names::DEFAULT { "" } else { name });
        Self { partition: named(tenancy.partition()), namespace: named(tenancy.namespace()), peer }
    }

    /// Returns the partition and namespace, with defaults from `base`.
    pub fn tenancy(&self, base: &Tenancy) -> Tenancy {
        base.named(&self.partition, &self.namespace)
    }
}

impl FailoverTarget {
    /// Peer, partition and namespace of the instances.
    pub fn location(&self) -> Location {
        Location {
            partition: self.partition.clone(),
            namespace: self.namespace.clone(),
            peer: self.peer.clone(),
        }
    }

    /// Sets [`Self::location`].
    pub fn set_location(&mut self, location: Location) {
        Location { partition: self.partition, namespace: self.namespace, peer: self.peer } = location;
    }
}

impl QueryService {
    /// Peer, partition and namespace of the instances.
    pub fn location(&self) -> Location {
        Location {
            partition: self.partition.clone(),
            namespace: self.namespace.clone(),
            peer: self.peer.clone(),
        }
    }

    /// Sets [`Self::location`].
    pub fn set_location(&mut self, location: Location) {
        Location { partition: self.partition, namespace: self.namespace, peer: self.peer } = location;
    }

    /// Whether an instance is healthy by this query's rules.
    pub fn is_healthy(&self, row: &CheckServiceNode) -> bool {
        let ignored = |id: &str| self.ignore_check_ids.iter().flatten().any(|i| i.as_str() == id);
        row.checks.iter().filter(|c| !ignored(&c.check_id)).all(|c| match c.status.as_str() {
            status::PASSING => true,
            status::CRITICAL => false,
            _ => !self.only_passing,
        })
    }

    /// Partition and namespace of the instances.
    pub fn tenancy(&self) -> Tenancy {
        self.location().tenancy(&Tenancy::default())
    }
}

extensible! {
    /// Failover policy, used when no local instance is found.
    #[derive(Clone, Default, PartialEq, Eq, Debug)]
    pub struct QueryFailover {
        /// Number of nearest datacenters to try.
        pub nearest_n: i64,
        /// Datacenters to try after the nearest ones.
        pub datacenters: Option<Vec<Str>>,
        /// Targets to try in order, as an alternative to `nearest_n` and `datacenters`.
        pub targets: Option<Vec<FailoverTarget>>,
    }
}

extensible! {
    /// A failover target.
    #[derive(Clone, Default, PartialEq, Eq, Debug)]
    pub struct FailoverTarget {
        /// The cluster peer whose imported instances are queried.
        pub peer: Str,
        /// Datacenter; `""` means the local one.
        pub datacenter: Str,
    }
    added {
        /// Partition of the instances; empty means the partition of the query's service.
        pub partition: Str => packed(1),
        /// Namespace of the instances; empty means the namespace of the query's service.
        pub namespace: Str => packed(2),
    }
    packed in legacy
}

impl QueryFailover {
    /// Whether no failover is configured.
    pub fn is_empty(&self) -> bool {
        let none = |list: Option<usize>| list.unwrap_or(0) == 0;
        self.nearest_n == 0
            && none(self.datacenters.as_ref().map(Vec::len))
            && none(self.targets.as_ref().map(Vec::len))
    }
}

impl PreparedQuery {
    /// Whether this query is a template.
    pub fn is_template(&self) -> bool {
        !self.template.kind.is_empty()
    }

    /// The lowest format version that can store this query.
    pub fn format(&self) -> u8 {
        let located = self.locations().any(|at| !(at.partition.is_empty() && at.namespace.is_empty()));
        if located { 3 } else { crate::format::FIRST }
    }

    fn locations(&self) -> impl Iterator<Item = Location> {
        let targets = self.service.failover.targets.iter().flatten().map(FailoverTarget::location);
        targets.chain([self.service.location()])
    }

    fn texts(&self) -> impl Iterator<Item = &Str> {
        let s = &self.service;
        let single = [&self.name, &self.session, &self.dns_ttl, &self.template.kind, &self.template.regexp];
        let of_service = [&s.service, &s.sameness_group, &s.near, &s.peer, &s.partition, &s.namespace];
        let lists = [&s.failover.datacenters, &s.ignore_check_ids, &s.tags];
        let listed = lists.into_iter().flat_map(|list| list.iter().flatten());
        let targets = s
            .failover
            .targets
            .iter()
            .flatten()
            .flat_map(|t| [&t.peer, &t.partition, &t.namespace, &t.datacenter]);
        let maps = [&s.node_meta, &s.service_meta].into_iter().flat_map(|map| map.iter().flatten());
        let meta = maps.flat_map(|(key, value)| [key, value]);
        single.into_iter().chain(of_service).chain(listed).chain(targets).chain(meta)
    }

    /// Validates the query without consulting the state. `bad_ttl` is the error from parsing the DNS TTL, if any.
    ///
    /// # Errors
    /// The message for the client.
    pub fn check(&self, bad_ttl: Option<&str>) -> Result<(), Str> {
        let text = self.first_fault(bad_ttl).map_or(Ok(()), Err);
        text.map_err(|why| Str::from(format!("Invalid prepared query: {why}")))
    }

    fn first_fault(&self, bad_ttl: Option<&str>) -> Option<String> {
        let service = &self.service;
        let failover = &service.failover;
        if self.name.len() > NAME_MAX {
            return Some(format!("Name has {} bytes, at most {NAME_MAX} are allowed", self.name.len()));
        }
        let bytes = self.texts().map(|text| text.len()).sum::<usize>();
        if bytes > TEXTS_MAX {
            return Some(format!("it has {bytes} bytes of text, at most {TEXTS_MAX} are allowed"));
        }
        if self.name.is_empty() && !self.is_template() && self.session.is_empty() {
            return Some("Must be bound to a session".to_owned());
        }
        if self.token.expose() == HIDDEN_TOKEN {
            return Some(format!(
                "Bad Token '{HIDDEN_TOKEN}', it looks like a query definition with a redacted token was submitted"
            ));
        }
        if service.service.is_empty() {
            return Some("Must provide a Service name to query".to_owned());
        }
        for Location { partition, namespace, peer } in self.locations() {
            let fields = [("Peer", peer), ("Partition", partition), ("Namespace", namespace)];
            if let Some((field, _)) = fields.iter().find(|(_, name)| name.contains('\0')) {
                return Some(format!("{field} must not contain NUL"));
            }
        }
        if failover.nearest_n < 0 {
            return Some(format!("Bad NearestN '{}', must be >= 0", failover.nearest_n));
        }
        let listed = failover.datacenters.as_ref().is_some_and(|l| !l.is_empty());
        if failover.targets.as_ref().is_some_and(|l| !l.is_empty()) && (failover.nearest_n != 0 || listed) {
            return Some("Targets cannot be populated with NearestN or Datacenters".to_owned());
        }
        for meta in [&service.node_meta, &service.service_meta].into_iter().flatten() {
            if let Err(e) = validate::metadata(meta, false) {
                return Some(e.to_string());
            }
        }
        if let Some(why) = bad_ttl {
            return Some(format!("Bad DNS TTL '{}': {why}", self.dns_ttl));
        }
        (self.dns_ttl_ns < 0).then(|| format!("DNS TTL '{}', must be >=0", self.dns_ttl_ns))
    }
}

/// The prepared query to execute.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum ExecuteTarget {
    /// A query by id or name.
    Named(Str),
    /// A query that another datacenter forwarded for failover, with its template already rendered. It does not fail over again. It is kept
    /// encoded, because requests are used as map keys and `PreparedQuery` cannot be one.
    Rendered(Vec<u8>),
    /// As `Rendered`, for a failover to another partition, which must export the service. Needs format 3.
    Exported {
        /// The encoded query.
        query: Vec<u8>,
        /// The partition from which the query is failing over.
        consumer: Str,
    },
}

/// A request to execute a prepared query.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Execute {
    /// The query to execute.
    pub target: ExecuteTarget,
    /// Return the rendered query without executing it.
    pub explain: bool,
    /// Maximum number of instances; 0 means unlimited.
    pub limit: u64,
    /// Return mesh-capable instances, overriding the query's setting.
    pub connect: bool,
    /// Sort by distance from this node, `_agent` or `_ip`, overriding the query's setting.
    pub near: Str,
    /// The node name that `near=_agent` resolves to.
    pub agent: Str,
    /// The client address that `near=_ip` resolves to.
    pub source: Option<IpAddr>,
    /// Seed for shuffling instances of unknown distance; 0 disables shuffling.
    pub seed: u64,
}

impl Execute {
    /// Creates a request with default options.
    pub fn new(target: ExecuteTarget) -> Self {
        Self {
            target,
            explain: false,
            limit: 0,
            connect: false,
            near: Str::default(),
            agent: Str::default(),
            source: None,
            seed: 0,
        }
    }
}

/// The result of executing a prepared query.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub struct Executed {
    /// The rendered query; `None` if no query matches.
    pub query: Option<Arc<PreparedQuery>>,
    /// The execution error, or `""`.
    pub error: Str,
    /// Instances.
    pub nodes: Vec<CheckServiceNode>,
    /// Whether `nodes` is sorted by distance.
    pub sorted: bool,
    /// The datacenter of the instances.
    pub datacenter: Str,
    /// The peer that the instances were imported from.
    pub peer: Str,
    /// Number of failover targets that were tried.
    pub failovers: u32,
}

impl Executed {
    /// Whether to fail over: the query ran without error, found no healthy instance and has a failover policy.
    pub fn wants_failover(&self) -> bool {
        self.error.is_empty()
            && self.query.as_ref().is_some_and(|q| {
                !q.service.failover.is_empty() && !self.nodes.iter().any(|row| q.service.is_healthy(row))
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_location_with_nul_is_refused() {
        let mut query = PreparedQuery { name: "q".into(), ..PreparedQuery::default() };
        (query.service.service, query.service.peer) = ("db".into(), "\0other\0".into());
        assert_eq!(query.check(None), Err("Invalid prepared query: Peer must not contain NUL".into()));
        query.service.peer = Str::default();
        query.service.failover.targets =
            Some(vec![FailoverTarget { namespace: "a\0".into(), ..Default::default() }]);
        assert_eq!(query.check(None), Err("Invalid prepared query: Namespace must not contain NUL".into()));
    }

    #[test]
    fn what_is_too_long_is_refused() {
        let service = QueryService { service: "web".into(), ..QueryService::default() };
        let query = PreparedQuery { name: "n".repeat(NAME_MAX).into(), service, ..PreparedQuery::default() };
        assert_eq!(query.check(None), Ok(()));
        let name = PreparedQuery { name: "n".repeat(NAME_MAX + 1).into(), ..query.clone() };
        assert_eq!(
            name.check(None),
            Err("Invalid prepared query: Name has 1025 bytes, at most 1024 are allowed".into())
        );
        let mut tags = query;
        tags.service.tags = Some(vec!["t".repeat(1000).into(); 65]);
        assert_eq!(
            tags.check(None),
            Err("Invalid prepared query: it has 66027 bytes of text, at most 65536 are allowed".into())
        );
    }
}
