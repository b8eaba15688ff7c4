//! The folders of `server/` are layers: a crate depends only on its own folder and on those below it.

use std::path::Path;

use kvorum_tests::process::repo_path;
use serde_json::Value;

use crate::metadata;

/// From the top down.
const LAYERS: [&str; 7] = [
    "kvorum",
    "cli",
    "daemon",
    "api",
    "operations",
    "database",
    "common",
];

/// Returns the position in [`LAYERS`] of a path, or `None` if it is outside `server/`.
fn layer(path: &Value) -> Option<usize> {
    let path = Path::new(path.as_str()?);
    let folder = path.strip_prefix(repo_path("server")).ok()?.iter().next()?;
    let layer = LAYERS.iter().position(|name| *name == folder);
    Some(layer.unwrap_or_else(|| panic!("{} is in no layer", path.display())))
}

#[test]
#[ignore = "slow tier: long"]
fn no_crate_depends_on_a_higher_layer() {
    let metadata = metadata();
    let packages = metadata["packages"].as_array().expect("a list");

    let mut checked = 0;
    for package in packages {
        let Some(own) = layer(&package["manifest_path"]) else {
            continue;
        };

        for dependency in package["dependencies"].as_array().expect("a list") {
            if let Some(other) = layer(&dependency["path"]) {
                assert!(
                    other >= own,
                    "{} depends on {}, which is in a higher layer",
                    package["name"],
                    dependency["name"]
                );
                checked += 1;
            }
        }
    }

    assert!(checked > LAYERS.len(), "the server's crates were not found");
}
