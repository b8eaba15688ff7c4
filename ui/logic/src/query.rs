//! Parsing of URL query parameters.

use std::str::FromStr;

/// URL query string. The router's own map decodes values twice, which would turn the key `%41` into `A`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Query(String);

impl Query {
    /// Wraps a query string without its leading `?`.
    pub fn new(search: String) -> Self {
        Self(search)
    }

    /// Returns the first parameter with this name.
    pub fn get(&self, name: &str) -> Option<String> {
        let mut pairs = form_urlencoded::parse(self.0.as_bytes());
        pairs.find_map(|(key, value)| (key == name).then(|| value.into_owned()))
    }

    /// Returns a parameter, or `None` if it is missing or invalid.
    pub fn parse<T: FromStr>(&self, name: &str) -> Option<T> {
        self.get(name)?.parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys_url::escape;

    #[test]
    fn values_are_decoded_once() {
        for text in ["%41", "100 %", "a+b&c=d", "größe", "%25", "%zz", ""] {
            let query = Query(format!("x=1&key={}&key=2", escape(text)));
            assert_eq!(query.get("key").as_deref(), Some(text));
        }
        let query = Query("flat&a=b+c".into());
        assert_eq!(query.get("flat").as_deref(), Some(""));
        assert_eq!(query.get("a").as_deref(), Some("b c"));
        assert_eq!(query.get("b"), None);
    }
}
