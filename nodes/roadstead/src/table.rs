//! Tables, durations and sizes in the output of commands.

use std::fmt::Display;

pub(crate) use roadstead_util::{format_seconds as period, format_size as size};

/// The space between two columns.
const GAP: &str = "  ";

/// Formats rows as a table, with columns as wide as their widest cells. Numbers are right-aligned.
pub(crate) fn columns<Row: AsRef<[String]>>(rows: &[Row], right: impl AsRef<[bool]>) -> String {
    let right = right.as_ref();
    let mut widths = vec![0; right.len()];
    for row in rows {
        for (width, cell) in widths.iter_mut().zip(row.as_ref()) {
            *width = cell.chars().count().max(*width);
        }
    }
    let line = |row: &Row| {
        let cells = row.as_ref().iter().zip(&widths).zip(right);
        let cells = cells.map(|((cell, &width), &right)| {
            if right {
                format!("{cell:>width$}")
            } else {
                format!("{cell:<width$}")
            }
        });
        cells.collect::<Vec<_>>().join(GAP).trim_end().to_owned()
    };
    rows.iter().map(line).collect::<Vec<_>>().join("\n")
}

/// A table with a row for each item. Each column has a title, and a function that gives its cells.
pub(crate) struct Table<'a, T> {
    items: &'a [T],
    rows: Vec<Vec<String>>,
    right: Vec<bool>,
}

impl<'a, T> Table<'a, T> {
    pub(crate) fn of(items: &'a [T]) -> Self {
        let (rows, right) = (vec![Vec::new(); items.len() + 1], Vec::new());
        Self { items, rows, right }
    }

    pub(crate) fn left<D: Display>(mut self, title: &str, cell: impl Fn(&'a T) -> D) -> Self {
        self.rows[0].push(title.to_owned());
        for (row, item) in self.rows[1..].iter_mut().zip(self.items) {
            row.push(cell(item).to_string());
        }
        self.right.resize(self.rows[0].len(), false);
        self
    }

    pub(crate) fn right<D: Display>(mut self, title: &str, cell: impl Fn(&'a T) -> D) -> Self {
        self.right.push(true);
        self.left(title, cell)
    }

    pub(crate) fn text(&self) -> String {
        columns(&self.rows, &self.right)
    }
}

/// A cell with a value, or with the text for its absence.
pub(crate) fn or(value: Option<impl Display>, absent: &str) -> String {
    value.map_or_else(|| absent.to_owned(), |it| it.to_string())
}
