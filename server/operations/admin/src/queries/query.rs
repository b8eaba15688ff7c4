//! Ties each query to the type of its response, for both the sender and the member that serves it.

use serde::Serialize;
use serde::de::DeserializeOwned;

/// JSON response, or an error message. The error is a string because it is sent between members and shown as is.
pub(super) type QueryResult = Result<serde_json::Value, String>;

/// Query that a member serves from its local state. `Wire` is the enum as a variant of which it is sent.
pub trait Query: Clone {
    type Wire;
    type Response: Serialize + DeserializeOwned;

    fn into_wire(self) -> Self::Wire;

    /// Encodes the response to a query of this type.
    fn reply(response: Self::Response) -> serde_json::Value {
        serde_json::json!(response)
    }
}

/// Defines a struct for each query, and the enum in which they are sent between members as JSON. The names of the queries
/// and of their fields must therefore stay stable.
macro_rules! queries {
    (
        $(#[$wire_doc:meta])*
        enum $wire:ident { $($other:tt)* }
        without_fields { $($(#[$unit_doc:meta])* $unit_vis:vis $unit:ident -> $unit_response:ty;)* }
        with_fields { $($(#[$doc:meta])* $vis:vis $name:ident { $($fields:tt)* } -> $response:ty;)* }
    ) => {
        $(#[$wire_doc])*
        #[derive(Debug, serde::Serialize, serde::Deserialize)]
        #[serde(rename_all = "snake_case")]
        pub enum $wire {
            $($unit,)*
            $($name($name),)*
            $($other)*
        }

        $(
            $(#[$unit_doc])*
            #[derive(Clone, Copy, Debug)]
            $unit_vis struct $unit;

            impl Query for $unit {
                type Wire = $wire;
                type Response = $unit_response;

                fn into_wire(self) -> $wire {
                    $wire::$unit
                }
            }
        )*

        $(
            $(#[$doc])*
            #[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
            $vis struct $name { $($fields)* }

            impl Query for $name {
                type Wire = $wire;
                type Response = $response;

                fn into_wire(self) -> $wire {
                    $wire::$name(self)
                }
            }
        )*
    };
}
pub(super) use queries;
