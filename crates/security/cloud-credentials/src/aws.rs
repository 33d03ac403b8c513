//! AWS credentials and signed requests. Start with [`AwsSource`] and [`AwsService`].

mod credentials;
pub mod endpoints;
mod error;
mod machine;
mod profiles;
mod service;
mod sign;
pub mod xml;

pub use credentials::{AwsSource, aws_credentials, default_chain};
pub use error::AwsError;
pub use machine::Machine;
pub use service::AwsService;
pub use sign::{Keys, Scope, signed_form};
