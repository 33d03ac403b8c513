//! Bodies of `/v1/peering/token` and `/v1/peering/establish`.

use crate::decode::{DecodeError, Json, fields, first_value, str_list, str_map};
use types::{SecretToken, Str, record::Map};

/// A request to generate a peering token, or to establish a peering using a token.
#[derive(Default, Debug)]
pub struct PeeringBody {
    /// Local name of the peer.
    pub name: Str,
    /// Local partition; `""` defaults to the request's partition.
    pub partition: Str,
    /// Metadata.
    pub meta: Map,
    /// Addresses to put in the generated token.
    pub external_addresses: Vec<Str>,
    /// The token to establish the peering with.
    pub token: SecretToken,
}

impl PeeringBody {
    fn set_common(&mut self, key: &str, v: &Json) -> Result<bool, DecodeError> {
        match key {
            "peername" => v.set_str(&mut self.name),
            "partition" => v.set_str(&mut self.partition),
            "meta" => str_map(v).map(|m| self.meta = m.unwrap_or_default()).map(|()| true),
            _ => Ok(false),
        }
    }
}

/// The body of `/v1/peering/token`.
///
/// # Errors
/// The body is malformed.
pub fn peering_token(body: &[u8]) -> Result<PeeringBody, DecodeError> {
    let mut p = PeeringBody::default();
    fields(&first_value(body)?, "api.PeeringGenerateTokenRequest", |k, v| match k {
        "serverexternaladdresses" => {
            str_list(v).map(|list| p.external_addresses = list.unwrap_or_default()).map(|()| true)
        }
        _ => p.set_common(k, v),
    })?;
    Ok(p)
}

/// The body of `/v1/peering/establish`.
///
/// # Errors
/// The body is malformed.
pub fn peering_establish(body: &[u8]) -> Result<PeeringBody, DecodeError> {
    let mut p = PeeringBody::default();
    fields(&first_value(body)?, "api.PeeringEstablishRequest", |k, v| match k {
        "peeringtoken" => v.set_secret(&mut p.token),
        _ => p.set_common(k, v),
    })?;
    Ok(p)
}
