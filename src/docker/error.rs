//! Errors in Docker's format: its status codes, and the messages that clients and scripts match.

use hyper::StatusCode;
use skep_client::terms::Terminology;
use skep_proto::v1::SwarmState;
use skep_proto::{Code, Error};

use crate::json::ConversionError;

/// Error response of Docker's API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ApiError {
    pub status: StatusCode,
    pub message: String,
    /// Whether the cause is that this host is not a manager; Docker's message depends on its state.
    pub needs_manager: bool,
}

impl ApiError {
    pub fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self {
            status,
            message: message.into(),
            needs_manager: false,
        }
    }

    /// Invalid parameter.
    pub fn bad_request(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    /// Failure with status 500, which Docker also uses for some invalid parameters.
    pub fn internal(message: impl Into<String>) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, message)
    }

    /// Unknown path, or wrong method for it.
    pub fn not_found() -> Self {
        Self::new(StatusCode::NOT_FOUND, "page not found")
    }

    /// Request about the swarm to a host that is not a manager.
    pub fn not_a_manager(state: SwarmState) -> Self {
        let rest = match state {
            SwarmState::Locked => {
                return Self::new(
                    StatusCode::SERVICE_UNAVAILABLE,
                    "Swarm is encrypted and needs to be unlocked before it can be used. Please \
                     use \"docker swarm unlock\" to unlock it.",
                );
            }
            SwarmState::Active => {
                "Worker nodes can't be used to view or modify cluster state. Please run this \
                 command on a manager node or promote the current node to a manager."
            }
            SwarmState::Inactive => {
                "Use \"docker swarm init\" or \"docker swarm join\" to connect this node to swarm \
                 and try again."
            }
            SwarmState::Pending | SwarmState::Error => {
                "Manager is being prepared or has trouble connecting to the cluster."
            }
        };
        Self::new(
            StatusCode::SERVICE_UNAVAILABLE,
            format!("This node is not a swarm manager. {rest}"),
        )
    }
}

impl From<ConversionError> for ApiError {
    fn from(error: ConversionError) -> Self {
        let status = match error {
            ConversionError::Invalid(_) => StatusCode::BAD_REQUEST,
            ConversionError::Unsupported(_) => StatusCode::NOT_IMPLEMENTED,
        };
        Self::new(status, error.to_string())
    }
}

impl From<Error> for ApiError {
    /// Uses Swarm's message where it has one, else Skep's own with its hint.
    fn from(error: Error) -> Self {
        let error = match Terminology::Docker.translate_error(&error) {
            // One request of `docker stack deploy` follows another, so the service is named.
            Some(mut error) if error.object.starts_with("service ") => {
                error.field = format!("{}: {}", error.object, error.field);
                error
            }
            translated => translated.unwrap_or(error),
        };
        let text = match error.hint.as_str() {
            "" => error.to_string(),
            hint => format!("{error} ({hint})"),
        };
        let needs_manager = error.code() == Code::NotManager;
        let rpc = |code| format_rpc_error(code, &text);
        let internal = StatusCode::INTERNAL_SERVER_ERROR;
        let (status, message) = match error.code() {
            Code::Invalid if !error.field.starts_with("filters") => {
                (StatusCode::BAD_REQUEST, rpc("InvalidArgument"))
            }
            Code::Invalid | Code::Ambiguous => (StatusCode::BAD_REQUEST, error.message),
            Code::Precondition => (StatusCode::BAD_REQUEST, rpc("FailedPrecondition")),
            Code::NotFound => (StatusCode::NOT_FOUND, error.message),
            Code::Exists => (StatusCode::CONFLICT, format_conflict(&error.object, &text)),
            Code::Permission => (StatusCode::FORBIDDEN, rpc("PermissionDenied")),
            Code::Unsupported => (StatusCode::NOT_IMPLEMENTED, rpc("Unimplemented")),
            Code::Unavailable | Code::NotManager => (StatusCode::SERVICE_UNAVAILABLE, text),
            Code::OutOfSequence => (
                internal,
                format_rpc_error("Unknown", "update out of sequence"),
            ),
            Code::Timeout => (internal, rpc("DeadlineExceeded")),
            Code::Exhausted => (internal, rpc("ResourceExhausted")),
            Code::Internal => (internal, text),
        };
        Self {
            status,
            message,
            needs_manager,
        }
    }
}

/// Returns Swarm's message for an object, such as `service web`, whose name is taken.
fn format_conflict(object: &str, text: &str) -> String {
    let text = match object.split_once(' ') {
        Some(("network", name)) => return format!("network with name {name} already exists"),
        Some(("service", _)) => {
            format!("name conflicts with an existing object: {object} already exists")
        }
        Some(_) => format!("{object} already exists"),
        None => text.to_owned(),
    };
    format_rpc_error("AlreadyExists", &text)
}

/// Formats a manager's error as the engine passes it on.
fn format_rpc_error(code: &str, text: &str) -> String {
    format!("rpc error: code = {code} desc = {text}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_use_swarm_wording_that_scripts_match() {
        let converted = |error: Error| {
            let error = ApiError::from(error);
            (error.status.as_u16(), error.message)
        };
        assert_eq!(
            converted(Error::not_found("service", "web")),
            (404, "service web not found".into())
        );
        assert_eq!(
            converted(Error::new(Code::OutOfSequence, "changed meanwhile").hint("read it again")),
            (
                500,
                "rpc error: code = Unknown desc = update out of sequence".into()
            )
        );
        assert_eq!(
            converted(Error::new(Code::Exists, "is taken").on("service web")),
            (
                409,
                "rpc error: code = AlreadyExists desc = name conflicts with an existing object: \
                 service web already exists"
                    .into()
            )
        );
        assert_eq!(
            converted(Error::invalid("filters[0]", "invalid filter 'x'")),
            (400, "invalid filter 'x'".into())
        );
        let (status, message) = converted(Error::invalid("name", "is empty").hint("give one"));
        assert_eq!(status, 400);
        assert!(
            message.ends_with("desc = Name: is empty (give one)"),
            "{message}"
        );
    }

    #[test]
    fn a_worker_is_told_to_ask_a_manager() {
        let error = ApiError::not_a_manager(SwarmState::Active);
        assert_eq!(error.status, StatusCode::SERVICE_UNAVAILABLE);
        assert!(error.message.contains("Worker nodes can't be used"));
    }
}
