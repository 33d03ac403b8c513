//! A restore whose leader dies while the snapshot is in the Raft log.

use anyhow::{Context, Result, ensure};
use harness::cluster::{Cluster, Node, wait_for};
use serde_json::json;
use std::{
    io::{ErrorKind, Read, Write},
    net::TcpStream,
};

/// Enough keys to exceed 16 MiB, so that the restore reaches the Raft log before its upload is complete.
const KEYS: usize = 40;

/// Sends a request for `/v1/snapshot` without the last `withheld` bytes of its body.
fn send(node: &Node, method: &str, body: &[u8], withheld: usize) -> Result<TcpStream> {
    let mut stream = TcpStream::connect(node.http())?;
    write!(stream, "{method} /v1/snapshot HTTP/1.0\r\nContent-Length: {}\r\n\r\n", body.len())?;
    stream.write_all(&body[..body.len() - withheld])?;
    Ok(stream)
}

fn successful_body(mut stream: TcpStream) -> Result<Vec<u8>> {
    let mut response = Vec::new();
    stream.read_to_end(&mut response)?;
    ensure!(response.get(9..12) == Some(b"200"), "{}", String::from_utf8_lossy(&response));
    let end = response.windows(4).position(|w| w == b"\r\n\r\n").context("no end of the head")?;
    Ok(response.split_off(end + 4))
}

fn applied(node: &Node) -> Option<u64> {
    node.get("/v1/agent/self")?["Stats"]["raft"]["applied_index"].as_str()?.parse().ok()
}

#[test]
fn a_restore_that_loses_its_leader_changes_nothing_and_can_be_repeated() -> Result<()> {
    let mut cluster = Cluster::new(3, 0)?;
    cluster.start()?;
    cluster.wait_formed(3)?;
    let name = cluster.leader()?;
    let leader = cluster.node(&name)?;
    let value = "x".repeat(500 << 10);
    for key in 0..KEYS {
        ensure!(leader.call("PUT", &format!("/v1/kv/old/{key}"), &value).status == 200);
    }
    let archive = successful_body(send(leader, "GET", b"", 0)?)?;
    ensure!(leader.call("DELETE", "/v1/kv/old?recurse", "").status == 200);
    ensure!(leader.call("PUT", "/v1/kv/new", "").status == 200);

    let before = applied(leader).context("no applied index")?;
    let unfinished = send(leader, "PUT", &archive, 1)?;
    wait_for("the restore's chunks", || applied(leader).filter(|index| *index > before + 20))?;
    unfinished.set_nonblocking(true)?;
    ensure!(
        unfinished.peek(&mut [0]).is_err_and(|e| e.kind() == ErrorKind::WouldBlock),
        "the restore has ended"
    );
    cluster.node_mut(&name)?.kill();
    cluster
        .wait_everywhere("the state before the restore", "/v1/kv/?keys", |keys| *keys == json!(["new"]))?;

    successful_body(send(cluster.node(&cluster.leader()?)?, "PUT", &archive, 0)?)?;
    cluster.node_mut(&name)?.start()?;
    let restored = |keys: &serde_json::Value| keys.as_array().is_some_and(|keys| keys.len() == KEYS);
    cluster.wait_everywhere("the restored keys", "/v1/kv/?keys&stale", restored)?;
    ensure!(cluster.panics().is_empty(), "{:?}", cluster.panics());
    Ok(())
}
