//! Why there are no AWS credentials, or a request to AWS failed.

use crate::fetch::FetchError;
use std::io;

/// A failure of the credential chain or of a signed request. The message holds no secret.
#[derive(Debug, thiserror::Error)]
pub enum AwsError {
    /// No credential source is configured, and the fallback to the instance metadata service failed with the inner error.
    #[error(
        "no AWS credentials found: configure an access key, a profile or a role, or set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY ({0})"
    )]
    NoCredentials(Box<Self>),
    /// Only one of the access key ID and the secret access key is set.
    #[error("an AWS access key ID and its secret access key must be set together")]
    IncompleteKeys,

    /// The selected profile gave no credentials.
    #[error("AWS profile {name:?}: {error}")]
    Profile {
        /// The profile's name.
        name: String,
        /// The underlying error.
        error: Box<Self>,
    },
    /// The profile is in neither the AWS config file nor the credentials file.
    #[error("no profile {0:?} in the config or credentials file")]
    UnknownProfile(String),
    /// A profile lacks this setting.
    #[error("{0} is not set")]
    MissingSetting(&'static str),
    /// A profile has this setting, which needs user input.
    #[error("{0} is not supported: use `aws configure export-credentials`")]
    InteractiveSetting(&'static str),
    /// `credential_process` did not start, or exited with an error.
    #[error("credential_process failed: {0}")]
    ProcessFailed(io::Error),
    /// `credential_process` printed no credentials.
    #[error("credential_process must print JSON with Version 1, AccessKeyId and SecretAccessKey")]
    ProcessOutput,

    /// The chain of assumed roles is longer than the given limit.
    #[error("source_profile forms a loop or a chain of more than {0} roles")]
    RoleChainTooLong(usize),
    /// `credential_source` has this unknown value.
    #[error("unknown credential_source {0:?}")]
    UnknownCredentialSource(String),
    /// A role profile must set exactly one of `source_profile` and `credential_source`.
    #[error("role_arn needs either source_profile or credential_source")]
    AmbiguousRoleSource,
    /// No source credentials were found with which to assume the given role.
    #[error("the source of role {0} has no credentials")]
    EmptyRoleSource(String),
    /// This web identity token file cannot be read.
    #[error("cannot read the web identity token file {0}")]
    WebIdentityFile(String),
    /// STS issued no credentials for a role.
    #[error("cannot assume role {role}: STS returned status {status} {code}")]
    AssumeRole {
        /// The role's ARN.
        role: String,
        /// HTTP status.
        status: u16,
        /// AWS's error code.
        code: String,
    },

    /// The config file lacks this SSO session.
    #[error("no sso-session {0:?}")]
    UnknownSsoSession(String),
    /// The user has not logged in to SSO.
    #[error("no cached SSO token: run `aws sso login`")]
    NoSsoToken,
    /// The SSO portal answered with this status and no credentials.
    #[error("SSO returned status {0}: run `aws sso login`")]
    SsoRefused(u16),

    /// The environment forbids requests to the instance metadata service.
    #[error("AWS_EC2_METADATA_DISABLED is set")]
    MetadataDisabled,
    /// A container or instance metadata service refused a request.
    #[error("{url} returned status {status}")]
    MetadataStatus {
        /// The requested URL.
        url: String,
        /// HTTP status.
        status: u16,
    },
    /// The response of a metadata service contains no credentials.
    #[error("the metadata service returned no credentials")]
    MetadataWithoutKeys,
    /// The ECS task metadata does not show the region.
    #[error("the ECS task metadata has no TaskARN")]
    MetadataWithoutTask,

    /// The region cannot be part of a host name.
    #[error("the AWS region may contain only letters, digits and dashes")]
    InvalidRegion,
    /// An endpoint taken from the environment or derived from the region is not a valid URL.
    #[error("invalid AWS endpoint {url:?}: {error}")]
    InvalidEndpoint {
        /// The endpoint.
        url: String,
        /// The parse error.
        error: url::ParseError,
    },
    /// The endpoint that the caller gave is not a URL.
    #[error("invalid AWS endpoint: {0}")]
    InvalidCustomEndpoint(url::ParseError),
    /// The request cannot be signed, because its URL or a header is invalid.
    #[error("cannot sign the AWS request: {0}")]
    Sign(Box<dyn std::error::Error + Send + Sync>),
    /// A request got no complete response.
    #[error(transparent)]
    Fetch(#[from] FetchError),
    /// A response is not XML.
    #[error("error parsing the AWS response: {0}")]
    Xml(roxmltree::Error),
}
