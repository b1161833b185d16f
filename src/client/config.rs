//! Contexts: named swarms with an operator's certificate each, stored under
//! `~/.config/skep/contexts/<name>/`, readable by their owner only.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde::{Deserialize, Serialize};
use skep_proto::platform::{DirBuilderExt, HOME_VARIABLE, OpenOptionsExt};
use skep_proto::suggest;
use skep_proto::transport::Peer;
use skep_proto::{Code, Error, Result};

/// Name of the context for this host's own daemon.
pub const DEFAULT_CONTEXT: &str = "default";
/// Maximum length of a context's name, in characters.
const NAME_MAX: usize = 63;

/// Credentials and addresses for operating a swarm from another host. Its JSON is the output of
/// `context export`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Bundle {
    /// Name of the context.
    pub name: String,
    /// Id of the swarm.
    pub cluster_id: String,
    /// Addresses of the swarm's managers when the context was created, `host:port`.
    pub managers: Vec<String>,
    /// Root certificate of the swarm.
    pub root_pem: String,
    /// The operator's certificate.
    pub cert_pem: String,
    /// Private key of the operator's certificate.
    pub key_pem: String,
}

impl Bundle {
    /// Returns the name, role and expiry in the certificate; `None` if it is damaged.
    pub fn certificate_identity(&self) -> Option<Peer> {
        let certificate = CertificateDer::from_pem_slice(self.cert_pem.as_bytes()).ok()?;
        Peer::from_certificate(&certificate)
    }
}

/// Contexts stored in the user's configuration directory.
#[derive(Debug, Clone)]
pub struct Contexts {
    dir: PathBuf,
}

impl Contexts {
    /// Opens the user's contexts in `$SKEP_CONFIG_DIR`, else `$XDG_CONFIG_HOME/skep`, else
    /// `~/.config/skep`.
    pub fn for_user() -> Result<Self> {
        let dir = |name: &str| {
            std::env::var_os(name)
                .filter(|v| !v.is_empty())
                .map(PathBuf::from)
        };
        dir("SKEP_CONFIG_DIR")
            .or_else(|| dir("XDG_CONFIG_HOME").map(|d| d.join("skep")))
            .or_else(|| dir(HOME_VARIABLE).map(|d| d.join(".config/skep")))
            .map(|dir| Self { dir })
            .ok_or_else(|| {
                Error::precondition("neither HOME nor SKEP_CONFIG_DIR is set").hint(
                    "contexts are stored in ~/.config/skep, or in SKEP_CONFIG_DIR if it is set",
                )
            })
    }

    /// Opens the contexts under `dir`.
    pub fn in_dir(dir: impl Into<PathBuf>) -> Self {
        Self { dir: dir.into() }
    }

    fn context_dir(&self, name: &str) -> PathBuf {
        self.dir.join("contexts").join(name)
    }

    /// Lists the names of all contexts except `default`, sorted.
    pub fn names(&self) -> Result<Vec<String>> {
        let dir = self.dir.join("contexts");
        let entries = match fs::read_dir(&dir) {
            Ok(entries) => entries,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(io_error("read", &dir, &error)),
        };
        let mut names: Vec<String> = entries
            .filter_map(|entry| entry.ok()?.file_name().into_string().ok())
            .filter(|name| check_context_name(name).is_ok())
            .collect();
        names.sort();
        Ok(names)
    }

    /// Returns the name of the current context; `default` if none was chosen.
    pub fn current(&self) -> String {
        fs::read_to_string(self.dir.join("current-context"))
            .map(|text| text.trim().to_owned())
            .ok()
            .filter(|name| !name.is_empty())
            .unwrap_or_else(|| DEFAULT_CONTEXT.to_owned())
    }

    /// Makes `name` the current context.
    pub fn set_current(&self, name: &str) -> Result<()> {
        if name != DEFAULT_CONTEXT {
            self.load(name)?;
        }
        create_dir(&self.dir)?;
        let path = self.dir.join("current-context");
        fs::write(&path, format!("{name}\n")).map_err(|e| io_error("write", &path, &e))
    }

    /// Loads a context.
    pub fn load(&self, name: &str) -> Result<Bundle> {
        check_context_name(name)?;
        let path = self.context_dir(name).join("context.json");
        let text = match fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                let names = self.names().unwrap_or_default();
                return Err(
                    Error::new(Code::NotFound, format!("context {name} not found"))
                        .hint("list contexts with skep context ls")
                        .suggest(name, names.iter().map(String::as_str)),
                );
            }
            Err(error) => return Err(io_error("read", &path, &error)),
        };
        let mut bundle = parse(&text, &path.display().to_string())?;
        bundle.name = name.to_owned();
        Ok(bundle)
    }

    /// Checks that a new context may have this name: valid, and not taken.
    pub fn check_name_available(&self, name: &str) -> Result<()> {
        check_context_name(name)?;
        if name == DEFAULT_CONTEXT {
            return Err(Error::invalid(
                "name",
                "the context name \"default\" is reserved for the local daemon",
            ));
        }
        if self.context_dir(name).join("context.json").exists() {
            return Err(
                Error::new(Code::Exists, format!("context {name} already exists"))
                    .hint(format!("remove it first: skep context rm {name}")),
            );
        }
        Ok(())
    }

    /// Saves a new context.
    pub fn save(&self, bundle: &Bundle) -> Result<()> {
        self.check_name_available(&bundle.name)?;
        let dir = self.context_dir(&bundle.name);
        create_dir(&dir)?;
        write_context_file(&dir.join("context.json"), bundle)
    }

    /// Replaces a saved context by one of the same name.
    pub fn replace(&self, bundle: &Bundle) -> Result<()> {
        check_context_name(&bundle.name)?;
        let path = self.context_dir(&bundle.name).join("context.json");
        replace_private_file(&path, to_json(bundle)?.as_bytes())
    }

    /// Writes a context's certificates as Docker's clients read them. Returns their directory, which
    /// is removed with the context.
    pub fn write_docker_tls_files(&self, bundle: &Bundle) -> Result<PathBuf> {
        check_context_name(&bundle.name)?;
        let dir = self.context_dir(&bundle.name).join("docker");
        for (name, pem) in [
            ("ca.pem", &bundle.root_pem),
            ("cert.pem", &bundle.cert_pem),
            ("key.pem", &bundle.key_pem),
        ] {
            replace_private_file(&dir.join(name), pem.as_bytes())?;
        }
        Ok(dir)
    }

    /// Deletes a context. Its certificate stays valid until it expires.
    pub fn remove(&self, name: &str, force: bool) -> Result<()> {
        self.load(name)?;
        if self.current() == name {
            if !force {
                return Err(Error::precondition(format!("context {name} is in use"))
                    .hint("run skep context use default first, or add --force"));
            }
            self.set_current(DEFAULT_CONTEXT)?;
        }
        let dir = self.context_dir(name);
        fs::remove_dir_all(&dir).map_err(|e| io_error("remove", &dir, &e))
    }
}

/// Parses a context's JSON and checks its certificates; `from` names the file in errors.
pub fn parse(text: &str, from: &str) -> Result<Bundle> {
    let bundle: Bundle = serde_json::from_str(text).map_err(|e| {
        let written = "create one with skep context export NAME";
        let hint = match suggest::suggest_for_unknown_field(&e.to_string()) {
            Some(meant) => format!("{meant} {written}"),
            None => written.to_owned(),
        };
        Error::invalid("context", format!("{from} is not an exported context: {e}")).hint(hint)
    })?;
    for (field, value) in [
        ("root_pem", &bundle.root_pem),
        ("cert_pem", &bundle.cert_pem),
        ("key_pem", &bundle.key_pem),
    ] {
        if !value.contains("-----BEGIN ") {
            return Err(Error::invalid(field, format!("{from}: not in PEM format")));
        }
    }
    Ok(bundle)
}

/// Writes a context to a new file that only its owner may read.
pub fn write_context_file(path: &Path, bundle: &Bundle) -> Result<()> {
    write_new_private_file(path, to_json(bundle)?.as_bytes())
}

fn to_json(bundle: &Bundle) -> Result<String> {
    let mut text = serde_json::to_string_pretty(bundle)
        .map_err(|e| Error::internal(format!("cannot serialise the context as JSON: {e}")))?;
    text.push('\n');
    Ok(text)
}

/// Creates or atomically replaces a file that only its owner may read. A symbolic link is followed, and
/// the file keeps its owner.
pub fn replace_private_file(path: &Path, data: &[u8]) -> Result<()> {
    let path = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let old = fs::metadata(&path).ok();
    if old.as_ref().is_some_and(|old| !old.is_file()) {
        let why = std::io::Error::other("it is not a regular file");
        return Err(io_error("replace", &path, &why));
    }
    path.parent().map_or(Ok(()), create_dir)?;
    let temporary = path.with_added_extension(format!("{:08x}", rand::random::<u32>()));
    let replaced = write_new_private_file(&temporary, data).and_then(|()| {
        #[cfg(unix)]
        if let Some(old) = &old {
            let owner = std::os::unix::fs::MetadataExt::uid(old);
            std::os::unix::fs::chown(&temporary, Some(owner), None)
                .map_err(|e| io_error("replace", &path, &e))?;
        }
        fs::rename(&temporary, &path).map_err(|e| io_error("replace", &path, &e))
    });
    if replaced.is_err() {
        let _ = fs::remove_file(&temporary);
    }
    replaced
}

/// Writes a new file that only its owner may read to `dir`, which is made if it is absent.
pub fn write_private_file_in(dir: &Path, name: &str, data: &[u8]) -> Result<()> {
    create_dir(dir)?;
    write_new_private_file(&dir.join(name), data)
}

fn create_dir(dir: &Path) -> Result<()> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(dir)
        .map_err(|e| io_error("create", dir, &e))
}

fn write_new_private_file(path: &Path, data: &[u8]) -> Result<()> {
    let mut file = fs::OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)
        .map_err(|e| io_error("create", path, &e))?;
    file.write_all(data)
        .and_then(|()| file.sync_all())
        .map_err(|e| io_error("write", path, &e))
}

/// Checks that a context's name is safe as a folder name.
fn check_context_name(name: &str) -> Result<()> {
    let sound = name.len() <= NAME_MAX
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
    if sound {
        return Ok(());
    }
    let message = format!("{name:?} is not a valid context name");
    let hint = "use up to 63 letters, digits, '-', '_' and '.', starting with a letter or digit";
    Err(Error::invalid("name", message).hint(hint))
}

fn io_error(verb: &str, path: &Path, error: &std::io::Error) -> Error {
    Error::precondition(format!("cannot {verb} {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn bundle(name: &str) -> Bundle {
        let pem = "-----BEGIN X-----\n".to_owned();
        Bundle {
            name: name.into(),
            cluster_id: "c1".into(),
            managers: vec!["10.0.0.1:2377".into()],
            root_pem: pem.clone(),
            cert_pem: pem.clone(),
            key_pem: pem,
        }
    }

    #[test]
    fn context_round_trips_and_is_private() {
        let dir = tempfile::tempdir().unwrap();
        let contexts = Contexts::in_dir(dir.path().join("skep"));
        assert_eq!(contexts.current(), "default");
        contexts.save(&bundle("prod")).unwrap();
        assert_eq!(contexts.load("prod").unwrap(), bundle("prod"));
        assert_eq!(contexts.names().unwrap(), ["prod"]);
        let path = dir.path().join("skep/contexts/prod/context.json");
        let mode = fs::metadata(path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        assert_eq!(
            contexts.save(&bundle("prod")).unwrap_err().code(),
            Code::Exists
        );
    }

    #[test]
    fn a_context_of_the_first_version_is_read() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join("contexts/prod");
        fs::create_dir_all(&folder).unwrap();
        let pem = "-----BEGIN X-----\\n";
        let text = format!(
            "{{\n  \"name\": \"prod\",\n  \"cluster_id\": \"c1\",\n  \"managers\": [\n    \
             \"10.0.0.1:2377\"\n  ],\n  \"root_pem\": \"{pem}\",\n  \"cert_pem\": \"{pem}\",\n  \
             \"key_pem\": \"{pem}\"\n}}\n"
        );
        fs::write(folder.join("context.json"), text).unwrap();
        let contexts = Contexts::in_dir(dir.path());
        assert_eq!(contexts.load("prod").unwrap(), bundle("prod"));
        // And what is written today, the first version reads: it refuses further fields.
        let now = serde_json::to_value(bundle("prod")).unwrap();
        assert_eq!(now.as_object().unwrap().len(), 6);
    }

    #[test]
    fn the_context_in_use_is_not_removed_by_accident() {
        let dir = tempfile::tempdir().unwrap();
        let contexts = Contexts::in_dir(dir.path());
        contexts.save(&bundle("prod")).unwrap();
        contexts.set_current("prod").unwrap();
        assert_eq!(contexts.current(), "prod");
        assert!(contexts.remove("prod", false).is_err());
        contexts.remove("prod", true).unwrap();
        assert_eq!(contexts.current(), "default");
        assert!(contexts.set_current("prod").is_err());
    }

    #[test]
    fn context_name_cannot_escape_its_directory() {
        for name in ["", "..", "a/b", ".hidden", "a b"] {
            assert!(check_context_name(name).is_err(), "{name:?}");
        }
        assert!(check_context_name("eu-1.prod_x").is_ok());
    }

    #[test]
    fn invalid_context_file_is_reported() {
        let error = parse("{}", "x.json").unwrap_err();
        assert!(error.message.contains("x.json"));
        let error = parse("{\"manager\": []}", "x.json").unwrap_err();
        assert!(error.hint.contains("did you mean managers?"), "{error}");
        let mut broken = bundle("a");
        broken.key_pem.clear();
        let text = serde_json::to_string(&broken).unwrap();
        assert_eq!(parse(&text, "x").unwrap_err().field, "key_pem");
    }
}
