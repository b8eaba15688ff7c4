//! Every cargo command resolves the same features, so that none recompiles what another has built.
//! `packaging/workspace-hack` ensures that.

use std::collections::BTreeSet;

use crate::{cargo, metadata};

/// Returns one line, `NAME VERSION: FEATURES`, for each crate that this selection of `cargo tree` builds.
fn crates(selection: &[&str]) -> BTreeSet<String> {
    let tree = cargo(
        &[
            &["tree", "--offline", "--prefix=none", "--format={p}: {f}"],
            selection,
        ]
        .concat(),
    );
    let lines = tree.lines().map(|line| line.trim_end_matches(" (*)"));
    lines.map(str::to_owned).collect()
}

#[test]
#[ignore = "slow tier"]
fn every_package_builds_with_the_workspace_features() {
    let metadata = metadata();
    let workspace = crates(&[]);
    let members = metadata["workspace_default_members"]
        .as_array()
        .expect("a list");
    let packages = members
        .iter()
        .map(|id| format!("--package={}", id.as_str().expect("an ID")));
    let like_cargo_run = "--edges=no-dev".to_owned();

    for selection in packages.chain([like_cargo_run]) {
        if let Some(built) = crates(&[&selection]).difference(&workspace).next() {
            let (name, _) = built
                .rsplit_once(": ")
                .expect("the format has this separator");
            let expected: Vec<_> = workspace
                .iter()
                .filter(|line| line.starts_with(name))
                .collect();
            panic!(
                "{selection} builds {built:?}, but the workspace builds {expected:?}: \
                 add the missing features to packaging/workspace-hack/Cargo.toml"
            );
        }
    }
}

#[test]
fn packaged_binary_has_no_mutants() {
    let packaged = crates(&["--package=kvorum", "--edges=no-dev"]);
    let core = packaged
        .iter()
        .find(|line| line.starts_with("kvorum-core "));
    let (_, features) = core
        .and_then(|line| line.rsplit_once(": "))
        .expect("the binary has the core");
    assert_eq!(features, "");
}
