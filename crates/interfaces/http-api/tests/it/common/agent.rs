//! A mock agent backed by plain values.

use bytes::Bytes;
use http_api::port::*;
use parking_lot::Mutex;
use rpc::{
    migration::{HttpCall, MigrationAnswer, MigrationRequest, Phase},
    report::AutopilotReport,
};
use runtime::BoxFuture;
use std::{collections::BTreeMap, sync::Arc};
use tokio::sync::{Notify, mpsc};
use types::{
    RequestError, SecretToken, Str, Tenancy,
    ca::{CaUpdate, ServiceLeaf},
    coordinate::{Coordinate, CoordinateRow, DatacenterCoordinates},
    definition::{CheckDefinition, ServiceDefinition},
    event::UserEvent,
    member::{Member, MemberStatus},
    record::{HealthCheck, NodeService},
};

#[derive(Default)]
pub struct MockAgent {
    pub services: Mutex<BTreeMap<Str, Arc<NodeService>>>,
    pub checks: Mutex<BTreeMap<Str, Arc<HealthCheck>>>,
    pub changed: Arc<Notify>,
    pub calls: Mutex<Vec<String>>,
    pub pools: Mutex<Vec<KeyringPool>>,
    pub fired: Mutex<Vec<Arc<UserEvent>>>,
    /// The ACL rules of each known token, by secret ID. Any other token is treated as nonexistent.
    pub rules: Mutex<BTreeMap<String, String>>,
    /// Rate limit checks, audit records and measurements, in order; `None` turns recording and the audit log off.
    pub accounted: Mutex<Option<Vec<String>>>,
    /// The answer to each forwarded request; `None` outside a migration.
    pub consul: Mutex<Option<MigrationAnswer>>,
    /// Those requests, with their datacenters and tokens.
    pub forwarded: Mutex<Vec<(Option<Str>, SecretToken, HttpCall)>>,
}

impl MockAgent {
    fn call(&self, what: String) -> PortFuture<'_, ()> {
        self.calls.lock().push(what);
        Box::pin(async { Ok(()) })
    }
    fn account(&self, what: String) {
        if let Some(accounted) = &mut *self.accounted.lock() {
            accounted.push(what);
        }
    }
    pub fn put(&self, s: NodeService) {
        self.services.lock().insert(s.id.0.clone(), Arc::new(s));
        self.changed.notify_waiters();
    }
    pub fn put_check(&self, c: HealthCheck) {
        self.checks.lock().insert(c.check_id.0.clone(), Arc::new(c));
    }
}

fn other<'a, T: Send + 'a>(dc: Option<&str>, v: T) -> PortFuture<'a, T> {
    let known = dc.is_none();
    Box::pin(async move { if known { Ok(v) } else { Err(RequestError::NoPathToDatacenter.into()) } })
}

impl MembershipPort for MockAgent {
    fn self_info(&self) -> SelfInfo {
        SelfInfo { xds: Some(XdsPorts { plaintext: -1, tls: 8503 }), ..SelfInfo::default() }
    }
    fn version(&self) -> VersionInfo {
        VersionInfo { human_version: "1.21.4".into(), ..VersionInfo::default() }
    }
    fn host(&self) -> PortFuture<'_, serde_json::Value> {
        Box::pin(async { Ok(serde_json::json!({})) })
    }
    fn members(&self, wan: bool) -> Option<Vec<Member>> {
        (!wan).then(|| {
            vec![Member {
                name: "n1".into(),
                addr: "127.0.0.1:8301".parse().unwrap(),
                tags: BTreeMap::new(),
                status: MemberStatus::Alive,
            }]
        })
    }
    fn is_strict(&self) -> bool {
        false
    }
    fn join(&self, address: &str, wan: bool) -> PortFuture<'_, ()> {
        self.call(format!("join {address} {wan}"))
    }
    fn leave(&self) -> PortFuture<'_, ()> {
        self.call("leave".into())
    }
    fn force_leave(
        &self,
        node: &str,
        _partition: Option<Tenancy>,
        prune: bool,
        wan: bool,
    ) -> PortFuture<'_, ()> {
        self.call(format!("force-leave {node} {prune} {wan}"))
    }
    fn reload(&self) -> PortFuture<'_, ()> {
        self.call("reload".into())
    }
    fn datacenters(&self) -> PortFuture<'_, Vec<Str>> {
        Box::pin(async { Ok(vec!["dc1".into()]) })
    }
    fn set_token(&self, kind: AgentTokenKind, _token: SecretToken) -> PortFuture<'_, ()> {
        self.call(format!("token {kind:?}"))
    }
}

impl RegistryPort for MockAgent {
    fn services(&self, _owner: &Tenancy) -> BTreeMap<Str, Arc<NodeService>> {
        self.services.lock().clone()
    }
    fn checks(&self, _owner: &Tenancy) -> BTreeMap<Str, Arc<HealthCheck>> {
        self.checks.lock().clone()
    }
    fn service(&self, _owner: &Tenancy, id: &str) -> Option<Arc<NodeService>> {
        self.services.lock().get(id).cloned()
    }
    fn services_changed(&self) -> BoxFuture<'static, ()> {
        let waiting = self.changed.clone().notified_owned();
        Box::pin(waiting)
    }
    fn register_service(
        &self,
        service: ServiceDefinition,
        replace_checks: bool,
        token: SecretToken,
    ) -> PortFuture<'_, ()> {
        self.call(format!("register {} {replace_checks} {}", service.name, token.expose()))
    }
    fn deregister_service(&self, _owner: &Tenancy, id: &str, _token: SecretToken) -> PortFuture<'_, ()> {
        let text =
            format!("Unknown service ID {id:?}. Ensure that the service ID is passed, not the service name.");
        Box::pin(async move { Err(PortError::NotFound(text.into())) })
    }
    fn register_check(&self, check: CheckDefinition, _token: SecretToken) -> PortFuture<'_, ()> {
        self.call(format!("check {}", check.name))
    }
    fn deregister_check(&self, _owner: &Tenancy, id: &str, _token: SecretToken) -> PortFuture<'_, ()> {
        self.call(format!("uncheck {id}"))
    }
    fn update_ttl(
        &self,
        _owner: &Tenancy,
        id: &str,
        status: &'static str,
        output: &str,
    ) -> PortFuture<'_, ()> {
        self.call(format!("ttl {id} {status} {output}"))
    }
    fn node_maintenance(&self, enable: bool, reason: &str, _token: SecretToken) -> PortFuture<'_, ()> {
        self.call(format!("maintenance {enable} {reason}"))
    }
    fn service_maintenance(
        &self,
        _owner: &Tenancy,
        id: &str,
        enable: bool,
        reason: &str,
        _token: SecretToken,
    ) -> PortFuture<'_, ()> {
        self.call(format!("maintenance {id} {enable} {reason}"))
    }
}

impl NetworkPort for MockAgent {
    fn fire_event(
        &self,
        dc: Option<&str>,
        _partition: Tenancy,
        event: UserEvent,
        _token: SecretToken,
    ) -> PortFuture<'_, UserEvent> {
        let event = UserEvent {
            id: format!("00000000-0000-0000-0000-00000000000{}", self.fired.lock().len() + 2).into(),
            ..event
        };
        self.fired.lock().push(Arc::new(event.clone()));
        self.changed.notify_waiters();
        other(dc, event)
    }
    fn events(&self) -> Vec<Arc<UserEvent>> {
        self.fired.lock().clone()
    }
    fn events_changed(&self) -> BoxFuture<'static, ()> {
        Box::pin(self.changed.clone().notified_owned())
    }
    fn update_coordinate(
        &self,
        dc: Option<&str>,
        row: CoordinateRow,
        _token: SecretToken,
    ) -> PortFuture<'_, ()> {
        self.calls.lock().push(format!("coordinate {} {}", row.node, row.coordinate.vec[0]));
        other(dc, ())
    }
    fn wan_coordinates(&self) -> PortFuture<'_, Vec<DatacenterCoordinates>> {
        let servers = vec![("n1".into(), Coordinate::default())];
        Box::pin(async move { Ok(vec![DatacenterCoordinates { datacenter: "dc1".into(), servers }]) })
    }
}

impl MeshPort for MockAgent {
    fn proxies(&self) -> Vec<MeshProxy> {
        vec![MeshProxy { id: "web-proxy".into(), current: true, ..MeshProxy::default() }]
    }
    fn proxy_configuration(
        &self,
        id: &str,
        _tenancy: &Tenancy,
        ProxyRequest { source, plan_format }: ProxyRequest,
        known: &str,
        _wait: std::time::Duration,
        _token: SecretToken,
    ) -> PortFuture<'_, (Str, serde_json::Value)> {
        let mut seen =
            serde_json::json!({ "id": id, "given": matches!(source, ProxySource::Given(_)), "known": known });
        if let Some(format) = plan_format {
            seen["plan"] = format.get().into();
        }
        Box::pin(async move { Ok(("new".into(), seen)) })
    }
    fn leaf(
        &self,
        _tenancy: &Tenancy,
        service: &str,
        min_index: u64,
        _wait: std::time::Duration,
        _token: SecretToken,
    ) -> PortFuture<'_, (Arc<ServiceLeaf>, bool)> {
        let mut leaf = ServiceLeaf { service: service.into(), ..ServiceLeaf::default() };
        leaf.cert.index = min_index + 1;
        Box::pin(async move { Ok((Arc::new(leaf), min_index > 0)) })
    }
    fn configure_ca(&self, dc: Option<&str>, update: CaUpdate, _token: SecretToken) -> PortFuture<'_, ()> {
        if update.provider != "consul" {
            return Box::pin(async { Err(RequestError::Refused("unknown CA provider".into()).into()) });
        }
        self.call(format!("ca {dc:?} {}", update.config.as_json_text()))
    }
}

impl IdPort for MockAgent {
    fn fresh_id(&self) -> Str {
        "b0000000-0000-4000-8000-000000000001".into()
    }
}

impl SessionPort for MockAgent {
    fn renew_session(
        &self,
        dc: Option<&str>,
        _tenancy: &Tenancy,
        id: &str,
        _token: SecretToken,
    ) -> PortFuture<'_, Option<Arc<types::record::Session>>> {
        let session = types::record::Session { id: id.into(), ..Default::default() };
        other(dc, (id != "gone").then(|| Arc::new(session)))
    }
}

impl MigrationPort for MockAgent {
    fn migrate(
        &self,
        dc: Option<Str>,
        token: SecretToken,
        request: MigrationRequest,
    ) -> PortFuture<'_, MigrationAnswer> {
        if let (MigrationRequest::Forward(call), Some(answer)) = (request, self.consul.lock().clone()) {
            self.forwarded.lock().push((dc, token, *call));
            return other(None, answer);
        }
        other(dc.as_deref(), MigrationAnswer::Phase(Phase::None))
    }
}

impl SnapshotPort for MockAgent {
    fn snapshot(
        &self,
        dc: Option<&str>,
        _stale: bool,
        _token: SecretToken,
    ) -> PortFuture<'_, (rpc::message::SnapshotHead, ArchivePieces)> {
        let (pieces, archive) = mpsc::channel(2);
        let _ = pieces.try_send(Ok(Bytes::from_static(b"archive")));
        other(dc, (rpc::message::SnapshotHead { index: 7, ..Default::default() }, archive))
    }
}

impl PeeringPort for MockAgent {
    fn peering(
        &self,
        _token: SecretToken,
        _request: types::peering::PeeringRequest,
    ) -> PortFuture<'_, types::peering::PeeringAnswer> {
        other(None, types::peering::PeeringAnswer::Done)
    }
}

impl AccessPort for MockAgent {
    fn token_tenancy_now(&self, _token: &SecretToken) -> Option<Tenancy> {
        Some(Tenancy::default())
    }
    fn token_tenancy<'a>(&'a self, _token: &'a SecretToken) -> PortFuture<'a, Tenancy> {
        Box::pin(async { Ok(Tenancy::default()) })
    }
    fn login(
        &self,
        dc: Option<&str>,
        _token: SecretToken,
        _request: types::login::LoginRequest,
    ) -> PortFuture<'_, types::login::LoginAnswer> {
        other(dc, types::login::LoginAnswer::Done)
    }
    fn replication(
        &self,
        dc: Option<&str>,
        _token: SecretToken,
    ) -> PortFuture<'_, rpc::message::FederationView> {
        other(dc, rpc::message::FederationView::default())
    }
    fn caller<'a>(&'a self, token: &'a SecretToken) -> PortFuture<'a, acl::Caller> {
        let rules = self.rules.lock().get(token.expose()).cloned();
        Box::pin(async move {
            let Some(rules) = rules else {
                return Err(RequestError::PermissionDenied("ACL not found".into()).into());
            };
            let rules = acl::rules::read(&rules, &Tenancy::default()).unwrap().rules;
            let rights = Arc::new(acl::Authorizer::new(&rules, acl::Defaults::default()));
            Ok(acl::Caller::named("t".into(), rights))
        })
    }
}

impl OperatorPort for MockAgent {
    fn federation(
        &self,
        dc: Option<&str>,
        _here: bool,
        _token: SecretToken,
    ) -> PortFuture<'_, rpc::message::FederationView> {
        other(dc, rpc::message::FederationView::default())
    }
    fn top(&self, _dc: Option<&str>, _token: SecretToken) -> PortFuture<'_, Vec<rpc::message::ServerTop>> {
        let silent =
            rpc::message::ServerTop { name: "s1".into(), error: "timed out".into(), ..Default::default() };
        Box::pin(async { Ok(vec![silent]) })
    }
    fn examine(&self, _token: SecretToken) -> PortFuture<'_, Examination> {
        Box::pin(async { Ok(Examination::default()) })
    }
    fn note_pods(&self, _partition: &str, _audit: PodAudit) -> Result<(), &'static str> {
        Ok(())
    }
    fn formats(&self, dc: Option<&str>, _token: SecretToken) -> PortFuture<'_, rpc::message::FormatReport> {
        other(dc, rpc::message::FormatReport::default())
    }
    fn raft_leader(&self, dc: Option<&str>) -> PortFuture<'_, Str> {
        other(dc, "127.0.0.1:8300".into())
    }
    fn raft_peers(&self, dc: Option<&str>) -> PortFuture<'_, Vec<Str>> {
        other(dc, vec!["127.0.0.1:8300".into()])
    }
    fn raft_voters(&self) -> Option<Vec<Str>> {
        None
    }
    fn raft_configuration(
        &self,
        dc: Option<&str>,
        _stale: bool,
        _token: SecretToken,
    ) -> PortFuture<'_, RaftConfiguration> {
        other(dc, RaftConfiguration::default())
    }
    fn raft_remove_peer(
        &self,
        _dc: Option<&str>,
        peer: PeerSelector,
        _token: SecretToken,
    ) -> PortFuture<'_, ()> {
        self.call(format!("remove {peer:?}"))
    }
    fn raft_transfer_leader(&self, id: Option<&str>, _token: SecretToken) -> PortFuture<'_, ()> {
        self.call(format!("transfer {id:?}"))
    }
    fn autopilot(&self, dc: Option<&str>, _token: SecretToken) -> PortFuture<'_, AutopilotReport> {
        other(dc, AutopilotReport::default())
    }
    fn keyring(
        &self,
        _op: KeyringOp,
        _here: bool,
        _only: Option<Tenancy>,
        _token: SecretToken,
    ) -> PortFuture<'_, Vec<KeyringPool>> {
        other(None, self.pools.lock().clone())
    }
}

impl TelemetryPort for MockAgent {
    fn admit(&self, _writes: bool, _now: tokio::time::Instant) -> Result<(), RequestError> {
        self.account("admitted".into());
        Ok(())
    }
    /// It has the smallest budget of memory, 32 MiB.
    fn governor(&self) -> Arc<overload::Governor> {
        overload::Governor::new(overload::Resources { memory_limit: 256 << 20, ..Default::default() }, [0; 4])
    }
    fn audits(&self) -> bool {
        self.accounted.lock().is_some()
    }
    fn audit(&self, record: String) {
        let record: serde_json::Value = serde_json::from_str(&record).unwrap();
        self.account(record["payload"]["stage"].as_str().unwrap().into());
    }
    fn request_done(&self, path: &'static str, _load: Load, method: &str, _took: std::time::Duration) {
        self.account(format!("{method} {path}"));
    }
    fn metrics_json(&self) -> Bytes {
        Bytes::from_static(b"{}")
    }
    fn metrics_prometheus(&self) -> Option<Bytes> {
        None
    }
    fn metrics_stream(&self) -> mpsc::Receiver<Bytes> {
        mpsc::channel(1).1
    }
    fn monitor(&self, level: LogLevel, _json: bool) -> mpsc::Receiver<Bytes> {
        let (tx, rx) = mpsc::channel(2);
        let _ = tx.try_send(Bytes::from(format!("{level:?}: one line\n")));
        rx
    }
}
