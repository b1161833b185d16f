//! Passphrases and keys of backups: from flags, the environment, or a prompt.

use std::io::IsTerminal;
use std::path::{Path, PathBuf};

use skep_compose::text;
use skep_proto::{Error, Result};

use crate::backup::{BackupInput, DecryptionKey, EncryptionKey, Identity, Recipient};
use crate::cli::file::data;
use crate::cli::prompt::read_input;
use crate::ui::secret;

/// Environment variable with the passphrase of backups.
const VARIABLE: &str = "SKEP_BACKUP_PASSPHRASE";
/// Maximum length of a passphrase that is typed or piped, bytes.
const LINE_BYTES_MAX: u64 = 4096;

/// Encrypts a backup.
#[derive(Debug, Default, clap::Args)]
#[group(skip)]
pub struct EncryptionFlags {
    /// File with the passphrase on its first line [env: SKEP_BACKUP_PASSPHRASE] [default: ask]
    #[arg(long, value_name = "FILE", conflicts_with = "recipient")]
    passphrase_file: Option<PathBuf>,
    /// Public key of somebody who may open the backup, instead of a passphrase (can be repeated)
    #[arg(long, short, value_name = "KEY")]
    recipient: Vec<Recipient>,
}

impl EncryptionFlags {
    /// Returns the passphrase or the public keys to encrypt with.
    pub async fn into_encryption_key(self) -> Result<EncryptionKey> {
        if !self.recipient.is_empty() {
            return Ok(EncryptionKey::Recipients(self.recipient));
        }
        let passphrase = match configured_passphrase(self.passphrase_file.as_deref())? {
            Some(passphrase) => passphrase,
            None => {
                let first = prompt_passphrase("Passphrase for the backup: ").await?;
                if std::io::stdin().is_terminal()
                    && prompt_passphrase("Confirm passphrase: ").await? != first
                {
                    return Err(Error::invalid("passphrase", "the passphrases do not match")
                        .hint("try again; nothing was written"));
                }
                first
            }
        };
        if passphrase.is_empty() {
            return Err(Error::invalid(
                "passphrase",
                "must not be empty: a backup contains every secret",
            )
            .hint(
                "provide a passphrase with --passphrase-file, or a public key with --recipient",
            ));
        }
        Ok(EncryptionKey::Passphrase(passphrase))
    }
}

/// Decrypts a backup.
#[derive(Debug, Default, clap::Args)]
#[group(skip)]
pub struct DecryptionFlags {
    /// File with the passphrase on its first line [env: SKEP_BACKUP_PASSPHRASE] [default: ask]
    #[arg(long, value_name = "FILE", conflicts_with = "identity")]
    passphrase_file: Option<PathBuf>,
    /// File with a private key that the backup is encrypted for
    #[arg(long, short, value_name = "FILE")]
    identity: Option<PathBuf>,
}

impl DecryptionFlags {
    /// Returns the passphrase or the private keys for `input`; `None` if it is not encrypted.
    pub async fn read_decryption_key(
        &self,
        input: &BackupInput,
        is_stdin: bool,
    ) -> Result<Option<DecryptionKey>> {
        let Some(wants_passphrase) = input.needs_passphrase() else {
            return Ok(None);
        };
        if let Some(path) = &self.identity {
            return Ok(Some(DecryptionKey::Identities(Identity::parse_key_file(
                &read_secret_file("--identity", path)?,
            )?)));
        }
        if !wants_passphrase {
            return Err(
                Error::invalid("--identity", "the backup is encrypted with a public key")
                    .hint("specify the private key file: --identity FILE"),
            );
        }
        let passphrase = match configured_passphrase(self.passphrase_file.as_deref())? {
            Some(passphrase) => passphrase,
            None if is_stdin => {
                return Err(Error::invalid(
                    "passphrase",
                    "cannot be entered interactively while the backup is read from stdin",
                )
                .hint("provide the passphrase with --passphrase-file"));
            }
            None => prompt_passphrase("Passphrase for the backup: ").await?,
        };
        Ok(Some(DecryptionKey::Passphrase(passphrase)))
    }
}

/// Returns the passphrase from the file or the environment; `None` if neither is given.
fn configured_passphrase(file: Option<&Path>) -> Result<Option<String>> {
    match file {
        Some(path) => {
            let text = read_secret_file("--passphrase-file", path)?;
            Ok(Some(text.lines().next().unwrap_or_default().to_owned()))
        }
        None => Ok(std::env::var(VARIABLE).ok().filter(|text| !text.is_empty())),
    }
}

fn read_secret_file(flag: &str, path: &Path) -> Result<String> {
    data::read_file_or_stdin(path)
        .map_err(|error| error.message)
        .and_then(|bytes| text::decode(bytes).map_err(|e| format!("{}: {e}", path.display())))
        .map_err(|message| Error::invalid(flag, message))
}

async fn prompt_passphrase(prompt: &'static str) -> Result<String> {
    read_input("passphrase", move || {
        secret::read_secret(prompt, LINE_BYTES_MAX)
    })
    .await
}
