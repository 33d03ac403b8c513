//! Converts the subsets and traffic policy of a DestinationRule to a `service-resolver`.

use super::{Converter, NETWORKING, decimal, exported_to, superseded};
use crate::{
    names::{Name, meta_filter},
    object::{Field, Object},
};
use std::collections::BTreeMap;
use types::{
    Str,
    entry::{
        CookieConfig, DestinationPolicy, HashPolicy, LoadBalancer, LocalityDistribution, Nanos,
        OutlierDetection, PassiveHealthCheck, PoolLimits, PrioritizeByLocality, RegionFailover, RetryBudget,
        RingHashConfig, Span, Subset, TcpKeepalive, UpstreamLimits, UpstreamSettings, WarmUp,
    },
};

/// Istio's default connect timeout.
const CONNECT_TIMEOUT: Span = Span(10_000_000_000);

/// Reads a limit. 0 means unlimited.
fn limit(field: &Field<'_>) -> Option<u32> {
    field.u32().filter(|limit| *limit > 0)
}

fn span(field: &Field<'_>) -> Span {
    field.duration().unwrap_or_default()
}

fn connection_pool(pool: &Field<'_>, out: &mut DestinationPolicy) {
    let (tcp, http) = (pool.get("tcp"), pool.get("http"));
    out.connect_timeout = span(&tcp.get("connectTimeout"));
    out.tcp_keepalive = tcp.get("tcpKeepalive").present().map(|keepalive| TcpKeepalive {
        time: span(&keepalive.get("time")),
        interval: span(&keepalive.get("interval")),
        probes: keepalive.get("probes").u32().unwrap_or_default(),
        ..Default::default()
    });
    let idle = [http.get("idleTimeout"), tcp.get("idleTimeout")].map(|field| field.duration());
    if idle[0].zip(idle[1]).is_some_and(|(http, tcp)| http != tcp) {
        tcp.get("idleTimeout").lost("the idle timeout of HTTP connections applies");
    }
    out.limits = Some(PoolLimits {
        max_connections: limit(&tcp.get("maxConnections")),
        max_pending_requests: limit(&http.get("http1MaxPendingRequests")),
        max_concurrent_requests: limit(&http.get("http2MaxRequests")),
        max_retries: limit(&http.get("maxRetries")),
        max_requests_per_connection: http.get("maxRequestsPerConnection").u32().unwrap_or_default(),
        max_concurrent_streams: http.get("maxConcurrentStreams").u32().unwrap_or_default(),
        idle_timeout: idle[0]
            .or(idle[1])
            .map_or(Span(0), |idle| if idle.0 == 0 { Span(-1_000_000_000) } else { idle }),
        max_connection_duration: span(&tcp.get("maxConnectionDuration")),
        unlimited: true,
        ..Default::default()
    });
    let upgrades =
        http.get("h2UpgradePolicy").word(&["DEFAULT", "DO_NOT_UPGRADE", "UPGRADE"]) == Some("UPGRADE");
    for (key, set) in [
        ("h2UpgradePolicy", upgrades),
        ("useClientProtocol", http.get("useClientProtocol").bool() == Some(true)),
    ] {
        if set {
            http.get(key).lost("Protocol in service-defaults decides the HTTP version");
        }
    }
}

fn outlier_detection(field: &Field<'_>) -> OutlierDetection {
    let number = |key: &str| field.get(key).u32();
    let (local, legacy) = (number("consecutiveLocalOriginFailures"), limit(&field.get("consecutiveErrors")));
    let splits = field.get("splitExternalLocalOriginErrors").bool() == Some(true);
    OutlierDetection {
        disabled: false,
        interval: span(&field.get("interval")),
        // The deprecated `consecutiveErrors` counts only gateway errors (502, 503 and 504), so it disables ejection on other 5xx errors.
        max_failures: number("consecutive5xxErrors").or(legacy.map(|_| 0)),
        consecutive_gateway_errors: number("consecutiveGatewayErrors").or(legacy).unwrap_or_default(),
        consecutive_local_failures: if splits { local.unwrap_or(5) } else { 0 },
        base_ejection_time: span(&field.get("baseEjectionTime")),
        max_ejection_percent: limit(&field.get("maxEjectionPercent")),
        min_health_percent: number("minHealthPercent").unwrap_or_default(),
        ..Default::default()
    }
}

fn consistent_hash(hash: &Field<'_>) -> LoadBalancer {
    let by = |field: &str, field_value: Str| HashPolicy {
        field: field.into(),
        field_value,
        ..HashPolicy::default()
    };
    let policy = if let Some(name) = hash.get("httpHeaderName").str() {
        Some(by("header", name.into()))
    } else if let Some(name) = hash.get("httpQueryParameterName").str() {
        Some(by("query_parameter", name.into()))
    } else if let Some(cookie) = hash.get("httpCookie").present() {
        let (ttl, path) = (cookie.get("ttl").duration(), cookie.get("path").text());
        let cookie_config = ttl.map(|ttl| CookieConfig {
            session: ttl.0 == 0,
            ttl: Nanos(ttl.0),
            path,
            ..Default::default()
        });
        Some(HashPolicy { cookie_config, ..by("cookie", cookie.get("name").text()) })
    } else {
        (hash.get("useSourceIp").bool() == Some(true))
            .then(|| HashPolicy { source_ip: true, ..HashPolicy::default() })
    };
    let (maglev, table) = (hash.get("maglev").exists(), hash.at("maglev.tableSize"));
    if limit(&table).is_some_and(|size| size != 65537) {
        table.lost("the table has 65537 entries");
    }
    let ring = limit(&hash.at("ringHash.minimumRingSize")).or(limit(&hash.get("minimumRingSize")));
    let ring = ring.map(|size| RingHashConfig {
        minimum_ring_size: size.into(),
        maximum_ring_size: 0,
        ..Default::default()
    });
    LoadBalancer {
        policy: if maglev { "maglev" } else { "ring_hash" }.into(),
        ring_hash_config: ring.filter(|_| !maglev),
        least_request_config: None,
        hash_policies: policy.into_iter().collect(),
        ..Default::default()
    }
}

fn load_balancer(field: &Field<'_>, out: &mut DestinationPolicy) {
    if let Some(hash) = field.get("consistentHash").present() {
        out.load_balancer = Some(consistent_hash(&hash));
        return;
    }
    let simple = field.get("simple");
    let policy = match simple.word(&[
        "UNSPECIFIED",
        "LEAST_REQUEST",
        "LEAST_CONN",
        "ROUND_ROBIN",
        "RANDOM",
        "PASSTHROUGH",
    ]) {
        Some("ROUND_ROBIN") => "round_robin",
        Some("RANDOM") => "random",
        Some("PASSTHROUGH") => {
            return simple.lost("set TransparentProxy.DialedDirectly to call instances by their addresses");
        }
        _ => "least_request",
    };
    out.load_balancer = Some(LoadBalancer { policy: policy.into(), ..LoadBalancer::default() });
    if policy != "random" {
        let warm_up = field.get("warmup");
        let duration = warm_up.get("duration").duration().or(field.get("warmupDurationSecs").duration());
        out.warm_up = duration.filter(|duration| duration.0 > 0).map(|duration| WarmUp {
            duration,
            min_percent: decimal(&warm_up.get("minimumPercent"), 100.0),
            aggression: decimal(&warm_up.get("aggression"), 1000.0),
            ..Default::default()
        });
    }
}

/// Converts a `trafficPolicy`, except for TLS and locality.
fn traffic_policy(field: &Field<'_>) -> DestinationPolicy {
    let mut out = DestinationPolicy::default();
    field.get("connectionPool").present().iter().for_each(|pool| connection_pool(pool, &mut out));
    field.get("loadBalancer").present().iter().for_each(|balancer| load_balancer(balancer, &mut out));
    out.outlier_detection = field.get("outlierDetection").present().as_ref().map(outlier_detection);
    if let Some(budget) = field.get("retryBudget").present() {
        let (percent, min_concurrency) =
            (decimal(&budget.get("percent"), 100.0), limit(&budget.get("minRetryConcurrency")));
        out.retry_budget = Some(RetryBudget { percent, min_concurrency, ..Default::default() });
        // Envoy ignores `max_retries` when there is a retry budget.
        out.limits.iter_mut().for_each(|limits| limits.max_retries = None);
    }
    out
}

/// Parses a locality as `REGION/ZONE`. Returns `None` if it includes a subzone.
fn locality(text: &str) -> Option<Str> {
    match text.split('/').collect::<Vec<_>>()[..] {
        [region] => Some(format!("{region}/*").into()),
        [region, zone] | [region, zone, "*"] => Some(format!("{region}/{zone}").into()),
        _ => None,
    }
}

/// Converts a traffic policy's locality-aware load balancing, which Istio enables whenever outlier detection is on.
fn prioritize(policy: &Field<'_>) -> Option<PrioritizeByLocality> {
    let setting = policy.at("loadBalancer.localityLbSetting");
    if setting.get("enabled").bool() == Some(false) {
        setting.skip();
        return None;
    }
    let share = |item: &Field<'_>| {
        let to = item.get("to").members().into_iter().filter(|(_, share)| share.u32() != Some(0));
        let to = to.map(|(name, share)| locality(name).zip(share.u32())).collect::<Option<_>>();
        let both = item.get("from").str().and_then(locality).zip(to);
        both.map(|(from, to)| LocalityDistribution { from, to, ..Default::default() })
            .or_else(|| item.malformed("localities without subzones"))
    };
    let distribute: Vec<_> = setting.get("distribute").items().iter().filter_map(share).collect();
    if !distribute.is_empty() {
        return Some(PrioritizeByLocality { distribute, ..PrioritizeByLocality::default() });
    }
    if !policy.get("outlierDetection").exists() {
        if setting.exists() && !setting.get("distribute").exists() {
            setting.ignored("locality failover needs outlierDetection");
        }
        return None;
    }
    if let Some(labels) = setting.get("failoverPriority").present() {
        labels.lost("instances are preferred by region and zone, not by labels");
    }
    let failover = |item: &Field<'_>| RegionFailover {
        from: item.get("from").text(),
        to: item.get("to").text(),
        ..Default::default()
    };
    let region_failover = setting.get("failover").items().iter().map(failover).collect();
    Some(PrioritizeByLocality { mode: "failover".into(), distribute, region_failover, ..Default::default() })
}

fn mesh_tls(tls: &Field<'_>) {
    match tls.get("mode").str() {
        _ if !tls.exists() => {}
        Some("ISTIO_MUTUAL") => {}
        _ => tls.lost("connections between proxies always use the mesh's mutual TLS"),
    }
}

fn boxed(policy: DestinationPolicy) -> Option<Box<DestinationPolicy>> {
    (policy != DestinationPolicy::default()).then(|| Box::new(policy))
}

impl<'a> Converter<'_, 'a> {
    pub(super) fn destination_rules(&mut self) {
        let host = |object: &'a Object| object.spec().get("host").str().unwrap_or_default();
        let mut objects = self.by_age(NETWORKING, "DestinationRule");
        // Order the rules by precedence: those without a `workloadSelector` first, and among them those in the service's own namespace.
        objects.sort_by_cached_key(|object| {
            let is_home = self
                .service(host(object), &object.namespace)
                .is_some_and(|s| s.namespace == object.namespace);
            (object.spec().get("workloadSelector").exists(), !is_home)
        });
        let mut winners = BTreeMap::new();
        for object in objects {
            let (spec, host) = (object.spec(), host(object));
            let is_private = exported_to(object).is_some();
            if let Some(service) = self.service(host, &object.namespace) {
                let is_foreign =
                    service.namespace != object.namespace && object.namespace != self.config.root;
                self.destination_rule(&service, object, is_private || is_foreign, &mut winners);
            } else if let Some(external) = self.hosts.get_mut(&host.to_ascii_lowercase()) {
                external.policy.get_or_insert(spec.get("trafficPolicy"));
            } else if object.namespace == self.config.root
                && !is_private
                && matches!(host, "*" | "*.local" | "*.cluster.local" | "*.svc.cluster.local")
            {
                let field = spec.get("trafficPolicy");
                mesh_tls(&field.get("tls"));
                let defaults = self.cx.entries.proxy_defaults(object);
                (defaults.destination_defaults, defaults.prioritize_by_locality) =
                    (boxed(traffic_policy(&field)), prioritize(&field));
            } else {
                mesh_tls(&spec.at("trafficPolicy.tls"));
                if !spec.is_converted() {
                    spec.lost(format!(
                        "{host:?} is neither a service of the mesh nor a host of a ServiceEntry in the input"
                    ));
                }
            }
        }
    }

    /// Returns a service's effective traffic policy. Port-level settings replace top-level settings.
    fn policy_for(&self, service: &Name, policy: Field<'a>) -> Field<'a> {
        let ports = self.cx.cluster.services.get(service).map_or(&[][..], |known| &known.ports);
        let mut chosen = policy.clone();
        for item in policy.get("portLevelSettings").items() {
            match (ports, item.at("port.number").u32()) {
                ([only], Some(number)) if only.port == number => chosen = item,
                ([_], _) => item.ignored(format!("{service} has no such port")),
                _ => item.lost(
                    "a policy applies to all ports, and the input does not show that this is the only one",
                ),
            }
        }
        if chosen.path() != policy.path() {
            let replaced =
                ["connectionPool", "loadBalancer", "outlierDetection", "tls"].map(|key| policy.get(key));
            replaced
                .iter()
                .filter(|f| f.exists())
                .for_each(|f| f.ignored("the settings of the only port replace it"));
        }
        mesh_tls(&chosen.get("tls"));
        chosen
    }

    fn destination_rule(
        &mut self,
        service: &Name,
        object: &'a Object,
        is_private: bool,
        winners: &mut BTreeMap<Name, &'a Object>,
    ) {
        let spec = object.spec();
        self.declare_protocol(service, object);
        let mut parent = DestinationPolicy::default();
        if let Some(field) = spec.get("trafficPolicy").present() {
            let selector = spec.get("workloadSelector");
            match winners.get(service) {
                Some(winner) if winner.namespace == object.namespace && !selector.exists() => {
                    superseded(&field, winner);
                }
                Some(winner) => field
                    .lost(format!("a service has one policy for all callers: that of {}", winner.title())),
                None => {
                    winners.insert(service.clone(), object);
                    if is_private || selector.exists() {
                        selector.skip();
                        field.differs("it applies to all callers");
                    }
                    parent = self.write_policy(service, &self.policy_for(service, field));
                }
            }
        }
        for item in spec.get("subsets").items() {
            let Some(name) = item.get("name").str() else { continue };
            let field = self.policy_for(service, item.get("trafficPolicy"));
            let mut policy = traffic_policy(&field);
            if policy.limits.is_some() && policy.connect_timeout.0 == 0 && parent.connect_timeout.0 != 0 {
                policy.connect_timeout = CONNECT_TIMEOUT;
            }
            if (policy.load_balancer.is_some() && policy.warm_up.is_none() && parent.warm_up.is_some())
                || (policy.limits.is_some()
                    && policy.tcp_keepalive.is_none()
                    && parent.tcp_keepalive.is_some())
            {
                field.differs("the subset keeps the warm-up and keepalive of the service");
            }
            let filter = meta_filter(&item.get("labels").labels());
            let subsets = &mut self.cx.entries.resolver(service, object).subsets;
            let subset = Subset { filter, only_passing: false, policy: boxed(policy), ..Default::default() };
            if *subsets.entry(name.into()).or_insert_with(|| subset.clone()) != subset {
                item.lost(format!("another definition of {name} takes precedence"));
            }
        }
    }

    fn write_policy(&mut self, service: &Name, field: &Field<'a>) -> DestinationPolicy {
        let (policy, prioritize, object) = (traffic_policy(field), prioritize(field), field.object);
        if policy == DestinationPolicy::default() {
            return policy;
        }
        if policy
            .load_balancer
            .iter()
            .flat_map(|balancer| &balancer.hash_policies)
            .any(|hash| !hash.source_ip)
        {
            self.settle_protocol(service, "http", object);
        }
        self.write_overrides(service, &policy, object);
        // Put the connect timeout and load balancer in the `service-resolver` fields that Consul also has. The other settings go in
        // `Policy`.
        let (resolver, mut rest) = (self.cx.entries.resolver(service, object), policy.clone());
        resolver.connect_timeout = std::mem::take(&mut rest.connect_timeout);
        resolver.load_balancer = rest.load_balancer.take();
        (resolver.policy, resolver.prioritize_by_locality) = (boxed(rest), prioritize);
        policy
    }

    /// Copies the limits to the upstream overrides of each caller in `Options::callers`.
    fn write_overrides(&mut self, service: &Name, policy: &DestinationPolicy, origin: &'a Object) {
        let limits = policy.limits.as_ref().map(|limits| UpstreamLimits {
            max_connections: limits.max_connections.map(Into::into),
            max_pending_requests: limits.max_pending_requests.map(Into::into),
            max_concurrent_requests: limits.max_concurrent_requests.map(Into::into),
            ..Default::default()
        });
        let limits = limits.filter(|limits| *limits != UpstreamLimits::default());
        let check = policy.outlier_detection.as_ref().map(|outliers| PassiveHealthCheck {
            interval: Nanos(outliers.interval.0),
            max_failures: outliers.max_failures.unwrap_or_default(),
            enforcing_consecutive_5xx: outliers.max_failures.filter(|failures| *failures == 0),
            max_ejection_percent: outliers.max_ejection_percent,
            base_ejection_time: Some(Nanos(outliers.base_ejection_time.0)).filter(|time| time.0 > 0),
            ..Default::default()
        });
        let options = self.cx.options;
        for caller in options.callers.iter().filter(|_| limits.is_some() || check.is_some()) {
            let (namespace, name) = caller.split_once('/').unwrap_or((&service.namespace, caller));
            let caller = Name::new(namespace, name);
            self.declare_protocol(&caller, origin);
            if !origin.reserve(2, size_of::<UpstreamSettings>()) {
                return;
            }
            let upstreams = self.cx.entries.defaults(&caller, origin).upstream_config.get_or_insert_default();
            upstreams.overrides.push(UpstreamSettings {
                name: service.reference_from(namespace),
                limits: limits.clone(),
                passive_health_check: check.clone(),
                ..UpstreamSettings::default()
            });
        }
    }
}
