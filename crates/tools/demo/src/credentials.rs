//! The gossip key, the agent CA and the ACL tokens of one run.

use crate::{
    Error,
    layout::{self, Kind, Process},
};
use base64::Engine as _;
use connect_ca::{AgentCa, AgentCert, Issued, KeyPair, Role};
use runtime::{SystemClock, WallClock as _};
use serde_json::{Value, json};
use types::SecretToken;
use uuid::Uuid;

const DOMAIN: &str = "consul";
const VALID_DAYS: i64 = 365;

/// An ACL token. Its secret is chosen in advance, so that all files can be written before any agent runs.
pub(crate) struct Token {
    /// The name of the process that has it.
    holder: String,
    /// Its key in an agent's `acl.tokens`, or `proxy`.
    purpose: &'static str,
    pub(crate) accessor: Uuid,
    secret: SecretToken,
    /// The fields that grant its permissions.
    grants: Value,
}

impl Token {
    /// The body of the request that creates the token.
    pub(crate) fn definition(&self) -> Value {
        let mut body = self.grants.clone();
        body["AccessorID"] = self.accessor.to_string().into();
        body["SecretID"] = self.secret.expose().into();
        body["Description"] = format!("{}: {}", self.holder, self.purpose).into();
        body
    }
}

pub(crate) struct Credentials {
    pub(crate) management: SecretToken,
    pub(crate) ca: Issued,
    gossip_key: SecretToken,
    tokens: Vec<Token>,
}

impl Credentials {
    pub(crate) fn generate() -> Result<Self, Error> {
        let spec = AgentCa {
            domain: DOMAIN,
            common_name: "",
            cluster_id: "",
            name_constraints: None,
            days: VALID_DAYS,
            serial: rand::random(),
            now: unix_seconds(),
        };
        let ca = connect_ca::agent_ca(&new_key()?, &spec).map_err(Error::other("create the agent CA"))?;
        let gossip_key = base64::engine::general_purpose::STANDARD.encode(rand::random::<[u8; 32]>());
        let mut tokens = Vec::new();
        for process in layout::processes() {
            tokens.extend(needs(&process).into_iter().map(|(purpose, grants)| {
                let holder = process.name.clone();
                Token { holder, purpose, accessor: Uuid::new_v4(), secret: new_secret(), grants }
            }));
        }
        Ok(Self { management: new_secret(), ca, gossip_key: SecretToken::new(gossip_key), tokens })
    }

    pub(crate) fn certificate(&self, agent: &Process) -> Result<Issued, Error> {
        let is_server = matches!(agent.kind, Kind::Server);
        let spec = AgentCert {
            role: if is_server { Role::Server } else { Role::Client },
            datacenter: &agent.host.datacenter_name(),
            domain: DOMAIN,
            node: if is_server { agent.node() } else { "" },
            dns_names: &[],
            addresses: &[],
            days: VALID_DAYS,
            serial: rand::random(),
            now: unix_seconds(),
        };
        connect_ca::agent_cert(&new_key()?, &self.ca.cert_pem, self.ca.key_pem.expose(), &spec)
            .map_err(Error::other(format!("create the certificate of {}", agent.name)))
    }

    /// The secret of a proxy's token.
    pub(crate) fn of_proxy(&self, proxy: &Process) -> Option<&SecretToken> {
        self.held_by(proxy).find(|token| token.purpose == "proxy").map(|token| &token.secret)
    }

    /// The tokens that are created through the API. The primary's servers create their own agent tokens.
    pub(crate) fn to_create(&self) -> impl Iterator<Item = &Token> {
        let initial: Vec<Uuid> = self.initial_tokens().map(|(_, token)| token.accessor).collect();
        self.tokens.iter().filter(move |token| !initial.contains(&token.accessor))
    }

    /// The text of an agent's `secrets.hcl`.
    pub(crate) fn secrets_file(&self, agent: &Process) -> String {
        let line = |key: &str, secret: &SecretToken| format!("{key} = \"{}\"\n", secret.expose());
        let mut text = "# Generated for one run of the demo. Never reuse these secrets.\n".to_owned();
        text += &line("encrypt", &self.gossip_key);
        text += "\nacl {\n  tokens {\n";
        for token in self.held_by(agent) {
            text += &line(&format!("    {}", token.purpose), &token.secret);
        }
        if agent.is_primary_server() {
            text += "\n    # The first leader creates these tokens.\n";
            text += &line("    initial_management", &self.management);
            text += "    initial_nodes {\n";
            for (server, token) in self.initial_tokens() {
                text += &line(&format!("      {}", server.node()), &token.secret);
            }
            text += "    }\n";
        }
        text + "  }\n}\n"
    }

    fn held_by(&self, process: &Process) -> impl Iterator<Item = &Token> + use<'_> {
        let name = process.name.clone();
        self.tokens.iter().filter(move |token| token.holder == name)
    }

    fn initial_tokens(&self) -> impl Iterator<Item = (Process, &Token)> {
        layout::processes().into_iter().filter(Process::is_primary_server).filter_map(|server| {
            let token = self.held_by(&server).find(|token| token.purpose == "agent")?;
            Some((server, token))
        })
    }
}

/// The purpose and the permissions of each token that a process needs.
fn needs(process: &Process) -> Vec<(&'static str, Value)> {
    let datacenter = process.host.datacenter_name();
    let policy = |name: &str| json!({"Policies": [{"Name": name}]});
    if let Some(service) = process.proxied_service() {
        let grants = match process.kind {
            Kind::MeshGateway => policy(service),
            _ => json!({"ServiceIdentities": [{"ServiceName": service}]}),
        };
        return vec![("proxy", grants)];
    }
    if !process.is_agent() {
        return Vec::new();
    }
    let mut all = vec![
        ("agent", json!({"NodeIdentities": [{"NodeName": process.node(), "Datacenter": datacenter}]})),
        ("dns", json!({"TemplatedPolicies": [{"TemplateName": "builtin/dns"}]})),
    ];
    if matches!(process.kind, Kind::Client) {
        let mut services: Vec<_> = process.proxies().iter().filter_map(Process::proxied_service).collect();
        services.dedup();
        let identities =
            services.iter().map(|name| json!({"ServiceName": name, "Datacenters": [datacenter]}));
        all.push((
            "config_file_service_registration",
            json!({"ServiceIdentities": Value::from_iter(identities)}),
        ));
    } else if !process.is_in_primary() {
        all.push(("replication", policy("replication")));
    }
    all
}

fn new_secret() -> SecretToken {
    SecretToken::new(Uuid::new_v4().to_string())
}

fn new_key() -> Result<KeyPair, Error> {
    connect_ca::generate_key().map_err(Error::other("generate a private key"))
}

fn unix_seconds() -> i64 {
    (SystemClock.unix_ms() / 1000).cast_signed()
}
