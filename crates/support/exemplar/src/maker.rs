//! Generates a value of any type by driving its `Deserialize` implementation.

use serde::de::{
    self, Deserialize, DeserializeSeed, EnumAccess, IntoDeserializer, MapAccess, SeqAccess, VariantAccess,
    Visitor,
};
use std::{collections::BTreeSet, fmt};

/// Beyond this depth, options are `None` and sequences are empty, so that recursive types terminate.
const DEPTH_MAX: u32 = 24;

/// One step of a path to a nested enum variant. It makes the generator choose `variant` at the next enum called `name`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Step {
    /// The name of the enum. Empty for the top-level value.
    pub name: String,
    /// Name of the variant.
    pub variant: String,
}

/// An enum that the generator encountered without being told which variant to use. It used the first.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Choice {
    /// The enum's name.
    pub name: &'static str,
    /// The names of all variants of the enum.
    pub variants: &'static [&'static str],
    /// Whether the enum is the top-level value.
    pub outermost: bool,
}

/// A generated value and the types encountered while generating it.
#[derive(Debug)]
pub struct Made<T> {
    /// The generated example value.
    pub value: T,
    /// The enums for which the generator used the first variant by default. The caller can generate more examples for the other variants.
    pub choices: Vec<Choice>,
    /// The shape of each struct in the value, as `Name: fields`.
    pub shapes: BTreeSet<String>,
}

/// Generates a deterministic, fully populated example. Options are `Some`, strings and numbers are distinct, and numbers use their full
/// width. Sequences have two elements, so that they never encode like an option. The second element is minimal.
///
/// # Errors
/// A step names an unknown enum or variant, or the type needs a serde feature that the codec lacks.
pub fn make<T: for<'de> Deserialize<'de>>(steps: &[Step]) -> Result<Made<T>, Refused> {
    let mut maker = Maker { steps, ..Maker::default() };
    let value = T::deserialize(&mut maker)?;
    match maker.steps.first() {
        Some(step) => Err(Refused(format!("{}::{} does not occur", step.name, step.variant))),
        None => Ok(Made { value, choices: maker.choices, shapes: maker.shapes }),
    }
}

/// The random input for generating a value. Numbers are kept small so that they often collide.
#[derive(Clone, Copy, Debug)]
pub struct Dice<'d> {
    /// Random bytes, one for each choice that the generator makes. Once they run out, it always takes the first option, so that generation
    /// terminates.
    pub thrown: &'d [u8],
    /// Strings to choose from.
    pub words: &'d [&'d str],
}

impl Dice<'_> {
    fn next(&mut self) -> u8 {
        let (first, rest) = self.thrown.split_first().unwrap_or((&0, &[]));
        self.thrown = rest;
        *first
    }
    /// Picks an index below `count`.
    fn one_of(&mut self, count: usize) -> usize {
        usize::from(self.next()) % count.max(1)
    }
}

/// Names of the variants of an enum; none for anything else.
pub fn variants<T: for<'de> Deserialize<'de>>() -> &'static [&'static str] {
    let first = make::<T>(&[]).ok().and_then(|made| made.choices.first().copied());
    first.filter(|choice| choice.outermost).map_or(&[], |choice| choice.variants)
}

/// Generates a random value with the given top-level variant, for property tests.
///
/// # Errors
/// As for [`make`].
pub fn throw<T: for<'de> Deserialize<'de>>(variant: &str, dice: Dice<'_>) -> Result<T, Refused> {
    let steps = [Step { name: String::new(), variant: variant.to_owned() }];
    let mut maker = Maker { steps: &steps, dice: Some(dice), ..Maker::default() };
    T::deserialize(&mut maker)
}

/// Why no example of a type can be generated.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Refused(String);

impl de::Error for Refused {
    fn custom<M: fmt::Display>(msg: M) -> Self {
        Self(msg.to_string())
    }
}

#[derive(Default)]
struct Maker<'s> {
    steps: &'s [Step],
    /// The source of random choices; `None` generates a fully populated example.
    dice: Option<Dice<'s>>,
    choices: Vec<Choice>,
    shapes: BTreeSet<String>,
    count: u8,
    depth: u32,
    small: bool,
    begun: bool,
    /// Whether to generate the same value for every ID. It is set while generating a Raft membership, whose voter IDs must be among its
    /// node IDs.
    equal_ids: bool,
}

impl Maker<'_> {
    /// Returns a number that differs between consecutive leaf values.
    fn next(&mut self) -> u8 {
        self.count = self.count % 120 + 1;
        self.count
    }
    /// Returns the length of the next collection.
    fn elements(&mut self) -> usize {
        match &mut self.dice {
            _ if self.small || self.depth > DEPTH_MAX => 0,
            None => 2,
            Some(dice) => dice.one_of(3),
        }
    }
}

macro_rules! numbers {
    ($($method:ident $visit:ident $t:ty,)*) => {$(
        fn $method<V: Visitor<'de>>(self, v: V) -> Result<V::Value, Refused> {
            self.begun = true;
            if let Some(dice) = &mut self.dice {
                return v.$visit(<$t>::from(dice.next() % 8));
            }
            if self.equal_ids && <$t>::BITS == 128 {
                return v.$visit(<$t>::MAX - 1);
            }
            // Stay near the type's maximum, so that changing its width changes the bytes. The margin of 8 keeps a generated `Duration` from
            // overflowing when its nanoseconds carry into its seconds.
            v.$visit(<$t>::MAX - 8 - <$t>::from(self.next()))
        }
    )*};
}

fn shape(name: &str, fields: &[&str]) -> String {
    fields.iter().fold(format!("{name}:"), |shape, field| shape + " " + field)
}

impl<'de> de::Deserializer<'de> for &mut Maker<'_> {
    type Error = Refused;

    numbers! {
        deserialize_u8 visit_u8 u8,
        deserialize_u16 visit_u16 u16,
        deserialize_u32 visit_u32 u32,
        deserialize_u64 visit_u64 u64,
        deserialize_u128 visit_u128 u128,
        deserialize_i16 visit_i16 i16,
        deserialize_i32 visit_i32 i32,
        deserialize_i64 visit_i64 i64,
        deserialize_i128 visit_i128 i128,
    }

    fn deserialize_i8<V: Visitor<'de>>(self, v: V) -> Result<V::Value, Refused> {
        let n = self.next();
        v.visit_i8(i8::try_from(n).unwrap_or(i8::MAX))
    }
    fn deserialize_f32<V: Visitor<'de>>(self, v: V) -> Result<V::Value, Refused> {
        v.visit_f32(f32::from(self.next()) + 0.5)
    }
    fn deserialize_f64<V: Visitor<'de>>(self, v: V) -> Result<V::Value, Refused> {
        v.visit_f64(f64::from(self.next()) + 0.5)
    }
    fn deserialize_bool<V: Visitor<'de>>(self, v: V) -> Result<V::Value, Refused> {
        v.visit_bool(self.dice.as_mut().map_or(!self.small, |dice| dice.one_of(2) == 1))
    }
    fn deserialize_char<V: Visitor<'de>>(self, v: V) -> Result<V::Value, Refused> {
        v.visit_char(char::from(self.next()))
    }
    fn deserialize_str<V: Visitor<'de>>(self, v: V) -> Result<V::Value, Refused> {
        if let Some(dice) = &mut self.dice {
            let word = dice.one_of(dice.words.len());
            return v.visit_string(dice.words.get(word).copied().unwrap_or_default().to_owned());
        }
        v.visit_string(format!("t{}", self.next()))
    }
    fn deserialize_string<V: Visitor<'de>>(self, v: V) -> Result<V::Value, Refused> {
        self.deserialize_str(v)
    }
    fn deserialize_bytes<V: Visitor<'de>>(self, v: V) -> Result<V::Value, Refused> {
        v.visit_byte_buf(vec![0xff, self.next()])
    }
    fn deserialize_byte_buf<V: Visitor<'de>>(self, v: V) -> Result<V::Value, Refused> {
        self.deserialize_bytes(v)
    }
    fn deserialize_unit<V: Visitor<'de>>(self, v: V) -> Result<V::Value, Refused> {
        v.visit_unit()
    }
    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        v: V,
    ) -> Result<V::Value, Refused> {
        v.visit_unit()
    }
    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        v: V,
    ) -> Result<V::Value, Refused> {
        v.visit_newtype_struct(self)
    }

    fn deserialize_option<V: Visitor<'de>>(self, v: V) -> Result<V::Value, Refused> {
        self.begun = true;
        if self.elements() == 0 {
            return v.visit_none();
        }
        self.depth += 1;
        let value = v.visit_some(&mut *self);
        self.depth -= 1;
        value
    }
    fn deserialize_seq<V: Visitor<'de>>(self, v: V) -> Result<V::Value, Refused> {
        let (left, shrinks) = (self.elements(), self.dice.is_none());
        v.visit_seq(Items::of(self, left, shrinks))
    }
    fn deserialize_map<V: Visitor<'de>>(self, v: V) -> Result<V::Value, Refused> {
        let (left, shrinks) = (self.elements(), self.dice.is_none());
        v.visit_map(Items::of(self, left, shrinks))
    }
    fn deserialize_tuple<V: Visitor<'de>>(self, len: usize, v: V) -> Result<V::Value, Refused> {
        v.visit_seq(Items::of(self, len, false))
    }
    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        len: usize,
        v: V,
    ) -> Result<V::Value, Refused> {
        self.deserialize_tuple(len, v)
    }
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        v: V,
    ) -> Result<V::Value, Refused> {
        self.shapes.insert(shape(name, fields));
        let before = self.equal_ids;
        self.equal_ids |= name == "Membership";
        let value = self.deserialize_tuple(fields.len(), v);
        self.equal_ids = before;
        value
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        v: V,
    ) -> Result<V::Value, Refused> {
        let outermost = !std::mem::replace(&mut self.begun, true);
        let mut variant = 0;
        match self.steps.split_first() {
            Some((step, rest)) if step.name == if outermost { "" } else { name } => {
                let place = variants.iter().position(|v| *v == step.variant);
                variant = place.ok_or_else(|| Refused(format!("{name} has no variant {}", step.variant)))?;
                self.steps = rest;
            }
            Some(_) => {}
            None => {
                variant = self.dice.as_mut().map_or(0, |dice| dice.one_of(variants.len()));
                self.choices.push(Choice { name, variants, outermost });
            }
        }
        v.visit_enum(Variant { maker: self, name, variants, variant })
    }

    fn deserialize_any<V: Visitor<'de>>(self, _v: V) -> Result<V::Value, Refused> {
        Err(Refused("the codec is not self-describing".into()))
    }
    fn deserialize_identifier<V: Visitor<'de>>(self, v: V) -> Result<V::Value, Refused> {
        self.deserialize_any(v)
    }
    fn deserialize_ignored_any<V: Visitor<'de>>(self, v: V) -> Result<V::Value, Refused> {
        self.deserialize_any(v)
    }
    fn is_human_readable(&self) -> bool {
        false
    }
}

/// Generates the elements of a compound value.
struct Items<'m, 's> {
    maker: &'m mut Maker<'s>,
    left: usize,
    /// Whether elements after the first are minimal.
    shrinks: bool,
    was_small: bool,
    begun: bool,
}

impl<'m, 's> Items<'m, 's> {
    fn of(maker: &'m mut Maker<'s>, left: usize, shrinks: bool) -> Self {
        maker.begun = true;
        maker.depth += 1;
        Self { was_small: maker.small, maker, left, shrinks, begun: false }
    }
    fn element<'de, T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<T::Value, Refused> {
        self.maker.small = self.was_small || (self.shrinks && self.begun);
        seed.deserialize(&mut *self.maker)
    }
}

impl Drop for Items<'_, '_> {
    fn drop(&mut self) {
        self.maker.depth -= 1;
        self.maker.small = self.was_small;
    }
}

impl<'de> SeqAccess<'de> for Items<'_, '_> {
    type Error = Refused;
    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Refused> {
        if self.left == 0 {
            return Ok(None);
        }
        self.left -= 1;
        let element = self.element(seed)?;
        self.begun = true;
        Ok(Some(element))
    }
}

impl<'de> MapAccess<'de> for Items<'_, '_> {
    type Error = Refused;
    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Refused> {
        if self.left == 0 {
            return Ok(None);
        }
        self.left -= 1;
        self.element(seed).map(Some)
    }
    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Refused> {
        let value = self.element(seed)?;
        self.begun = true;
        Ok(value)
    }
}

struct Variant<'m, 's> {
    maker: &'m mut Maker<'s>,
    name: &'static str,
    variants: &'static [&'static str],
    variant: usize,
}

impl<'de> EnumAccess<'de> for Variant<'_, '_> {
    type Error = Refused;
    type Variant = Self;
    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Self), Refused> {
        // Derived impls identify a variant by its index, as the codec writes it.
        let number = u32::try_from(self.variant).unwrap_or(u32::MAX);
        Ok((seed.deserialize(number.into_deserializer())?, self))
    }
}

impl<'de> VariantAccess<'de> for Variant<'_, '_> {
    type Error = Refused;
    fn unit_variant(self) -> Result<(), Refused> {
        Ok(())
    }
    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Refused> {
        seed.deserialize(self.maker)
    }
    fn tuple_variant<V: Visitor<'de>>(self, len: usize, v: V) -> Result<V::Value, Refused> {
        de::Deserializer::deserialize_tuple(self.maker, len, v)
    }
    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        v: V,
    ) -> Result<V::Value, Refused> {
        let shape = shape(&format!("{}::{}", self.name, self.variants[self.variant]), fields);
        self.maker.shapes.insert(shape);
        de::Deserializer::deserialize_tuple(self.maker, fields.len(), v)
    }
}
