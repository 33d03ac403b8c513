//! Confines OS-specific APIs to the `platform` crate.

use std::path::Path;

/// The `platform` crate, and code that runs only on Linux.
const EXEMPT: [&str; 6] = ["crates/base/platform", "crates/k8s", "bench", "fuzz", "jepsen-lite", "xtask"];

/// OS-specific API names, each matched at the start of a word.
const INTERFACES: &str = r#"std::os os::unix os::linux os::fd os::windows os::{ rustix:: nix:: libc:: windows_sys:: sysinfo::
    signal::unix signal::windows net::unix net::windows net::Unix process_group( set_reuse "/proc/ "/sys/ "/bin/sh"#;

const CONDITIONS: [&str; 5] = ["unix", "windows", "target_os", "target_family", "target_env"];

/// Reports the lines of a source file that use an OS-specific API or `cfg`. Tests are exempt.
pub(crate) fn problems(file: &Path, text: &str) -> Vec<String> {
    let is_test = file.iter().any(|part| ["tests", "tests.rs", "benches"].iter().any(|name| part == *name));
    if is_test || EXEMPT.iter().any(|directory| file.starts_with(directory)) {
        return Vec::new();
    }
    let product = text
        .split_once(")]\nmod tests {")
        .map_or(text, |(before, _)| &before[..before.rfind('#').unwrap_or(0)]);
    let found =
        product.lines().zip(1..).filter_map(|(line, number)| Some((offence(line.trim_start())?, number)));
    found
        .map(|(word, number)| format!("{}:{number}: `{word}` belongs in {}", file.display(), EXEMPT[0]))
        .collect()
}

fn offence(line: &str) -> Option<&'static str> {
    let has = |word: &&str| {
        line.match_indices(word)
            .any(|(at, _)| !line[..at].ends_with(|c: char| c.is_alphanumeric() || c == '_'))
    };
    let conditions = CONDITIONS.into_iter().filter(|_| has(&"cfg"));
    INTERFACES
        .split_whitespace()
        .chain(conditions)
        .chain(["cfg_select!"])
        .find(has)
        .filter(|_| !line.starts_with("//"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_product_code_outside_the_crate_is_refused() {
        for (file, text, count) in [
            ("raft/src/a.rs", "use std::{io, os::fd::AsFd};\n#[cfg(not(windows))]\nread(\"/proc/stat\")", 3),
            ("raft/src/a.rs", "#[cfg(test)]\nmod tests;\nlibc::sync()", 1),
            ("raft/src/a.rs", "use platform::socket::unix::UnixStream;\n// libc::sync", 0),
            ("raft/src/a.rs", "#[cfg(all(test, unix))]\nmod tests {\nlibc::sync()", 0),
            ("crates/base/platform/src/a.rs", "libc::sync()", 0),
        ] {
            assert_eq!(problems(file.as_ref(), text).len(), count, "{text}");
        }
    }
}
