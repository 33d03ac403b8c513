//! The settings and certificate that a client agent received through `auto_config`. The JSON is a subset of Consul's `auto-config.json`, so
//! Consul's file can also be read.

use crate::data_dir::read_text;
use config::{RuntimeConfig, merge::Value, settings::NodeSettings};
use connect_ca::CertFacts;
use rpc::message::Enrolled;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{io, path::Path};
use tls::Learned;
use types::{SecretToken, Str, Tenancy};

/// The settings, certificate and CAs of a client.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Saved {
    pub(super) config: Received,
    pub(super) certificate: Certificate,
    /// The CAs that verify servers.
    #[serde(rename = "ExtraCACertificates", default)]
    server_cas: Vec<Str>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Certificate {
    #[serde(rename = "CertPEM")]
    pub(super) chain: Str,
    #[serde(rename = "PrivateKeyPEM")]
    key: SecretToken,
}

/// The only settings that a server can send to a client.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Received {
    datacenter: Str,
    primary_datacenter: Str,
    node_name: Str,
    #[serde(default)]
    partition: Str,
    #[serde(rename = "ACL")]
    acl: Acl,
    pub(super) gossip: Gossip,
    #[serde(rename = "TLS")]
    tls: Tls,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Acl {
    enabled: bool,
    #[serde(rename = "PolicyTTL")]
    policy_ttl: Str,
    #[serde(rename = "TokenTTL")]
    token_ttl: Str,
    down_policy: Str,
    default_policy: Str,
    enable_key_list_policy: bool,
    tokens: Option<Tokens>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Tokens {
    agent: SecretToken,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Gossip {
    encryption: Option<Encryption>,
    #[serde(rename = "RetryJoinLAN")]
    pub(super) servers: Vec<Str>,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Encryption {
    key: SecretToken,
    verify_incoming: bool,
    verify_outgoing: bool,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Tls {
    verify_server_hostname: bool,
    cipher_suites: Str,
    /// The minimum TLS version: `tls12` or `tls13`.
    min_version: Str,
}

/// The per-client values that a server issues.
pub(super) struct Grant {
    pub(super) node: Str,
    pub(super) tenancy: Tenancy,
    pub(super) agent_token: Option<SecretToken>,
    pub(super) gossip_key: Option<SecretToken>,
    pub(super) servers: Vec<Str>,
    pub(super) verify_server_hostname: bool,
}

/// Parses JSON. Errors give only the position, because serde's messages quote values, which may be secrets.
pub(super) fn parse<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    serde_json::from_str(text)
        .map_err(|e| format!("invalid JSON at line {}, column {}", e.line(), e.column()))
}

impl Received {
    /// Builds the settings to send to a client agent from the server's own `config`.
    pub(super) fn new(config: &RuntimeConfig, grant: Grant) -> Self {
        let (acl, rpc) = (&config.acl, &config.tls.internal_rpc);
        let encryption = |key| Encryption {
            key,
            verify_incoming: config.gossip.encrypt_verify_incoming,
            verify_outgoing: config.gossip.encrypt_verify_outgoing,
        };
        let minor = rpc.min_version.strip_prefix("TLSv1_");
        Self {
            datacenter: config.node.datacenter.0.clone(),
            primary_datacenter: config.node.primary_datacenter.0.clone(),
            node_name: grant.node,
            partition: Str::new(if grant.tenancy.is_default() { "" } else { grant.tenancy.partition() }),
            acl: Acl {
                enabled: acl.enabled,
                policy_ttl: api::duration::format(acl.policy_ttl).into(),
                token_ttl: api::duration::format(acl.token_ttl).into(),
                down_policy: acl.down_policy.clone(),
                default_policy: acl.default_policy.clone(),
                enable_key_list_policy: acl.enable_key_list_policy,
                tokens: grant.agent_token.map(|agent| Tokens { agent }),
            },
            gossip: Gossip { encryption: grant.gossip_key.map(encryption), servers: grant.servers },
            tls: Tls {
                verify_server_hostname: grant.verify_server_hostname,
                cipher_suites: rpc.cipher_suites.join(",").into(),
                min_version: minor.map(|minor| format!("tls1{minor}").into()).unwrap_or_default(),
            },
        }
    }

    /// Returns the agent token that the servers issued, which is empty if ACLs are disabled.
    pub(super) fn agent_token(&self) -> SecretToken {
        self.acl.tokens.clone().unwrap_or_default().agent
    }

    pub(super) fn gossip_key(&self) -> Option<&SecretToken> {
        self.gossip.encryption.as_ref().map(|encryption| &encryption.key)
    }

    /// Returns the received settings by configuration key.
    pub(super) fn settings(&self) -> Vec<(&'static str, Value)> {
        let (acl, tls) = (&self.acl, &self.tls);
        let text = |text: &str| Value::Text(Str::new(text));
        // Accept only plain socket addresses from the servers. A `retry_join` entry such as `exec=…` would run a program on this client.
        let servers =
            self.gossip.servers.iter().filter(|server| server.parse::<std::net::SocketAddr>().is_ok());
        let mut all = vec![
            ("primary_datacenter", text(&self.primary_datacenter)),
            ("acl.enabled", Value::Bool(acl.enabled)),
            ("acl.policy_ttl", text(&acl.policy_ttl)),
            ("acl.token_ttl", text(&acl.token_ttl)),
            ("acl.down_policy", text(&acl.down_policy)),
            ("acl.default_policy", text(&acl.default_policy)),
            ("acl.enable_key_list_policy", Value::Bool(acl.enable_key_list_policy)),
            ("acl.tokens.agent", text(self.agent_token().expose())),
            ("retry_join", Value::List(servers.map(|server| text(server)).collect())),
            ("tls.internal_rpc.verify_server_hostname", Value::Bool(tls.verify_server_hostname)),
            ("tls.internal_rpc.tls_cipher_suites", text(&tls.cipher_suites)),
            ("tls.internal_rpc.tls_min_version", text(&tls.min_version.replace("tls1", "TLSv1_"))),
        ];
        if let Some(encryption) = &self.gossip.encryption {
            all.extend([
                ("encrypt", text(encryption.key.expose())),
                ("encrypt_verify_incoming", Value::Bool(encryption.verify_incoming)),
                ("encrypt_verify_outgoing", Value::Bool(encryption.verify_outgoing)),
            ]);
        }
        all.retain(|(_, value)| *value != text(""));
        all
    }
}

impl Saved {
    pub(super) fn new(config: Received, enrolled: Enrolled, key: SecretToken) -> Self {
        let certificate = Certificate { chain: enrolled.cert.cert_pem, key };
        Self { config, certificate, server_cas: enrolled.authorities }
    }

    /// Reads the saved settings. Returns `None` if the file does not exist.
    pub(super) fn read(path: &Path) -> Result<Option<Self>, String> {
        match read_text(path) {
            Ok(text) => parse(&text).map(Some),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(e) => Err(e.to_string()),
        }
    }

    pub(super) fn learned(&self) -> Learned {
        Learned {
            server_authorities: self.server_cas.clone(),
            own: Some((self.certificate.chain.clone(), self.certificate.key.clone())),
            ..Learned::default()
        }
    }

    /// The certificate's validity period, in Unix seconds. An unparsable certificate counts as expired.
    pub(super) fn validity(&self) -> (i64, i64) {
        CertFacts::read_pem(&self.certificate.chain).map_or((0, 0), |cert| (cert.not_before, cert.not_after))
    }

    /// Whether the certificate has all the SANs in `wanted`.
    pub(super) fn covers(&self, wanted: &config::settings::AutoConfigSettings) -> bool {
        let cert = CertFacts::read_pem(&self.certificate.chain).unwrap_or_default();
        wanted.dns_sans.iter().all(|name| cert.carries(name))
            && wanted.ip_sans.iter().all(|ip| cert.addresses.contains(ip))
    }

    /// Rejects a saved certificate that was issued to another node or has expired.
    pub(super) fn check(&self, node: &NodeSettings, now: i64) -> Result<(), String> {
        let Received { datacenter, node_name, partition, .. } = &self.config;
        let tenancy = Tenancy::new(partition, "");
        if (datacenter, node_name, &tenancy) != (&node.datacenter.0, &node.name.0, &node.tenancy) {
            let partition = tenancy.partition();
            return Err(format!("it belongs to node {node_name} in partition {partition} of {datacenter}"));
        }
        if self.validity().1 <= now {
            return Err("its certificate is invalid or has expired".to_owned());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `Config` as Consul 1.21.4 persists it.
    const CONSUL: &str = r#"{
        "Datacenter": "dc2", "PrimaryDatacenter": "dc1", "NodeName": "C1", "SegmentName": "", "Partition": "",
        "ACL": {"Enabled": true, "PolicyTTL": "30s", "RoleTTL": "0s", "TokenTTL": "11s", "DownPolicy": "extend-cache",
            "DefaultPolicy": "deny", "EnableKeyListPolicy": true, "DeprecatedDisabledTTL": "",
            "Tokens": {"InitialManagement": "", "Default": "", "Agent": "secret", "ManagedServiceProvider": []}},
        "AutoEncrypt": null,
        "Gossip": {"Encryption": {"Key": "AAECAwQFBgcICQoLDA0ODw==", "VerifyIncoming": true, "VerifyOutgoing": false},
            "RetryJoinLAN": ["127.0.0.1:8301"]},
        "TLS": {"VerifyOutgoing": true, "VerifyServerHostname": true, "CipherSuites": "", "MinVersion": "tls13"}}"#;

    #[test]
    fn a_server_cannot_make_the_client_run_a_command() {
        let mut received: Received = parse(CONSUL).unwrap();
        let expected = received.settings();
        received.gossip.servers.extend(["exec=id", r#"{{ "exec=id" }}"#].map(Str::new));
        assert_eq!(received.settings(), expected);
    }

    #[test]
    fn settings_that_consul_persisted_apply() {
        let flags = ["-data-dir=/nonexistent", "-bind=127.0.0.1"];
        let flags = config::flags::parse(&flags).unwrap();
        let received: Received = parse(CONSUL).unwrap();
        let c = config::load::load_over(&received.settings(), &flags).unwrap().config;
        assert!(c.acl.enabled && c.acl.default_policy == "deny" && c.acl.token_ttl.as_secs() == 11);
        assert_eq!(c.acl.tokens.agent.expose(), "secret");
        assert_eq!(Some(&c.gossip.encrypt), received.gossip_key());
        assert!(c.tls.verify_server_hostname && !c.gossip.encrypt_verify_outgoing);
        assert_eq!((&*c.tls.internal_rpc.min_version, &*c.join.lan[0]), ("TLSv1_3", "127.0.0.1:8301"));

        let saved = Saved::new(received, Enrolled::default(), SecretToken::default());
        assert_eq!(saved.check(&c.node, 1).unwrap_err(), "it belongs to node C1 in partition default of dc2");
        let node = NodeSettings { name: types::NodeName::new("C1"), datacenter: "dc2".into(), ..c.node };
        assert!(saved.check(&node, 1).unwrap_err().contains("expired"));
    }

    #[test]
    fn errors_do_not_quote_the_file() {
        let error = parse::<Saved>(r#"{"Config": "secret"}"#).err().unwrap();
        assert_eq!(error, "invalid JSON at line 1, column 19");
    }
}
