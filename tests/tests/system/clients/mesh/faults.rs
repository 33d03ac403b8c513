//! Faults that must not disrupt mesh traffic.

use super::*;

/// Starts three servers. The first is the leader, and the second is the proxies' xDS server.
fn three(envoy: &Path) -> Result<[Mesh; 3]> {
    let one = Mesh::start(envoy.to_owned(), "", "")?;
    let join = format!("retry_join = [\"127.0.0.1:{}\"]", one.lan);
    let two = Mesh::start_as("two", envoy.to_owned(), &join, "")?;
    let three = Mesh::start_as("three", envoy.to_owned(), &join, "")?;
    let voters = || call(one.http, "GET", "/v1/operator/raft/configuration", "", "").body;
    one.until("three voters", voters, |text| text.matches("\"Voter\":true").count() == 3)?;
    Ok([one, two, three])
}

#[test]
fn proxies_survive_leader_loss_and_restarts() -> Result<()> {
    let envoy = envoy()?;
    let [mut one, mut two, _three] = three(&envoy)?;
    let to_db = free_ports(1)?[0];
    two.register("db", "db", application("db")?, &no_meta(), &json!([]))?;
    two.register("web", "web", application("web")?, &no_meta(), &json!([upstream("db", to_db)]))?;
    for service in ["db", "web"] {
        two.proxy(service, &["-sidecar-for", service], "")?;
    }
    two.reaches(to_db, "/", "x", "db")?;

    one.agent.signal(Signal::KILL)?;
    let (status, text) = get(to_db, "/", "x");
    ensure!(status == 200, "a call failed while there was no leader: {text}");
    let body = json!({ "Action": "deny" }).to_string();
    let deny =
        || call(two.http, "PUT", "/v1/connect/intentions/exact?source=web&destination=db", &body, "").status;
    two.until("a new leader takes an intention", deny, |status| *status == 200)?;
    two.refuses(to_db, "/", 0)?;
    call(two.http, "DELETE", "/v1/connect/intentions/exact?source=web&destination=db", "", "");
    two.reaches(to_db, "/", "x", "db")?;

    let (_, web) = two.proxies.iter_mut().find(|(name, _)| name == "web").context("no proxy")?;
    web.signal(Signal::KILL)?;
    two.refuses(to_db, "/", 0)?;
    two.proxy("web again", &["-sidecar-for", "web"], "")?;
    two.reaches(to_db, "/", "x", "db")
}

#[test]
fn a_storm_of_changes_ends_in_the_newest_state() -> Result<()> {
    const CHANGES: usize = 500;
    let envoy = envoy()?;
    let mut mesh = Mesh::start(envoy, "", "")?;
    let to_db = free_ports(1)?[0];
    mesh.config(json!({ "Kind": "proxy-defaults", "Name": "global", "Config": { "protocol": "http" } }))?;
    mesh.register("db", "db", application("db")?, &no_meta(), &json!([]))?;
    mesh.register("web", "web", application("web")?, &no_meta(), &json!([upstream("db", to_db)]))?;
    for service in ["db", "web"] {
        mesh.proxy(service, &["-sidecar-for", service], "")?;
    }
    mesh.reaches(to_db, "/", "x", "db")?;
    for change in 1..=CHANGES {
        let to = json!({ "PrefixRewrite": format!("/change-{change}/") });
        let route = json!({ "Match": { "HTTP": { "PathPrefix": "/" } }, "Destination": to });
        mesh.config(json!({ "Kind": "service-router", "Name": "db", "Routes": [route] }))?;
    }
    let newest = |(_, text): &(u16, String)| text.contains(&format!("get /change-{CHANGES}/ "));
    mesh.until("the newest route counts", || get(to_db, "/", "x"), newest)?;
    mesh.settled(2)
}

#[test]
fn short_lived_certificates_fail_no_connection() -> Result<()> {
    const ROOT: &str = "e0000000-0000-4000-8000-00000000000e";
    let envoy = envoy()?;
    // Enable ACLs, to show that certificate renewal needs no permissions beyond the proxies' own.
    let acl = format!(
        "acl {{ enabled = true default_policy = \"deny\" tokens {{ initial_management = \"{ROOT}\" }} }}\ndefault_intention_policy = \"allow\""
    );
    let mut mesh = Mesh::start(envoy, &acl, ROOT)?;
    // The CA backdates leaf certificates by a minute, so a TTL of 90 s gives 30 s of validity.
    let short = json!({ "Provider": "consul", "Config": { "LeafCertTTL": "90s", "SkipValidate": true } });
    mesh.put("/v1/connect/ca/configuration", &short)?;
    let to_db = free_ports(1)?[0];
    mesh.register("db", "db", application("db")?, &no_meta(), &json!([]))?;
    mesh.register("web", "web", application("web")?, &no_meta(), &json!([upstream("db", to_db)]))?;
    for service in ["db", "web"] {
        let body = json!({ "ServiceIdentities": [{ "ServiceName": service }] }).to_string();
        let made: Value = serde_json::from_str(&call(mesh.http, "PUT", "/v1/acl/token", &body, ROOT).body)?;
        let token = made["SecretID"].as_str().context("no token")?.to_owned();
        mesh.proxy(service, &["-sidecar-for", service], &token)?;
    }
    mesh.reaches(to_db, "/", "x", "db")?;
    let ends = || -> Option<Vec<String>> {
        let text = call(mesh.http, "GET", "/v1/agent/connect/proxies", "", ROOT).body;
        let all: Vec<Value> = serde_json::from_str(&text).ok()?;
        all.iter().map(|p| p["CertificateEnd"].as_str().map(str::to_owned)).collect()
    };
    let first = ends().context("no certificates")?;
    let newer = |now: &Option<Vec<String>>| {
        now.as_ref()
            .is_some_and(|now| now.len() == 2 && now.iter().zip(&first).all(|(now, then)| now != then))
    };
    // Each call is a new connection from one sidecar to the other.
    let (mut calls, end) = (0, now() + 2 * *WAIT_TIMEOUT);
    while !newer(&ends()) {
        ensure!(now() < end, "the certificates of {first:?} are not renewed:\n{}", mesh.log("log"));
        for _ in 0..50 {
            let (status, text) = get(to_db, "/", "x");
            ensure!(status == 200, "call {calls} failed: {status} {text}");
            calls += 1;
        }
    }
    mesh.reaches(to_db, "/", "x", "db")
}

#[test]
fn a_proxy_follows_the_policy_of_its_token() -> Result<()> {
    const ROOT: &str = "e0000000-0000-4000-8000-00000000000e";
    const WEB: &str = "e0000000-0000-4000-8000-00000000000f";
    let envoy = envoy()?;
    let acl = format!(
        "acl {{ enabled = true default_policy = \"deny\" tokens {{ initial_management = \"{ROOT}\" }} }}\ndefault_intention_policy = \"allow\""
    );
    let mut mesh = Mesh::start(envoy, &acl, ROOT)?;
    let policy = |sidecars: &str| {
        let rules = format!(
            r#"service_prefix "web" {{ policy = "write" }} service "db" {{ policy = "read" }}
               node_prefix "" {{ policy = "read" }} service "db-sidecar-proxy" {{ policy = "{sidecars}" }}"#
        );
        json!({ "Name": "web", "Rules": rules })
    };
    let created = call(mesh.http, "PUT", "/v1/acl/policy", &policy("deny").to_string(), ROOT).body;
    let id = serde_json::from_str::<Value>(&created)?["ID"].as_str().context("no policy")?.to_owned();
    mesh.put("/v1/acl/token", &json!({ "SecretID": WEB, "Policies": [{ "ID": id }] }))?;
    let to_db = free_ports(1)?[0];
    mesh.register("db", "db", application("db")?, &no_meta(), &json!([]))?;
    mesh.register("web", "web", application("web")?, &no_meta(), &json!([upstream("db", to_db)]))?;
    for (service, token) in [("db", ROOT), ("web", WEB)] {
        mesh.proxy(service, &["-sidecar-for", service], token)?;
    }
    // At first, web's token cannot see the sidecars of db. The policy change below makes them visible.
    mesh.settled(2)?;
    mesh.refuses(to_db, "/", 0)?;
    mesh.put(&format!("/v1/acl/policy/{id}"), &policy("read"))?;
    mesh.reaches(to_db, "/", "x", "db")
}
