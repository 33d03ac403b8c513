//! Finds the programs that clients of the agent start, such as Envoy.

use std::path::Path;

/// Whether `program` exists: as a path if it has a slash, otherwise in a directory of `search_path`, which has the form of `PATH`.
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
