//! Decides when the servers' certificate must be replaced.

use serde::Deserialize;
use std::net::IpAddr;

/// The validity of a new server certificate.
pub const SERVER_DAYS: i64 = 5 * 365;
/// The validity of a new CA.
pub const CA_DAYS: i64 = 10 * 365;
/// An upgrade renews a certificate that expires within this time.
const RENEW_SECONDS: i64 = 365 * 86_400;

/// The certificate that the servers need.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ServerCert {
    /// The name of the Secret that stores the certificate and key as `tls.crt` and `tls.key`.
    pub secret: String,
    /// The datacenter.
    pub datacenter: String,
    /// DNS SANs in addition to `server.<datacenter>.<domain>` and `localhost`.
    pub dns_names: Vec<String>,
    /// IP SANs in addition to `127.0.0.1`.
    pub addresses: Vec<IpAddr>,
}

/// The servers' current certificate.
#[derive(Clone, Debug)]
pub struct Existing {
    /// Whether the current CA signed the certificate.
    pub trusted: bool,
    /// The DNS SANs.
    pub dns_names: Vec<String>,
    /// The IP SANs.
    pub addresses: Vec<IpAddr>,
    /// The expiry time in Unix seconds.
    pub not_after: i64,
}

impl ServerCert {
    /// Returns the reason to replace `existing`, or `None` if it can be kept.
    pub fn outdated(&self, existing: &Existing, now: i64) -> Option<String> {
        if existing.not_after - now < RENEW_SECONDS {
            return Some("it expires within a year".to_owned());
        }
        if !existing.trusted {
            return Some("another CA signed it".to_owned());
        }
        let name = self.dns_names.iter().find(|name| !existing.dns_names.contains(name)).cloned();
        let address = self.addresses.iter().find(|address| !existing.addresses.contains(address));
        name.or(address.map(IpAddr::to_string)).map(|missing| format!("it is not valid for {missing}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_kept_until_it_no_longer_serves() {
        let (dns_names, addresses) = (vec!["consul-server".to_owned()], vec![IpAddr::from([10, 0, 0, 1])]);
        let good = Existing { trusted: true, dns_names, addresses, not_after: 2 * RENEW_SECONDS };
        let (dns_names, addresses) = (good.dns_names.clone(), good.addresses.clone());
        let wanted = ServerCert { dns_names, addresses, ..ServerCert::default() };
        assert_eq!(wanted.outdated(&good, 0), None);

        let reason = |existing| wanted.outdated(&existing, 0).unwrap();
        assert_eq!(reason(Existing { not_after: 5, ..good.clone() }), "it expires within a year");
        assert_eq!(reason(Existing { trusted: false, ..good.clone() }), "another CA signed it");
        assert_eq!(
            reason(Existing { dns_names: vec![], ..good.clone() }),
            "it is not valid for consul-server"
        );
        assert_eq!(reason(Existing { addresses: vec![], ..good }), "it is not valid for 10.0.0.1");
    }
}
