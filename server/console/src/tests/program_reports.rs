//! Settings and logs of the members through the router.

use kvorum_console_api::{ErrorCode, LogPage, MemberReport, SettingReport};

use super::login::{ConsoleWithLogin, PASSWORD, refused};

const SETTINGS: &str = "/admin/v1/settings";
const LOG: &str = "/admin/v1/log";

#[tokio::test]
async fn administrators_read_the_settings_and_logs_of_all_members() {
    let console = ConsoleWithLogin::with_ada().await;
    console.users.add("bob", PASSWORD, ("app", "app/"));
    let mut browser = console.browser();
    let mut limited = console.browser();
    limited.sign_in("bob", PASSWORD).await;

    for path in [SETTINGS, LOG, "/admin/v1/backups"] {
        let stranger = browser.get(path).await;
        refused(&stranger, ErrorCode::SignInRequired, "sign in");
        let user = limited.get(path).await;
        refused(&user, ErrorCode::Forbidden, "role root");
    }

    browser.sign_in("ada", PASSWORD).await;
    let settings: Vec<MemberReport<Vec<SettingReport>>> = browser.get(SETTINGS).await.json();
    let answered: Vec<bool> = settings.iter().map(|it| it.report().is_some()).collect();
    assert_eq!(answered, [true, false], "the silent member is shown too");

    let query = "?level=warn&part=member&text=a%20b&after=2:9,1:7,";
    let pages: Vec<MemberReport<LogPage>> = browser.get(&format!("{LOG}{query}")).await.json();
    assert_eq!(pages.len(), 2);

    let page = pages[0].report().expect("it answers");
    assert_eq!((&*page.lines[0].text, page.last), ("warn member a b", 8));
    let one: Vec<MemberReport<LogPage>> = browser.get(&format!("{LOG}?member=1")).await.json();
    let pages: Vec<_> = one.iter().filter_map(MemberReport::report).collect();
    assert_eq!((one.len(), pages[0].last), (1, 1));

    for (query, word) in [
        ("level=loud", "expected one of"),
        ("member=x", "hexadecimal"),
        ("after=1", "ID:NUMBER"),
        ("after=1:x", "ID:NUMBER"),
        ("more=1", "unknown field"),
    ] {
        let answer = browser.get(&format!("{LOG}?{query}")).await;
        refused(&answer, ErrorCode::InvalidArgument, word);
    }
}
