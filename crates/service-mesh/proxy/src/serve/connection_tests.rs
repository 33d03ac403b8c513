//! Connections through a sidecar's public listener.

use super::{
    peer_tests::{Ca, DB, filters, sidecar},
    *,
};
use crate::{rules::Rules, tls_params::TlsParams};
use rustls::CipherSuite;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

#[tokio::test(start_paused = true)]
async fn a_silent_client_is_closed_after_the_handshake_timeout() {
    let ca = Ca::new();
    let model = sidecar(&ca, &ca, &ca);
    let identity = Some(Arc::new(Identity::new(model.identity.as_ref().unwrap()).unwrap()));
    let (now, rng) = (Now { model, identity }, Mutex::new(SmallRng::seed_from_u64(0)));
    let ((mut client, socket), start) = (tokio::io::duplex(1), tokio::time::Instant::now());
    let met = meet(&now, &now.model.listeners["public"], Box::new(socket), None, &rng).await;
    assert_eq!((met.err().as_deref(), start.elapsed()), (Some("no handshake in time"), HANDSHAKE));
    assert_eq!(client.read(&mut [0]).await.unwrap(), 0);
}

#[tokio::test]
async fn a_denying_intention_and_shutdown_close_open_connections() {
    let (ca, dir) = (Ca::new(), tempfile::tempdir().unwrap());
    let (public, app) = (dir.path().join("public"), dir.path().join("app"));
    let application = UnixListener::bind(&app).unwrap();
    let mut model = sidecar(&ca, &ca, &ca);
    let listener = model.listeners.get_mut("public").unwrap();
    listener.at = Place::Socket(public.clone());
    let instances = vec![(Place::Socket(app), 1)];
    listener.to = vec![Group { name: "app".into(), instances, tls: None, patience: HANDSHAKE }];
    let tasks = Tasks::new(Shutdown::new());
    let proxy = Proxy::new(tasks.clone(), RngSeed::from_os());
    assert!(proxy.apply(model.clone()).await.is_empty());

    // The service calls itself.
    let wanted = Outgoing {
        server_name: "db".into(),
        identities: vec![DB.into()],
        roots: LOCAL_ROOTS.into(),
        params: TlsParams::default(),
    };
    let config = Identity::new(model.identity.as_ref().unwrap()).unwrap().client(&wanted).unwrap();
    let dial = async || {
        let socket = UnixStream::connect(&public).await.unwrap();
        TlsConnector::from(config.clone()).connect("db".try_into().unwrap(), socket).await.unwrap()
    };
    let mut client = dial().await;
    let (mut served, _) = application.accept().await.unwrap();
    let suite = client.get_ref().1.negotiated_cipher_suite().unwrap().suite();
    assert_eq!(suite, CipherSuite::TLS13_AES_128_GCM_SHA256);

    let deny = async |name: &str| {
        let (mut model, rules) = (model.clone(), Rules::read(&json!({}), &filters(name)[0]["typed_config"]));
        model.listeners.get_mut("public").unwrap().rules = Some(rules.unwrap());
        assert!(proxy.apply(model).await.is_empty());
    };
    deny("web").await;
    client.write_u8(7).await.unwrap();
    assert_eq!(served.read_u8().await.unwrap(), 7);

    deny("db").await;
    assert_eq!(timeout(HANDSHAKE, served.read(&mut [0])).await.unwrap().unwrap(), 0);
    assert_eq!(client.read(&mut [0]).await.unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
    let mut denied = dial().await;
    tokio::select! {
        read = denied.read_u8() => assert!(read.is_err()),
        _ = application.accept() => panic!("a denied client reached the application"),
    }

    deny("web").await;
    let mut client = dial().await;
    let (mut served, _) = application.accept().await.unwrap();
    tasks.shutdown().trigger();
    assert_eq!(served.read(&mut [0]).await.unwrap(), 0);
    assert_eq!(client.read(&mut [0]).await.unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
}

#[test]
fn tls_1_2_uses_chacha20_although_the_client_prefers_aes() {
    let ca = Ca::new();
    let identity = Identity::new(&sidecar(&ca, &ca, &ca).identity.unwrap()).unwrap();
    let mut provider = rustls::crypto::ring::default_provider();
    provider
        .cipher_suites
        .sort_by_key(|suite| suite.suite() != CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256);
    let client = rustls::ClientConfig::builder_with_provider(Arc::new(provider));
    let client = client.with_protocol_versions(&[&rustls::version::TLS12]).unwrap();
    let client = client.with_root_certificates(rustls::RootCertStore::empty()).with_no_client_auth();
    let mut hello = Vec::new();
    rustls::ClientConnection::new(Arc::new(client), "db".try_into().unwrap())
        .unwrap()
        .write_tls(&mut hello)
        .unwrap();
    let mut server =
        rustls::ServerConnection::new(identity.server(LOCAL_ROOTS, TlsParams::default()).unwrap()).unwrap();
    server.read_tls(&mut &hello[..]).unwrap();
    server.process_new_packets().unwrap();
    let suite = server.negotiated_cipher_suite().unwrap().suite();
    assert_eq!(suite, CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256);
}
