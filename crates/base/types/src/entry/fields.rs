//! Macros that declare a record together with the API names of its fields.

/// Declares the API names of a record's fields, each as `field: "Name" | "alias" style`. The style is `omit` (omitted when empty), `keep`
/// (always written) or `flat` (flattened into the parent). A field from a record's `added` section instead names its
/// [`Origin`](super::Origin), `praetor` or `consul`, and is omitted when empty.
macro_rules! fields {
    ($record:ty { $($field:ident: $name:literal $(| $alias:literal)* $style:ident,)* }) => {
        impl $record {
            #[allow(unused_variables, reason = "a record may have no fields")]
            pub(in crate::entry) fn show_fields(&self, out: &mut dyn $crate::entry::Sink) {
                $($crate::entry::fields::fields!(@show $style out, $name, &self.$field);)*
            }
            /// Decodes the field named `key`. Returns `false` if there is no such field.
            #[allow(unused_variables, reason = "a record may have no fields")]
            pub(in crate::entry) fn read_field(
                &mut self,
                key: &str,
                from: &serde_json::Value,
                cx: &mut $crate::entry::Reading<'_>,
            ) -> bool {
                $($crate::entry::fields::fields!(@read $style self, key, from, cx, $field, $name, [$($alias),*]);)*
                false
            }
        }
        impl $crate::entry::Value for $record {
            fn shape() -> $crate::entry::Shape {
                let fields: Vec<Vec<$crate::entry::Field>> = vec![$({
                    let shape = $crate::entry::Shape::of(|record: &Self| &record.$field);
                    $crate::entry::fields::fields!(@shape $style shape, $record, $name, [$($alias),*])
                }),*];
                $crate::entry::Shape::Record(stringify!($record), fields.concat())
            }
            fn is_zero(&self) -> bool {
                false
            }
            fn sample() -> Self {
                Self { $($field: $crate::entry::Value::sample(),)* ..Self::default() }
            }
            fn show(&self, out: &mut dyn $crate::entry::Sink) {
                out.begin_object();
                self.show_fields(out);
                out.end_object();
            }
            fn read(&mut self, from: &serde_json::Value, cx: &mut $crate::entry::Reading<'_>) {
                $crate::entry::value::read_record(from, cx, &mut |k, v, cx| self.read_field(k, v, cx));
            }
        }
    };
    (@shape flat $shape:ident, $record:ty, $name:literal, []) => {
        $shape.into_fields()
    };
    (@shape $style:ident $shape:ident, $record:ty, $name:literal, [$($alias:literal),*]) => {
        vec![$crate::entry::Field {
            record: stringify!($record),
            name: $name,
            aliases: &[$($alias),*],
            shape: $shape,
            origin: $crate::entry::fields::fields!(@origin $style),
        }]
    };
    (@origin praetor) => {
        $crate::entry::Origin::Praetor
    };
    (@origin $style:ident) => {
        $crate::entry::Origin::Consul
    };
    (@read flat $self:ident, $key:ident, $from:ident, $cx:ident, $field:ident, $name:literal, []) => {
        if $self.$field.read_field($key, $from, $cx) {
            return true;
        }
    };
    (@read $style:ident $self:ident, $key:ident, $from:ident, $cx:ident, $field:ident, $name:literal, [$($alias:literal),*]) => {
        if $crate::entry::value::is_field($key, $name, &[$($alias),*]) {
            $cx.field($name, &mut $self.$field, $from);
            return true;
        }
    };
    (@show flat $out:ident, $name:literal, $value:expr) => {
        $value.show_fields($out);
    };
    (@show keep $out:ident, $name:literal, $value:expr) => {
        $out.key($name);
        $crate::entry::Value::show($value, $out);
    };
    (@show praetor $out:ident, $name:literal, $value:expr) => {
        $crate::entry::value::show_added($out, $name, $crate::entry::Origin::Praetor, $value);
    };
    (@show consul $out:ident, $name:literal, $value:expr) => {
        $crate::entry::value::show_added($out, $name, $crate::entry::Origin::Consul, $value);
    };
    (@show omit $out:ident, $name:literal, $value:expr) => {
        if !$crate::entry::Value::is_zero($value) {
            $out.key($name);
            $crate::entry::Value::show($value, $out);
        }
    };
}
pub(super) use fields;

/// Declares an [extensible](crate::codec::extensible) record together with the API names of its fields.
macro_rules! record {
    ($(#[$doc:meta])* $record:ident {
        $($(#[$field_doc:meta])* $field:ident: $ty:ty = $name:literal $(| $alias:literal)* $style:ident,)*
    } $(added {
        $($(#[$new_doc:meta])* $new:ident: $new_ty:ty = $new_name:literal $(| $new_alias:literal)* $origin:ident
            => $class:ident($tag:literal $(, format = $format:literal)?),)*
    })?) => {
        $crate::codec::extensible! {
            $(#[$doc])*
            #[derive(Clone, Default, PartialEq, Debug)]
            pub struct $record { $($(#[$field_doc])* pub $field: $ty,)* }
            $(added { $($(#[$new_doc])* pub $new: $new_ty => $class($tag $(, format = $format)?),)* })?
        }
        $crate::entry::fields::fields!($record {
            $($field: $name $(| $alias)* $style,)*
            $($($new: $new_name $(| $new_alias)* $origin,)*)?
        });
    };
}
pub(super) use record;
