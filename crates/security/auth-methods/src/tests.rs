//! Whole logins against mocks of the state and of those whom methods trust; nothing of it leaves the process.

mod auto_config;
mod aws;
mod logins;
mod methods;
mod others;
mod support;
mod tokens;
