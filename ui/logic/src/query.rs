//! Parsing of URL query parameters.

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
        self.0.split('&').find_map(|pair| {
            let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
            (key == name).then(|| decode(value))
        })
    }
}

/// Decodes `%XX` escapes, and `+` as a space.
fn decode(text: &str) -> String {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let [first, after @ ..] = rest {
        let digits = after.get(..2).and_then(|two| std::str::from_utf8(two).ok());
        let escaped = digits.and_then(|two| u8::from_str_radix(two, 16).ok());
        let (byte, remaining) = match (first, escaped) {
            (b'%', Some(byte)) => (byte, &after[2..]),
            (b'+', _) => (b' ', after),
            _ => (*first, after),
        };
        bytes.push(byte);
        rest = remaining;
    }

    String::from_utf8_lossy(&bytes).into_owned()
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
