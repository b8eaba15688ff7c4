//! A listener that stops while a distant client has requests on their way.

use std::time::Duration;

use kvorum_proto::etcdserverpb::{PutRequest, PutResponse, WatchResponse};
use tokio::io::{copy_bidirectional, duplex};
use tokio::net::TcpStream;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use crate::client::Client;
use crate::streams::{WATCH, create};
use crate::test_server::start_with_long_drain;
use crate::unary::PUT;

const LINK_DELAY: Duration = Duration::from_millis(500);
const TEST_TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::test]
async fn serves_write_that_crosses_the_goaway() {
    let mut server = start_with_long_drain().await;
    let mut socket = TcpStream::connect(server.address).await.expect("listening");
    let (near, mut far) = duplex(64 * 1024);

    // Bytes move only while the link is polled.
    let mut link = Box::pin(async move { copy_bidirectional(&mut far, &mut socket).await });
    let watching = async {
        let client = Client::from_socket(near).await;
        let mut watch = client.open(WATCH, &[]).await;
        watch.send(&create("other", 0));
        let _: Option<WatchResponse> = watch.next().await.expect("created");
        (client, watch)
    };
    let (client, _watch) = tokio::select! {
        watching = watching => watching,
        ended = &mut link => panic!("the link has ended: {ended:?}"),
    };

    let stopping = spawn_blocking(move || server.stop_listener());
    tokio::spawn(async {
        sleep(LINK_DELAY).await;
        link.await
    });
    let put = PutRequest::new("k", "v");
    let _: PutResponse = client.unary(PUT, &put).await.expect("served");

    let stopped = timeout(TEST_TIMEOUT, stopping).await;
    stopped.expect("a watch delays no stop").expect("no panic");
}
