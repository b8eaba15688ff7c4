//! Client pings: allowed between responses, rate-limited otherwise.

use h2::{Ping, PingPong};
use kvorum_proto::etcdserverpb::{PutRequest, PutResponse, WatchResponse};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;

use crate::client::Client;
use crate::streams::{WATCH, create};
use crate::test_server::{TestServer, start_server};
use crate::unary::PUT;

async fn connect(server: &TestServer) -> (Client, Pinger) {
    let socket = TcpStream::connect(server.address).await.expect("listening");
    let mut handshake = h2::client::Builder::new()
        .handshake(socket)
        .await
        .expect("HTTP/2 handshake");
    let ping = handshake.1.ping_pong().expect("called only once");
    let connection = tokio::spawn(handshake.1);
    (
        Client::from_sender(handshake.0),
        Pinger { ping, connection },
    )
}

struct Pinger {
    ping: PingPong,
    connection: JoinHandle<Result<(), h2::Error>>,
}

impl Pinger {
    /// Pings until the server closes the connection. Returns the number of responses and the reason.
    async fn ping_until_closed(mut self) -> (usize, String) {
        let mut pongs = 0;
        while self.ping.ping(Ping::opaque()).await.is_ok() {
            pongs += 1;
            assert!(pongs < 100, "pings are not rate-limited");
        }
        let ended = self.connection.await.expect("no panic");
        (pongs, ended.expect_err("GOAWAY").to_string())
    }
}

#[tokio::test]
async fn idle_pings_cause_goaway() {
    let server = start_server().await;
    let (_client, pinger) = connect(&server).await;
    let (pongs, reason) = pinger.ping_until_closed().await;
    assert!(pongs <= 4, "{pongs}");
    assert!(reason.contains("too_many_pings"), "{reason}");
}

#[tokio::test]
async fn frequent_pings_on_idle_watch_cause_goaway() {
    let server = start_server().await;
    let (client, pinger) = connect(&server).await;
    let mut watch = client.open(WATCH, &[]).await;
    watch.send(&create("k", 0));

    let created: WatchResponse = watch.next().await.expect("open").expect("a response");
    assert!(created.created);
    let (pongs, reason) = pinger.ping_until_closed().await;
    assert!(pongs <= 5, "{pongs}");
    assert!(reason.contains("too_many_pings"), "{reason}");

    watch
        .next::<WatchResponse>()
        .await
        .expect_err("closed with its connection");
}

#[tokio::test]
async fn allows_pings_between_responses() {
    let server = start_server().await;
    let (client, mut pinger) = connect(&server).await;
    for _ in 0..20 {
        client
            .unary::<PutResponse>(PUT, &PutRequest::new("k", "v"))
            .await
            .expect("stored");
        let pong = pinger.ping.ping(Ping::opaque()).await;
        pong.expect("a response");
    }
}
