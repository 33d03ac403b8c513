//! Logins with auth methods, through a client agent and a server. All identity providers are mocks in this process.

use anyhow::{Context, Result, ensure};
use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD as BASE64},
};
use harness::{
    cluster::{Cluster, Node, WAIT_TIMEOUT, wait_for},
    process::{Child, HttpResponse, binary, call, clean_command, free_ports},
};
use ring::{
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _},
};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{BufRead, BufReader, Read, Write},
    net::TcpListener,
    sync::{Arc, Mutex},
    thread,
};

const MANAGEMENT: &str = "e0000000-0000-4000-8000-00000000000e";
/// Expiry times of valid and of expired tokens, in Unix seconds.
const LATER: u64 = 4_102_444_800;
const EARLIER: u64 = 1_600_000_000;

/// Signs JWTs for the login tests.
pub(super) struct Signer(EcdsaKeyPair);

impl Signer {
    pub(super) fn new() -> Result<Self> {
        let (kind, random) = (&ECDSA_P256_SHA256_FIXED_SIGNING, SystemRandom::new());
        let odd = |_e| anyhow::anyhow!("no key");
        let made = EcdsaKeyPair::generate_pkcs8(kind, &random).map_err(odd)?;
        let pair = EcdsaKeyPair::from_pkcs8(kind, made.as_ref(), &random);
        Ok(Self(pair.map_err(|e| anyhow::anyhow!("{e}"))?))
    }
    pub(super) fn token(&self, claims: &Value) -> String {
        let part = |value: &Value| BASE64.encode(value.to_string());
        let message = format!("{}.{}", part(&json!({"alg": "ES256"})), part(claims));
        let signature = self.0.sign(&SystemRandom::new(), message.as_bytes()).expect("a signature");
        format!("{message}.{}", BASE64.encode(signature))
    }
    pub(super) fn pem(&self) -> String {
        // The SubjectPublicKeyInfo prefix of a P-256 key, through the 0x04 that marks an uncompressed point.
        const PREFIX: &str = "MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAE";
        let point = STANDARD.encode(&self.0.public_key().as_ref()[1..]);
        format!("-----BEGIN PUBLIC KEY-----\n{PREFIX}{point}\n-----END PUBLIC KEY-----\n")
    }
    fn keys(&self) -> Value {
        let point = self.0.public_key().as_ref();
        let (x, y) = (BASE64.encode(&point[1..33]), BASE64.encode(&point[33..]));
        json!({"keys": [{"kty": "EC", "crv": "P-256", "x": x, "y": y}]})
    }
}

/// Mock responses by `METHOD /path`: JSON, or a string for XML.
type Answers = Arc<Mutex<BTreeMap<String, Value>>>;

/// Starts a local web server, with TLS if configured. Returns its address and its table of responses.
fn serve(tls: Option<Arc<ServerConfig>>) -> Result<(String, Answers)> {
    let (listener, answers) = (TcpListener::bind("127.0.0.1:0")?, Answers::default());
    let (address, told) = (listener.local_addr()?, answers.clone());
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            // Ignore early disconnects. The test detects any resulting failure.
            let _ = match &tls {
                None => answer(stream, &told),
                Some(config) => match ServerConnection::new(config.clone()) {
                    Ok(session) => answer(StreamOwned::new(session, stream), &told),
                    Err(e) => Err(e.into()),
                },
            };
        }
    });
    Ok((address.to_string(), answers))
}

fn answer(stream: impl Read + Write, answers: &Answers) -> Result<()> {
    let mut stream = BufReader::new(stream);
    let (mut first, mut length) = (String::new(), 0);
    stream.read_line(&mut first)?;
    loop {
        let mut line = String::new();
        stream.read_line(&mut line)?;
        match line.trim().to_ascii_lowercase().split_once(':') {
            Some(("content-length", value)) => length = value.trim().parse()?,
            Some(_) => {}
            None => break,
        }
    }
    stream.read_exact(&mut vec![0; length])?;
    let route = first.rsplit_once(' ').context("no request")?.0;
    let found = answers.lock().ok().and_then(|all| all.get(route).cloned());
    let (status, body) = found.map_or(("404 Not Found", Value::Null), |body| ("200 OK", body));
    let (kind, body) = match body {
        Value::String(xml) => ("text/xml", xml),
        json => ("application/json", json.to_string()),
    };
    let stream = stream.get_mut();
    write!(
        stream,
        "HTTP/1.1 {status}\r\nContent-Type: {kind}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
        body.len()
    )?;
    Ok(stream.flush()?)
}

fn set(answers: &Answers, what: &str, body: Value) {
    answers.lock().expect("the answers").insert(what.to_owned(), body);
}

fn manage(node: &Node, method: &str, path: &str, body: &Value) -> Result<Value> {
    let answer = call(node.http(), method, path, &body.to_string(), MANAGEMENT);
    ensure!(answer.status == 200, "{method} {path}: {} {}", answer.status, answer.body);
    Ok(serde_json::from_str(&answer.body)?)
}

fn log_in(node: &Node, method: &str, bearer: &str) -> HttpResponse {
    node.call("POST", "/v1/acl/login", &json!({"AuthMethod": method, "BearerToken": bearer}).to_string())
}

/// Extracts the token's secret and service name from a successful login response.
fn secret(answer: &HttpResponse) -> Result<(String, String)> {
    ensure!(answer.status == 200, "{} {}", answer.status, answer.body);
    let token: Value = serde_json::from_str(&answer.body)?;
    let service = token["ServiceIdentities"][0]["ServiceName"].as_str().context("no service")?;
    Ok((token["SecretID"].as_str().context("no secret")?.to_owned(), service.to_owned()))
}

fn datacenter() -> Result<Cluster> {
    let mut cluster = Cluster::new(1, 1)?;
    let acl = format!(
        "acl {{ enabled = true default_policy = \"deny\" tokens {{ agent = \"{MANAGEMENT}\" initial_management = \"{MANAGEMENT}\" }} }}"
    );
    for node in &mut cluster.nodes {
        node.args = vec!["-hcl".to_owned(), acl.clone()];
    }
    cluster.node_mut("server1")?.args.push("-bootstrap-expect=1".to_owned());
    cluster.start()?;
    for node in &cluster.nodes {
        let known = || {
            let all = manage(node, "GET", "/v1/catalog/nodes", &Value::Null).ok()?;
            (all.as_array()?.len() == 2).then_some(())
        };
        wait_for("both nodes", known).with_context(|| cluster.logs())?;
    }
    Ok(cluster)
}

/// Creates an auth method with one binding rule, which grants the service identity named after the caller.
fn trust(node: &Node, name: &str, kind: &str, config: &Value, variable: &str) -> Result<()> {
    let method = json!({"Name": name, "Type": kind, "Config": config, "MaxTokenTTL": "1h"});
    manage(node, "PUT", "/v1/acl/auth-method", &method)?;
    let selector = format!("{variable} != nobody");
    let rule = json!({"AuthMethod": name, "BindType": "service", "BindName": format!("${{{variable}}}"), "Selector": selector});
    manage(node, "PUT", "/v1/acl/binding-rule", &rule).map(|_| ())
}

fn jwt(cluster: &Cluster) -> Result<()> {
    let (server, client) = (cluster.node("server1")?, cluster.node("client1")?);
    let (signer, (web, answers)) = (Signer::new()?, serve(None)?);
    let config = json!({
        "JWKSURL": format!("http://{web}/keys"), "BoundAudiences": ["praetor"], "ClaimMappings": {"sub": "name"},
    });
    let refused = manage(
        server,
        "PUT",
        "/v1/acl/auth-method",
        &json!({"Name": "jwt", "Type": "jwt", "Config": config}),
    );
    let why = refused.err().context("there are no keys yet")?.to_string();
    ensure!(why.contains("500 Invalid Auth Method: error checking JWKSURL: "), "{why}");
    set(&answers, "GET /keys", signer.keys());
    trust(client, "jwt", "jwt", &config, "value.name")?;

    let claims = |sub: &str, aud: &str, exp| json!({"sub": sub, "aud": aud, "iat": EARLIER, "exp": exp});
    let good = signer.token(&claims("Web", "praetor", LATER));
    for node in [server, client] {
        let (secret, service) = secret(&log_in(node, "jwt", &good))?;
        ensure!(service == "web", "{service}");
        let register = |name: &str| {
            let body = json!({"Name": name}).to_string();
            call(node.http(), "PUT", "/v1/agent/service/register", &body, &secret)
        };
        ensure!(register("web").status == 200, "{:?}", register("web"));
        ensure!(register("other").status == 403, "{:?}", register("other"));
        let out = call(node.http(), "POST", "/v1/acl/logout", "", &secret);
        ensure!(out.status == 200 && out.body.trim() == "true", "{out:?}");
        let gone = call(server.http(), "GET", "/v1/acl/token/self", "", &secret);
        ensure!(gone.status == 403, "{gone:?}");
    }
    let invalid = "error validating claims: ";
    for (method, bearer, status, wanted) in [
        (
            "jwt",
            Signer::new()?.token(&claims("web", "praetor", LATER)),
            500,
            "no known key successfully validated the token signature".to_owned(),
        ),
        (
            "jwt",
            signer.token(&claims("web", "praetor", EARLIER)),
            500,
            format!("{invalid}go-jose/go-jose/jwt: validation failed, token is expired (exp)"),
        ),
        (
            "jwt",
            signer.token(&claims("web", "other", LATER)),
            500,
            format!("{invalid}aud claim does not match any bound audience"),
        ),
        ("jwt", signer.token(&claims("nobody", "praetor", LATER)), 403, "Permission denied".to_owned()),
        ("jwt", String::new(), 500, "missing jwt".to_owned()),
        ("none", good, 403, "ACL not found: auth method \"none\" not found".to_owned()),
    ] {
        for node in [server, client] {
            let answer = log_in(node, method, &bearer);
            ensure!((answer.status, answer.body.trim()) == (status, wanted.as_str()), "{wanted}: {answer:?}");
        }
    }
    // An unauthorized write of an auth method is denied before the identity provider is contacted.
    let method = json!({"Name": "x", "Type": "jwt", "Config": config}).to_string();
    let answer = call(client.http(), "PUT", "/v1/acl/auth-method", &method, "");
    ensure!(answer.status == 403, "{answer:?}");
    Ok(())
}

fn browser(cluster: &Cluster) -> Result<()> {
    let (server, client) = (cluster.node("server1")?, cluster.node("client1")?);
    let (signer, (web, answers)) = (Signer::new()?, serve(None)?);
    let place = |path: &str| format!("http://{web}{path}");
    let document = json!({
        "issuer": place(""), "jwks_uri": place("/keys"), "authorization_endpoint": place("/auth"), "token_endpoint": place("/token"),
    });
    set(&answers, "GET /.well-known/openid-configuration", document);
    set(&answers, "GET /keys", signer.keys());
    let own = format!("127.0.0.1:{}", free_ports(1)?[0]);
    let config = json!({
        "OIDCDiscoveryURL": place(""), "OIDCClientID": "ui", "OIDCClientSecret": "s3cret",
        "AllowedRedirectURIs": ["http://localhost/ui/oidc/callback", format!("http://{own}/oidc/callback")],
        "ClaimMappings": {"sub": "name"},
    });
    trust(server, "sso", "oidc", &config, "value.name")?;
    let start = json!({"AuthMethod": "sso", "RedirectURI": "http://localhost/ui/oidc/callback", "ClientNonce": "mine"});
    let begun = client.call("POST", "/v1/acl/oidc/auth-url", &start.to_string());
    ensure!(begun.status == 200, "{begun:?}");
    let begun: Value = serde_json::from_str(&begun.body)?;
    let url = begun["AuthURL"].as_str().context("no URL")?;
    ensure!(url.starts_with(&place("/auth?")), "{url}");
    // Simulates the provider, which approves without prompting.
    let agree = |url: &str| -> Result<String> {
        let parameter = |name: &str| {
            let mut all = url.split(['?', '&']).filter_map(|pair| pair.split_once('='));
            all.find(|(key, _)| *key == name).map(|(_, value)| value).context("a parameter is missing")
        };
        let nonce = parameter("nonce")?;
        let id = json!({"iss": place(""), "aud": "ui", "sub": "Ann", "nonce": nonce, "iat": EARLIER, "exp": LATER});
        set(&answers, "POST /token", json!({"access_token": "a", "id_token": signer.token(&id)}));
        Ok(parameter("state")?.to_owned())
    };
    let state = agree(url)?;
    let back = |nonce: &str| {
        json!({"AuthMethod": "sso", "State": state, "Code": "c", "ClientNonce": nonce}).to_string()
    };
    let other = client.call("POST", "/v1/acl/oidc/callback", &back("other"));
    ensure!(other.status == 500, "{other:?}");
    let made = server.call("POST", "/v1/acl/oidc/callback", &back("mine"));
    ensure!(secret(&made)?.1 == "ann" && made.body.contains("token created via OIDC login"), "{made:?}");

    // Repeat with the CLI, which serves the OIDC callback address.
    let (sink, stdout_file) = (cluster.dir().join("token"), cluster.dir().join("said"));
    let mut command = clean_command(&binary()?);
    command.args(["login", "-type", "oidc", "-method", "sso", "-oidc-callback-listen-addr", &own]);
    command.args(["-http-addr", &client.http().to_string(), "-token-sink-file"]).arg(&sink);
    // An empty PATH keeps a browser from opening.
    let mut login = Child::start(command.env("PATH", "").stdout(File::create(&stdout_file)?))?;
    let url = || {
        let text = fs::read_to_string(&stdout_file).ok()?;
        text.lines().map(str::trim).find(|line| line.starts_with("http://")).map(str::to_owned)
    };
    let url = login.wait_until(*WAIT_TIMEOUT, url).context("it says no address")?;
    let back = format!("/oidc/callback?code=c&state={}", agree(&url)?);
    let own = own.parse()?;
    ensure!(call(own, "GET", "/favicon.ico", "", "").status == 404);
    let page = call(own, "GET", &back, "", "");
    ensure!(page.status == 200 && page.body.contains("You are logged in"), "{page:?}");
    ensure!(login.wait_end(*WAIT_TIMEOUT).context("it does not end")?.success());
    let found = call(client.http(), "GET", "/v1/acl/token/self", "", &fs::read_to_string(&sink)?);
    ensure!(found.status == 200 && found.body.contains("token created via OIDC login"), "{found:?}");
    Ok(())
}

fn pods(cluster: &Cluster) -> Result<()> {
    let client = cluster.node("client1")?;
    let made = rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_owned()])?;
    let key = made.signing_key.serialize_der().try_into().map_err(anyhow::Error::msg)?;
    let tls =
        harness::tls::server()?.with_no_client_auth().with_single_cert(vec![made.cert.der().clone()], key)?;
    let (signer, (web, answers)) = (Signer::new()?, serve(Some(Arc::new(tls)))?);
    let account = signer.token(&json!({"sub": "reviewer"}));
    let config = |authority: &str| json!({"Host": format!("https://{web}"), "CACert": authority, "ServiceAccountJWT": account});
    trust(client, "k8s", "kubernetes", &config(&made.cert.pem()), "serviceaccount.name")?;
    let user = json!({"username": "system:serviceaccount:shop:cart", "uid": "u1"});
    let review = json!({"status": {"authenticated": true, "user": user}});
    set(&answers, "POST /apis/authentication.k8s.io/v1/tokenreviews", review);
    set(&answers, "GET /api/v1/namespaces/shop/serviceaccounts/cart", json!({"metadata": {"name": "cart"}}));
    let pod = signer.token(&json!({"sub": "pod"}));
    ensure!(secret(&log_in(client, "k8s", &pod))?.1 == "cart");
    // A CA that did not sign the server's certificate.
    let other = rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_owned()])?.cert.pem();
    trust(client, "fake", "kubernetes", &config(&other), "serviceaccount.name")?;
    let refused = log_in(client, "fake", &pod);
    ensure!(refused.status == 500 && refused.body.starts_with("lookup failed: "), "{refused:?}");
    Ok(())
}

/// Checks that `login` signs its AWS request with the instance's credentials. The metadata service and AWS are local mocks, and every
/// setting that could lead to another host is overridden.
fn by_command(cluster: &Cluster, web: &str, answers: &Answers) -> Result<()> {
    const ROLES: &str = "/latest/meta-data/iam/security-credentials/";
    set(answers, "PUT /latest/api/token", "session".into());
    set(answers, &format!("GET {ROLES}"), "cart-role".into());
    let lent = json!({"AccessKeyId": "ASIAEXAMPLE", "SecretAccessKey": "sEcReT", "Token": "lent", "Expiration": "2100-01-01T00:00:00Z"});
    set(answers, &format!("GET {ROLES}cart-role"), lent);
    let (client, sink) = (cluster.node("client1")?, cluster.dir().join("aws-token"));
    let here = format!("http://{web}");
    let mut command = clean_command(&binary()?);
    command.args(["login", "-method", "aws", "-aws-auto-bearer-token", "-aws-region", "eu-central-1"]);
    command.args(["-aws-sts-endpoint", &here, "-http-addr", &client.http().to_string(), "-token-sink-file"]);
    command.arg(&sink).env("AWS_EC2_METADATA_SERVICE_ENDPOINT", &here).env("HOME", cluster.dir());
    for name in ["AWS_ACCESS_KEY_ID", "AWS_SHARED_CREDENTIALS_FILE", "AWS_WEB_IDENTITY_TOKEN_FILE"] {
        command.env_remove(name);
    }
    for name in ["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "AWS_CONTAINER_CREDENTIALS_FULL_URI"] {
        command.env_remove(name);
    }
    let ran = command.output()?;
    ensure!(ran.status.success() && ran.stdout.is_empty(), "{ran:?}");
    let found = call(client.http(), "GET", "/v1/acl/token/self", "", &fs::read_to_string(&sink)?);
    ensure!(found.status == 200 && found.body.contains("\"ServiceName\":\"cart\""), "{found:?}");
    Ok(())
}

/// A custom endpoint stands in for AWS, which is never contacted.
fn roles(cluster: &Cluster) -> Result<()> {
    let (server, client) = (cluster.node("server1")?, cluster.node("client1")?);
    let (web, answers) = serve(None)?;
    let config = json!({"BoundIAMPrincipalARNs": ["arn:aws:iam::123:role/Cart"], "STSEndpoint": format!("http://{web}")});
    trust(server, "aws", "aws-iam", &config, "entity_name")?;
    let caller = |role: &str| {
        let arn = format!("<Arn>arn:aws:sts::123:assumed-role/{role}/session</Arn>");
        let told = format!("{arn}<UserId>AROA1:session</UserId><Account>123</Account>");
        let result = format!("<GetCallerIdentityResult>{told}</GetCallerIdentityResult>");
        set(
            &answers,
            "POST /",
            format!("<GetCallerIdentityResponse>{result}</GetCallerIdentityResponse>").into(),
        );
    };
    let headers =
        json!({"Authorization": "AWS4-HMAC-SHA256 SignedHeaders=host", "X-Amz-Date": "20270115T080000Z"});
    let bearer = json!({
        "iam_http_request_method": "POST",
        "iam_request_url": STANDARD.encode("https://sts.amazonaws.com/"),
        "iam_request_headers": STANDARD.encode(headers.to_string()),
        "iam_request_body": STANDARD.encode("Action=GetCallerIdentity&Version=2011-06-15"),
    });
    caller("Cart");
    ensure!(secret(&log_in(client, "aws", &bearer.to_string()))?.1 == "cart");
    by_command(cluster, &web, &answers).context("from the command line")?;
    caller("Other");
    let refused = log_in(client, "aws", &bearer.to_string());
    let wanted = "IAM principal arn:aws:iam::123:role/Other is not trusted";
    ensure!((refused.status, refused.body.trim()) == (500, wanted), "{refused:?}");
    Ok(())
}

#[test]
fn logins_get_tokens_according_to_binding_rules() -> Result<()> {
    let cluster = datacenter()?;
    jwt(&cluster).with_context(|| format!("JSON Web Tokens\n{}", cluster.logs()))?;
    browser(&cluster).with_context(|| format!("a browser\n{}", cluster.logs()))?;
    pods(&cluster).with_context(|| format!("pods\n{}", cluster.logs()))?;
    roles(&cluster).with_context(|| format!("roles of AWS\n{}", cluster.logs()))?;
    let log: String = cluster.nodes.iter().map(Node::log).collect();
    ensure!(
        !log.contains("s3cret") && !log.contains("sEcReT") && !log.contains("eyJ"),
        "a secret is in a log"
    );
    Ok(())
}
