//! The encoded resources of a proxy.

mod sink;

pub(crate) use crate::write::cluster::Style;

use crate::{
    built_in::Plans, extensions::Extensions, kind::Kind, nack_fallback, pool::ResourcePool,
    tracing::hatches::TracingHatches, write::Writer,
};
use serde_json::{Value as Json, json};
use sha2::{Digest as _, Sha256};
use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};
use types::Str;

/// One resource, ready to be sent.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Resource {
    /// A digest of the content. If the resource has access rules, a digest of those rules is appended; see `guard_of`.
    pub version: Str,
    /// The encoded resource: protobuf for Envoy, or JSON for the built-in proxy.
    pub bytes: Vec<u8>,
    /// The dependent resources, such as a cluster's endpoints, that a proxy waits for each time it receives this resource.
    pub children: Vec<(Kind, Str)>,
}

/// Returns the access rule digest in a version, or `""` if it has none.
pub(crate) fn guard_of(version: &str) -> &str {
    version.split_once('-').map_or("", |(_, guard)| guard)
}

/// Returns a digest of a resource's access rules, or `None` if it has none.
fn guard(kind: Kind, value: &Json) -> Option<Str> {
    nack_fallback::guards(kind, value).map(|guards| Str::new(&digest(guards.as_bytes())[..16]))
}

impl Resource {
    /// Encodes a resource without applying extensions.
    pub(crate) fn new(
        kind: Kind,
        value: &Json,
        children: Vec<(Kind, Str)>,
    ) -> Result<Self, envoy::EncodeError> {
        Ok(Self::encoded(kind, value, envoy::encode(kind.message(), value)?, children))
    }

    fn encoded(kind: Kind, value: &Json, bytes: Vec<u8>, children: Vec<(Kind, Str)>) -> Self {
        let content = digest(&bytes);
        let version = match guard(kind, value) {
            None => content,
            Some(guard) => format!("{content}-{guard}").into(),
        };
        Self { version, bytes, children }
    }

    /// Builds a route configuration that denies every request.
    fn closed(name: &str) -> Option<Self> {
        Self::new(Kind::Route, &nack_fallback::closed(name), Vec::new()).ok()
    }

    /// Builds an empty endpoint assignment for a cluster.
    pub(crate) fn no_addresses(cluster: &str) -> Option<Self> {
        Self::new(Kind::Endpoints, &json!({ "cluster_name": cluster }), Vec::new()).ok()
    }

    /// Returns the digest of the resource's access rules, or `""` if it has none.
    pub(crate) fn guard(&self) -> &str {
        guard_of(&self.version)
    }

    /// Decodes the message into Envoy's JSON form.
    pub fn to_json(&self, kind: Kind) -> Json {
        envoy::decode(kind.message(), &self.bytes).unwrap_or_default()
    }
}

/// All resources of a proxy by kind and name.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Resources {
    of: BTreeMap<(Kind, Str), Arc<Resource>>,
    /// The resources that failed to build, with the reasons. See [`Self::keep`].
    pub refused: Vec<(Kind, Str, String)>,
    /// Pairs of a listener's name and the digest of its access rules.
    guards: Vec<(Str, Str)>,
    /// For each resource that failed to build, the digest of the access rules that it should have had.
    failed_guards: BTreeMap<(Kind, Str), Str>,
    extensions: Extensions,
    tracing: TracingHatches,
    writer: Writer,
    /// State specific to the built-in proxy; `None` if the proxy takes Envoy's resources.
    plans: Option<Box<Plans>>,
    /// The name of the listener bound to each address, for detecting conflicts.
    bound: BTreeMap<SocketAddr, Str>,
    /// Whether a listener that fails to build is removed, instead of the proxy keeping its previous version. See [`Self::keep_nothing`].
    keeps_nothing: bool,
}

/// Returns a truncated SHA-256 digest in hex.
pub(crate) fn digest(bytes: &[u8]) -> Str {
    types::text::hex(&Sha256::digest(bytes)[..16]).into()
}

fn cannot_listen(host: &str, port: i64) -> String {
    format!("cannot listen on {host:?}, port {port}: an IP address and a port are needed")
}

impl Resources {
    /// Creates an empty set that applies `extensions` to each added resource.
    #[cfg(test)]
    pub(crate) fn extended(extensions: Extensions) -> Self {
        Self { extensions, ..Self::default() }
    }

    /// Reports that part of a resource was omitted. The rest of the resource is still served.
    pub(crate) fn report(&mut self, kind: Kind, subject: &str, why: String) {
        // Put the subject in parentheses, so that it never equals a resource name. Otherwise `keep` would treat that resource as failed and
        // restore its old version.
        let report = (kind, Str::from(format!("({subject})")), why);
        if self.refused.last() != Some(&report) {
            self.refused.push(report);
        }
    }

    pub(crate) fn extensions(&self) -> &Extensions {
        &self.extensions
    }

    pub(crate) fn remove(&mut self, kind: Kind, name: &Str) {
        self.of.remove(&(kind, name.clone()));
    }

    /// Disables [`Self::keep`]. Call it when a setting cannot be applied, because the proxy's previous listeners would bypass that setting.
    pub(crate) fn keep_nothing(&mut self) {
        self.keeps_nothing = true;
    }

    pub(crate) fn has_cluster(&self, name: &str) -> bool {
        self.get(Kind::Cluster, &Str::new(name)).is_some()
    }

    /// Reserves the address of a listener, unless it is invalid or taken.
    fn bind(&mut self, name: &Str, host: &str, port: i64) -> Result<(), String> {
        // An IPv6 address may have a zone suffix.
        let (Ok(ip), Ok(number)) = (host.split('%').next().unwrap_or(host).parse(), port.try_into()) else {
            return Err(cannot_listen(host, port));
        };
        let address = SocketAddr::new(ip, number);
        match self.bound.entry(address).or_insert_with(|| name.clone()) {
            first if first != name && port != 0 => Err(format!("{address} is used by the listener {first}")),
            _ => Ok(()),
        }
    }

    /// Records a digest of a listener's access rules, for [`Self::keep`].
    pub(crate) fn guard(&mut self, listener: &str, rules: &impl serde::Serialize) {
        self.guards.push((Str::new(listener), digest(&serde_json::to_vec(rules).unwrap_or_default())));
    }

    fn listener_guard(&self, listener: &Str) -> Option<&Str> {
        self.guards.iter().rfind(|(name, _)| name == listener).map(|(_, guard)| guard)
    }

    /// Retains the `earlier` version of each resource that failed to build, along with its dependencies. Inbound listeners and routes
    /// are retained only if their access rules are unchanged, so outdated rules never admit a caller.
    pub fn keep(&mut self, earlier: &Self) {
        if self.keeps_nothing {
            return;
        }
        let mut kept = false;
        for (kind, name, _) in &self.refused {
            let is = |old: &Str| {
                old == name || old.strip_prefix(name.as_str()).is_some_and(|r| r.starts_with(':'))
            };
            for (old, resource) in earlier.of_kind(*kind).filter(|(old, _)| is(old)) {
                let key = (*kind, old.clone());
                if self.of.contains_key(&key) {
                    continue;
                }
                let same_may = match (self.listener_guard(old), earlier.listener_guard(old)) {
                    (None, None) => {
                        self.failed_guards.get(&key).is_none_or(|guard| guard == resource.guard())
                    }
                    (new, old) => new == old,
                };
                if same_may {
                    self.of.insert(key, resource.clone());
                    kept = true;
                } else if *kind == Kind::Route
                    && let Some(closed) = Resource::closed(old)
                {
                    // xDS cannot remove a route configuration from a proxy, so replace it with one that denies everything.
                    self.of.insert(key, Arc::new(closed));
                }
            }
        }
        if kept {
            for (key, resource) in earlier.of.iter().filter(|((kind, _), _)| *kind != Kind::Listener) {
                self.of.entry(key.clone()).or_insert_with(|| resource.clone());
            }
        }
    }

    /// Frees the state needed only while building, and interns each resource in `pool`. A compacted value may still be the `earlier`
    /// argument of [`Self::keep`], but not its receiver.
    pub fn compact(&mut self, pool: &mut ResourcePool) {
        let Self { mut of, refused, mut guards, .. } = std::mem::take(self);
        guards.shrink_to_fit();
        of.values_mut().for_each(|resource| *resource = pool.intern(resource));
        *self = Self { of, refused, guards, ..Self::default() };
    }

    /// Returns a version that changes whenever any resource changes.
    pub fn version(&self) -> Str {
        let all = self.of.iter().map(|((kind, name), r)| format!("{kind:?}/{name}/{}\n", r.version));
        digest(all.collect::<String>().as_bytes())
    }

    /// Looks up a resource by kind and name.
    pub fn get(&self, kind: Kind, name: &Str) -> Option<&Arc<Resource>> {
        self.of.get(&(kind, name.clone()))
    }
    /// Iterates over all resources of one kind.
    pub fn of_kind(&self, kind: Kind) -> impl Iterator<Item = (&Str, &Arc<Resource>)> {
        let from = (kind, Str::default());
        self.of.range(from..).take_while(move |((k, _), _)| *k == kind).map(|((_, name), r)| (name, r))
    }

    /// Adds an Envoy message that has no dependent resources.
    pub(crate) fn add(&mut self, kind: Kind, name: impl AsRef<str>, value: &Json) {
        self.add_with(kind, name, value, Vec::new());
    }

    pub(crate) fn add_with(
        &mut self,
        kind: Kind,
        name: impl AsRef<str>,
        value: &Json,
        children: Vec<(Kind, Str)>,
    ) {
        let name = Str::new(name);
        let mut traced = None;
        if kind == Kind::Listener {
            let socket = &value["address"]["socket_address"];
            if let (Some(host), Some(port)) = (socket["address"].as_str(), socket["port_value"].as_i64())
                && let Err(why) = self.bind(&name, host, port)
            {
                return self.report(kind, &name, why);
            }
            traced = self.tracing.apply(&name, value);
        }
        let value = traced.as_ref().unwrap_or(value);
        let (encoded, left_out) = self.extensions.encode(kind, &name, value);
        self.refused.extend(left_out.into_iter().map(|why| (kind, name.clone(), why)));
        match encoded {
            Ok(bytes) => {
                self.of.insert((kind, name), Arc::new(Resource::encoded(kind, value, bytes, children)));
            }
            Err(why) => {
                if let Some(guard) = guard(kind, value) {
                    self.failed_guards.insert((kind, name.clone()), guard);
                }
                self.refused.push((kind, name, why));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// Builds a test configuration with one listener that has `access_rules`. If `is_valid` is set, it also has a cluster. Otherwise the
    /// listener fails to encode.
    fn build(name: &str, is_valid: bool, access_rules: &str) -> Resources {
        let mut out = Resources::default();
        out.guard(name, &json!(access_rules));
        let field = if is_valid { "stat_prefix" } else { "no_such_field" };
        out.add(Kind::Listener, name, &json!({ "name": name, field: "x" }));
        if is_valid {
            out.add(Kind::Cluster, "c", &json!({ "name": "c" }));
        }
        out
    }

    #[test]
    fn a_failed_resource_keeps_its_previous_version() {
        let name = "public_listener:127.0.0.1:1";
        let has = |r: &Resources, kind, name| r.get(kind, &Str::new(name)).is_some();
        let mut earlier = build(name, true, "web may");
        earlier.compact(&mut ResourcePool::default());
        let mut broken = build(name, false, "web may");
        assert!(!has(&broken, Kind::Listener, name) && broken.refused.len() == 1);
        broken.keep(&earlier);
        assert!(has(&broken, Kind::Listener, name) && has(&broken, Kind::Cluster, "c"));

        // A listener with outdated access rules is not retained.
        let mut stricter = build(name, false, "nobody may");
        stricter.keep(&earlier);
        assert!(!has(&stricter, Kind::Listener, name) && !has(&stricter, Kind::Cluster, "c"));

        // Route configurations cannot be removed, so they deny everything instead.
        let routes = |caller: &str, field: &str| {
            let rules = json!({ "envoy.filters.http.rbac": { "@type": "type.googleapis.com/google.protobuf.StringValue", "value": caller } });
            let host = json!({ "name": "h", "domains": ["*"], "typed_per_filter_config": rules, field: {} });
            let mut out = Resources::default();
            out.add(Kind::Route, "r", &json!({ "name": "r", "virtual_hosts": [host] }));
            out
        };
        let (earlier, text) = (routes("web", "metadata"), |r: &Resources| {
            r.get(Kind::Route, &Str::new("r")).unwrap().to_json(Kind::Route).to_string()
        });
        for (caller, status) in [("web", false), ("shop", true)] {
            let mut broken = routes(caller, "no_such_field");
            broken.keep(&earlier);
            assert_eq!(text(&broken).contains("403"), status, "{}", text(&broken));
        }

        let mut whole = build(name, true, "nobody may");
        whole.keep(&earlier);
        assert_eq!(whole, build(name, true, "nobody may"));
    }
}
