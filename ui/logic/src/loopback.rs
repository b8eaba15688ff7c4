//! Recognizes the addresses that lead to another host for each user.

use std::net::Ipv4Addr;

/// Returns `true` if `authority` (`HOST` or `HOST:PORT`, as a browser normalizes it) means the user's own host.
#[must_use]
pub fn is_loopback(authority: &str) -> bool {
    let host = authority.split(':').next().unwrap_or_default();
    authority.starts_with("[::1]")
        || host == "localhost"
        || host
            .parse()
            .is_ok_and(|address: Ipv4Addr| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::is_loopback;

    #[test]
    fn compares_the_whole_host() {
        for own in [
            "localhost",
            "localhost:2382",
            "127.0.0.2:2382",
            "[::1]:2382",
        ] {
            assert!(is_loopback(own), "{own}");
        }
        for other in [
            "localhost.example",
            "127.shops.example:2382",
            "10.0.0.1",
            "[::10]",
        ] {
            assert!(!is_loopback(other), "{other}");
        }
    }
}
