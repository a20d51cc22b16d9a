//! The `model!` macro.

/// Declares a model: a struct whose fields are attributes with their rules.
///
/// Each field is `name: Type = rules`; its doc comment is the description of the attribute. The
/// rules are those of [`tfplugin::schema`](crate::schema): `required()`, `optional()`,
/// `computed()` and their modifiers. `Type` is nearly always a `Value<T>`.
#[macro_export]
macro_rules! model {
    (
        $(#[doc = $doc:literal])*
        $visibility:vis struct $model:ident {
            $( $(#[doc = $text:literal])* $field:ident : $ty:ty = $rules:expr ),* $(,)?
        }
    ) => {
        $(#[doc = $doc])*
        #[derive(Clone, Default, PartialEq)]
        $visibility struct $model {
            $( $(#[doc = $text])* pub $field: $ty, )*
        }

        /// Sensitive and write-only values are not shown.
        impl std::fmt::Debug for $model {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                #[allow(unused_imports, reason = "a model need not use every rule")]
                use $crate::schema::*;
                let mut shown = f.debug_struct(stringify!($model));
                $( match $rules.is_hidden() {
                    true => shown.field(stringify!($field), &format_args!("…")),
                    false => shown.field(stringify!($field), &self.$field),
                }; )*
                shown.finish()
            }
        }

        impl $crate::model::Model for $model {
            const DOCS: &'static [&'static str] = &[$($doc),*];

            fn attributes() -> Vec<$crate::schema::Attribute> {
                #[allow(unused_imports, reason = "a model need not use every rule")]
                use $crate::schema::*;
                vec![$( Attribute::new(
                    stringify!($field),
                    &[$($text),*],
                    <$ty as $crate::model::Typed>::shape(),
                    $rules,
                ), )*]
            }

            #[allow(unused_imports, unused_variables, reason = "a model may have no attributes")]
            fn decode_object(
                object: &std::collections::BTreeMap<String, $crate::value::Datum>,
                at: &$crate::model::Trail<'_>,
                errors: &mut $crate::diagnostics::Diagnostics,
            ) -> Result<Self, $crate::model::Faulty> {
                use $crate::model::decode_attribute;
                // Decode all attributes before returning the first error, so that every error is reported.
                $( let $field = decode_attribute(object, stringify!($field), at, errors); )*
                Ok(Self { $( $field: $field?, )* })
            }

            #[allow(unused_imports, reason = "a model may have no attributes")]
            fn encode_object(
                &self,
            ) -> std::collections::BTreeMap<String, $crate::value::Datum> {
                use $crate::model::Typed;
                std::collections::BTreeMap::from([$( (
                    stringify!($field).trim_start_matches("r#").to_owned(),
                    self.$field.encode(),
                ), )*])
            }

            #[allow(unused_imports, unused_variables, reason = "a model may have no attributes")]
            fn take(&mut self, from: &Self, is_taken: impl Fn(&$crate::schema::Rules) -> bool) {
                use $crate::schema::*;
                $( if is_taken(&$rules) { self.$field.clone_from(&from.$field); } )*
            }
        }
    };
}
