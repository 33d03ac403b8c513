//! ACLs across namespaces: namespace defaults, listings with `ns=*`, and what an API gateway may read.

use super::*;
use std::thread;

const READ_ALL: &str =
    r#"namespace_prefix "" { service_prefix "" { policy = "read" } node_prefix "" { policy = "read" } }"#;

/// Registers the service `name` with a check on the node `virtual`.
fn register(node: &Node, namespace: &str, name: &str) -> Result<()> {
    let body = json!({
        "Node": "virtual", "Address": "10.0.0.1",
        "Service": { "Service": name, "Tags": [namespace] },
        "Check": { "CheckID": name, "Name": name, "ServiceID": name, "Status": "passing" },
    });
    manage(node, "PUT", &format!("/v1/catalog/register?ns={namespace}"), &body).map(drop)
}

/// Creates a token with a service identity in `namespace`, and returns its accessor and secret.
fn identity(node: &Node, namespace: &str, service: &str) -> Result<(String, String)> {
    let body = json!({ "ServiceIdentities": [{ "ServiceName": service }] });
    let made = manage(node, "PUT", &format!("/v1/acl/token?ns={namespace}"), &body)?;
    let text = |key: &str| made[key].as_str().map(str::to_owned).context("no such field");
    Ok((text("AccessorID")?, text("SecretID")?))
}

fn get(node: &Node, path: &str, token: &str) -> Result<Value> {
    let answer = ask(node, "GET", path, "", token);
    ensure!(answer.status == 200, "{path}: {answer:?}");
    Ok(serde_json::from_str(&answer.body)?)
}

/// The namespace of each row.
fn namespaces(rows: &Value) -> Vec<&str> {
    let rows = rows.get("Services").unwrap_or(rows).as_array().into_iter().flatten();
    rows.map(|row| row.get("Service").filter(|s| s.is_object()).unwrap_or(row))
        .map(|row| row["Namespace"].as_str().unwrap_or("default"))
        .collect()
}

#[test]
fn namespace_defaults_apply_to_its_tokens() -> Result<()> {
    let cluster = datacenter()?;
    let (server, client) = (&cluster.nodes[0], &cluster.nodes[3]);
    for name in ["shop", "bank"] {
        manage(server, "PUT", "/v1/namespace", &json!({ "Name": name }))?;
    }
    register(server, "bank", "ledger")?;
    let policy = manage(server, "PUT", "/v1/acl/policy", &json!({ "Name": "cross", "Rules": READ_ALL }))?;
    manage(server, "PUT", "/v1/acl/role", &json!({ "Name": "reader", "Policies": [{ "Name": "cross" }] }))?;
    let (accessor, web) = identity(server, "shop", "web")?;
    let (_, operator) = token(server, "operator", r#"operator = "write""#)?;
    let sees = |token: &str| {
        Ok::<_, anyhow::Error>(get(client, "/v1/health/service/ledger?ns=bank", token)? != json!([]))
    };
    let set = |name: &str, acls: &Value, token: &str| {
        ask(client, "PUT", &format!("/v1/namespace/{name}"), &json!({ "ACLs": acls }).to_string(), token)
    };
    let by_policy = json!({ "PolicyDefaults": [{ "Name": "cross" }] });
    ensure!(!sees(&web)?);

    let refused = set("shop", &by_policy, &operator);
    ensure!(refused.status == 403 && refused.body.contains("acl:write"), "{refused:?}");
    manage(server, "PUT", "/v1/acl/policy?ns=shop", &json!({ "Name": "local" }))?;
    for name in ["missing", "local"] {
        let refused = set("shop", &json!({ "PolicyDefaults": [{ "Name": name }] }), MANAGEMENT);
        ensure!(refused.status != 200 && refused.body.contains("no ACL policy"), "{refused:?}");
    }
    ensure!(!sees(&web)?);

    let stored: Value = serde_json::from_str(&set("shop", &by_policy, MANAGEMENT).body)?;
    ensure!(stored["ACLs"]["PolicyDefaults"] == json!([{ "ID": policy["ID"], "Name": "cross" }]), "{stored}");
    ensure!(sees(&web)?, "an existing token gets the default");
    ensure!(!sees(&operator)?, "tokens of other namespaces do not");
    ensure!(set("shop", &by_policy, &operator).status == 200, "unchanged defaults need no acl:write");
    ensure!(set("shop", &Value::Null, &operator).status == 403, "removing them does");
    let expanded = get(client, &format!("/v1/acl/token/{accessor}?expanded"), MANAGEMENT)?;
    ensure!(expanded["NamespaceDefaultPolicyIDs"] == json!([policy["ID"]]), "{expanded}");
    ensure!(expanded["Policies"].is_null(), "{expanded}");
    let question =
        json!({ "Resource": "service", "Segment": "ledger", "Access": "read", "AccessorID": accessor });
    let why = manage(client, "POST", "/v1/internal/acl/explain?ns=bank", &question)?;
    ensure!(why["Allow"] == true && why["Policy"] == "cross", "{why}");

    ensure!(set("shop", &Value::Null, MANAGEMENT).status == 200 && !sees(&web)?);
    ensure!(set("shop", &json!({ "RoleDefaults": [{ "Name": "reader" }] }), MANAGEMENT).status == 200);
    ensure!(sees(&web)?);

    // A namespace's default policies apply to an ordinary token, but not to the anonymous token. They never restrict a management token.
    ensure!(set("default", &by_policy, MANAGEMENT).status == 200);
    let bare = manage(server, "PUT", "/v1/acl/token", &json!({}))?;
    ensure!(sees(bare["SecretID"].as_str().context("no secret")?)? && !sees("")?);
    register(server, "bank", "vault")
}

#[test]
fn the_wildcard_lists_all_namespaces_of_a_partition() -> Result<()> {
    let cluster = datacenter()?;
    let (server, client) = (&cluster.nodes[0], &cluster.nodes[3]);
    manage(server, "PUT", "/v1/partition", &json!({ "Name": "far" }))?;
    manage(server, "PUT", "/v1/namespace?partition=far", &json!({ "Name": "away" }))?;
    let away = json!({ "Node": "virtual", "Address": "10.0.0.2", "Service": { "Service": "web" } });
    manage(server, "PUT", "/v1/catalog/register?partition=far&ns=away", &away)?;
    let add = |namespace: &str| {
        manage(server, "PUT", "/v1/namespace", &json!({ "Name": namespace }))?;
        register(server, namespace, "web")?;
        let entry = json!({ "Kind": "service-defaults", "Name": "web", "Namespace": namespace });
        manage(server, "PUT", "/v1/config", &entry)?;
        identity(server, namespace, "web")
    };
    add("default")?;
    let (_, shop) = add("shop")?;

    let listings = [
        "/v1/catalog/node-services/virtual?ns=*",
        "/v1/catalog/service/web?ns=*",
        "/v1/catalog/service/web?merge-central-config&ns=*",
        "/v1/health/service/web?ns=*",
        "/v1/health/checks/web?ns=*",
        "/v1/health/node/virtual?ns=*",
        "/v1/health/state/passing?filter=ServiceName==web&ns=*",
        "/v1/config/service-defaults?ns=*",
    ];
    for path in listings {
        ensure!(namespaces(&get(client, path, MANAGEMENT)?) == ["default", "shop"], "{path}");
        ensure!(namespaces(&get(client, path, &shop)?) == ["shop"], "{path} is filtered");
    }
    let tags = |query: &str, token: &str| get(client, &format!("/v1/catalog/services?ns=*{query}"), token);
    ensure!(tags("", MANAGEMENT)?["web"] == json!(["default", "shop"]));
    ensure!(tags("", &shop)? == json!({ "web": ["shop"] }));
    ensure!(tags("&filter=shop+in+ServiceTags", MANAGEMENT)? == json!({ "web": ["shop"] }));
    ensure!(namespaces(&get(client, "/v1/catalog/service/web?ns=*&partition=far", MANAGEMENT)?) == ["away"]);
    ensure!(get(client, "/v1/catalog/nodes?ns=*", MANAGEMENT)?.as_array().map(Vec::len) == Some(5));
    for (method, path) in [
        ("GET", "/v1/catalog/services?ns=*&partition=*"),
        ("GET", "/v1/config/service-defaults/web?ns=*"),
        ("DELETE", "/v1/config/service-defaults/web?ns=*"),
        ("GET", "/v1/health/connect/web?ns=*"),
    ] {
        ensure!(ask(client, method, path, "", MANAGEMENT).status == 400, "{method} {path}");
    }

    // The listing includes tokens only from the namespaces in which the caller has `acl:read`.
    let (_, reader) = token(server, "reader", r#"acl = "read" namespace "shop" { acl = "read" }"#)?;
    add("bank")?;
    let listed = get(client, "/v1/acl/tokens?servicename=web&ns=*", &reader)?;
    let mut found = namespaces(&listed);
    found.sort_unstable();
    ensure!(found == ["default", "shop"] && listed[0]["SecretID"] == "<hidden>", "{listed}");
    ensure!(get(client, "/v1/acl/tokens?ns=*&partition=far", MANAGEMENT)? == json!([]));
    ensure!(ask(client, "GET", "/v1/acl/tokens?ns=*&partition=far", "", &reader).status == 403);
    ensure!(ask(client, "GET", "/v1/acl/tokens?ns=*", "", &shop).status == 403);

    // A blocking query returns rows from a namespace that was created while the query was blocked.
    for (n, path) in listings.into_iter().enumerate() {
        let head = ask(client, "GET", path, "", MANAGEMENT).head.to_lowercase();
        let index =
            head.lines().find_map(|line| line.strip_prefix("x-consul-index: ")).context("no index")?;
        let (path, name) = (format!("{path}&index={index}&wait=10m"), format!("new-{n}"));
        let rows = thread::scope(|scope| {
            let waiting = scope.spawn(|| get(client, &path, MANAGEMENT));
            add(&name)?;
            waiting.join().ok().context("the query panicked")?
        })?;
        ensure!(namespaces(&rows).contains(&name.as_str()), "{path}: {rows}");
    }
    Ok(())
}

#[test]
fn an_api_gateway_lists_its_own_routes_and_no_keys() -> Result<()> {
    let cluster = datacenter()?;
    let server = &cluster.nodes[0];
    for gateway in ["edge", "other"] {
        for kind in ["http-route", "tcp-route"] {
            let route = json!({ "Kind": kind, "Name": gateway, "Parents": [{ "Kind": "api-gateway", "Name": gateway }] });
            manage(server, "PUT", "/v1/config", &route)?;
        }
    }
    let files =
        json!({ "Kind": "file-system-certificate", "Name": "edge", "Certificate": "/c", "PrivateKey": "/k" });
    manage(server, "PUT", "/v1/config", &files)?;
    let (key, mut params) =
        (rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?, rcgen::CertificateParams::default());
    params.distinguished_name.push(rcgen::DnType::CommonName, "edge.example");
    let inline = json!({ "Kind": "inline-certificate", "Name": "edge",
        "Certificate": params.self_signed(&key)?.pem(), "PrivateKey": key.serialize_pem() });
    manage(server, "PUT", "/v1/config", &inline)?;
    let (_, edge) = identity(server, "default", "edge")?;
    let (_, reader) = token(server, "reader", READ_ALL)?;
    for kind in ["http-route", "tcp-route", "file-system-certificate"] {
        let seen = get(server, &format!("/v1/config/{kind}"), &edge)?;
        ensure!(seen[0]["Name"] == "edge" && seen[1].is_null(), "{seen}");
        ensure!(get(server, &format!("/v1/config/{kind}"), &reader)? == json!([]), "{kind}");
        // As in Consul, reading one of these config entries by name requires `mesh:read`.
        let denied = ask(server, "GET", &format!("/v1/config/{kind}/edge"), "", &edge);
        ensure!(denied.status == 403 && denied.body.contains("mesh:read"), "{denied:?}");
    }
    ensure!(get(server, "/v1/config/inline-certificate", &edge)? == json!([]));
    Ok(())
}

#[test]
fn intentions_for_all_namespaces_need_the_permission_in_each() -> Result<()> {
    let cluster = datacenter()?;
    let (server, client) = (&cluster.nodes[0], &cluster.nodes[3]);
    manage(server, "PUT", "/v1/namespace", &json!({ "Name": "shop" }))?;
    let within = |block: &str, level: &str| {
        format!(r#"{block} {{ service_prefix "" {{ policy = "read" intentions = "{level}" }} }}"#)
    };
    let everywhere = within(r#"namespace_prefix """#, "write");
    let (_, admin) = token(server, "admin", &everywhere)?;
    let entry = json!({ "Kind": "service-intentions", "Name": "*", "Namespace": "*",
        "Sources": [{ "Name": "*", "Namespace": "*", "Action": "allow" }] })
    .to_string();
    let path = "/v1/config/service-intentions/*?ns=*";
    let allowed = || get(client, "/v1/connect/intentions/check?source=web&destination=shop/cart", &admin);
    ensure!(allowed()?["Allowed"] == false);
    ensure!(ask(client, "PUT", "/v1/config?ns=*", &entry, &admin).status == 200);
    ensure!(allowed()?["Allowed"] == true);
    ensure!(get(client, path, &admin)?["Sources"][0]["Precedence"] == 1);
    for listing in ["/v1/connect/intentions?ns=shop", "/v1/connect/intentions?ns=*"] {
        ensure!(get(client, listing, &admin)?[0]["DestinationNS"] == "*", "{listing}");
    }

    let partial = [
        within(r#"namespace "default""#, "write"),
        format!("{everywhere}\n{}", within(r#"namespace "shop""#, "read")),
        format!("{everywhere}\n{}", within(r#"namespace_prefix "future-""#, "read")),
    ];
    for (i, rules) in partial.iter().enumerate() {
        let (_, token) = token(server, &format!("partial-{i}"), rules)?;
        ensure!(ask(client, "PUT", "/v1/config", &entry, &token).status == 403, "{rules}");
        ensure!(ask(client, "DELETE", path, "", &token).status == 403, "{rules}");
    }
    ensure!(ask(client, "DELETE", path, "", &admin).status == 200);
    ensure!(allowed()?["Allowed"] == false);
    Ok(())
}
