//! Bodies of `/v1/acl/oidc/*`.

use crate::decode::{DecodeError, first_value, lenient_fields, str_map};
use types::{
    Tenancy,
    login::{OidcReturn, OidcStart},
};

/// Somebody who is to be sent to a provider.
///
/// # Errors
/// What is wrong with the body.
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

/// Somebody who comes back from there.
///
/// # Errors
/// What is wrong with the body.
pub fn oidc_return(body: &[u8], tenancy: &Tenancy) -> Result<OidcReturn, DecodeError> {
    let mut back = OidcReturn { tenancy: tenancy.clone(), ..OidcReturn::default() };
    lenient_fields(&first_value(body)?, "structs.ACLOIDCCallbackParams", |k, v| match k {
        "authmethod" => v.set_str(&mut back.method),
        "state" => v.set_secret(&mut back.state),
        "code" => v.set_secret(&mut back.code),
        "clientnonce" => v.set_secret(&mut back.client_nonce),
        "meta" => str_map(v).map(|meta| back.meta = meta.unwrap_or_default()).map(|()| true),
        _ => Ok(false),
    })?;
    Ok(back)
}
