//! A namespace's connections after routing, and the intentions that allow or deny them. The UI's overview, connection list, graph and
//! service topology all use this data.

use super::{
    calls::{CallReason, Mesh, Verdict},
    graph::{Leaf, ServiceLocation},
    summary::Summary,
};
use crate::handlers::common::array;
use api::encode::{self, Object};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use types::{Str, names::fold, record::ServiceKind};

/// The case-folded source and destination names of a connection, and the destination's location.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Ends {
    source: Str,
    destination: Str,
    location: ServiceLocation,
}

struct Connection {
    /// The strongest evidence, among all routes of this connection, that the source calls the destination.
    reason: CallReason,
    /// Whether intentions allow the connection. `None` if they are in another namespace, or may be hidden by ACLs.
    verdict: Option<Verdict>,
    routes: Vec<(Leaf, CallReason)>,
}

pub(super) struct Connections {
    mesh: Mesh,
    all: BTreeMap<Ends, Connection>,
    filtered: bool,
}

impl Connections {
    /// Groups `routes` into connections by source and final destination. Source names must be case-folded. Set `filtered` if ACLs hid a
    /// service or an entry.
    pub(super) fn new(mesh: Mesh, routes: Vec<(Str, Leaf, CallReason)>, filtered: bool) -> Self {
        let mut all = BTreeMap::new();
        for (source, leaf, reason) in routes {
            let ends = Ends { source, destination: fold(&leaf.service), location: leaf.location.clone() };
            let connection = all.entry(ends).or_insert_with_key(|ends| {
                let is_visible = !filtered || mesh.services.contains_key(&ends.destination);
                let is_known = is_visible && ends.location.shares_intentions();
                let verdict = is_known.then(|| mesh.verdict(&ends.source, &ends.destination));
                Connection { reason, verdict, routes: Vec::new() }
            });
            connection.reason = connection.reason.min(reason);
            connection.routes.push((leaf, reason));
        }
        Self { mesh, all, filtered }
    }

    /// Encodes the upstreams and downstreams of a service in Consul's topology format.
    pub(super) fn encode_topology(&self, service: &str, protocol: &str) -> Vec<u8> {
        let own = fold(service);
        let mut upstreams = BTreeMap::new();
        let mut downstreams = BTreeMap::new();
        for (ends, connection) in &self.all {
            if ends.source == own && ends.location.shares_intentions() {
                upstreams.entry(&ends.destination).or_insert((ends, connection.reason));
            }
            if ends.destination == own && ends.location.is_local() {
                downstreams.insert(&ends.source, (ends, connection.reason));
            }
        }
        let transparent = self.mesh.services.get(&own).is_some_and(|s| s.transparent);
        let mut out = Vec::new();
        let mut o = Object::open(&mut out);
        encode::string(o.dynamic("Protocol"), protocol);
        encode::bool(o.dynamic("TransparentProxy"), transparent);
        for (key, neighbours) in [("Upstreams", upstreams), ("Downstreams", downstreams)] {
            array(o.dynamic(key), neighbours, |out, (name, (ends, reason))| {
                self.write_neighbour(out, name, ends, reason);
            });
        }
        encode::bool(o.dynamic("FilteredByACLs"), self.filtered);
        o.close();
        out
    }

    fn write_neighbour(&self, out: &mut Vec<u8>, name: &Str, ends: &Ends, reason: CallReason) {
        let unknown = Summary::without_instances(name);
        let summary = self.mesh.services.get(name).unwrap_or(&unknown);
        // Evaluate the intentions even if some may be hidden, because Consul's format cannot express an unknown result.
        let verdict = self.mesh.verdict(&ends.source, &ends.destination);
        summary.write(out, false, |o| {
            encode::string(o.dynamic("Source"), reason.as_str());
            let mut i = Object::open(o.dynamic("Intention"));
            encode::bool(i.dynamic("Allowed"), verdict.allowed);
            encode::bool(i.dynamic("HasPermissions"), verdict.has_l7_rules);
            encode::string(i.dynamic("ExternalSource"), "");
            encode::bool(i.dynamic("HasExact"), verdict.exact);
            encode::bool(i.dynamic("DefaultAllow"), self.mesh.default_allow);
            i.close();
        });
    }

    /// Encodes all services and calls in the compact format, and adds `Edges` to `graph`.
    pub(super) fn encode_compact(&self, graph: Option<Json>) -> Vec<u8> {
        let mut out = Vec::new();
        let mut o = Object::open(&mut out);
        write_services(&mut o, &self.mesh.services);
        array(o.dynamic("Calls"), &self.all, |out, (ends, connection)| {
            self.write_call(out, ends, connection);
        });
        encode::bool(o.dynamic("DefaultAllow"), self.mesh.default_allow);
        if let Some(Json::Object(mut graph)) = graph {
            let edges = self.all.iter().flat_map(|(ends, connection)| self.edges(ends, connection));
            graph.insert("Edges".to_owned(), edges.collect());
            o.dynamic("Graph").extend_from_slice(Json::Object(graph).to_string().as_bytes());
        }
        o.close();
        out
    }

    /// Encodes one call. `Allowed` is omitted if the verdict is unknown.
    fn write_call(&self, out: &mut Vec<u8>, ends: &Ends, connection: &Connection) {
        let mut c = Object::open(out);
        encode::string(c.dynamic("Source"), self.mesh.name(&ends.source));
        encode::string(c.dynamic("Destination"), self.mesh.name(&ends.destination));
        if !ends.location.is_local() {
            c.dynamic("Place").extend_from_slice(ends.location.describe().to_string().as_bytes());
        }
        if let Some(verdict) = &connection.verdict {
            encode::bool(c.dynamic("Allowed"), verdict.allowed);
            if verdict.has_l7_rules {
                encode::bool(c.dynamic("ByRequests"), true);
            }
            if verdict.exact {
                encode::bool(c.dynamic("Exact"), true);
            }
            encode::string(c.dynamic("Intention"), &verdict.source);
        }
        encode::string(c.dynamic("Why"), connection.reason.as_str());
        c.close();
    }

    fn edges(&self, ends: &Ends, connection: &Connection) -> Vec<Json> {
        let denied = connection.verdict.as_ref().is_some_and(|v| !v.allowed && !v.has_l7_rules);
        let edge = |(leaf, reason): &(Leaf, CallReason)| {
            let mut out = json!({
                "Source": self.mesh.name(&ends.source).as_str(),
                "Destination": self.mesh.name(&ends.destination).as_str(),
                "Place": ends.location.describe(),
                "Subset": leaf.subset.as_str(),
                "Weight": leaf.weight,
                "Mirror": leaf.mirror,
                "Fault": leaf.fault,
                "Implied": reason.is_implied(),
                "Denied": denied,
            });
            if let Json::Object(fields) = &mut out {
                fields.retain(|_, value| !(value.is_null() || *value == false || *value == ""));
            }
            out
        };
        connection.routes.iter().map(edge).collect()
    }
}

/// Writes `Services`. Sidecars are folded into their services.
pub(super) fn write_services(o: &mut Object<'_>, services: &BTreeMap<Str, Summary>) {
    let listed = services.values().filter(|s| s.kind != ServiceKind::ConnectProxy);
    array(o.dynamic("Services"), listed, |out, summary| summary.write_short(out));
}
