//! Backup files. A new one is written under a temporary name until it is complete and on disk.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::{Path, PathBuf};

use skep_proto::kube::label_form;
use skep_proto::{Error, Result, backup};
use tempfile::NamedTempFile;

use super::header::{DecryptionKey, Header, MARK};

/// Size of the read buffer, bytes.
const BUFFER_BYTES: usize = 64 << 10;

/// Destination of a backup.
#[derive(Debug)]
pub enum BackupOutput {
    /// The standard output of this process.
    Stdout(io::Stdout),
    /// Temporary file, and the path that it is renamed to.
    File(NamedTempFile, PathBuf),
}

impl BackupOutput {
    /// Opens `path` for writing a backup; `-` is stdout. An existing file stays until
    /// [`BackupOutput::finish`] replaces it.
    pub fn create(path: &Path) -> Result<Self> {
        if path == Path::new("-") {
            return Ok(Self::Stdout(io::stdout()));
        }
        if path.exists() && !path.is_file() {
            return Err(Error::invalid(
                "FILE",
                format!("{} is not a regular file", path.display()),
            )
            .hint("specify a file, or use - and redirect the output"));
        }
        let folder = path.parent().filter(|p| !p.as_os_str().is_empty());
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        // The file is readable by its owner only.
        let file = tempfile::Builder::new()
            .prefix(&format!(".{name}."))
            .suffix(".part")
            .tempfile_in(folder.unwrap_or(Path::new(".")))
            .map_err(|error| Self::write_error(path, &error))?;
        Ok(Self::File(file, path.to_owned()))
    }

    /// Flushes the backup to disk, then renames the file to its final path.
    pub fn finish(self) -> Result<()> {
        match self {
            Self::Stdout(mut out) => out
                .flush()
                .map_err(|e| Self::write_error(Path::new("-"), &e)),
            Self::File(file, path) => {
                let kept = file.as_file().sync_all().and_then(|()| {
                    file.persist(&path).map_err(|error| error.error)?;
                    if cfg!(windows) {
                        // A folder cannot be opened as a file there.
                        return Ok(());
                    }
                    let folder = path.parent().filter(|p| !p.as_os_str().is_empty());
                    File::open(folder.unwrap_or(Path::new(".")))?.sync_all()
                });
                kept.map_err(|error| Self::write_error(&path, &error))
            }
        }
    }

    /// Returns the error for a failed write.
    pub fn write_error(path: &Path, error: &io::Error) -> Error {
        let name = if path == Path::new("-") {
            "standard output".into()
        } else {
            path.to_string_lossy()
        };
        Error::precondition(format!("cannot write the backup to {name}: {error}"))
            .hint("no file was created or changed; free up disk space, or choose another file")
    }
}

impl Write for BackupOutput {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Stdout(out) => out.write(bytes),
            Self::File(file, _) => file.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::Stdout(out) => out.flush(),
            Self::File(file, _) => file.flush(),
        }
    }
}

/// Kind of content that a backup has.
#[derive(Debug, Clone, Copy)]
pub struct BackupKind {
    /// First bytes of the content.
    mark: &'static [u8],
    name: &'static str,
    hint: &'static str,
    /// Command that restores it.
    restore: &'static str,
}

impl BackupKind {
    /// Fails unless content that begins with `first` is of this kind. `name` is that of its file.
    fn check_magic_bytes(self, name: &str, first: &[u8]) -> Result<()> {
        match [SWARM, VOLUME]
            .iter()
            .find(|kind| first.starts_with(kind.mark))
        {
            Some(kind) if kind.mark == self.mark => Ok(()),
            Some(kind) => Err(Error::precondition(format!(
                "{name} is a backup of {}, not of {}",
                kind.name, self.name
            ))
            .hint(format!(
                "nothing was changed; restore it with {}",
                kind.restore
            ))),
            None => Err(self.mismatch_error(name)),
        }
    }

    /// Returns the error for a file with other content.
    pub(super) fn mismatch_error(self, name: &str) -> Error {
        Error::precondition(format!("{name} is not a backup of {}", self.name)).hint(self.hint)
    }
}

/// Reads as many bytes as tell the kinds of backups apart.
fn read_magic(reader: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut first = Vec::new();
    let length = SWARM.mark.len().max(VOLUME.mark.len());
    reader.take(length as u64).read_to_end(&mut first)?;
    Ok(first)
}

/// State of a swarm.
pub const SWARM: BackupKind = BackupKind {
    mark: backup::MARK,
    name: "a swarm",
    hint: "create one with skep swarm backup FILE",
    restore: "skep swarm restore FILE",
};

/// Content of a volume: a tar archive, compressed with zstd.
pub const VOLUME: BackupKind = BackupKind {
    mark: b"\x28\xb5\x2f\xfd",
    name: "a volume",
    hint: "create one with skep volume backup VOLUME FILE",
    restore: "skep volume restore VOLUME FILE",
};

/// Backup that is being read: encrypted, or already decrypted by another program.
pub struct BackupInput {
    reader: Box<dyn BufRead + Send>,
    name: String,
    header: Option<Header>,
    subject: BackupKind,
}

impl BackupInput {
    /// Opens the backup of a swarm and reads its header; `-` is the standard input.
    pub fn open(path: &Path) -> Result<Self> {
        Self::open_with_kind(path, SWARM)
    }

    /// Opens `path` and reads its header; `-` is the standard input.
    pub fn open_with_kind(path: &Path, subject: BackupKind) -> Result<Self> {
        if path == Path::new("-") {
            return Self::from_reader(Box::new(io::stdin()), "standard input".to_owned(), subject);
        }
        let name = path.display().to_string();
        let file = File::open(path).map_err(|e| Error::invalid("FILE", format!("{name}: {e}")))?;
        Self::from_reader(Box::new(file), name, subject)
    }

    /// Reads the header of a backup. `name` stands for it in errors.
    pub(crate) fn from_reader(
        reader: Box<dyn Read + Send>,
        name: String,
        subject: BackupKind,
    ) -> Result<Self> {
        let mut reader = BufReader::with_capacity(BUFFER_BYTES, reader);
        let first = read_magic(&mut reader)
            .map_err(|error| Error::invalid("FILE", format!("{name}: {error}")))?;
        let is_sealed = !first.is_empty() && MARK.starts_with(&first);
        if !is_sealed {
            subject.check_magic_bytes(&name, &first)?;
        }
        let mut reader = io::Cursor::new(first).chain(reader);
        let header = is_sealed.then(|| Header::read(&mut reader)).transpose();
        Ok(Self {
            header: header.map_err(|error| add_file_name_to_error(&name, error))?,
            reader: Box::new(reader),
            name,
            subject,
        })
    }

    /// Whether a passphrase decrypts the backup, not a key; `None` if it is not encrypted.
    pub fn needs_passphrase(&self) -> Option<bool> {
        self.header.as_ref().map(Header::needs_passphrase)
    }

    /// Returns the decrypted content, if the key fits and it is of the expected kind. Reading it fails
    /// if the file was modified or truncated.
    pub fn decrypt(self, opener: Option<&DecryptionKey>) -> Result<DecryptedContent> {
        let name = self.name;
        let mut reader: Box<dyn Read + Send> = match (self.header, opener) {
            (None, _) => Box::new(self.reader),
            (Some(header), Some(opener)) => {
                let opened = header.decrypt_content(self.reader, opener);
                Box::new(opened.map_err(|error| add_file_name_to_error(&name, error))?)
            }
            (Some(_), None) => {
                return Err(Error::internal("missing decryption key for the backup"));
            }
        };
        let first = read_magic(&mut reader).map_err(|error| {
            add_file_name_to_error(&name, Error::precondition(error.to_string()))
        })?;
        self.subject.check_magic_bytes(&name, &first)?;
        let reader = Box::new(io::Cursor::new(first).chain(reader));
        Ok(DecryptedContent { reader, name })
    }
}

/// Decrypted content of a backup.
pub struct DecryptedContent {
    reader: Box<dyn Read + Send>,
    name: String,
}

impl DecryptedContent {
    /// Returns the next chunk; `None` at the end.
    pub fn next_chunk(&mut self) -> Result<Option<Vec<u8>>> {
        let mut piece = Vec::new();
        let mut reader = self.reader.by_ref().take(BUFFER_BYTES as u64 * 4);
        match reader.read_to_end(&mut piece) {
            Ok(0) => Ok(None),
            Ok(_) => Ok(Some(piece)),
            Err(error) => Err(self.error_with_file_name(Error::precondition(error.to_string()))),
        }
    }

    /// Lets `look` read the beginning of the content, at most `limit` bytes, without consuming it.
    pub(super) fn peek<T>(&mut self, limit: u64, look: impl FnOnce(&mut dyn Read) -> T) -> T {
        let mut recording = TeeReader {
            from: std::mem::replace(&mut self.reader, Box::new(io::empty())),
            seen: Vec::new(),
        };
        let found = look(&mut recording.by_ref().take(limit));
        self.reader = Box::new(io::Cursor::new(recording.seen).chain(recording.from));
        found
    }

    /// Passes each item of the backup to `each`. Fails unless the backup is complete.
    pub fn for_each_item(mut self, mut each: impl FnMut(backup::Item)) -> Result<()> {
        let mut decoder = backup::Decoder::default();
        while let Some(piece) = self.next_chunk()? {
            decoder.push(&piece);
            while let Some(mut item) = decoder
                .next_item()
                .map_err(|e| self.error_with_file_name(e))?
            {
                if let backup::Item::Object(object) = &mut item {
                    label_form::to_label_form(object);
                }
                each(item);
            }
        }
        decoder.finish().map_err(|e| self.error_with_file_name(e))
    }

    /// Returns the file's name, as errors have it.
    pub fn file_name(&self) -> &str {
        &self.name
    }

    /// Adds the file's name to an error about its content.
    pub fn error_with_file_name(&self, error: Error) -> Error {
        add_file_name_to_error(&self.name, error)
    }
}

/// Reader that keeps what it has read.
struct TeeReader {
    from: Box<dyn Read + Send>,
    seen: Vec<u8>,
}

impl Read for TeeReader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let length = self.from.read(into)?;
        self.seen.extend(into.iter().take(length));
        Ok(length)
    }
}

fn add_file_name_to_error(name: &str, error: Error) -> Error {
    Error {
        message: format!("{name}: {}", error.message),
        ..error
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;
    use crate::backup::{EncryptionKey, Identity};

    fn content() -> Vec<u8> {
        let head = skep_proto::v1::BackupHead::default();
        [
            backup::format_version_line().into_bytes(),
            backup::encode_head(head),
            backup::encode_end(0),
        ]
        .concat()
    }

    #[test]
    fn file_is_written_atomically() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a.backup");
        let names = || std::fs::read_dir(folder.path()).unwrap().count();
        let mut output = BackupOutput::create(&path).unwrap();
        output.write_all(b"half").unwrap();
        assert!(!path.exists());
        drop(output);
        assert_eq!(names(), 0);

        std::fs::write(&path, "before").unwrap();
        let mut output = BackupOutput::create(&path).unwrap();
        output.write_all(b"whole").unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), b"before");
        output.finish().unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), b"whole");
        let mode = std::fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        assert_eq!(names(), 1);
        assert!(BackupOutput::create(folder.path()).is_err());
        let nowhere = BackupOutput::create(&folder.path().join("no/such")).unwrap_err();
        assert!(nowhere.message.contains("no/such"));
    }

    #[test]
    fn backup_is_read_encrypted_or_externally_decrypted() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a.backup");
        let key = Identity::generate().unwrap();
        let lock = EncryptionKey::Recipients(vec![key.recipient()]);
        let mut sealing = lock
            .encrypt_to(BackupOutput::create(&path).unwrap())
            .unwrap();
        sealing.write_all(&content()).unwrap();
        sealing.finish().unwrap().finish().unwrap();

        let opener = DecryptionKey::Identities(vec![key]);
        let input = BackupInput::open(&path).unwrap();
        assert_eq!(input.needs_passphrase(), Some(false));
        let mut items = 0;
        let read = input
            .decrypt(Some(&opener))
            .unwrap()
            .for_each_item(|_| items += 1);
        read.unwrap();
        assert_eq!(items, 1);

        std::fs::write(&path, content()).unwrap();
        let input = BackupInput::open(&path).unwrap();
        assert_eq!(input.needs_passphrase(), None);
        input.decrypt(None).unwrap().for_each_item(|_| {}).unwrap();
    }

    #[test]
    fn wrong_backup_kind_error_suggests_the_right_command() {
        let key = Identity::generate().unwrap();
        let (lock, opener) = (
            EncryptionKey::Recipients(vec![key.recipient()]),
            DecryptionKey::Identities(vec![key]),
        );
        for (plain, subject, command) in [
            (content(), VOLUME, "skep swarm restore"),
            (VOLUME.mark.to_vec(), SWARM, "skep volume restore"),
        ] {
            let mut sealing = lock.encrypt_to(Vec::new()).unwrap();
            sealing.write_all(&plain).unwrap();
            for bytes in [sealing.finish().unwrap(), plain] {
                let input =
                    BackupInput::from_reader(Box::new(io::Cursor::new(bytes)), "x".into(), subject);
                let error = input.and_then(|i| i.decrypt(Some(&opener))).err().unwrap();
                assert!(error.hint.contains(command), "{error:?}");
            }
        }
    }

    #[test]
    fn errors_name_the_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("x.backup");
        let refused = |bytes: &[u8]| {
            std::fs::write(&path, bytes).unwrap();
            let input = BackupInput::open(&path);
            let read = input.and_then(|i| i.decrypt(None)?.for_each_item(|_| {}));
            read.unwrap_err().message
        };
        let mut torn = content();
        torn.pop();
        for bytes in [&b""[..], b"PK\x03\x04 and more", MARK, &torn] {
            let message = refused(bytes);
            assert!(message.contains("x.backup"), "{message}");
        }
    }
}
