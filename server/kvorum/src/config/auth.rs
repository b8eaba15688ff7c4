//! Authentication settings: tokens and passwords.

use std::time::Duration;

use kvorum_member::auth_tokens::{AuthOptions, TokenProvider};
use kvorum_settings as catalog;

use super::error::InvalidValue;
use super::parser::ConfigParser;

/// Parses the settings, and reads the key files of `auth-token`.
pub(super) fn read(parser: &mut ConfigParser) -> Option<AuthOptions> {
    let token = parser.read(catalog::AUTH_TOKEN, |text| {
        TokenProvider::from_setting(text).map_err(InvalidValue::new)
    });
    let token_ttl_s = parser.count(catalog::AUTH_TOKEN_TTL);
    let bcrypt_cost = parser.count(catalog::BCRYPT_COST);
    let failed_logins = parser.count(catalog::MAX_FAILED_LOGINS_PER_MINUTE);

    Some(AuthOptions {
        token: token?,
        token_ttl: Duration::from_secs(token_ttl_s?),
        bcrypt_cost: u32::try_from(bcrypt_cost?).ok()?,
        max_failed_logins_per_minute: failed_logins?,
    })
}
