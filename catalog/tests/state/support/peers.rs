//! Builders for peerings, imports and exports.

use super::{World, check, proxy, service};
use std::sync::Arc;
use types::{
    SecretToken, Tenancy,
    command::{Command, CommandResponse},
    entry::*,
    peering::{Import, Peering, PeeringCommand, TrustBundle},
    record::{CheckServiceNode, Node},
};

impl World {
    pub fn peering(&mut self, command: PeeringCommand) -> CommandResponse {
        self.apply(Command::Peering(Box::new(command)))
    }
    /// Applies commands that must succeed.
    pub fn all(&mut self, commands: impl IntoIterator<Item = Command>) {
        for command in commands {
            let answer = self.apply(command.clone());
            assert!(
                matches!(answer, CommandResponse::Ok | CommandResponse::Bool(true)),
                "{command:?}: {answer:?}"
            );
        }
    }
}

pub fn command(command: PeeringCommand) -> Command {
    Command::Peering(Box::new(command))
}

/// A peering whose ID is its name.
pub fn peering(name: &str) -> Box<Peering> {
    Box::new(Peering {
        id: name.into(),
        name: name.into(),
        partition: "default".into(),
        ..Peering::default()
    })
}

pub fn accept(name: &str) -> PeeringCommand {
    PeeringCommand::Accept { peering: peering(name), secret: SecretToken::new("first") }
}

pub fn dial(name: &str) -> PeeringCommand {
    PeeringCommand::Dial(Box::new(Peering { peer_id: "theirs".into(), ..*peering(name) }))
}

pub fn delete(name: &str) -> PeeringCommand {
    PeeringCommand::Delete { partition: "default".into(), name: name.into() }
}

pub fn bundle(id: &str, domain: &str, root: &str) -> PeeringCommand {
    let bundle =
        TrustBundle { trust_domain: domain.into(), root_pems: vec![root.into()], ..TrustBundle::default() };
    PeeringCommand::SetTrustBundle { id: id.into(), bundle: Box::new(bundle) }
}

/// An instance whose ID equals its name, with one check. It is a sidecar if the name ends in `-sidecar-proxy`.
pub fn instance(node: &str, name: &str, status: &str) -> CheckServiceNode {
    let mut row =
        name.strip_suffix("-sidecar-proxy").map_or_else(|| service(name), |target| proxy(name, target));
    row.id = name.into();
    CheckServiceNode {
        node: Arc::new(Node { name: node.into(), address: "10.9.9.9".into(), ..Node::default() }),
        service: Arc::new(row),
        checks: vec![Arc::new(check(&format!("{name}:overall-check"), name, status))],
    }
}

pub fn import(
    id: &str,
    namespace: &str,
    name: &str,
    set: Vec<CheckServiceNode>,
    remove: &[&str],
) -> PeeringCommand {
    let remove = remove.iter().map(|node| ((*node).into(), name.into())).collect();
    let import =
        Import { namespace: namespace.into(), service: name.into(), set, remove, ..Default::default() };
    PeeringCommand::Import { id: id.into(), imports: vec![import] }
}

pub fn entry(partition: &str, name: &str, body: EntryBody) -> Command {
    let entry = ConfigEntry { tenancy: Tenancy::new(partition, ""), ..ConfigEntry::new(body.kind(), name) };
    Command::ConfigEntrySet { entry: Box::new(ConfigEntry { body, ..entry }), cas: None }
}

/// Parses an export consumer written as `ap:PARTITION`, `sg:GROUP` or a peer name.
fn consumer(text: &str) -> ExportConsumer {
    match text.split_once(':') {
        Some(("ap", name)) => ExportConsumer { partition: name.into(), ..Default::default() },
        Some((_, name)) => ExportConsumer { sameness_group: name.into(), ..Default::default() },
        None => ExportConsumer { peer: text.into(), ..Default::default() },
    }
}

/// An `exported-services` entry from namespaces, names and consumers.
pub fn exports(partition: &str, services: &[(&str, &str, &str)]) -> Command {
    let services = services.iter().map(|&(namespace, name, to)| ExportedService {
        name: name.into(),
        namespace: namespace.into(),
        consumers: vec![consumer(to)],
        ..Default::default()
    });
    let body = ExportedServices { services: services.collect(), ..Default::default() };
    entry(partition, partition, EntryBody::ExportedServices(Box::new(body)))
}

/// Builds a command that writes a sameness group named `group` in the default partition.
pub fn group(members: &[&str], include_local: bool, default_for_failover: bool) -> Command {
    let members = members.iter().map(|text| consumer(text));
    let members = members
        .map(|c| SamenessMember { partition: c.partition, peer: c.peer, ..Default::default() })
        .collect();
    let body = SamenessGroup { default_for_failover, include_local, members, ..Default::default() };
    entry("default", "group", EntryBody::SamenessGroup(Box::new(body)))
}
