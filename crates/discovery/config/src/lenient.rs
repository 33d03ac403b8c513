//! Accepts invalid settings whose intent is clear, as found in legacy files and in files shared by servers and clients.
//! Runs after all sources are merged.

use crate::merge::{Settings, Value};

/// Keys that apply only to servers. An agent with an explicit `server = false` ignores them, so that it can share a file with servers.
const SERVER_ONLY: &[&str] = &[
    "bootstrap",
    "bootstrap_expect",
    "primary_gateways",
    "connect.enable_mesh_gateway_wan_federation",
    "auto_encrypt.allow_tls",
];

/// Drops server-only keys on a client, with a warning.
pub(crate) fn client(s: &mut Settings, warnings: &mut Vec<String>) {
    if s.get("server") != Some(&Value::Bool(false)) {
        return;
    }
    for key in SERVER_ONLY {
        let is_enabled = match s.take(key) {
            None | Some(Value::Bool(false) | Value::Int(0)) => false,
            Some(Value::List(list)) => !list.is_empty(),
            Some(_) => true,
        };
        if is_enabled {
            warnings.push(format!("'{key}' is ignored: this agent is a client (server = false)"));
        }
    }
}

/// Keeps the legacy behavior: if `ports.grpc_tls` is unset and a certificate is configured, `ports.grpc` serves TLS.
pub(crate) fn grpc_over_tls(s: &mut Settings, warnings: &mut Vec<String>) {
    let Some(Value::Int(port @ 1..)) = s.get("ports.grpc").cloned() else { return };
    let certificate = s.get("tls.grpc.cert_file").or_else(|| s.get("tls.defaults.cert_file"));
    let has_certificate = matches!(certificate, Some(Value::Text(file)) if !file.is_empty());
    if !has_certificate || s.get("ports.grpc_tls").is_some() {
        return;
    }
    s.rename("ports.grpc", "ports.grpc_tls");
    s.rename("addresses.grpc", "addresses.grpc_tls");
    warnings.push(format!(
        "The 'ports.grpc' listener is served with TLS, as there is a certificate for it and 'ports.grpc_tls' is not set. Write 'ports.grpc_tls = {port}' instead, and 'ports.grpc' for a port without TLS."
    ));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{decode, deprecated, text};

    fn read(hcl: &str) -> (Settings, Vec<String>) {
        let mut s = decode::decode(&text::read(hcl, text::Format::Hcl).unwrap()).unwrap().settings;
        deprecated::rewrite(&mut s, &mut Vec::new());
        let mut warnings = Vec::new();
        client(&mut s, &mut warnings);
        grpc_over_tls(&mut s, &mut warnings);
        (s, warnings)
    }

    #[test]
    fn an_explicit_client_ignores_server_only_keys() {
        let all = "bootstrap_expect = 3\nprimary_gateways = [\"10.0.0.1:8443\"]\nauto_encrypt { allow_tls = true }\nconnect { enabled = true enable_mesh_gateway_wan_federation = true }";
        let (s, warnings) = read(&format!("server = false\n{all}"));
        assert_eq!(warnings.len(), 4, "{warnings:?}");
        assert_eq!(warnings[0], "'bootstrap_expect' is ignored: this agent is a client (server = false)");
        assert!(SERVER_ONLY.iter().all(|key| s.get(key).is_none()));
        assert_eq!(s.get("connect.enabled"), Some(&Value::Bool(true)));
        for other in ["", "server = true\n"] {
            let (s, warnings) = read(&format!("{other}{all}"));
            assert!(warnings.is_empty() && s.get("bootstrap_expect").is_some());
        }
        assert_eq!(read("server = false\nbootstrap = false\nbootstrap_expect = 0").1, Vec::<String>::new());
    }

    #[test]
    fn legacy_grpc_port_with_a_certificate_serves_tls() {
        let ports = |text: &str| {
            let (s, warnings) = read(text);
            let port = |key: &str| match s.get(key) {
                Some(Value::Int(n)) => *n,
                _ => 0,
            };
            (port("ports.grpc"), port("ports.grpc_tls"), warnings.len())
        };
        let cert = "cert_file = \"c\"\n";
        assert_eq!(ports(&format!("{cert}ports {{ grpc = 8502 }}")), (0, 8502, 1));
        assert_eq!(ports("tls { defaults { cert_file = \"c\" } }\nports { grpc = 1 }"), (0, 1, 1));
        assert_eq!(ports(&format!("{cert}ports {{ grpc = 8502 grpc_tls = 8503 }}")), (8502, 8503, 0));
        assert_eq!(ports(&format!("{cert}ports {{ grpc = 8502 grpc_tls = -1 }}")), (8502, -1, 0));
        assert_eq!(ports(&format!("{cert}ports {{ grpc = -1 }}")), (-1, 0, 0));
        assert_eq!(ports("ports { grpc = 8502 }"), (8502, 0, 0));
        assert_eq!(
            ports(&format!("{cert}tls {{ grpc {{ cert_file = \"\" }} }}\nports {{ grpc = 8502 }}")),
            (8502, 0, 0),
            "no certificate for gRPC"
        );
        let (s, _) = read(&format!("{cert}ports {{ grpc = 1 }}\naddresses {{ grpc = \"10.0.0.1\" }}"));
        assert!(s.get("addresses.grpc").is_none() && s.get("addresses.grpc_tls").is_some());
    }
}
