//! Settings of user authentication: tokens and passwords.

use std::time::Duration;

use kvorum_member::auth_tokens::{AuthOptions, TokenProvider};

use super::options;
use super::parser::ConfigParser;

/// Longest lifetime of a simple token, a year. JWTs are available for longer ones.
const TTL_MAX_S: u64 = 365 * 24 * 3600;
/// Range of the bcrypt cost. At the maximum each hash takes a day.
const COSTS: (u64, u64) = (4, 31);

/// Range of the rate limit, which counts in milliseconds.
const WRONG: (u64, u64) = (1, 60_000);

/// Parses the settings, and reads the key files of `auth-token`.
pub(super) fn read(reader: &mut ConfigParser) -> Option<AuthOptions> {
    let token = reader.read(options::AUTH_TOKEN, |text| {
        TokenProvider::from_setting(text).map_err(|refused| refused.to_string())
    });
    let token_ttl_s = reader.count(options::AUTH_TOKEN_TTL, 1, TTL_MAX_S);
    let bcrypt_cost = reader.count(options::BCRYPT_COST, COSTS.0, COSTS.1);
    let wrong = reader.count(options::WRONG_PASSWORDS_PER_MINUTE, WRONG.0, WRONG.1);

    Some(AuthOptions {
        token: token?,
        token_ttl: Duration::from_secs(token_ttl_s?),
        bcrypt_cost: u32::try_from(bcrypt_cost?).ok()?,
        wrong_passwords_per_minute: wrong?,
    })
}
