//! New passwords: their length limits, and generated ones.

use data_encoding::HEXLOWER;
use kvorum_admin_api::ErrorCode;
use kvorum_member::AdminError;

const CHARS_MIN: usize = 12;
/// bcrypt ignores the rest.
const BYTES_MAX: usize = 72;
/// Random bytes in a generated password.
const RANDOM_BYTES: usize = 24;

/// Returns a random password in hexadecimal, which needs no quoting and can be selected with a double click.
///
/// # Errors
/// Fails if the system's random number generator does.
pub fn generate() -> Result<String, AdminError> {
    let mut random = [0; RANDOM_BYTES];
    getrandom::fill(&mut random)
        .map_err(|error| AdminError::new(ErrorCode::Internal, error.to_string()))?;
    Ok(HEXLOWER.encode(&random))
}

/// Checks the length of a new password.
pub fn check(password: &str) -> Result<(), AdminError> {
    if password.chars().count() < CHARS_MIN {
        return Err(AdminError::unprocessable(format!(
            "the password is too short: it must have at least {CHARS_MIN} characters"
        )));
    }
    if password.len() > BYTES_MAX {
        return Err(AdminError::unprocessable(format!(
            "the password is too long: the limit is {BYTES_MAX} bytes"
        )));
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_short_and_long_passwords() {
        for (password, word) in [
            ("elevenchars", "too short"),
            ("", "too short"),
            ("пароль", "too short"),
            (&*"я".repeat(37), "too long"),
            (&*"x7".repeat(37), "too long"),
        ] {
            let message = check(password).expect_err(password).message;
            assert!(message.contains(word), "{password}: {message}");
        }
        for valid in ["correct horse battery", "Tr0ub4dor&3xyz", "пароль-из-слов"] {
            check(valid).expect(valid);
        }
    }
}
