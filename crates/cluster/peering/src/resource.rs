//! Encodes catalog rows as resources, and decodes and validates those of a peer.

pub(crate) mod decode;
pub(crate) mod encode;

use crate::{
    addresses,
    error::{Refusal, excerpt},
    limits::{ADDRESSES_MAX, ROOT_BYTES_MAX, ROOTS_MAX},
    names::is_host_name,
    wire::{Writer, fields},
};
use connect_ca::CertFacts;
use prost::bytes::Bytes;
use types::{
    Str,
    names::{DEFAULT, fold},
    peering::TrustBundle,
    record::{CheckServiceNode, status},
    validate::owner_name,
};

pub use encode::service as encode_service;

/// The name of an exported instance's single aggregated check. Also the suffix of that check's ID.
const OVERALL_CHECK: &str = "overall-check";
/// Prefix of the tagged addresses with virtual IPs, which mean nothing in another cluster.
pub(crate) const VIRTUAL_TAG: &str = "consul-virtual";

/// The worse of two statuses. Anything but `passing` and `warning` counts as `critical`.
fn worse(so_far: Option<&'static str>, next: &str) -> Option<&'static str> {
    Some(match (so_far, next) {
        (None | Some(status::PASSING), status::PASSING) => status::PASSING,
        (None | Some(status::PASSING | status::WARNING), status::PASSING | status::WARNING) => {
            status::WARNING
        }
        _ => status::CRITICAL,
    })
}

/// Returns the worst status of an instance's checks, if it has any.
///
/// Unlike Consul, this exports maintenance as `critical`.
/// An importing Consul would keep an instance with the status `maintenance` in its DNS answers.
pub(crate) fn worst_status(row: &CheckServiceNode) -> Option<&'static str> {
    row.checks.iter().fold(None, |so_far, check| worse(so_far, &check.status))
}

/// Encodes a list of service names or addresses.
pub fn encode_list<'a>(items: impl IntoIterator<Item = &'a str>) -> Bytes {
    let mut out = Writer::default();
    items.into_iter().for_each(|item| out.element(1, item));
    out.0.into()
}

/// Decodes a list of at most `max` service names or addresses.
pub(crate) fn decode_list<'a>(
    bytes: &'a [u8],
    what: &'static str,
    max: usize,
) -> Result<Vec<&'a str>, Refusal> {
    let mut items = Vec::new();
    fields(bytes, |field, value| match field {
        1 if items.len() == max => Err(Refusal::Limit(what, max)),
        1 => value.text().map(|item| items.push(item)),
        _ => Ok(()),
    })?;
    Ok(items)
}

pub(crate) fn decode_addresses(bytes: &[u8]) -> Result<Vec<Str>, Refusal> {
    let list = decode_list(bytes, "server addresses", ADDRESSES_MAX)?;
    match list.iter().find(|address| addresses::split(address).is_none()) {
        Some(address) => Err(Refusal::Invalid(format!("{:?} is not host:port", excerpt(address)))),
        None if list.is_empty() => Err(Refusal::invalid("the list is empty")),
        None => Ok(list.into_iter().map(Str::new).collect()),
    }
}

/// Encodes the trust bundle that a partition exports.
pub fn encode_bundle<'a>(
    trust_domain: &str,
    roots: impl IntoIterator<Item = &'a str>,
    partition: &str,
) -> Bytes {
    let mut out = Writer::default();
    out.text(1, trust_domain);
    roots.into_iter().for_each(|root| out.element(4, root));
    out.text(5, if partition == DEFAULT { "" } else { partition });
    out.0.into()
}

pub(crate) fn decode_bundle(bytes: &[u8]) -> Result<TrustBundle, Refusal> {
    let (mut domain, mut partition, mut roots) = ("", "", Vec::new());
    fields(bytes, |field, value| {
        match field {
            1 => domain = value.text()?,
            4 if roots.len() == ROOTS_MAX => return Err(Refusal::Limit("roots", ROOTS_MAX)),
            4 => roots.push(Str::new(value.text()?)),
            5 => partition = value.text()?,
            _ => {}
        }
        Ok(())
    })?;
    if !is_host_name(domain) || domain.contains('_') {
        return Err(Refusal::Invalid(format!("invalid trust domain {:?}", excerpt(domain))));
    }
    let partition = if partition.is_empty() { DEFAULT } else { partition };
    if owner_name("", partition).is_err() {
        return Err(Refusal::Invalid(format!("invalid partition {:?}", excerpt(partition))));
    }
    check_roots(&roots)?;
    Ok(TrustBundle {
        trust_domain: fold(domain),
        root_pems: roots,
        exported_partition: Str::new(partition),
        ..TrustBundle::default()
    })
}

/// Checks that each CA root's PEM contains only certificates. A malformed block would make Envoy reject the listener that trusts the root.
pub(crate) fn check_roots(roots: &[Str]) -> Result<(), Refusal> {
    const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
    const END: &str = "-----END CERTIFICATE-----";
    let is_certificate = |block: &str| {
        let body = block
            .trim_start_matches(['\r', '\n'])
            .strip_prefix(BEGIN)
            .and_then(|rest| rest.strip_suffix(END));
        let is_base64 = |b: u8| b.is_ascii_alphanumeric() || b"+/=\r\n".contains(&b);
        body.is_some_and(|body| body.bytes().all(is_base64) && body.ends_with('\n'))
            && CertFacts::read_pem(block).is_ok()
    };
    if roots.is_empty() {
        return Err(Refusal::invalid("there are no roots"));
    }
    if roots.len() > ROOTS_MAX {
        return Err(Refusal::Limit("roots", ROOTS_MAX));
    }
    for (position, root) in roots.iter().enumerate() {
        if root.len() > ROOT_BYTES_MAX {
            return Err(Refusal::Limit("bytes in a root", ROOT_BYTES_MAX));
        }
        let text = root.trim_end();
        if text.is_empty() || text.contains("----------") || !text.split_inclusive(END).all(is_certificate) {
            return Err(Refusal::Invalid(format!("root {position} is not a PEM certificate")));
        }
    }
    Ok(())
}
