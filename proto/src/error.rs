//! Error type of all requests to managers. An [`Error`] is created where a rule is
//! violated, travels in the details of a gRPC status, and is formatted by each interface.

pub use crate::v1::Error;
pub use crate::v1::error::Code;

/// Maximum length of one text in a spec, such as the value of a label, in bytes.
pub const TEXT_BYTES_MAX: usize = 256 << 10;

/// Result of every fallible function that handles requests.
pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    /// Creates an error without object, field or hint.
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        Self {
            code: code.into(),
            message: message.into(),
            ..Self::default()
        }
    }

    /// Invalid value of `field`, which is a path such as `task.container.mounts[1].target`.
    pub fn invalid(field: impl Into<String>, message: impl Into<String>) -> Self {
        Self::new(Code::Invalid, message).at(field)
    }

    /// Text of this many bytes in `field`, which is more than [`TEXT_BYTES_MAX`].
    pub fn too_long(field: impl Into<String>, bytes: usize) -> Self {
        let message = format!("is {bytes} bytes long; at most {TEXT_BYTES_MAX} are allowed");
        Self::invalid(field, message)
    }

    /// Unknown object. `kind` is a word such as `service`, `node` or `task`.
    pub fn not_found(kind: &str, reference: &str) -> Self {
        Self::new(Code::NotFound, format!("{kind} {reference} not found"))
            .on(format!("{kind} {reference}"))
            .hint(format!("run skep {kind} ls to list them"))
    }

    /// Valid request that the current state does not allow.
    pub fn precondition(message: impl Into<String>) -> Self {
        Self::new(Code::Precondition, message)
    }

    /// No manager could be reached, or there is no leader.
    pub fn unavailable(message: impl Into<String>) -> Self {
        Self::new(Code::Unavailable, message)
    }

    /// Deadline that passed before the outcome was known.
    pub fn timeout(message: impl Into<String>) -> Self {
        Self::new(Code::Timeout, message)
    }

    /// Request or data that this version does not support.
    pub fn unsupported(message: impl Into<String>) -> Self {
        Self::new(Code::Unsupported, message)
    }

    /// Request that the caller's role does not allow.
    pub fn permission(message: impl Into<String>) -> Self {
        Self::new(Code::Permission, message)
    }

    /// Internal error that should not occur.
    pub fn internal(message: impl Into<String>) -> Self {
        Self::new(Code::Internal, message)
    }

    /// Sets the object that the error is about.
    #[must_use]
    pub fn on(mut self, object: impl Into<String>) -> Self {
        self.object = object.into();
        self
    }

    /// Sets the object that the error is about, unless it names one already.
    #[must_use]
    pub fn with_default_object(self, object: impl Into<String>) -> Self {
        if self.object.is_empty() {
            self.on(object)
        } else {
            self
        }
    }

    /// Sets the field that the error is about.
    #[must_use]
    pub fn at(mut self, field: impl Into<String>) -> Self {
        self.field = field.into();
        self
    }

    /// Sets the advice on what to do next.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = hint.into();
        self
    }

    /// Sets the advice on what to do next, unless the error has some already.
    #[must_use]
    pub fn with_default_hint(self, hint: impl Into<String>) -> Self {
        if self.hint.is_empty() {
            self.hint(hint)
        } else {
            self
        }
    }

    /// Whether a retry, with the same or another manager, may succeed.
    pub fn is_retryable(&self) -> bool {
        self.code() == Code::Unavailable
    }
}

impl std::fmt::Display for Error {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if !self.field.is_empty() {
            write!(f, "{}: ", self.field)?;
        }
        f.write_str(&self.message)
    }
}

impl std::error::Error for Error {}

/// Formats the root cause of an error, or the error itself if it has none.
pub fn root_cause(mut error: &dyn std::error::Error) -> String {
    while let Some(cause) = error.source() {
        error = cause;
    }
    error.to_string()
}
