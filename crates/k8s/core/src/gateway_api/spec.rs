//! The fields of Kubernetes objects that the controller reads, named as in their API references.
//!
//! Later versions of the Gateway API add fields and values, so most structs ignore unknown fields. Policies and grants
//! reject them, because an ignored condition widens access.

/// Declares structs with camel-case keys.
macro_rules! structs {
    ($($(#[$attribute:meta])* struct $name:ident { $($(#[$of_field:meta])* $field:ident: $type:ty,)* })*) => {$(
        #[derive(Clone, Debug, Default, PartialEq, serde::Deserialize)]
        #[serde(rename_all = "camelCase")]
        $(#[$attribute])*
        pub(in crate::gateway_api) struct $name {
            $($(#[$of_field])* pub(in crate::gateway_api) $field: $type,)*
        }
    )*};
}

/// Declares an enum of string constants. The first variant is the default, and `Other` holds any unknown string.
macro_rules! constants {
    ($name:ident { $first:ident = $first_text:literal $(, $variant:ident = $text:literal)* $(,)? }) => {
        #[derive(Clone, Debug, Default, PartialEq, Eq, serde::Deserialize)]
        #[serde(from = "String")]
        pub(in crate::gateway_api) enum $name {
            #[default]
            $first,
            $($variant,)*
            Other(String),
        }

        impl From<String> for $name {
            fn from(text: String) -> Self {
                match text.as_str() {
                    $first_text => Self::$first,
                    $($text => Self::$variant,)*
                    _ => Self::Other(text),
                }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(match self {
                    Self::$first => $first_text,
                    $(Self::$variant => $text,)*
                    Self::Other(text) => text,
                })
            }
        }
    };
}

pub(super) mod built_in;
pub(super) mod class;
pub(super) mod gateway;
pub(super) mod meta;
pub(super) mod policy;
pub(super) mod route;
pub(super) mod status;
