//! `Debug` for types whose other fields are secret, large or not `Debug`.

/// Implements `Debug` so that it shows only the field `name`, with the given value.
macro_rules! debug_one_field {
    ($type:ident, $name:literal, |$this:ident| $value:expr) => {
        impl std::fmt::Debug for $type {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                let $this = self;
                let mut shown = f.debug_struct(stringify!($type));
                shown.field($name, &$value).finish_non_exhaustive()
            }
        }
    };
}

pub(crate) use debug_one_field;
