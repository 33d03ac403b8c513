//! Writes tables and JSON to standard output.

use anyhow::Result;
use std::io::{ErrorKind, Write as _};

/// The values of `-output`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Format {
    Table,
    Json,
}

/// Prints text from the cluster without its control characters. A closed pipe is not an error.
pub(super) fn print(text: &str) -> Result<()> {
    let text = text.trim_end().replace(|c: char| c.is_control() && !matches!(c, '\n' | '\t'), " ");
    match writeln!(std::io::stdout().lock(), "{text}") {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(error.into()),
        _ => Ok(()),
    }
}

/// Writes to standard error, so that standard output stays machine-readable.
pub(super) fn warn(text: &str) {
    let _closed = writeln!(std::io::stderr(), "Warning: {}", text.replace(char::is_control, " "));
}

pub(super) fn print_json(value: &serde_json::Value) -> Result<()> {
    print(&serde_json::to_string_pretty(value)?)
}

/// Formats rows as a table with aligned columns. A cell may have several lines.
pub(super) fn table(header: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let mut lines = vec![header.iter().map(|title| (*title).to_owned()).collect::<Vec<_>>()];
    for row in rows {
        let mut cells: Vec<_> = row.iter().map(|cell| cell.lines()).collect();
        for _ in 0..row.iter().map(|cell| cell.lines().count()).max().unwrap_or_default() {
            lines.push(cells.iter_mut().map(|cell| cell.next().unwrap_or_default().to_owned()).collect());
        }
    }
    let width = |column| {
        lines.iter().filter_map(|line| line.get(column)).map(|cell: &String| cell.chars().count()).max()
    };
    let widths: Vec<_> = (0..header.len()).map(|column| width(column).unwrap_or_default().min(200)).collect();
    let aligned = lines.iter().map(|line| {
        let padded: String =
            line.iter().zip(&widths).map(|(cell, width)| format!("{cell:width$}  ")).collect();
        format!("{}\n", padded.trim_end())
    });
    aligned.collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn cells_with_several_lines_stay_in_their_column() {
        let rows = [vec!["cluster".to_owned(), "a\nb".to_owned()], vec!["c".to_owned(), String::new()]];
        assert_eq!(super::table(&["NAME", "AT"], rows), "NAME     AT\ncluster  a\n         b\nc\n");
    }
}
