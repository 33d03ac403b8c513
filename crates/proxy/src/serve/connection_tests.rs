//! Connections through a sidecar's public listener.

use super::{
    peer_tests::{Ca, DB, filters, sidecar},
    *,
};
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
async fn a_denying_intention_refuses_new_connections_and_shutdown_closes_open_ones() {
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
    let wanted =
        Outgoing { server_name: "db".into(), identities: vec![DB.into()], roots: LOCAL_ROOTS.into() };
    let config = Identity::new(model.identity.as_ref().unwrap()).unwrap().client(&wanted).unwrap();
    let dial = async || {
        let socket = UnixStream::connect(&public).await.unwrap();
        TlsConnector::from(config.clone()).connect("db".try_into().unwrap(), socket).await.unwrap()
    };
    let mut client = dial().await;
    let (mut served, _) = application.accept().await.unwrap();
    let suite = client.get_ref().1.negotiated_cipher_suite().unwrap().suite();
    assert_eq!(suite, CipherSuite::TLS13_AES_128_GCM_SHA256);

    let deny = Rules::read(&json!({}), &filters("db")[0]["typed_config"]).unwrap();
    model.listeners.get_mut("public").unwrap().rules = Some(deny);
    assert!(proxy.apply(model).await.is_empty());
    let mut denied = dial().await;
    tokio::select! {
        read = denied.read_u8() => assert!(read.is_err()),
        _ = application.accept() => panic!("a denied client reached the application"),
    }
    client.write_u8(7).await.unwrap();
    assert_eq!(served.read_u8().await.unwrap(), 7);

    tasks.shutdown().trigger();
    assert_eq!(served.read(&mut [0]).await.unwrap(), 0);
    assert_eq!(client.read(&mut [0]).await.unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
}
