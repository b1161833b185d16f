//! Declares a JSON object together with its conversion, so that each field is named once.

/// Declares structs that serialize with PascalCase names, each with the values that it is built from.
///
/// A field gets the expression after its `=`, or else a copy of the first parameter's field of the
/// same name. One parameter gives a `From` implementation, and several give a function `new`.
/// `: Deserialize` after the parameters marks an object that clients also write; its absent fields
/// get their defaults.
macro_rules! json_objects {
    (@value $copied:expr) => { Clone::clone(&$copied) };
    (@value $copied:expr, $value:expr) => { $value };
    (@constructor $name:ident($source:ident: $from:ty) = $body:expr) => {
        impl From<&$from> for $name {
            fn from($source: &$from) -> Self {
                $body
            }
        }
    };
    (@constructor $name:ident($source:ident: $from:ty $(, $arg:ident: $kind:ty)+) = $body:expr) => {
        impl $name {
            pub(crate) fn new($source: &$from $(, $arg: $kind)+) -> Self {
                $body
            }
        }
    };
    ($(
        $(#[$meta:meta])*
        $vis:vis struct $name:ident from($source:ident: &$from:ty $(, $arg:ident: $kind:ty)*)
        $(: $deserialize:ident)? {
            $($(#[$field_meta:meta])* $field_vis:vis $field:ident: $type:ty $(= $value:expr)?,)*
        }
    )*) => {$(
        $(#[$meta])*
        #[derive(Debug, Clone, PartialEq, serde::Serialize)]
        $(#[derive(Default, $deserialize)] #[serde(default)])?
        #[serde(rename_all = "PascalCase")]
        $vis struct $name {
            $($(#[$field_meta])* $field_vis $field: $type,)*
        }

        json_objects! {
            @constructor $name($source: $from $(, $arg: $kind)*) = Self {
                $($field: json_objects!(@value $source.$field $(, $value)?),)*
            }
        }
    )*};
}
