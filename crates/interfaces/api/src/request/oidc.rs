//! Bodies of `/v1/acl/oidc/*`.

use crate::decode::{DecodeError, first_value, lenient_fields, str_map};
use types::{
    Tenancy,
    login::{OidcReturn, OidcStart},
};

/// Decodes a request for an OIDC authorization URL.
///
/// # Errors
/// The body is malformed.
pub fn oidc_start(body: &[u8], tenancy: &Tenancy) -> Result<OidcStart, DecodeError> {
    let mut start = OidcStart { tenancy: tenancy.clone(), ..OidcStart::default() };
    lenient_fields(&first_value(body)?, "structs.ACLOIDCAuthURLParams", |k, v| match k {
        "authmethod" => v.set_str(&mut start.method),
        "redirecturi" => v.set_str(&mut start.redirect_uri),
        "clientnonce" => v.set_secret(&mut start.client_nonce),
        "meta" => str_map(v).map(|meta| start.meta = meta.unwrap_or_default()).map(|()| true),
        _ => Ok(false),
    })?;
    Ok(start)
}

/// Decodes an OIDC callback request.
///
/// # Errors
/// The body is malformed.
pub fn oidc_return(body: &[u8], tenancy: &Tenancy) -> Result<OidcReturn, DecodeError> {
    let mut callback = OidcReturn { tenancy: tenancy.clone(), ..OidcReturn::default() };
    lenient_fields(&first_value(body)?, "structs.ACLOIDCCallbackParams", |k, v| match k {
        "authmethod" => v.set_str(&mut callback.method),
        "state" => v.set_secret(&mut callback.state),
        "code" => v.set_secret(&mut callback.code),
        "clientnonce" => v.set_secret(&mut callback.client_nonce),
        "meta" => str_map(v).map(|meta| callback.meta = meta.unwrap_or_default()).map(|()| true),
        _ => Ok(false),
    })?;
    Ok(callback)
}
