//! Periodic work of the control plane that changes the cluster or this member's records.

use std::time::Duration;

use tokio::time::sleep;

use crate::context::Admin;
use crate::health::forced_recovery;
use crate::{applications, availability, history_exchange};

const RECOVERY_CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// Never completes. Spawn it once per member.
pub async fn run(admin: Admin) {
    let finish_recoveries = async {
        loop {
            forced_recovery::finish_if_complete(&admin.member).await;
            sleep(RECOVERY_CHECK_INTERVAL).await;
        }
    };

    tokio::join!(
        applications::expire_dismissals(&admin),
        availability::record_outages(&admin),
        history_exchange::run(&admin),
        finish_recoveries
    );
}
