//! Failures while an application is created. The process tests cover the successful case.

use kvorum_admin::applications::accounts::Accounts;
use kvorum_admin_api::ErrorCode;
use kvorum_member::{AdminError, AuthInfo};
use kvorum_proto::authpb::Permission;

use super::harness::{TestMember, member_options};

#[tokio::test]
async fn failed_creation_removes_only_what_it_added() {
    let member = TestMember::start(member_options()).await;
    member.add_user("bob", "bob/").await;
    let before = member.handle.auth().store();
    let accounts = Accounts {
        member: &member.handle,
        caller: AuthInfo::internal(),
    };

    // "bob" stands for a user that was added after the name was checked.
    for (name, expected) in [("shop", "no certificate"), ("bob", "already exists")] {
        let permission = Permission {
            key: "shop/".into(),
            ..Permission::default()
        };
        let finish = async {
            Err::<(), _>(AdminError {
                code: ErrorCode::Internal,
                message: "no certificate".into(),
            })
        };
        let created = accounts.create(name, vec![permission], None, finish).await;
        let error = created.expect_err("a step fails");
        assert!(error.message.contains(expected), "{error}");

        let after = member.handle.auth().store();
        assert!(after.revision() > before.revision());
        assert!(after.users().eq(before.users()), "{name}");
        assert!(after.roles().eq(before.roles()), "{name}");
    }
}
