//! Export of spans.

use crate::rig::{Rig, forwarding};
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};

#[tokio::test]
async fn a_span_goes_to_the_collector_that_is_configured_when_it_is_sent() {
    let rig = Rig::new();
    let plans = |url: &str| {
        let mut chain = forwarding(json!({ "to": { "Cluster": "app" } }));
        chain["handler"]["Http"]["tracing"] = json!({ "cluster": "collector", "collector": { "Http": url }, "service": "web", "sampling": 1_000_000, "tags": [] });
        json!([
            rig.cluster("app", json!({})),
            rig.cluster("collector", json!({})),
            rig.listener("in", json!([chain]))
        ])
    };
    let (application, collector) = (rig.listen("app"), rig.listen("collector"));
    rig.apply(plans("http://collector/old")).await;
    let mut client = rig.connect("in").await;
    client.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
    let mut upstream = BufReader::new(application.accept().await.unwrap().0);
    upstream.read_line(&mut String::new()).await.unwrap();

    rig.apply(plans("http://collector/new")).await;
    upstream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
    let mut line = String::new();
    BufReader::new(collector.accept().await.unwrap().0).read_line(&mut line).await.unwrap();
    assert_eq!(line, "POST /new HTTP/1.1\r\n");
}
