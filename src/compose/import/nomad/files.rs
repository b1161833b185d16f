//! Import of a Nomad task's volumes, and of files from its templates.

use skep_proto::v1::{ContainerSpec, FileReference, Mount, MountType};

use super::NomadImporter;
use super::interpolate::GroupVariables;
use super::types::{Group, Task, Template};
use crate::import::units;
use crate::variables::{EnvFileDialect, EnvFileParser};

impl NomadImporter {
    /// Converts all mounts of a Nomad task.
    pub(super) fn convert_mounts(
        &mut self,
        who: &str,
        vars: &GroupVariables,
        group: &Group,
        task: &Task,
        spec: &mut ContainerSpec,
    ) {
        for template in &task.templates {
            if *template.envvars {
                self.convert_env_template(who, template, spec);
            } else {
                self.convert_template(who, task, template, spec);
            }
        }
        for line in &task.config.volumes {
            let (text, unknown) = vars.interpolate(line, false);
            if !unknown.is_empty() {
                let text =
                    format!("the volume {line} is ignored: its variables cannot be expanded");
                self.remarks.add(who, text);
                continue;
            }
            self.convert_volume(who, &text, task, spec);
        }
        for mount in &task.config.mount.0 {
            let kind = match &*mount.kind {
                "" | "volume" => MountType::Volume,
                "bind" => MountType::Bind,
                "tmpfs" => MountType::Tmpfs,
                kind => {
                    mount.mark_handled();
                    let text = format!("a mount is ignored: type {kind} is not supported");
                    self.remarks.add(who, text);
                    continue;
                }
            };
            let line = format!("{}:{}", mount.source, mount.target);
            if kind == MountType::Bind && !mount.source.starts_with('/') {
                self.convert_volume(who, &line, task, spec);
                continue;
            }
            let source = match kind {
                MountType::Volume if !mount.source.is_empty() => self.declare_volume(&mount.source),
                _ => mount.source.to_string(),
            };
            spec.mounts.push(Mount {
                r#type: kind.into(),
                source,
                target: mount.target.to_string(),
                read_only: *mount.readonly,
                ..Mount::default()
            });
        }
        for mount in &task.volume_mounts {
            let Some(volume) = group.volumes.get(&*mount.volume) else {
                let text = format!(
                    "the mount of {} is ignored: the group has no such volume",
                    mount.volume
                );
                self.remarks.add(who, text);
                continue;
            };
            let text = format!(
                "the {} volume {} is a volume of the stack here: bring its data along",
                volume.kind, volume.source
            );
            self.remarks.add(who, text);
            let source = self.declare_volume(&volume.source);
            spec.mounts.push(Mount {
                r#type: MountType::Volume.into(),
                source,
                target: mount.destination.to_string(),
                read_only: *mount.read_only || *volume.read_only,
                ..Mount::default()
            });
        }
    }

    fn declare_volume(&mut self, name: &str) -> String {
        let key = units::sanitize_name(name);
        let volumes = &mut self.stack.volumes;
        volumes.entry(key.clone()).or_default();
        key
    }

    /// Converts a volume such as `/srv/data:/data:ro` or `data:/data`, or a template's file that is
    /// mounted at another path.
    fn convert_volume(&mut self, who: &str, line: &str, task: &Task, spec: &mut ContainerSpec) {
        let mut parts = line.split(':');
        let (Some(source), Some(target)) = (parts.next(), parts.next()) else {
            let text = format!("the volume {line} is ignored: expected SOURCE:TARGET");
            return self.remarks.add(who, text);
        };
        let read_only = parts
            .next()
            .is_some_and(|o| o.split(',').any(|o| o == "ro"));
        let from = source.trim_start_matches("./").trim_end_matches('/');
        let made = |t: &&Template| !*t.envvars && strip_dir_prefix(&t.dest_path, from).is_some();
        let templates: Vec<&Template> = task.templates.iter().map(|t| &**t).filter(made).collect();
        if !templates.is_empty() {
            for template in templates {
                let rest = strip_dir_prefix(&template.dest_path, from).unwrap_or_default();
                let old = container_path(&template.dest_path);
                let new = format!("{}{rest}", target.trim_end_matches('/'));
                let files = spec.configs.iter_mut();
                for file in files.filter(|f| f.target == old) {
                    file.target.clone_from(&new);
                }
            }
            return;
        }
        let is_path = source.starts_with('/');
        if !is_path && source.contains('/') {
            let text = format!(
                "the volume {line} is ignored: there is no task directory for relative paths"
            );
            return self.remarks.add(who, text);
        }
        let (kind, source) = if is_path {
            (MountType::Bind, source.into())
        } else {
            (MountType::Volume, self.declare_volume(source))
        };
        spec.mounts.push(Mount {
            r#type: kind.into(),
            source,
            target: target.into(),
            read_only,
            ..Mount::default()
        });
    }

    fn convert_template(
        &mut self,
        who: &str,
        task: &Task,
        template: &Template,
        spec: &mut ContainerSpec,
    ) {
        let Some(text) = self.template_content(who, template) else {
            return;
        };
        let base = template.dest_path.rsplit('/').next().unwrap_or_default();
        let name = format!("{}-{base}", task.name);
        let source = units::insert_with_unique_name(&mut self.stack.configs, &name, Some(text));
        spec.configs.push(FileReference {
            name: source,
            target: container_path(&template.dest_path),
            mode: match u32::from_str_radix(&template.perms, 8) {
                Ok(bits) if bits != 0o644 => bits & 0o7777,
                _ => 0,
            },
            ..FileReference::default()
        });
    }

    fn template_content(&mut self, who: &str, template: &Template) -> Option<String> {
        let path = &template.dest_path;
        if template.embedded_tmpl.is_empty() {
            let text =
                format!("the template {path} is ignored: its content is not embedded in the job");
            self.remarks.add(who, text);
            return None;
        }
        if template.embedded_tmpl.contains("{{") {
            let text = format!(
                "the template {path} is as it was written: fill in what stands in {{{{ }}}}"
            );
            self.remarks.add(who, text);
        }
        Some((*template.embedded_tmpl).clone())
    }

    /// Converts a template of `NAME=value` lines to environment variables.
    fn convert_env_template(&mut self, who: &str, template: &Template, spec: &mut ContainerSpec) {
        let Some(text) = self.template_content(who, template) else {
            return;
        };
        // Skips lines that hold only a template's control expressions.
        let says = |(_, line): &(usize, &str)| line.contains('=') || !line.contains("{{");
        for (index, line) in text.lines().enumerate().filter(says) {
            let source = EnvFileParser {
                file: &template.dest_path,
                rules: EnvFileDialect::Nomad,
                outside: &|_| None,
                warnings: &mut Vec::new(),
            };
            match source.read(line) {
                Ok(found) => {
                    for (name, value) in found {
                        spec.env
                            .push(format!("{name}={}", units::escape_template(&value)));
                    }
                }
                Err(error) => {
                    let text = format!(
                        "line {} of the template {} is ignored: {}",
                        index + 1,
                        template.dest_path,
                        error.message
                    );
                    self.remarks.add(who, text);
                }
            }
        }
    }
}

/// Returns the path of a template's file in the container.
fn container_path(dest: &str) -> String {
    let dest = dest
        .replace("${NOMAD_TASK_DIR}", "local")
        .replace("${NOMAD_SECRETS_DIR}", "secrets");
    format!("/{}", dest.trim_start_matches("./").trim_start_matches('/'))
}

/// Returns the part of a path below `folder`; empty for the folder itself.
fn strip_dir_prefix(dest: &str, folder: &str) -> Option<String> {
    let dest = container_path(dest);
    let folder = container_path(folder);
    let rest = dest.strip_prefix(&folder)?;
    (rest.is_empty() || rest.starts_with('/')).then(|| rest.to_owned())
}
