//! Generates the troubleshooting page from the table of kinds.

use crate::{Kind, span};
use std::fmt::Write as _;

const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/how-to/troubleshooting.md");

#[test]
fn the_troubleshooting_page_is_current() {
    let mut page = include_str!("page.txt").to_owned();
    for one in Kind::ALL.iter().map(|kind| kind.described()) {
        let after =
            if one.patience_s > 0 { format!(" after {}", span(one.patience_s)) } else { String::new() };
        let (name, severity) = (one.name, one.severity.as_str());
        write!(
            page,
            "\n### {name}\n\n*{severity}{after}.* {} {}\n{}\n",
            one.summary, one.affects, one.next_step
        )
        .unwrap();
    }
    if std::env::var_os("PRAETOR_UPDATE").is_some() {
        std::fs::write(PATH, &page).unwrap();
    }
    assert!(
        std::fs::read_to_string(PATH).unwrap() == page,
        "run: PRAETOR_UPDATE=1 cargo test -p diagnosis page::"
    );
}
