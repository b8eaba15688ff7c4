//! What the server, the OpenAPI document and the clients know about an endpoint. [`crate::endpoints`] defines them all.

use std::marker::PhantomData;

use serde::Serialize;
use serde::de::DeserializeOwned;

/// Header of a response from a member that has no leader, and so may lack recent changes. The console port omits it.
pub const STALE_HEADER: &str = "kvorum-stale";

/// Operation of the admin API. Each is a type without data, so the compiler checks handlers and clients against it.
pub trait Endpoint: Copy + Send + Sync + 'static {
    /// Method, path and other properties.
    const ROUTE: Route;
    /// The JSON body, or the query parameters; see [`Input`].
    type Request: Serialize + DeserializeOwned + Send + 'static;
    /// The JSON body of a successful response, or [`Download`] or [`Events`].
    type Response;

    /// Returns the path, with the query if the request is sent in one.
    ///
    /// # Panics
    /// Panics if the request of such an endpoint has nested fields, which a query cannot express.
    #[must_use]
    fn url(self, request: &Self::Request) -> String {
        let path = const { Self::ROUTE.path };
        if const { matches!(Self::ROUTE.input, Input::Post) } {
            return path.to_owned();
        }

        match serde_urlencoded::to_string(request).expect("query parameters are flat") {
            query if query.is_empty() => path.to_owned(),
            query => format!("{path}?{query}"),
        }
    }
}

/// How a request is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Input {
    /// `GET` with a query. It never changes data.
    Get,
    /// `POST` with a JSON body.
    Post,
    /// `POST` with a query, and a file as the body.
    Upload,
}

/// Response that is a file.
#[derive(Debug)]
pub enum Download {}

/// Response that is a stream of server-sent events, each with a `T` as JSON.
#[derive(Debug)]
pub struct Events<T>(PhantomData<T>);

/// Properties of an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Route {
    /// Name of the endpoint's type, which is also its operation ID.
    pub name: &'static str,
    /// Description in one line.
    pub summary: &'static str,
    /// Method and form of the request.
    pub input: Input,
    /// Absolute path.
    pub path: &'static str,
    /// Media type of a [`Download`].
    pub media_type: &'static str,
    /// True if the response is compressed for a client that accepts that.
    pub is_compressed: bool,
    /// Time for which a client should wait for the response, in seconds.
    pub timeout_s: u64,
}

impl Route {
    pub(crate) const fn new(
        name: &'static str,
        summary: &'static str,
        input: Input,
        path: &'static str,
    ) -> Self {
        Self {
            name,
            summary: summary.trim_ascii(),
            input,
            path,
            media_type: "application/octet-stream",
            is_compressed: false,
            timeout_s: match input {
                Input::Get => 20,
                Input::Post | Input::Upload => 60,
            },
        }
    }

    /// Not for a stream, which compression would delay. Nor for secrets or the values of keys, because the size of a
    /// compressed response reveals its content.
    pub(crate) const fn compressed(mut self) -> Self {
        self.is_compressed = true;
        self
    }

    pub(crate) const fn media_type(mut self, media_type: &'static str) -> Self {
        self.media_type = media_type;
        self
    }

    pub(crate) const fn timeout_s(mut self, timeout_s: u64) -> Self {
        self.timeout_s = timeout_s;
        self
    }
}

/// Defines endpoints as `Name: Input "/path" (Request) -> Response`, followed by methods of [`Route`].
macro_rules! endpoints {
    ($(
        #[doc = $summary:literal]
        $name:ident: $input:ident $path:literal ($request:ty) -> $response:ty $(, $option:ident $(($value:expr))?)*;
    )*) => {
        $(
            #[doc = $summary]
            #[derive(Clone, Copy, Debug)]
            pub struct $name;

            impl Endpoint for $name {
                const ROUTE: Route = Route::new(stringify!($name), $summary, Input::$input, concat!("/admin/v1", $path))
                    $(.$option($($value)?))*;
                type Request = $request;
                type Response = $response;
            }
        )*

        /// Properties of all endpoints.
        pub const ALL: &[Route] = &[$($name::ROUTE),*];
    };
}

pub(crate) use endpoints;
