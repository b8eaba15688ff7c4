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
        let (number, unit) = text.split_once(' ').unwrap_or((&text, ""));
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
