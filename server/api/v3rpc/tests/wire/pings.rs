//! Client pings end no connection, as with etcd over TLS.

use h2::Ping;
use kvorum_proto::etcdserverpb::{PutRequest, PutResponse, WatchResponse};
use tokio::net::TcpStream;

use crate::client::Client;
use crate::streams::{WATCH, create};
use crate::test_server::start_server;
use crate::unary::PUT;

#[tokio::test]
async fn pings_end_neither_idle_connection_nor_watch() {
    let server = start_server().await;
    let socket = TcpStream::connect(server.address).await.expect("listening");
    let (sender, mut connection) = h2::client::handshake(socket).await.expect("a handshake");
    let mut pinger = connection.ping_pong().expect("called only once");
    tokio::spawn(connection);
    let client = Client::from_sender(sender);
    let mut ping_often = async || {
        for _ in 0..50 {
            pinger.ping(Ping::opaque()).await.expect("a response");
        }
    };

    ping_often().await;
    let mut watch = client.open(WATCH, &[]).await;
    watch.send(&create("k", 0));
    let created: WatchResponse = watch.next().await.expect("open").expect("a response");
    assert!(created.created);

    ping_often().await;
    let put = PutRequest::new("k", "v");
    let _: PutResponse = client.unary(PUT, &put).await.expect("stored");
    let changed: WatchResponse = watch.next().await.expect("open").expect("a response");
    assert_eq!(changed.events.len(), 1);
}
