//! A single-member cluster whose files are corrupt or missing.

use std::fs;

use super::site::Site;

#[test]
fn missing_state_store_fails_startup() {
    let Some(mut site) = Site::with_members("no-state", 1) else {
        return;
    };

    site.power_off(&[1]);
    fs::remove_file(site.member(1).data_dir.join("state.redb")).expect("exists");

    site.start(&[1]);

    let exit = site.member_mut(1).wait_exit();
    assert_eq!(exit.code(), Some(3));
}
