//! Partitions and namespaces as boundaries: their administrators, exports between them, and their replication.

use anyhow::{Context, Result, ensure};
use harness::{
    cluster::{Cluster, Node, wait_for},
    process::{HttpResponse, call},
};
use serde_json::{Value, json};
use std::thread;

const MANAGEMENT: &str = "e0000000-0000-4000-8000-00000000000e";

/// An API client for one agent and token.
#[derive(Clone)]
struct Client<'a> {
    node: &'a Node,
    token: String,
}

impl<'a> Client<'a> {
    fn root(node: &'a Node) -> Result<Self> {
        let root = Self { node, token: MANAGEMENT.to_owned() };
        wait_for("the management token", || (root.status("GET", "/v1/acl/tokens") == 200).then_some(()))?;
        Ok(root)
    }

    fn call(&self, method: &str, path: &str, body: &Value) -> HttpResponse {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        call(self.node.http(), method, path, &body, &self.token)
    }

    fn status(&self, method: &str, path: &str) -> u16 {
        self.call(method, path, &Value::Null).status
    }

    fn ok(&self, method: &str, path: &str, body: &Value) -> Result<Value> {
        let answer = self.call(method, path, body);
        ensure!(answer.status == 200, "{method} {path}: {answer:?}");
        Ok(serde_json::from_str(&answer.body)?)
    }

    fn get(&self, path: &str) -> Result<Value> {
        self.ok("GET", path, &Value::Null)
    }

    fn put(&self, path: &str, body: &Value) -> Result<Value> {
        self.ok("PUT", path, body)
    }

    /// Checks that a write fails with this text.
    fn refused(&self, path: &str, body: &Value, text: &str) -> Result<()> {
        let answer = self.call("PUT", path, body);
        ensure!(answer.status != 200 && answer.body.contains(text), "{path} {body}: {answer:?}");
        Ok(())
    }

    /// The sorted values of a field in a listing.
    fn column(&self, path: &str, pointer: &str) -> Result<Vec<String>> {
        let rows = self.get(path)?;
        let rows = rows.as_array().context("not a list")?.iter();
        let mut values: Vec<_> = rows.map(|row| text(row.pointer(pointer).unwrap_or(&Value::Null))).collect();
        values.sort();
        Ok(values)
    }

    /// Creates a token with a new policy, in the tenancy that `scope` names.
    fn token(&self, scope: &str, name: &str, rules: &str) -> Result<Self> {
        self.put(&format!("/v1/acl/policy?{scope}"), &json!({ "Name": name, "Rules": rules }))?;
        let body = json!({ "Description": name, "Policies": [{ "Name": name }] });
        Ok(self.with(&self.put(&format!("/v1/acl/token?{scope}"), &body)?))
    }

    fn with(&self, token: &Value) -> Self {
        Self { node: self.node, token: text(&token["SecretID"]) }
    }
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// One server in each datacenter; the first is the primary.
fn datacenters(count: u8) -> Result<Cluster> {
    let mut cluster = Cluster::new(count, 0)?;
    let primary = cluster.nodes[0].wan().to_string();
    for (n, node) in cluster.nodes.iter_mut().enumerate() {
        let slot = if n == 0 { "initial_management" } else { "replication" };
        let settings = format!(
            "datacenter = \"dc{}\" primary_datacenter = \"dc1\"\n\
             acl {{ enabled = true default_policy = \"deny\" tokens {{ agent = {MANAGEMENT:?} {slot} = {MANAGEMENT:?} }} }}",
            n + 1
        );
        let port = node.wan().port().to_string();
        let args = ["-hcl", &settings, "-bootstrap-expect", "1", "-serf-wan-port", &port];
        node.args = args.map(String::from).into();
        if n > 0 {
            node.args.extend(["-retry-join-wan".into(), primary.clone()]);
        }
    }
    cluster.start()?;
    Ok(cluster)
}

#[test]
fn partitions_and_namespaces_are_boundaries() -> Result<()> {
    let cluster = datacenters(1)?;
    let root = Client::root(&cluster.nodes[0])?;
    reads_before_creation(&root)?;
    for name in ["team", "other"] {
        root.put("/v1/partition", &json!({ "Name": name }))?;
    }
    administrators(&root)?;
    exports(&root)
}

#[test]
fn a_token_supplies_its_namespace_and_partition() -> Result<()> {
    let mut cluster = Cluster::new(1, 1)?;
    for (node, slot) in cluster.nodes.iter_mut().zip(["initial_management", "replication"]) {
        let tokens = format!("agent = {MANAGEMENT:?} {slot} = {MANAGEMENT:?}");
        let settings = format!("acl {{ enabled = true default_policy = \"deny\" tokens {{ {tokens} }} }}");
        node.args.extend(["-hcl".into(), settings]);
    }
    cluster.nodes[0].args.extend(["-bootstrap-expect".into(), "1".into()]);
    cluster.start()?;
    let root = Client::root(&cluster.nodes[0])?;
    Client::root(&cluster.nodes[1])?;
    root.put("/v1/partition", &json!({ "Name": "team" }))?;
    let rules = r#"key_prefix "" { policy = "write" } service_prefix "" { policy = "write" }"#;
    for partition in ["default", "team"] {
        root.put(&format!("/v1/namespace?partition={partition}"), &json!({ "Name": "shop" }))?;
        let scope = format!("partition={partition}&ns=shop");
        let token = root.token(&scope, "app", rules)?.token;
        root.put(&format!("/v1/config?partition={partition}"), &json!({ "Kind": "mesh" }))?;
        for node in &cluster.nodes {
            let (app, key) = (Client { node, token: token.clone() }, format!("/v1/kv/{}", node.name));
            app.put(&key, &json!(7))?;
            ensure!(app.status("GET", "/v1/config/mesh/mesh") == 200);
            ensure!(app.get(&format!("{key}?raw"))? == 7 && root.get(&format!("{key}?raw&{scope}"))? == 7);
            ensure!(
                root.status("GET", &key) == 404 && app.status("PUT", &format!("{key}?ns=default")) == 403
            );
            if partition == "default" {
                ensure!(
                    app.call("PUT", "/v1/agent/service/register", &json!({ "Name": "cart" })).status == 200
                );
                ensure!(app.get("/v1/agent/services")?["cart"]["Namespace"] == "shop");
            }
        }
    }
    Ok(())
}

fn reads_before_creation(root: &Client<'_>) -> Result<()> {
    for scope in ["ns=new", "partition=new"] {
        ensure!(root.get(&format!("/v1/health/service/web?{scope}"))? == json!([]));
        ensure!(root.get(&format!("/v1/acl/tokens?{scope}"))? == json!([]));
        for path in ["kv/x", "config/service-defaults/web", "acl/auth-method/ci"] {
            ensure!(root.status("GET", &format!("/v1/{path}?{scope}")) == 404, "{path}?{scope}");
        }
        root.refused(&format!("/v1/kv/x?{scope}"), &json!(1), "does not exist")?;
        ensure!(root.status("GET", &format!("/v1/agent/connect/ca/leaf/web?{scope}")) == 400);
    }
    Ok(())
}

fn administrators(root: &Client<'_>) -> Result<()> {
    let (team, shop) = ("partition=team", "partition=team&ns=shop");
    let rules = r#"operator = "write" namespace_prefix "" { acl = "write" }"#;
    let admin = root.token(team, "team-admin", rules)?;
    admin.put("/v1/namespace?partition=team", &json!({ "Name": "shop" }))?;
    let inner = admin.token(shop, "shop-admin", r#"acl = "write""#)?;
    inner.token(shop, "shop-app", r#"key_prefix "" { policy = "read" }"#)?;

    let tokens =
        |who: &Client<'_>, scope: &str| who.column(&format!("/v1/acl/tokens?{scope}"), "/Description");
    ensure!(tokens(root, "")? == ["Anonymous Token", "Initial Management Token"]);
    ensure!(tokens(&admin, team)? == ["team-admin"] && tokens(&inner, shop)? == ["shop-admin", "shop-app"]);
    let all = admin.column("/v1/acl/policies?partition=team&ns=*", "/Name")?;
    ensure!(all == ["shop-admin", "shop-app", "team-admin"], "{all:?}");
    for kind in ["tokens", "policies", "roles", "auth-methods", "binding-rules", "templated-policies"] {
        for (who, scope, status) in [
            (&admin, "partition=default", 403),
            (&admin, "", 200),
            (&admin, team, 200),
            (&inner, "ns=default", 403),
            (&inner, team, 200),
            (&inner, shop, 200),
        ] {
            ensure!(who.status("GET", &format!("/v1/acl/{kind}?{scope}")) == status, "{kind}?{scope}");
        }
    }

    // Knowing an object's ID gives a token no access outside its own scope, whichever namespace the request names.
    let (outer, own) = (admin.get("/v1/acl/token/self")?, inner.get("/v1/acl/token/self")?);
    let (token, policy) = (text(&outer["AccessorID"]), text(&outer["Policies"][0]["ID"]));
    for path in [format!("/v1/acl/token/{token}?{shop}"), format!("/v1/acl/policy/{policy}?{shop}")] {
        ensure!(inner.status("GET", &path) == 403 && inner.status("DELETE", &path) == 403, "{path}");
        inner.refused(&path, &json!({}), "Permission denied")?;
    }
    inner.refused(&format!("/v1/acl/token/{token}/clone?{shop}"), &json!({}), "Permission denied")?;
    let reader = root.token("", "reader", r#"acl = "write" partition "team" { acl = "read" }"#)?;
    ensure!(reader.get(&format!("/v1/acl/token/{token}"))?["SecretID"] == "<hidden>");
    ensure!(admin.get(&format!("/v1/acl/token/{token}"))?["SecretID"] == outer["SecretID"]);

    let role = admin.put("/v1/acl/role?partition=team", &json!({ "Name": "wide" }))?;
    for (body, error) in [
        (json!({ "Policies": [{ "ID": policy }] }), "No such ACL policy"),
        (json!({ "Policies": [{ "Name": "global-management" }] }), "No such ACL policy"),
        (json!({ "Roles": [{ "ID": role["ID"] }] }), "No such ACL role"),
        (json!({ "NodeIdentities": [{ "NodeName": "n", "Datacenter": "dc1" }] }), "default namespace"),
    ] {
        inner.refused(&format!("/v1/acl/token?{shop}"), &body, error)?;
        // An update is authorized against the object's stored namespace.
        inner.refused(&format!("/v1/acl/token/{}", text(&own["AccessorID"])), &body, error)?;
    }
    let escape = json!({ "Name": "escape", "Rules": r#"partition "default" { operator = "write" }"# });
    admin.refused("/v1/acl/policy?partition=team", &escape, "grants nothing in other partitions")?;
    let wide = admin.token(team, "wide", r#"partition_prefix "" { operator = "write" acl = "write" }"#)?;
    for path in ["/v1/acl/tokens?partition=default", "/v1/operator/autopilot/configuration", "/v1/snapshot"] {
        ensure!(wide.status("GET", path) == 403, "{path}");
    }

    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let jwt =
        json!({ "Name": "ci", "Type": "jwt", "Config": { "JWTValidationPubKeys": [key.public_key_pem()] } });
    ensure!(inner.put(&format!("/v1/acl/auth-method?{shop}"), &jwt)?["Namespace"] == "shop");
    let rule = json!({ "AuthMethod": "ci", "BindType": "node", "BindName": "n" });
    inner.refused(&format!("/v1/acl/binding-rule?{shop}"), &rule, "default namespace")?;
    let ca = rcgen::CertificateParams::default().self_signed(&key)?.pem();
    let config = json!({ "Host": "https://127.0.0.1:1", "CACert": ca, "ServiceAccountJWT": "e30.e30.e30", "MapNamespaces": true });
    let mapping = json!({ "Name": "pods", "Type": "kubernetes", "Config": config });
    inner.refused(&format!("/v1/acl/auth-method?{shop}"), &mapping, "MapNamespaces")?;

    // Terraform recreates an object if the response lacks the namespace that it requested.
    let path = "/v1/acl/policy/name/reader";
    ensure!(root.get(&format!("{path}?ns=default"))?["Namespace"] == "default");
    ensure!(root.get(path)?["Namespace"].is_null());
    root.put("/v1/config", &json!({ "Kind": "service-defaults", "Name": "terraform" }))?;
    for (query, expected) in [
        ("", json!([null, null])),
        ("?ns=default", json!([null, "default"])),
        ("?ns=default&partition=default", json!(["default", "default"])),
    ] {
        let entry = root.get(&format!("/v1/config/service-defaults/terraform{query}"))?;
        ensure!(json!([entry["Partition"], entry["Namespace"]]) == expected, "{query}: {entry}");
    }

    // A namespace's ACL defaults add permissions to all its tokens, so a token confined to that namespace must not be able to set them.
    let defaults = json!({ "ACLs": { "RoleDefaults": [{ "Name": "wide" }] } });
    inner.refused("/v1/namespace/shop?partition=team", &defaults, "Permission denied")?;
    admin.put("/v1/namespace/shop?partition=team", &defaults)?;
    let expanded = inner.get(&format!("/v1/acl/token/{}?expanded", text(&own["AccessorID"])))?;
    ensure!(expanded["NamespaceDefaultRoleIDs"] == json!([role["ID"]]), "{expanded}");
    Ok(())
}

fn exports(root: &Client<'_>) -> Result<()> {
    let proxy = |of: &str| json!({ "Kind": "connect-proxy", "Service": format!("{of}-proxy"), "Port": 1, "Proxy": { "DestinationServiceName": of } });
    let gateway = json!({ "Kind": "mesh-gateway", "Service": "gateway", "Port": 1 });
    for service in
        [json!({ "Service": "db" }), json!({ "Service": "private" }), proxy("db"), proxy("private"), gateway]
    {
        let body = json!({ "Node": "n", "Address": "10.0.0.1", "Service": service });
        root.put("/v1/catalog/register?partition=other", &body)?;
    }
    let identity = json!({ "ServiceIdentities": [{ "ServiceName": "web" }] });
    let web = root.with(&root.put("/v1/acl/token?partition=team&ns=shop", &identity)?);
    let stranger = root.with(&root.put("/v1/acl/token", &identity)?);
    let keys = root.token("partition=team", "keys", r#"key_prefix "" { policy = "read" }"#)?;
    let denied =
        r#"partition "other" { service "db" { policy = "deny" } } service "web" { policy = "write" }"#;
    let denied = root.token("", "denied", denied)?;
    let export = |to: &str| {
        let services = json!([{ "Name": "db", "Consumers": [{ "Partition": to }] }]);
        let entry = json!({ "Kind": "exported-services", "Name": "other", "Partition": "other", "Services": services });
        root.put("/v1/config", &entry)
    };
    let seen = |who: &Client<'_>, path: &str| {
        who.column(&format!("/v1/health/{path}partition=other"), "/Service/Service")
    };
    // Runs a blocking query while changing the exports, and returns the query's result.
    let after = |path: &str, to: &str| {
        let head =
            web.call("GET", &format!("/v1/health/{path}partition=other"), &Value::Null).head.to_lowercase();
        let index =
            head.lines().find_map(|line| line.strip_prefix("x-consul-index: ")).context("no index")?;
        thread::scope(|scope| {
            let waiting = scope.spawn(|| seen(&web, &format!("{path}index={index}&wait=10m&")));
            export(to)?;
            waiting.join().ok().context("the query panicked")?
        })
    };

    ensure!(seen(&web, "service/db?")?.is_empty());
    ensure!(after("service/db?", "team")? == ["db"]);
    ensure!(seen(&web, "service/db?")? == ["db"] && seen(&web, "connect/db?")? == ["db-proxy"]);
    ensure!(seen(&web, "connect/private?")?.is_empty());
    let names = web.get("/v1/catalog/services?partition=other")?;
    ensure!(names == json!({ "db": [], "db-proxy": [], "gateway": [] }), "{names}");
    ensure!(web.get("/v1/catalog/nodes?partition=other")? == json!([]));
    for who in [&stranger, &keys] {
        ensure!(seen(who, "service/db?")?.is_empty());
    }
    let resolver = |to: &str| json!({ "Kind": "service-resolver", "Name": "web", "Redirect": { "Service": to, "Partition": "other", "Namespace": "default" } });
    web.refused("/v1/config?partition=team&ns=shop", &resolver("private"), "service:read")?;

    ensure!(after("connect/db?", "default")?.is_empty());
    ensure!(seen(&web, "service/db?")?.is_empty(), "a cached response outlived the export");
    ensure!(seen(&stranger, "service/db?")? == ["db"] && seen(&denied, "service/db?")?.is_empty());
    ensure!(seen(&root.with(&Value::Null), "service/db?")?.is_empty(), "the anonymous token reads exports");
    Ok(())
}

#[test]
fn a_secondary_has_the_partitions_and_namespaces_of_the_primary() -> Result<()> {
    let cluster = datacenters(2)?;
    let (primary, secondary) = (Client::root(&cluster.nodes[0])?, Client::root(&cluster.nodes[1])?);
    let names = |at: &Client<'_>| at.column("/v1/namespaces", "/Name");
    let reaches = |wanted: &[&str]| {
        wait_for("the namespaces of the primary", || (names(&secondary).ok()? == wanted).then_some(()))
    };
    for name in ["empty", "used"] {
        primary.put("/v1/namespace", &json!({ "Name": name }))?;
    }
    primary.put("/v1/acl/policy", &json!({ "Name": "operator", "Rules": r#"operator = "write""# }))?;
    reaches(&["default", "empty", "used"])?;

    // A partition or namespace created through the secondary is stored in the primary, and is usable immediately.
    secondary.put("/v1/partition", &json!({ "Name": "team" }))?;
    secondary.put("/v1/namespace?partition=team", &json!({ "Name": "shop" }))?;
    secondary.put("/v1/kv/x?partition=team&ns=shop", &json!(1))?;
    primary.get("/v1/namespace/shop?partition=team")?;
    let held = secondary.call("DELETE", "/v1/namespace/shop?partition=team", &Value::Null);
    ensure!(held.body.contains("keys: 1"), "{held:?}");
    primary.get("/v1/namespace/shop?partition=team")?;

    // A local token is valid only in its own datacenter.
    let local = json!({ "Local": true, "Policies": [{ "Name": "operator" }] });
    let (local, _) = wait_for("a local token", || secondary.put("/v1/acl/token", &local).ok())?;
    let local = secondary.with(&local);
    local.put("/v1/namespace", &json!({ "Name": "own" }))?;
    local.refused("/v1/namespace", &json!({ "Name": "used" }), "local token")?;

    secondary.put("/v1/kv/x?ns=used", &json!(1))?;
    for name in ["used", "empty"] {
        ensure!(primary.status("DELETE", &format!("/v1/namespace/{name}")) == 200);
    }
    reaches(&["default", "own", "used"])?;
    secondary.put("/v1/kv/x?ns=used", &json!(2))?;
    ensure!(secondary.status("DELETE", "/v1/namespace/own") == 200);
    ensure!(names(&secondary)? == ["default", "used"] && names(&primary)? == ["default"]);

    let status = secondary.get("/v1/operator/federation")?;
    let mut kinds = status["Replication"].as_array().into_iter().flatten();
    ensure!(kinds.any(|kind| kind["Kind"] == "namespaces" && kind["Healthy"] == true), "{status}");
    Ok(())
}
