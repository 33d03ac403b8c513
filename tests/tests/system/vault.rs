//! Vault as the mesh CA, with a real Vault in a network namespace that has no route out.

use crate::ca::{active, leaf, roots, verify};
use anyhow::{Context, Result, ensure};
use harness::{
    cluster::{Cluster, Node, wait_for},
    process::{Child, binary, call_with, clean_command},
};
use serde_json::{Value, json};
use std::{
    fs,
    net::SocketAddr,
    path::Path,
    process::{Command, Stdio},
};

const ADDRESS: &str = "127.0.0.1:8200";
const SECRET_ID: &str = "the-secret-id";
const CONFIGURATION: &str = "/v1/connect/ca/configuration";
const GRPC_TLS: &str = "127.0.0.1:8503";

struct Vault {
    _process: Child,
    addr: SocketAddr,
    token: String,
    unseal_key: Value,
}

impl Vault {
    fn start(program: &Path, dir: &Path) -> Result<Self> {
        let config = json!({
            "disable_mlock": true, "storage": { "inmem": {} },
            "listener": { "tcp": { "address": ADDRESS, "tls_disable": true } },
        });
        fs::write(dir.join("vault.json"), config.to_string())?;
        let mut command = Command::new(program);
        command.env_clear().env("HOME", dir).current_dir(dir).args(["server", "-config=vault.json"]);
        let process = Child::start(command.stdout(Stdio::null()).stderr(Stdio::null()))?;
        let mut vault =
            Self { _process: process, addr: ADDRESS.parse()?, token: String::new(), unseal_key: Value::Null };
        let shares = json!({ "secret_shares": 1, "secret_threshold": 1 });
        let (keys, _) = wait_for("Vault", || vault.call("PUT", "sys/init", &shares).ok())?;
        vault.token = keys["root_token"].as_str().context("root token")?.into();
        vault.unseal_key = json!({ "key": keys["keys"][0] });
        vault.unseal()?;
        Ok(vault)
    }

    fn call(&self, method: &str, path: &str, body: &Value) -> Result<Value> {
        let token = ("X-Vault-Token", self.token.as_str());
        let answer = call_with(self.addr, method, &format!("/v1/{path}"), &body.to_string(), token);
        ensure!(matches!(answer.status, 200 | 204), "{path}: {answer:?}");
        Ok(serde_json::from_str(&answer.body).unwrap_or_default())
    }

    fn put(&self, path: &str, body: Value) -> Result<Value> {
        self.call("PUT", path, &body)
    }

    fn unseal(&self) -> Result<Value> {
        self.call("PUT", "sys/unseal", &self.unseal_key)
    }

    /// Grants the role `mesh` access to these paths, with `sudo` for cross-signing paths.
    fn allow(&self, paths: &[&str]) -> Result<Value> {
        let rule = |path: &&str| {
            let sudo = if path.ends_with("sign-self-issued") { r#", "sudo""# } else { "" };
            format!(
                "path {path:?} {{ capabilities = [\"create\", \"read\", \"update\", \"delete\", \"list\"{sudo}] }}\n"
            )
        };
        self.put("sys/policies/acl/mesh", json!({ "policy": paths.iter().map(rule).collect::<String>() }))
    }

    /// Mounts a corporate root CA at `corp`, and an intermediate of it at each of `mounts`. All keys are P-521.
    fn company(&self, mounts: &[&str]) -> Result<()> {
        let mount = json!({ "type": "pki", "config": { "max_lease_ttl": "9000h" } });
        self.put("sys/mounts/corp", mount.clone())?;
        self.put(
            "corp/root/generate/internal",
            json!({ "common_name": "Corp", "key_type": "ec", "key_bits": 521, "ttl": "9000h" }),
        )?;
        for name in mounts {
            self.put(&format!("sys/mounts/{name}"), mount.clone())?;
            let mut params =
                json!({ "common_name": name, "key_type": "ec", "key_bits": 521, "ttl": "5000h" });
            params["csr"] =
                self.put(&format!("{name}/intermediate/generate/internal"), params.clone())?["data"]["csr"]
                    .take();
            params["format"] = "pem_bundle".into();
            let data = self.put("corp/root/sign-intermediate", params)?["data"].take();
            let chain =
                [&data["certificate"], &data["issuing_ca"]].map(|pem| pem.as_str().unwrap_or_default());
            self.put(&format!("{name}/intermediate/set-signed"), json!({ "certificate": chain.join("\n") }))?;
        }
        Ok(())
    }
}

/// `server1` is the primary and `server2` a secondary datacenter. Both use Vault.
fn federation() -> Result<Cluster> {
    let mut cluster = Cluster::new(2, 0)?;
    let entry = cluster.nodes[0].wan().to_string();
    for (node, dc) in cluster.nodes.iter_mut().zip(["dc1", "dc2"]) {
        let hcl = format!(
            r#"primary_datacenter = "dc1"
            connect {{
              ca_provider = "vault"
              ca_config {{
                address = "http://{ADDRESS}"
                root_pki_path = "root"
                intermediate_pki_path = "{dc}"
                auth_method {{
                  type = "approle"
                  params {{
                    role_id = "mesh"
                    secret_id = "{SECRET_ID}"
                  }}
                }}
              }}
            }}"#
        );
        let wan = node.wan().port().to_string();
        node.args = ["-datacenter", dc, "-bootstrap-expect", "1", "-serf-wan-port", &wan, "-hcl", &hcl]
            .map(String::from)
            .into();
        let more =
            if dc == "dc1" { ["-hcl", "ports { grpc_tls = 8503 }"] } else { ["-retry-join-wan", &entry] };
        node.args.extend(more.map(String::from));
    }
    Ok(cluster)
}

/// Reads the CA configuration, sets one key and writes it back. Returns the error body if the write is rejected.
fn edit(node: &Node, key: &str, value: Value) -> Result<String> {
    let mut config = node.get(CONFIGURATION).context("configuration")?;
    config["Config"][key] = value;
    let answer = node.call("PUT", CONFIGURATION, &config.to_string());
    ensure!((answer.status == 200) == answer.body.is_empty(), "{answer:?}");
    Ok(answer.body)
}

/// Runs `change`, which must rotate the root. New leaf certificates from both datacenters must then verify against either the old or the
/// new root alone.
fn rotates(cluster: &Cluster, change: impl FnOnce(&Node) -> Result<String>) -> Result<()> {
    let (primary, secondary) = (cluster.node("server1")?, cluster.node("server2")?);
    let root = || roots(primary).and_then(|mut all| all.pop()).context("active root");
    let (old_root, old_leaf) = (root()?, leaf(cluster, "server2", "web")?);
    let refusal = change(primary)?;
    ensure!(refusal.is_empty() && root()? != old_root, "{refusal}");
    wait_for("the new root in dc2", || (active(secondary)? == active(primary)?).then_some(()))?;
    for node in ["server1", "server2"] {
        let new_leaf = leaf(cluster, node, "web")?;
        verify(cluster.dir(), &new_leaf, std::slice::from_ref(&old_root)).context("old root")?;
        verify(cluster.dir(), &new_leaf, &[root()?]).context("new root")?;
    }
    verify(cluster.dir(), &old_leaf, &roots(primary).context("roots")?)
}

/// Checks that the primary's server presents a peering certificate signed by the mesh CA.
fn accepts_peers(cluster: &Cluster) -> Result<()> {
    let primary = cluster.node("server1")?;
    let domain = primary.get("/v1/connect/ca/roots").context("roots")?["TrustDomain"].take();
    let name = format!("server.dc1.peering.{}", domain.as_str().context("trust domain")?);
    let trusted = cluster.dir().join("peer.pem");
    fs::write(&trusted, roots(primary).context("roots")?.concat())?;
    let mut openssl = Command::new("openssl");
    openssl.args(["s_client", "-connect", GRPC_TLS, "-verify_return_error", "-servername", &name]);
    openssl.args(["-verify_hostname", &name, "-CAfile"]).arg(trusted).stdin(Stdio::null());
    wait_for("a peering certificate", || openssl.output().ok()?.status.success().then_some(())).map(drop)
}

fn scenario(program: &Path, cluster: &mut Cluster) -> Result<()> {
    let vault = Vault::start(program, cluster.dir())?;
    let mut paths = vec!["sys/mounts/root", "sys/mounts/dc1", "sys/mounts/dc2", "root/*", "dc1/*", "dc2/*"];
    paths.extend(["a/root/sign-intermediate", "b/root/sign-intermediate"]);
    vault.allow(&paths)?;
    vault.company(&["a", "b"])?;
    vault.put("sys/auth/approle", json!({ "type": "approle" }))?;
    vault.put("auth/approle/role/mesh", json!({ "role_id": "mesh", "token_policies": "mesh" }))?;
    vault.put("auth/approle/role/mesh/custom-secret-id", json!({ "secret_id": SECRET_ID }))?;
    cluster.start()?;
    let cluster = &*cluster;
    let (primary, dir) = (cluster.node("server1")?, cluster.dir());
    let first = [leaf(cluster, "server1", "web")?, leaf(cluster, "server2", "web")?];
    let trusted = roots(primary).context("roots")?;
    first.iter().try_for_each(|leaf| verify(dir, leaf, &trusted))?;
    accepts_peers(cluster)?;
    let refusal =
        |service: &str| primary.call("GET", &format!("/v1/agent/connect/ca/leaf/{service}"), "").body;

    // After its Vault token is revoked, the server gets a new one without failing a certificate request.
    vault.put("sys/leases/revoke-prefix/auth/approle/login", json!({ "sync": true }))?;
    ensure!(refusal("revoked").contains("CertPEM"));

    vault.put("sys/seal", json!({}))?;
    ensure!(refusal("sealed").contains("Vault is sealed"));
    ensure!(
        leaf(cluster, "server1", "web")? == first[0] && primary.call("PUT", "/v1/kv/k", "v").status == 200
    );
    vault.unseal()?;
    leaf(cluster, "server1", "unsealed")?;

    // If the Vault role is changed to add a subject field, the server refuses the resulting certificate and restores the role.
    let role = json!({ "organization": "x", "allowed_uri_sans": "*", "key_type": "any", "require_cn": false, "use_csr_sans": false });
    vault.put("dc1/roles/praetor-leaf", role)?;
    verify(dir, &leaf(cluster, "server1", "role")?, &trusted)?;
    let pem = leaf(cluster, "server1", "role")?["CertPEM"].take();
    let (_, pem) = x509_parser::pem::parse_x509_pem(pem.as_str().context("PEM")?.as_bytes())?;
    ensure!(pem.parse_x509()?.subject().iter().next().is_none());

    vault.call("DELETE", "sys/mounts/dc1", &json!({}))?;
    verify(dir, &leaf(cluster, "server1", "remounted")?, &trusted)?;

    vault.put("dc1/issuer/default/revoke", json!({}))?;
    verify(dir, &leaf(cluster, "server1", "replaced")?, &trusted)?;

    // Rejected updates leave the configuration and roots unchanged.
    let state = || (primary.get(CONFIGURATION), primary.get("/v1/connect/ca/roots"));
    let before = state();
    ensure!(edit(primary, "Address", json!("http://127.0.0.1:1"))?.contains("is not kept"));
    ensure!(edit(primary, "RootPKIPath", json!("a"))?.contains("sign-self-issued with status 403"));
    ensure!(state() == before);

    paths.extend(["root/root/sign-self-issued", "b/root/sign-self-issued"]);
    vault.allow(&paths)?;
    rotates(cluster, |node| edit(node, "RootPKIPath", json!("a"))).context("to a company's intermediate")?;
    rotates(cluster, |node| edit(node, "RootPKIPath", json!("b"))).context("within the company")?;
    let put = |node: &Node, config: Value| Ok(node.call("PUT", CONFIGURATION, &config.to_string()).body);
    rotates(cluster, |node| put(node, json!({ "Provider": "consul" }))).context("to the built-in CA")?;
    ensure!(put(cluster.node("server2")?, json!({ "Provider": "consul" }))?.is_empty());
    let token =
        vault.put("auth/token/create", json!({ "policies": ["mesh"] }))?["auth"]["client_token"].take();
    let config = json!({
        "Address": format!("http://{ADDRESS}"), "Token": token, "RootPKIPath": "root", "IntermediatePKIPath": "dc1",
    });
    rotates(cluster, |node| put(node, json!({ "Provider": "vault", "Config": config })))
        .context("to Vault")?;

    for node in &cluster.nodes {
        let shown = [CONFIGURATION, "/v1/agent/self"].map(|path| node.call("GET", path, "").body).concat()
            + &node.log();
        ensure!(!shown.contains(SECRET_ID) && !shown.contains(token.as_str().context("token")?), "{shown}");
    }
    Ok(())
}

#[test]
fn vault_signs_through_outages_and_rotations() -> Result<()> {
    harness::needs::ensure_own_network()?;
    let program = harness::tools::program("vault")?;
    let mut cluster = federation()?;
    cluster.verify("server1", "dc1")?;
    cluster.verify("server2", "dc2")?;
    scenario(&program, &mut cluster).with_context(|| cluster.logs())
}

#[test]
fn validate_names_an_unsupported_auth_method() -> Result<()> {
    let dir = harness::scratch("test-")?;
    let file = dir.path().join("server.json");
    let ca_config = json!({
        "address": "https://vault.example", "root_pki_path": "a", "intermediate_pki_path": "b",
        "auth_method": { "type": "aws", "params": { "secret_key": SECRET_ID } },
    });
    let connect = json!({ "ca_provider": "vault", "ca_config": ca_config });
    let config =
        json!({ "server": true, "data_dir": dir.path(), "bind_addr": "127.0.0.1", "connect": connect });
    fs::write(&file, config.to_string())?;
    let out = clean_command(&binary()?).arg("validate").arg(file).output()?;
    let error = String::from_utf8_lossy(&out.stderr);
    ensure!(
        out.status.success() && error.contains("\"aws\" is not supported") && !error.contains(SECRET_ID),
        "{error}"
    );
    Ok(())
}
