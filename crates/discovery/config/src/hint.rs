//! Hints appended to error messages.

use std::net::{IpAddr, SocketAddr};

pub(crate) const DURATION: &str = "write a number and a unit (ms, s, m or h) in quotes, such as \"10s\"";

/// Lists the valid values, and suggests the closest match for `written`.
pub(crate) fn one_of(written: &str, valid: &[&str]) -> String {
    format!("the valid values are {}{}", valid.join(", "), suggestion(written, valid))
}

/// Returns a message suffix that suggests the closest match for `written`, or an empty string if nothing is close.
pub(crate) fn suggestion(written: &str, valid: &[&str]) -> String {
    let nearest = syntax::nearest(written, valid.iter().copied());
    nearest.map(|word| format!("; did you mean {word}?")).unwrap_or_default()
}

pub(crate) fn ip_address(written: &str) -> String {
    if let Ok(address) = written.parse::<SocketAddr>() {
        format!("write {} without a port, and set the port in the ports block", address.ip())
    } else if let Ok(ip) = written.trim_matches(['[', ']']).parse::<IpAddr>() {
        format!("write {ip} without brackets")
    } else {
        "write an IP address, or a template such as {{ GetInterfaceIP \"eth0\" }}".to_owned()
    }
}
