//! The TCP check: passes if a connection, optionally with TLS, can be established.

use super::{Outcome, tls_options};
use outbound::dial::Dialer;
use types::definition::CheckDefinition;

pub(super) async fn probe(c: &CheckDefinition, dialer: &Dialer) -> Outcome {
    match dialer.connect(&c.tcp, &tls_options(c), c.tcp_use_tls.then_some([].as_slice())).await {
        Ok(_stream) if c.tcp_use_tls => Outcome::passing(format!("TCP+TLS connect {}: Success", c.tcp)),
        Ok(_stream) => Outcome::passing(format!("TCP connect {}: Success", c.tcp)),
        Err(error) => Outcome::critical(error.to_string()),
    }
}
