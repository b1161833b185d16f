//! Deprecated public names of earlier releases. Nothing in this workspace uses them.

mod import {
    use skep_proto::v1::ServiceSpec;

    use crate::import::plan::ImportPlan;

    impl ImportPlan {
        skep_proto::renamed! {
            fn waits_for(&self, service: &ServiceSpec) -> Vec<&str> = missing_secrets;
        }
    }
}

pub mod import_plan {
    use crate::import::plan::{DockerObjects, ExistingNames, ImportPlan};

    skep_proto::renamed! {
        type Plan = crate::import::plan::ImportPlan;
        type Secret = crate::import::plan::MissingSecret;
        fn plan(there: &DockerObjects, here: &ExistingNames) -> ImportPlan
            = crate::import::plan::plan_import;
    }
}

pub mod json {
    use serde::Serialize;
    use skep_proto::v1;

    skep_proto::renamed! {
        fn action_word(action: v1::event::Action) -> &'static str = crate::json::action_name;
        fn filter_word(filter: v1::Filter) -> &'static str = crate::json::scheduling_filter_name;
    }

    #[deprecated = "use `to_pretty_json`"]
    pub fn pretty<T: Serialize>(value: &T) -> skep_proto::Result<String> {
        crate::json::to_pretty_json(value)
    }

    #[deprecated = "use `to_json_value`"]
    pub fn value<T: Serialize>(value: &T) -> skep_proto::Result<serde_json::Value> {
        crate::json::to_json_value(value)
    }
}

mod json_file {
    use skep_proto::v1::Object;

    use crate::json::file::File;

    impl File {
        skep_proto::renamed! { fn of(object: &Object) -> Option<Self> = Self::from_object; }
    }
}
