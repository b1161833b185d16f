//! Deprecated public names of earlier releases. Nothing in this workspace uses them.

mod json_file {
    use skep_proto::v1::Object;

    use crate::json::file::File;

    impl File {
        skep_proto::renamed! { fn of(object: &Object) -> Option<Self> = Self::from_object; }
    }
}
