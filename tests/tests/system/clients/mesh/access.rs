//! Intentions and JWTs at the public listener of a sidecar. The test is the caller, with a leaf certificate from the agent.

mod jwks;
mod model;
mod random;

use super::*;
use crate::gateway::AcceptAnyCert;
use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use model::{Request, Service, Token, Validity};
use ring::hmac;
use rustls::{
    ClientConfig, ClientConnection, StreamOwned,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
};
use std::sync::Arc;

/// An agent with the namespace `shop`, in which `api` speaks HTTP.
fn start(envoy: PathBuf, config: &str) -> Result<Mesh> {
    let mesh = Mesh::start(envoy, config, "")?;
    mesh.put("/v1/namespace", &json!({ "Name": "shop" }))?;
    mesh.config(
        json!({ "Kind": "service-defaults", "Namespace": "shop", "Name": "api", "Protocol": "http" }),
    )?;
    Ok(mesh)
}

fn read(mesh: &Mesh, path: &str) -> Result<Value> {
    let body = call(mesh.http, "GET", path, "", "").body;
    serde_json::from_str(&body).with_context(|| format!("{path}: {body}"))
}

/// Registers a service in `shop` and returns the port of its sidecar.
fn register(mesh: &Mesh, id: &str, name: &'static str) -> Result<u16> {
    let port = free_ports(1)?[0];
    let connect = json!({ "SidecarService": { "Port": port, "Address": "127.0.0.1" } });
    mesh.put(
        "/v1/agent/service/register?ns=shop",
        &json!({ "ID": id, "Name": name, "Port": application(name)?, "Connect": connect }),
    )?;
    Ok(port)
}

fn behind_envoy(mesh: &mut Mesh, name: &'static str) -> Result<u16> {
    let port = register(mesh, name, name)?;
    mesh.proxy(name, &["-namespace", "shop", "-sidecar-for", name], "")?;
    Ok(port)
}

/// Waits until the first Envoy serves a configuration that contains `marker`, and fails if it rejected any.
fn applied(mesh: &Mesh, marker: &str) -> Result<()> {
    let admin = |path: &str| get(mesh.admins[0], path, "x").1;
    let zero = |stats: &str| {
        admin(&format!("/stats?filter={stats}"))
            .lines()
            .filter(|line| line.contains(stats))
            .all(|line| line.ends_with(": 0"))
    };
    let has = |kind: &&str| admin(&format!("/config_dump?resource={kind}")).contains(marker);
    mesh.until(marker, || ["dynamic_route_configs", "dynamic_listeners"].iter().any(has), |found| *found)?;
    ensure!(zero("update_rejected"), "Envoy rejected a resource:\n{}", mesh.log("api"));
    mesh.settled(mesh.proxies.len())?;
    mesh.until("nothing is warming", || zero("listeners_warming") && zero("warming_clusters"), |done| *done)
        .map(drop)
}

fn secret(issuer: &str) -> String {
    format!("{issuer:-<32}")
}

fn key_set(issuer: &str) -> String {
    json!({ "keys": [{ "kty": "oct", "alg": "HS256", "k": URL_SAFE_NO_PAD.encode(secret(issuer)) }] })
        .to_string()
}

fn provider(name: &str, keys: &Value) -> Value {
    json!({ "Kind": "jwt-provider", "Name": name, "Issuer": name, "JSONWebKeySet": keys })
}

fn signed(token: Token) -> String {
    let mut claims = json!({ "iss": token.issuer, "user": { "role": token.role } });
    if token.validity == Validity::Expired {
        claims["exp"] = 1.into();
    }
    let body =
        [json!({ "alg": "HS256" }), claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    let key = secret(if token.validity == Validity::WrongKey { "other" } else { token.issuer });
    let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes()), body.as_bytes());
    format!("{body}.{}", URL_SAFE_NO_PAD.encode(signature))
}

fn plain(path: &'static str, token: Option<Token>) -> Request {
    Request { method: "GET", path, query: "", headers: vec![("Host", "x")], token }
}

struct Caller {
    service: Service,
    tls: Arc<ClientConfig>,
}

/// Percent-encodes a name for a URI. In these tests, only non-ASCII characters need escaping.
fn encode_component(name: &str) -> String {
    percent_encoding::utf8_percent_encode(name, percent_encoding::CONTROLS).to_string()
}

impl Caller {
    fn new(mesh: &Mesh, service: Service) -> Result<Self> {
        let [partition, namespace, name] = service.map(encode_component);
        let leaf =
            read(mesh, &format!("/v1/agent/connect/ca/leaf/{name}?ns={namespace}&partition={partition}"))?;
        let pem = |key: &str| leaf[key].as_str().unwrap_or_default().as_bytes();
        let chain = CertificateDer::pem_slice_iter(pem("CertPEM")).collect::<Result<_, _>>()?;
        let tls =
            harness::tls::client()?.dangerous().with_custom_certificate_verifier(Arc::new(AcceptAnyCert));
        let tls = tls.with_client_auth_cert(chain, PrivateKeyDer::from_pem_slice(pem("PrivateKeyPEM"))?)?;
        Ok(Self { service, tls: Arc::new(tls) })
    }

    /// Sends a request on a new connection and returns the status.
    fn send(&self, port: u16, request: &Request) -> Result<u16> {
        let Request { method, path, query, headers, token } = request;
        let mut head = format!("{method} {path}{query} HTTP/1.1\r\nContent-Length: 0\r\n");
        head.extend(headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")));
        head.extend(token.map(|token| format!("Authorization: Bearer {}\r\n", signed(token))));
        let stream = TcpStream::connect(local(port))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(*WAIT_TIMEOUT))?;
        let mut tls =
            StreamOwned::new(ClientConnection::new(self.tls.clone(), "sidecar".try_into()?)?, stream);
        tls.write_all(format!("{head}\r\n").as_bytes())?;
        let mut line = String::new();
        BufReader::new(tls).read_line(&mut line)?;
        Ok(line.split(' ').nth(1).context("no response")?.parse()?)
    }
}

#[test]
fn explain_and_topology_report_defaults_and_jwts() -> Result<()> {
    for (config, default) in [("", true), ("acl { default_policy = \"deny\" }", false)] {
        let mesh = start(PathBuf::new(), config)?;
        register(&mesh, "api", "api")?;
        register(&mesh, "cron", "cron")?;
        mesh.config(provider("okta", &json!({ "Local": { "Filename": "keys.json" } })))?;
        let unless_key =
            json!({ "PathExact": "/key", "Header": [{ "Name": "x-key", "Exact": "a", "Invert": true }] });
        mesh.config(json!({ "Kind": "service-intentions", "Namespace": "shop", "Name": "api", "JWT": { "Providers": [{ "Name": "okta" }] },
            "Sources": [{ "Name": "web", "Permissions": [{ "Action": "deny", "HTTP": unless_key }] }, { "Name": "cron", "Action": "allow" }] }))?;
        for (source, path, allowed, reason) in [
            ("shop/web", "/key?a=b", false, "permission 1 denies"),
            ("shop/web", "/", default, "the default policy"),
            ("shop/cron", "/", true, "with a valid JWT"),
            ("shop/other", "/", default, "no intention matches"),
        ] {
            let text = mesh.cli_output(&["connect", "explain", "-path", path, source, "shop/api"])?;
            ensure!(
                text.lines()
                    .any(|line| line.contains(reason) && line.starts_with(if allowed { "ok" } else { "NO" })),
                "{text}"
            );
        }
        let topology =
            || read(&mesh, "/v1/internal/ui/service-topology/api?kind=&ns=shop").unwrap_or_default();
        let found = mesh.until("the call is listed", topology, |t| t["Downstreams"][0].is_object())?;
        let verdict = ["Allowed", "HasPermissions", "DefaultAllow"]
            .map(|key| found["Downstreams"][0]["Intention"][key].clone());
        ensure!(verdict == [false, true, default], "{found}");
    }
    Ok(())
}

#[test]
fn the_intentions_api_refuses_fields_that_it_would_ignore() -> Result<()> {
    let mesh = start(PathBuf::new(), "")?;
    for (key, value) in [
        ("SourceNamespace", json!("shop")),
        ("SourceNS", json!(7)),
        ("JWT", json!({ "Providers": [{ "Name": "okta" }] })),
    ] {
        let body = json!({ "SourceName": "web", "DestinationName": "db", "Action": "allow", key: value })
            .to_string();
        for (method, path) in [("POST", ""), ("PUT", "/exact?source=web&destination=db")] {
            let answer = call(mesh.http, method, &format!("/v1/connect/intentions{path}"), &body, "");
            ensure!(answer.status >= 400 && answer.body.contains(key), "{method} {key}: {}", answer.body);
        }
    }
    ensure!(read(&mesh, "/v1/connect/intentions")? == json!([]), "an intention was stored");
    Ok(())
}
