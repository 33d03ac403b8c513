//! Peering tokens, and the secrets that authenticate a dialer.

use crate::{
    addresses,
    error::{Failure, excerpt},
    limits::{ADDRESSES_MAX, TOKEN_BYTES_MAX},
    message::{Locality, RemoteInfo},
    names::{server_name, server_trust_domain},
    read,
    resource::check_roots,
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use catalog::Store;
use serde::{Deserialize, Serialize};
use std::hint::black_box;
use types::{
    SecretToken, Str,
    peering::{Peering, Remote},
};

/// Longest ID or secret that a peer may issue, in bytes.
pub const SECRET_LEN_MAX: usize = 256;

/// A peering token, which an acceptor issues to a dialer.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Token {
    /// The acceptor's CA roots.
    pub roots: Vec<Str>,
    /// Addresses set by the acceptor's operator.
    pub manual_addresses: Vec<Str>,
    /// Addresses of the acceptor's servers or gateways.
    pub addresses: Vec<Str>,
    /// TLS server name of the acceptor's servers.
    pub server_name: Str,
    /// ID of the acceptor's peering record.
    pub peer_id: Str,
    /// The establishment secret.
    pub secret: SecretToken,
    /// The acceptor's location.
    pub remote: Remote,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Json {
    #[serde(rename = "CA")]
    ca: Option<Vec<Str>>,
    manual_server_addresses: Option<Vec<Str>>,
    server_addresses: Option<Vec<Str>>,
    server_name: Str,
    #[serde(rename = "PeerID")]
    peer_id: Str,
    establishment_secret: SecretToken,
    remote: JsonRemote,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct JsonRemote {
    partition: String,
    datacenter: String,
    locality: Option<JsonLocality>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct JsonLocality {
    #[serde(alias = "region")]
    region: String,
    #[serde(alias = "zone")]
    zone: String,
}

impl Token {
    /// Builds a peering token for this cluster. The caller must still set its peering ID and secret.
    ///
    /// # Errors
    /// The message for the client: the CA is not ready, or there is no valid address.
    pub fn new(
        store: &Store,
        remote: Remote,
        servers: &[Str],
        manual_addresses: Vec<Str>,
    ) -> Result<Self, Str> {
        check_addresses(&manual_addresses)?;
        let ca = read::roots(store).ok_or_else(|| Failure::NoCa.to_string())?;
        if servers.is_empty() {
            return Err("a grpc_tls port must be specified in the configuration for all servers".into());
        }
        let addresses = addresses::advertised(store, servers);
        if addresses.is_empty() && manual_addresses.is_empty() {
            return Err("servers are configured to PeerThroughMeshGateways, but no mesh gateway instances are registered".into());
        }
        Ok(Self {
            roots: ca.roots.into_iter().map(|root| root.root_cert).collect(),
            manual_addresses,
            addresses,
            server_name: server_name(&remote.datacenter, &ca.trust_domain),
            remote,
            ..Self::default()
        })
    }

    /// Encodes the token for the operator to pass to the dialer.
    pub fn encode(&self) -> SecretToken {
        let list = |list: &[Str]| (!list.is_empty()).then(|| list.to_vec());
        let RemoteInfo { partition, datacenter, locality } = (&self.remote).into();
        let locality = locality.map(|Locality { region, zone }| JsonLocality { region, zone });
        let json = Json {
            ca: list(&self.roots),
            manual_server_addresses: list(&self.manual_addresses),
            server_addresses: list(&self.addresses),
            server_name: self.server_name.clone(),
            peer_id: self.peer_id.clone(),
            establishment_secret: self.secret.clone(),
            remote: JsonRemote { partition, datacenter, locality },
        };
        SecretToken::new(STANDARD.encode(serde_json::to_vec(&json).expect("strings serialize")))
    }

    /// Decodes and validates a token.
    ///
    /// # Errors
    /// The message for the client. It never contains the secret.
    pub fn decode(text: &str) -> Result<Self, Str> {
        if text.len() > TOKEN_BYTES_MAX {
            return Err(format!("peering token is longer than {TOKEN_BYTES_MAX} bytes").into());
        }
        let text = text.trim().replace(['\r', '\n'], "");
        let bytes = STANDARD.decode(&text).map_err(|_base64| {
            let foreign = text.find(|c: char| !c.is_ascii_alphanumeric() && !"+/=".contains(c));
            let at = foreign.unwrap_or(text.len() / 4 * 4);
            format!("failed to decode token: illegal base64 data at input byte {at}")
        })?;
        let json: Json = serde_json::from_slice(&bytes)
            .map_err(|e| format!("failed to decode token: invalid JSON at column {}", e.column()))?;
        let JsonRemote { partition, datacenter, locality } = json.remote;
        let locality = locality.map(|JsonLocality { region, zone }| Locality { region, zone });
        let token = Self {
            roots: json.ca.unwrap_or_default(),
            manual_addresses: json.manual_server_addresses.unwrap_or_default(),
            addresses: json.server_addresses.unwrap_or_default(),
            server_name: json.server_name,
            peer_id: json.peer_id,
            secret: json.establishment_secret,
            remote: RemoteInfo { partition, datacenter, locality }.into(),
        };
        token.validate().map(|()| token)
    }

    fn validate(&self) -> Result<(), Str> {
        if self.addresses.is_empty() && self.manual_addresses.is_empty() {
            return Err("peering token server addresses value is empty".into());
        }
        check_addresses(&self.addresses)?;
        check_addresses(&self.manual_addresses)?;
        // Require CA roots. Consul dials in plaintext if a token has none, but that would expose the peering secrets.
        check_roots(&self.roots).map_err(|why| format!("peering token CA value is invalid: {why}"))?;
        let problem = if self.server_name.is_empty() {
            "server name value is empty"
        } else if server_trust_domain(&self.server_name).is_none() {
            // Local mesh gateways route on the server name, so require a form that cannot collide with a service's SNI.
            "server name must have the form server.<datacenter>.peering.<trust domain>"
        } else if self.peer_id.is_empty() {
            "peer ID value is empty"
        } else if self.peer_id.len().max(self.secret.expose().len()) > SECRET_LEN_MAX {
            "peer ID or secret is too long"
        } else {
            return Ok(());
        };
        Err(format!("peering token {problem}").into())
    }

    /// Whether the servers of this datacenter issued this token.
    pub fn is_own(&self, store: &Store, datacenter: &str) -> bool {
        read::roots(store).is_some_and(|ca| {
            server_name(datacenter, &ca.trust_domain).eq_ignore_ascii_case(&self.server_name)
        })
    }

    /// Builds the dialer's peering record from the token, leaving the local ID, name, partition and metadata unset.
    pub fn peering(&self) -> Peering {
        Peering {
            peer_id: self.peer_id.clone(),
            peer_ca_pems: self.roots.clone(),
            peer_server_name: self.server_name.clone(),
            peer_server_addresses: self.addresses.clone(),
            manual_server_addresses: self.manual_addresses.clone(),
            remote: self.remote.clone(),
            ..Peering::default()
        }
    }
}

fn check_addresses(list: &[Str]) -> Result<(), Str> {
    if list.len() > ADDRESSES_MAX {
        return Err(format!("more than {ADDRESSES_MAX} peering server addresses").into());
    }
    match list.iter().find(|address| addresses::split(address).is_none()) {
        Some(address) => Err(format!("{} is not a valid peering server address", excerpt(address)).into()),
        None => Ok(()),
    }
}

/// Compares secrets in a time that depends only on their lengths. An empty secret never matches.
pub fn matches(stored: &SecretToken, presented: &SecretToken) -> bool {
    let (stored, presented) = (stored.expose().as_bytes(), presented.expose().as_bytes());
    let difference = stored.iter().zip(presented).fold(0, |bits, (a, b)| black_box(bits | (a ^ b)));
    !stored.is_empty() && stored.len() == presented.len() && difference == 0
}

/// The secret with which a dialer opened a stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Credential {
    /// The active stream secret.
    Active,
    /// A newly issued stream secret on its first use. The acceptor must now make it the active secret.
    Pending,
}

/// Authenticates the `Open` message for the peering `id`, even if that peering is being deleted.
///
/// # Errors
/// The reason to refuse the stream.
pub fn authenticate(store: &Store, id: &str, secret: &SecretToken) -> Result<Credential, Failure> {
    let Some((peering, secrets)) = store.peering(id).zip(store.peering_secrets(id)) else {
        return Err(Failure::UnknownPeering(excerpt(id)));
    };
    if peering.is_dialer() {
        return Err(Failure::Protocol(
            "expected PeerID to be empty; the wrong end of peering is being dialed".into(),
        ));
    }
    match (matches(&secrets.active, secret), matches(&secrets.pending, secret)) {
        (false, false) if !peering.is_live() => Err(Failure::Ended),
        (false, false) => Err(Failure::StreamSecret),
        _ if store.ca().is_none() => Err(Failure::NoCa),
        (true, _) => Ok(Credential::Active),
        (false, true) => Ok(Credential::Pending),
    }
}
