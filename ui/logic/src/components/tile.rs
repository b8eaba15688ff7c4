//! Content of a tile with one number.

use kvorum_admin_api::health::Severity;

use crate::charts::plot::Unit;

/// Content of a tile.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stat {
    pub value: String,
    /// Shown smaller after the value.
    pub unit: String,
    /// Line below the value.
    pub note: String,
    /// State that colors the note; `None` if there is nothing to point out.
    pub severity: Option<Severity>,
    /// State that colors the value.
    pub value_severity: Option<Severity>,
}

impl Stat {
    /// Creates a value without a unit or severity.
    pub fn new(value: impl Into<String>, note: impl Into<String>) -> Self {
        Self {
            value: value.into(),
            note: note.into(),
            ..Self::default()
        }
    }

    /// Shows a measured value with its unit and `suffix`, or a dash if there is none.
    pub fn measured(value: Option<f64>, unit: Unit, suffix: &str, note: String) -> Self {
        let Some(value) = value else {
            return Self::new("–", note);
        };

        let text = unit.show(value);
        // The space in `< 0.1` is part of the number.
        let parts = text.split_once(' ').filter(|(number, _)| *number != "<");
        let (number, unit) = parts.unwrap_or((&text, ""));
        Self {
            unit: format!("{unit} {suffix}").trim().to_owned(),
            ..Self::new(number, note)
        }
    }

    /// Colors the note as a warning if `is_warning` is set.
    pub fn warn_if(self, is_warning: bool) -> Self {
        Self {
            severity: is_warning.then_some(Severity::Warning),
            ..self
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_rate_is_not_taken_for_a_unit() {
        let stat = Stat::measured(Some(0.04), Unit::Rate, "", String::new());
        assert_eq!((&*stat.value, &*stat.unit), ("< 0.1", ""));
    }
}
