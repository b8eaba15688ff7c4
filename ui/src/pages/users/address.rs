//! URL of the Users page.

use crate::keys_url::escape;

const HREF: &str = "/users";

/// What the page shows.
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

/// Question whether a user may use a key or a prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct AccessQuestion {
    pub(super) user: String,
    /// The key, or the prefix.
    pub(super) name: String,
    pub(super) is_prefix: bool,
}

/// State of the page.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct UsersUrl {
    pub(super) view: UsersView,
    pub(super) question: Option<AccessQuestion>,
}

impl UsersView {
    /// Returns the URL for a link.
    pub(super) fn href(&self) -> String {
        let url = UsersUrl {
            view: self.clone(),
            question: None,
        };
        url.href()
    }

    /// Returns the name of the opened user or role; empty for the lists.
    pub(super) fn name(&self) -> &str {
        match self {
            Self::All => "",
            Self::User(name) | Self::Role(name) => name,
        }
    }
}

impl AccessQuestion {
    /// Returns the question as the server expects it.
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
        let question = get("may").and_then(|user| {
            Some(AccessQuestion {
                user,
                is_prefix: prefix.is_some(),
                name: prefix.or_else(|| get("key"))?,
            })
        });

        Self {
            view: view.unwrap_or_default(),
            question,
        }
    }

    /// Returns the URL for a link.
    pub(super) fn href(&self) -> String {
        let mut query = match &self.view {
            UsersView::All => Vec::new(),
            UsersView::User(name) => vec![format!("user={}", escape(name))],
            UsersView::Role(name) => vec![format!("role={}", escape(name))],
        };

        if let Some(question) = &self.question {
            let kind = if question.is_prefix { "prefix" } else { "key" };
            let user = escape(&question.user);
            let name = escape(&question.name);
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
    fn an_address_reads_back_as_written() {
        let question = |is_prefix| AccessQuestion {
            user: "ada".into(),
            name: "app/x".into(),
            is_prefix,
        };
        for (view, question, href) in [
            (UsersView::All, None, "/users"),
            (UsersView::User("ada".into()), None, "/users?user=ada"),
            (
                UsersView::Role("app".into()),
                Some(question(true)),
                "/users?role=app&may=ada&prefix=app/x",
            ),
            (
                UsersView::All,
                Some(question(false)),
                "/users?may=ada&key=app/x",
            ),
        ] {
            let url = UsersUrl { view, question };
            assert_eq!(url.href(), href);
            let query = href.split_once('?').map_or("", |(_, query)| query);
            let read = UsersUrl::parse(|name| {
                let mut pairs = query.split('&').filter_map(|pair| pair.split_once('='));
                Some(pairs.find(|(key, _)| *key == name)?.1.to_owned())
            });
            assert_eq!(read, url, "{href}");
        }

        assert_eq!(question(false).query(), "user=ada&key=app/x");
    }
}
