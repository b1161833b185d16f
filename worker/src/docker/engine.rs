//! Features of this host's engine, and the errors for specs that need a newer one.

use crate::runtime::{Result, RuntimeError};

/// Version of the engine's API, and the Docker release that introduced it.
#[derive(Debug, Clone, Copy)]
pub struct MinEngineVersion {
    api: (usize, usize),
    release: &'static str,
}

/// API version with start intervals of health checks, recursive read-only mounts, and CDI devices.
pub const API_1_44: MinEngineVersion = MinEngineVersion {
    api: (1, 44),
    release: "25.0",
};
/// API version that can create missing bind sources.
pub const API_1_42: MinEngineVersion = MinEngineVersion {
    api: (1, 42),
    release: "23.0",
};
/// API version that can mount a volume's subfolder.
pub const API_1_45: MinEngineVersion = MinEngineVersion {
    api: (1, 45),
    release: "26.0",
};

/// Whether an engine with this API version provides devices by their CDI names. Where that is
/// disabled, the engine reports no folders with CDI specs.
pub fn supports_cdi(api: (usize, usize), spec_dirs: Option<&[String]>) -> bool {
    api >= API_1_44.api && spec_dirs.is_some_and(|dirs| !dirs.is_empty())
}

/// Engine that a container is created for.
#[derive(Debug, Clone, Copy)]
pub struct TargetEngine<'a> {
    /// Version of the engine's API.
    pub api: (usize, usize),
    /// Name of the engine's host.
    pub hostname: &'a str,
}

impl TargetEngine<'_> {
    /// Whether the engine supports the features of `since`.
    pub fn supports(self, since: MinEngineVersion) -> bool {
        self.api >= since.api
    }

    /// Returns an error if the engine does not support `what`, because it would silently ignore it.
    pub fn require_version(self, since: MinEngineVersion, what: &str) -> Result<()> {
        if self.supports(since) {
            return Ok(());
        }
        Err(RuntimeError::Refused(self.unsupported_message(since, what)))
    }

    /// Returns the error message that `what` needs a newer Docker Engine.
    pub fn unsupported_message(self, since: MinEngineVersion, what: &str) -> String {
        format!(
            "{what} needs Docker Engine {} (API {}.{}); the engine on {} supports API {}.{}",
            since.release, since.api.0, since.api.1, self.hostname, self.api.0, self.api.1
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn devices_use_cdi_names_if_the_engine_reports_them() {
        let dirs = ["/etc/cdi".to_owned()];
        assert!(supports_cdi((1, 44), Some(&dirs)));
        assert!(!supports_cdi((1, 48), Some(&[])), "it is switched off");
        assert!(!supports_cdi((1, 48), None));
        assert!(!supports_cdi((1, 41), Some(&dirs)));
    }
}
