//! Intentions stay enforced when a proxy rejects (NACKs) its configuration.

use super::*;

/// A valid regular expression that these proxies reject, because `REGEX_LIMIT` lowers their regex size limit.
const TOO_LARGE: &str = "/a{1000}b{1000}c{1000}";
const REGEX_LIMIT: &str =
    "layered_runtime: {layers: [{name: test, static_layer: {re2.max_program_size.error_level: 2000}}]}";

/// Starts `db` and two callers that can reach it, `web` and `shop`.
fn callers(protocol: &str) -> Result<(Mesh, [u16; 2])> {
    let envoy = envoy()?;
    let mut mesh = Mesh::start(envoy, "default_intention_policy = \"deny\"", "")?;
    let ports = free_ports(2)?;
    mesh.config(json!({ "Kind": "proxy-defaults", "Name": "global", "Config": { "protocol": protocol } }))?;
    mesh.register("db", "db", application("db")?, &no_meta(), &json!([]))?;
    for (name, port) in ["web", "shop"].into_iter().zip(&ports) {
        mesh.register(name, name, application(name)?, &no_meta(), &json!([upstream("db", *port)]))?;
    }
    mesh.config(intentions(&json!([allow("web"), allow("shop")])))?;
    for service in ["db", "web", "shop"] {
        mesh.proxy(service, &["-sidecar-for", service, "--", "--config-yaml", REGEX_LIMIT], "")?;
    }
    ports.iter().try_for_each(|port| mesh.reaches(*port, "/", "x", "db"))?;
    Ok((mesh, [ports[0], ports[1]]))
}

fn allow(name: &str) -> Value {
    json!({ "Name": name, "Action": "allow" })
}

fn intentions(sources: &Value) -> Value {
    json!({ "Kind": "service-intentions", "Name": "db", "Sources": sources })
}

/// Returns a function that lists the refused resources of the proxy of `db`.
fn refused(mesh: &Mesh) -> impl Fn() -> Vec<Value> {
    let (http, token) = (mesh.http, mesh.token);
    move || {
        let listed = call(http, "GET", "/v1/agent/connect/proxies", "", token).body;
        let listed: Vec<Value> = serde_json::from_str(&listed).unwrap_or_default();
        let of_db = listed.iter().filter(|p| p["Service"] == "db");
        of_db.flat_map(|p| p["Refused"].as_array().cloned().unwrap_or_default()).collect()
    }
}

#[test]
fn denials_hold_when_a_proxy_rejects_its_rules() -> Result<()> {
    let (mesh, [from_web, from_shop]) = callers("http")?;
    let permission = json!({ "Action": "allow", "HTTP": { "PathRegex": TOO_LARGE } });
    let odd = json!({ "Name": "odd", "Permissions": [permission] });
    mesh.config(intentions(&json!([allow("shop"), odd])))?;
    mesh.refuses(from_web, "/", 403)?;
    mesh.reaches(from_shop, "/", "x", "db")?;
    mesh.until("the refusal is told", refused(&mesh), |all| all.iter().any(|r| r["Type"] == "route"))?;

    // A new deny intention must take effect even if the update does not change the resource that the proxy rejected.
    mesh.config(intentions(&json!([allow("web"), odd])))?;
    mesh.refuses(from_shop, "/", 403)?;
    mesh.reaches(from_web, "/", "x", "db")?;

    mesh.config(intentions(&json!([allow("web"), allow("shop")])))?;
    mesh.reaches(from_shop, "/", "x", "db")?;
    mesh.until("nothing is lacking", refused(&mesh), Vec::is_empty)?;
    mesh.settled(3)
}

#[test]
fn denials_hold_when_a_proxy_rejects_its_listener() -> Result<()> {
    let (mesh, [from_web, from_shop]) = callers("tcp")?;
    let filter = json!({ "ResourceType": "listener", "TrafficDirection": "inbound" });
    let patch = json!({ "ResourceFilter": filter, "Op": "add", "Path": "/address/socket_address/address", "Value": "no address" });
    let wrong = json!({ "Name": "builtin/property-override", "Arguments": { "Patches": [patch] } });
    mesh.config(json!({ "Kind": "service-defaults", "Name": "db", "EnvoyExtensions": [wrong] }))?;
    mesh.until("the refusal is told", refused(&mesh), |all| all.iter().any(|r| r["Type"] == "listener"))?;
    // Envoy rejected the new listener. The old one keeps serving, because the intentions have not changed.
    mesh.reaches(from_web, "/", "x", "db")?;

    mesh.config(intentions(&json!([allow("shop")])))?;
    mesh.refuses(from_web, "/", 0)?;
    mesh.reaches(from_shop, "/", "x", "db")?;

    // Revert to the configuration that the proxy last accepted. The agent then has almost nothing new to send.
    call(mesh.http, "DELETE", "/v1/config/service-defaults/db", "", "");
    mesh.config(intentions(&json!([allow("web"), allow("shop")])))?;
    mesh.reaches(from_web, "/", "x", "db")?;
    mesh.until("nothing is lacking", refused(&mesh), Vec::is_empty)?;
    mesh.settled(3)
}

#[test]
fn rapid_changes_leave_no_cluster_warming() -> Result<()> {
    let (mesh, [from_web, _]) = callers("http")?;
    mesh.register("backup", "backup", application("backup")?, &no_meta(), &json!([]))?;
    for change in 0..40 {
        // Each change renames or reconfigures the Envoy clusters, possibly while the previous ones are still warming.
        let timeout = json!({ "Defaults": { "ConnectTimeoutMs": 3000 + change } });
        let instead = json!({ "*": { "Service": "backup" } });
        match change % 4 {
            0 => mesh.config(json!({ "Kind": "service-resolver", "Name": "db", "Failover": instead }))?,
            2 => mesh.config(json!({ "Kind": "service-resolver", "Name": "db" }))?,
            _ => mesh.config(json!({ "Kind": "service-defaults", "Name": "web", "Protocol": "http", "UpstreamConfig": timeout }))?,
        }
        // Let the proxy settle before some changes, but not before others.
        if change % 5 == 0 {
            mesh.reaches(from_web, "/", "x", "db")?;
        }
    }
    mesh.settled(3)?;
    mesh.reaches(from_web, "/", "x", "db")?;
    let log = mesh.log("web");
    ensure!(!log.contains("initial fetch timed out"), "{log}");
    Ok(())
}
