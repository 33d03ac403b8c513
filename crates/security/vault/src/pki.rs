//! Calls on one mount of the PKI secrets engine. Certificates and CSRs are PEM.

use crate::{
    Client, Error,
    client::{TIMEOUT, parse},
    transport::Request,
};
use connect_ca::{Csr, KeyKind, SpiffeId, VaultMount};
use reqwest::Method;
use serde_json::{Value, json};
use std::time::Duration;

/// The PKI role that signs leaves. It is separate from Consul's `leaf-cert` role, which copies names from the CSR and is left untouched.
const ROLE: &str = "praetor-leaf";
/// The PKI role that copies SANs from the CSR, for names that Vault rejects in `alt_names`.
const CSR_ROLE: &str = "praetor-leaf-csr";
/// Timeout of a call that generates a key; RSA keys take seconds.
const KEY_TIMEOUT: Duration = Duration::from_secs(30);

/// A handle for calls to one PKI mount.
#[derive(Clone, Copy, Debug)]
pub struct Pki<'a> {
    /// The Vault client.
    pub client: &'a Client,
    /// The PKI mount.
    pub mount: &'a VaultMount,
}

/// A CA certificate to create.
#[derive(Clone, Debug)]
pub struct NewCa {
    /// The common name, which is the only subject attribute.
    pub common_name: String,
    /// The SPIFFE ID, which is the only SAN.
    pub id: SpiffeId,
    /// The requested lifetime. The mount and the issuer may cap it.
    pub ttl: Duration,
}

/// A CA certificate in a mount, with the ID of its key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Issuer {
    /// Vault's ID of the issuer.
    pub id: String,
    /// Vault's ID of the issuer's private key. Empty if Vault has only the certificate.
    pub key_id: String,
    /// The CA certificate, in PEM.
    pub certificate: String,
    /// Whether Vault can sign with this issuer: it has the key, its usage allows issuing, and it is not revoked.
    pub can_sign: bool,
}

impl NewCa {
    fn params(&self) -> Value {
        json!({
            "common_name": self.common_name, "exclude_cn_from_sans": true, "uri_sans": [self.id.to_string()],
            "ttl": seconds(self.ttl),
        })
    }

    fn params_with_key(&self, key: KeyKind) -> Value {
        let mut params = self.params();
        params["key_type"] = key.name().into();
        params["key_bits"] = key.bits.into();
        params
    }
}

impl Pki<'_> {
    /// Returns the default issuer's CA chain; `None` if the mount has no issuer or does not exist.
    pub async fn ca_chain(&self) -> Result<Option<String>, Error> {
        let own = match self.call(Method::GET, "ca/pem", None, TIMEOUT).await {
            Err(error) if error.has_status(404) => return Ok(None),
            own => own?,
        };
        if own.trim().is_empty() {
            return Ok(None);
        }
        let chain = self.call(Method::GET, "ca_chain", None, TIMEOUT).await?;
        Ok(Some(if chain.trim_start().starts_with(own.trim()) { chain } else { own }))
    }

    /// Generates a self-signed root. Creates the mount if it does not exist.
    pub async fn generate_root(&self, ca: &NewCa, key: KeyKind) -> Result<(), Error> {
        self.generate("root/generate/internal", ca.params_with_key(key), ca.ttl).await.map(drop)
    }

    /// Generates an intermediate's key, and returns the key ID and a CSR. Creates the mount with `max_ttl` if it does not exist.
    pub async fn generate_intermediate(
        &self,
        ca: &NewCa,
        key: KeyKind,
        max_ttl: Duration,
    ) -> Result<(String, String), Error> {
        let data = self.generate("intermediate/generate/internal", ca.params_with_key(key), max_ttl).await?;
        Ok((id(&data["key_id"])?, text(&data, "csr")?))
    }

    async fn generate(&self, path: &str, params: Value, max_ttl: Duration) -> Result<Value, Error> {
        let generate = || self.data(Method::POST, path, Some(params.clone()), KEY_TIMEOUT);
        match generate().await {
            Err(error) if error.has_status(404) => {}
            other => return other,
        }
        let request = Request {
            method: Method::POST,
            namespace: &self.mount.namespace,
            path: format!("sys/mounts/{}", self.mount.path),
            body: Some(json!({
                "type": "pki", "description": "Praetor mesh CA", "config": { "max_lease_ttl": seconds(max_ttl) },
            })),
        };
        self.client.call(&request, TIMEOUT).await?;
        generate().await
    }

    /// Signs the key of `csr` as a CA that may sign only leaves. The names are taken from `ca`, not from the CSR.
    pub async fn sign_intermediate(&self, csr: &str, ca: &NewCa) -> Result<String, Error> {
        let mut params = ca.params();
        params["csr"] = csr.into();
        params["max_path_length"] = 0.into();
        text(&self.post("root/sign-intermediate", params).await?, "certificate")
    }

    /// Cross-signs a self-issued certificate. The token needs `sudo`.
    pub async fn sign_self_issued(&self, certificate: &str) -> Result<String, Error> {
        text(&self.post("root/sign-self-issued", json!({ "certificate": certificate })).await?, "certificate")
    }

    /// Imports the signed certificate for a key created by [`Self::generate_intermediate`]. Vault makes it the default issuer only if it is
    /// the mount's first.
    pub async fn import_issuer(&self, certificate: &str) -> Result<(), Error> {
        self.post("intermediate/set-signed", json!({ "certificate": certificate })).await.map(drop)
    }

    /// The IDs of all issuers; none if the mount does not exist.
    pub async fn issuer_ids(&self) -> Result<Vec<String>, Error> {
        match self.data(Method::GET, "issuers?list=true", None, TIMEOUT).await {
            Err(error) if error.has_status(404) => Ok(Vec::new()),
            data => data?["keys"].as_array().into_iter().flatten().map(id).collect(),
        }
    }

    /// Reads an issuer.
    pub async fn issuer(&self, issuer_id: &str) -> Result<Issuer, Error> {
        let data = self.data(Method::GET, &format!("issuer/{issuer_id}"), None, TIMEOUT).await?;
        let key_id = if data["key_id"] == "" { String::new() } else { id(&data["key_id"])? };
        let issues = data["usage"].as_str().is_none_or(|usage| usage.contains("issuing-certificates"));
        let can_sign = !key_id.is_empty() && issues && data["revoked"] != true;
        Ok(Issuer { id: issuer_id.to_owned(), key_id, certificate: text(&data, "certificate")?, can_sign })
    }

    /// Deletes an issuer and its key. If it was the mount's default issuer, `successor` becomes the default.
    pub async fn delete_issuer(&self, issuer: &Issuer, successor: &str) -> Result<(), Error> {
        if self.data(Method::GET, "config/issuers", None, TIMEOUT).await?["default"] == issuer.id.as_str() {
            self.post("config/issuers", json!({ "default": successor })).await?;
        }
        self.call(Method::DELETE, &format!("issuer/{}", issuer.id), None, TIMEOUT).await?;
        self.delete_key(&issuer.key_id).await
    }

    /// Deletes a key. Vault refuses while an issuer uses it.
    pub async fn delete_key(&self, key_id: &str) -> Result<(), Error> {
        self.call(Method::DELETE, &format!("key/{key_id}"), None, TIMEOUT).await.map(drop)
    }

    /// Writes the PKI role for [`Self::sign_leaf`]. The role takes only the public key from a CSR, not its names.
    pub async fn write_leaf_role(&self) -> Result<(), Error> {
        self.write_role(ROLE, false).await
    }

    async fn write_role(&self, name: &str, use_csr_sans: bool) -> Result<(), Error> {
        let role = json!({
            "use_csr_sans": use_csr_sans, "use_csr_common_name": false, "serial_number_source": "json", "require_cn": false,
            "allow_any_name": true, "enforce_hostnames": false, "allowed_uri_sans": ["spiffe://*"], "key_type": "any",
            "no_store": true,
        });
        self.post(&format!("roles/{name}"), role).await.map(drop)
    }

    /// Signs a leaf for `id` and the DNS names and addresses in `checked`, which is the parsed form of `csr`.
    /// Each name must pass [`is_host_name`].
    pub async fn sign_leaf(
        &self,
        issuer_id: &str,
        (csr, checked): (&str, &Csr),
        id: &SpiffeId,
        ttl: Duration,
    ) -> Result<String, Error> {
        // Allow host names only: Vault splits `alt_names` at commas, and treats a name with `@` as an email address.
        if let Some(name) = checked.dns_names.iter().find(|name| !is_host_name(name)) {
            return Err(Error::Unusable(format!("CSR SAN is not a DNS name: {name:?}")));
        }
        let params = json!({
            "csr": csr, "uri_sans": [id.to_string()], "alt_names": checked.dns_names.join(","),
            "ip_sans": checked.addresses.iter().map(ToString::to_string).collect::<Vec<_>>(), "ttl": seconds(ttl),
        });
        text(&self.post(&format!("issuer/{issuer_id}/sign/{ROLE}"), params).await?, "certificate")
    }

    /// Signs a leaf with the SANs of `csr`, which need not be host names. The caller must have validated the SANs.
    pub async fn sign_leaf_as_requested(
        &self,
        issuer_id: &str,
        csr: &str,
        ttl: Duration,
    ) -> Result<String, Error> {
        // Few meshes need `CSR_ROLE`, so it is written on demand.
        self.write_role(CSR_ROLE, true).await?;
        let params = json!({ "csr": csr, "ttl": seconds(ttl) });
        text(&self.post(&format!("issuer/{issuer_id}/sign/{CSR_ROLE}"), params).await?, "certificate")
    }

    async fn post(&self, path: &str, body: Value) -> Result<Value, Error> {
        self.data(Method::POST, path, Some(body), TIMEOUT).await
    }

    async fn data(
        &self,
        method: Method,
        path: &str,
        body: Option<Value>,
        timeout: Duration,
    ) -> Result<Value, Error> {
        let mut response = parse(&self.call(method, path, body, timeout).await?)?;
        Ok(response.get_mut("data").map(Value::take).unwrap_or_default())
    }

    async fn call(
        &self,
        method: Method,
        path: &str,
        body: Option<Value>,
        timeout: Duration,
    ) -> Result<String, Error> {
        let (namespace, path) = (&self.mount.namespace, format!("{}/{path}", self.mount.path));
        self.client.call(&Request { method, namespace, path, body }, timeout).await
    }
}

/// Whether Vault accepts a name in `alt_names`: a host name (RFC 1123), optionally below a wildcard.
pub fn is_host_name(name: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-')
            && label.trim_matches('-') == label
    };
    name.len() <= 253 && name.strip_prefix("*.").unwrap_or(name).split('.').all(is_label)
}

fn seconds(duration: Duration) -> String {
    // Send at least 1 s, because Vault treats 0 as its default TTL.
    format!("{}s", duration.as_secs().max(1))
}

fn text(data: &Value, field: &str) -> Result<String, Error> {
    data[field].as_str().map(str::to_owned).ok_or_else(|| Error::Malformed(format!("{field} is missing")))
}

/// Validates an ID from a response, because it becomes part of a request path.
fn id(value: &Value) -> Result<String, Error> {
    let id =
        value.as_str().filter(|id| !id.is_empty() && id.chars().all(|c| c.is_ascii_hexdigit() || c == '-'));
    id.map(str::to_owned)
        .ok_or_else(|| Error::Malformed("an ID is missing; Vault 1.11 or later is required".into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_host_names_are_sent_as_alt_names() {
        assert!(["localhost", "Shop-1.example", "*.ingress.dc1.consul"].into_iter().all(is_host_name));
        for name in
            ["old_shop.example", "a,b", "a@b", "-a.example", "a..b", "a.*.b", "*", "", &"a".repeat(64)]
        {
            assert!(!is_host_name(name), "{name}");
        }
    }
}
