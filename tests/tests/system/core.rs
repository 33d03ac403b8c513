//! Sessions, snapshots, server-sent events, namespaces and limits, on real servers and a client agent.

use anyhow::{Context, Result, ensure};
use harness::{
    cluster::{Cluster, Node, WAIT_TIMEOUT, wait_for},
    process::{binary, clean_command, now},
};
use serde_json::Value;
use std::{
    io::{BufRead, BufReader, Write},
    net::TcpStream,
    process::Command,
    time::Duration,
};

fn cluster(servers: u8, clients: u8) -> Result<Cluster> {
    let mut cluster = Cluster::new(servers, clients)?;
    cluster.start()?;
    cluster.wait_formed(usize::from(servers + clients))?;
    Ok(cluster)
}

fn done(node: &Node, path: &str, body: &str) -> bool {
    node.call("PUT", path, body).body.trim() == "true"
}

fn session(node: &Node, body: &str) -> Result<String> {
    let path = "/v1/session/create";
    let answer = node.call("PUT", path, body);
    ensure!(answer.status == 200, "{}: {}", answer.status, answer.body);
    let id: Value = serde_json::from_str(&answer.body)?;
    Ok(id["ID"].as_str().context("no id")?.to_owned())
}

fn lives(node: &Node, id: &str) -> Option<bool> {
    Some(!node.get(&format!("/v1/session/info/{id}?consistent"))?.as_array()?.is_empty())
}

/// A session ends twice its TTL after the last renewal, or when its node fails, and never earlier. Its lock can be acquired again once the
/// lock delay has passed.
#[test]
fn sessions_end_in_time_and_with_their_node() -> Result<()> {
    let mut cluster = cluster(3, 1)?;
    let begun = now();
    let (kept, left, of_client) = {
        let (server, client) = (&cluster.nodes[0], &cluster.nodes[3]);
        // A client that has just joined may not have its `serfHealth` check yet.
        let of_client = wait_for("a session of the client", || {
            session(client, r#"{"Name":"of the client","LockDelay":"1s"}"#).ok()
        })?;
        let kept = session(client, r#"{"TTL":"10s","NodeChecks":[]}"#)?;
        let left = session(server, r#"{"TTL":"10s","Behavior":"delete","NodeChecks":[]}"#)?;
        (kept, left, of_client.0)
    };
    let (server, client) = (&cluster.nodes[0], &cluster.nodes[3]);
    ensure!(done(client, &format!("/v1/kv/lock?acquire={of_client}"), "mine"));
    ensure!(done(server, &format!("/v1/kv/gone?acquire={left}"), "x"));
    let created = now();
    let mut renewed = now();
    let over = wait_for("the end of the session that nobody renews", || {
        if renewed.elapsed() > Duration::from_secs(2) {
            renewed = now();
            let answer = client.call("PUT", &format!("/v1/session/renew/{kept}"), "");
            assert_eq!(answer.status, 200, "{}", answer.body);
        }
        (!lives(server, &left)?).then(|| created.elapsed())
    })?
    .0;
    ensure!(over > Duration::from_secs(19), "ended after {over:?}");
    ensure!(begun.elapsed() < *WAIT_TIMEOUT && lives(server, &kept) == Some(true), "the renewed one ended");
    ensure!(server.call("GET", "/v1/kv/gone", "").status == 404, "its key is still there");
    let late = server.call("PUT", &format!("/v1/session/renew/{left}"), "");
    ensure!(late.status == 404 && late.body.contains("not found"), "{}", late.body);

    cluster.nodes[3].kill();
    let server = &cluster.nodes[0];
    wait_for("the end of the session on a dead node", || (!lives(server, &of_client)?).then_some(()))?;
    let next = session(server, "{}")?;
    let take = || done(server, &format!("/v1/kv/lock?acquire={next}"), "mine now").then_some(());
    wait_for("the lock", take)?;
    let held = server.get("/v1/kv/lock").context("no lock")?;
    ensure!(held[0]["LockIndex"] == 2 && held[0]["Session"] == next.as_str(), "{held}");
    Ok(())
}

fn praetor(node: &Node, args: &[&str]) -> Result<Command> {
    let mut command = clean_command(&binary()?);
    command.args(args).env("CONSUL_HTTP_ADDR", node.http().to_string());
    Ok(command)
}

/// A snapshot is saved through a client agent and restored through a server. Every server must get the state, and blocking queries must
/// wake. Restoring a corrupt file must change nothing.
#[test]
fn a_snapshot_is_restored_on_every_server() -> Result<()> {
    let cluster = cluster(3, 1)?;
    let (server, client) = (&cluster.nodes[0], &cluster.nodes[3]);
    for n in 0..20 {
        ensure!(done(server, &format!("/v1/kv/saved/{n}"), &"v".repeat(50_000)));
    }
    let file = cluster.dir().join("state.tgz");
    let file = file.to_string_lossy();
    let saved = praetor(client, &["snapshot", "save", &file])?.output()?;
    ensure!(saved.status.success(), "{}", String::from_utf8_lossy(&saved.stderr));
    ensure!(done(server, "/v1/kv/later", "x"));
    let seen = server.get("/v1/kv/later").context("no key")?;
    let index = seen[0]["ModifyIndex"].as_u64().context("no index")?;

    let whole = std::fs::read(&*file)?;
    let broken = format!("{file}.broken");
    std::fs::write(&broken, &whole[..whole.len() / 2])?;
    let refused = praetor(client, &["snapshot", "restore", &broken])?.output()?;
    let why = String::from_utf8_lossy(&refused.stderr).into_owned();
    ensure!(!refused.status.success() && why.contains("truncated"), "{why}");
    ensure!(server.call("GET", "/v1/kv/later", "").status == 200, "a broken file changed something");

    let waiting = std::thread::spawn({
        let addr = server.http();
        move || harness::process::call(addr, "GET", &format!("/v1/kv/later?index={index}&wait=80s"), "", "")
    });
    let restored = praetor(&cluster.nodes[1], &["snapshot", "restore", &file])?.output()?;
    ensure!(restored.status.success(), "{}", String::from_utf8_lossy(&restored.stderr));
    let woken = waiting.join().map_err(|_panic| anyhow::anyhow!("the watch panicked"))?;
    ensure!(woken.status == 404, "{}", woken.status);
    for node in &cluster.nodes[..3] {
        wait_for("the restored state", || {
            let keys = node.get("/v1/kv/?keys&stale")?;
            (keys.as_array()?.len() == 20 && node.call("GET", "/v1/kv/later?stale", "").status == 404)
                .then_some(())
        })?;
    }
    ensure!(done(server, "/v1/kv/later", "again"));
    let again = server.get("/v1/kv/later").context("no key")?;
    ensure!(again[0]["ModifyIndex"].as_u64() > Some(index), "an index went back: {again}");
    Ok(())
}

/// Reads the next server-sent event, and returns its numeric ID and data.
fn event(stream: &mut impl BufRead) -> Result<(u64, String)> {
    let (id, data) = message(stream)?;
    Ok((id.parse()?, data))
}

/// Reads the next server-sent event, with its ID as text.
fn message(stream: &mut impl BufRead) -> Result<(String, String)> {
    let (mut id, mut line) = (String::new(), String::new());
    loop {
        line.clear();
        ensure!(stream.read_line(&mut line)? > 0, "the stream ended");
        if let Some(given) = line.strip_prefix("id: ") {
            given.trim().clone_into(&mut id);
        } else if let Some(data) = line.strip_prefix("data: ") {
            return Ok((id, data.trim().to_owned()));
        }
    }
}

fn follow(node: &Node, path: &str, last: Option<impl std::fmt::Display>) -> Result<BufReader<TcpStream>> {
    let mut stream = TcpStream::connect(node.http())?;
    stream.set_read_timeout(Some(*WAIT_TIMEOUT))?;
    let last = last.map_or(String::new(), |id| format!("Last-Event-ID: {id}\r\n"));
    write!(stream, "GET {path} HTTP/1.1\r\nHost: x\r\n{last}\r\n")?;
    Ok(BufReader::new(stream))
}

#[test]
fn a_read_is_followed_by_events_and_resumed() -> Result<()> {
    let cluster = cluster(3, 1)?;
    let (server, client) = (&cluster.nodes[0], &cluster.nodes[3]);
    for (node, key) in [(server, "a"), (client, "b")] {
        let path = format!("/v1/kv/{key}?watch=sse");
        let mut stream = follow(node, &path, None::<u64>)?;
        let (_, nothing) = event(&mut stream)?;
        ensure!(nothing == "null", "{nothing}");
        ensure!(done(server, &format!("/v1/kv/{key}"), "1"));
        let (first, data) = event(&mut stream)?;
        ensure!(data.contains("\"MQ==\""), "{data}");
        drop(stream);
        ensure!(done(server, &format!("/v1/kv/{key}"), "2"));
        let mut resumed = follow(node, &path, Some(first))?;
        let (second, data) = event(&mut resumed)?;
        ensure!(second > first && data.contains("\"Mg==\""), "{second} {data}");
    }
    let bad = server.call("GET", "/v1/kv/a?watch=sometimes", "");
    ensure!(bad.status == 400 && bad.body.contains("sometimes"), "{}", bad.body);
    // Deleting the watched object sends an event, even though no object remains to supply a new index.
    let made = server.call("POST", "/v1/query", r#"{"Name":"gone","Service":{"Service":"web"}}"#);
    let made: Value = serde_json::from_str(&made.body)?;
    let path = format!("/v1/query/{}", made["ID"].as_str().context("no id")?);
    let mut stream = follow(server, &format!("{path}?watch=sse"), None::<u64>)?;
    ensure!(event(&mut stream)?.1.contains("\"gone\""));
    ensure!(server.call("DELETE", &path, "").status == 200);
    let (_, nothing) = event(&mut stream)?;
    ensure!(nothing == "null", "{nothing}");
    // Executing a prepared query has no index to block on.
    let bad = server.call("GET", "/v1/query/a/execute?watch=sse", "");
    ensure!(
        bad.status == 400 && bad.body.contains("does not support executing prepared queries"),
        "{}",
        bad.body
    );
    Ok(())
}

#[test]
fn user_events_are_followed_one_by_one() -> Result<()> {
    let cluster = cluster(3, 1)?;
    let (server, client) = (&cluster.nodes[0], &cluster.nodes[3]);
    let fire = |name: &str| -> Result<String> {
        let fired: Value =
            serde_json::from_str(&server.call("PUT", &format!("/v1/event/fire/{name}"), "x").body)?;
        Ok(fired["ID"].as_str().context("no id")?.to_owned())
    };
    let path = "/v1/event/list?watch=sse&name=deploy";
    let first = fire("deploy")?;
    let mut stream = follow(client, path, None::<u64>)?;
    let (id, data) = message(&mut stream)?;
    ensure!(id == first && data.contains("\"Payload\":\"eA==\""), "{id} {data}");
    fire("other")?;
    let second = fire("deploy")?;
    ensure!(message(&mut stream)?.0 == second, "another name was told");
    let third = fire("deploy")?;
    // A resumed stream gets the missed events, without duplicates.
    let mut resumed = follow(client, path, Some(&second))?;
    ensure!(message(&mut resumed)?.0 == third);
    Ok(())
}

#[test]
fn namespaces_and_partitions_are_made_used_and_removed() -> Result<()> {
    let cluster = cluster(3, 0)?;
    let node = &cluster.nodes[0];
    let put = |path: &str, body: &str| node.call("PUT", path, body);
    let unknown = put("/v1/kv/x?ns=team", "v");
    ensure!(unknown.status == 400 && unknown.body.contains("\"team\" does not exist"), "{}", unknown.body);
    let unknown = put("/v1/kv/x?partition=edge", "v");
    ensure!(unknown.status == 400 && unknown.body.contains("Partition \"edge\""), "{}", unknown.body);
    let bad = put("/v1/namespace", r#"{"Name":"no dots.here"}"#);
    ensure!(bad.status == 500 && bad.body.contains("not valid"), "{}: {}", bad.status, bad.body);

    let made = put("/v1/namespace", r#"{"Name":"team","Description":"ours","Meta":{"a":"b"}}"#);
    ensure!(made.status == 200 && made.body.contains("\"ours\""), "{}", made.body);
    ensure!(put("/v1/partition", r#"{"Name":"edge"}"#).status == 200);
    for disabled in [true, false] {
        let made = put("/v1/partition", &format!(r#"{{"Name":"quiet","DisableGossip":{disabled}}}"#));
        ensure!(made.status == 200, "{}", made.body);
        let shown = node.get("/v1/partition/quiet").context("no partition")?;
        ensure!(shown["DisableGossip"] == disabled, "{shown}");
    }
    ensure!(put("/v1/namespace?partition=edge", r#"{"Name":"team"}"#).status == 200);
    let names = node.get("/v1/namespaces").context("no namespaces")?;
    let names: Vec<_> = names.as_array().into_iter().flatten().filter_map(|n| n["Name"].as_str()).collect();
    ensure!(names == ["default", "team"], "{names:?}");

    for (query, value) in [("", "0"), ("?ns=team", "1"), ("?ns=team&partition=edge", "2")] {
        ensure!(done(node, &format!("/v1/kv/x{query}"), value));
    }
    for (query, value) in [("?raw", "0"), ("?raw&ns=team", "1"), ("?raw&ns=team&partition=edge", "2")] {
        ensure!(node.call("GET", &format!("/v1/kv/x{query}"), "").body == value, "{query}");
    }
    let held = node.call("DELETE", "/v1/namespace/team", "");
    ensure!(held.status == 500 && held.body.contains("keys: 1"), "{}", held.body);
    node.call("DELETE", "/v1/kv/x?ns=team", "");
    ensure!(node.call("DELETE", "/v1/namespace/team", "").status == 200);
    ensure!(node.call("GET", "/v1/namespace/team", "").status == 404);
    ensure!(node.call("DELETE", "/v1/partition/edge", "").status == 500, "it holds a key");
    Ok(())
}

/// Unthrottled clients flood all servers for much longer than an election timeout.
#[test]
fn a_flooded_datacenter_keeps_its_leader() -> Result<()> {
    use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
    const FLOOD: Duration = Duration::from_secs(6);
    let mut cluster = Cluster::new(3, 0)?;
    let file = cluster.dir().join("limits.hcl");
    let rates = "request_limits { mode = \"enforcing\" read_rate = 20 write_rate = 10 }";
    std::fs::write(&file, format!("limits {{ http_max_conns_per_client = 1000 {rates} }}\n"))?;
    for node in &mut cluster.nodes {
        node.args.extend(["-config-file".to_owned(), file.to_string_lossy().into_owned()]);
    }
    cluster.start()?;
    cluster.wait_formed(3)?;
    let leader = cluster.leader()?;
    let term = |node: &Node| node.get("/v1/agent/self")?["Stats"]["raft"]["term"].as_str().map(str::to_owned);
    let before = term(cluster.node(&leader)?).context("no term")?;
    let end = now() + FLOOD;
    let (served, refused) = (AtomicU32::new(0), AtomicU32::new(0));
    let is_flooded = || refused.load(Relaxed) > served.load(Relaxed) / 10;
    // Extend the flood until a server's limit is exceeded. On a busy host, the clients may be too slow to overload the servers at first.
    let should_continue = || now() < end || (!is_flooded() && now() < end + FLOOD * 20);
    let client = |node: &Node, method: &str| -> Result<()> {
        while should_continue() {
            let answer = node.call(method, "/v1/kv/flood", "x");
            match answer.status {
                200 | 404 => _ = served.fetch_add(1, Relaxed),
                429 | 503 => {
                    let head = answer.head.to_ascii_lowercase();
                    ensure!(head.contains("\r\nretry-after: 1"), "{head}");
                    refused.fetch_add(1, Relaxed);
                }
                other => anyhow::bail!("{method}: {other} {}", answer.body),
            }
        }
        Ok(())
    };
    std::thread::scope(|scope| -> Result<()> {
        let floods: Vec<_> = cluster
            .nodes
            .iter()
            .flat_map(|node| ["PUT", "GET", "PUT", "GET"].map(|method| (node, method)))
            .map(|(node, method)| scope.spawn(move || client(node, method)))
            .collect();
        // Essential operator endpoints stay available.
        while should_continue() {
            let seen = cluster.nodes[0].call("GET", "/v1/operator/raft/configuration", "");
            ensure!(seen.status == 200, "{} {}", seen.status, seen.body);
        }
        for flood in floods {
            flood.join().map_err(|_panic| anyhow::anyhow!("a client panicked"))??;
        }
        Ok(())
    })?;
    ensure!(served.load(Relaxed) > 0 && is_flooded(), "{served:?} served, {refused:?} refused");
    ensure!(cluster.leader()? == leader, "another leads");
    let after = term(cluster.node(&leader)?).context("no term")?;
    ensure!(after == before, "there was an election: term {before}, then {after}");
    Ok(())
}

#[test]
fn a_prepared_query_fails_over_to_a_partition_only_if_it_exports_the_service() -> Result<()> {
    let mut cluster = Cluster::new(1, 0)?;
    cluster.nodes[0].args = vec!["-hcl".into(), "bootstrap_expect = 1".into()];
    cluster.start()?;
    cluster.wait_formed(1)?;
    let send = |method: &str, path: &str, body: &str| -> Result<Value> {
        let answer = cluster.nodes[0].call(method, path, body);
        ensure!(answer.status == 200, "{path}: {} {}", answer.status, answer.body);
        Ok(serde_json::from_str(&answer.body)?)
    };
    send("PUT", "/v1/partition", r#"{"Name":"standby"}"#)?;
    send("PUT", "/v1/namespace", r#"{"Name":"team"}"#)?;
    for (node, scope) in [("in-standby", "partition=standby"), ("in-team", "ns=team")] {
        let body = format!(r#"{{"Node":"{node}","Address":"10.0.0.1","Service":{{"Service":"web"}}}}"#);
        send("PUT", &format!("/v1/catalog/register?{scope}"), &body)?;
    }
    let targets = r#"[{"Peer":"unknown"},{"Partition":"standby"},{"Namespace":"team"}]"#;
    let query = format!(r#"{{"Name":"q","Service":{{"Service":"web","Failover":{{"Targets":{targets}}}}}}}"#);
    send("POST", "/v1/query", &query)?;
    let stored = send("GET", "/v1/query", "")?;
    let shown = r#"[{"Peer":"unknown","Datacenter":""},{"Peer":"","Datacenter":"","Partition":"standby"},
        {"Peer":"","Datacenter":"","Namespace":"team"}]"#;
    ensure!(stored[0]["Service"]["Failover"]["Targets"] == serde_json::from_str::<Value>(shown)?, "{stored}");
    let found = send("GET", "/v1/query/q/execute", "")?;
    ensure!(found["Nodes"][0]["Node"]["Node"] == "in-team" && found["Failovers"] == 3, "{found}");
    let export = r#"{"Kind":"exported-services","Name":"standby","Services":[{"Name":"web","Consumers":[{"Partition":"default"}]}]}"#;
    send("PUT", "/v1/config?partition=standby", export)?;
    let found = send("GET", "/v1/query/q/execute", "")?;
    ensure!(found["Nodes"][0]["Node"]["Node"] == "in-standby" && found["Failovers"] == 2, "{found}");
    Ok(())
}

/// A session is tied to `serfHealth` as well as to the checks that it lists. This does not apply on an external node, which has no
/// `serfHealth` check.
#[test]
fn a_session_with_checks_depends_on_gossip_where_it_can() -> Result<()> {
    let cluster = cluster(3, 0)?;
    let server = &cluster.nodes[0];
    for (node, checks) in [("agent", vec!["serfHealth", "c"]), ("external", vec!["c"])] {
        for name in &checks {
            let check = format!(r#"{{"Name":"{name}","Status":"passing"}}"#);
            let body = format!(r#"{{"Node":"{node}","Address":"10.0.0.1","Check":{check}}}"#);
            ensure!(done(server, "/v1/catalog/register", &body));
        }
        let id = session(server, &format!(r#"{{"Node":"{node}","Checks":["c"]}}"#))?;
        let found = server.get(&format!("/v1/session/info/{id}")).context("no session")?;
        ensure!(found[0]["NodeChecks"] == Value::from(checks), "{found}");
    }
    Ok(())
}
