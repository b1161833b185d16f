//! Flags for the secrets and configs of a service.

use skep_compose::parse;
use skep_proto::v1::{ContainerSpec, FileReference};

use super::{add_or_replace, alone};

/// Secret and config flags of `create`.
#[derive(Debug, Default, clap::Args)]
#[group(skip)]
pub struct SecretConfigFlags {
    /// Secret to mount below /run/secrets, by name or as
    /// source=key,target=tls.key,uid=0,gid=0,mode=0400 (can be repeated)
    #[arg(long, value_name = "SECRET", value_parser = parse::parse_file_reference)]
    secret: Vec<FileReference>,
    /// Config, by name or as source=site,target=/etc/site.conf,mode=0440 (can be repeated)
    #[arg(long, value_name = "CONFIG", value_parser = parse::parse_file_reference)]
    config: Vec<FileReference>,
}

impl SecretConfigFlags {
    /// Sets the container's secrets and configs.
    pub fn apply(self, container: &mut ContainerSpec) {
        container.secrets = self.secret;
        container.configs = self.config;
    }
}

/// Secret and config flags of `update`.
#[derive(Debug, Default, clap::Args)]
#[group(skip)]
pub struct SecretConfigUpdateFlags {
    /// Add a secret, or update the one at its target (can be repeated)
    #[arg(long, value_name = "SECRET", value_parser = parse::parse_file_reference)]
    secret_add: Vec<FileReference>,
    /// Remove a secret by name (can be repeated)
    #[arg(long, value_name = "NAME")]
    secret_rm: Vec<String>,
    /// Add a config, or update the one at its target (can be repeated)
    #[arg(long, value_name = "CONFIG", value_parser = parse::parse_file_reference)]
    config_add: Vec<FileReference>,
    /// Remove a config by name (can be repeated)
    #[arg(long, value_name = "NAME")]
    config_rm: Vec<String>,
}

impl SecretConfigUpdateFlags {
    /// Returns each removal flag on its own, with its text on the command line.
    pub fn split_removal_flags(&self) -> Vec<(String, Self)> {
        alone!(self: secret_rm, config_rm)
    }

    /// Applies the additions and removals to the container's secrets and configs.
    pub fn apply(&self, container: &mut ContainerSpec) {
        update_file_references(&mut container.secrets, &self.secret_add, &self.secret_rm);
        update_file_references(&mut container.configs, &self.config_add, &self.config_rm);
    }
}

fn update_file_references(files: &mut Vec<FileReference>, add: &[FileReference], rm: &[String]) {
    files.retain(|file| {
        !rm.iter()
            .any(|name| name.eq_ignore_ascii_case(&file.name) || *name == file.id)
    });
    add_or_replace(files, add, |file| &file.target);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn added_file_replaces_the_one_at_its_target() {
        let file = |name: &str, target: &str| FileReference {
            name: name.into(),
            target: target.into(),
            ..FileReference::default()
        };
        let mut files = vec![file("a", "a"), file("b", "x"), file("b", "y")];
        update_file_references(&mut files, &[file("c", "a"), file("d", "d")], &["B".into()]);
        assert_eq!(files, [file("c", "a"), file("d", "d")]);
    }
}
