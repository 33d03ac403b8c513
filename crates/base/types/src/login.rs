//! What servers are asked about auth methods, and about who logs in by them. Any server answers: it has to look at what a method
//! names, or to ask whom the method trusts.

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
    /// Look at an auth method, and store it.
    SetMethod(Box<AuthMethod>),
    /// Look at a binding rule, and store it.
    SetRule {
        /// The rule.
        rule: Box<BindingRule>,
        /// It is a new one.
        create: bool,
    },
    /// Make a token for somebody.
    Login(Box<Login>),
    /// Tell where somebody shows a provider who they are.
    OidcStart(Box<OidcStart>),
    /// Make a token for somebody who comes back from there.
    OidcReturn(Box<OidcReturn>),
}

/// Somebody with a proof of who they are.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub struct Login {
    /// Owner of the auth method.
    pub tenancy: Tenancy,
    /// Its name.
    pub method: Str,
    /// The proof.
    pub bearer: SecretToken,
    /// Kept in the description of the token.
    pub meta: Map,
}

/// Somebody who is to be sent to a provider.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub struct OidcStart {
    /// Owner of the auth method.
    pub tenancy: Tenancy,
    /// Its name.
    pub method: Str,
    /// Where the provider sends them afterwards.
    pub redirect_uri: Str,
    /// What only the same client knows when it comes back; may be empty.
    pub client_nonce: SecretToken,
    /// Kept in the description of the token.
    pub meta: Map,
}

/// Somebody whom a provider has sent back.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub struct OidcReturn {
    /// Owner of the auth method.
    pub tenancy: Tenancy,
    /// Its name.
    pub method: Str,
    /// As the URL had it that they were sent to.
    pub state: SecretToken,
    /// What the provider gives an ID token for.
    pub code: SecretToken,
    /// That of [`OidcStart`].
    pub client_nonce: SecretToken,
    /// Kept in the description of the token, beside that of [`OidcStart`].
    pub meta: Map,
}

/// The answer to a [`LoginRequest`].
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum LoginAnswer {
    /// It is stored.
    Done,
    /// The new token.
    Token(Arc<AclToken>),
    /// Where to go.
    Url(Str),
}
