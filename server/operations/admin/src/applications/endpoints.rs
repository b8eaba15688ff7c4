//! The URLs at which applications connect.

use std::net::IpAddr;

use kvorum_core::MemberId;
use kvorum_core::auth::{AuthStore, ROOT_USER};
use kvorum_core::membership::PeerUrl;
use kvorum_member::MemberHandle;

use crate::process::host::ClientTls;

/// Client URLs of the cluster, and how clients authenticate at them.
pub(super) struct Endpoints {
    pub(super) urls: Vec<String>,
    pub(super) tls: ClientTls,
}

fn is_tls(url: &str) -> bool {
    url.starts_with("https://")
}

/// Returns `true` if other hosts can connect to the URL.
fn is_remote(url: &str) -> bool {
    PeerUrl::parse(url).is_ok_and(|url| match url.host.parse::<IpAddr>() {
        Ok(ip) => !ip.is_loopback() && !ip.is_unspecified(),
        Err(_) => url.host != "localhost",
    })
}

/// Says how to turn on authentication, which etcd's rules allow only once the user root has the root role.
fn auth_advice(users: &AuthStore) -> String {
    let commands = [
        (
            users.user(ROOT_USER).is_none(),
            "kvorum user add root --no-password",
        ),
        (
            !users.is_root(ROOT_USER),
            "kvorum user grant-role root root",
        ),
        (true, "kvorum auth enable"),
    ];
    let needed: Vec<_> = commands
        .into_iter()
        .filter_map(|(is_needed, command)| is_needed.then_some(command))
        .collect();

    format!(
        "A password is accepted only while authentication is on, and it is off. Turning it on locks out clients without a \
         user and a role. Use Access > Roles in the console, or run `{}`.",
        needed.join(" && ")
    )
}

impl Endpoints {
    /// Collects the voters' client URLs, preferring those with TLS that other hosts can use.
    pub(super) fn of(member: &MemberHandle, tls: ClientTls) -> Self {
        let voters = member
            .members()
            .into_iter()
            .filter(|voter| !voter.is_learner && !member.is_arbiter(MemberId(voter.id)));
        let mut urls: Vec<String> = voters.flat_map(|voter| voter.client_urls).collect();
        urls.retain(|url| url.starts_with("http"));
        urls.sort();

        for is_preferred in [is_tls, is_remote] {
            if urls.iter().any(|url| is_preferred(url)) {
                urls.retain(|url| is_preferred(url));
            }
        }

        // No certificate covers a wildcard address.
        for url in &mut urls {
            *url = url
                .replace("//0.0.0.0:", "//127.0.0.1:")
                .replace("//[::]:", "//[::1]:");
        }

        Self { urls, tls }
    }

    pub(super) fn has_tls(&self) -> bool {
        self.urls.iter().any(|url| is_tls(url))
    }

    /// Returns `true` if a certificate of the cluster CA identifies a user.
    pub(super) fn accept_certificates(&self) -> bool {
        self.has_tls() && self.tls.uses_cluster_ca
    }

    /// Returns `true` if a client needs a certificate of the operator's CA besides its password.
    pub(super) fn require_own_certificate(&self) -> bool {
        self.has_tls() && !self.tls.uses_cluster_ca && self.tls.requires_certificate
    }

    /// Returns what must change before a client with only a password can connect. Authentication comes first, because the
    /// other order would open all keys in between.
    pub(super) fn password_requirements(&self, users: &AuthStore) -> Vec<String> {
        const SETTING: &str = "This member rejects clients without a certificate. To admit one with a password, set \
            `client-cert-auth = false` in kvorum.toml on every member, and restart them one at a time. Applications with \
            certificates keep working.";
        const ORDER: &str = " Turn on authentication first: while it is off, that setting lets anonymous clients read and \
            write all keys.";

        let is_auth_enabled = users.is_enabled();
        let mut requirements = Vec::from_iter((!is_auth_enabled).then(|| auth_advice(users)));
        if self.accept_certificates() && self.tls.requires_certificate {
            let order = if is_auth_enabled { "" } else { ORDER };
            requirements.push(format!("{SETTING}{order}"));
        }
        requirements
    }

    /// Returns what the application needs besides its files.
    pub(super) fn warnings(&self, name: &str) -> Vec<String> {
        let mut warnings = Vec::new();
        if !self.urls.iter().any(|url| is_remote(url)) {
            warnings.push(
                "The members advertise only loopback addresses, so the application must run on the same host. For other \
                 hosts, restart the members with the advertise setting."
                    .to_owned(),
            );
        }

        if !self.has_tls() {
            warnings.push(
                "Clients connect without TLS, so the password and all data are sent in plaintext."
                    .to_owned(),
            );
        } else if !self.tls.uses_cluster_ca {
            let client_files = if self.require_own_certificate() {
                format!(
                    ", and a client certificate and key from your CA as {name}.crt and {name}.key"
                )
            } else {
                String::new()
            };
            warnings.push(format!(
                "The cluster uses your own certificates. Add your CA certificate to the files as ca.crt{client_files}."
            ));
        }

        warnings
    }
}
