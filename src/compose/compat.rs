//! Deprecated public names of earlier releases. Nothing in this workspace uses them.

mod import_file {
    use crate::import::file::Text;

    impl Text {
        #[deprecated = "use `from_env_value`"]
        pub fn of_environment(text: &str) -> Self {
            Self::from_env_value(text)
        }
    }
}

mod import_remarks {
    use crate::import::remarks::Remarks;

    impl Remarks {
        #[deprecated = "use `for_object`"]
        pub fn on(&self, who: &str) -> Vec<String> {
            Self::for_object(self, who)
        }

        #[deprecated = "use `add`"]
        pub fn say(&mut self, who: &str, text: impl Into<String>) {
            Self::add(self, who, text)
        }
    }
}

pub mod root {
    use crate::Build;

    #[deprecated = "use `DesiredFile`"]
    pub type FileOf = crate::DesiredFile;

    #[deprecated = "use `ComposeProject`"]
    pub type Loaded = crate::ComposeProject;

    impl Build {
        #[deprecated = "use `docker_args`"]
        pub fn words(&self, image: &str) -> Vec<String> {
            Self::docker_args(self, image)
        }
    }
}

pub mod text {

    #[deprecated = "use `describe_odd_whitespace`"]
    pub fn odd_blank(text: &str, line: u64) -> Option<String> {
        crate::text::describe_odd_whitespace(text, line)
    }
}
