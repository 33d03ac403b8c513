//! Builds the graph of imports between a crate's source files.
//!
//! Each path is followed through aliases, globs and re-exports to the file that defines the item. Declaring a module or
//! re-exporting an item is not a use. The analysis is syntactic: it sees neither method calls nor macro expansions.

use anyhow::{Context, Result};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};
use syn::{
    Attribute, Ident, Item, UseTree, Visibility,
    buffer::{Cursor, TokenBuffer},
    visit::{self, Visit},
};

/// Reads a source file; `None` if it does not exist.
type ReadFile<'a> = &'a dyn Fn(&Path) -> Option<String>;
/// A Rust path, such as `crate::a::B`.
type Segments = Vec<String>;

/// The imports between the files of one crate.
pub(crate) struct Graph {
    /// Source files, the crate root first.
    pub(crate) files: Vec<PathBuf>,
    /// The names of imported items, keyed by the indexes of `(importing file, defining file)`.
    pub(super) imports: BTreeMap<(usize, usize), BTreeSet<String>>,
}

impl Graph {
    /// Analyses the crate whose root is the file `root`.
    pub(super) fn of_crate(root: &Path, read: ReadFile<'_>) -> Result<Self> {
        let mut tree = Tree::default();
        tree.add_file(&[root.to_owned()], root.parent().context("source directory")?, None, read)?;
        let mut imports = BTreeMap::<_, BTreeSet<_>>::new();
        for (at, module) in tree.modules.iter().enumerate() {
            for path in &module.paths {
                if let Some(Target::Item { file, name }) = tree.resolve(at, path, false, &mut Vec::new())
                    && file != module.file
                {
                    imports.entry((module.file, file)).or_default().insert(name.to_owned());
                }
            }
        }
        Ok(Self { files: tree.files, imports })
    }
}

/// The names that one module, inline or not, defines and uses.
#[derive(Default)]
struct Module {
    file: usize,
    parent: Option<usize>,
    children: BTreeMap<String, usize>,
    items: BTreeSet<String>,
    aliases: BTreeMap<String, Segments>,
    globs: Vec<Segments>,
    paths: BTreeSet<Segments>,
}

/// What a path refers to inside the crate.
enum Target<'a> {
    Module(usize),
    Item { file: usize, name: &'a str },
}

/// The modules of a crate, the root first.
#[derive(Default)]
struct Tree {
    files: Vec<PathBuf>,
    modules: Vec<Module>,
}

impl Tree {
    /// Adds the first existing file in `candidates` as a module whose submodules are in `directory`.
    fn add_file(
        &mut self,
        candidates: &[PathBuf],
        directory: &Path,
        parent: Option<usize>,
        read: ReadFile<'_>,
    ) -> Result<usize> {
        let found = candidates.iter().find_map(|path| Some((path, read(path)?)));
        let (path, source) = found.with_context(|| format!("cannot read any of {candidates:?}"))?;
        let syntax = syn::parse_file(&source).with_context(|| format!("cannot parse {}", path.display()))?;
        let module = Module { file: self.files.len(), parent, ..Module::default() };
        self.files.push(path.clone());
        self.add_module(module, &syntax.items, directory, read)
    }

    fn add_module(
        &mut self,
        module: Module,
        items: &[Item],
        directory: &Path,
        read: ReadFile<'_>,
    ) -> Result<usize> {
        let (at, file) = (self.modules.len(), module.file);
        self.modules.push(module);
        for item in items {
            let (attributes, name) = header(item);
            if is_test(attributes) {
                continue;
            }
            let Item::Mod(declared) = item else {
                self.modules[at].items.extend(name.map(Ident::to_string));
                self.modules[at].visit_item(item);
                continue;
            };
            let (name, parent) = (declared.ident.to_string(), Some(at));
            let directory = directory.join(&name);
            let child = if let Some((_, items)) = &declared.content {
                self.add_module(Module { file, parent, ..Module::default() }, items, &directory, read)?
            } else {
                let candidates = match path_attribute(attributes) {
                    Some(path) => vec![self.files[file].with_file_name(path)],
                    None => vec![directory.with_extension("rs"), directory.join("mod.rs")],
                };
                self.add_file(&candidates, &directory, parent, read)?
            };
            self.modules[at].children.insert(name, child);
        }
        Ok(at)
    }

    /// Resolves a path written in the module `from`. `is_prefix` means that more segments follow, so the path names a module rather than a
    /// function. `active` holds the lookups in progress, to stop cycles of glob imports.
    fn resolve<'a>(
        &'a self,
        from: usize,
        path: &'a [String],
        is_prefix: bool,
        active: &mut Vec<(usize, &'a str)>,
    ) -> Option<Target<'a>> {
        let mut target = Target::Module(from);
        for (index, name) in path.iter().enumerate() {
            let Target::Module(at) = target else { break };
            target = match name.as_str() {
                "crate" => Target::Module(0),
                "self" => Target::Module(at),
                "super" => Target::Module(self.modules[at].parent?),
                _ => match self.lookup(at, name, is_prefix || index + 1 < path.len(), active) {
                    Some(found) => found,
                    None if index == 0 || self.modules[at].aliases.contains_key(name) => return None,
                    // The name is not declared in the module, so assume that a macro defines it.
                    None => Target::Item { file: self.modules[at].file, name },
                },
            };
        }
        Some(target)
    }

    fn lookup<'a>(
        &'a self,
        at: usize,
        name: &'a str,
        is_prefix: bool,
        active: &mut Vec<(usize, &'a str)>,
    ) -> Option<Target<'a>> {
        let module = &self.modules[at];
        let child = module.children.get(name).copied().map(Target::Module);
        if (is_prefix && child.is_some()) || active.contains(&(at, name)) {
            return child;
        }
        // A lower-case segment followed by `::` names a module or crate, never a function.
        if module.items.contains(name) && !(is_prefix && name.starts_with(char::is_lowercase)) {
            return Some(Target::Item { file: module.file, name });
        }
        active.push((at, name));
        let found = match module.aliases.get(name) {
            Some(path) => self.resolve(at, path, is_prefix, active),
            None => module.globs.iter().find_map(|glob| match self.resolve(at, glob, true, active)? {
                Target::Module(source) => self.lookup(source, name, is_prefix, active),
                Target::Item { .. } => None,
            }),
        };
        active.pop();
        found.or(child)
    }
}

impl Module {
    fn add_use(&mut self, tree: &UseTree, mut path: Segments, is_reexport: bool) {
        let (name, alias) = match tree {
            UseTree::Path(step) => {
                path.push(step.ident.to_string());
                return self.add_use(&step.tree, path, is_reexport);
            }
            UseTree::Group(group) => {
                return group.items.iter().for_each(|tree| self.add_use(tree, path.clone(), is_reexport));
            }
            UseTree::Glob(_) => {
                // The glob may import an enum's variants, so also record its path as a use of that item.
                self.paths.extend((!is_reexport).then(|| path.clone()));
                return self.globs.push(path);
            }
            UseTree::Name(leaf) => (&leaf.ident, None),
            UseTree::Rename(leaf) => (&leaf.ident, Some(leaf.rename.to_string())),
        };
        if name != "self" {
            path.push(name.to_string());
        }
        self.paths.extend((!is_reexport).then(|| path.clone()));
        if let Some(alias) = alias.or_else(|| path.last().cloned()) {
            self.aliases.insert(alias, path);
        }
    }

    /// Records a path, unless it looks like a local variable.
    fn add_path(&mut self, path: Segments, is_called: bool) {
        if is_called || !matches!(&path[..], [name] if name.starts_with(char::is_lowercase)) {
            self.paths.insert(path);
        }
    }

    /// Records the paths in the arguments of a macro, which have no syntax tree.
    fn add_tokens(&mut self, mut cursor: Cursor<'_>) {
        while let Some((_, next)) = cursor.token_tree() {
            if let Some((first, mut rest)) = cursor.ident() {
                let mut path = vec![first.to_string()];
                while let Some((segment, after)) = skip(rest, "::").and_then(Cursor::ident) {
                    path.push(segment.to_string());
                    rest = after;
                }
                self.add_path(path, rest.any_group().is_some());
                cursor = rest;
            } else if let Some(rest) = skip(cursor, "..") {
                cursor = rest;
            } else if let Some((_field_or_method, rest)) = skip(cursor, ".").and_then(Cursor::ident) {
                cursor = rest;
            } else {
                if let Some((inside, ..)) = cursor.any_group() {
                    self.add_tokens(inside);
                }
                cursor = next;
            }
        }
    }
}

impl Visit<'_> for Module {
    fn visit_item_use(&mut self, item: &syn::ItemUse) {
        self.add_use(&item.tree, Vec::new(), !matches!(item.vis, Visibility::Inherited));
    }

    fn visit_path(&mut self, path: &syn::Path) {
        if path.leading_colon.is_none() {
            self.add_path(path.segments.iter().map(|segment| segment.ident.to_string()).collect(), false);
        }
        visit::visit_path(self, path);
    }

    fn visit_expr_call(&mut self, call: &syn::ExprCall) {
        if let syn::Expr::Path(function) = &*call.func
            && let Some(name) = function.path.get_ident()
        {
            self.add_path(vec![name.to_string()], true);
        }
        visit::visit_expr_call(self, call);
    }

    fn visit_macro(&mut self, call: &syn::Macro) {
        self.visit_path(&call.path);
        self.add_tokens(TokenBuffer::new2(call.tokens.clone()).begin());
    }

    fn visit_impl_item_fn(&mut self, method: &syn::ImplItemFn) {
        if !is_test(&method.attrs) {
            visit::visit_impl_item_fn(self, method);
        }
    }
}

/// The position after `punctuation`, if it comes next.
fn skip<'a>(cursor: Cursor<'a>, punctuation: &str) -> Option<Cursor<'a>> {
    punctuation.chars().try_fold(cursor, |cursor, expected| {
        cursor.punct().filter(|(found, _)| found.as_char() == expected).map(|(_, rest)| rest)
    })
}

/// The attributes of an item, and the name that it defines.
fn header(item: &Item) -> (&[Attribute], Option<&Ident>) {
    match item {
        Item::Const(item) => (&item.attrs, Some(&item.ident)),
        Item::Enum(item) => (&item.attrs, Some(&item.ident)),
        Item::Fn(item) => (&item.attrs, Some(&item.sig.ident)),
        Item::Impl(item) => (&item.attrs, None),
        Item::Macro(item) => (&item.attrs, item.ident.as_ref()),
        Item::Mod(item) => (&item.attrs, Some(&item.ident)),
        Item::Static(item) => (&item.attrs, Some(&item.ident)),
        Item::Struct(item) => (&item.attrs, Some(&item.ident)),
        Item::Trait(item) => (&item.attrs, Some(&item.ident)),
        Item::Type(item) => (&item.attrs, Some(&item.ident)),
        Item::Use(item) => (&item.attrs, None),
        _ => (&[], None),
    }
}

/// Whether an item has `#[test]` or `#[cfg(test)]`.
pub(crate) fn is_test(attributes: &[Attribute]) -> bool {
    attributes.iter().any(|attribute| {
        let path = attribute.path();
        path.is_ident("test")
            || (path.is_ident("cfg") && attribute.parse_args::<Ident>().is_ok_and(|name| name == "test"))
    })
}

/// The value of `#[path = "…"]`.
fn path_attribute(attributes: &[Attribute]) -> Option<String> {
    let attribute = attributes.iter().find(|attribute| attribute.path().is_ident("path"))?;
    match &attribute.meta.require_name_value().ok()?.value {
        syn::Expr::Lit(syn::ExprLit { lit: syn::Lit::Str(path), .. }) => Some(path.value()),
        _ => None,
    }
}
