//! `DataplaneService`: what a proxy without a client agent needs to write Envoy's bootstrap file.

use crate::{
    context::{Context, REQUEST_BYTES_MAX, token},
    status::{status, unexpected},
};
use acl::{Level, Permission, Resource};
use prost_types::{NullValue, Struct, value::Kind};
use proto::{
    BootstrapRequest, BootstrapResponse, Feature, FeatureSupport, FeaturesRequest, FeaturesResponse,
    dataplane_service_server::{DataplaneService, DataplaneServiceServer},
};
use rpc::Reader as _;
use serde_json::{Map, Value};
use std::sync::Arc;
use tonic::{Request, Response, Status};
use types::{
    NodeName, SecretToken, Tenancy,
    entry::RequestArea,
    query::{Query, QueryOptions, QueryResult},
    record::NodeService,
};

grpc::include_proto!("hashicorp.consul.dataplane");

const FEATURES: [(Feature, bool); 4] = [
    (Feature::WatchServers, true),
    (Feature::EdgeCertificateManagement, true),
    (Feature::EnvoyBootstrapConfiguration, true),
    (Feature::Fips, false),
];

pub(crate) fn service(context: Arc<Context>) -> DataplaneServiceServer<impl DataplaneService> {
    DataplaneServiceServer::new(Dataplane(context)).max_decoding_message_size(REQUEST_BYTES_MAX)
}

struct Dataplane(Arc<Context>);

impl Dataplane {
    /// The requested proxy with central defaults merged in, and the name of its node.
    async fn find(
        &self,
        request: &BootstrapRequest,
        token: &SecretToken,
    ) -> Result<(NodeName, Arc<NodeService>), Status> {
        let Some(node) = [&request.node_id, &request.node_name].into_iter().find(|node| !node.is_empty())
        else {
            return Err(Status::invalid_argument("Node ID or name required to lookup the service"));
        };
        let inherited = match self.0.rpc.token_tenancy_now(token) {
            Some(tenancy) => tenancy,
            None => self.0.rpc.token_tenancy(token).await.map_err(status)?,
        };
        // One query covers both ways to specify the node, because the catalog accepts either a node name or a node ID.
        let services = Query::NodeServices {
            tenancy: rpc::request_tenancy(
                &Tenancy::default(),
                &inherited,
                &request.partition,
                &request.namespace,
            ),
            peer: Default::default(),
            node: NodeName::new(node),
        };
        // Read without ACL filtering, because the caller needs no permission on the node.
        let found =
            self.0.rpc.as_server().query(Query::Merged(Box::new(services)), QueryOptions::default()).await;
        let QueryResult::NodeServices(found) = found.map_err(status)?.result else {
            return Err(unexpected());
        };
        let (node, services) = found.ok_or_else(|| Status::not_found("node not found"))?;
        let id = if request.proxy_id.is_empty() { &request.service_id } else { &request.proxy_id };
        let proxy = services.into_iter().find(|service| service.id.as_str() == id);
        Ok((node.name.clone(), proxy.ok_or_else(|| Status::not_found("Service not found"))?))
    }
}

#[tonic::async_trait]
impl DataplaneService for Dataplane {
    async fn get_supported_dataplane_features(
        &self,
        request: Request<FeaturesRequest>,
    ) -> Result<Response<FeaturesResponse>, Status> {
        self.0.admit_read(&request, RequestArea::DataPlane).await?;
        self.0.authenticate(&token(&request)?).await?;
        let features =
            FEATURES.map(|(name, supported)| FeatureSupport { feature_name: name.into(), supported });
        Ok(Response::new(FeaturesResponse { supported_dataplane_features: features.into() }))
    }

    async fn get_envoy_bootstrap_params(
        &self,
        request: Request<BootstrapRequest>,
    ) -> Result<Response<BootstrapResponse>, Status> {
        self.0.admit_read(&request, RequestArea::DataPlane).await?;
        let token = token(&request)?;
        // Look up the proxy before resolving the token. The lookup is a linearizable read, so afterwards even a follower knows every
        // recently created token.
        let found = self.find(request.get_ref(), &token).await;
        let caller = self.0.identify(&token).await?;
        let (node, proxy) = found?;
        caller
            .require(&Permission::named(Resource::Service, Level::Read, &proxy.tenancy, &proxy.service))
            .map_err(status)?;
        Ok(Response::new(bootstrap(&proxy, &node, &self.0.datacenter)))
    }
}

fn bootstrap(proxy: &NodeService, node: &str, datacenter: &str) -> BootstrapResponse {
    let identity = service_config::merge::configured_by(proxy).unwrap_or(&proxy.service);
    let settings = proxy.proxy.as_deref();
    let config = match settings.and_then(|settings| settings.config.as_ref()).map(|config| config.to_json()) {
        Some(Value::Object(config)) => to_struct(config),
        _ => Struct::default(),
    };
    let access_log = settings.and_then(|settings| mesh::admin_log(settings.access_logs.as_ref()?));
    BootstrapResponse {
        service: identity.to_owned(),
        identity: identity.to_owned(),
        namespace: proxy.tenancy.namespace().to_owned(),
        partition: proxy.tenancy.partition().to_owned(),
        datacenter: datacenter.to_owned(),
        node_name: node.to_owned(),
        config: Some(config),
        access_logs: access_log.iter().map(Value::to_string).collect(),
    }
}

fn to_struct(object: Map<String, Value>) -> Struct {
    Struct { fields: object.into_iter().map(|(key, value)| (key, to_value(value))).collect() }
}

/// Converts JSON to a protobuf `Value`. The JSON parser's nesting limit bounds the recursion.
fn to_value(json: Value) -> prost_types::Value {
    match json {
        Value::Null => Kind::NullValue(NullValue::NullValue.into()).into(),
        Value::Bool(flag) => flag.into(),
        Value::Number(number) => number.as_f64().unwrap_or_default().into(),
        Value::String(text) => text.into(),
        Value::Array(items) => items.into_iter().map(to_value).collect::<Vec<_>>().into(),
        Value::Object(object) => Kind::StructValue(to_struct(object)).into(),
    }
}
