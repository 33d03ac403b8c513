//! A generated mesh in this process: a state machine for each cluster, and the plans of each proxy.

use super::{
    generate::{BACKED, BILLING, Mesh, Outcome, Outcomes, Part, Role, Site, Version},
    hops::{Configured, Network},
    predictions,
};
use anyhow::{Context as _, Result, anyhow, ensure};
use catalog::{ApplyCtx, ChangeSet, Store, run_query};
use config_plan::{Cluster, Permissions, Proposal};
use connect_ca::{RootParams, SpiffeId, default_config, first_ca};
use mesh::{AgentContext, Input, InputSource, InputValue, Proxy, ProxyKind, configure};
use peering::{Exporter, Importer, Outgoing, Update, limits::MESSAGE_BYTES_MAX, message::Kind, token::Token};
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    pin::pin,
    sync::Arc,
    task::{Context, Poll, Waker},
};
use types::{
    SecretToken, Tenancy,
    ca::ServiceLeaf,
    command::{Command, CommandResponse, EntryChange},
    entry::{ConfigEntry, EntryKind},
    peering::{Peering, PeeringCommand, Remote},
    query::{Query, QueryResult},
    record::{CheckServiceNode, FederationState, Partition, ServiceKind},
};

const SERVER: &str = "127.0.0.1:8503";

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Writes {
    Together,
    /// A deliberate fault.
    OneByOne,
}

#[derive(Clone)]
pub struct Model<'a> {
    mesh: &'a Mesh,
    stores: BTreeMap<Site, Store>,
}

fn cluster_id(site: Site) -> String {
    format!("00000000-0000-4000-8000-00000000000{}", u8::from(site == Site::Peer))
}

fn read(value: &Value) -> Result<Arc<ConfigEntry>> {
    Ok(Arc::new(entries::read(value).with_context(|| value.to_string())?))
}

/// A proxy's view of the clusters.
struct Inputs<'a>(&'a Model<'a>, Site);

impl InputSource for Inputs<'_> {
    fn get(&self, input: &Input) -> Option<InputValue> {
        Some(match input {
            Input::Read { datacenter, query, filter } => {
                let name = datacenter.as_ref().map_or(self.1.datacenter(), |name| name.as_str());
                let (_, store) = self.0.stores.iter().find(|(site, _)| site.datacenter() == name)?;
                let (mut result, _) = run_query(store, query, &[]);
                if !filter.is_empty() {
                    filter::apply_to(&mut result, filter).ok()?;
                }
                InputValue::Read(Arc::new(result))
            }
            Input::Leaf { service, .. } => {
                InputValue::Leaf(Arc::new(ServiceLeaf { service: service.clone(), ..ServiceLeaf::default() }))
            }
            Input::Checks { .. } => InputValue::Checks(Arc::default()),
        })
    }
}

struct Everything;

impl Permissions for Everything {
    fn may_read(&self, _: EntryKind, _: &Tenancy, _: &str) -> bool {
        true
    }
    fn may_write(&self, _: &ConfigEntry) -> bool {
        true
    }
}

impl<'a> Model<'a> {
    /// The mesh with its first version.
    pub fn new(mesh: &'a Mesh) -> Result<Self> {
        let mut model =
            Self { mesh, stores: mesh.clusters().into_iter().map(|site| (site, Store::new())).collect() };
        for site in mesh.clusters() {
            let (config, settings) = default_config(&cluster_id(site), None)?;
            let params = RootParams {
                cluster_id: cluster_id(site).into(),
                name_id: "a".into(),
                serial_number: 1,
                now: 1_760_000_000,
            };
            let ca = first_ca(&params, config, &settings)?;
            model.apply(
                site,
                &Command::CaSet { expect_index: 0, config: ca.config, state: ca.state, roots: ca.roots },
            )?;
        }
        model.replicate(
            Site::Home,
            &Command::PartitionSet(Box::new(Partition { name: "team".into(), ..Partition::default() })),
        )?;
        if mesh.far.contains(&Site::Peer) {
            model.peer()?;
        }
        for (site, registration) in mesh.registrations() {
            model.register(site, &registration)?;
        }
        for (site, entry) in mesh.fixed_entries() {
            model.write(site, &[entry])?;
        }
        model.write(Site::Home, &mesh.versions[0].entries())?;
        model.synchronize()?;
        Ok(model)
    }

    fn apply(&mut self, site: Site, command: &Command) -> Result<()> {
        let store = self.stores.get_mut(&site.cluster()).context("no such cluster")?;
        let response = store.apply(
            &ApplyCtx { index: store.index() + 1, proposed_at_ms: 0 },
            command,
            &mut ChangeSet::new(),
        );
        ensure!(!matches!(response, CommandResponse::Refused(_)), "{response:?}");
        Ok(())
    }

    fn replicate(&mut self, site: Site, command: &Command) -> Result<()> {
        let replica =
            (site != Site::Peer && self.mesh.far.contains(&Site::Datacenter)).then_some(Site::Datacenter);
        [site].into_iter().chain(replica).try_for_each(|site| self.apply(site, command))
    }

    fn register(&mut self, site: Site, registration: &Value) -> Result<()> {
        self.apply(
            site,
            &Command::Register(Box::new(api::request::register(registration.to_string().as_bytes())?)),
        )
    }

    fn write(&mut self, site: Site, entries: &[Value]) -> Result<()> {
        let changes =
            entries.iter().map(|entry| Ok(EntryChange::Set { entry: entries::read(entry)?, cas: None }));
        self.replicate(site, &Command::EntryChanges(changes.collect::<Result<_>>()?))
    }

    fn with(&self, version: &Version) -> Result<Self> {
        let mut next = self.clone();
        next.write(Site::Home, &version.entries()).map(|()| next)
    }

    fn peer(&mut self) -> Result<()> {
        let (secret, remote) =
            (SecretToken::new("secret"), Remote { datacenter: "west".into(), ..Remote::default() });
        let token = Token::new(&self.stores[&Site::Peer], remote, &[SERVER.into()], Vec::new())
            .map_err(|why| anyhow!("{why}"))?;
        let token = Token { peer_id: "acceptor".into(), secret: secret.clone(), ..token };
        let named = |id: &str, name: &str, rest| {
            Box::new(Peering { id: id.into(), name: name.into(), partition: "default".into(), ..rest })
        };
        let accept =
            PeeringCommand::Accept { peering: named("acceptor", "east", Peering::default()), secret };
        self.apply(Site::Peer, &Command::Peering(Box::new(accept)))?;
        self.apply(
            Site::Home,
            &Command::Peering(Box::new(PeeringCommand::Dial(named("dialer", "west", token.peering())))),
        )
    }

    fn instances(&self, site: Site, kind: ServiceKind) -> Vec<CheckServiceNode> {
        match run_query(
            &self.stores[&site.cluster()],
            &Query::KindHealth { tenancy: Tenancy::new(site.partition(), ""), kind },
            &[],
        )
        .0
        {
            QueryResult::ServiceHealth(rows) => rows,
            _ => Vec::new(),
        }
    }

    /// Does what the leaders do after a change of the catalog: publish their gateways, and export to their peers.
    fn synchronize(&mut self) -> Result<()> {
        for site in self.mesh.clusters().into_iter().filter(|site| *site != Site::Peer) {
            let (datacenter, mesh_gateways) =
                (site.datacenter().into(), self.instances(site, ServiceKind::MeshGateway));
            let state = Box::new(FederationState { datacenter, mesh_gateways, ..FederationState::default() });
            self.replicate(Site::Home, &Command::FederationStateSet { state })?;
        }
        for (from, to) in [(Site::Home, Site::Peer), (Site::Peer, Site::Home)]
            .into_iter()
            .filter(|_| self.mesh.far.contains(&Site::Peer))
        {
            let peering = |site| self.stores[&site].peerings().next().cloned().context("no peering");
            let mut exporter = Exporter::new(peering(from)?, from.datacenter().into(), MESSAGE_BYTES_MAX);
            let mut importer = Importer::new(&self.stores[&to], peering(to)?);
            exporter.refresh(&self.stores[&from], &Kind::ALL.into(), &[SERVER.into()]);
            while !exporter.is_done() {
                for Outgoing { kind, id, value, .. } in exporter.next_batch(&self.stores[&from]) {
                    importer
                        .push(Update { kind, id, nonce: "1".into(), value })
                        .map_err(|why| anyhow!("{why:?}"))?;
                }
            }
            while let Some(step) = importer.step(&self.stores[&to]) {
                step.writes
                    .into_iter()
                    .try_for_each(|write| self.apply(to, &Command::Peering(Box::new(write.command))))?;
            }
        }
        Ok(())
    }

    fn configure(&self, Part { name, site, role, .. }: &Part) -> Result<Arc<Configured>> {
        let (datacenter, tenancy) = (site.datacenter(), Tenancy::new(site.partition(), ""));
        let domain = format!("{}.consul", cluster_id(*site));
        let id = match role {
            Role::Sidecar(service) => SpiffeId::service(&domain, &tenancy, datacenter, service).to_string(),
            Role::MeshGateway | Role::TerminatingGateway => {
                format!("spiffe://{domain}/gateway/mesh/dc/{datacenter}")
            }
        };
        let agent = AgentContext {
            datacenter: datacenter.into(),
            domains: vec!["consul".into()],
            ..AgentContext::default()
        };
        let kind = ProxyKind::Planned { format: proxy_plan::FORMAT, has_bootstrap: true };
        let proxy = Proxy {
            node: name.as_str().into(),
            id: name.into(),
            tenancy,
            version: None,
            tracer: Default::default(),
            given: None,
            kind,
        };
        let resources = configure(&agent, &proxy, &Inputs(self, *site))
            .resources
            .with_context(|| format!("{name} has no configuration"))?;
        let plans =
            resources.plans().map(|(key, plan)| Ok((key.to_string(), serde_json::from_slice(&plan.bytes)?)));
        Ok(Arc::new(Configured { id, plans: plans.collect::<Result<_>>()? }))
    }

    pub fn network(&self) -> Result<Network<'a>> {
        let proxies = self.mesh.parts.iter().map(|part| self.configure(part)).collect::<Result<_>>()?;
        Ok(Network { mesh: self.mesh, proxies, down: BTreeSet::new() })
    }

    /// What `/v1/config-plan` says of the second version.
    fn plan(&self) -> Result<Value> {
        let sites = Vec::from_iter(
            [Site::Home]
                .into_iter()
                .chain(self.mesh.far.iter().copied().filter(|site| *site == Site::Partition)),
        );
        let mut cluster =
            Cluster { datacenter: "dc1".into(), partition: "default".into(), ..Cluster::default() };
        for site in sites {
            let tenancy = Tenancy::new(site.partition(), "");
            cluster.partitions.insert(site.partition().into());
            cluster.namespaces.insert(tenancy.clone());
            if let QueryResult::ConfigEntries(entries) =
                run_query(&self.stores[&Site::Home], &Query::ConfigEntries { tenancy, kind: None }, &[]).0
            {
                cluster.entries.extend(entries);
            }
            let kinds = [ServiceKind::Typical, ServiceKind::ConnectProxy, ServiceKind::TerminatingGateway];
            cluster.instances.extend(kinds.into_iter().flat_map(|kind| self.instances(site, kind)));
        }
        let entries = self.mesh.versions[1].entries();
        let proposals = entries
            .iter()
            .map(|entry| Ok(Proposal { entry: read(entry)?, is_deletion: false }))
            .collect::<Result<Vec<_>>>()?;
        let mut work = pin!(config_plan::plan(&cluster, &proposals, &Everything));
        loop {
            if let Poll::Ready(plan) = work.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                return Ok(serde_json::to_value(plan?)?);
            }
        }
    }
}

fn outcomes(network: &Network<'_>) -> Vec<Outcomes> {
    network.mesh.probes.iter().map(|probe| network.outcomes(probe)).collect()
}

/// The results of each probe.
pub struct Expected {
    pub old: Vec<Outcomes>,
    pub new: Vec<Outcomes>,
    /// While the caller has one version, and the callees have the other.
    pub mixed: Vec<Outcomes>,
}

impl Expected {
    pub fn new(model: &Model<'_>) -> Result<Self> {
        let [mut old, mut new] = [model.network()?, model.with(&model.mesh.versions[1])?.network()?];
        let (before, after) = (outcomes(&old), outcomes(&new));
        std::mem::swap(&mut old.proxies[0], &mut new.proxies[0]);
        let mixed =
            outcomes(&old).into_iter().zip(outcomes(&new)).map(|(one, other)| &one | &other).collect();
        Ok(Self { old: before, new: after, mixed })
    }

    /// What a probe may get while the entries change.
    pub fn meanwhile(&self) -> Vec<Outcomes> {
        self.old
            .iter()
            .zip(&self.new)
            .zip(&self.mixed)
            .map(|((old, new), mixed)| &(old | new) | mixed)
            .collect()
    }
}

fn differences(mesh: &Mesh, found: &[Outcomes], allowed: &[Outcomes], when: &str) -> Vec<String> {
    let each =
        mesh.probes.iter().zip(found).zip(allowed).filter(|((_, found), allowed)| !found.is_subset(allowed));
    each.map(|((probe, found), allowed)| format!("{when}, {probe:?} gets {found:?} instead of {allowed:?}"))
        .collect()
}

/// Checks the plan of the change, and each state that proxies can see during it.
pub fn check_change(mesh: &Mesh, writes: Writes) -> Result<Vec<String>> {
    let mut model = Model::new(mesh)?;
    let expected = Expected::new(&model)?;
    let mut violations = predictions::of_plan(mesh, &model.plan()?, &expected);
    for entry in mesh.versions[1].entries().into_iter().filter(|_| writes == Writes::OneByOne) {
        model.write(Site::Home, &[entry])?;
        violations.extend(differences(
            mesh,
            &outcomes(&model.network()?),
            &expected.meanwhile(),
            "while the entries change",
        ));
    }
    Ok(violations)
}

/// Checks that calls fail over from a service whose terminating gateways are healthy, but whose instance is not.
fn lose_the_external_service(mut model: Model<'_>) -> Result<Vec<String>> {
    let failover = json!({ "*": { "Targets": [model.mesh.far[0].target()] } });
    model.write(
        Site::Home,
        &[json!({ "Kind": "service-resolver", "Name": "billing", "Failover": failover })],
    )?;
    let check = json!({ "CheckID": "alive", "Name": "alive", "Status": "critical" });
    model.register(Site::Home, &json!({ "Node": "outside", "Address": "billing.test", "Check": check }))?;
    let network = Network { down: BILLING.into(), ..model.network()? };
    let probes = model.mesh.probes.iter().filter(|probe| probe.path == "/billing");
    let failed = probes.filter(|probe| network.outcomes(probe).contains(&Outcome::Failed));
    Ok(failed.map(|probe| format!("without the external service, {probe:?} does not fail over")).collect())
}

/// Checks the change, and that calls succeed after each single fault.
pub fn check(mesh: &Mesh, writes: Writes) -> Result<Vec<String>> {
    let (model, mut violations) = (Model::new(mesh)?, check_change(mesh, writes)?);
    let mut network = model.network()?;
    let usual = Vec::from_iter(outcomes(&network).into_iter().map(|all| &all - &[Outcome::Failed].into()));
    let addresses = mesh.parts[1..].iter().map(|part| part.ip).chain(BILLING).chain([Ipv4Addr::UNSPECIFIED]);
    for ip in addresses {
        network.down = [ip].into();
        violations.extend(differences(mesh, &outcomes(&network), &usual, &format!("without {ip}")));
    }
    let pick = |all: Vec<&'_ Part>| all[mesh.seed as usize % all.len()].ip;
    for ip in [pick(mesh.gateways(mesh.far[0]).collect()), pick(mesh.parts[1..].iter().collect())] {
        let (part, mut model) =
            (mesh.parts.iter().find(|part| part.ip == ip).context("no part")?, model.clone());
        model.register(part.site, &mesh.registration(part, "critical"))?;
        model.synchronize()?;
        let network = Network { down: [ip].into(), ..model.network()? };
        violations.extend(differences(
            mesh,
            &outcomes(&network),
            &usual,
            &format!("with {} in maintenance", part.name),
        ));
    }
    violations.extend(lose_the_external_service(model)?);
    network.down = mesh.parts.iter().filter(|part| part.site == mesh.far[0]).map(|part| part.ip).collect();
    let backed = mesh
        .probes
        .iter()
        .filter(|probe| probe.path == BACKED && network.outcomes(probe).contains(&Outcome::Failed));
    violations.extend(backed.map(|probe| format!("without {:?}, {probe:?} does not fail over", mesh.far[0])));
    Ok(violations)
}
