//! Locates external programs that commands launch, such as Envoy.

use std::path::Path;

/// Whether `program` exists. A name with a slash is a path; any other name is looked up in `search_path`, a `PATH`-style list.
pub fn exists(program: &str, search_path: &str) -> bool {
    match program.contains('/') {
        true => Path::new(program).is_file(),
        false => std::env::split_paths(search_path).any(|directory| directory.join(program).is_file()),
    }
}

#[cfg(test)]
mod tests {
    use super::exists;

    #[test]
    fn only_a_bare_name_is_searched() {
        let root = env!("CARGO_MANIFEST_DIR");
        let search_path = format!("{root}/missing:{root}");
        assert!(exists("Cargo.toml", &search_path) && exists(&format!("{root}/Cargo.toml"), ""));
        assert!(!exists("envoy", &search_path));
        assert!(!exists("src", &search_path), "a directory is not a program");
        assert!(!exists("./lib.rs", &format!("{root}/src")));
    }
}
