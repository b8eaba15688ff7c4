//! Authentication settings: tokens and passwords.

use std::time::Duration;

use kvorum_member::auth_tokens::{AuthOptions, TokenProvider};
use kvorum_settings as catalog;

use super::error::InvalidValue;
use super::parser::ConfigParser;

/// Parses the settings, and reads the key files of `auth-token`.
pub(crate) fn read(parser: &mut ConfigParser, uses_cluster_ca: bool) -> Option<AuthOptions> {
    let given = parser.merged().get(catalog::AUTH_TOKEN);
    let is_jwt = given.is_some_and(|given| given.value.split(',').next() == Some("jwt"));
    let token = if is_jwt && !parser.reads_files {
        None
    } else {
        parser.read(catalog::AUTH_TOKEN, |text| {
            TokenProvider::from_setting(text).map_err(InvalidValue::new)
        })
    };
    if uses_cluster_ca && is_jwt {
        parser.add_error(
            catalog::AUTH_TOKEN,
            "jwt is not supported with the cluster CA, because the lockout of a stolen host cannot replace its signing key; \
             remove this setting, or use your own certificates",
        );
    }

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
