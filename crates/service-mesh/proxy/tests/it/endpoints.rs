//! Endpoint selection while some endpoints are ejected or slow to resolve.

use crate::rig::{Rig, TIMEOUT};
use proxy::{HostNetwork, Network};
use runtime::BoxFuture;
use serde_json::{Value as Json, json};
use std::{
    collections::BTreeSet,
    io,
    net::{IpAddr, SocketAddr},
    time::Duration,
};
use tokio::{
    net::TcpSocket,
    time::{sleep, timeout},
};

/// Resolves `hN`, with any first letter, to 127.0.0.N after N seconds.
struct SlowDns;

impl Network for SlowDns {
    fn socket(&self, address: SocketAddr) -> io::Result<TcpSocket> {
        HostNetwork.socket(address)
    }

    fn resolve<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<Vec<IpAddr>>> {
        Box::pin(async move {
            let number: u8 = name[1..].parse().unwrap();
            sleep(Duration::from_secs(number.into())).await;
            Ok(vec![[127, 0, 0, number].into()])
        })
    }
}

fn endpoint(host: &str, port: u16) -> Json {
    json!({ "host": host, "port": port, "healthy": true, "weight": 1 })
}

#[tokio::test(start_paused = true)]
async fn a_slow_name_delays_no_other() {
    let rig = Rig::on(SlowDns);
    let endpoints = ["h1", "h100", "h3"].map(|host| endpoint(host, 1));
    let discovery =
        json!({ "Dns": { "groups": [{ "endpoints": endpoints }], "all": true, "background": true } });
    rig.apply(json!([{ "Cluster": { "name": "app", "discovery": discovery } }])).await;
    for (seconds, hosts) in [(2, 1), (2, 2), (97, 3)] {
        sleep(Duration::from_secs(seconds)).await;
        assert_eq!(rig.proxy.hosts().len(), hosts);
    }
}

#[tokio::test(start_paused = true)]
async fn an_address_with_two_names_follows_the_healthy_one() {
    let rig = Rig::on(SlowDns);
    let with = |healthy: &str| {
        let endpoints = ["a1", "b1"]
            .map(|host| json!({ "host": host, "port": 1, "healthy": host == healthy, "weight": 1 }));
        let discovery =
            json!({ "Dns": { "groups": [{ "endpoints": endpoints }], "all": true, "background": true } });
        json!([{ "Cluster": { "name": "app", "discovery": discovery } }])
    };
    rig.apply(with("a1")).await;
    sleep(Duration::from_secs(2)).await;
    // No time passes, so each change takes effect without a new lookup.
    for name in ["b1", "a1", "b1"] {
        rig.apply(with(name)).await;
        let hosts: Vec<_> = rig.proxy.hosts().into_iter().map(|host| (host.hostname, host.healthy)).collect();
        assert_eq!(hosts, [(Some(name.into()), true)]);
    }
}

#[tokio::test]
async fn a_failover_target_comes_before_an_ejected_endpoint() {
    let rig = Rig::new();
    let closed = [(); 2].map(|()| TcpSocket::new_v4().unwrap());
    let endpoints = closed.each_ref().map(|socket| {
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        endpoint("127.0.0.1", socket.local_addr().unwrap().port())
    });
    let with = |endpoints: &[Json]| json!([{ "Endpoints": { "cluster": "primary", "groups": [{ "endpoints": endpoints }] } }]);
    rig.apply(json!([
        { "Cluster": { "name": "primary", "discovery": "Catalog", "panic_percent": 0, "ejection": { "failures": 4 } } },
        rig.cluster("target", json!({})),
        { "Cluster": { "name": "app", "discovery": { "Failover": ["primary", "target"] } } },
        rig.listener("in", json!([{ "handler": { "Tcp": { "cluster": "app" } } }])),
    ]))
    .await;
    let target = rig.listen("target");
    // Connect three times with one endpoint, then twice with two. The first endpoint is ejected at its fourth failure.
    for count in [1, 1, 1, 2, 2] {
        rig.apply(with(&endpoints[..count])).await;
        let _client = rig.connect("in").await;
        timeout(TIMEOUT, target.accept()).await.unwrap().unwrap();
    }
    let hosts = rig.proxy.hosts().into_iter().filter(|host| host.cluster == "primary");
    assert_eq!(
        BTreeSet::from_iter(hosts.map(|host| (host.ejected, host.connect_failures))),
        [(true, 4), (false, 2)].into()
    );
}
