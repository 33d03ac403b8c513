//! What commands print beside their result: notes on what they did not do, and no control characters of other users.

use crate::secured::{self, MANAGEMENT};
use anyhow::{Context, Result, ensure};
use harness::{
    GOSSIP_KEY,
    cluster::{Cluster, wait_for},
    process::{binary, clean_command},
};
use serde_json::json;
use std::{fs, path::Path, process::Stdio};

/// Clears the screen with ESC and with CSI, returns the cursor, and reverses the text.
const HOSTILE: &str = "x\u{1b}[2J\u{9b}2J\r\u{202e}y";
const UNCHANGED: &str = "Nothing changed: ";
const UNHANDLED: &str = "no agent handles this event";
const UNKNOWN_TOKEN: &str = "the servers do not know this token";
/// A gossip key that no agent starts with.
const NEW_KEY: &str = "bm90IHRoZSBrZXkgb2YgdGhlIHRlc3QgY2x1c3RlciE=";

/// The files in the commands' working directory.
const FILES: &[(&str, &str)] = &[
    ("a.hcl", r#"Kind = "service-defaults" Name = "a""#),
    ("a-http.hcl", r#"Kind = "service-defaults" Name = "a" Protocol = "http""#),
    ("b.hcl", r#"Kind = "service-intentions" Name = "b" Sources { Name = "a" Action = "allow" }"#),
    ("team.hcl", r#"Name = "team" Description = "other""#),
    (
        "mesh.yaml",
        r#"{"apiVersion": "appmesh.k8s.aws/v1beta2", "kind": "VirtualNode", "metadata": {"name": "x\u001b[2J\u202ey"},
            "spec": {"listeners": [{"portMapping": {"port": 80, "protocol": "http"}}], "serviceDiscovery": {"dns": {"hostname": "web"}}}}"#,
    ),
];

/// Commands that succeed in this order, each with a part of its stderr. An empty part means no stderr at all.
const NOTES: &[(&str, &str)] = &[
    ("kv history enable -max-age 30d -max-bytes 16MiB app/", ""),
    ("kv history enable 'web/*'", "a prefix is literal"),
    ("kv put app/db/k 1", ""),
    ("kv put -modify-index 1 app/db/k 2", "-modify-index is ignored"),
    ("kv put app/db/k 2", UNCHANGED),
    ("kv put -flags 1 app/db/k 2", ""),
    ("kv put -flags 1 -ttl 1h app/db/k 2", ""),
    ("kv put empty", ""),
    ("kv put empty", UNCHANGED),
    ("config write a.hcl", ""),
    ("config write a.hcl", UNCHANGED),
    ("config write a-http.hcl", ""),
    ("config write a-http.hcl b.hcl", "Changed 1 of 2 entries"),
    ("config write a-http.hcl b.hcl", UNCHANGED),
    ("config write b.hcl", UNCHANGED),
    ("config write -owner me a-http.hcl b.hcl", ""),
    ("config write -owner me a-http.hcl b.hcl", UNCHANGED),
    ("kv history purge app/db/", "add -recurse"),
    ("kv history purge -recurse app/db/", ""),
    ("kv history purge -recurse app/db/", UNCHANGED),
    ("kv delete app/db/k", ""),
    ("kv delete app/db/k", UNCHANGED),
    ("kv delete -recurse 'app/*'", UNCHANGED),
    ("kv import []", UNCHANGED),
    (r#"kv import '[{"key":"a"},{"key":"a"}]'"#, "more than once"),
    ("intention create web api", ""),
    ("intention create -replace -deny web api", "Replaced web => api (allow)"),
    ("intention create -replace -deny web api", UNCHANGED),
    ("intention create -replace -deny -meta a=b web api", "Replaced web => api (deny)"),
    ("intention create -file", UNCHANGED),
    ("connect expose -service api -ingress-gateway web -port 8080", "it denies"),
    ("intention delete api web", UNCHANGED),
    ("intention delete web api", ""),
    ("config delete -kind ingress-gateway -name web", ""),
    ("config delete -kind ingress-gateway -name web", UNCHANGED),
    ("services export -name api -consumer-peers east", "no peering \"east\""),
    ("services export -name api -consumer-peers east", UNCHANGED),
    ("peering delete -name east", UNCHANGED),
    ("namespace create -name team", ""),
    ("namespace update -name team -description new", ""),
    ("namespace update -name team -description new", UNCHANGED),
    ("namespace write team.hcl", ""),
    ("namespace write team.hcl", UNCHANGED),
    ("namespace delete team", ""),
    ("namespace delete other", UNCHANGED),
    ("partition delete other", UNCHANGED),
    ("services register -name db", ""),
    ("maint -enable -service db", ""),
    ("maint -enable -service db", UNCHANGED),
    ("maint -disable", UNCHANGED),
    ("maint -disable -service db", ""),
    ("operator autopilot set-config -min-quorum 1", ""),
    ("operator autopilot set-config -min-quorum 1", UNCHANGED),
    ("event -name e", ""),
    ("event -name e -node '^serv.r'", ""),
    ("event -name e -node nobody", UNHANDLED),
    ("event -name e -service nothing", UNHANDLED),
    ("keyring -install $OLD_KEY", "already had that key"),
    ("keyring -use $OLD_KEY", "already the primary"),
    ("keyring -install $NEW_KEY", ""),
    ("keyring -use $NEW_KEY", ""),
    ("keyring -remove $OLD_KEY", ""),
    ("keyring -remove $OLD_KEY", "no agent of this datacenter had that key"),
    ("force-leave $NODE", "was alive"),
];

/// As [`NOTES`], for two servers with ACLs. The token in the file `limited` may only fire events.
const NOTES_WITH_ACLS: &[(&str, &str)] = &[
    ("acl set-agent-token dns @limited", ""),
    ("acl set-agent-token dns unknown", UNKNOWN_TOKEN),
    ("acl set-agent-token -token-file management dns unknown", UNKNOWN_TOKEN),
    ("acl set-agent-token dns ''", ""),
    ("acl set-agent-token recovery unknown", ""),
    ("acl policy update -name limited -description new", ""),
    ("acl policy update -name limited -description new", UNCHANGED),
    ("acl role create -name role -policy-name limited", ""),
    ("acl token update -accessor-id anonymous -role-name role", ""),
    ("acl token update -accessor-id anonymous -role-name role", UNCHANGED),
    ("event -name e -node nobody", UNHANDLED),
    ("event -name e -service ^inn -tag blue -node '^server\\d'", ""),
    ("event -name e -service inner -tag green", UNHANDLED),
    ("event -name e -service inner -node server2", UNHANDLED),
    ("event -token-file limited -name e -node server2", ""),
    ("event -token-file limited -name e -service inner", ""),
    ("operator raft remove-peer -address $FOLLOWER", "will add it again"),
];

/// Commands whose output or error contains [`HOSTILE`].
const READERS: &[&str] = &[
    "kv get app/value",
    "kv get -detailed app/value",
    "kv get -recurse app/",
    "kv get -keys app/",
    "kv changes app/",
    "kv history list -recurse app/",
    "kv delete -recurse -dry-run app/",
    "kv import \"@$HOSTILE\"",
    "catalog services -tags",
    "catalog nodes -detailed",
    "intention get web api",
    "namespace read team",
    "namespace list",
    "maint",
    "import appmesh mesh.yaml",
];

fn one_server() -> Result<Cluster> {
    let mut cluster = Cluster::new(1, 0)?;
    cluster.nodes[0].args = vec!["-bootstrap-expect".into(), "1".into()];
    cluster.start()?;
    cluster.wait_formed(1)?;
    for (name, text) in FILES {
        fs::write(cluster.dir().join(name), text)?;
    }
    Ok(cluster)
}

/// Runs a command line, and returns whether it succeeded, its stdout and its stderr. A terminal has both in the first.
fn run(cluster: &Cluster, line: &str, on_terminal: bool) -> Result<(bool, String, String)> {
    run_with(cluster, line, on_terminal, &[])
}

fn run_with(
    cluster: &Cluster,
    line: &str,
    on_terminal: bool,
    variables: &[(&str, &str)],
) -> Result<(bool, String, String)> {
    let line = format!("\"$PRAETOR\" {line}");
    let mut command = clean_command(Path::new(if on_terminal { "script" } else { "sh" }));
    match on_terminal {
        true => command.args(["-qec", &line, "/dev/null"]),
        false => command.args(["-c", &line]),
    };
    let node = &cluster.nodes[0];
    command.env("PRAETOR", binary()?).env("CONSUL_HTTP_ADDR", node.http().to_string());
    command.env("SHELL", "/bin/sh").env("NODE", &node.name).env("HOSTILE", HOSTILE);
    command.envs(variables.iter().copied()).current_dir(cluster.dir());
    let output = command.stdin(Stdio::null()).output()?;
    Ok((output.status.success(), String::from_utf8(output.stdout)?, String::from_utf8(output.stderr)?))
}

fn check_notes(cluster: &Cluster, notes: &[(&str, &str)], variables: &[(&str, &str)]) -> Result<()> {
    let mut wrong = Vec::new();
    for (line, note) in notes {
        let (succeeded, out, err) = run_with(cluster, line, false, variables)?;
        let is_noted = succeeded && err.contains(note) && err.is_empty() == note.is_empty();
        if !is_noted || out.contains(UNCHANGED) || out.contains("Warning") {
            wrong.push(format!("{line}: stdout {out:?}, stderr {err:?}"));
        }
    }
    ensure!(wrong.is_empty(), "{}", wrong.join("\n"));
    Ok(())
}

#[test]
fn commands_say_what_they_did_not_do() -> Result<()> {
    check_notes(&one_server()?, NOTES, &[("OLD_KEY", GOSSIP_KEY), ("NEW_KEY", NEW_KEY)])
}

#[test]
fn notes_on_tokens_and_servers_respect_acls() -> Result<()> {
    let mut cluster = Cluster::new(2, 0)?;
    let tokens = format!("tokens {{ initial_management = {MANAGEMENT:?} agent = {MANAGEMENT:?} }}");
    for node in &mut cluster.nodes {
        secured::configure(
            node,
            &format!("bootstrap_expect = 2 acl {{ enabled = true default_policy = \"deny\" {tokens} }}"),
        );
    }
    cluster.start()?;
    cluster.nodes.iter().try_for_each(secured::wait_ready)?;
    let node = &cluster.nodes[0];
    let await_item = |path: &str, pointer: &str| {
        wait_for(path, || secured::get(node, path).ok()?.pointer(pointer).map(drop)).map(drop)
    };
    secured::put(node, "/v1/namespace", &json!({ "Name": "team" }))?;
    await_item("/v1/namespace/team", "/Name")?;
    secured::put(node, "/v1/agent/service/register?ns=team", &json!({ "Name": "inner", "Tags": ["blue"] }))?;
    await_item("/v1/catalog/service/inner?ns=team", "/0")?;
    let limited = secured::token(
        node,
        "limited",
        r#"event_prefix "" { policy = "write" } agent_prefix "" { policy = "read" }"#,
    )?;
    fs::write(cluster.dir().join("limited"), limited.secret)?;
    fs::write(cluster.dir().join("management"), MANAGEMENT)?;
    let leader = cluster.leader()?;
    let follower =
        cluster.nodes.iter().find(|node| node.name != leader).context("no follower")?.rpc().to_string();
    check_notes(&cluster, NOTES_WITH_ACLS, &[("CONSUL_HTTP_TOKEN", MANAGEMENT), ("FOLLOWER", &follower)])?;
    // As the last note has said.
    await_item("/v1/operator/raft/configuration", "/Servers/1")
}

#[test]
fn control_characters_reach_a_pipe_but_no_terminal() -> Result<()> {
    let cluster = one_server()?;
    for line in [
        "kv history enable app/",
        "kv put app/value \"$HOSTILE\"",
        "intention create -meta \"by=$HOSTILE\" web api",
        "namespace create -name team -description \"$HOSTILE\"",
        "maint -enable -reason \"$HOSTILE\"",
    ] {
        let (succeeded, _, err) = run(&cluster, line, false)?;
        ensure!(succeeded, "{line}: {err}");
    }
    let key = json!([{ "KV": { "Verb": "set", "Key": format!("app/{HOSTILE}\nforged"), "Value": "eA==" } }]);
    let service = json!({ "Service": "web", "Tags": [HOSTILE] });
    let node =
        json!({ "Node": "far", "Address": "127.0.0.1", "NodeMeta": { "by": HOSTILE }, "Service": service });
    for (path, body) in [("/v1/txn", key), ("/v1/catalog/register", node)] {
        let answer = cluster.nodes[0].call("PUT", path, &body.to_string());
        ensure!(answer.status == 200, "{path}: {}", answer.body);
    }
    for line in READERS {
        let screen = run(&cluster, line, true)?.1.replace("\r\n", "\n");
        ensure!(screen.contains(r"x\u{1b}[2J"), "{line}: {screen:?}");
        ensure!(
            !screen.contains(['\u{1b}', '\u{9b}', '\r', '\u{202e}']) && !screen.contains("\nforged"),
            "{line}: {screen:?}"
        );
    }
    ensure!(run(&cluster, "kv get app/value", false)?.1 == format!("{HOSTILE}\n"));
    let export: serde_json::Value = serde_json::from_str(&run(&cluster, "kv export app/x", true)?.1)?;
    ensure!(export[0]["key"] == format!("app/{HOSTILE}\nforged"), "{export}");
    Ok(())
}
