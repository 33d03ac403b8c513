//! What commands print beside their result: notes on what they did not do, and no control characters of other users.

use anyhow::{Result, ensure};
use harness::{
    cluster::Cluster,
    process::{binary, clean_command},
};
use serde_json::json;
use std::{path::Path, process::Stdio};

/// Clears the screen with ESC and with CSI, returns the cursor, and reverses the text.
const HOSTILE: &str = "x\u{1b}[2J\u{9b}2J\r\u{202e}y";
const UNCHANGED: &str = "Nothing changed: ";

/// Commands that succeed in this order, each with a part of its stderr. An empty part means no stderr at all.
const NOTES: &[(&str, &str)] = &[
    ("kv history enable -max-age 30d -max-bytes 16MiB app/", ""),
    ("kv history enable 'web/*'", "a prefix is literal"),
    ("kv put app/db/k 1", ""),
    ("kv put -modify-index 1 app/db/k 2", "-modify-index is ignored"),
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
    ("force-leave $NODE", "was alive"),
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
];

fn one_server() -> Result<Cluster> {
    let mut cluster = Cluster::new(1, 0)?;
    cluster.nodes[0].args = vec!["-bootstrap-expect".into(), "1".into()];
    cluster.start()?;
    cluster.wait_formed(1)?;
    Ok(cluster)
}

/// Runs a command line, and returns whether it succeeded, its stdout and its stderr. A terminal has both in the first.
fn run(cluster: &Cluster, line: &str, on_terminal: bool) -> Result<(bool, String, String)> {
    let line = format!("\"$PRAETOR\" {line}");
    let mut command = clean_command(Path::new(if on_terminal { "script" } else { "sh" }));
    match on_terminal {
        true => command.args(["-qec", &line, "/dev/null"]),
        false => command.args(["-c", &line]),
    };
    let node = &cluster.nodes[0];
    command.env("PRAETOR", binary()?).env("CONSUL_HTTP_ADDR", node.http().to_string());
    command.env("SHELL", "/bin/sh").env("NODE", &node.name).env("HOSTILE", HOSTILE);
    let output = command.stdin(Stdio::null()).output()?;
    Ok((output.status.success(), String::from_utf8(output.stdout)?, String::from_utf8(output.stderr)?))
}

#[test]
fn commands_say_what_they_did_not_do() -> Result<()> {
    let cluster = one_server()?;
    for (line, note) in NOTES {
        let (succeeded, out, err) = run(&cluster, line, false)?;
        ensure!(succeeded && err.contains(note) && err.is_empty() == note.is_empty(), "{line}: {err}");
        ensure!(!out.contains(UNCHANGED) && !out.contains("Warning"), "{line}: {out}");
    }
    Ok(())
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
