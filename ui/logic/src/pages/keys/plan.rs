//! Texts of the preview of a plan.

use kvorum_admin_api::plan::KeyPlan;
use kvorum_admin_api::{BulkChange, format};

/// Summarizes a plan. `source` completes "differ from".
pub fn describe(plan: &KeyPlan, source: &str) -> String {
    let differing = match plan.differing() {
        0 => format!("No key differs from {source}."),
        keys => format!(
            "{} from {source}.",
            format::plural(keys, "key differs", "keys differ")
        ),
    };
    match plan.describe_untouched() {
        untouched if untouched.is_empty() => differing,
        untouched => format!("{differing} {untouched}."),
    }
}

/// Counts what an operation has written, such as `2 overwritten, 1 deleted`.
pub fn describe_written(change: &BulkChange) -> String {
    let counts = [
        (change.replaced, "overwritten"),
        (change.created, "created"),
        (change.deleted, "deleted"),
        (change.skipped, "skipped"),
    ];
    let counts = counts
        .iter()
        .filter(|(keys, _)| *keys > 0)
        .map(|(keys, label)| format!("{} {label}", format::count(*keys)));
    counts
        .reduce(|all, count| format!("{all}, {count}"))
        .unwrap_or_else(|| "nothing written".to_owned())
}
