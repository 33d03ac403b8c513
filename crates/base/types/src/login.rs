//! Requests that validate an auth method's configuration or log in through its identity provider. Any server can handle them.

use crate::{
    acl::{AclToken, AuthMethod, BindingRule},
    names::{SecretToken, Str, Tenancy},
    record::Map,
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A request about auth methods.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum LoginRequest {
    /// Validates and stores an auth method.
    SetMethod(Box<AuthMethod>),
    /// Validates and stores a binding rule.
    SetRule {
        /// The rule.
        rule: Box<BindingRule>,
        /// Create rather than update.
        create: bool,
    },
    /// Exchanges a bearer token for an ACL token.
    Login(Box<Login>),
    /// Returns the OIDC provider's authorization URL.
    OidcStart(Box<OidcStart>),
    /// Exchanges an OIDC callback for an ACL token.
    OidcReturn(Box<OidcReturn>),
}

/// A login with a bearer token.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub struct Login {
    /// Tenancy of the auth method.
    pub tenancy: Tenancy,
    /// Name of the auth method.
    pub method: Str,
    /// The credential to verify.
    pub bearer: SecretToken,
    /// Login metadata, which is recorded in the new token's description.
    pub meta: Map,
}

/// A request for an OIDC authorization URL.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub struct OidcStart {
    /// Tenancy of the auth method.
    pub tenancy: Tenancy,
    /// Name of the auth method.
    pub method: Str,
    /// Where the provider redirects the user after authentication.
    pub redirect_uri: Str,
    /// An optional secret that the client must present again in the callback.
    pub client_nonce: SecretToken,
    /// Login metadata, which is recorded in the new token's description.
    pub meta: Map,
}

/// The callback of an OIDC login.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub struct OidcReturn {
    /// Tenancy of the auth method.
    pub tenancy: Tenancy,
    /// Name of the auth method.
    pub method: Str,
    /// The `state` parameter of the authorization URL.
    pub state: SecretToken,
    /// The authorization code to exchange for an ID token.
    pub code: SecretToken,
    /// The nonce given in [`OidcStart`].
    pub client_nonce: SecretToken,
    /// Kept in the token's description, together with the metadata from [`OidcStart`].
    pub meta: Map,
}

/// The response to a [`LoginRequest`].
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum LoginAnswer {
    /// The auth method or binding rule was stored.
    Done,
    /// The new token.
    Token(Arc<AclToken>),
    /// The OIDC authorization URL.
    Url(Str),
}
