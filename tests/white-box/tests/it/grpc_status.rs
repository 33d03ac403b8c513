//! The gRPC status codes of request errors.

use grpc_api::status;
use tonic::Code;
use types::{RequestError, ca::CSR_RATE_LIMITED};

#[test]
fn outages_and_limits_are_not_blamed_on_the_request() {
    for (error, code) in [
        (RequestError::NoLeader, Code::Unavailable),
        (RequestError::DatacenterUnreachable, Code::Unavailable),
        (RequestError::Unknown, Code::Unknown),
        (RequestError::Overloaded, Code::ResourceExhausted),
        (RequestError::Refused(CSR_RATE_LIMITED.into()), Code::ResourceExhausted),
        (RequestError::Refused("invalid CSR".into()), Code::InvalidArgument),
    ] {
        assert_eq!(status(error.clone()).code(), code, "{error}");
    }
}
