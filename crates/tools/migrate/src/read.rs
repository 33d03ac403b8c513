//! Reads one group of objects from a cluster. A read that fails is an error, never an empty listing.

pub(crate) mod changes;

use crate::{
    Cluster, Error, Selection,
    carry::Profile,
    cause::Cause,
    cluster::{Params, is_filtered},
    object::{Group, Kind, Listing, Scope, items, text},
    shape::{self, KvRow},
};
use api_client::{ApiResponse, Path};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http::Method;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use types::{entry::EntryKind, names::ANY, txn::TXN_OPS_MAX};

/// The number of policies or auth methods fetched concurrently.
const CONCURRENT_DETAILS: usize = 8;

/// A blocking query that returns when a listing changes.
pub(crate) struct Watch {
    pub(crate) path: Path,
    pub(crate) params: Params,
    pub(crate) index: u64,
    pub(crate) prefix: Option<(Scope, String)>,
}

/// Returns the item and list endpoints for an ACL kind, partitions or namespaces.
pub(crate) fn routes(kind: Kind) -> (String, String) {
    let one = match kind {
        Kind::Partition | Kind::Namespace => format!("/v1/{}", kind.name()),
        _ => format!("/v1/acl/{}", kind.name()),
    };
    let all = if kind == Kind::Policy { "/v1/acl/policies".to_owned() } else { format!("{one}s") };
    (one, all)
}

/// Reads the objects of a group, and returns them with the blocking queries that watch for changes.
pub(crate) async fn read(
    cluster: &Cluster,
    profile: &Profile,
    group: Group,
    selection: &Selection,
) -> Result<(Listing, Vec<Watch>), Error> {
    let mut reader = Reader { cluster, listing: Listing::default(), watches: Vec::new() };
    if profile.tenancy && group != Group::Query {
        reader.tenancies().await?;
    }
    if group != Group::Access {
        reader.listing.objects.clear();
    }
    let scopes: Vec<Scope> = [Scope::default()].into_iter().chain(reader.listing.scopes.clone()).collect();
    for scope in &scopes {
        match group {
            Group::Access if selection.covers_acls() => reader.access(scope, selection).await?,
            Group::Access => {}
            Group::Config if profile.praetor => reader.objects(Kind::Config, "/v1/config/", scope).await?,
            Group::Config => reader.consul_entries(scope).await?,
            Group::Query => reader.objects(Kind::Query, "/v1/query", scope).await?,
            Group::Catalog => reader.catalog(scope).await?,
            Group::Kv => {
                for prefix in selection.prefixes() {
                    reader.keys(scope, prefix).await?;
                }
            }
        }
    }
    if profile.tenancy && group == Group::Config {
        for partition in scopes.iter().filter(|scope| scope.namespace.is_empty()) {
            reader.wildcard_intentions(profile, &Scope::new(&partition.partition, ANY)).await?;
        }
    }
    Ok((reader.listing, reader.watches))
}

struct Reader<'a> {
    cluster: &'a Cluster,
    listing: Listing,
    watches: Vec<Watch>,
}

impl<'a> Reader<'a> {
    /// Creates a reader with the cluster's partitions and namespaces loaded, but no objects yet.
    async fn with_scopes(cluster: &'a Cluster, profile: &Profile) -> Result<Self, Error> {
        let mut reader = Self { cluster, listing: Listing::default(), watches: Vec::new() };
        if profile.tenancy {
            reader.tenancies().await?;
        }
        reader.listing.objects.clear();
        Ok(reader)
    }

    /// Watches a KV prefix with a `?keys` query, which has the same index as a full listing but a smaller response.
    fn watch_prefix(&mut self, scope: &Scope, prefix: &str, answer: &ApiResponse) {
        self.listing.filtered |= is_filtered(answer);
        self.watches.push(Watch {
            path: Path::of("/v1/kv/", prefix),
            params: names_params(scope),
            index: answer.index,
            prefix: Some((scope.clone(), prefix.to_owned())),
        });
    }

    fn watch(&mut self, path: Path, params: Params, answer: &ApiResponse) {
        self.listing.filtered |= is_filtered(answer);
        self.watches.push(Watch { path, params, index: answer.index, prefix: None });
    }

    async fn rows(&mut self, path: &str, scope: &Scope) -> Result<Vec<Value>, Error> {
        let answer = self.cluster.get(path, scope.params()).await?;
        let rows: Option<_> = self.cluster.decode(path, &answer)?;
        self.watch(path.into(), scope.params(), &answer);
        Ok(rows.unwrap_or_default())
    }

    fn add(&mut self, kind: Kind, scope: &Scope, rows: Vec<Value>) {
        for object in rows.into_iter().filter_map(|row| shape::object(kind, scope, row)) {
            self.listing.add(object);
        }
    }

    async fn objects(&mut self, kind: Kind, path: &str, scope: &Scope) -> Result<(), Error> {
        let rows = self.rows(path, scope).await?;
        self.add(kind, scope, rows);
        Ok(())
    }

    /// Reads the `*/*` intentions of a partition, which appear only in a listing of all namespaces.
    async fn wildcard_intentions(&mut self, profile: &Profile, scope: &Scope) -> Result<(), Error> {
        let path = "/v1/config/service-intentions";
        let answer = self.cluster.get(path, scope.params()).await?;
        let rows: Option<Vec<Value>> = match self.cluster.decode(path, &answer) {
            // Treat this error as an empty listing. A Praetor release that cannot list the namespace `*` cannot store `*/*` intentions
            // either.
            Err(e) if profile.praetor && e.is(Cause::NoWildcardNamespace) => return Ok(()),
            rows => rows?,
        };
        self.watch(path.into(), scope.params(), &answer);
        self.add(
            Kind::Config,
            scope,
            rows.into_iter().flatten().filter(|row| row["Namespace"] == ANY).collect(),
        );
        Ok(())
    }

    /// Lists config entries one kind at a time, because in Consul only the leader can list all kinds together.
    async fn consul_entries(&mut self, scope: &Scope) -> Result<(), Error> {
        for kind in EntryKind::ALL.iter().map(|kind| kind.as_str()) {
            match self.objects(Kind::Config, &format!("/v1/config/{kind}"), scope).await {
                Err(e) if e.is(Cause::UnknownEntryKind(kind)) => {}
                listed => listed?,
            }
        }
        Ok(())
    }

    async fn tenancies(&mut self) -> Result<(), Error> {
        let top = Scope::default();
        self.objects(Kind::Partition, "/v1/partitions", &top).await?;
        for partition in [top].into_iter().chain(self.listing.scopes.clone()) {
            self.objects(Kind::Namespace, "/v1/namespaces", &partition).await?;
        }
        Ok(())
    }

    /// Reads the ACL objects of `scope`. Tokens are read last, so that a token's link to a newly created policy is not missed.
    async fn access(&mut self, scope: &Scope, selection: &Selection) -> Result<(), Error> {
        for kind in Kind::ACL {
            let (one, all) = routes(kind);
            let mut rows = self.rows(&all, scope).await?;
            if kind == Kind::Policy && scope.is_default() && rows.is_empty() {
                // If even the built-in policies are missing, this is a secondary datacenter without ACL replication.
                return Err(self.cluster.error("it lists no ACL policies; use the primary datacenter"));
            }
            if kind == Kind::Token && selection.is_local {
                rows.retain(|row| row["Local"] == true);
            }
            if kind == Kind::Token && selection.has_logins {
                rows.iter_mut().for_each(|row| shape::remove(row, &["AuthMethod", "AuthMethodNamespace"]));
            }
            if matches!(kind, Kind::Policy | Kind::AuthMethod) {
                let (route, field) = (format!("{one}/"), if kind == Kind::Policy { "ID" } else { "Name" });
                let details = stream::iter(rows).map(|row| detail(self.cluster, &route, field, scope, row));
                rows = details.buffered(CONCURRENT_DETAILS).try_collect().await?;
            }
            self.add(kind, scope, rows);
        }
        Ok(())
    }

    async fn catalog(&mut self, scope: &Scope) -> Result<(), Error> {
        // Use the UI endpoint, because no other returns nodes, services and checks at one index.
        // It lacks node locality, which is read from the catalog.
        let dump = self.rows("/v1/internal/ui/nodes", scope).await?;
        let nodes = if scope.namespace.is_empty() {
            self.rows("/v1/catalog/nodes", scope).await?
        } else {
            Vec::new()
        };
        let localities: BTreeMap<_, _> =
            nodes.iter().map(|row| (text(row, "Node"), &row["Locality"])).collect();
        for row in dump.iter().filter(|row| text(row, "PeerName").is_empty()) {
            let name = text(row, "Node");
            if shape::has_agent(row) {
                self.listing.add(shape::agent_node(scope, name));
                continue;
            }
            for object in shape::external_node(scope, row, localities.get(name).unwrap_or(&&Value::Null)) {
                self.listing.add(object);
            }
        }
        Ok(())
    }

    async fn keys(&mut self, scope: &Scope, prefix: &str) -> Result<(), Error> {
        let path = Path::of("/v1/kv/", prefix);
        let with = |name| [scope.params(), vec![(name, String::new())]].concat();
        let (answer, whole) = match self.cluster.get(path.clone(), with("recurse")).await {
            Err(e) if e.is(Cause::ResponseTooLarge) => (self.cluster.get(path, with("keys")).await?, false),
            answer => (answer?, true),
        };
        self.watch_prefix(scope, prefix, &answer);
        // A non-zero index proves that the 404 comes from the agent, not from a proxy in front of it.
        if answer.status == 404 && answer.index != 0 {
            return Ok(());
        }
        if whole {
            let rows: Vec<KvRow> = self.cluster.decode("/v1/kv", &answer)?;
            rows.into_iter().for_each(|row| self.listing.add(shape::key(scope, row)));
            return Ok(());
        }
        for names in self.cluster.decode::<Vec<String>>("/v1/kv", &answer)?.chunks(TXN_OPS_MAX) {
            self.values(scope, names).await?;
        }
        Ok(())
    }

    async fn values(&mut self, scope: &Scope, keys: &[String]) -> Result<(), Error> {
        let ops = keys.iter().map(|key| kv_op(scope, json!({ "Verb": "get-or-empty", "Key": key })));
        let body = ops.collect::<Value>().to_string().into_bytes();
        let answer =
            self.cluster.call(Method::PUT, "/v1/txn", &[("consistent", String::new())], body).await?;
        let reply: Value = self.cluster.decode("/v1/txn", &answer)?;
        self.listing.filtered |= items(&reply["Results"]).len() != keys.len();
        for result in items(&reply["Results"]) {
            let row: Option<KvRow> = serde::Deserialize::deserialize(&result["KV"]).ok();
            let row = row.ok_or_else(|| self.cluster.error("/v1/txn: unexpected JSON"))?;
            if row.modify_index != 0 {
                self.listing.add(shape::key(scope, row));
            }
        }
        Ok(())
    }
}

/// The parameters that list the keys and folders directly under a prefix.
fn names_params(scope: &Scope) -> Params {
    [scope.params(), vec![("keys", String::new()), ("separator", "/".into())]].concat()
}

/// Adds the partition and namespace of `scope` to a KV transaction operation.
pub(crate) fn kv_op(scope: &Scope, mut op: Value) -> Value {
    for (field, name) in [("Partition", &scope.partition), ("Namespace", &scope.namespace)] {
        if !name.is_empty() {
            op[field] = name.as_str().into();
        }
    }
    json!({ "KV": op })
}

/// Fetches the full object for a listing row. The result is cached until the row, which includes `ModifyIndex`, changes.
async fn detail(
    cluster: &Cluster,
    route: &str,
    field: &str,
    scope: &Scope,
    row: Value,
) -> Result<Value, Error> {
    let key = format!("{route}{}/{}/{}", scope.partition, scope.namespace, text(&row, field));
    if let Some((_, whole)) = cluster.details.borrow().get(&key).filter(|(seen, _)| *seen == row) {
        return Ok(whole.clone());
    }
    let answer = cluster.get(Path::of(route, text(&row, field)), scope.params()).await?;
    let whole: Value = cluster.decode(route, &answer)?;
    cluster.details.borrow_mut().insert(key, (row, whole.clone()));
    Ok(whole)
}
