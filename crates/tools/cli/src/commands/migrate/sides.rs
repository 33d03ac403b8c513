//! The flags that connect a command to two clusters.

use crate::{
    commands::{Context, Failure},
    flags::{Flag, Kind},
};
use api_client::Settings;

pub(super) const fn text(name: &'static str, help: &'static str) -> Flag {
    Flag::new(name, Kind::Text, help)
}

const SIDES: [Flag; 16] = [
    text("source-addr", "HTTP API address of the source. [SOURCE_CONSUL_HTTP_ADDR]"),
    text("source-token", "ACL token for the source. [SOURCE_CONSUL_HTTP_TOKEN]"),
    text("source-token-file", "File that contains that token. [SOURCE_CONSUL_HTTP_TOKEN_FILE]"),
    text("source-ca-file", "CA certificate file for verifying the source. [SOURCE_CONSUL_CACERT]"),
    text("source-ca-path", "CA certificate directory for verifying the source. [SOURCE_CONSUL_CAPATH]"),
    text("source-client-cert", "Client certificate file for the source. [SOURCE_CONSUL_CLIENT_CERT]"),
    text("source-client-key", "Private key file for -source-client-cert. [SOURCE_CONSUL_CLIENT_KEY]"),
    text("source-tls-server-name", "Server name of the source. [SOURCE_CONSUL_TLS_SERVER_NAME]"),
    text("dest-addr", "HTTP API address of the destination. [DEST_CONSUL_HTTP_ADDR]"),
    text("dest-token", "ACL token for the destination. [DEST_CONSUL_HTTP_TOKEN]"),
    text("dest-token-file", "File that contains that token. [DEST_CONSUL_HTTP_TOKEN_FILE]"),
    text("dest-ca-file", "CA certificate file for verifying the destination. [DEST_CONSUL_CACERT]"),
    text("dest-ca-path", "CA certificate directory for verifying the destination. [DEST_CONSUL_CAPATH]"),
    text("dest-client-cert", "Client certificate file for the destination. [DEST_CONSUL_CLIENT_CERT]"),
    text("dest-client-key", "Private key file for -dest-client-cert. [DEST_CONSUL_CLIENT_KEY]"),
    text("dest-tls-server-name", "Server name of the destination. [DEST_CONSUL_TLS_SERVER_NAME]"),
];

/// A command's `own` flags, followed by those of both clusters.
pub(super) const fn with_sides<const OWN: usize, const ALL: usize>(own: [Flag; OWN]) -> [Flag; ALL] {
    assert!(ALL == OWN + SIDES.len());
    let (mut all, mut at) = ([SIDES[0]; ALL], 0);
    while at < ALL {
        all[at] = if at < OWN { own[at] } else { SIDES[at - OWN] };
        at += 1;
    }
    all
}

/// Returns the connection settings of the source or target cluster. The usual `CONSUL_*` variables are ignored, so that one cluster's token
/// is never sent to the other.
pub(super) fn settings(
    session: &mut Context<'_, '_>,
    side: &str,
    has_token: bool,
) -> Result<Settings, Failure> {
    let Context { flags, env, io, .. } = session;
    let prefix = side.to_uppercase();
    let is_read = |name: &str| has_token || !name.to_lowercase().contains("token");
    let flag = |name: &str| {
        flags.given(&format!("{side}-{}", name.trim_start_matches("http-"))).filter(|_| is_read(name))
    };
    let var = |name: &str| match name.starts_with("CONSUL_") {
        true => env.get(&format!("{prefix}_{name}")).filter(|_| is_read(name)),
        false => env.get(name),
    };
    if flag("http-addr").or_else(|| var("CONSUL_HTTP_ADDR")).is_none_or(str::is_empty) {
        return Err(Failure::new(format!("Missing -{side}-addr or {prefix}_CONSUL_HTTP_ADDR")));
    }
    Settings::read(&flag, &var, |warning| io.warn(warning))
        .map_err(|e| Failure::new(format!("Invalid -{side}-* option: {e}")))
}
