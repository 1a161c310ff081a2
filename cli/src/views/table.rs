//! Tables of plain text, laid out much like those of `kubectl get`.

use std::io::Write as _;

use tabwriter::TabWriter;

use crate::terminal::printable;

/// The spaces between two columns.
const GAP: usize = 3;

/// Renders a header and rows in aligned columns, without trailing spaces. Each row must have as many cells as the header.
pub(crate) fn table(header: &[&str], rows: &[Vec<String>]) -> String {
    let mut lines = vec![header.join("\t")];
    for row in rows {
        // A tab or a newline in a cell would start another cell.
        lines.push(
            row.iter()
                .map(|cell| printable(cell))
                .collect::<Vec<_>>()
                .join("\t"),
        );
    }
    let mut writer = TabWriter::new(Vec::new()).minwidth(0).padding(GAP);
    // A write to memory cannot fail.
    drop(writeln!(writer, "{}", lines.join("\n")));
    let aligned = writer.into_inner().unwrap_or_default();
    String::from_utf8_lossy(&aligned)
        .lines()
        .flat_map(|line| [line.trim_end(), "\n"])
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let rows = [
            vec!["a".to_owned(), "123456".to_owned(), "x".to_owned()],
            vec!["longer".to_owned(), String::new(), String::new()],
        ];
        assert_eq!(
            table(&["NAME", "N", "LAST"], &rows),
            "NAME     N        LAST\na        123456   x\nlonger\n"
        );
    }

    #[test]
    fn a_cell_cannot_start_another() {
        let rows = [vec!["a\tb\nc".to_owned(), "x".to_owned()]];
        assert_eq!(table(&["", "N"], &rows), "        N\na b c   x\n");
    }
}
