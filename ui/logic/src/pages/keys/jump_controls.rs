//! Position in a paginated listing.

use kvorum_admin_api::{KeyOutline, base64, format};

use crate::text::bytes;

/// Position in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Position {
    /// Number of preceding rows.
    pub row: u64,
    /// `false` after a jump to a key, in which case `row` refers to the preceding outline mark.
    is_exact: bool,
    pub lines: u64,
    /// Key at the preceding outline mark.
    near: Vec<u8>,
}

impl Position {
    /// Returns the position of a known row, or else of the cursor's key.
    pub fn of(outline: &KeyOutline, row: Option<u64>, cursor: Option<String>) -> Option<Self> {
        let distance = outline.lines_per_cursor.max(1);
        let key = cursor.and_then(|cursor| base64::decode(&cursor));
        let before = |mark: &String| base64::decode(mark) <= key;
        let mark = match row {
            Some(row) => usize::try_from(row / distance).ok()?,
            None => outline.cursors.partition_point(before).saturating_sub(1),
        };
        Some(Self {
            row: row.unwrap_or(mark as u64 * distance),
            is_exact: row.is_some(),
            lines: outline.lines,
            near: base64::decode(outline.cursors.get(mark)?)?,
        })
    }

    /// Returns the position as text.
    pub fn describe(&self) -> String {
        let row = format::count(self.row + 1);
        let lines = format::count(self.lines);
        let near = bytes::escaped(&self.near);
        if self.is_exact {
            format!("Row {row} of {lines}, near {near}")
        } else {
            format!("After row {row} of {lines}, near {near}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_position_uses_preceding_mark() {
        let mark = |key: &str| base64::encode_url(key.as_bytes());
        let outline = KeyOutline {
            lines: 2500,
            cursors: ["b", "d", "f"].map(mark).to_vec(),
            lines_per_cursor: 1000,
            ..KeyOutline::default()
        };
        let position = |row, cursor: &str| Position::of(&outline, row, Some(mark(cursor)));
        let label = |row, cursor| position(row, cursor).map(|position| position.describe());

        for (row, cursor, expected) in [
            (Some(1200), "x", "Row 1,201 of 2,500, near d"),
            (None, "e", "After row 1,001 of 2,500, near d"),
            (None, "d", "After row 1,001 of 2,500, near d"),
            (None, "a", "After row 1 of 2,500, near b"),
            (None, "z", "After row 2,001 of 2,500, near f"),
        ] {
            assert_eq!(label(row, cursor).as_deref(), Some(expected));
        }

        assert_eq!(position(Some(9000), "a"), None);
    }
}
