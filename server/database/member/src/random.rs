//! Random numbers for IDs, seeds and sessions.

use crate::start_error::StartError;

/// Returns a random number from the operating system.
///
/// # Errors
/// Returns `System` if the operating system's random number generator is unavailable.
pub fn random() -> Result<u64, StartError> {
    let mut bytes = [0; 8];
    getrandom::fill(&mut bytes).map_err(|e| StartError::System {
        context: "failed to get random numbers",
        source: std::io::Error::other(e.to_string()),
    })?;
    Ok(u64::from_be_bytes(bytes))
}
