//! The typed values that a template receives. A test compares every field that a template reads with their schema.

/// The values of a template, or a part of them.
pub trait Values: serde::Serialize + schemars::JsonSchema {
    fn erased(&self) -> minijinja::Value {
        minijinja::value::Serde(self).into()
    }
}

impl<T: serde::Serialize + schemars::JsonSchema> Values for T {}

/// Builds a value of an unnamed struct. Unlike `json!`, it keeps the type of each field. `..rest` adds the fields of `rest`.
macro_rules! values {
    ($($name:ident $(: $value:expr)?),+ $(, ..$rest:expr)? $(,)?) => {{
        #[allow(non_camel_case_types, non_snake_case, reason = "a field and its type have the name that the template reads")]
        mod unnamed {
            #[derive(serde::Serialize, schemars::JsonSchema)]
            #[schemars(inline)]
            pub struct Fields<$($name,)+ Rest> {
                $(pub $name: $name,)+
                #[serde(flatten)]
                pub rest: Rest,
            }
        }
        unnamed::Fields { $($name $(: $value)?,)+ rest: ($($rest)?) }
    }};
}
pub(crate) use values;
