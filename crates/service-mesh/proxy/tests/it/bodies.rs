//! Bodies between HTTP versions, in retries, and to clients that do not read.

use crate::rig::{PATIENCE, Rig, forwarding};
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::{body::Incoming, client::conn, service::service_fn};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
};
use rand::{RngCore as _, SeedableRng as _, rngs::SmallRng};
use serde_json::json;
use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};
use tokio::{task::JoinSet, time::timeout};

/// Serves `app`. It returns each request's body, at `/flaky` with 503 for every second one. Returns its count of requests.
fn echo(rig: &Rig) -> Arc<AtomicUsize> {
    let (listener, count) = (rig.listen("app"), Arc::new(AtomicUsize::new(0)));
    let counted = count.clone();
    let service = service_fn(move |request: Request<Incoming>| {
        let fails = counted.fetch_add(1, Relaxed).is_multiple_of(2) && request.uri().path() == "/flaky";
        async move {
            let body = Full::new(request.into_body().collect().await?.to_bytes());
            Ok::<_, hyper::Error>(
                Response::builder().status(if fails { 503 } else { 200 }).body(body).unwrap(),
            )
        }
    });
    rig.tasks.spawn("application", async move {
        let mut connections = JoinSet::new();
        while let Ok((stream, _)) = listener.accept().await {
            let service = service.clone();
            connections.spawn(async move {
                auto::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service).await
            });
        }
    });
    count
}

async fn post(rig: &Rig, http2: bool, path: &str, body: &Bytes) -> (u16, Bytes) {
    let io = TokioIo::new(rig.connect("in").await);
    let request = Request::post(format!("http://a{path}")).body(Full::new(body.clone())).unwrap();
    let response = if http2 {
        let (mut sender, connection) = conn::http2::handshake(TokioExecutor::new(), io).await.unwrap();
        rig.tasks.spawn("client", async move { drop(connection.await) });
        sender.send_request(request).await.unwrap()
    } else {
        let (mut sender, connection) = conn::http1::handshake(io).await.unwrap();
        rig.tasks.spawn("client", async move { drop(connection.await) });
        sender.send_request(request).await.unwrap()
    };
    (
        response.status().as_u16(),
        timeout(PATIENCE, response.into_body().collect()).await.unwrap().unwrap().to_bytes(),
    )
}

fn random(size: usize) -> Bytes {
    let mut bytes = vec![0; size];
    SmallRng::seed_from_u64(0).fill_bytes(&mut bytes);
    bytes.into()
}

#[tokio::test]
async fn a_body_arrives_whole_in_every_version_and_is_retried_only_within_the_limit() {
    for (http2, upstream) in [(false, "Http1"), (false, "Http2"), (true, "Http1"), (true, "Http2")] {
        let rig = Rig::new();
        let (count, chain) =
            (echo(&rig), forwarding(json!({ "to": { "Cluster": "app" }, "retry": { "on": ["5xx"] } })));
        rig.apply(json!([
            rig.cluster("app", json!({ "protocol": upstream })),
            rig.listener("in", json!([chain]))
        ]))
        .await;
        for (size, status, tries) in [(0, 200, 2), (1, 200, 2), (900 << 10, 200, 2), (3 << 20, 503, 1)] {
            let body = random(size);
            let (found, echoed) = post(&rig, http2, "/flaky", &body).await;
            assert_eq!(
                (found, echoed == body, count.swap(0, Relaxed)),
                (status, true, tries),
                "{http2} {upstream} {size}"
            );
        }
        assert_eq!(rig.stat("upstream_rq_active"), 0);
    }
}

#[tokio::test]
async fn a_stream_whose_window_stays_shut_times_out_and_delays_no_other() {
    let rig = Rig::new();
    let chain = forwarding(json!({ "to": { "Cluster": "app" }, "idle_timeout": { "secs": 2, "nanos": 0 } }));
    echo(&rig);
    rig.apply(json!([
        rig.cluster("app", json!({ "protocol": "Http2" })),
        rig.listener("in", json!([chain]))
    ]))
    .await;
    let handshake = h2::client::Builder::new().initial_window_size(0).handshake(rig.connect("in").await);
    let (mut sender, connection) = handshake.await.unwrap();
    rig.tasks.spawn("client", async move { drop(connection.await) });
    let (response, mut stream) =
        sender.send_request(Request::post("http://a/").body(()).unwrap(), false).unwrap();
    stream.send_data(random(2 << 20), true).unwrap();
    let mut stalled = response.await.unwrap().into_body();
    assert_eq!(post(&rig, true, "/", &random(1 << 20)).await.1.len(), 1 << 20);
    assert!(timeout(PATIENCE, stalled.data()).await.unwrap().unwrap().unwrap_err().is_reset());
    assert_eq!((rig.stat("upstream_cx_total"), rig.stat("upstream_rq_active")), (1, 0));
}

#[tokio::test]
async fn requests_share_the_allowed_connections_and_streams() {
    for cluster in [json!({}), json!({ "protocol": "Http2", "pool": { "streams": 1 } })] {
        let (rig, mut cluster) = (Arc::new(Rig::new()), cluster);
        cluster["breakers"] = json!({ "connections": 2 });
        echo(&rig);
        let listener = rig.listener("in", json!([forwarding(json!({ "to": { "Cluster": "app" } }))]));
        rig.apply(json!([rig.cluster("app", cluster), listener])).await;
        let call = |rig: Arc<Rig>| async move { post(&rig, false, "/", &random(9)).await.0 };
        let all: JoinSet<_> = std::iter::repeat_n(rig.clone(), 40).map(call).collect();
        assert_eq!(all.join_all().await, [200; 40]);
        assert!(rig.stat("upstream_cx_active") <= 2 && rig.stat("upstream_cx_overflow") > 0);
    }
}
