//! Certificates of the mesh.

use crate::agent::Agent;
use acl::{Level, Permission, Resource};
use checks::Key;
use http_api::port::{MeshPort, MeshProxy, PortError, PortFuture, ProxyRequest, ProxySource};
use mesh::{ExposedChecks, ProxyKind};
use rpc::{Authority as _, Reader as _};
use runtime::BoxFuture;
use serde_json::Value;
use std::{sync::Arc, time::Duration};
use tokio::sync::watch;
use types::{
    RequestError, SecretToken, Str, Tenancy,
    ca::{CaRequest, CaUpdate, ServiceLeaf},
    query::{Query, QueryOptions, QueryResult},
};
use xds::ResourcesError;

impl xds::Agent for Agent {
    fn leaf<'a>(
        &'a self,
        tenancy: &'a Tenancy,
        service: &'a str,
        hosts: &'a [Str],
        token: &'a SecretToken,
        min_index: u64,
        wait: Duration,
    ) -> BoxFuture<'a, Result<Arc<ServiceLeaf>, RequestError>> {
        Box::pin(async move {
            // Authorize here, because the agent's leaf cache returns a certificate and its key without checking the token.
            let (leaf, _known) = if service.is_empty() {
                let mesh =
                    Permission { tenancy: tenancy.clone(), ..Permission::of(Resource::Mesh, Level::Write) };
                self.service.identify(token).await?.require(&mesh)?;
                self.leaves.mesh_gateway(tenancy, token, min_index, wait).await?
            } else {
                xds::Agent::authorize_service(self, token, tenancy, service).await?;
                self.leaves.get_for(tenancy, service, hosts, token, min_index, wait).await?
            };
            Ok(leaf)
        })
    }

    fn exposed_checks(&self, tenancy: &Tenancy, service: &str) -> ExposedChecks {
        let paths = self.local.exposed(Key::new(tenancy, service));
        let advertised = self.base.config.load().net.advertise_lan;
        ExposedChecks { paths, callers: vec![advertised] }
    }

    fn registrations(&self) -> watch::Receiver<u64> {
        self.local.registrations()
    }

    fn strict(&self) -> watch::Receiver<bool> {
        self.strict.clone()
    }

    fn is_registered<'a>(
        &'a self,
        token: &'a SecretToken,
        proxy: &'a mesh::Proxy,
    ) -> BoxFuture<'a, Result<bool, RequestError>> {
        Box::pin(async move {
            let mesh::Proxy { node, id, tenancy, .. } = proxy;
            let is_own_node = node.as_str() == self.base.config.load().node.name.as_str();
            if is_own_node && let Some(local) = self.local.service(&Key::new(tenancy, id)) {
                let caller = self.service.identify(token).await?;
                return Ok(caller.may(Resource::Service, Level::Read, tenancy, &local.service)
                    && caller.may(Resource::Node, Level::Read, &tenancy.node_scope(), node));
            }
            let query = Query::NodeServices {
                tenancy: tenancy.clone(),
                peer: Default::default(),
                node: node.clone(),
            };
            let options = QueryOptions { token: token.clone(), ..QueryOptions::default() };
            let found = self.service.query(query, options).await?.result;
            Ok(matches!(found, QueryResult::NodeServices(Some((_, services)))
                if services.iter().any(|service| service.id.as_str() == id.as_str())))
        })
    }

    fn authorize_service<'a>(
        &'a self,
        token: &'a SecretToken,
        tenancy: &'a Tenancy,
        service: &'a str,
    ) -> BoxFuture<'a, Result<(), RequestError>> {
        Box::pin(async move {
            let caller = self.service.identify(token).await?;
            caller.require(&Permission::named(Resource::Service, Level::Write, tenancy, service))
        })
    }
}

impl MeshPort for Agent {
    fn proxy_configuration(
        &self,
        id: &str,
        tenancy: &Tenancy,
        ProxyRequest { source, plan_format }: ProxyRequest,
        known: &str,
        wait: Duration,
        token: SecretToken,
    ) -> PortFuture<'_, (Str, Value)> {
        let (id, known, tenancy) = (Str::new(id), known.to_owned(), tenancy.clone());
        Box::pin(async move {
            let Some(xds) = self.xds.get() else {
                return Err(RequestError::Refused("the agent is still starting".into()).into());
            };
            let own = || self.base.config.load().node.name.clone();
            let (node, given) = match source {
                ProxySource::Agent => (own(), None),
                ProxySource::Node(node) => (node.into(), None),
                ProxySource::Given(given) => (own(), Some(Arc::from(given))),
            };
            // A proxy that is defined inline in the request (`given`) is not registered, so it has no Envoy bootstrap settings.
            let kind =
                plan_format.map_or(ProxyKind::TcpOnly, |format| ProxyKind::planned(format, given.is_none()));
            let proxy = mesh::Proxy { node, id, tenancy, version: None, tracer: Str::default(), given, kind };
            xds.resources(token, proxy, &known, wait).await.map_err(|error| match error {
                ResourcesError::UnknownProxy(_) => PortError::NotFound(error.to_string().into()),
                ResourcesError::Request(error) => error.into(),
            })
        })
    }

    fn proxies(&self) -> Vec<MeshProxy> {
        let all = self.xds.get().map(xds::Xds::proxies).unwrap_or_default();
        let one = |p: xds::ProxyStatus| MeshProxy {
            id: p.id,
            node: p.node,
            service: p.service,
            version: p.version,
            built_in: p.built_in,
            since_ms: p.since_ms,
            certificate_end: p.certificate_end,
            current: p.current,
            resources: p.resources.into_iter().collect(),
            refused: p.refused.into_iter().map(|r| (r.kind, r.name, r.why)).collect(),
        };
        all.into_iter().map(one).collect()
    }

    fn leaf(
        &self,
        tenancy: &Tenancy,
        service: &str,
        min_index: u64,
        wait: Duration,
        token: SecretToken,
    ) -> PortFuture<'_, (Arc<ServiceLeaf>, bool)> {
        let (owner, service) = (tenancy.clone(), Str::new(service));
        Box::pin(async move { Ok(self.leaves.get(&owner, &service, &token, min_index, wait).await?) })
    }

    fn configure_ca(
        &self,
        datacenter: Option<&str>,
        update: CaUpdate,
        token: SecretToken,
    ) -> PortFuture<'_, ()> {
        let datacenter = datacenter.map(Str::new);
        Box::pin(async move {
            let request = CaRequest::Configure(update);
            self.service.authority(datacenter.as_deref(), &token, request).await?;
            Ok(())
        })
    }
}
