//! Client agents that get their configuration from the servers.

use super::logins::Signer;
use anyhow::{Context, Result, ensure};
use harness::{
    cluster::{Cluster, Node, wait_for},
    process::call,
};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::{fs, os::unix::fs::PermissionsExt as _, path::Path};

const MANAGEMENT: &str = "e0000000-0000-4000-8000-00000000000e";

fn configure(node: &mut Node, hcl: &str) {
    node.args.extend(["-hcl".into(), hcl.into()]);
}

fn manage(node: &Node, method: &str, path: &str) -> Option<Value> {
    let answer = call(node.http(), method, path, "", MANAGEMENT);
    serde_json::from_str(&answer.body).ok().filter(|_| answer.status == 200)
}

fn wait_for_log(node: &Node, text: &str, times: usize) -> Result<()> {
    let logged = wait_for(text, || (node.log().matches(text).count() >= times).then_some(()));
    logged.map(drop).with_context(|| node.log())
}

fn read_json(path: &Path) -> Result<Value> {
    Ok(serde_json::from_slice(&fs::read(path)?)?)
}

/// Configures a single-server cluster with ACLs that accepts the intro tokens of `signer`.
fn authorize(server: &mut Node, signer: &Signer) {
    let key = signer.pem();
    configure(server, "bootstrap_expect = 1");
    configure(
        server,
        &format!(
            r#"acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = {MANAGEMENT:?} }} }}"#
        ),
    );
    configure(
        server,
        &format!(
            r#"auto_config {{ authorization {{ enabled = true static {{ jwt_validation_pub_keys = [{key:?}]
                claim_mappings {{ sub = "node" }} claim_assertions = ["value.node == `${{node}}`"] }} }} }}"#
        ),
    );
}

#[test]
fn a_client_is_configured_once_and_restarts_without_its_intro_token() -> Result<()> {
    let (mut cluster, signer) = (Cluster::new(1, 1)?, Signer::new()?);
    cluster.verify("server1", "dc1")?;
    let (ca, token_file) = (cluster.dir().join("consul-agent-ca.pem"), cluster.dir().join("intro.jwt"));
    let issue = |node: &str| {
        let token = signer.token(&json!({"sub": node, "iat": 1_600_000_000, "exp": 4_102_444_800_u64}));
        fs::write(&token_file, format!("\u{feff}{token}\r\n")).map(|()| token)
    };
    let [server, client] = &mut cluster.nodes[..] else { anyhow::bail!("two nodes") };
    authorize(server, &signer);
    configure(client, &format!("tls {{ defaults {{ ca_file = {ca:?} verify_outgoing = true }} }}"));
    configure(
        client,
        &format!(
            r#"auto_config {{ enabled = true intro_token_file = {token_file:?} server_addresses = ["127.0.0.1"] }}"#
        ),
    );

    // Given another node's intro token, the client is denied its configuration, and keeps waiting until it is stopped.
    issue("client2")?;
    server.start()?;
    client.start()?;
    wait_for_log(client, "Permission denied: Failed JWT claim assertion", 1)?;
    client.signal(Signal::TERM)?;
    ensure!(client.wait_end()? == Some(0));

    let intro_token = issue("client1")?;
    client.start()?;
    // `TaggedAddresses` in the catalog prove that the client agent received a valid agent token.
    let synced =
        || manage(client, "GET", "/v1/catalog/node/client1")?["Node"]["TaggedAddresses"].get("lan").cloned();
    wait_for("the client's own registration", synced).with_context(|| client.log())?;
    let file = client.data_dir().join("auto-config.json");
    ensure!(fs::metadata(&file)?.permissions().mode() & 0o777 == 0o600);
    let saved = read_json(&file)?;
    let agent_token = saved["Config"]["ACL"]["Tokens"]["Agent"].as_str().context("no agent token")?;
    ensure!(saved["Config"]["Gossip"]["Encryption"]["Key"] == harness::GOSSIP_KEY);
    ensure!(call(client.http(), "PUT", "/v1/agent/reload", "", MANAGEMENT).status == 200);
    ensure!(client.call("GET", "/v1/agent/self", "").status == 403, "ACLs are still on");
    let shown = manage(client, "GET", "/v1/agent/self").context("no answer")?.to_string();

    // A corrupt file of persisted auto-config settings is replaced, and the node keeps its token.
    client.kill();
    fs::write(&file, "{")?;
    client.start()?;
    wait_for_log(client, "agent running!", 2)?;
    ensure!(client.log().contains("cannot use the persisted settings"));
    ensure!(read_json(&file)?["Config"]["ACL"]["Tokens"]["Agent"] == agent_token);

    // Adding a SAN makes the client renew its certificate. It authenticates with its agent token, because the intro token is gone.
    client.kill();
    fs::remove_file(&token_file)?;
    configure(client, r#"auto_config { dns_sans = ["new.example"] }"#);
    client.start()?;
    wait_for_log(client, "renewed the certificate", 1)?;

    client.kill();
    server.kill();
    client.start()?;
    wait_for_log(client, "agent running!", 4)?;
    for text in [shown, client.log(), server.log()] {
        for secret in [agent_token, &intro_token, harness::GOSSIP_KEY, "PRIVATE KEY"] {
            ensure!(!text.contains(secret), "{text}");
        }
    }
    ensure!(cluster.panics().is_empty(), "{:?}", cluster.panics());
    Ok(())
}

#[test]
fn a_running_client_follows_its_server_through_rebuilds() -> Result<()> {
    let (mut cluster, signer) = (Cluster::new(2, 1)?, Signer::new()?);
    for name in ["server1", "server2"] {
        cluster.verify(name, "dc1")?;
        authorize(cluster.node_mut(name)?, &signer);
    }
    let ca = cluster.dir().join("consul-agent-ca.pem");
    let token = signer.token(&json!({"sub": "client1", "iat": 1_600_000_000, "exp": 4_102_444_800_u64}));
    let [first, second, client] = &mut cluster.nodes[..] else { anyhow::bail!("three nodes") };
    configure(
        client,
        &format!(
            r#"tls {{ defaults {{ ca_file = {ca:?} verify_outgoing = true }} }}
               auto_config {{ enabled = true intro_token = {token:?} server_addresses = ["127.0.0.1", "127.0.0.2"] }}"#
        ),
    );
    // `TaggedAddresses` in the catalog prove that the client agent has a valid certificate and agent token.
    let synced = |server: &Node, client: &Node| {
        let lan = || {
            manage(server, "GET", "/v1/catalog/node/client1")?["Node"]["TaggedAddresses"].get("lan").cloned()
        };
        let written = || (call(client.http(), "PUT", "/v1/kv/k", "", MANAGEMENT).status == 200).then_some(());
        wait_for("the client's registration", || written().and_then(|()| lan())).with_context(|| client.log())
    };
    first.start()?;
    client.start()?;
    synced(first, client)?;

    first.kill();
    fs::remove_dir_all(first.data_dir())?;
    first.start()?;
    synced(first, client)?;

    // Switch to a second server with a different gossip port. The client can then find it only through `server_addresses`.
    first.kill();
    configure(second, &format!("ports {{ serf_lan = {} }}", second.wan().port()));
    second.start()?;
    synced(second, client)?;
    Ok(())
}
