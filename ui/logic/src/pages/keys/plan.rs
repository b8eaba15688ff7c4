//! Texts of the preview of a plan.

use kvorum_admin_api::plan::KeyPlan;
use kvorum_admin_api::{BulkChange, ByteString, format};

/// Summarizes a plan. `source` completes "differ from".
pub fn describe(plan: &KeyPlan, source: &str) -> String {
    let differing = match plan.differing() {
        // Such a key was not compared, and may well differ.
        0 if plan.leased > 0 => {
            "Nothing can be written, because only its owner restores a key with a lease.".to_owned()
        }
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

/// Says what applying a plan without `excluded` leaves undone, although the user may expect it.
pub fn describe_remainder(
    plan: &KeyPlan,
    excluded: &[ByteString],
    is_rename: bool,
) -> Option<String> {
    if is_rename {
        return plan.describe_unmoved(excluded);
    }

    let keys = format::plural(plan.leased, "key was", "keys were");
    (plan.leased > 0).then(|| format!("{keys} left alone because of a lease."))
}

/// Counts what an operation has written, such as `2 overwritten, 1 deleted`.
pub fn describe_written(change: &BulkChange) -> String {
    if let Some(renamed) = change.describe_renamed() {
        return renamed;
    }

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_with_a_lease_are_not_called_equal() {
        let plan = KeyPlan {
            leased: 2,
            ..KeyPlan::default()
        };
        assert!(describe(&plan, "that time").starts_with("Nothing can be written"));
    }

    #[test]
    fn rename_counts_the_keys_that_it_leaves_behind() {
        let mut plan = KeyPlan {
            create: 3,
            ..KeyPlan::default()
        };
        assert_eq!(describe_remainder(&plan, &[], true), None);

        (plan.leased, plan.keep) = (1, 2);
        assert_eq!(
            describe_remainder(&plan, &[], true).as_deref(),
            Some(
                "3 keys keep their old name: 1 because of a lease, 2 because the new name exists."
            )
        );
    }
}
