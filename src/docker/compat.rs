//! Deprecated public names of earlier releases. Nothing in this workspace uses them.

mod json_file {
    use crate::json::file::File;
    use skep_proto::v1::Object;

    impl File {
        #[deprecated = "use `from_object`"]
        pub fn of(object: &Object) -> Option<Self> {
            Self::from_object(object)
        }
    }
}
