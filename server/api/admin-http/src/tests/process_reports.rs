//! Settings and logs of all members.

use kvorum_admin_api::{ErrorCode, LogPage, MemberReport, SettingReport};

use super::harness::{DegradedCluster, PASSWORD, TestConsole};
use super::login::assert_error;

const SETTINGS: &str = "/admin/v1/settings";
const LOG: &str = "/admin/v1/logs";

#[tokio::test]
async fn administrators_read_settings_and_logs() {
    let cluster = DegradedCluster::start().await;
    let a = cluster.a.id().0;
    let b = cluster.b_id.0;
    let console = TestConsole::with_login(cluster.a);
    console.member.add_admin("ada", PASSWORD).await;
    console.member.add_user("bob", "app/").await;
    let mut browser = console.browser();
    let mut limited = console.browser();
    limited.sign_in("bob", PASSWORD).await;

    for path in [SETTINGS, LOG] {
        let anonymous = browser.get(path).await;
        assert_error(&anonymous, ErrorCode::SignInRequired, "sign in");
        let user = limited.get(path).await;
        assert_error(&user, ErrorCode::Forbidden, "root role");
    }

    browser.sign_in("ada", PASSWORD).await;
    let settings: Vec<MemberReport<Vec<SettingReport>>> = browser.get(SETTINGS).await.json();
    let responded: Vec<bool> = settings
        .iter()
        .map(|report| report.report().is_some())
        .collect();
    assert_eq!(
        responded,
        [true, false, true],
        "the unreachable member is listed too"
    );

    let query = format!("?level=warn&component=member&text=a%20b&after={b:x}:9,{a:x}:7,");
    let pages: Vec<MemberReport<LogPage>> = browser.get(&format!("{LOG}{query}")).await.json();
    assert_eq!(pages.len(), 3);

    let page = pages[0].report().expect("a responds");
    assert_eq!((&*page.lines[0].text, page.last), ("warn member a b", 8));
    let one: Vec<MemberReport<LogPage>> = browser.get(&format!("{LOG}?member={a:x}")).await.json();
    let pages: Vec<_> = one.iter().filter_map(MemberReport::report).collect();
    assert_eq!((one.len(), pages[0].last), (1, 1));

    for (query, word) in [
        ("level=loud", "expected one of"),
        ("member=x", "hexadecimal"),
        ("after=1", "ID:NUMBER"),
        ("after=1:x", "ID:NUMBER"),
        ("more=1", "unknown field"),
    ] {
        let response = browser.get(&format!("{LOG}?{query}")).await;
        assert_error(&response, ErrorCode::InvalidArgument, word);
    }
}
