//! Input from other datacenters and from peers.

use std::time::Duration;

/// Decodes the input as a peering token, a stream message and each resource type. The catalog must accept the importer's writes.
pub(super) fn peering(input: &[u8]) {
    use peering::message::Kind;
    use types::peering::{Peering, PeeringCommand, TrustBundle};

    let apply = |store: &mut catalog::Store, command| {
        let context = catalog::ApplyCtx { index: store.index() + 1, proposed_at_ms: 0 };
        let command = types::command::Command::Peering(Box::new(command));
        let response = store.apply(&context, &command, &mut catalog::ChangeSet::new());
        assert!(!matches!(response, types::command::CommandResponse::Refused(_)), "{response:?}");
    };
    let _ = peering::token::Token::decode(&String::from_utf8_lossy(input));
    let record = Peering { id: "id".into(), name: "peer".into(), peer_id: "id".into(), ..Peering::default() };
    let value = bytes::Bytes::copy_from_slice(input);
    let _ = peering::Protocol::new(&record).receive(value.clone(), Duration::ZERO);

    let mut store = catalog::Store::new();
    apply(&mut store, PeeringCommand::Dial(Box::new(record.clone())));
    let bundle = TrustBundle {
        trust_domain: "peer.consul".into(),
        root_pems: vec!["root".into()],
        ..TrustBundle::default()
    };
    apply(&mut store, PeeringCommand::SetTrustBundle { id: record.id.clone(), bundle: Box::new(bundle) });
    let mut importer = peering::Importer::new(&store, record.into());
    for (kind, id) in
        Kind::ALL.map(|kind| (kind, "web")).into_iter().chain([(Kind::Service, "web-sidecar-proxy")])
    {
        let update = peering::Update { kind, id: id.into(), nonce: "1".into(), value: value.clone() };
        importer.push(update).expect("a short queue");
    }
    while let Some(step) = importer.step(&store) {
        step.writes.into_iter().for_each(|write| apply(&mut store, write.command));
    }
}

/// Input: framed WAN packets. Decoding must not depend on chunking, and decoded packets must survive a round trip.
pub(super) fn wan_packets(input: &[u8]) {
    use federation::packets::{Frame, PACKET_BYTES_MAX, put, take};
    let read = |step: usize| {
        let (mut buf, mut frames) = (bytes::BytesMut::new(), Vec::new());
        for piece in input.chunks(step) {
            buf.extend_from_slice(piece);
            loop {
                match take(&mut buf) {
                    Ok(Some(frame)) => frames.push(frame),
                    Ok(None) => break,
                    Err(_) => return (frames, false),
                }
            }
            assert!(buf.len() < PACKET_BYTES_MAX + 4 + step, "the buffer is bounded");
        }
        (frames, true)
    };
    let whole = read(input.len().max(1));
    assert_eq!(whole, read(1), "chunking has no effect");
    let mut encoded = bytes::BytesMut::new();
    let packets = |frames: &[Frame]| {
        frames.iter().filter(|f| matches!(f, Frame::Packet(_))).cloned().collect::<Vec<_>>()
    };
    for frame in &whole.0 {
        if let Frame::Packet(packet) = frame {
            put(&mut encoded, packet);
        }
    }
    let mut decoded = Vec::new();
    while let Ok(Some(frame)) = take(&mut encoded) {
        decoded.push(frame);
    }
    assert_eq!(decoded, packets(&whole.0));
}

/// Input: a TLS `ClientHello`. The result must not depend on chunking, and the buffered bytes must be forwarded unchanged.
pub(super) fn tls_preface(input: &[u8]) {
    let read = |step: usize| {
        let mut peek = passthrough::hello::Peek::new();
        for piece in input.chunks(step) {
            match peek.push(piece) {
                Ok(None) => assert!(input.starts_with(peek.wire()), "the bytes are unchanged"),
                Ok(Some(hello)) => return Some(Ok(hello)),
                Err(e) => return Some(Err(e)),
            }
        }
        None
    };
    let whole = read(input.len().max(1));
    // Check that chunking does not affect the result. This holds only below the size limit, because above it the result depends on which
    // chunk crosses the limit.
    if input.len() < passthrough::hello::HELLO_BYTES_MAX {
        for step in [1, 2, 61] {
            assert_eq!(read(step), whole, "in pieces of {step}");
        }
    }
    if let Some(Ok(passthrough::hello::Hello { server_name: Some(name) })) = whole {
        assert!((1..=passthrough::hello::NAME_BYTES_MAX).contains(&name.len()), "{name}");
    }
}
