//! Rules for new passwords.

use super::deny;
use crate::error::ApiError;

const BYTES_MIN: usize = 12;
/// bcrypt ignores the rest.
const BYTES_MAX: usize = 72;

/// Checks that a password is acceptable for a user.
///
/// # Errors
/// Returns an error that explains the problem to the user.
pub(crate) fn check(password: &str, user: &str) -> Result<(), ApiError> {
    let length = password.len();
    if length < BYTES_MIN {
        return Err(ApiError::unprocessable(format!(
            "the password is too short: it needs at least {BYTES_MIN} characters; a few words in a row are easy to \
             remember"
        )));
    }
    if length > BYTES_MAX {
        return Err(ApiError::unprocessable(format!(
            "the password is too long: {BYTES_MAX} bytes are the limit"
        )));
    }

    if deny::is_easy(password, user) {
        return Err(ApiError::unprocessable(
            "this password is among the first that are guessed: take one without common words, names, rows of the \
             keyboard or repetitions",
        ));
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_long_and_easy_passwords_are_refused() {
        for (password, word) in [
            ("elevenchars", "too short"),
            ("", "too short"),
            (&*"x7".repeat(37), "too long"),
            ("Password12345", "first that are guessed"),
            ("ada-ada-ada-ada", "first that are guessed"),
        ] {
            let refused = check(password, "ada").expect_err(password).message;
            assert!(refused.contains(word), "{password}: {refused}");
        }
        for fine in ["correct horse battery", "Tr0ub4dor&3xyz", "пароль-из-слов"] {
            check(fine, "ada").expect(fine);
        }
    }
}
