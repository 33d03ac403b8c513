//! Limits the number of public functions whose error type is `String`, since callers can tell such errors apart only by their text.
//!
//! A function is public if it is declared `pub`, or in a `pub` trait. Test code does not count.

use crate::cycles::{Graph, is_test};
use anyhow::{Context, Result, ensure};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};
use syn::{
    GenericArgument, PathArguments, Signature, TraitItem, Visibility,
    visit::{self, Visit},
};

/// The allowed number of public functions with a `String` error in the workspace. Never raise it.
const FUNCTIONS_MAX: usize = 9;

/// Checks the crates of the workspace.
///
/// # Errors
/// Too many functions have a `String` error, or a source file cannot be parsed.
pub(crate) fn check(root: &Path, crates: &[Graph]) -> Result<()> {
    let mut found = Vec::new();
    for graph in crates {
        let parse = |file: &PathBuf| -> Result<(PathBuf, syn::File)> {
            let syntax = syn::parse_file(&std::fs::read_to_string(root.join(file))?);
            Ok((file.clone(), syntax.with_context(|| file.display().to_string())?))
        };
        found.extend(functions(&graph.files.iter().map(parse).collect::<Result<Vec<_>>>()?));
    }
    enforce(&found, FUNCTIONS_MAX)
}

fn enforce(found: &[String], limit: usize) -> Result<()> {
    let count = found.len();
    ensure!(
        count <= limit,
        "{}\n{count} public functions return a String error, and at most {limit} may: give the new ones an error type",
        found.join("\n")
    );
    if count < limit {
        println!("lower FUNCTIONS_MAX in {} to {count}", file!());
    }
    Ok(())
}

/// The public functions with a `String` error in the files of one crate, as `file: name`.
fn functions(files: &[(PathBuf, syn::File)]) -> Vec<String> {
    let mut all = Vec::new();
    for (path, file) in files {
        let mut items = Items::default();
        items.visit_file(file);
        all.push((path, items));
    }
    // Imports are not resolved: an alias is looked up in the same file, and then anywhere in the crate.
    let mut of_crate = Aliases::new();
    for (name, is_string) in all.iter().flat_map(|(_, items)| &items.aliases) {
        *of_crate.entry(name.clone()).or_default() |= *is_string;
    }
    let mut found = Vec::new();
    for (path, items) in &all {
        let mut aliases = of_crate.clone();
        aliases.extend(items.aliases.clone());
        for signature in &items.functions {
            let mut search = Search { aliases: &aliases, found: false };
            search.visit_return_type(&signature.output);
            if search.found {
                found.push(format!("{}: {}", path.display(), signature.ident));
            }
        }
    }
    found
}

/// Maps each type alias's name to whether the alias contains a `String` error.
type Aliases = BTreeMap<String, bool>;

/// The type aliases and public functions of a file.
#[derive(Default)]
struct Items<'a> {
    aliases: Aliases,
    functions: Vec<&'a Signature>,
}

impl<'a> Visit<'a> for Items<'a> {
    fn visit_item_mod(&mut self, item: &'a syn::ItemMod) {
        if !is_test(&item.attrs) {
            visit::visit_item_mod(self, item);
        }
    }
    fn visit_item_impl(&mut self, item: &'a syn::ItemImpl) {
        if !is_test(&item.attrs) {
            visit::visit_item_impl(self, item);
        }
    }
    fn visit_item_fn(&mut self, item: &'a syn::ItemFn) {
        if is_public(&item.vis) && !is_test(&item.attrs) {
            self.functions.push(&item.sig);
        }
    }
    fn visit_impl_item_fn(&mut self, item: &'a syn::ImplItemFn) {
        if is_public(&item.vis) && !is_test(&item.attrs) {
            self.functions.push(&item.sig);
        }
    }
    fn visit_item_trait(&mut self, item: &'a syn::ItemTrait) {
        for member in &item.items {
            if let TraitItem::Fn(method) = member
                && is_public(&item.vis)
            {
                self.functions.push(&method.sig);
            }
        }
    }
    fn visit_item_type(&mut self, item: &'a syn::ItemType) {
        let mut search = Search { aliases: &self.aliases, found: false };
        search.visit_type(&item.ty);
        let is_string = search.found;
        self.aliases.insert(item.ident.to_string(), is_string);
    }
}

fn is_public(visibility: &Visibility) -> bool {
    matches!(visibility, Visibility::Public(_))
}

/// Looks for `Result<_, String>` anywhere in a type, such as inside a future.
struct Search<'a> {
    aliases: &'a Aliases,
    found: bool,
}

impl Visit<'_> for Search<'_> {
    fn visit_path(&mut self, path: &syn::Path) {
        if let Some(last) = path.segments.last() {
            self.found |= match &last.arguments {
                PathArguments::AngleBracketed(list) if last.ident == "Result" && list.args.len() == 2 => {
                    matches!(&list.args[1], GenericArgument::Type(syn::Type::Path(error)) if error.path.is_ident("String"))
                }
                _ => path.segments.len() == 1 && self.aliases.get(&last.ident.to_string()) == Some(&true),
            };
        }
        visit::visit_path(self, path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn public_functions_with_string_errors_are_counted() {
        let a = "
            pub type Checked = Result<(), String>;
            pub fn plain() -> Result<u8, String> {}
            pub fn typed() -> Result<String, Error> {}
            pub fn takes(f: fn() -> Result<(), String>) -> io::Result<String> {}
            pub(crate) fn internal() -> Result<(), String> {}
            impl T { pub async fn method() -> std::result::Result<(), String> {} fn private() -> Checked {} }
            pub trait Open { fn boxed(&self) -> BoxFuture<'_, Result<(), String>>; }
            trait Closed { fn hidden(&self) -> Checked; }
            #[cfg(test)] mod tests { pub fn helper() -> Checked {} }";
        let b = "pub fn aliased() -> Checked {}";
        let c = "type Checked = Result<(), Error>; pub fn shadowed() -> Checked {}";
        let files = [("a", a), ("b", b), ("c", c)]
            .map(|(name, text)| (PathBuf::from(name), syn::parse_file(text).unwrap()));
        assert_eq!(functions(&files), ["a: plain", "a: method", "a: boxed", "b: aliased"]);
    }

    #[test]
    fn a_rise_is_refused() {
        let found = ["a.rs: one".to_owned(), "a.rs: two".to_owned()];
        assert!(enforce(&found, 2).is_ok() && enforce(&found, 3).is_ok());
        assert!(enforce(&found, 1).unwrap_err().to_string().contains("a.rs: two"));
    }
}
