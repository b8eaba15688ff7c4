//! Members page: the guide that its URL selects, and membership changes.

pub mod actions;
pub mod join;

use kvorum_admin_api::MemberId;

/// URL of the Members page.
pub const HREF: &str = "/members";
const ADD: &str = "add";
const REPLACE: &str = "replace";
const LOCK_OUT: &str = "lock-out";

/// Step-by-step guide selected by the URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Guide {
    Add,
    /// Replaces the member with this ID.
    Replace(MemberId),
    /// Locks out the stolen host of the member with this ID.
    LockOut(MemberId),
}

impl Guide {
    /// Returns the guide that the query parameters select, if any.
    pub fn parse(get: impl Fn(&str) -> Option<String>) -> Option<Self> {
        let old = get(REPLACE).and_then(|id| id.parse().ok());
        let stolen = get(LOCK_OUT).and_then(|id| id.parse().ok());
        old.map(Self::Replace)
            .or(stolen.map(Self::LockOut))
            .or_else(|| get(ADD).map(|_| Self::Add))
    }

    /// Returns the URL that opens the guide.
    pub fn href(&self) -> String {
        match self {
            Self::Add => format!("{HREF}?{ADD}=1"),
            Self::LockOut(id) => format!("{HREF}?{LOCK_OUT}={id}"),
            Self::Replace(id) => format!("{HREF}?{REPLACE}={id}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_round_trips() {
        for guide in [
            Guide::Add,
            Guide::Replace(MemberId(0x8e9e_05c5_2164_694d)),
            Guide::LockOut(MemberId(1)),
        ] {
            let href = guide.href();
            let query = href.split_once('?').map_or("", |(_, query)| query);
            let parameter = query.split_once('=');
            let read = Guide::parse(|name| {
                let found = parameter.filter(|(key, _)| *key == name);
                found.map(|(_, value)| value.to_owned())
            });
            assert_eq!(read, Some(guide), "{href}");
        }
        assert_eq!(Guide::parse(|_| None), None);
    }
}
