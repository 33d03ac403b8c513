//! The ACL token of a built-in proxy.

use super::*;
use std::fs;

const ROOT: &str = "e0000000-0000-4000-8000-00000000000e";
const CONFIGURATION: &str = "/v1/agent/connect/configuration";

/// An agent with ACLs, and the services `db` and `web`. Returns the port of the upstream of `web`.
fn start() -> Result<(Mesh, u16)> {
    let acl = format!(
        "default_intention_policy = \"allow\"\n\
         acl {{ enabled = true default_policy = \"deny\" tokens {{ initial_management = \"{ROOT}\" agent = \"{ROOT}\" }} }}"
    );
    let (mesh, port) = (Mesh::start(PathBuf::new(), &acl, ROOT)?, free_ports(1)?[0]);
    mesh.register("db", "db", application("db")?, &no_meta(), &json!([]))?;
    mesh.register("web", "web", application("web")?, &no_meta(), &json!([upstream("db", port)]))?;
    Ok((mesh, port))
}

fn secret(n: usize) -> String {
    format!("a0000000-0000-4000-8000-00000000000{n}")
}

fn accessor(n: usize) -> String {
    format!("b0000000-0000-4000-8000-00000000000{n}")
}

#[test]
fn a_hidden_proxy_looks_like_a_missing_one() -> Result<()> {
    let (mesh, _) = start()?;
    let lacking = [r#"service_prefix "" { policy = "write" }"#, r#"node_prefix "" { policy = "read" }"#];
    for (n, rules) in lacking.into_iter().enumerate() {
        let name = format!("policy-{n}");
        mesh.put("/v1/acl/policy", &json!({ "Name": name, "Rules": rules }))?;
        mesh.put("/v1/acl/token", &json!({ "SecretID": secret(n), "Policies": [{ "Name": name }] }))?;
    }
    let read = |id: &str, token: &str| {
        let answer = call(mesh.http, "GET", &format!("{CONFIGURATION}/{id}?plan=1"), "", token);
        (answer.status, answer.body.replace(id, "ID"))
    };
    assert_eq!(read("web-sidecar-proxy", ROOT).0, 200);
    let missing = read("absent", ROOT);
    assert_eq!(missing.0, 404);
    for token in [String::new(), secret(0), secret(1)] {
        assert_eq!(read("web-sidecar-proxy", &token), missing);
        assert_eq!(read("absent", &token), missing);
    }
    let invalid = read("absent", &secret(9));
    assert_eq!(invalid.0, 403);
    assert_eq!(read("web-sidecar-proxy", &secret(9)), invalid);
    let given = json!({ "Kind": "connect-proxy", "Name": "p", "Proxy": { "DestinationServiceName": "web" } });
    for token in [String::new(), secret(9)] {
        assert_eq!(call(mesh.http, "POST", CONFIGURATION, &given.to_string(), &token).status, 403);
    }
    Ok(())
}

/// Revokes the token of a running proxy, damages its token file, and then writes a new token to it.
fn rotate(over_xds: bool) -> Result<()> {
    let (mut mesh, port) = start()?;
    for n in 0..2 {
        let identities = json!([{ "ServiceName": "db" }]);
        let token =
            json!({ "AccessorID": accessor(n), "SecretID": secret(n), "ServiceIdentities": identities });
        mesh.put("/v1/acl/token", &token)?;
    }
    let (file, grpc) = (mesh.dir.path().join("token"), mesh.grpc.clone());
    fs::write(&file, secret(0))?;
    let mut args = vec!["-sidecar-for", "db", "-token-file", file.to_str().context("the path")?];
    args.extend(over_xds.then_some(["-grpc-addr", &grpc]).into_iter().flatten());
    mesh.built_in("db", &args)?;
    mesh.built_in("web", &["-sidecar-for", "web", "-token", ROOT])?;
    mesh.reaches(port, "/", "x", "db")?;
    let logs = |text: &str| mesh.until(text, || mesh.log("db"), |log| log.contains(text));

    // Empty the token file, then revoke the token. The proxy must keep using the revoked token, for which the agent reports "ACL not
    // found".
    fs::write(&file, "\n")?;
    let deleted = call(mesh.http, "DELETE", &format!("/v1/acl/token/{}", accessor(0)), "", ROOT);
    ensure!(deleted.status == 200, "{deleted:?}");
    logs("is empty")?;
    logs("ACL not found")?;
    fs::remove_file(&file)?;
    logs("no such file")?;
    mesh.reaches(port, "/", "x", "db")?;

    fs::write(&file, secret(1) + "\n")?;
    mesh.put("/v1/connect/intentions/exact?source=web&destination=db", &json!({ "Action": "deny" }))?;
    mesh.refuses(port, "/", 0)?;
    let log = logs("read a new token")?;
    ensure!(log.contains("source: xDS") == over_xds && log.contains("source: HTTP API") != over_xds, "{log}");
    ensure!(!log.contains(&secret(0)) && !log.contains(&secret(1)), "{log}");
    Ok(())
}

#[test]
fn the_token_file_is_read_again_over_http() -> Result<()> {
    rotate(false)
}

#[test]
fn the_token_file_is_read_again_over_xds() -> Result<()> {
    rotate(true)
}

#[test]
fn agent_and_proxy_disable_transparent_huge_pages() -> Result<()> {
    let (mut mesh, _) = start()?;
    mesh.built_in("db", &["-sidecar-for", "db", "-token", ROOT])?;
    mesh.settled(1)?;
    let children = fs::read_to_string("/proc/thread-self/children")?;
    ensure!(children.split_whitespace().count() == 2, "{children}");
    for pid in children.split_whitespace() {
        let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
        ensure!(!status.contains("THP_enabled:\t1"), "{status}");
    }
    Ok(())
}
