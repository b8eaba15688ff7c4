//! A page of a range needs memory for the page, whatever its order.

use kvorum_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use kvorum_proto::etcdserverpb::{PutRequest, PutResponse, RangeRequest, RangeResponse};

use crate::client::Client;
use crate::test_server::{TestServer, TestServerOptions};

#[tokio::test]
async fn serves_a_page_of_a_range_that_exceeds_the_pool() {
    let options = TestServerOptions {
        pool_bytes: 8 << 20,
        ..Default::default()
    };
    let server = TestServer::start(options).await;
    let client = Client::connect(&server).await;
    // The order of the writes differs from that of the keys, and many values are equal.
    for number in (0..200_u8).rev() {
        let put = PutRequest::new(vec![b'k', number], vec![number % 7; 50_000]);
        let stored = client
            .unary::<PutResponse>("/etcdserverpb.KV/Put", &put)
            .await;
        stored.expect("stored");
    }

    for (target, order, expected) in [
        (SortTarget::Key, SortOrder::Ascend, [0, 1, 2]),
        (SortTarget::Key, SortOrder::Descend, [199, 198, 197]),
        (SortTarget::Create, SortOrder::Ascend, [199, 198, 197]),
        (SortTarget::Mod, SortOrder::Descend, [0, 1, 2]),
        (SortTarget::Value, SortOrder::Ascend, [0, 7, 14]),
        (SortTarget::Value, SortOrder::Descend, [6, 13, 20]),
    ] {
        let request = RangeRequest {
            key: "k".into(),
            range_end: "l".into(),
            limit: 3,
            sort_target: target.into(),
            sort_order: order.into(),
            ..Default::default()
        };

        let page = client.unary("/etcdserverpb.KV/Range", &request).await;

        let page: RangeResponse = page.expect("served");
        let keys = Vec::from_iter(page.kvs.iter().map(|pair| pair.key[1]));
        assert_eq!(keys, expected, "{target:?} {order:?}");
        assert_eq!((page.count, page.more), (200, true));
    }
}
