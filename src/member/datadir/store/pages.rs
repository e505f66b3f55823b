//! Reads a large range of a table in pages, so that its rows are never all in memory.

use consortium_storage::{Direction, Range, Row, TableError, Tables};

/// Returns the rows of `range` in ascending order, in pages of at most `rows_max` rows. Each page
/// is a separate scan, so the caller may commit between pages. The caller must stop at an error.
pub fn pages(
    tables: &dyn Tables,
    table: &str,
    mut range: Range,
    rows_max: usize,
) -> impl Iterator<Item = Result<Vec<Row>, TableError>> {
    let mut is_over = false;
    std::iter::from_fn(move || {
        if is_over {
            return None;
        }

        let page = tables.scan(table, &range, Direction::Forward, rows_max);
        if let Ok(rows) = &page {
            let (last, _) = rows.last()?;
            range.from = [last, &[0][..]].concat();
            is_over = rows.len() < rows_max;
        }
        Some(page)
    })
}
