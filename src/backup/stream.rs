//! Streams that encrypt and decrypt the content of a backup.

use std::io::{self, BufRead, Chain, Cursor, Read, Write};

use age::stream::{StreamReader, StreamWriter};

/// Writer that encrypts a backup. Its output is incomplete without [`EncryptingWriter::finish`].
pub struct EncryptingWriter<W>(pub(super) StreamWriter<W>);

impl<W: Write> EncryptingWriter<W> {
    /// Writes the last chunk. Returns the inner writer, not flushed.
    pub fn finish(self) -> io::Result<W> {
        self.0.finish()
    }
}

impl<W: Write> Write for EncryptingWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Reader that decrypts a backup's content.
pub struct DecryptingReader<R>(pub(super) StreamReader<Chain<Cursor<Vec<u8>>, R>>);

impl<R: BufRead> Read for DecryptingReader<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.0.read(into).map_err(|error| match error.kind() {
            io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => io::Error::new(
                io::ErrorKind::InvalidData,
                "the backup is damaged: its content was modified or truncated",
            ),
            _ => error,
        })
    }
}
