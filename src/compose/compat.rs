//! Deprecated public names of earlier releases. Nothing in this workspace uses them.

mod import {
    use skep_proto::Result;

    use crate::import::file::{EscapedString, File};
    use crate::import::remarks::ImportWarnings;

    impl EscapedString {
        skep_proto::renamed! {
            fn variable(name: &str) -> Self = Self::variable_reference;
            fn followed_by(self, other: &Self) -> Self = concat_with;
        }
    }

    impl File {
        skep_proto::renamed! { fn print(&self) -> Result<String> = to_yaml; }
    }

    impl ImportWarnings {
        skep_proto::renamed! { fn lines(self) -> Vec<String> = into_lines; }
    }
}

pub mod import_file {
    #![allow(deprecated)]

    use std::collections::BTreeMap;

    use crate::import::file::{Content, EscapedString, File, Port, Restart, Service};
    use crate::import::units;

    impl EscapedString {
        #[deprecated = "use `units::escape_template`"]
        pub fn of_environment(text: &str) -> Self {
            units::escape_template(text).into()
        }
    }

    impl Restart {
        #[deprecated = "use `specs::on_failure_restart_policy`"]
        pub fn after_failures(most: u64) -> Self {
            Self {
                condition: if most == 0 { "none" } else { "on-failure" }.into(),
                max_attempts: Some(most).filter(|most| *most > 0),
                ..Self::default()
            }
        }
    }

    impl File {
        #[deprecated = "use `units::insert_with_unique_name`"]
        pub fn keep(
            contents: &mut BTreeMap<String, Content>,
            name: &str,
            data: Option<&str>,
        ) -> String {
            let (content, external) = (data.unwrap_or_default().into(), data.is_none());
            units::insert_with_unique_name(contents, name, Content { content, external })
        }
    }

    impl Service {
        #[deprecated = "use `ImportedService::publish`"]
        pub fn publish(&mut self, target: u16, published: u16, protocol: &str, mode: &str) {
            self.publish_at("", target, published, protocol, mode);
        }

        #[deprecated = "use `ImportedService::publish`"]
        pub fn publish_at(
            &mut self,
            address: &str,
            target: u16,
            published: u16,
            protocol: &str,
            mode: &str,
        ) {
            let protocol = protocol.to_ascii_lowercase();
            let port = Port {
                target,
                published: match published {
                    0 => String::new(),
                    number => number.to_string(),
                },
                host_ip: address.into(),
                protocol: match protocol.as_str() {
                    "" | "tcp" => EscapedString::default(),
                    other => other.into(),
                },
                mode: mode.to_owned(),
            };
            if target > 0 {
                self.ports.push(port);
            }
        }
    }

    skep_proto::renamed! { use Text = crate::import::file::EscapedString; }
}

pub mod import_remarks {
    use crate::import::remarks::ImportWarnings;

    impl ImportWarnings {
        skep_proto::renamed! {
            fn on(&self, who: &str) -> Vec<String> = for_object;
            fn say(&mut self, who: &str, text: impl Into<String>) = add;
        }
    }

    skep_proto::renamed! { type Remarks = crate::import::remarks::ImportWarnings; }
}

pub mod root {
    use crate::Build;

    skep_proto::renamed! {
        type FileOf = crate::DesiredSecretOrConfig;
        type Loaded = crate::ComposeProject;
        use Disk = crate::LocalFileSystem;
        use Files = crate::FileSource;
    }

    impl Build {
        skep_proto::renamed! { fn words(&self, image: &str) -> Vec<String> = docker_args; }
    }
}

mod load {
    use skep_proto::Result;

    use crate::ComposeProject;

    impl ComposeProject {
        skep_proto::renamed! { fn print(&self) -> Result<String> = to_yaml; }
    }
}

pub mod text {
    skep_proto::renamed! {
        fn odd_blank(text: &str, line: u64) -> Option<String>
            = crate::text::describe_non_ascii_whitespace;
    }
}

pub mod variables {
    skep_proto::renamed! {
        use Rules = crate::variables::EnvFileDialect;
        use Source = crate::variables::EnvFileParser;
    }
}
