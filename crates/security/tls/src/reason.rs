//! Operator-facing messages for TLS handshake errors.

use connect_ca::CertFacts;
use rustls::{AlertDescription, CertificateError, Error};
use std::io;

/// Describes a TLS error that failed a handshake or closed a connection. Returns `None` for other I/O errors.
pub fn refusal(e: &io::Error) -> Option<String> {
    rustls_error(e).map(text)
}

fn rustls_error(e: &io::Error) -> Option<&Error> {
    let inner = e.get_ref()?;
    inner.downcast_ref::<Error>().or_else(|| inner.source()?.downcast_ref())
}

/// Describes a mesh gateway's routing failure. Such a failure is recognised by TLS alerts that only gateways send.
pub(crate) fn gateway_failure(e: &io::Error) -> Option<&'static str> {
    match rustls_error(e) {
        Some(Error::AlertReceived(AlertDescription::UnrecognisedName)) => {
            Some("it has no route for that server name")
        }
        Some(Error::AlertReceived(AlertDescription::InternalError)) => Some("it cannot reach its upstream"),
        _ => None,
    }
}

/// Whether the error is a mismatch between the certificate and the dialed name.
pub(crate) fn is_wrong_name(e: &io::Error) -> bool {
    matches!(
        rustls_error(e),
        Some(Error::InvalidCertificate(
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. }
        ))
    )
}

fn text(e: &Error) -> String {
    match e {
        Error::InvalidCertificate(e) => format!("its certificate is refused: {}", certificate(e)),
        Error::NoCertificatesPresented => {
            "it presented no certificate, and verify_incoming requires one".to_owned()
        }
        Error::AlertReceived(
            alert @ (AlertDescription::ProtocolVersion | AlertDescription::HandshakeFailure),
        ) => format!("no common version or cipher suite ({alert:?})"),
        Error::AlertReceived(alert) => format!("it refuses our certificate: {}", alert_text(*alert)),
        Error::InvalidMessage(_) => "it does not speak TLS".to_owned(),
        Error::PeerIncompatible(detail) => format!("no common version or cipher suite ({detail:?})"),
        other => format!("the handshake failed: {other}"),
    }
}

fn certificate(e: &CertificateError) -> String {
    match e {
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => "it has expired".to_owned(),
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "it is not valid yet (or a clock is wrong)".to_owned()
        }
        CertificateError::UnknownIssuer => "it is not signed by a CA in ca_file or ca_path".to_owned(),
        CertificateError::BadSignature => "its signature does not match our CA".to_owned(),
        CertificateError::NotValidForName => "it is not valid for the requested name".to_owned(),
        CertificateError::NotValidForNameContext { expected, presented } => format!(
            "it carries {}, not {}",
            if presented.is_empty() { "no name".to_owned() } else { plain_names(presented) },
            expected.to_str()
        ),
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "its extended key usage does not allow this role".to_owned()
        }
        other => other.to_string(),
    }
}

/// Joins the presented names, without the `DnsName("…")` wrappers that rustls adds.
fn plain_names(presented: &[String]) -> String {
    let names = presented.iter().map(|p| {
        p.split_once('(').map_or(p.as_str(), |(_, name)| name.trim_end_matches(')').trim_matches('"'))
    });
    names.collect::<Vec<_>>().join(", ")
}

fn alert_text(alert: AlertDescription) -> String {
    match alert {
        AlertDescription::UnknownCA => "it is not signed by a CA that the other side trusts".to_owned(),
        AlertDescription::CertificateExpired => "it has expired, or is not valid yet".to_owned(),
        AlertDescription::CertificateRequired => {
            "a client certificate is required, and we presented none".to_owned()
        }
        AlertDescription::BadCertificate => {
            "it does not carry the name or the role that is needed".to_owned()
        }
        AlertDescription::DecryptError => {
            "its signature does not match the other side's CA of that name".to_owned()
        }
        other => format!("{other:?}"),
    }
}

/// The error for a peer that acts as a server without a server certificate.
pub(crate) fn not_a_server(presented: Option<&CertFacts>, expected: &str) -> String {
    match presented {
        Some(facts) => format!("its certificate is for {}, not for {expected}", facts.shown()),
        None => format!("it presented no certificate for {expected}"),
    }
}
