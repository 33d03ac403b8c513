//! gRPC status codes for request errors. Clients decide by the code whether to retry, log in again or change servers.

use tonic::{Code, Status};
use types::{Denial, RequestError};

/// The status for an error, with the same message as over HTTP.
pub fn status(error: RequestError) -> Status {
    let code = match Denial::of(&error) {
        Some(Denial::UnknownToken | Denial::NotBootstrapped | Denial::NotReplicated) => Code::Unauthenticated,
        Some(Denial::MissingPermission | Denial::RightsChanged | Denial::BootstrapClosed) => {
            Code::PermissionDenied
        }
        Some(Denial::ReadOnlyReplica) => Code::FailedPrecondition,
        Some(Denial::NothingToDelete) => Code::NotFound,
        Some(Denial::CaBusy | Denial::RateLimited) => Code::ResourceExhausted,
        // Use `UNAVAILABLE`, because `RESOURCE_EXHAUSTED` makes the client switch servers, which does not help with the write rate limit.
        Some(Denial::WriteRateLimited) => Code::Unavailable,
        None => match error {
            RequestError::Refused(_) | RequestError::Filter(_) | RequestError::NoPathToDatacenter => {
                Code::InvalidArgument
            }
            RequestError::Unknown => Code::Unknown,
            RequestError::ShuttingDown => Code::Unavailable,
            _ if error.is_transient() => Code::Unavailable,
            _ => Code::Internal,
        },
    };
    Status::new(code, error.to_string())
}

/// The status for a result whose type does not match the request.
pub(crate) fn unexpected() -> Status {
    Status::internal("unexpected type of result")
}
