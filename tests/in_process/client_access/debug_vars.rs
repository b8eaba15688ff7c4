//! `/debug/vars` shows the command line of a member, so only administrators and clients on the same host may read
//! it.

use std::net::SocketAddr;

use kvorum_proto::kvorumpb::CertificateKind;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::site::{ClientCredentials, InProcessMember};

async fn get_debug_vars(
    cluster: &InProcessMember,
    address: SocketAddr,
    credentials: Option<&ClientCredentials>,
) -> String {
    let tls = cluster.tls(credentials, b"http/1.1");
    let mut socket = InProcessMember::raw_at(address, tls)
        .await
        .expect("the client is accepted");
    let request = b"GET /debug/vars HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
    socket.write_all(request).await.expect("written");
    let mut response = Vec::new();
    // The connection may end with either EOF or a reset.
    let _ = socket.read_to_end(&mut response).await;
    String::from_utf8_lossy(&response).into_owned()
}

#[tokio::test]
async fn debug_vars_requires_admin_or_loopback_metrics_listener() {
    let cluster = InProcessMember::start().await;
    let client = cluster.client("root").await;
    let admin = cluster.issue(CertificateKind::Admin, "boss", 0).await;
    let [http, metrics] = cluster.other_addresses;
    for address in [cluster.address, http] {
        for credentials in [None, Some(&client)] {
            let response = get_debug_vars(&cluster, address, credentials).await;
            assert!(response.starts_with("HTTP/1.1 403"), "{response}");
            assert!(
                response.contains("kvorum: only administrators"),
                "{response}"
            );
            assert!(!response.contains("cmdline"), "{response}");
        }
        let response = get_debug_vars(&cluster, address, Some(&admin)).await;
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
        assert!(response.contains("\"cmdline\": ["), "{response}");
    }

    let response = get_debug_vars(&cluster, metrics, None).await;
    assert!(response.contains("\"cmdline\": ["), "{response}");
}
