//! The parts of a `/config_dump` that a summary shows. Protobuf's JSON omits default values, so every field is optional.

use serde::{Deserialize, Deserializer, de::DeserializeOwned};
use serde_json::Value;
use std::fmt;

/// A value that decodes to `None` on error, so that one bad value does not fail the whole dump.
#[derive(Default)]
pub(super) struct Lenient<T>(pub(super) Option<T>);

impl<'de, T: DeserializeOwned> Deserialize<'de> for Lenient<T> {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        Ok(Self(serde_json::from_value(Value::deserialize(input)?).ok()))
    }
}

type Entries<T> = Vec<Lenient<T>>;

/// Returns the successfully decoded entries of the lists, and counts the failures in `skipped`.
pub(super) fn decoded<T, const N: usize>(
    lists: [Entries<T>; N],
    skipped: &mut usize,
) -> impl Iterator<Item = T> + use<T, N> {
    *skipped += lists.iter().flatten().filter(|entry| entry.0.is_none()).count();
    lists.into_iter().flatten().filter_map(|entry| entry.0)
}

#[derive(Deserialize)]
pub(super) struct Dump {
    pub(super) configs: Entries<Part>,
}

/// A section of the config dump. Envoy writes one per resource type.
/// The built-in proxy writes a single section, with the fields `plans` and `rejected`.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Part {
    pub(super) static_endpoint_configs: Entries<EndpointsEntry>,
    pub(super) dynamic_endpoint_configs: Entries<EndpointsEntry>,
    pub(super) static_clusters: Entries<ClusterEntry>,
    pub(super) dynamic_active_clusters: Entries<ClusterEntry>,
    pub(super) dynamic_warming_clusters: Entries<ClusterEntry>,
    pub(super) static_listeners: Entries<ListenerState>,
    pub(super) dynamic_listeners: Entries<DynamicListener>,
    pub(super) static_route_configs: Entries<RoutesEntry>,
    pub(super) dynamic_route_configs: Entries<RoutesEntry>,
    pub(super) static_secrets: Entries<SecretEntry>,
    pub(super) dynamic_active_secrets: Entries<SecretEntry>,
    pub(super) dynamic_warming_secrets: Entries<SecretEntry>,
    pub(super) plans: Entries<PlanEntry>,
    pub(super) rejected: Entries<RejectedPlan>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Named {
    pub(super) name: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Address {
    socket_address: Option<SocketAddress>,
    pipe: Pipe,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct SocketAddress {
    address: String,
    port_value: u32,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Pipe {
    path: String,
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.socket_address {
            Some(SocketAddress { address, port_value }) if address.contains(':') => {
                write!(f, "[{address}]:{port_value}")
            }
            Some(SocketAddress { address, port_value }) => write!(f, "{address}:{port_value}"),
            None => f.write_str(&self.pipe.path),
        }
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct EndpointsEntry {
    pub(super) endpoint_config: Assignment,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Assignment {
    pub(super) cluster_name: String,
    pub(super) endpoints: Vec<Locality>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Locality {
    pub(super) lb_endpoints: Vec<LbEndpoint>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct LbEndpoint {
    pub(super) endpoint: Endpoint,
    pub(super) load_balancing_weight: Option<u64>,
    pub(super) health_status: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Endpoint {
    pub(super) address: Address,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct ClusterEntry {
    pub(super) cluster: Cluster,
    pub(super) last_updated: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Cluster {
    pub(super) name: String,
    #[serde(rename = "type")]
    pub(super) kind: Option<String>,
    pub(super) cluster_type: Option<Named>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct DynamicListener {
    pub(super) active_state: Option<ListenerState>,
    pub(super) warming_state: Option<ListenerState>,
    pub(super) error_state: Option<ErrorState>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct ListenerState {
    pub(super) listener: Listener,
    pub(super) last_updated: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct ErrorState {
    pub(super) failed_configuration: Listener,
    pub(super) details: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Listener {
    pub(super) name: String,
    pub(super) address: Address,
    pub(super) traffic_direction: Option<String>,
    pub(super) filter_chains: Vec<FilterChain>,
    pub(super) default_filter_chain: Option<FilterChain>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct FilterChain {
    pub(super) filter_chain_match: ChainMatch,
    pub(super) filters: Vec<Filter>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct ChainMatch {
    pub(super) prefix_ranges: Vec<CidrRange>,
    pub(super) server_names: Vec<String>,
    pub(super) destination_port: Option<u32>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct CidrRange {
    pub(super) address_prefix: String,
    pub(super) prefix_len: u32,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Filter {
    pub(super) name: String,
    /// The filter's configuration. Decoding errors are ignored, because an extension may use the same field names with other types.
    pub(super) typed_config: Lenient<FilterConfig>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct FilterConfig {
    pub(super) cluster: Option<String>,
    pub(super) rds: Rds,
    pub(super) route_config: InlineRoutes,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Rds {
    pub(super) route_config_name: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct InlineRoutes {
    pub(super) name: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct RoutesEntry {
    pub(super) route_config: RouteConfig,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct RouteConfig {
    pub(super) name: String,
    pub(super) virtual_hosts: Vec<VirtualHost>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct VirtualHost {
    pub(super) domains: Vec<String>,
    pub(super) routes: Vec<Route>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Route {
    #[serde(rename = "match")]
    pub(super) criteria: RouteMatch,
    pub(super) route: RouteAction,
    pub(super) direct_response: DirectResponse,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct RouteMatch {
    #[serde(alias = "path_separated_prefix")]
    pub(super) prefix: Option<String>,
    pub(super) safe_regex: Option<Regex>,
    pub(super) path: String,
    pub(super) headers: Vec<Named>,
    pub(super) query_parameters: Vec<Named>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Regex {
    pub(super) regex: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct RouteAction {
    pub(super) cluster: Option<String>,
    pub(super) weighted_clusters: WeightedClusters,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct WeightedClusters {
    pub(super) clusters: Vec<WeightedCluster>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct WeightedCluster {
    pub(super) name: String,
    pub(super) weight: u32,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct DirectResponse {
    pub(super) status: Option<u32>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct SecretEntry {
    pub(super) name: String,
    pub(super) last_updated: String,
}

#[derive(Deserialize)]
pub(super) struct PlanEntry {
    pub(super) plan: proxy_plan::Resource,
    #[serde(default)]
    pub(super) last_updated: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct RejectedPlan {
    pub(super) name: String,
    pub(super) error_state: ErrorState,
}
