//! Replays the named and the generated inputs of every target.

use crate::targets::TARGETS;
use std::{
    fs,
    io::Read as _,
    panic,
    path::Path,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

const CORPUS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/corpus");

/// The inputs in a file of the corpus, with their names.
fn inputs(path: &Path) -> Vec<(String, Vec<u8>)> {
    let bytes = fs::read(path).unwrap();
    if !path.ends_with("generated.tar.gz") {
        return vec![(path.display().to_string(), bytes)];
    }
    let mut tar = archive::tar::TarReader::new(flate2::read::GzDecoder::new(bytes.as_slice()));
    let mut inputs = Vec::new();
    while let Some(entry) = tar.next_file().unwrap() {
        let mut input = Vec::new();
        tar.read_to_end(&mut input).unwrap();
        inputs.push((format!("{} in {}", entry.name, path.display()), input));
    }
    inputs
}

#[test]
fn no_input_of_the_corpus_finds_a_fault() {
    // Detect panics with a hook, because servers catch the panics of their tasks and handlers.
    static PANICKED: AtomicBool = AtomicBool::new(false);
    let report = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        PANICKED.store(true, Relaxed);
        report(info);
    }));
    for (name, target) in TARGETS {
        for file in fs::read_dir(Path::new(CORPUS).join(name)).unwrap() {
            for (origin, input) in inputs(&file.unwrap().path()) {
                let returned = panic::catch_unwind(|| target(&input)).is_ok();
                assert!(returned && !PANICKED.load(Relaxed), "{origin}");
            }
        }
    }
    assert_eq!(fs::read_dir(CORPUS).unwrap().count(), TARGETS.len(), "a corpus has no target");
}
