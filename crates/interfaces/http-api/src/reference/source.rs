//! The YAML files in `openapi/`.

use serde::{
    Deserialize, Deserializer,
    de::{DeserializeOwned, MapAccess, Visitor},
};
use std::{fmt, fs, marker::PhantomData, path::Path};

/// A YAML mapping that preserves key order.
pub(super) struct Ordered<T>(pub(super) Vec<(String, T)>);

impl<T> Ordered<T> {
    pub(super) fn keys(&self) -> impl Iterator<Item = &String> {
        self.0.iter().map(|(key, _)| key)
    }

    pub(super) fn get(&self, key: &str) -> Option<&T> {
        self.0.iter().find(|(own, _)| own == key).map(|(_, value)| value)
    }
}

impl<T> Default for Ordered<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Ordered<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct Entries<T>(PhantomData<T>);
        impl<'de, T: Deserialize<'de>> Visitor<'de> for Entries<T> {
            type Value = Ordered<T>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a mapping")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
                std::iter::from_fn(|| map.next_entry().transpose()).collect::<Result<_, _>>().map(Ordered)
            }
        }
        from.deserialize_map(Entries(PhantomData))
    }
}

/// The type and description of a field or parameter, written `type | description` in the YAML sources.
#[derive(Deserialize)]
#[serde(try_from = "String")]
pub(super) struct Typed {
    pub(super) kind: String,
    pub(super) about: String,
}

impl TryFrom<String> for Typed {
    type Error = &'static str;

    fn try_from(line: String) -> Result<Self, Self::Error> {
        let (kind, about) = line.split_once(" | ").ok_or("expected `type | description`")?;
        Ok(Self { kind: kind.to_owned(), about: about.to_owned() })
    }
}

/// A field or parameter.
#[derive(Clone, Copy)]
pub(super) struct Member<'a> {
    pub(super) name: &'a str,
    pub(super) required: bool,
    pub(super) typed: &'a Typed,
}

impl Ordered<Typed> {
    pub(super) fn members(&self) -> impl Iterator<Item = Member<'_>> {
        self.0.iter().map(|(key, typed)| Member {
            name: key.trim_end_matches('!'),
            required: key.ends_with('!'),
            typed,
        })
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Object {
    pub(super) about: String,
    #[serde(default)]
    pub(super) fields: Ordered<Typed>,
    /// Base objects, whose remaining fields are listed after this object's own.
    #[serde(default)]
    pub(super) extends: Vec<String>,
}

/// The kind of blocking query that an operation supports.
#[derive(Deserialize, Clone, Copy, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Blocking {
    Never,
    Index,
    Hash,
}

/// The YAML description of an operation, which supplements the route table.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Described {
    pub(super) id: String,
    pub(super) summary: String,
    pub(super) about: Option<String>,
    pub(super) acl: Option<String>,
    pub(super) blocking: Option<Blocking>,
    pub(super) scope: Option<Vec<String>>,
    /// The shared parameters and parameter groups from `common.yaml` that the operation accepts.
    #[serde(default)]
    pub(super) with: Vec<String>,
    #[serde(default)]
    pub(super) params: Ordered<Typed>,
    pub(super) body: Option<String>,
    #[serde(default)]
    pub(super) headers: Vec<String>,
    pub(super) responses: Ordered<Typed>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Area {
    pub(super) title: String,
    pub(super) about: String,
    pub(super) operations: Ordered<Described>,
    #[serde(default)]
    pub(super) objects: Ordered<Object>,
}

/// The shared definitions in `common.yaml`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Common {
    /// The names of the API areas. Each is the stem of a YAML source file and of its reference page.
    pub(super) areas: Vec<String>,
    pub(super) about: String,
    pub(super) introduction: String,
    pub(super) parameters: Ordered<Typed>,
    pub(super) headers: Ordered<Typed>,
    /// Named groups of parameters or headers. An operation can list a group's name instead of its members.
    pub(super) groups: Ordered<Vec<String>>,
    pub(super) errors: Ordered<String>,
    pub(super) objects: Ordered<Object>,
    pub(super) internal: Ordered<String>,
}

pub(super) struct Sources {
    pub(super) common: Common,
    pub(super) areas: Vec<Area>,
}

fn read<T: DeserializeOwned>(name: &str) -> T {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("openapi/{name}.yaml"));
    serde_saphyr::from_str(&fs::read_to_string(path).unwrap()).unwrap_or_else(|e| panic!("{name}.yaml: {e}"))
}

impl Sources {
    pub(super) fn read() -> Self {
        let common: Common = read("common");
        Self { areas: common.areas.iter().map(|name| read(name)).collect(), common }
    }

    pub(super) fn objects(&self) -> impl Iterator<Item = &(String, Object)> {
        self.areas.iter().flat_map(|area| &area.objects.0).chain(&self.common.objects.0)
    }

    /// The fields of an object, including those of the objects that it extends.
    pub(super) fn fields<'a>(&'a self, object: &'a Object) -> Vec<Member<'a>> {
        let mut fields: Vec<_> = object.fields.members().collect();
        for name in &object.extends {
            let (_, base) =
                self.objects().find(|(own, _)| own == name).unwrap_or_else(|| panic!("no object {name}"));
            for field in self.fields(base) {
                if fields.iter().all(|own| own.name != field.name) {
                    fields.push(field);
                }
            }
        }
        fields
    }

    /// Replaces the names of groups by their members.
    pub(super) fn expand<'a>(&'a self, names: &[&'a str]) -> Vec<&'a str> {
        let members = |name: &&'a str| match self.common.groups.get(name) {
            Some(group) => group.iter().map(String::as_str).collect(),
            None => vec![*name],
        };
        names.iter().flat_map(members).collect()
    }
}
