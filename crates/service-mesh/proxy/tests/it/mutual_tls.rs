//! Connections between proxies of the trust domains `local`, `west` and `north`.

use crate::rig::{Rig, TIMEOUT};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, SanType};
use rustls::CipherSuite;
use serde_json::{Value as Json, json};
use std::sync::Arc;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{UnixListener, UnixStream},
    time::{Instant, timeout},
};

fn id(domain: &str, service: &str) -> String {
    format!("spiffe://{domain}/ns/default/dc/dc1/svc/{service}")
}

struct Ca(CertifiedIssuer<'static, KeyPair>);

impl Ca {
    fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self(CertifiedIssuer::self_signed(params, connect_ca::generate_key().unwrap()).unwrap())
    }

    /// A secret with a new certificate.
    fn issue(&self, name: &str, uris: &[String]) -> Json {
        let (mut params, key) = (CertificateParams::default(), connect_ca::generate_key().unwrap());
        params.subject_alt_names =
            uris.iter().map(|uri| SanType::URI(uri.as_str().try_into().unwrap())).collect();
        let pair = json!({ "chain": { "Inline": params.signed_by(&key, &self.0).unwrap().pem() }, "key": { "Inline": key.serialize_pem() } });
        json!({ "Secret": { "name": name, "value": { "Certificate": pair } } })
    }
}

/// The sidecars of `db` and of a caller, in one proxy.
struct Pair {
    rig: Rig,
    application: UnixListener,
    cas: [Ca; 3],
}

const DOMAINS: [&str; 3] = ["local", "west", "north"];

impl Pair {
    /// `db` is exported to both peers, and to a third peer with invalid roots.
    async fn new() -> Self {
        let (rig, cas) = (Rig::new(), [Ca::new(), Ca::new(), Ca::new()]);
        let roots =
            |(name, pem): (&str, String)| json!({ "Secret": { "name": name, "value": { "Roots": pem } } });
        let pems = DOMAINS
            .into_iter()
            .zip(&cas)
            .map(|(name, ca)| (name, ca.0.pem()))
            .chain([("broken", "garbage".into())]);
        let outbound = rig.listener("out", json!([{ "handler": { "Tcp": { "cluster": "public" } } }]));
        rig.apply(
            pems.map(roots)
                .chain([cas[0].issue("db", &[id("local", "db")]), rig.cluster("app", json!({})), outbound])
                .collect(),
        )
        .await;
        let pair = Self { application: rig.listen("app"), rig, cas };
        pair.serve("cron", &["west", "north", "broken"]).await;
        pair
    }

    /// Configures the server proxy to deny the local service `denied` and to accept clients from `peers`.
    async fn serve(&self, denied: &str, peers: &[&str]) {
        let source = json!({ "peer": "", "trust_domain": "local", "partition": "default", "namespace": "*", "name": denied });
        let rules = json!({ "default": true, "rules": [{ "source": { "Services": source }, "decision": { "Always": false } }] });
        let chain = |names: Json, clients: Json| {
            json!({ "matches": { "server_names": names }, "tls": { "certificates": [{ "Secret": "db" }], "clients": clients },
                "access": { "rules": rules }, "handler": { "Tcp": { "cluster": "app" } } })
        };
        let of_peer = |peer: &&str| {
            chain(json!([format!("*.{peer}.external")]), json!({ "Peer": [peer, id(peer, "[^/]+")] }))
        };
        let mut listener = self.rig.listener(
            "public",
            peers.iter().map(of_peer).chain([chain(json!([]), json!({ "Mesh": "local" }))]).collect(),
        );
        listener["Listener"]["inspect_tls"] = json!({ "Except": [] });
        self.rig.apply(json!([listener])).await;
    }

    /// Connects, and returns both ends if the connection reaches the application.
    async fn call(
        &self,
        ca: usize,
        uris: &[String],
        sni: &str,
        trust: (&str, &str),
    ) -> Option<(UnixStream, UnixStream)> {
        let tls = json!({ "alpn": [], "sni": sni, "certificate": { "Secret": "caller" }, "trust": { "Mesh": [trust.0, [id("local", trust.1)]] } });
        self.rig
            .apply(json!([
                self.cas[ca].issue("caller", uris),
                self.rig.cluster("public", json!({ "tls": tls }))
            ]))
            .await;
        let mut client = self.rig.connect("out").await;
        let served = tokio::select! {
            accepted = self.application.accept() => accepted.unwrap().0,
            closed = timeout(TIMEOUT, client.read_u8()) => return closed.unwrap().ok().map(|_| panic!("nothing was sent")),
        };
        Some((client, served))
    }
}

async fn is_closed(stream: &mut UnixStream) -> bool {
    timeout(TIMEOUT, stream.read_u8()).await.unwrap().is_err()
}

const DB: (&str, &str) = ("local", "db");

#[tokio::test]
async fn each_ca_vouches_only_for_its_own_trust_domain() {
    let pair = Pair::new().await;
    for (ca, ca_domain) in DOMAINS.into_iter().enumerate() {
        for domain in DOMAINS {
            for chain in ["local", "west", "north", "broken"] {
                // A peer's CA is trusted only for its own trust domain. The local CA is trusted for any identity that it signs.
                let expected = chain == ca_domain && (domain == ca_domain || ca_domain == "local");
                let admitted =
                    pair.call(ca, &[id(domain, "web")], &format!("db.{chain}.external"), DB).await.is_some();
                assert_eq!(admitted, expected, "CA of {ca_domain}, identity in {domain}, SNI of {chain}");
            }
        }
    }
    for (uris, trust, expected) in [
        (vec![id("west", "cron")], DB, true),
        (vec![id("west", "web"), id("local", "web")], DB, false),
        // The client rejects the server if it trusts only its own CA, or if it expects another service.
        (vec![id("west", "web")], ("west", "db"), false),
        (vec![id("west", "web")], ("local", "other"), false),
    ] {
        assert_eq!(
            pair.call(1, &uris, "db.West.external", trust).await.is_some(),
            expected,
            "{uris:?} {trust:?}"
        );
    }
}

#[tokio::test]
async fn a_denying_intention_a_deleted_peer_and_shutdown_close_open_connections() {
    let pair = Pair::new().await;
    let local = async || pair.call(0, &[id("local", "web")], "db", DB).await;
    let (mut client, mut served) = local().await.unwrap();
    let (mut of_peer, _served) = pair.call(1, &[id("west", "web")], "db.west.external", DB).await.unwrap();
    // Removing the peer must close its client's connection, even though the rules for local callers would allow that client.
    pair.serve("other", &[]).await;
    assert!(is_closed(&mut of_peer).await);
    client.write_u8(7).await.unwrap();
    assert_eq!(served.read_u8().await.unwrap(), 7);

    pair.serve("web", &[]).await;
    assert!(is_closed(&mut served).await && is_closed(&mut client).await && local().await.is_none());

    pair.serve("other", &[]).await;
    let (mut client, mut served) = local().await.unwrap();
    pair.rig.tasks.shutdown().trigger();
    assert!(is_closed(&mut served).await && is_closed(&mut client).await);
}

#[tokio::test(start_paused = true)]
async fn a_silent_client_is_closed_after_the_handshake_timeout() {
    let (pair, start) = (Pair::new().await, Instant::now());
    assert!(is_closed(&mut pair.rig.connect("public").await).await);
    assert!((10..15).contains(&start.elapsed().as_secs()), "{:?}", start.elapsed());
}

#[tokio::test]
async fn tls_1_2_uses_chacha20_although_the_client_prefers_aes() {
    let pair = Pair::new().await;
    let mut provider = tls::ring_provider();
    provider
        .cipher_suites
        .sort_by_key(|suite| suite.suite() != CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256);
    let config = rustls::ClientConfig::builder_with_provider(Arc::new(provider));
    let config = config.with_protocol_versions(&[&rustls::version::TLS12]).unwrap();
    let config = config.with_root_certificates(rustls::RootCertStore::empty()).with_no_client_auth();
    let mut client = rustls::ClientConnection::new(Arc::new(config), "db".try_into().unwrap()).unwrap();
    let (mut bytes, mut socket) = (Vec::new(), pair.rig.connect("public").await);
    client.write_tls(&mut bytes).unwrap();
    socket.write_all(&bytes).await.unwrap();
    bytes = Vec::with_capacity(16 << 10);
    socket.read_buf(&mut bytes).await.unwrap();
    client.read_tls(&mut &bytes[..]).unwrap();
    // The client rejects the certificate, but the suite has been negotiated by then.
    assert!(client.process_new_packets().is_err());
    assert_eq!(
        client.negotiated_cipher_suite().unwrap().suite(),
        CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256
    );
}
