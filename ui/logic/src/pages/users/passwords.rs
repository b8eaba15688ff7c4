//! Generated passwords.

use crate::api::ApiError;
use crate::components::dialogs::confirm::form::FormOutcome;

/// 32 characters, without those that look alike.
const ALPHABET: &[u8; 32] = b"abcdefghijkmnpqrstuvwxyz23456789";

/// Random bytes for one password, of which 100 bits are used.
pub type PasswordSeed = [u8; 20];

/// The parts of handling a generated password that need a browser.
#[derive(Clone, Copy)]
pub struct Passwords {
    /// Returns bytes from a cryptographically secure generator.
    pub seed: fn() -> Result<PasswordSeed, ApiError>,
    /// Returns the outcome that shows a user's name and password.
    pub show: fn(String, String) -> FormOutcome,
}

impl Passwords {
    /// Returns a password such as `k7mqx-2pdwa-h4zte-9cbvn`, which can be read out and typed.
    pub(super) fn generate(self) -> Result<String, ApiError> {
        let letter = |byte: &u8| char::from(ALPHABET[usize::from(*byte) % ALPHABET.len()]);
        let seed = (self.seed)()?;
        let groups = seed
            .chunks(5)
            .map(|group| group.iter().map(letter).collect());
        Ok(groups.collect::<Vec<String>>().join("-"))
    }
}
