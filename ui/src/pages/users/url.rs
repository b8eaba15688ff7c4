//! URL of the Users page.

use crate::keys_url::escape;

const HREF: &str = "/users";

/// View selected by the URL.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum UsersView {
    /// Lists of all users and roles.
    #[default]
    All,
    /// Roles of this user.
    User(String),
    /// Permissions of this role.
    Role(String),
}

/// Parameters of an access check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct AccessCheck {
    pub(super) user: String,
    /// The key, or the prefix.
    pub(super) name: String,
    pub(super) is_prefix: bool,
}

/// State of the page.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct UsersUrl {
    pub(super) view: UsersView,
    pub(super) check: Option<AccessCheck>,
}

impl UsersView {
    pub(super) fn href(&self) -> String {
        let url = UsersUrl {
            view: self.clone(),
            check: None,
        };
        url.href()
    }

    /// Returns the name of the selected user or role. Empty for the list view.
    pub(super) fn name(&self) -> &str {
        match self {
            Self::All => "",
            Self::User(name) | Self::Role(name) => name,
        }
    }
}

impl AccessCheck {
    /// Returns the query string for the API request.
    pub(super) fn query(&self) -> String {
        let kind = if self.is_prefix { "prefix" } else { "key" };
        format!("user={}&{kind}={}", escape(&self.user), escape(&self.name))
    }
}

impl UsersUrl {
    /// Parses the query. Incomplete parameters are ignored.
    pub(super) fn parse(get: impl Fn(&str) -> Option<String>) -> Self {
        // An empty prefix means all keys.
        let prefix = get("prefix");
        let get = |name: &str| get(name).filter(|value| !value.is_empty());
        let view = get("user").map(UsersView::User);
        let view = view.or_else(|| get("role").map(UsersView::Role));
        let check = get("may").and_then(|user| {
            Some(AccessCheck {
                user,
                is_prefix: prefix.is_some(),
                name: prefix.or_else(|| get("key"))?,
            })
        });

        Self {
            view: view.unwrap_or_default(),
            check,
        }
    }

    pub(super) fn href(&self) -> String {
        let mut query = match &self.view {
            UsersView::All => Vec::new(),
            UsersView::User(name) => vec![format!("user={}", escape(name))],
            UsersView::Role(name) => vec![format!("role={}", escape(name))],
        };

        if let Some(check) = &self.check {
            let kind = if check.is_prefix { "prefix" } else { "key" };
            let user = escape(&check.user);
            let name = escape(&check.name);
            query.push(format!("may={user}&{kind}={name}"));
        }

        if query.is_empty() {
            HREF.to_owned()
        } else {
            format!("{HREF}?{}", query.join("&"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_round_trips() {
        let check = |is_prefix| AccessCheck {
            user: "ada".into(),
            name: "app/x".into(),
            is_prefix,
        };
        for (view, check, href) in [
            (UsersView::All, None, "/users"),
            (UsersView::User("ada".into()), None, "/users?user=ada"),
            (
                UsersView::Role("app".into()),
                Some(check(true)),
                "/users?role=app&may=ada&prefix=app/x",
            ),
            (
                UsersView::All,
                Some(check(false)),
                "/users?may=ada&key=app/x",
            ),
        ] {
            let url = UsersUrl { view, check };
            assert_eq!(url.href(), href);
            let query = href.split_once('?').map_or("", |(_, query)| query);
            let read = UsersUrl::parse(|name| {
                let mut pairs = query.split('&').filter_map(|pair| pair.split_once('='));
                Some(pairs.find(|(key, _)| *key == name)?.1.to_owned())
            });
            assert_eq!(read, url, "{href}");
        }

        assert_eq!(check(false).query(), "user=ada&key=app/x");
    }
}
