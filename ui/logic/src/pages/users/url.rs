//! URLs of the Access page.

use kvorum_admin_api::queries::AccessQuery;

use crate::keys_url::escape;

/// URL of the list of everyone who can get in.
pub const USERS_HREF: &str = "/users";
/// URL of the list of roles, and of the access check.
pub const ROLES_HREF: &str = "/users?view=roles";

/// Returns the URL of the credentials of a user or an application.
pub(super) fn credentials_href(name: &str) -> String {
    format!("{USERS_HREF}?name={}", escape(name))
}

/// Returns the URL of a role's permissions.
pub fn role_href(name: &str) -> String {
    format!("{USERS_HREF}?role={}", escape(name))
}

/// Parameters of an access check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessCheck {
    pub user: String,
    /// The key, or the prefix.
    pub name: String,
    pub is_prefix: bool,
}

impl AccessCheck {
    /// Parses the query. Returns `None` if it is incomplete.
    pub fn parse(get: impl Fn(&str) -> Option<String>) -> Option<Self> {
        // An empty prefix means all keys.
        let prefix = get("prefix");
        let get = |name: &str| get(name).filter(|value| !value.is_empty());
        Some(Self {
            user: get("user")?,
            is_prefix: prefix.is_some(),
            name: prefix.or_else(|| get("key"))?,
        })
    }

    /// Returns the request that runs the check.
    pub fn request(self) -> AccessQuery {
        let (prefix, key) = if self.is_prefix {
            (Some(self.name), None)
        } else {
            (None, Some(self.name))
        };
        AccessQuery {
            user: self.user,
            key,
            prefix,
            ..AccessQuery::default()
        }
    }

    /// Returns the query string of the page's URL.
    pub fn query(&self) -> String {
        let kind = if self.is_prefix { "prefix" } else { "key" };
        format!("user={}&{kind}={}", escape(&self.user), escape(&self.name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parameters(href: &str) -> impl Fn(&str) -> Option<String> {
        move |name| {
            let mut pairs = href
                .split(['?', '&'])
                .filter_map(|pair| pair.split_once('='));
            Some(pairs.find(|(key, _)| *key == name)?.1.to_owned())
        }
    }

    #[test]
    fn url_round_trips() {
        for query in ["user=ada&key=app/x", "user=ada&prefix="] {
            let check = AccessCheck::parse(parameters(query)).expect("complete");
            assert_eq!(check.query(), query);
        }
        assert_eq!(AccessCheck::parse(parameters("user=ada&key=")), None);
    }
}
