//! State of the key editor, and how it saves.

pub mod lease_choice;
pub mod save;
pub mod version;

use crate::api::ApiError;
use save::{Attempts, SaveOutcome};
use version::Version;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum EditorStep {
    #[default]
    Write,
    /// The key was modified concurrently.
    Conflict(Conflict),
    /// Shown only to a user who may not read the key. Others see the key.
    Saved,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conflict {
    pub theirs: Version,
    /// Who wrote `theirs`; `None` if the history does not say.
    pub author: Option<String>,
    pub ours: Vec<u8>,
}

#[derive(Clone, Debug, Default)]
pub struct Editor {
    pub step: EditorStep,
    /// What a save must know of the earlier ones.
    pub attempts: Attempts,
}

impl Editor {
    /// Ends the save of `value`. After an error, the step stays, so that it can be repeated.
    ///
    /// # Errors
    /// Returns the error of `result`.
    pub fn finish_save(
        &mut self,
        attempts: Attempts,
        value: Vec<u8>,
        result: Result<SaveOutcome, ApiError>,
    ) -> Result<(), ApiError> {
        self.attempts = attempts;
        self.step = match result? {
            SaveOutcome::Saved => EditorStep::Saved,
            SaveOutcome::Conflict(theirs, author) => EditorStep::Conflict(Conflict {
                theirs,
                author,
                ours: value,
            }),
        };
        Ok(())
    }

    /// Leaves a conflict. The edit keeps its base, so the next save meets the conflict again.
    pub fn continue_editing(&mut self) {
        self.step = EditorStep::Write;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_overwrite_stays_at_the_conflict() {
        let mut editor = Editor::default();
        let mut finish = |result| editor.finish_save(Attempts::default(), b"ours".to_vec(), result);
        assert!(finish(Ok(SaveOutcome::Conflict(Version::default(), None))).is_ok());
        assert!(finish(Err(ApiError::unreachable())).is_err());
        assert!(matches!(editor.step, EditorStep::Conflict(_)));

        editor.continue_editing();
        assert_eq!(editor.step, EditorStep::Write);
    }
}
