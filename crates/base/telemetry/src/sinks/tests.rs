use super::*;
use crate::MetricsConfig;
use runtime::{TestClock, TokioNet};
use std::collections::BTreeMap;
use tokio::{
    io::AsyncReadExt as _,
    net::{TcpListener, UdpSocket, UnixDatagram},
};

fn metrics(sinks: usize) -> Metrics {
    let config = MetricsConfig { hostname: Some("box".into()), sinks, ..MetricsConfig::default() };
    let m = Metrics::new(config, Arc::new(TestClock::default()));
    m.gauge("raft.peers", &[]).set(3.0);
    m.gauge("mesh.active-root-ca.expiry", &[]).set(-7.0);
    m.gauge("autopilot.healthy", &[]).set(f64::NAN);
    let joins = m.counter("serf.events", &[("network", "lan")]);
    joins.incr();
    joins.incr();
    m.sample("kvs.apply", &[]).record(1.5);
    for n in 1..=100 {
        m.sample("api.http", &[("method", "GET"), ("path", "v1_kv_")]).record(f64::from(n));
    }
    m
}

async fn flush(sink: &Sink, number: usize, metrics: &Metrics) {
    let end = Shutdown::new();
    end.trigger();
    sink.clone().run(number, metrics.clone(), Arc::new(TokioNet), end).await;
}

/// Count and sum of the values of a timer, as a receiver adds them up.
fn added_up(lines: &[&str], name: &str) -> (f64, f64) {
    let values =
        lines.iter().filter_map(|line| line.strip_prefix(name)?.strip_prefix(':')?.split_once("|ms"));
    values.fold((0.0, 0.0), |(count, sum), (value, rest)| {
        let rate = rest.split('|').find_map(|part| part.strip_prefix('@'));
        let times = rate.map_or(1.0, |rate| (1.0 / rate.parse::<f64>().unwrap()).floor());
        (count + times, sum + times * value.parse::<f64>().unwrap())
    })
}

async fn packets(socket: &UdpSocket) -> String {
    let (mut text, mut buf) = (String::new(), [0; 65_536]);
    while let Ok(n) = socket.try_recv(&mut buf) {
        assert!(n <= 1400, "a packet of {n} bytes");
        text.push_str(std::str::from_utf8(&buf[..n]).unwrap());
    }
    text
}

#[tokio::test]
async fn statsd_gets_names_with_the_values_of_labels_and_each_thing_once() {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let statsd = socket.local_addr().unwrap().to_string();
    let sinks = SinkConfig { statsd, ..SinkConfig::default() }.sinks();
    let metrics = metrics(sinks.len());
    flush(&sinks[0], 0, &metrics).await;
    socket.readable().await.unwrap();
    let text = packets(&socket).await;
    let lines: Vec<&str> = text.lines().collect();
    for line in [
        "consul.box.raft.peers:3|g",
        "consul.box.mesh.active-root-ca.expiry:0|g",
        "consul.box.mesh.active-root-ca.expiry:-7|g",
        "consul.serf.events.lan:2|c",
        "consul.kvs.apply:1.5|ms",
    ] {
        assert!(lines.contains(&line), "no {line} in {text}");
    }
    assert!(!text.contains("autopilot"), "{text}");
    let (count, sum) = added_up(&lines, "consul.api.http.GET.v1_kv_");
    assert!(count == 100.0 && (sum - 5050.0).abs() < 0.01, "{count} values, {sum} ms");

    metrics.counter("serf.events", &[("network", "lan")]).incr();
    flush(&sinks[0], 0, &metrics).await;
    socket.readable().await.unwrap();
    let text = packets(&socket).await;
    assert!(text.contains("consul.serf.events.lan:1|c\n") && !text.contains("|ms"), "{text}");
}

#[tokio::test]
async fn dogstatsd_gets_tags_and_what_came_while_it_was_away() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("dsd.socket");
    let config = SinkConfig {
        dogstatsd: format!("unix://{}", path.display()),
        dogstatsd_tags: vec!["env:prod".into(), "a,b".into()],
        ..SinkConfig::default()
    };
    let sink = config.sinks().remove(0);
    let metrics = metrics(1);
    sink.try_out(&TokioNet).await.unwrap();
    flush(&sink, 0, &metrics).await;
    let socket = UnixDatagram::bind(&path).unwrap();
    flush(&sink, 0, &metrics).await;
    socket.readable().await.unwrap();
    let (mut text, mut buf) = (String::new(), [0; 65_536]);
    while let Ok(n) = socket.try_recv(&mut buf) {
        text.push_str(std::str::from_utf8(&buf[..n]).unwrap());
    }
    assert!(text.contains("consul.raft.peers:3|g|#env:prod,a_b\n"), "{text}");
    assert!(text.contains("consul.serf.events:2|c|#env:prod,a_b,network:lan\n"), "{text}");
    let lines: Vec<&str> = text.lines().collect();
    assert_eq!(added_up(&lines, "consul.api.http").0, 100.0);
}

#[tokio::test]
async fn statsite_gets_a_line_for_each_value() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let statsite = listener.local_addr().unwrap().to_string();
    let sink = SinkConfig { statsite, ..SinkConfig::default() }.sinks().remove(0);
    let metrics = metrics(1);
    let mut text = String::new();
    let read = async { listener.accept().await.unwrap().0.read_to_string(&mut text).await.unwrap() };
    tokio::join!(flush(&sink, 0, &metrics), read);
    let mut seen = BTreeMap::<&str, usize>::new();
    for line in text.lines() {
        *seen.entry(line.split(':').next().unwrap()).or_default() += 1;
    }
    assert_eq!((seen["consul.api.http.GET.v1_kv_"], seen["consul.kvs.apply"]), (100, 1));
    assert!(!text.contains('@'), "{text}");
}

#[test]
fn addresses_are_completed_or_left_out() {
    let targets = |given: &str| {
        let config = SinkConfig { statsd: given.into(), dogstatsd: given.into(), ..SinkConfig::default() };
        config.sinks().iter().map(|sink| format!("{} {}", sink.key, sink.target)).collect::<Vec<_>>()
    };
    assert_eq!(targets(":9"), ["statsd_address 127.0.0.1:9", "dogstatsd_addr 127.0.0.1:9"]);
    assert_eq!(targets("localhost"), ["dogstatsd_addr localhost:8125"]);
    assert_eq!(targets("unix://x"), ["dogstatsd_addr unix://x"]);
    for invalid in ["", "a:0", "a:b", "/a"] {
        assert!(targets(invalid).is_empty(), "{invalid}");
    }
}
