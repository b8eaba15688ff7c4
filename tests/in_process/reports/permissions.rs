//! Reports show only what the caller may read.

use std::sync::Arc;

use kvorum_core::mvcc::prefix_listing::PrefixListingRequest;
use kvorum_keys::inspect::Inspector;
use kvorum_member::{AuthInfo, Error};
use kvorum_proto::etcdserverpb as pb;
use kvorum_telemetry::ClientOrigin;

use super::Running;

#[tokio::test]
async fn listing_requires_read_permission() {
    let running = Running::with_users().await;
    let handle = &running.handle;
    let user = running.caller("u");
    let denied = Some(Error::PermissionDenied);

    let children = |prefix: &str| PrefixListingRequest {
        prefix: prefix.into(),
        limit: 10,
        ..Default::default()
    };
    let listed = Inspector::new(handle)
        .list_prefix(&user, children("r/"), 10)
        .await;
    assert_eq!(listed.err(), None);

    let listed = Inspector::new(handle)
        .list_prefix(&user, children(""), 10)
        .await;
    assert_eq!(listed.err(), denied);
}

#[tokio::test]
async fn lease_and_lock_reports_respect_key_permissions() {
    let running = Running::with_users().await;
    let handle = &running.handle;
    let internal = AuthInfo::internal();
    let lease = pb::LeaseGrantRequest { id: 0x1a, ttl: 100 };
    assert_eq!(handle.lease_grant(&internal, lease).await.err(), None);

    for (key, lease) in [("r/lock/7", 7), ("secret/lock/1a", 0x1a)] {
        assert_eq!(
            handle
                .put(&internal, pb::PutRequest::new(key, "v").with_lease(lease))
                .await
                .err(),
            None
        );
    }

    let client = Arc::new(ClientOrigin {
        user_agent: "test".into(),
        ..ClientOrigin::default()
    });
    let keep = pb::LeaseKeepAliveRequest { id: 7 };
    let renewed = handle.lease_keep_alive(&internal, &client, keep).await;
    assert_eq!(renewed.map(|item| item.ttl), Ok(100));

    let renewals = Inspector::new(handle).lease_renewals(&[0x1a, 7]);
    let agents: Vec<_> = renewals
        .iter()
        .map(|item| item.as_ref().map(|item| &*item.client.user_agent))
        .collect();
    assert_eq!(agents, [None, Some("test")]);

    for (caller, leases, locks) in [
        (running.caller("u"), 1, &["r/lock"][..]),
        (internal, 2, &["r/lock", "secret/lock"]),
    ] {
        let report = Inspector::new(handle)
            .lease_report(&caller, None)
            .await
            .expect("the member is the leader");
        assert_eq!((report.total, report.keys), (2, 3));
        assert_eq!(report.leases.len(), leases, "{report:?}");

        let hidden = Inspector::new(handle)
            .lease_report(&caller, Some(vec![0x1a]))
            .await;
        assert_eq!(hidden.map(|item| item.leases.len()), Ok(leases - 1));
        let report = Inspector::new(handle)
            .lock_report(&caller)
            .expect("it reads");
        let names: Vec<_> = report
            .locks
            .iter()
            .filter_map(|item| item.name.text.as_deref())
            .collect();
        assert_eq!(names, locks);

        let place = &report.locks[0].queue[0];
        assert_eq!(place.key.text.as_deref(), Some("r/lock/7"));
        assert_eq!(place.lease_id.0, 7);
    }

    let anonymous = AuthInfo::anonymous();
    let empty = Some(Error::UserEmpty);
    assert_eq!(
        Inspector::new(handle)
            .lease_report(&anonymous, None)
            .await
            .err(),
        empty
    );
    assert_eq!(Inspector::new(handle).lock_report(&anonymous).err(), empty);
}
