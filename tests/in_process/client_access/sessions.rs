//! TLS sessions must not outlive the configuration that they were created under.

use std::sync::Arc;

use kvorum_tests::until::until_async;
use rustls::{ClientConfig, HandshakeKind};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::site::InProcessMember;

/// Sends one request on a new connection. Returns the handshake kind, or `None` if the client was rejected.
async fn connect_once(
    cluster: &InProcessMember,
    config: &Arc<ClientConfig>,
) -> Option<HandshakeKind> {
    let mut socket = cluster.raw(Arc::clone(config)).await.ok()?;
    let request = b"GET /version HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
    socket.write_all(request).await.ok()?;
    let mut response = Vec::new();

    // Read to the end, because the session ticket arrives with the response. EOF and a reset are both fine.
    let _ = socket.read_to_end(&mut response).await;
    let served = String::from_utf8_lossy(&response).starts_with("HTTP/1.1 200");
    served
        .then(|| socket.get_ref().1.handshake_kind())
        .flatten()
}

#[tokio::test]
async fn session_resumption_does_not_bypass_revocation() {
    let cluster = InProcessMember::start().await;
    let ann = cluster.client("ann").await;
    let bob = cluster.client("bob").await;
    let ann_tls = cluster.tls(Some(&ann), b"http/1.1");
    let bob_tls = cluster.tls(Some(&bob), b"http/1.1");
    for tls in [&ann_tls, &bob_tls] {
        assert_eq!(connect_once(&cluster, tls).await, Some(HandshakeKind::Full));

        // The TLS configuration is replaced once more when it gets the records of the new keys.
        until_async(async || match connect_once(&cluster, tls).await {
            Some(HandshakeKind::Resumed) => Ok(()),
            other => Err(other),
        })
        .await;
    }

    let handle = cluster.handle.clone();
    cluster.revoke_certificate(&ann).await;

    // Takes effect immediately: a session from the previous configuration is checked like a certificate.
    assert_eq!(connect_once(&cluster, &ann_tls).await, None);
    until_async(async || match handle.ca_state().revoked_serials().count() {
        1 => Ok(()),
        count => Err(count),
    })
    .await;

    // Once the member has swapped its TLS configuration, no earlier session is resumed.
    loop {
        match connect_once(&cluster, &bob_tls).await {
            Some(HandshakeKind::Resumed) => tokio::task::yield_now().await,
            other => {
                assert_eq!(other, Some(HandshakeKind::Full), "bob is still accepted");
                break;
            }
        }
    }

    for _ in 0..3 {
        assert_eq!(connect_once(&cluster, &ann_tls).await, None);
    }
}
