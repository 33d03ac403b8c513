//! Tests of peering tokens, the stream's protocol state, rate limits and the reported status.

use super::*;
use crate::{
    Direction, Event, Failure, Health, Protocol, code,
    limits::HEARTBEAT_TIMEOUT,
    message::{Message, Payload, Request, Response},
    pacing::{Rates, Retry},
    token::{Credential, authenticate},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use prost::Message as _;
use std::time::Duration;
use types::peering::PeeringState;

fn receive(protocol: &mut Protocol, message: impl Into<Message>) -> Result<Event, Failure> {
    protocol.receive(message.into().encode_to_vec().into(), Duration::from_secs(7))
}

#[test]
fn tokens_have_consuls_shape_and_are_validated() {
    let store = store_with_ca(1);
    let good = token(&store);
    let json: serde_json::Value =
        serde_json::from_slice(&STANDARD.decode(good.encode().expose()).unwrap()).unwrap();
    let expected = serde_json::json!({
        "CA": good.roots, "ManualServerAddresses": null, "ServerAddresses": [SERVER], "ServerName": format!("server.dc1.peering.{DOMAIN}"),
        "PeerID": "east-id", "EstablishmentSecret": "secret", "Remote": {"Partition": "", "Datacenter": "dc1", "Locality": null},
    });
    assert_eq!(json, expected);
    assert_eq!(Token::decode(&format!("{}\n", good.encode().expose())).as_ref(), Ok(&good));
    assert!(good.is_own(&store, "dc1") && !good.is_own(&store, "dc2"));

    for (bad, why) in [
        (Token { addresses: Vec::new(), ..good.clone() }, "server addresses value is empty"),
        (
            Token { manual_addresses: vec!["host:65536".into()], ..good.clone() },
            "not a valid peering server address",
        ),
        (Token { addresses: vec!["::1:80".into()], ..good.clone() }, "not a valid peering server address"),
        (Token { roots: Vec::new(), ..good.clone() }, "CA value is invalid"),
        (Token { roots: vec!["text".into()], ..good.clone() }, "CA value is invalid"),
        (Token { server_name: Str::default(), ..good.clone() }, "server name value is empty"),
        (
            Token { server_name: format!("db.default.dc1.internal.{DOMAIN}").into(), ..good.clone() },
            "must have the form",
        ),
        (Token { peer_id: Str::default(), ..good.clone() }, "peer ID value is empty"),
    ] {
        let error = Token::decode(bad.encode().expose()).unwrap_err();
        assert!(error.contains(why), "{error}");
    }
}

#[test]
fn only_the_stream_secrets_open_a_stream() {
    let Pair { mut east, west, .. } = Pair::new();
    let open = |store: &Store, id: &str, secret: &str| authenticate(store, id, &SecretToken::new(secret));
    let (id, pending) = (Str::new("east-id"), SecretToken::new("pending"));
    assert_eq!(open(&east, &id, ""), Err(Failure::StreamSecret));
    assert_eq!(open(&east, &id, "secret"), Err(Failure::StreamSecret));
    let establishment = SecretToken::new("secret");
    write(&mut east, PeeringCommand::Exchange { id: id.clone(), establishment, pending: pending.clone() });
    assert_eq!(open(&east, &id, "pendin"), Err(Failure::StreamSecret));
    assert_eq!(open(&east, &id, "pending"), Ok(Credential::Pending));
    write(&mut east, PeeringCommand::Promote { id: id.clone(), pending, remote: Remote::default() });
    assert_eq!(open(&east, &id, "pending"), Ok(Credential::Active));
    assert_eq!(open(&east, "other", "pending"), Err(Failure::UnknownPeering("other".into())));
    assert_eq!(open(&west, "west-id", "").unwrap_err().code(), code::INVALID_ARGUMENT);
    write(&mut east, PeeringCommand::Terminate { id: id.clone() });
    assert_eq!(open(&east, &id, "pending"), Err(Failure::Ended));
}

#[test]
fn resources_are_subscribed_to_sent_and_answered() {
    let mut acceptor = Protocol::new(&Peering::default());
    let mut dialer = Protocol::new(&Peering { peer_id: "id".into(), ..Peering::default() });
    assert_eq!((acceptor.subscribe().len(), dialer.subscribe().len()), (3, 4));
    let url = Kind::Service.url();
    assert!(
        receive(&mut acceptor, Protocol::answer(url, "1", None)).is_err(),
        "an answer before the subscription"
    );
    assert!(
        receive(&mut acceptor, Payload::Request(Request { url: "other".into(), ..Request::default() }))
            .is_err()
    );
    for subscription in dialer.subscribe() {
        assert_eq!(receive(&mut acceptor, subscription), Ok(Event::Subscribed));
    }

    let sent = acceptor.send(Kind::Service, &"web".into(), Bytes::new());
    let update =
        Update { kind: Kind::Service, id: "web".into(), nonce: "00000001".into(), value: Bytes::new() };
    assert_eq!(receive(&mut dialer, sent.clone()), Ok(Event::Update(update)));
    let nack = Protocol::answer(url, "00000001", Some(&Refusal::invalid("no\nway")));
    assert_eq!(
        receive(&mut acceptor, nack),
        Ok(Event::Answered("web".into(), Some(Refusal::Peer("no way".into()))))
    );

    let Some(Payload::Response(good)) = sent.payload else { panic!("not a response") };
    for bad in [
        Response { operation: 2, ..good.clone() },
        Response { nonce: String::new(), ..good.clone() },
        Response { resource: None, ..good.clone() },
        Response { url: "other".into(), ..good },
    ] {
        assert!(matches!(receive(&mut dialer, Payload::Response(bad)), Ok(Event::Unusable(..))));
    }
    let addresses = dialer.send(Kind::Addresses, &"server-addrs".into(), Bytes::new());
    assert!(matches!(receive(&mut acceptor, addresses), Ok(Event::Unusable(..))));

    assert_eq!(dialer.deadline(), HEARTBEAT_TIMEOUT);
    assert_eq!(receive(&mut dialer, Payload::Heartbeat(())), Ok(Event::Heartbeat));
    assert_eq!(dialer.deadline(), HEARTBEAT_TIMEOUT + Duration::from_secs(7));
}

#[test]
fn retries_back_off_and_rates_delay() {
    let mut retry = Retry::default();
    let mut pauses =
        |follower, count| (0..count).map(|_| retry.pause(follower, 0.0).as_millis()).collect::<Vec<_>>();
    assert_eq!(pauses(true, 11), [8, 8, 8, 8, 8, 8, 8, 8, 8, 16, 32]);
    assert_eq!(pauses(false, 8), [250, 500, 1000, 2000, 4000, 8000, 16_000, 16_000]);
    assert_eq!(pauses(true, 100).last(), Some(&2000));

    let mut streams = Rates::default().streams;
    assert_eq!(streams.take(10, Duration::ZERO), Duration::ZERO);
    assert_eq!(streams.take(2, Duration::ZERO), Duration::from_secs(2));
    assert_eq!(streams.take(10, Duration::from_secs(60)), Duration::ZERO);
}

#[test]
fn an_error_is_shown_until_it_no_longer_applies() {
    let (Pair { west, .. }, mut health) = (Pair::new(), Health::default());
    let shown = |health: &Health| {
        let status = health.status(&west, west.peering("west-id").unwrap());
        (status.state, status.last_error.map(|error| error.message.to_string()).unwrap_or_default())
    };
    assert!(health.fail(&Failure::Closed, 1) && !health.fail(&Failure::Closed, 2));
    assert_eq!(shown(&health), (PeeringState::Failing, "stream ended unexpectedly".into()));
    health.connect();
    for (at, id) in [(3, "web"), (4, "db-sidecar-proxy")] {
        health.settle(Direction::Import, id, Some(&Refusal::invalid("bad")), at);
    }
    health.retain_services(true, &["db".into()]);
    assert_eq!(shown(&health), (PeeringState::Active, "cannot import \"db-sidecar-proxy\": bad".into()));
    health.settle(Direction::Import, "db-sidecar-proxy", None, 5);
    assert_eq!(shown(&health), (PeeringState::Active, String::new()));
}
