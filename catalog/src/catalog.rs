//! How a write changes nodes, services and checks, and what goes with them: virtual addresses and places in the network.

mod checks;
mod deregister;
mod edit;
mod import;
mod nodes;
mod register;
mod services;

pub(crate) use deregister::deregister;
pub(crate) use edit::{Broken, Edit};
pub(crate) use import::check_import;
pub(crate) use nodes::has_agent;
pub(crate) use register::register;
pub use register::{check_tenancy, row_tenancy};
