//! Calls every route several times at once, on the stores that a faulty application can produce, and compares the peak of
//! the member's memory with what the pool has charged. A new route is covered without a change here.

/// Declares a test for each store, which has the given attribute and calls the `walk` of its module.
macro_rules! walks {
    ($(#[$tier:meta] $name:ident: $store:ident,)*) => {
        $(#[tokio::test(flavor = "multi_thread")]
        #[$tier]
        async fn $name() {
            walk(Store::$store).await;
        })*
    };
}

mod admin_api;
mod client_port;
mod site;
mod stores;
