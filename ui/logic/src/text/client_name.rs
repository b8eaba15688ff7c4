//! Display names for clients.

use kvorum_admin_api::ClientOrigin;

use crate::text::bytes;

/// Returns a client's primary name and its remaining details.
pub fn describe_client(client: &ClientOrigin) -> (String, String) {
    let mut known = [&client.user, &client.address, &client.user_agent]
        .into_iter()
        .filter(|text| !text.is_empty())
        .map(|text| bytes::escaped(text.as_bytes()));
    let name = known.next().unwrap_or_else(|| "unknown".to_owned());
    (name, known.collect::<Vec<_>>().join(" · "))
}
