//! Pings of clients: allowed during calls, limited without.

use h2::{Ping, PingPong};
use kvorum_proto::etcdserverpb::{PutResponse, WatchResponse};
use tokio::{net::TcpStream, task::JoinHandle};

use crate::{
    client::Client,
    streams::{WATCH, create},
    test_server::{TestServer, start_server},
    unary::{PUT, put},
};

async fn pinging(server: &TestServer) -> (Client, Pinging) {
    let socket = TcpStream::connect(server.address).await.expect("listening");
    let mut handshake = h2::client::Builder::new()
        .handshake(socket)
        .await
        .expect("HTTP/2 is spoken");
    let ping = handshake.1.ping_pong().expect("asked for once");
    let connection = tokio::spawn(handshake.1);
    (Client::of(handshake.0), Pinging { ping, connection })
}

struct Pinging {
    ping: PingPong,
    connection: JoinHandle<Result<(), h2::Error>>,
}

impl Pinging {
    /// Pings until the server closes the connection. Returns the number of responses and the reason.
    async fn ping_until_closed(mut self) -> (usize, String) {
        let mut answered = 0;
        while self.ping.ping(Ping::opaque()).await.is_ok() {
            answered += 1;
            assert!(answered < 100, "a hundred pings were answered");
        }
        let ended = self.connection.await.expect("no panic");
        (answered, ended.expect_err("sent away").to_string())
    }
}

#[tokio::test]
async fn idle_pings_end_the_connection_and_say_why() {
    let server = start_server().await;
    let (_client, pinging) = pinging(&server).await;
    let (answered, why) = pinging.ping_until_closed().await;
    assert!(answered <= 4, "{answered}");
    assert!(why.contains("too_many_pings"), "{why}");
}

#[tokio::test]
async fn hasty_pings_under_a_quiet_watch_end_it() {
    let server = start_server().await;
    let (client, pinging) = pinging(&server).await;
    let mut watch = client.open(WATCH, &[]).await;
    watch.send(&create("k", 0));

    let created: WatchResponse = watch.next().await.expect("open").expect("an answer");
    assert!(created.created);
    let (answered, why) = pinging.ping_until_closed().await;
    assert!(answered <= 5, "{answered}");
    assert!(why.contains("too_many_pings"), "{why}");

    watch
        .next::<WatchResponse>()
        .await
        .expect_err("gone with its connection");
}

#[tokio::test]
async fn pings_between_answers_are_welcome() {
    let server = start_server().await;
    let (client, mut pinging) = pinging(&server).await;
    for _ in 0..20 {
        client
            .unary::<PutResponse>(PUT, &put("k", "v"))
            .await
            .expect("stored");
        let pong = pinging.ping.ping(Ping::opaque()).await;
        pong.expect("answered");
    }
}
