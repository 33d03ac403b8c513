//! Two stores, connected by an exporter and an importer.

mod protocol;
mod sync;
mod untrusted;

use crate::{Exporter, Importer, Outgoing, Refusal, Update, message::Kind, read, token::Token};
use catalog::{ApplyCtx, ChangeSet, Store};
use connect_ca::{RootParams, default_config, first_ca};
use prost::bytes::Bytes;
use std::sync::Arc;
use types::{
    PeerName, SecretToken, Str, Tenancy,
    command::{Command, CommandResponse, Register},
    entry::{ConfigEntry, EntryBody, EntryKind, ExportConsumer, ExportedService, ExportedServices},
    peering::{Peering, PeeringCommand, Remote},
    record::{CheckServiceNode, HealthCheck, NodeService},
};

const DOMAIN: &str = "00000000-0000-4000-8000-000000000001.consul";
const SERVER: &str = "10.0.0.1:8503";

fn apply(store: &mut Store, command: Command) {
    let context = ApplyCtx { index: store.index() + 1, proposed_at_ms: 0 };
    let response = store.apply(&context, &command, &mut ChangeSet::new());
    assert!(!matches!(response, CommandResponse::Refused(_)), "{response:?}");
}

fn write(store: &mut Store, command: PeeringCommand) {
    apply(store, Command::Peering(Box::new(command)));
}

fn store_with_ca(number: u8) -> Store {
    let cluster_id = format!("00000000-0000-4000-8000-00000000000{number}");
    let (config, settings) = default_config(&cluster_id, None).unwrap();
    let params = RootParams {
        cluster_id: cluster_id.into(),
        name_id: "a".into(),
        serial_number: 1,
        now: 1_760_000_000,
    };
    let ca = first_ca(&params, config, &settings).unwrap();
    let mut store = Store::new();
    apply(
        &mut store,
        Command::CaSet { expect_index: 0, config: ca.config, state: ca.state, roots: ca.roots },
    );
    store
}

fn token(store: &Store) -> Token {
    let remote = Remote { datacenter: "dc1".into(), ..Remote::default() };
    let token = Token::new(store, remote, &[SERVER.into()], Vec::new()).unwrap();
    Token { peer_id: "east-id".into(), secret: SecretToken::new("secret"), ..token }
}

fn instance(name: &str, id: &str) -> NodeService {
    NodeService { service: name.into(), id: id.into(), port: 80, ..NodeService::default() }
}

/// Two peered state stores: `east` accepts and exports, and `west` dials and imports.
struct Pair {
    east: Store,
    west: Store,
    exporter: Exporter,
    importer: Importer,
    refusals: Vec<Refusal>,
}

impl Pair {
    fn new() -> Self {
        let (mut east, mut west) = (store_with_ca(1), store_with_ca(2));
        let acceptor = Peering {
            id: "east-id".into(),
            name: "west".into(),
            partition: "default".into(),
            ..Peering::default()
        };
        let dialer = Peering {
            id: "west-id".into(),
            name: "east".into(),
            partition: "default".into(),
            ..token(&east).peering()
        };
        write(
            &mut east,
            PeeringCommand::Accept { peering: Box::new(acceptor), secret: SecretToken::new("secret") },
        );
        write(&mut west, PeeringCommand::Dial(Box::new(dialer)));
        let (exporter, importer) = Self::stream(&east, &west);
        Self { east, west, exporter, importer, refusals: Vec::new() }
    }

    fn stream(east: &Store, west: &Store) -> (Exporter, Importer) {
        let record = |store: &Store| Arc::clone(store.peerings().next().unwrap());
        (
            Exporter::new(record(east), "dc1".into(), crate::limits::MESSAGE_BYTES_MAX),
            Importer::new(west, record(west)),
        )
    }

    fn reconnect(&mut self) {
        (self.exporter, self.importer) = Self::stream(&self.east, &self.west);
    }

    fn register(&mut self, node: &str, service: NodeService, status: &str) {
        let check = HealthCheck {
            node: node.into(),
            check_id: format!("check-{}", service.id).into(),
            service_id: service.id.clone(),
            status: status.into(),
            output: format!("private output {}", self.east.index()).into(),
            ..HealthCheck::default()
        };
        let register = Register {
            node: node.into(),
            address: "10.0.0.9".into(),
            service: Some(Box::new(service)),
            checks: vec![check],
            ..Register::default()
        };
        apply(&mut self.east, Command::Register(Box::new(register)));
    }

    fn set_entry(&mut self, kind: EntryKind, name: &str, body: EntryBody) {
        let entry = Box::new(ConfigEntry { body, ..ConfigEntry::new(kind, name) });
        apply(&mut self.east, Command::ConfigEntrySet { entry, cas: None });
    }

    /// Exports services from `east`, given as (service, peer) pairs.
    fn export(&mut self, exports: &[(&str, &str)]) {
        let service = |(name, peer): &(&str, &str)| ExportedService {
            name: Str::new(name),
            consumers: vec![ExportConsumer { peer: Str::new(peer), ..ExportConsumer::default() }],
            ..ExportedService::default()
        };
        let body = ExportedServices { services: exports.iter().map(service).collect(), ..Default::default() };
        self.set_entry(EntryKind::ExportedServices, "default", EntryBody::ExportedServices(body.into()));
    }

    fn outgoing(&mut self) -> Vec<Outgoing> {
        self.exporter.refresh(&self.east, &Kind::ALL.into(), &[SERVER.into()]);
        let mut all = Vec::new();
        while !self.exporter.is_done() {
            all.extend(self.exporter.next_batch(&self.east));
        }
        all
    }

    fn push(&mut self, kind: Kind, id: &str, value: impl Into<Bytes>) {
        self.importer.push(Update { kind, id: id.into(), nonce: "1".into(), value: value.into() }).unwrap();
    }

    /// Imports what is queued, and returns the writes.
    fn import(&mut self) -> Vec<PeeringCommand> {
        let mut commands = Vec::new();
        while let Some(step) = self.importer.step(&self.west) {
            commands.extend(step.writes.iter().map(|planned| planned.command.clone()));
            step.writes.into_iter().for_each(|planned| write(&mut self.west, planned.command));
            self.refusals.extend(step.answers.into_iter().filter_map(|answer| answer.refusal));
        }
        commands
    }

    fn sync(&mut self) -> Vec<PeeringCommand> {
        for Outgoing { kind, id, value, .. } in self.outgoing() {
            self.push(kind, &id, value);
        }
        let commands = self.import();
        assert_eq!(self.refusals, []);
        commands
    }

    fn imported_in(&self, namespace: &str, name: &str) -> Vec<CheckServiceNode> {
        read::instances(
            &self.west,
            &read::service_query(&Tenancy::new("", namespace), &PeerName::new("east"), name),
        )
    }

    fn imported(&self, name: &str) -> Vec<CheckServiceNode> {
        self.imported_in("", name)
    }
}
