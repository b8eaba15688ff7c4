//! Authentication settings: tokens and passwords.

use std::time::Duration;

use kvorum_member::auth_tokens::{AuthOptions, TokenProvider};

use super::error::InvalidValue;
use super::options;
use super::parser::ConfigParser;

/// Maximum TTL of a simple token: one year. Use JWTs for longer lifetimes.
const TTL_MAX_S: u64 = 365 * 24 * 3600;
/// Range of the bcrypt cost. At the maximum each hash takes a day.
const COSTS: (u64, u64) = (4, 31);

/// Range of `failed_logins-passwords-per-minute`. The rate limiter has millisecond resolution.
const FAILED_LOGIN_RATES: (u64, u64) = (1, 60_000);

/// Parses the settings, and reads the key files of `auth-token`.
pub(super) fn read(parser: &mut ConfigParser) -> Option<AuthOptions> {
    let token = parser.read(options::AUTH_TOKEN, |text| {
        TokenProvider::from_setting(text).map_err(InvalidValue::new)
    });
    let token_ttl_s = parser.count(options::AUTH_TOKEN_TTL, 1, TTL_MAX_S);
    let bcrypt_cost = parser.count(options::BCRYPT_COST, COSTS.0, COSTS.1);
    let failed_logins = parser.count(
        options::MAX_FAILED_LOGINS_PER_MINUTE,
        FAILED_LOGIN_RATES.0,
        FAILED_LOGIN_RATES.1,
    );

    Some(AuthOptions {
        token: token?,
        token_ttl: Duration::from_secs(token_ttl_s?),
        bcrypt_cost: u32::try_from(bcrypt_cost?).ok()?,
        max_failed_logins_per_minute: failed_logins?,
    })
}
