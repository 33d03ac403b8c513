//! Renders the admin API's `/certs` page from the proxy's TLS secrets. Does no I/O.

use api::time::rfc3339;
use connect_ca::CertFacts;
use proxy_plan::{KeyPair, Resource, SecretValue, Source};
use rustls_pki_types::{CertificateDer, pem::PemObject as _};
use serde_json::{Value as Json, json};

const DAY_SECONDS: i64 = 86_400;

/// Lists each leaf certificate together with all roots. As in Envoy, a chain or bundle is represented by one certificate.
pub(super) fn json(plans: &[Resource], unix_ms: u64) -> Json {
    let now = i64::try_from(unix_ms / 1000).unwrap_or(i64::MAX);
    let (mut roots, mut leaves) = (Vec::new(), Vec::new());
    for plan in plans {
        let Resource::Secret(secret) = plan else { continue };
        match &secret.value {
            // Show the root that expires last, because after a rotation the bundle may still hold an expired root.
            SecretValue::Roots(pem) => {
                roots.extend(details(pem, now).max_by_key(|(end, _)| *end).map(|(_, root)| root));
            }
            SecretValue::Certificate(KeyPair { chain: Source::Inline(pem), .. }) => {
                leaves.extend(details(pem, now).next().map(|(_, leaf)| leaf));
            }
            SecretValue::Certificate(_) => {}
        }
    }
    let entries = leaves.into_iter().map(|leaf| json!({ "ca_cert": roots, "cert_chain": [leaf] }));
    json!({ "certificates": Vec::from_iter(entries) })
}

/// Returns the expiry time and the JSON description of each certificate in `pem`.
fn details(pem: &str, now: i64) -> impl Iterator<Item = (i64, Json)> {
    CertificateDer::pem_slice_iter(pem.as_bytes()).flatten().filter_map(move |der| {
        let facts = CertFacts::read(&der).ok()?;
        let serial = x509_parser::parse_x509_certificate(&der).ok()?.1.serial.to_str_radix(16);
        let uris = facts.uris.iter().map(|uri| json!({ "uri": uri }));
        let names = uris.chain(facts.dns_names.iter().map(|name| json!({ "dns": name })));
        let description = json!({
            "path": "<inline>",
            "serial_number": serial,
            "subject_alt_names": Vec::from_iter(names),
            "days_until_expiration": (facts.not_after.saturating_sub(now).max(0) / DAY_SECONDS).to_string(),
            "valid_from": rfc3339(facts.not_before.saturating_mul(1000)),
            "expiration_time": rfc3339(facts.not_after.saturating_mul(1000)),
        });
        Some((facts.not_after, description))
    })
}
