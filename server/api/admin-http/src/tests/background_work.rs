//! Task records and the runner of duties, on a real member.

use std::time::Duration;

use futures_util::future::join_all;
use kvorum_admin_api::health::CheckName;
use kvorum_member::duty::{self, Duty, Failure, Needs};
use kvorum_member::{MemberHandle, Record, RecordError};

use super::harness::{TestMember, member_options, wait_until};

const NAME: &str = "numbers";
static NUMBERS: Record<Vec<u32>> = Record::json(NAME);
/// The same record, as a later release might write it.
static LATER: Record<Vec<String>> = Record::json(NAME);

async fn append(member: &MemberHandle, number: u32) -> Result<(), RecordError> {
    let edit = |numbers: &mut Option<Vec<u32>>| numbers.get_or_insert_default().push(number);
    NUMBERS.update(member, edit).await
}

async fn write_as_later_release(member: &MemberHandle) -> Vec<String> {
    let value = vec!["unknown".to_owned()];
    let written = LATER.replace(member, 0, Some(&value)).await;
    written.expect("the record is new");
    value
}

#[tokio::test]
async fn concurrent_updates_of_a_record_lose_nothing() {
    let member = TestMember::start(member_options()).await;
    let handle = &member.handle;

    for result in join_all((0..8).map(|number| append(handle, number))).await {
        result.expect("a conflict is repeated");
    }

    let recorded = NUMBERS.get(&handle.console()).expect("it decodes");
    let mut numbers = recorded.expect("it exists");
    numbers.sort_unstable();
    assert_eq!(numbers, Vec::from_iter(0..8));

    let unchanged = NUMBERS.update(handle, |_| {}).await;
    assert_eq!((unchanged, NUMBERS.version(&handle.console())), (Ok(()), 8));
    let outdated = NUMBERS.replace(handle, 7, None).await;
    assert_eq!(outdated, Err(RecordError::Changed));
}

#[tokio::test]
async fn unreadable_record_is_never_overwritten() {
    let member = TestMember::start(member_options()).await;
    let handle = &member.handle;
    let value = write_as_later_release(handle).await;

    for result in [
        append(handle, 1).await,
        NUMBERS.replace(handle, 1, None).await,
    ] {
        assert!(
            matches!(result, Err(RecordError::Unreadable(_))),
            "{result:?}"
        );
    }
    assert_eq!(LATER.get(&handle.console()), Ok(Some(value)));
}

struct Reader;

impl Duty for Reader {
    const NAME: &'static str = "read the numbers";
    const INTERVAL: Duration = Duration::from_millis(10);
    const NEEDS: Needs = Needs::Leader;
    const GRACE: Duration = Duration::from_millis(50);

    async fn step(&mut self, member: &MemberHandle) -> Result<(), Failure> {
        NUMBERS.get(&member.console()).map_err(Failure::error)?;
        Ok(())
    }
}

#[tokio::test]
async fn lasting_failure_of_a_duty_is_a_health_check_until_it_recovers() {
    let mut member = TestMember::start(member_options()).await;
    member.monitor_health();
    let handle = &member.handle;
    write_as_later_release(handle).await;
    tokio::spawn(duty::run(handle.clone(), Reader));

    let failing = async || {
        member.admin.process.health.refresh().await;
        let mut checks = member.admin.overview().checks.into_iter();
        checks.find(|check| check.name == CheckName::BackgroundTask && check.severity.is_alert())
    };
    wait_until("the check fails", async || failing().await.is_some()).await;
    let detail = failing().await.expect("it keeps failing").detail;
    let expected = "Failed to read the numbers on a: this version of kvorum cannot decode the replicated record numbers";
    assert!(detail.starts_with(expected), "{detail}");

    let repaired = LATER.replace(handle, 1, None).await;
    repaired.expect("its owner can write it");
    wait_until("the check passes", async || failing().await.is_none()).await;
}
