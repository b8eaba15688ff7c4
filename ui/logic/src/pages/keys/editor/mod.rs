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
    pub is_busy: bool,
    pub failure: Option<ApiError>,
    attempts: Attempts,
}

impl Editor {
    /// Starts a save, and returns what it must know of the earlier ones. `None` while another one is running.
    pub fn start_save(&mut self) -> Option<Attempts> {
        if self.is_busy {
            return None;
        }

        self.is_busy = true;
        self.failure = None;
        Some(self.attempts.clone())
    }

    /// Ends the save of `value`. After an error, the step stays, so that it can be repeated.
    pub fn finish_save(
        &mut self,
        attempts: Attempts,
        value: Vec<u8>,
        result: Result<SaveOutcome, ApiError>,
    ) {
        self.is_busy = false;
        self.attempts = attempts;

        match result {
            Ok(SaveOutcome::Saved) => self.step = EditorStep::Saved,
            Ok(SaveOutcome::Conflict(theirs, author)) => {
                self.step = EditorStep::Conflict(Conflict {
                    theirs,
                    author,
                    ours: value,
                });
            }
            Err(error) => self.failure = Some(error),
        }
    }

    /// Leaves a conflict. The edit keeps its base, so the next save meets the conflict again.
    pub fn continue_editing(&mut self) {
        self.step = EditorStep::Write;
        self.failure = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_overwrite_stays_at_the_conflict() {
        let mut editor = Editor::default();
        let attempts = editor.start_save().expect("nothing is running");
        assert!(editor.start_save().is_none());
        let conflict = SaveOutcome::Conflict(Version::default(), None);
        editor.finish_save(attempts, b"ours".to_vec(), Ok(conflict));

        let attempts = editor.start_save().expect("nothing is running");
        editor.finish_save(attempts, b"ours".to_vec(), Err(ApiError::unreachable()));
        assert!(matches!(editor.step, EditorStep::Conflict(_)) && editor.failure.is_some());

        editor.continue_editing();
        assert_eq!((editor.step, editor.failure), (EditorStep::Write, None));
    }
}
