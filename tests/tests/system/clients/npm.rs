//! The npm package `consul`.

use super::agent::Agent;
use anyhow::{Context, Result, ensure};
use harness::cluster::WAIT_TIMEOUT;
use harness::{
    process::{Child, clean_command},
    tools::client,
};
use std::{fs::File, path::Path, process::Stdio};

#[test]
fn npm_consul() -> Result<()> {
    let modules = client("node")?.join("node_modules");
    let agent = Agent::start("")?;
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/system/clients/npm_consul.js");
    let log = agent.dir.path().join("node.log");
    let out = File::create(&log)?;
    let mut command = clean_command(Path::new("node"));
    command.arg(script).arg(agent.http.port().to_string()).env("NODE_PATH", modules);
    command.stdin(Stdio::null()).stdout(out.try_clone()?).stderr(out);
    let ended = Child::start(&mut command)?.wait_end(*WAIT_TIMEOUT * 4);
    let text = std::fs::read_to_string(&log).unwrap_or_default();
    let status = ended.with_context(|| format!("the script does not end:\n{text}"))?;
    ensure!(status.success(), "the script failed:\n{text}\nThe agent says:\n{}", agent.log());
    Ok(())
}
