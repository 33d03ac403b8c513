//! Request bodies.

mod acl;
mod ca;
mod catalog;
mod check;
mod network;
mod oidc;
mod operator;
mod peering;
mod prepared;
mod proxy;
mod service;
mod session;
mod tenancy;
mod txn;
mod vip;

pub use acl::{
    AuthorizeQuestion, LoginBody, acl_bootstrap, acl_policy, acl_role, acl_token, auth_method,
    authorize_question, authorize_questions, binding_rule, login, template_variables,
};
pub use ca::{AuthorizeRequest, authorize_request, ca_configuration};
pub use catalog::{CatalogDeregister, deregister, register};
pub use check::{TtlUpdate, check_definition, ttl_update};
pub use network::{CoordinateUpdate, coordinate_update};
pub use oidc::{oidc_return, oidc_start};
pub use operator::{autopilot_config, history_retention, keyring_key, token_body};
pub use peering::{PeeringBody, peering_establish, peering_token};
pub use prepared::{PreparedQueryBody, prepared_query};
pub use service::service_definition;
pub use session::{SessionRequest, session};
pub use tenancy::{namespace, partition};
pub use txn::txn;
pub use vip::{ManualVips, manual_vips};

#[cfg(test)]
mod tests;
