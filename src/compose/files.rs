//! Access to files, standard input and environment variables.

#[cfg(test)]
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// Maximum size of a file, bytes; far above any compose file, secret or config.
const BYTES_MAX: u64 = 16 << 20;

/// Source of files and variables.
pub trait FileSource: Debug {
    /// Reads a file; `-` is the standard input.
    fn read(&self, path: &Path) -> io::Result<Vec<u8>>;
    /// Whether the file exists.
    fn exists(&self, path: &Path) -> bool;
    /// Returns a variable of the caller's environment.
    fn variable(&self, name: &str) -> Option<String>;
    /// Returns the working directory, the base of relative paths.
    fn folder(&self) -> PathBuf;
}

/// This host's files and environment.
#[derive(Debug, Clone, Copy, Default)]
pub struct LocalFileSystem;

impl FileSource for LocalFileSystem {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let source: Box<dyn Read> = if path.as_os_str() == "-" {
            Box::new(io::stdin().lock())
        } else {
            Box::new(std::fs::File::open(path)?)
        };
        let mut data = Vec::new();
        let read = source.take(BYTES_MAX + 1).read_to_end(&mut data)?;
        if read as u64 > BYTES_MAX {
            return Err(io::Error::other(format!(
                "is larger than {BYTES_MAX} bytes"
            )));
        }
        Ok(data)
    }

    fn exists(&self, path: &Path) -> bool {
        path.exists()
    }

    fn variable(&self, name: &str) -> Option<String> {
        std::env::var(name).ok()
    }

    fn folder(&self) -> PathBuf {
        std::env::current_dir().unwrap_or_else(|_| PathBuf::from("."))
    }
}

/// In-memory files, for tests.
#[derive(Debug, Clone, Default)]
#[cfg(test)]
pub struct MemoryFiles {
    /// File contents by path.
    pub files: BTreeMap<PathBuf, String>,
    /// Environment variables.
    pub variables: BTreeMap<String, String>,
}

#[cfg(test)]
impl FileSource for MemoryFiles {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let found = self.files.get(path).map(|text| text.clone().into_bytes());
        found.ok_or_else(|| io::Error::from(io::ErrorKind::NotFound))
    }

    fn exists(&self, path: &Path) -> bool {
        self.files.contains_key(path)
    }

    fn variable(&self, name: &str) -> Option<String> {
        self.variables.get(name).cloned()
    }

    fn folder(&self) -> PathBuf {
        PathBuf::from("/srv/app")
    }
}
