//! Translates the rules of a route: backends, matches and filters.

use super::{
    class::Release,
    filters::{self, Filters},
    snapshot::{CONSUL_GROUP, Key, Kind, Snapshot, items, text, without_nulls},
    status::Problem,
};
use serde_json::{Value, json};

/// The rules of a route in the shape of an `http-route` entry, independent of any Gateway.
pub(super) struct Rules {
    /// One rule for each match. Requests that match a rule without `Services` or a response must fail.
    pub(super) rules: Vec<Value>,
    /// Why the route is not accepted. None of its rules has `Services` then.
    pub(super) rejected: Option<Problem>,
    /// The first reference that cannot be resolved.
    pub(super) unresolved: Option<Problem>,
}

pub(super) struct Translator<'a> {
    release: &'a Release,
    pub(super) snapshot: &'a Snapshot,
    pub(super) route: &'a Key,
    unresolved: Option<Problem>,
}

pub(super) fn translate(release: &Release, snapshot: &Snapshot, key: &Key, route: &Value) -> Rules {
    let mut translator = Translator { release, snapshot, route: key, unresolved: None };
    let (mut rules, mut rejected) = (Vec::new(), None);
    let specs = items(&route["spec"]["rules"]);
    for (i, spec) in specs.iter().enumerate() {
        let translated = match key.kind {
            Kind::TCPRoute | Kind::TLSRoute => translator.tcp_rule(spec, specs.len()),
            _ => translator.http_rule(spec),
        };
        match translated.and_then(|translated| validate(&translated).map(|()| translated)) {
            Ok(translated) => rules.extend(translated),
            Err(why) => {
                rejected = rejected.or(Some(Problem::new("UnsupportedValue", format!("rules[{i}]: {why}"))));
            }
        }
    }
    if rejected.is_some() {
        // If the route were just left out, a broader route would serve the requests that its filters are to guard.
        rules = specs.iter().flat_map(|spec| translator.failing_rules(spec)).collect();
        rules.retain(|rule| validate(std::slice::from_ref(rule)).is_ok());
    }
    Rules { rules, rejected, unresolved: translator.unresolved }
}

/// Sends the requests that must fail to `service`, and returns whether there are any.
pub(super) fn fill_services(rules: &mut [Value], service: &str) -> bool {
    let mut found = false;
    for rule in
        rules.iter_mut().filter(|rule| items(&rule["Services"]).is_empty() && !filters::responds(rule))
    {
        rule["Services"] = json!([{ "Name": service }]);
        found = true;
    }
    found
}

fn validate(rules: &[Value]) -> Result<(), String> {
    let mut rules = rules.to_vec();
    fill_services(&mut rules, "unavailable");
    let entry = without_nulls(json!({ "Kind": "http-route", "Name": "route", "Rules": rules }));
    entries::read(&entry).map(drop).map_err(|refusal| refusal.to_string())
}

/// A rule without matches has one that matches everything.
fn matches(rule: &Value) -> &[Value] {
    match items(&rule["matches"]) {
        [] => &[Value::Null],
        given => given,
    }
}

pub(super) fn path_type(spec: &Value) -> &str {
    spec["path"]["type"].as_str().unwrap_or("PathPrefix")
}

/// The entry's matches for one match. A `PathPrefix` matches whole segments, so `/a` is exactly `/a`, or the prefix `/a/`.
fn expand(spec: &Value) -> Result<Vec<Value>, String> {
    let named = |list: &Value| -> Result<Vec<Value>, String> {
        let one = |item: &Value| {
            let how = match item["type"].as_str().unwrap_or("Exact") {
                "Exact" => "exact",
                "RegularExpression" => "regex",
                other => return Err(format!("match type {other:?} is not supported")),
            };
            Ok(json!({ "Match": how, "Name": item["name"], "Value": item["value"] }))
        };
        items(list).iter().map(one).collect()
    };
    let (mut headers, query) = (named(&spec["headers"])?, named(&spec["queryParams"])?);
    // As a header, the method counts when the servers order the matches.
    headers
        .extend(spec["method"].as_str().map(|m| json!({ "Match": "exact", "Name": ":method", "Value": m })));
    let value = spec["path"]["value"].as_str().unwrap_or("/");
    let paths = match (path_type(spec), value.trim_end_matches('/')) {
        ("Exact", _) => vec![("exact", value.to_owned())],
        ("RegularExpression", _) => vec![("regex", value.to_owned())],
        ("PathPrefix", "") => vec![("prefix", "/".to_owned())],
        ("PathPrefix", prefix) => vec![("exact", prefix.to_owned()), ("prefix", format!("{prefix}/"))],
        (other, _) => return Err(format!("path type {other:?} is not supported")),
    };
    let whole =
        |(how, path)| json!({ "Path": { "Match": how, "Value": path }, "Headers": headers, "Query": query });
    Ok(paths.into_iter().map(whole).collect())
}

impl<'a> Translator<'a> {
    fn tcp_rule(&mut self, spec: &Value, rule_count: usize) -> Result<Vec<Value>, String> {
        let services: Vec<_> = items(&spec["backendRefs"]).iter().filter_map(|b| self.backend(b)).collect();
        if rule_count > 1 || services.len() > 1 {
            return Err(format!("a {} can have only one rule with one backend", self.route.kind));
        }
        Ok(vec![json!({ "Services": services })])
    }

    fn http_rule(&mut self, spec: &'a Value) -> Result<Vec<Value>, String> {
        let mut services = Vec::new();
        for backend in items(&spec["backendRefs"]) {
            let is_header_modifier = |filter: &Value| text(&filter["type"]).ends_with("HeaderModifier");
            if !items(&backend["filters"]).iter().all(is_header_modifier) {
                return Err("a backend can have only header modifiers as filters".to_owned());
            }
            let filters = Filters::read(&backend["filters"], self)?;
            services.extend(self.backend(backend).map(|mut service| {
                service["Weight"] = backend["weight"].as_u64().unwrap_or(1).into();
                service["Filters"] = json!({ "Headers": filters.request });
                service["ResponseFilters"] = json!({ "Headers": filters.response });
                service
            }));
        }
        if !spec["sessionPersistence"].is_null() {
            return Err("sessionPersistence is not supported".to_owned());
        }
        let mut filters = Filters::read(&spec["filters"], self)?;
        filters.read_rule(spec)?;
        let mut rules = Vec::new();
        for spec in matches(spec) {
            for matched in expand(spec)? {
                let mut rule = filters.rule(spec, matched)?;
                rule["Services"] = json!(services);
                rules.push(rule);
            }
        }
        Ok(rules)
    }

    /// Rules without `Services` for all requests that the rule `spec` may be meant to match.
    fn failing_rules(&self, spec: &Value) -> Vec<Value> {
        let may_ignore_case =
            items(&spec["filters"]).iter().map(|filter| &filter["extensionRef"]).any(|to| {
                let found = self.snapshot.objects.get(&self.route.target(Kind::RoutePolicyFilter, to));
                Kind::RoutePolicyFilter.is_named_by(to, Kind::Service)
                    && found.is_none_or(|filter| filter["spec"]["caseInsensitive"] == true)
            });
        let mut all: Vec<_> = matches(spec).iter().filter_map(|spec| expand(spec).ok()).flatten().collect();
        all.iter_mut().filter(|_| may_ignore_case).for_each(filters::ignore_case);
        all.into_iter().map(|matched| json!({ "Matches": [matched] })).collect()
    }

    /// A mirror of a RoutePolicyFilter with its Consul namespace, unless it needs a grant that does not exist.
    pub(super) fn mirror(&mut self, spec: &Value) -> Option<Value> {
        let key = self
            .route
            .target(Kind::Service, &json!({ "name": spec["service"], "namespace": spec["namespace"] }));
        let granted = self.snapshot.require_grant(self.route, &key);
        granted.map_err(|problem| self.note(problem.reason, problem.message)).ok()?;
        let mut mirror = spec.clone();
        mirror["namespace"] = self.release.namespaces.of(&key.namespace).into();
        Some(mirror)
    }

    /// The mesh service of a backend, unless it is unresolved or has weight 0.
    pub(super) fn backend(&mut self, reference: &Value) -> Option<Value> {
        let service = self.service(reference).map_err(|problem| self.note(problem.reason, problem.message));
        service.ok().filter(|_| reference["weight"] != 0)
    }

    fn service(&self, reference: &Value) -> Result<Value, Problem> {
        let kinds = [Kind::Service, Kind::MeshService];
        let Some(kind) = kinds.into_iter().find(|kind| kind.is_named_by(reference, Kind::Service)) else {
            let message =
                format!("backend {} is not a Service or a {CONSUL_GROUP} MeshService", reference["name"]);
            return Err(Problem::new("InvalidKind", message));
        };
        let key = self.route.target(kind, reference);
        self.snapshot.require_grant(self.route, &key)?;
        let Some(object) = self.snapshot.objects.get(&key) else {
            return Err(Problem::new("BackendNotFound", format!("{key} does not exist")));
        };
        let mut name = key.name.as_str();
        if kind == Kind::MeshService {
            if !text(&object["spec"]["peer"]).is_empty() {
                return Err(Problem::new("BackendNotFound", format!("{key}: spec.peer is not supported")));
            }
            name = object["spec"]["name"].as_str().unwrap_or(name);
        }
        Ok(json!({ "Name": name, "Namespace": self.release.namespaces.of(&key.namespace) }))
    }

    /// Records an unresolved reference and returns its message.
    pub(super) fn note(&mut self, reason: &'static str, message: String) -> String {
        self.unresolved.get_or_insert_with(|| Problem::new(reason, &*message));
        message
    }
}
