//! The golden file that examples are compared with.

use crate::maker::{Step, make};
use serde::{Serialize, de::DeserializeOwned};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    path::PathBuf,
};
use types::{codec, format::TAGGED, hash::fnv1a, text::hex};

const MOVED: &str = "The encoding differs from that of released versions. Stored and wire types are frozen: leave them as \
they were, and add a tagged field, a variant at the end, or a new type (ARCHITECTURE.md, \"Formats\"). If only a name of a field or \
variant changed and all bytes stayed, change the name in the file.";
const NEW: &str = "A stored or wire type has a new form. Once you have ensured that older releases never receive it \
(ARCHITECTURE.md, \"Formats\"), add these lines at the end of the file; from then on they never change:";

/// A golden file and the differences found so far, which [`Book::finish`] reports.
#[derive(Debug)]
pub struct Book {
    path: PathBuf,
    lines: BTreeMap<String, String>,
    order: Vec<String>,
    used: BTreeSet<String>,
    shapes: BTreeSet<String>,
    /// The (enum, variant) pairs that already have an example in the golden file. One example of each is enough.
    seen: BTreeSet<(String, String)>,
    elsewhere: BTreeSet<&'static str>,
    /// Whether the examples are also recorded in the tagged layout.
    tagged: bool,
    changed: Vec<String>,
    new: Vec<String>,
}

fn bytes(hex: &str) -> Option<Vec<u8>> {
    let digits = hex.as_bytes().chunks(2);
    digits.map(|d| u8::from_str_radix(std::str::from_utf8(d).ok()?, 16).ok()).collect()
}

/// Builds the key `Label::Variant/Enum::Variant/…`. The first part has no variant if the value is not an enum.
fn key(label: &str, steps: &[Step]) -> String {
    steps.iter().fold(label.to_owned(), |key, s| {
        if s.name.is_empty() {
            format!("{key}::{}", s.variant)
        } else {
            format!("{key}/{}::{}", s.name, s.variant)
        }
    })
}

fn steps(key: &str) -> Vec<Step> {
    let parts = key.split('/').enumerate().filter_map(|(at, part)| {
        let (name, variant) = part.split_once("::")?;
        Some(Step {
            name: if at == 0 { String::new() } else { name.to_owned() },
            variant: variant.to_owned(),
        })
    });
    parts.collect()
}

fn label(key: &str) -> &str {
    key.split(['/', ':']).next().unwrap_or(key)
}

impl Book {
    /// Reads the recorded examples at `path`. A missing file counts as empty.
    pub fn open(path: impl Into<PathBuf>) -> Self {
        let path = path.into();
        let text = std::fs::read_to_string(&path).unwrap_or_default();
        let pairs =
            text.lines().filter(|l| !l.starts_with('#')).filter_map(|l| match l.strip_prefix("struct ") {
                Some(_) => Some((l.to_owned(), String::new())),
                None => l.split_once(' ').map(|(key, hex)| (key.to_owned(), hex.to_owned())),
            });
        let pairs: Vec<_> = pairs.collect();
        let last = pairs.iter().filter_map(|(key, _)| steps(key).pop()).filter(|s| !s.name.is_empty());
        Self {
            path,
            seen: last.map(|s| (s.name, s.variant)).collect(),
            order: pairs.iter().map(|(key, _)| key.clone()).collect(),
            lines: pairs.into_iter().collect(),
            used: BTreeSet::new(),
            shapes: BTreeSet::new(),
            elsewhere: BTreeSet::new(),
            tagged: false,
            changed: Vec::new(),
            new: Vec::new(),
        }
    }

    /// Skips the variants of `enums`, which another golden file covers. Examples in this file use only their first variant.
    #[must_use]
    pub fn without(mut self, enums: &[&'static str]) -> Self {
        self.elsewhere.extend(enums);
        self
    }

    /// Also records a hash of each example in the tagged layout. The test then fails if a type gains or loses support for added fields.
    #[must_use]
    pub fn with_tagged_layout(mut self) -> Self {
        self.tagged = true;
        self
    }

    /// Records the hash of `value` in the tagged layout, and checks that it reads back.
    pub fn tagged_line<T: Serialize + DeserializeOwned>(&mut self, key: &str, value: &T) {
        let encode = |value: &T| codec::encode_as(TAGGED, value).map_err(|e| e.to_string());
        let hash = |bytes: Vec<u8>| fnv1a(&bytes).to_be_bytes().to_vec();
        let bytes = encode(value).unwrap_or_default();
        let again = codec::decode::<T>(&bytes).map_err(|e| e.to_string()).and_then(|read| encode(&read));
        self.line(&format!("Tagged{key}"), &hash(bytes), |_| again.map(hash));
    }

    /// Checks the encoding of `T` against the golden file's lines labelled `name`, in both directions. The generated examples cover every
    /// nested enum variant.
    pub fn check<T: Serialize + DeserializeOwned>(&mut self, name: &str) {
        let first = make::<T>(&[]);
        // Process the golden file's existing lines first, so that a new example never displaces a recorded example.
        let mut waiting: VecDeque<Vec<Step>> =
            self.order.iter().filter(|k| label(k) == name).map(|k| steps(k)).collect();
        let whole = match first.as_ref().ok().and_then(|m| m.choices.first()).filter(|c| c.outermost) {
            Some(choice) => {
                self.seen.extend(choice.variants.iter().map(|v| (choice.name.to_owned(), (*v).to_owned())));
                let step = |v: &&str| vec![Step { name: String::new(), variant: (*v).to_owned() }];
                choice.variants.iter().map(step).collect()
            }
            None => vec![Vec::new()],
        };
        let new: Vec<_> = whole.into_iter().filter(|w| !waiting.contains(w)).collect();
        waiting.extend(new);
        while let Some(steps) = waiting.pop_front() {
            let key = key(name, &steps);
            let made = make::<T>(&steps);
            let encoded = made.as_ref().map_err(ToString::to_string).and_then(|m| encode(&m.value));
            match encoded {
                Ok(encoded) => self
                    .line(&key, &encoded, |old| encode(&codec::decode::<T>(old).map_err(|e| e.to_string())?)),
                Err(why) => self.changed.push(format!("{key}: {why}")),
            }
            let Ok(made) = made else { continue };
            if self.tagged {
                self.tagged_line(&key, &made.value);
            }
            self.shapes.extend(made.shapes);
            for choice in made.choices.iter().filter(|c| !self.elsewhere.contains(c.name)) {
                // Queue examples for the enum's other variants. The current example already covers the first one.
                let new = choice.variants[1..].iter().map(|v| (choice.name.to_owned(), (*v).to_owned()));
                for (name, variant) in new.filter(|v| self.seen.insert(v.clone())).collect::<Vec<_>>() {
                    waiting.push_back(steps.iter().cloned().chain([Step { name, variant }]).collect());
                }
            }
        }
    }

    /// Compares bytes in any encoding with the recorded line for `key`. `again` decodes and re-encodes bytes.
    pub fn line(&mut self, key: &str, now: &[u8], again: impl FnOnce(&[u8]) -> Result<Vec<u8>, String>) {
        self.used.insert(key.to_owned());
        let now = hex(now);
        let Some(old) = self.lines.get(key) else {
            self.new.push(format!("{key} {now}"));
            return;
        };
        if *old != now {
            self.changed.push(format!("{key}\n  was {old}\n  is  {now}"));
        }
        match bytes(old).ok_or_else(|| "the line is damaged".to_owned()).and_then(|old| again(&old)) {
            Ok(back) if hex(&back) == *old => {}
            Ok(back) => self.changed.push(format!("{key}: is read as another value, {}", hex(&back))),
            Err(why) => self.changed.push(format!("{key}: cannot be read any more: {why}")),
        }
    }

    /// Ends the comparison.
    ///
    /// # Panics
    /// An example differs from the file. The message explains how to fix it.
    #[allow(clippy::panic, reason = "this is how a test fails")]
    pub fn finish(mut self) {
        for shape in std::mem::take(&mut self.shapes) {
            let key = format!("struct {shape}");
            if !self.lines.contains_key(&key) {
                self.new.push(key.clone());
            }
            self.used.insert(key);
        }
        self.changed
            .extend(self.order.iter().filter(|k| !self.used.contains(*k)).map(|k| format!("{k}: is gone")));
        let path = self.path.display();
        let mut text = String::new();
        if !self.changed.is_empty() {
            text += &format!("{path}:\n{MOVED}\n\n{}\n", self.changed.join("\n"));
        }
        if !self.new.is_empty() {
            text += &format!("{path}:\n{NEW}\n\n{}\n", self.new.join("\n"));
        }
        assert!(text.is_empty(), "\n{text}");
    }
}

fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, String> {
    codec::encode(value).map_err(|e| e.to_string())
}
