//! Auth methods: exchange an externally verified identity for an ACL token.
//!
//! - [`Logins`] handles [`types::login::LoginRequest`] on a server. It accesses the replicated state through [`State`], and identity
//!   providers through [`cloud_credentials::Fetch`].
//! - `method` parses a method's settings and lists the identity attributes that it provides. `jwt`, `kubernetes`, `aws` and `oidc`
//!   each verify one type of credential. `binding` maps attributes to grants.
//!
//! The decision logic is pure and takes the time as an argument. The HTTP client and the AWS credential chain are in
//! `cloud-credentials`.

mod arn;
mod aws;
mod binding;
mod claims;
mod decode;
mod documents;
mod jwt;
mod kubernetes;
mod logins;
mod method;
mod oidc;
mod template;
#[cfg(test)]
mod tests;

pub use aws::{AwsLogin, AwsLoginError};
pub use logins::{AuthorizerError, AutoConfigAuthorizer, Deps, Logins, State, StoredMethodError};

/// The attributes of an authenticated identity, under the names that selectors and templates use.
type Identity = filter::Named;
