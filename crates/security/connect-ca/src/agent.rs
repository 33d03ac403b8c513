//! Generates agent TLS certificates and their CA, for `tls ca create` and `tls cert create`.

use crate::{issuer::Authority, key_text, root::CaError};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, DnValue, ExtendedKeyUsagePurpose,
    GeneralSubtree, IsCa, KeyIdMethod, KeyPair, KeyUsagePurpose, NameConstraints, PublicKeyData as _,
    SanType, SerialNumber,
};
use sha2::{Digest as _, Sha256};
use std::net::{IpAddr, Ipv4Addr};
use time::OffsetDateTime;
use types::SecretToken;

const DAY_S: i64 = 86_400;
/// OID of the `streetAddress` attribute.
const STREET: [u64; 4] = [2, 5, 4, 9];
const POSTAL_CODE: [u64; 4] = [2, 5, 4, 17];

/// A certificate and its key, both PEM.
#[derive(Clone, Debug)]
pub struct Issued {
    /// The certificate, as a PEM `CERTIFICATE` block.
    pub cert_pem: String,
    /// The private key, as a PEM `EC PRIVATE KEY` block.
    pub key_pem: SecretToken,
}

/// Parameters for a new agent CA.
#[derive(Clone, Copy, Debug)]
pub struct AgentCa<'a> {
    /// The cluster's DNS domain, such as `consul`.
    pub domain: &'a str,
    /// The common name. If it is empty, one is generated from the serial number.
    pub common_name: &'a str,
    /// Adds the URI SAN `spiffe://<id>.<domain>` unless empty.
    pub cluster_id: &'a str,
    /// If set, adds name constraints that permit only the domain, `localhost` and these names.
    pub name_constraints: Option<&'a [String]>,
    /// Days of validity.
    pub days: i64,
    /// Random serial number.
    pub serial: u128,
    /// The current time, in Unix seconds.
    pub now: i64,
}

/// The role of a certificate's holder.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    /// A server.
    Server,
    /// A client agent.
    Client,
    /// A command-line client.
    Cli,
}

impl Role {
    /// The first DNS label of the certificate's name.
    pub fn label(self) -> &'static str {
        match self {
            Self::Server => "server",
            Self::Client => "client",
            Self::Cli => "cli",
        }
    }
}

/// Parameters for a new agent certificate.
#[derive(Clone, Copy, Debug)]
pub struct AgentCert<'a> {
    /// The holder's role.
    pub role: Role,
    /// The agent's datacenter.
    pub datacenter: &'a str,
    /// The Consul DNS domain.
    pub domain: &'a str,
    /// A server's node name. If not empty, the SAN `<node>.server.<dc>.<domain>` is added.
    pub node: &'a str,
    /// Additional DNS SANs; not used for CLI certificates.
    pub dns_names: &'a [String],
    /// Additional IP SANs; not used for CLI certificates.
    pub addresses: &'a [String],
    /// Days of validity.
    pub days: i64,
    /// Random serial number.
    pub serial: u128,
    /// The current time, in Unix seconds.
    pub now: i64,
}

/// An error in creating an agent certificate.
#[derive(Debug, thiserror::Error)]
pub enum AgentCertError {
    /// The CA's key file cannot be parsed.
    #[error("failed to parse the CA key: no EC, RSA or Ed25519 private key in PEM form")]
    Key,
    /// The CA's certificate file cannot be parsed.
    #[error("failed to parse the CA: no certificate in PEM form")]
    Ca,
    /// The CA's key does not match its certificate.
    #[error("failed to create certificate: the CA's certificate does not match its key")]
    Pair,
    /// The CA's subject cannot be reproduced byte for byte as the issuer name.
    #[error(
        "failed to create certificate: the CA's name has parts that are not UTF-8, printable or IA5 text"
    )]
    CaName,
    /// An invalid IP address.
    #[error("failed to parse certificate: additional IP address {0:?} is not an address")]
    Address(String),
    /// `rcgen` failed, or a time is out of range.
    #[error("failed to create certificate: {0}")]
    Certificate(#[from] CaError),
}

impl From<rcgen::Error> for AgentCertError {
    fn from(e: rcgen::Error) -> Self {
        Self::Certificate(e.into())
    }
}

/// Creates a self-signed CA with the P-256 `key`.
///
/// # Errors
/// [`CaError`] for a time out of range, an invalid domain or another key type.
pub fn agent_ca(key: &KeyPair, ca: &AgentCa<'_>) -> Result<Issued, CaError> {
    let mut params = base_params(key, ca.now, ca.days, ca.serial)?;
    let mut name = DistinguishedName::new();
    name.push(DnType::CountryName, DnValue::PrintableString("US".try_into()?));
    name.push(DnType::StateOrProvinceName, "CA");
    name.push(DnType::LocalityName, "San Francisco");
    name.push(DnType::CustomDnType(STREET.to_vec()), "101 Second Street");
    name.push(DnType::CustomDnType(POSTAL_CODE.to_vec()), "94105");
    name.push(DnType::OrganizationName, "HashiCorp Inc.");
    let common = match ca.common_name {
        "" => format!("Consul Agent CA {}", ca.serial),
        given => given.to_owned(),
    };
    name.push(DnType::CommonName, common);
    params.distinguished_name = name;
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages =
        vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    if !ca.cluster_id.is_empty() {
        let id = format!("spiffe://{}.{}", ca.cluster_id, ca.domain);
        params.subject_alt_names = vec![SanType::URI(id.try_into()?)];
    }
    if let Some(more) = ca.name_constraints {
        let names = more.iter().map(String::as_str).chain([ca.domain, "localhost"]);
        params.name_constraints = Some(NameConstraints {
            permitted_subtrees: names.map(|n| GeneralSubtree::DnsName(n.to_owned())).collect(),
            excluded_subtrees: Vec::new(),
        });
    }
    issued(&params.self_signed(key)?, key)
}

/// Creates an agent certificate for the P-256 `key`, signed with the given PEM CA certificate and key.
///
/// # Errors
/// [`AgentCertError`], with a message for the operator.
pub fn agent_cert(
    key: &KeyPair,
    ca_pem: &str,
    ca_key_pem: &str,
    cert: &AgentCert<'_>,
) -> Result<Issued, AgentCertError> {
    let authority = Authority::read(ca_pem, ca_key_pem)?;
    let AgentCert { role, datacenter, domain, node, .. } = *cert;
    let own = format!("{}.{datacenter}.{domain}", role.label());
    let mut params = base_params(key, cert.now, cert.days, cert.serial)?;
    params.use_authority_key_identifier_extension = true;
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, own.as_str());
    params.distinguished_name = name;
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyEncipherment];
    params.extended_key_usages = match role {
        Role::Server => vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth],
        Role::Client => vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth],
        Role::Cli => Vec::new(),
    };
    let further = role != Role::Cli;
    let mut names: Vec<String> = if further { cert.dns_names.to_vec() } else { Vec::new() };
    if role == Role::Server && !node.is_empty() {
        names.push(format!("{node}.{own}"));
    }
    names.extend([own, "localhost".to_owned()]);
    for name in names {
        params.subject_alt_names.push(SanType::DnsName(name.try_into()?));
    }
    if further {
        for text in cert.addresses {
            let address: IpAddr = text.parse().map_err(|_bad| AgentCertError::Address(text.clone()))?;
            params.subject_alt_names.push(SanType::IpAddress(address));
        }
        params.subject_alt_names.push(SanType::IpAddress(Ipv4Addr::LOCALHOST.into()));
    }
    let made = params.signed_by(key, &authority.issuer)?;
    if !authority.is_named_by(made.der()) {
        return Err(AgentCertError::CaName);
    }
    Ok(issued(&made, key)?)
}

/// The parameters common to all agent certificates: validity, serial number and key ID.
fn base_params(key: &KeyPair, now: i64, days: i64, serial: u128) -> Result<CertificateParams, CaError> {
    let time = |s: i64| {
        OffsetDateTime::from_unix_timestamp(s).map_err(|e| CaError::Config(format!("time out of range: {e}")))
    };
    let mut params = CertificateParams::default();
    params.not_before = time(now)?;
    params.not_after = time(now.saturating_add(days.saturating_mul(DAY_S)))?;
    // RFC 5280 allows only four-digit years. The `time` crate does not enforce that if its `large-dates` feature is enabled.
    if params.not_after.year() > 9999 {
        return Err(CaError::Config("time out of range: it ends after the year 9999".into()));
    }
    params.serial_number = Some(SerialNumber::from(serial.to_be_bytes().to_vec()));
    params.key_identifier_method = KeyIdMethod::PreSpecified(Sha256::digest(key.der_bytes()).to_vec());
    Ok(params)
}

fn issued(cert: &rcgen::Certificate, key: &KeyPair) -> Result<Issued, CaError> {
    let key_pem =
        key_text::write(key).ok_or_else(|| CaError::Config("agent keys must use the curve P-256".into()))?;
    Ok(Issued { cert_pem: key_text::pem("CERTIFICATE", cert.der()), key_pem: SecretToken::new(key_pem) })
}

#[cfg(test)]
mod tests;
