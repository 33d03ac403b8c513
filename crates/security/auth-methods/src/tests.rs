//! End-to-end login tests against in-process mocks of the state and the identity providers.

mod auto_config;
mod aws;
mod kubernetes_and_aws;
mod logins;
mod methods;
mod support;
mod tokens;
