//! Finds the objects in files: Kubernetes manifests and lists, the input and output of the AWS CLI, and CloudFormation templates.

mod cloudformation;
mod yaml;

use crate::{
    Level, Note, Source,
    budget::{Budget, Cost, Exceeded, ITEM_BYTES},
    object::{AWS_CLI, Data, Node, Object, UNRESOLVED},
};
use cloudformation::Template;
use std::rc::Rc;
use types::names::DEFAULT;

/// The maximum total size of the input.
pub const INPUT_BYTES_MAX: usize = 128 << 20;

/// The App Mesh kinds, each with its key in the AWS CLI's `describe` output.
///
/// The order matters: a document gets the first kind whose name field it contains, such as `routeName` for `route`.
const AWS_KINDS: [(&str, &str); 7] = [
    ("Route", "route"),
    ("GatewayRoute", "gatewayRoute"),
    ("VirtualService", "virtualService"),
    ("VirtualRouter", "virtualRouter"),
    ("VirtualGateway", "virtualGateway"),
    ("VirtualNode", "virtualNode"),
    ("Mesh", "mesh"),
];

/// A file of the input.
pub struct InputFile {
    /// The file name for messages.
    pub name: String,
    /// The file's content: YAML or JSON, in UTF-8 or UTF-16.
    pub bytes: Vec<u8>,
}

/// An input error that aborts the whole import.
#[derive(Debug, thiserror::Error)]
pub enum InputError {
    /// A file is not YAML or JSON, or exceeds a limit.
    #[error("{file}:{line}: {reason}")]
    Syntax {
        /// The file's name.
        file: String,
        /// The 1-based line number.
        line: usize,
        /// The error message.
        reason: String,
    },
    /// The files exceed [`INPUT_BYTES_MAX`].
    #[error("the input is larger than {} MiB", INPUT_BYTES_MAX >> 20)]
    TooLarge,
    /// The input needs more memory or work than an import may use.
    #[error(
        "the import needs more than {limit}, and {largest} needs the most; leave out objects that it does not use, or shorten lists that multiply, such as hosts and matches"
    )]
    TooComplex {
        /// The limit, with its unit.
        limit: String,
        /// The object or file that consumed the most.
        largest: String,
    },
    /// The user supplied a parameter that no CloudFormation template uses.
    #[error("no CloudFormation template in the input has a use for the parameter {0:?}")]
    UnusedParameter(String),
    /// The input contains no objects.
    #[error("the input has no Kubernetes object, no App Mesh document with a spec and no App Mesh resource")]
    Empty,
    /// The objects belong to another mesh. Holds the subcommand that imports them.
    #[error("the objects belong to another mesh: use \"import {0}\"")]
    OtherSource(&'static str),
}

impl From<Exceeded> for InputError {
    fn from(Exceeded { limit, largest }: Exceeded) -> Self {
        Self::TooComplex { limit, largest }
    }
}

/// Parses all files into objects sorted by group, kind, namespace and name, with notes on what was skipped.
pub(crate) fn read(
    files: &[InputFile],
    source: Source,
    parameters: &[(String, String)],
    budget: &Rc<Budget>,
) -> Result<(Vec<Object>, Vec<Note>), InputError> {
    if files.iter().map(|file| file.bytes.len()).sum::<usize>() > INPUT_BYTES_MAX {
        return Err(InputError::TooLarge);
    }
    let mut files: Vec<&InputFile> = files.iter().collect();
    files.sort_by_key(|file| &file.name);
    let mut found = Found { objects: Vec::new(), notes: Vec::new(), budget };
    let (mut copied, mut costs, mut templates) = (0, Vec::new(), Vec::new());
    budget.spend(Cost::memory(1, files.iter().map(|file| file.bytes.capacity()).sum()));
    for file in files {
        let syntax = |(line, reason)| InputError::Syntax { file: file.name.clone(), line, reason };
        let before = budget.used();
        let text = types::text::decode(&file.bytes)
            .map_err(|e| syntax((e.line as usize, format!("{}; save it as UTF-8", e.why))))?;
        if let std::borrow::Cow::Owned(copy) = &text {
            budget.spend(Cost::memory(1, copy.capacity()));
        }
        for document in yaml::documents(&text, &mut copied, budget).map_err(syntax)? {
            // `aws cloudformation get-template` prints a YAML template as a string.
            let wrapped = match document.peek("TemplateBody").map(Node::text) {
                Some(Some(text)) => yaml::documents(text, &mut copied, budget).map_err(|(line, why)| {
                    syntax((document.line as usize, format!("line {line} of TemplateBody: {why}")))
                })?,
                Some(None) => Vec::from_iter(take(document, "TemplateBody")),
                None => vec![document],
            };
            for body in wrapped {
                match cloudformation::is_template(&body) {
                    true => templates.push(Template { file: &file.name, body }),
                    false => found.add(&file.name, body, ("", "")),
                }
            }
        }
        costs.push((&file.name, budget.used().minus(before)));
        budget.check(costs.iter().copied(), String::clone)?;
    }
    let Found { mut objects, mut notes, .. } = found;
    if source == Source::AppMesh {
        let (resources, remarks) = cloudformation::read(&templates, parameters, budget)?;
        objects.extend(resources);
        notes.extend(remarks);
    } else if objects.is_empty() && !templates.is_empty() {
        return Err(InputError::OtherSource(Source::AppMesh.subcommand()));
    } else {
        let note = |template: &Template<'_>| Note {
            object: template.file.to_owned(),
            ..Note::general(Level::Ignored, "a CloudFormation template")
        };
        notes.extend(templates.iter().map(note));
    }
    if objects.is_empty() {
        return Err(InputError::Empty);
    }
    fn key(object: &Object) -> impl Ord {
        (&object.group, &object.kind, &object.namespace, &object.name, &object.scope)
    }
    // The last definition wins, as with `kubectl apply`.
    objects.reverse();
    objects.sort_by(|a, b| key(a).cmp(&key(b)));
    objects.dedup_by(|earlier, last| {
        let is_duplicate = key(earlier) == key(last) && last.group != UNRESOLVED;
        if is_duplicate {
            notes.push(duplicate(earlier, last));
        }
        is_duplicate
    });
    Ok((objects, notes))
}

fn duplicate(earlier: &Object, last: &Object) -> Note {
    let same = ["spec", "data", "stringData"].iter().all(|key| earlier.body.peek(key) == last.body.peek(key));
    let level = if same || Source::of_group(&last.group).is_none() { Level::Ignored } else { Level::Lost };
    let text =
        format!("duplicate: the definition at {} replaces that at {}", last.location, earlier.location);
    Note { object: last.title(), namespace: last.namespace.clone(), ..Note::general(level, text) }
}

struct Found<'b> {
    budget: &'b Rc<Budget>,
    objects: Vec<Object>,
    notes: Vec<Note>,
}

fn text(node: &Node, path: &[&str]) -> String {
    path.iter().try_fold(node, |node, key| node.peek(key)).and_then(Node::text).unwrap_or_default().to_owned()
}

fn take(node: Node, key: &str) -> Option<Node> {
    let Data::Map(map) = node.data else { return None };
    map.into_iter().find(|(other, _)| other == key).map(|(_, node)| node)
}

impl Found<'_> {
    /// Adds one YAML document. `implied` is the default `apiVersion` and `kind`, which the items of a list such as `ServiceList` omit.
    fn add(&mut self, file: &str, node: Node, implied: (&str, &str)) {
        if !self.budget.spend(Cost::work(1, 1 + (implied.0.len() + implied.1.len()) / 32)) {
            return;
        }
        let or = |given: String, implied: &str| if given.is_empty() { implied.to_owned() } else { given };
        let (version, kind) =
            (or(text(&node, &["apiVersion"]), implied.0), or(text(&node, &["kind"]), implied.1));
        let location = format!("{file}:{}", node.line);
        match node.data {
            Data::Null => {}
            Data::List(items) => items.into_iter().for_each(|item| self.add(file, item, implied)),
            _ if kind.ends_with("List") && node.peek("spec").is_none() => {
                let kind = kind.trim_end_matches("List");
                if let Some(items) = take(node, "items") {
                    self.add(file, items, (if kind.is_empty() { "" } else { &version }, kind));
                }
            }
            _ if kind.is_empty() && version.is_empty() => self.add_aws(location, node),
            _ => {
                let group = version.split_once('/').map_or("", |(group, _)| group);
                let name =
                    or(text(&node, &["metadata", "name"]), &text(&node, &["metadata", "generateName"]));
                // istioctl accepts an IstioOperator without a name.
                let name = or(name, if kind == "IstioOperator" { "istio" } else { "" });
                if version.is_empty()
                    || kind.is_empty()
                    || (name.is_empty() && Source::of_group(group).is_some())
                {
                    return self.skip(location, &node);
                }
                let namespace = or(text(&node, &["metadata", "namespace"]), DEFAULT);
                self.objects.push(Object::new(
                    [group, &kind, &namespace, &name],
                    location,
                    node,
                    self.budget,
                ));
            }
        }
    }

    fn add_aws(&mut self, location: String, node: Node) {
        let described =
            AWS_KINDS.iter().find(|(_, key)| node.peek(key).is_some_and(|n| n.peek("meshName").is_some()));
        let node = match described {
            Some((_, key)) => take(node, key),
            None => Some(node),
        };
        let Some(node) = node else { return };
        let named = AWS_KINDS.iter().map(|(kind, key)| (*kind, text(&node, &[&format!("{key}Name")])));
        let mut named = named.filter(|(_, name)| !name.is_empty());
        let Some((kind, name)) =
            named.next().filter(|(kind, _)| *kind == "Mesh" || node.peek("spec").is_some())
        else {
            return self.skip(location, &node);
        };
        let parent = named.find(|(kind, _)| *kind != "Mesh").map(|(_, name)| name).unwrap_or_default();
        let scope = [text(&node, &["meshName"]), parent];
        let is_deleted = text(&node, &["status", "status"]) == "DELETED";
        let mut object = Object::new([AWS_CLI, kind, DEFAULT, &name], location, node, self.budget);
        object.scope = scope;
        if is_deleted {
            object.root().ignored("it was deleted");
            return self.notes.extend(object.finish());
        }
        for key in ["meshName", "meshOwner", "clientToken", "tags"] {
            // Use `peek`, because `root().get` would mark the object as read.
            object.body.peek(key).into_iter().for_each(Node::consume);
        }
        for (_, key) in AWS_KINDS {
            object.body.peek(&format!("{key}Name")).into_iter().for_each(Node::consume);
        }
        self.objects.push(object);
    }

    /// Reports a document that is not an object.
    fn skip(&mut self, location: String, node: &Node) {
        let is_listing = AWS_KINDS.iter().any(|(_, key)| node.peek(&format!("{key}s")).is_some());
        let (level, text) = match node.peek("spec").or(node.peek("metadata")) {
            Some(_) => (Level::Lost, "an object needs apiVersion, kind and metadata.name"),
            None if is_listing => (Level::Ignored, "a listing has no specs; use aws appmesh describe-*"),
            None => (Level::Ignored, "not a Kubernetes object or an App Mesh document"),
        };
        self.budget.spend(Cost::memory(1, 4 * ITEM_BYTES + location.len()));
        self.notes.push(Note { object: location, ..Note::general(level, text) });
    }
}
