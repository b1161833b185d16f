//! Connection into a container that is accessed from elsewhere in the swarm.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, Stream, StreamExt};
use skep_proto::v1::TerminalSize;
use tokio::io::{AsyncWrite, sink};

use super::Result;
pub use crate::compat::runtime_reached::*;

/// Bidirectional connection to a command, a file or a port in a container.
pub struct ContainerStreams {
    /// Whether the output is a terminal's, without a separate standard error.
    pub tty: bool,
    /// Accepts the client's input; its shutdown marks the end of the input.
    pub input: Box<dyn AsyncWrite + Send + Unpin>,
    /// Output data, read no faster than the client consumes it (backpressure).
    pub output: BoxStream<'static, Result<OutputChunk>>,
    /// Resizes the terminal.
    pub resize: Box<dyn Fn(TerminalSize) -> BoxFuture<'static, ()> + Send + Sync>,
    /// Exit code; to be awaited after the end of the output.
    pub exit: BoxFuture<'static, Result<i32>>,
}

impl ContainerStreams {
    /// Creates a connection whose whole output is `data`.
    pub(crate) fn from_output_bytes(data: Bytes) -> Self {
        Self::from_output(futures_util::stream::iter([Ok(OutputChunk::stdout(data))]))
    }

    /// Replaces the writer that accepts the client's input.
    pub(crate) fn with_input(self, input: impl AsyncWrite + Send + Unpin + 'static) -> Self {
        let input = Box::new(input);
        Self { input, ..self }
    }

    /// Creates a connection that has only output, and exit code 0.
    pub fn from_output(output: impl Stream<Item = Result<OutputChunk>> + Send + 'static) -> Self {
        Self {
            tty: false,
            input: Box::new(sink()),
            output: output.boxed(),
            resize: Box::new(|_| Box::pin(async {})),
            exit: Box::pin(async { Ok(0) }),
        }
    }
}

impl std::fmt::Debug for ContainerStreams {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ContainerStreams").finish_non_exhaustive()
    }
}

/// Chunk of a container's output data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutputChunk {
    /// Whether the container wrote it to standard error.
    pub stderr: bool,
    /// Output data, at most 64 KiB.
    pub data: Bytes,
}

impl OutputChunk {
    /// Creates a chunk of standard output.
    pub(crate) fn stdout(data: Bytes) -> Self {
        let stderr = false;
        Self { stderr, data }
    }
}
