//! The JWKS sources of a jwt-provider, tested with Envoy.

use super::*;
use rustls::ServerConnection;

/// Serves the JWKS of the provider `okta` with a self-signed certificate for `name`. Returns the port and the certificate.
fn jwks_server(name: &str) -> Result<(u16, String)> {
    let made = rcgen::generate_simple_self_signed([name.to_owned()])?;
    let key = PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into());
    let config = Arc::new(
        harness::tls::server()?.with_no_client_auth().with_single_cert(vec![made.cert.der().clone()], key)?,
    );
    let serve = move |stream: TcpStream| -> Result<()> {
        let mut tls = StreamOwned::new(ServerConnection::new(config.clone())?, stream);
        BufReader::new(&mut tls)
            .lines()
            .map_while(Result::ok)
            .find(String::is_empty)
            .context("no request")?;
        let keys = key_set("okta");
        Ok(write!(
            tls,
            "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{keys}",
            keys.len()
        )?)
    };
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let port = listener.local_addr()?.port();
    // Ignore errors, because the test provokes failed TLS handshakes.
    thread::spawn(move || listener.incoming().flatten().map(serve).for_each(drop));
    Ok((port, made.cert.pem()))
}

#[test]
fn keys_come_only_from_a_verified_server() -> Result<()> {
    let envoy = envoy()?;
    let mut mesh = start(envoy, "")?;
    let (by_name, by_ip, public) =
        (jwks_server("localhost")?, jwks_server("127.0.0.1")?, jwks_server("localhost")?);
    std::fs::write(mesh.dir.path().join(SYSTEM_ROOTS), &public.1)?;
    mesh.restart()?;
    let port = behind_envoy(&mut mesh, "api")?;
    let caller = Caller::new(&mesh, ["default", "shop", "web"])?;
    let request = plain("/", Some(Token { issuer: "okta", role: "user", validity: Validity::Valid }));
    for (case, host, server, ca, expected) in [
        ("trusted-name", "localhost", &by_name, Some(&by_name), 200),
        ("wrong-address", "127.0.0.1", &by_name, Some(&by_name), 403),
        ("trusted-address", "127.0.0.1", &by_ip, Some(&by_ip), 200),
        ("wrong-name", "localhost", &by_ip, Some(&by_ip), 403),
        ("system-ca", "localhost", &public, None, 200),
        ("unknown-ca", "localhost", &by_name, None, 403),
        ("pinned-to-another-ca", "localhost", &public, Some(&by_name), 403),
    ] {
        let tls = ca.map(|(_, pem)| json!({ "TrustedCA": { "InlineString": pem } }));
        let remote = json!({ "URI": format!("https://{host}:{}/{case}", server.0), "RequestTimeoutMs": 10_000,
            "RetryPolicy": { "RetryPolicyBackOff": {} }, "JWKSCluster": { "TLSCertificates": tls } });
        mesh.config(provider("okta", &json!({ "Remote": remote })))?;
        mesh.config(json!({ "Kind": "service-intentions", "Namespace": "shop", "Name": "api",
            "JWT": { "Providers": [{ "Name": "okta" }] }, "Sources": [{ "Name": "web", "Action": "allow" }] }))?;
        applied(&mesh, case)?;
        let status = caller.send(port, &request)?;
        ensure!(status == expected, "{case}: {status}\n{}", mesh.log("api"));
    }
    Ok(())
}
