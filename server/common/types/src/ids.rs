//! IDs of clusters, members and leases.
//!
//! An ID has one text form, which is also its JSON form: hexadecimal, as etcdctl prints it. JSON numbers would not do,
//! because many readers round integers above 2^53.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// Error for a text that is not an ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ParseIdError;

impl fmt::Display for ParseIdError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an ID must be a hexadecimal number of up to 16 digits")
    }
}

impl std::error::Error for ParseIdError {}

fn parse_hex(text: &str) -> Result<u64, ParseIdError> {
    // `from_str_radix` would accept a sign.
    if !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Err(ParseIdError);
    }

    u64::from_str_radix(text, 16).map_err(|_| ParseIdError)
}

macro_rules! id {
    ($(#[$doc:meta])* $name:ident($repr:ty), $format:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[cfg_attr(
            feature = "openapi",
            derive(utoipa::ToSchema),
            schema(value_type = String, pattern = "^0*[0-9a-fA-F]{1,16}$")
        )]
        pub struct $name(pub $repr);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(&format!($format, self.0))
            }
        }

        impl FromStr for $name {
            type Err = ParseIdError;

            fn from_str(text: &str) -> Result<Self, ParseIdError> {
                parse_hex(text).map(|bits| Self(<$repr>::from_le_bytes(bits.to_le_bytes())))
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
            }
        }
    };
}

id!(
    /// ID of a member. Its text is hexadecimal, without leading zeros.
    MemberId(u64), "{:x}"
);
id!(
    /// ID of a cluster. Its text is hexadecimal, without leading zeros.
    ClusterId(u64), "{:x}"
);
id!(
    /// ID of a lease; 0 means none. Its text has 16 hexadecimal digits, in two's complement for a negative ID.
    LeaseId(i64), "{:016x}"
);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_round_trip_through_json() {
        for id in [0, 1, 0x7a1b, i64::MAX, -1, i64::MIN].map(LeaseId) {
            let json = serde_json::to_string(&id).expect("an ID is serializable");
            assert_eq!(json.len(), 18, "{json}");
            assert_eq!(serde_json::from_str::<LeaseId>(&json).ok(), Some(id));
        }

        assert_eq!(serde_json::json!(MemberId(0xff)), "ff");
        assert_eq!("00Ff".parse(), Ok(MemberId(0xff)));
    }

    #[test]
    fn rejects_text_that_is_not_a_hexadecimal_number() {
        for text in ["", "+1", "-1", "0x1", " 1", "kv1", "10000000000000000"] {
            assert_eq!(text.parse::<MemberId>(), Err(ParseIdError), "{text:?}");
        }
    }
}
