//! Tables of text, with columns as wide as their widest cell.
//!
//! `comfy-table` would replace only the padding of cells. It cannot put a last column that overflows below its row, so
//! we would still measure the columns, and it has colours only with `crossterm`, a second terminal library.

use crate::output::{Paint, Tone};

/// Between two columns.
const GAP: &str = "  ";

/// Characters of a key or a value, if no terminal limits them.
pub(crate) const LONGEST_CELL: usize = 100;

/// One cell.
#[derive(Clone, Debug)]
pub(crate) struct Cell {
    text: String,
    tone: Option<Tone>,
}

/// Where a table has nothing to say.
const NOTHING: &str = "-";

impl Cell {
    /// Text as it is.
    pub(crate) fn plain(text: impl Into<String>) -> Self {
        let text = text.into();
        Cell { text, tone: None }
    }

    /// Text without its middle, if it has more than `longest` characters. URLs and keys often differ only at their end.
    pub(crate) fn shortened(text: &str, longest: usize) -> Self {
        const GAP_MARK: &str = "...";
        const SHORTEST: usize = 15;
        let (length, longest) = (text.chars().count(), longest.max(SHORTEST));
        if length <= longest {
            return Cell::plain(text);
        }
        let kept = (longest - GAP_MARK.len()) / 2;
        let (start, end) = (text.chars().take(kept), text.chars().skip(length - kept));
        Cell::plain(start.chain(GAP_MARK.chars()).chain(end).collect::<String>())
    }

    /// Text that may be missing.
    pub(crate) fn maybe(text: Option<&str>) -> Self {
        Cell::plain(text.unwrap_or(NOTHING))
    }

    /// Text with a tone.
    pub(crate) fn toned(tone: Tone, text: &str) -> Self {
        Cell {
            text: text.to_owned(),
            tone: Some(tone),
        }
    }

    fn width(&self) -> usize {
        self.text.chars().count()
    }

    fn drawn(&self, paint: Paint) -> String {
        match self.tone {
            Some(tone) => paint.tone(tone, &self.text),
            None => self.text.clone(),
        }
    }
}

/// Draws a table: the heads, then the rows.
pub(crate) fn drawn<const COLUMNS: usize>(
    heads: [&str; COLUMNS],
    rows: impl IntoIterator<Item = [Cell; COLUMNS]>,
    paint: Paint,
) -> String {
    drawn_within(heads, rows, paint, None)
}

/// The same, but if the last column would end beyond `columns`, its cells go below their rows.
pub(crate) fn drawn_within<const COLUMNS: usize>(
    heads: [&str; COLUMNS],
    rows: impl IntoIterator<Item = [Cell; COLUMNS]>,
    paint: Paint,
    columns: Option<usize>,
) -> String {
    let heads = std::iter::once(heads.map(Cell::plain));
    let all: Vec<[Cell; COLUMNS]> = heads.chain(rows).collect();
    let widths: [usize; COLUMNS] = std::array::from_fn(|column| {
        all.iter().map(|row| row[column].width()).max().unwrap_or(0)
    });
    let mut text = String::new();
    for (number, row) in all.iter().enumerate() {
        let (mut line, mut start) = (String::new(), 0);
        for (column, (cell, width)) in row.iter().zip(widths).enumerate() {
            let overflows = columns.is_some_and(|columns| start + width > columns);
            if column + 1 == COLUMNS && overflows {
                // A head on a line of its own would look like a row.
                if number > 0 {
                    line = format!("{}\n{GAP}{}", line.trim_end(), cell.drawn(paint));
                }
                break;
            }
            line.push_str(&cell.drawn(paint));
            line.push_str(&" ".repeat(width.saturating_sub(cell.width())));
            line.push_str(GAP);
            start += width + GAP.len();
        }
        text.push_str(line.trim_end());
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns() {
        let rows = [
            [
                Cell::plain("etcd-0"),
                Cell::toned(Tone::Good, "yes"),
                Cell::plain("x"),
            ],
            [Cell::plain("ü"), Cell::maybe(None), Cell::plain("")],
        ];
        let heads = ["POD", "HEALTHY", "HOST"];
        let drawn = |heads: [&str; 3], rows: &[[Cell; 3]; 2], paint| {
            drawn(heads, rows.clone(), paint)
        };
        assert_eq!(
            drawn(heads, &rows, Paint::Plain),
            "POD     HEALTHY  HOST\netcd-0  yes      x\nü       -\n"
        );
        assert!(
            drawn(heads, &rows, Paint::Colours)
                .contains("etcd-0  \x1b[32myes\x1b[0m      x\n")
        );
    }
}
