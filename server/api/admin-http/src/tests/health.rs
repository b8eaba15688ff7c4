//! Health checks of a real member: remedies, visibility and dismissal.

use std::time::{Duration, Instant};

use kvorum_admin::health::stuck_watchers::StuckWatchers;
use kvorum_admin_api::Overview;
use kvorum_admin_api::health::{CheckName, CheckRemedy, CheckSeverity, HealthCheck, summarize};
use kvorum_member::AuthInfo;
use kvorum_proto::etcdserverpb::watch_request::RequestUnion;
use kvorum_proto::etcdserverpb::{WatchCreateRequest, WatchRequest};
use kvorum_telemetry::{ClientOrigin, Condition};
use serde_json::{Value, json};

use super::harness::{PASSWORD, TestConsole, wait_until};
use super::login::Browser;

/// Returns a check after a new evaluation.
async fn find(browser: &Browser<'_>, name: CheckName) -> Option<HealthCheck> {
    browser.console.member.admin.process.health.refresh().await;
    let checks: Vec<HealthCheck> = browser.get("/admin/v1/health").await.json();
    checks.into_iter().find(|check| check.name == name)
}

async fn post(browser: &mut Browser<'_>, path: &str, body: Value) {
    let response = browser.post(path, body).await;
    let text = String::from_utf8_lossy(&response.body);
    assert!(response.status.is_success(), "{text}");
}

async fn set_quota(browser: &mut Browser<'_>, bytes: u64) {
    let changes = json!({"changes": {"quota-backend-bytes": bytes.to_string()}});
    post(browser, "/admin/v1/config", changes).await;
}

#[tokio::test]
async fn offered_remedy_resolves_quota_warning() {
    let mut console = TestConsole::before_setup().await;
    console.member.monitor_health();
    let mut browser = console.sign_up_ada().await;
    set_quota(&mut browser, 1 << 20).await;

    for is_history in [true, false] {
        let mut count = 0;
        while console.member.handle.status().db_size < (85 << 20) / 100 {
            count += usize::from(!is_history);
            let key = format!("big/{count}");
            console.member.put(&key, &[0; 16 << 10]).await;
        }

        let check = find(&browser, CheckName::Quota).await.expect("a warning");
        match check.remedy {
            Some(CheckRemedy::Compact(request)) if is_history => {
                post(&mut browser, "/admin/v1/compactions", json!(request)).await;
            }
            Some(CheckRemedy::RaiseQuota { bytes }) if !is_history => {
                set_quota(&mut browser, bytes).await;
            }
            _ => panic!("{check:?}"),
        }
        wait_until("the warning resolves", async || {
            find(&browser, CheckName::Quota).await.is_none()
        })
        .await;
    }
}

#[tokio::test]
async fn reports_setting_while_it_is_not_applied() {
    let mut console = TestConsole::before_setup().await;
    console.member.monitor_health();
    let browser = console.sign_up_ada().await;
    let settings = console.member.handle.settings();

    settings.report_failure("log-level", Some("broken".to_owned()));
    let check = find(&browser, CheckName::SettingNotApplied).await;
    assert!(
        check
            .expect("a warning")
            .detail
            .contains("log-level: broken")
    );

    settings.report_failure("log-level", None);
    let check = find(&browser, CheckName::SettingNotApplied).await;
    // A member that has just started reports "unknown" instead of a resolution.
    assert!(check.is_none_or(|check| check.severity == CheckSeverity::Unknown));
}

#[tokio::test]
async fn only_root_sees_sensitive_checks_and_dismisses_advice() {
    let mut console = TestConsole::before_setup().await;
    console.member.monitor_health();
    let mut root = console.sign_up_ada().await;
    console.member.add_user("bob", "app/").await;
    let mut bob = console.browser();
    bob.sign_in("bob", PASSWORD).await;

    let name = CheckName::ClientCertificate;
    let expires = Condition::new(name, CheckSeverity::Warning, "Certificate expires");
    let checks = console.member.handle.local_checks();
    checks.set(expires, Some("payroll".into()));
    assert_eq!(find(&root, name).await.expect("listed").detail, "payroll");
    assert_eq!(find(&bob, name).await, None);
    let overview: Overview = bob.get("/admin/v1/overview").await.json();
    assert!(overview.checks.iter().all(|check| check.name != name));
    let summary = summarize(&overview);
    assert_eq!(
        summary.title, "Needs attention",
        "the verdict is the same for all users"
    );

    for is_dismissed in [true, false] {
        let request = json!({"name": "no-backups", "is_dismissed": is_dismissed});
        let denied = bob.post("/admin/v1/health/dismiss", request.clone()).await;
        assert!(denied.status.is_client_error());
        post(&mut root, "/admin/v1/health/dismiss", request).await;
        let advice = find(&root, CheckName::NoBackups).await.expect("listed");
        assert_eq!(advice.is_dismissed, is_dismissed);
    }
}

#[tokio::test]
async fn rejects_the_dismissal_of_an_unknown_check() {
    let console = TestConsole::before_setup().await;
    let mut root = console.sign_up_ada().await;

    for is_dismissed in [true, false] {
        let request = json!({"name": "no-bakups", "is_dismissed": is_dismissed});
        let response = root.post("/admin/v1/health/dismiss", request).await;
        assert_eq!(response.status.as_u16(), 422);
    }
}

#[tokio::test]
async fn reports_watch_that_is_not_read() {
    let console = TestConsole::before_setup().await;
    let mut browser = console.sign_up_ada().await;
    let handle = &console.member.handle;
    let create = RequestUnion::CreateRequest(WatchCreateRequest {
        key: "motd".into(),
        ..Default::default()
    });
    let mut watch = handle.watch(ClientOrigin::default(), usize::MAX);
    let request = WatchRequest {
        request_union: Some(create),
    };
    watch.request(&AuthInfo::internal(), request);
    wait_until("the watch lags", async || {
        console.member.put("motd", b"unread").await;
        handle.watches(1).lagging == 1
    })
    .await;

    let mut watchers = StuckWatchers::default();
    let start = Instant::now();
    let mut evaluate = |s| watchers.evaluate(handle, start + Duration::from_secs(s));
    assert_eq!((evaluate(0), evaluate(20)), (None, None));
    let Some(CheckRemedy::CancelWatch(request)) = evaluate(30).expect("stuck").remedy else {
        panic!("the remedy is not a cancellation")
    };

    post(&mut browser, "/admin/v1/watches/cancel", json!(request)).await;
    assert_eq!(evaluate(33), None);
}
