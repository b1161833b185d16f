//! Conversion between [`Error`] and gRPC statuses, which carry the whole error in their details.

use prost::Message;
use tonic::Status;

use crate::{Code, Error};

fn grpc_code(code: Code) -> tonic::Code {
    match code {
        Code::Internal => tonic::Code::Internal,
        Code::Invalid | Code::Ambiguous => tonic::Code::InvalidArgument,
        Code::NotFound => tonic::Code::NotFound,
        Code::Exists => tonic::Code::AlreadyExists,
        Code::OutOfSequence => tonic::Code::Aborted,
        Code::Precondition | Code::NotManager => tonic::Code::FailedPrecondition,
        Code::Permission => tonic::Code::PermissionDenied,
        Code::Unavailable => tonic::Code::Unavailable,
        Code::Timeout => tonic::Code::DeadlineExceeded,
        Code::Unsupported => tonic::Code::Unimplemented,
        Code::Exhausted => tonic::Code::ResourceExhausted,
    }
}

impl From<Error> for Status {
    fn from(error: Error) -> Self {
        Status::with_details(
            grpc_code(error.code()),
            error.to_string(),
            error.encode_to_vec().into(),
        )
    }
}

impl From<Status> for Error {
    /// Decodes the error from the status details, or converts tonic's own status. Without details,
    /// the error comes from a broken connection rather than a manager, so it is retryable.
    fn from(status: Status) -> Self {
        if !status.details().is_empty()
            && let Ok(error) = Error::decode(status.details())
            && !error.message.is_empty()
        {
            return error;
        }
        let code = match status.code() {
            tonic::Code::InvalidArgument | tonic::Code::OutOfRange => Code::Invalid,
            tonic::Code::NotFound => Code::NotFound,
            tonic::Code::AlreadyExists => Code::Exists,
            tonic::Code::Aborted => Code::OutOfSequence,
            tonic::Code::FailedPrecondition => Code::Precondition,
            tonic::Code::PermissionDenied | tonic::Code::Unauthenticated => Code::Permission,
            tonic::Code::Unavailable => Code::Unavailable,
            tonic::Code::Unknown | tonic::Code::Internal | tonic::Code::Cancelled => {
                return Error::unavailable(format!("connection lost: {}", status.message()));
            }
            tonic::Code::DeadlineExceeded => Code::Timeout,
            tonic::Code::Unimplemented => Code::Unsupported,
            tonic::Code::ResourceExhausted => Code::Exhausted,
            _ => Code::Internal,
        };
        Error::new(code, status.message())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_round_trips_through_grpc_status() {
        let sent = Error::invalid("task.container.image", "is empty").hint("name an image");
        let status = Status::from(sent.clone());
        assert_eq!(status.code(), tonic::Code::InvalidArgument);
        assert_eq!(Error::from(status), sent);
    }

    #[test]
    fn broken_connection_is_retryable() {
        let error = Error::from(Status::unknown("h2 protocol error"));
        assert!(error.is_retryable());
        let said = Status::from(Error::internal("a bug"));
        assert!(!Error::from(said).is_retryable());
    }

    #[test]
    fn foreign_status_keeps_its_message() {
        let error = Error::from(Status::unavailable("no route"));
        assert_eq!(error.code(), Code::Unavailable);
        assert_eq!(error.message, "no route");
        assert!(error.is_retryable());
    }
}
