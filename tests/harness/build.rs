//! Exports the target triple as `TARGET`, so that the harness can recognize it in the path of cargo's output directory.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-env=TARGET={}", std::env::var("TARGET").expect("cargo sets TARGET"));
}
