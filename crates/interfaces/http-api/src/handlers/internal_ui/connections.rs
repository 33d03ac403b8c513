//! The connections of a namespace after routing, and the intentions that decide them. The overview, the list of connections, the graph
//! and the topology of a service all show these.

use super::{
    calls::{Mesh, Verdict, Why},
    graph::{Leaf, Place},
    summary::Summary,
};
use api::encode::{self, Array, Object};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use types::{Str, names::fold, record::ServiceKind};

/// The two services of a connection, by their folded names.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Ends {
    source: Str,
    destination: Str,
    place: Place,
}

struct Connection {
    /// The strongest reason of its routes.
    why: Why,
    /// `None` if the destination's intentions are elsewhere, or may be hidden from the token.
    verdict: Option<Verdict>,
    routes: Vec<(Leaf, Why)>,
}

pub(super) struct Connections {
    mesh: Mesh,
    all: BTreeMap<Ends, Connection>,
    filtered: bool,
}

impl Connections {
    /// Groups `routes`, each with its folded source. `filtered` says that ACLs hid a service or an entry.
    pub(super) fn new(mesh: Mesh, routes: Vec<(Str, Leaf, Why)>, filtered: bool) -> Self {
        let mut all = BTreeMap::new();
        for (source, leaf, why) in routes {
            let ends = Ends { source, destination: fold(&leaf.service), place: leaf.place.clone() };
            let connection = all.entry(ends).or_insert_with_key(|ends| {
                let is_visible = !filtered || mesh.services.contains_key(&ends.destination);
                let is_known = is_visible && ends.place.shares_intentions();
                let verdict = is_known.then(|| mesh.verdict(&ends.source, &ends.destination));
                Connection { why, verdict, routes: Vec::new() }
            });
            connection.why = connection.why.min(why);
            connection.routes.push((leaf, why));
        }
        Self { mesh, all, filtered }
    }

    /// The recorded form: one service, who calls it and whom it calls.
    pub(super) fn around(&self, service: &str, protocol: &str) -> Vec<u8> {
        let own = fold(service);
        let mut upstreams = BTreeMap::new();
        let mut downstreams = BTreeMap::new();
        for (ends, connection) in &self.all {
            if ends.source == own && ends.place.shares_intentions() {
                upstreams.entry(&ends.destination).or_insert((ends, connection.why));
            }
            if ends.destination == own && ends.place.is_local() {
                downstreams.insert(&ends.source, (ends, connection.why));
            }
        }
        let transparent = self.mesh.services.get(&own).is_some_and(|s| s.transparent);
        let mut out = Vec::new();
        let mut o = Object::open(&mut out);
        encode::string(o.dynamic("Protocol"), protocol);
        encode::bool(o.dynamic("TransparentProxy"), transparent);
        for (key, neighbours) in [("Upstreams", upstreams), ("Downstreams", downstreams)] {
            let mut list = Array::open(o.dynamic(key));
            for (name, (ends, why)) in neighbours {
                self.write_neighbour(list.item(), name, ends, why);
            }
            list.close();
        }
        encode::bool(o.dynamic("FilteredByACLs"), self.filtered);
        o.close();
        out
    }

    fn write_neighbour(&self, out: &mut Vec<u8>, name: &Str, ends: &Ends, why: Why) {
        let unknown = Summary::of_nobody(name);
        let summary = self.mesh.services.get(name).unwrap_or(&unknown);
        // Consul's format cannot say that a verdict is unknown.
        let verdict = self.mesh.verdict(&ends.source, &ends.destination);
        summary.write(out, false, |o| {
            encode::string(o.dynamic("Source"), why.as_str());
            let mut i = Object::open(o.dynamic("Intention"));
            encode::bool(i.dynamic("Allowed"), verdict.allowed);
            encode::bool(i.dynamic("HasPermissions"), verdict.by_requests);
            encode::string(i.dynamic("ExternalSource"), "");
            encode::bool(i.dynamic("HasExact"), verdict.exact);
            encode::bool(i.dynamic("DefaultAllow"), self.mesh.default_allow);
            i.close();
        });
    }

    /// Everything, in few bytes. `graph` gets its `Edges` here.
    pub(super) fn whole(&self, graph: Option<Json>) -> Vec<u8> {
        let mut out = Vec::new();
        let mut o = Object::open(&mut out);
        write_services(&mut o, &self.mesh.services);
        let mut list = Array::open(o.dynamic("Calls"));
        for (ends, connection) in &self.all {
            self.write_call(list.item(), ends, connection);
        }
        list.close();
        encode::bool(o.dynamic("DefaultAllow"), self.mesh.default_allow);
        if let Some(Json::Object(mut graph)) = graph {
            let edges = self.all.iter().flat_map(|(ends, connection)| self.edges(ends, connection));
            graph.insert("Edges".to_owned(), edges.collect());
            o.dynamic("Graph").extend_from_slice(Json::Object(graph).to_string().as_bytes());
        }
        o.close();
        out
    }

    /// A call without a verdict has no `Allowed`.
    fn write_call(&self, out: &mut Vec<u8>, ends: &Ends, connection: &Connection) {
        let mut c = Object::open(out);
        encode::string(c.dynamic("Source"), self.mesh.name(&ends.source));
        encode::string(c.dynamic("Destination"), self.mesh.name(&ends.destination));
        if !ends.place.is_local() {
            c.dynamic("Place").extend_from_slice(ends.place.describe().to_string().as_bytes());
        }
        if let Some(verdict) = &connection.verdict {
            encode::bool(c.dynamic("Allowed"), verdict.allowed);
            if verdict.by_requests {
                encode::bool(c.dynamic("ByRequests"), true);
            }
            if verdict.exact {
                encode::bool(c.dynamic("Exact"), true);
            }
            encode::string(c.dynamic("Intention"), &verdict.source);
        }
        encode::string(c.dynamic("Why"), connection.why.as_str());
        c.close();
    }

    /// One edge for each route of a connection.
    fn edges(&self, ends: &Ends, connection: &Connection) -> Vec<Json> {
        let denied = connection.verdict.as_ref().is_some_and(|v| !v.allowed && !v.by_requests);
        let edge = |(leaf, why): &(Leaf, Why)| {
            let mut out = json!({
                "Source": self.mesh.name(&ends.source).as_str(),
                "Destination": self.mesh.name(&ends.destination).as_str(),
                "Place": ends.place.describe(),
                "Subset": leaf.subset.as_str(),
                "Weight": leaf.weight,
                "Mirror": leaf.mirror,
                "Fault": leaf.fault,
                "Implied": why.is_implied(),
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
    let mut list = Array::open(o.dynamic("Services"));
    for summary in services.values().filter(|s| s.kind != ServiceKind::ConnectProxy) {
        summary.write_short(list.item());
    }
    list.close();
}
