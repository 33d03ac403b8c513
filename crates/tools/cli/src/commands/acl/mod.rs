//! The `acl` commands, one module per object type.
//!
//! `object` implements create, read, update, list and delete for all types. `format` prints objects, `grants` handles the
//! policies, roles and identities of tokens and roles, and `templates` reads templated policy files.

pub(super) mod agent_token;
pub(super) mod auth_method;
pub(super) mod binding_rule;
pub(super) mod bootstrap;
mod expanded;
pub(super) mod explain;
pub(super) mod format;
mod grants;
mod object;
pub(super) mod policy;
pub(super) mod role;
mod rule_messages;
pub(super) mod templated_policy;
mod templates;
pub(super) mod token;

use super::{Command, Common, Context, Failure, Outcome};
