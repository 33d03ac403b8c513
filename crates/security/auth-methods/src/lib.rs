//! Auth methods: who somebody is by the word of others, and the token that they get for it.
//!
//! - [`Logins`] answers [`types::login::LoginRequest`], on a server. It reaches the replicated state through [`State`], and whom a method
//!   trusts through [`cloud_credentials::Fetch`].
//! - `method` reads the settings of a method, and says what it will tell of somebody; `jwt`, `kubernetes`, `aws` and `oidc` each ask
//!   one kind of proof; `binding` makes permissions of what is known.
//!
//! What decides is pure: the time is an argument. The HTTP client and the AWS credential chain are in `cloud-credentials`.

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

/// What is known of somebody, by the names that selectors and templates have for it.
type Identity = filter::Named;
