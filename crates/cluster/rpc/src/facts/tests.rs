use super::*;
use crate::{envelope::Envelope, message::Request};
use types::{
    SecretToken, Str,
    ca::CaUpdate,
    codec,
    command::KvOp,
    coordinate::CoordinateRow,
    event::UserEvent,
    login::{Login, LoginRequest},
    peering::PeeringRequest,
    query::{Query, QueryOptions},
};

/// A sample of every request, in wire order. Variants whose properties depend on their content have several.
pub(crate) fn samples() -> Vec<(&'static str, Request)> {
    let dc = || Some(Str::new("dc2"));
    let token = || SecretToken::new("t");
    let submit = |command, hops| Request::Submit { datacenter: dc(), token: token(), command, hops };
    let kv = || Command::Kv { tenancy: types::Tenancy::default(), op: KvOp::Delete { key: "k".into() } };
    let query = |min_index| Request::Query {
        query: Query::KvGet { tenancy: types::Tenancy::default(), key: "k".into() },
        options: QueryOptions {
            datacenter: Some("dc2".into()),
            min_index,
            max_wait: Some(Duration::from_secs(60)),
            token: token(),
            ..QueryOptions::default()
        },
    };
    let authority = |request| Request::Authority { datacenter: dc(), token: token(), request };
    let desk = |request| Request::Desk { datacenter: dc(), token: token(), request };
    let login = |request| Request::Login { datacenter: dc(), token: token(), request };
    let peering =
        |op| Request::Peering { token: token(), request: PeeringRequest { partition: "p".into(), op } };
    let forget = || Command::FederationStateDelete { datacenter: "dc3".into() };
    vec![
        ("a write", submit(kv(), 0)),
        ("a write that is passed on", submit(kv(), 1)),
        ("a write of leaders", submit(Command::RestoreAbort, 0)),
        ("a write about gateways", submit(forget(), 0)),
        ("several of them", submit(Command::Batch(vec![kv(), Command::CaSerial, forget()]), 0)),
        ("a read", query(0)),
        ("a read that waits", query(7)),
        ("ReadPoint", Request::ReadPoint),
        ("Status", Request::Status { datacenter: dc() }),
        ("Datacenters", Request::Datacenters),
        ("RemoveServer", Request::RemoveServer { datacenter: dc(), id: 5 }),
        ("TransferLeader", Request::TransferLeader { to: Some(5) }),
        ("RaftConfiguration", Request::RaftConfiguration { datacenter: dc() }),
        ("Federation", Request::Federation { datacenter: dc() }),
        ("PromiseBootstrap", Request::PromiseBootstrap { servers: vec![1, 2] }),
        ("sign a leaf", authority(CaRequest::Sign { csr: "c".into() })),
        ("sign an authority", authority(CaRequest::SignIntermediate { csr: "c".into() })),
        (
            "configure the authority",
            authority(CaRequest::Configure(CaUpdate {
                provider: "consul".into(),
                config: codec::decode(&codec::encode("{}").unwrap()).unwrap(),
                force_without_cross_signing: false,
            })),
        ),
        ("sign for an agent", authority(CaRequest::Enroll { csr: "c".into() })),
        ("sign for a server", authority(CaRequest::SignServer { csr: "c".into() })),
        ("Enroll", Request::Enroll { csr: "c".into() }),
        (
            "RenewSession",
            Request::RenewSession {
                datacenter: dc(),
                token: token(),
                tenancy: types::Tenancy::default(),
                id: "s".into(),
            },
        ),
        ("SnapshotOpen", Request::SnapshotOpen { datacenter: dc(), stale: true, token: token() }),
        ("SnapshotNext", Request::SnapshotNext { id: 3 }),
        ("a user event", desk(DeskRequest::Fire(UserEvent::default()))),
        ("a coordinate", desk(DeskRequest::Coordinate(CoordinateRow::default()))),
        ("WanCoordinates", desk(DeskRequest::WanCoordinates)),
        ("keys of gossip", desk(DeskRequest::Keyring { op: KeyringOp::List, wan: true })),
        ("a new one", desk(DeskRequest::Keyring { op: KeyringOp::Use(token()), wan: false })),
        (
            "an event in a partition",
            desk(DeskRequest::FireInPartition { partition: "p".into(), event: UserEvent::default() }),
        ),
        (
            "a key for a partition",
            desk(DeskRequest::PartitionKeyring {
                partition: "p".into(),
                op: KeyringOp::Use(token()),
                wan: false,
            }),
        ),
        ("Autopilot", Request::Autopilot { datacenter: dc() }),
        (
            "one with a token",
            Request::As { token: token(), request: Box::new(Request::Status { datacenter: dc() }) },
        ),
        ("a binding rule", login(LoginRequest::SetRule { rule: Box::default(), create: true })),
        ("a login", login(LoginRequest::Login(Box::new(Login { method: "m".into(), ..Login::default() })))),
        (
            "a peering token",
            peering(PeeringOp::GenerateToken {
                name: "n".into(),
                meta: types::record::Map::new(),
                external_addresses: Vec::new(),
            }),
        ),
        (
            "establish a peering",
            peering(PeeringOp::Establish {
                name: "n".into(),
                token: token(),
                meta: types::record::Map::new(),
            }),
        ),
        ("delete a peering", peering(PeeringOp::Delete { name: "n".into() })),
        ("peering streams", peering(PeeringOp::Streams)),
        ("exchange a secret", peering(PeeringOp::Exchange { id: "i".into(), secret: token() })),
        ("AutoConfig", Request::AutoConfig(Box::default())),
        ("RenewCertificate", Request::RenewCertificate { token: token(), csr: "c".into() }),
        (
            "ListEntries",
            Request::ListEntries {
                query: Query::AllConfigEntries,
                options: QueryOptions::default(),
                format: 3,
            },
        ),
        ("Formats", Request::Formats { datacenter: dc(), token: token(), local: false }),
        ("Top", Request::Top { datacenter: dc(), token: token(), local: false }),
        ("Observe", Request::Observe { datacenter: dc(), token: token(), remote: None }),
        (
            "Migration",
            Request::Migration { datacenter: dc(), token: token(), request: MigrationRequest::Phase },
        ),
    ]
}

/// Returns a request's wire discriminant: the byte after the version.
fn variant(request: &Request) -> u8 {
    codec::encode(request).unwrap()[1]
}

#[test]
fn the_whole_table() {
    let mut shown = String::new();
    for (name, request) in samples() {
        let Facts { sender, responder, self_routing, repeatable, wait, load, needs } =
            Envelope::from(request).body.facts();
        let again = if repeatable { "again" } else { "once" };
        let needs = match needs {
            Needs::One(resource, level) => format!("{}:{}", resource.name(), level.name()),
            other => format!("{other:?}"),
        };
        let load = load.map_or("-".to_owned(), |load| format!("{load:?}"));
        let wait = match wait {
            Wait::Change(_) => "Change".to_owned(),
            other => format!("{other:?}"),
        };
        shown += &format!(
            "{name:<26}{:<11}{:<9}{again:<7}{wait:<8}{load:<7}{needs}\n",
            format!("{sender:?}"),
            format!("{responder:?}{}", if self_routing { "*" } else { "" })
        );
    }
    assert_eq!(shown, TABLE, "\n{shown}");
    let mut known: Vec<u8> = samples().iter().map(|(_, request)| variant(request)).collect();
    known.dedup();
    assert_eq!(known, (0..known.len() as u8).collect::<Vec<_>>(), "each variant, in order");
    let next = codec::decode::<Request>(&[1, known.len() as u8]).unwrap_err().to_string();
    assert!(next.contains("variant"), "a request is missing in the table: {next}");
}

#[test]
fn each_peer_may_send_what_it_is_trusted_with() {
    let peer = |not_server: Option<&str>, no_server: Option<&str>, enrolls| tls::Peer {
        secure: true,
        lane: tls::Lane::Requests,
        not_server: not_server.map(str::to_owned),
        no_server: no_server.map(str::to_owned),
        enrolls,
    };
    let all = [Sender::Newcomer, Sender::Agent, Sender::AnyServer, Sender::Server];
    for (peer, may) in [
        (peer(Some("none"), Some("none"), true), 1),
        (peer(Some("a client"), Some("a client"), false), 2),
        (peer(Some("of dc2"), None, false), 3),
        (peer(None, None, false), 4),
    ] {
        let let_in = all.iter().filter(|sender| sender.refusal(&peer).is_none()).count();
        assert_eq!(let_in, may, "{peer:?}");
    }
}

#[test]
fn every_row_refuses_a_stranger() {
    let stranger = tls::Peer {
        secure: true,
        lane: tls::Lane::Packets,
        not_server: None,
        no_server: None,
        enrolls: false,
    };
    for (name, request) in samples() {
        assert!(Envelope::from(request).body.facts().sender.refusal(&stranger).is_some(), "{name}");
    }
}

/// Columns: request, allowed sender, handling server (`*` if self-routing), retry safety, timeout class, rate limit class and
/// required permissions.
const TABLE: &str = "\
a write                   Agent      Leader*  once   Commit  Write  Command
a write that is passed on Server     Leader*  once   Commit  -      Command
a write of leaders        Server     Leader*  once   Commit  Write  Command
a write about gateways    AnyServer  Leader*  once   Commit  Write  Command
several of them           Server     Leader*  once   Commit  Write  Command
a read                    Agent      Any*     again  Hold    Read   Rows
a read that waits         Agent      Any*     again  Change  Read   Rows
ReadPoint                 Server     This     again  Hold    -      Open
Status                    Agent      Any      again  Hold    -      Open
Datacenters               Agent      Any      again  Hold    -      Open
RemoveServer              Agent      Leader   once   Hold    -      operator:write
TransferLeader            Agent      Leader   once   Commit  -      operator:write
RaftConfiguration         Agent      Leader   again  Hold    -      operator:read
Federation                Agent      Leader   again  Hold    -      operator:read
PromiseBootstrap          Server     This     again  Hold    -      Open
sign a leaf               Agent      Leader   again  Hold    -      Content
sign an authority         AnyServer  Leader   again  Hold    -      operator:write
configure the authority   Agent      Leader   again  Hold    -      operator:write
sign for an agent         Agent      Leader   again  Hold    -      Server
sign for a server         Server     Leader   again  Hold    -      Server
Enroll                    Newcomer   This     again  Hold    -      Content
RenewSession              Agent      Leader   again  Hold    Write  Content
SnapshotOpen              Agent      Any*     again  Hold    Read   acl:write
SnapshotNext              Agent      This     once   Hold    -      Open
a user event              Agent      Any      once   Hold    Write  Content
a coordinate              Agent      Any      again  Hold    -      Content
WanCoordinates            Agent      Any      again  Hold    -      Open
keys of gossip            Agent      Any      again  Hold    -      keyring:read
a new one                 Agent      Any      again  Hold    -      keyring:write
an event in a partition   Agent      Any      once   Hold    Write  Content
a key for a partition     Agent      Any      again  Hold    -      keyring:write
Autopilot                 Agent      Leader   again  Hold    -      operator:read
one with a token          Agent      Any      again  Hold    -      Open
a binding rule            Agent      Any      once   Commit  Write  Content
a login                   Agent      Any      once   Commit  Write  Open
a peering token           Agent      Leader   once   Commit  Write  Content
establish a peering       Agent      Leader   once   Commit  Write  Content
delete a peering          Agent      Leader   once   Commit  Write  Content
peering streams           Agent      Leader   again  Hold    Read   Content
exchange a secret         Server     Leader   once   Commit  Write  Open
AutoConfig                Newcomer   This     again  Hold    -      Open
RenewCertificate          Agent      This     again  Hold    -      Content
ListEntries               Agent      Any*     again  Hold    Read   Rows
Formats                   Agent      Any      again  Hold    Read   operator:read
Top                       Agent      Any      again  Hold    -      operator:read
Observe                   Agent      Any      again  Hold    -      operator:read
Migration                 Agent      Leader   again  Hold    -      operator:read
";
