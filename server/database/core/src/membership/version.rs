//! Cluster version: the highest version that all members support. (etcd: server/etcdserver/version/monitor.go)

/// Version of a new cluster until all members have reported their versions.
pub const MIN_CLUSTER_VERSION: &str = "3.0.0";

fn parse(version: &str) -> Option<(u64, u64)> {
    let mut numbers = version.split(['.', '-', '+']);
    let major = numbers.next()?.parse().ok()?;
    let minor = numbers.next()?.parse().ok()?;
    Some((major, minor))
}

/// Returns the cluster version to set, or `None` if it does not change. It is the lowest version of all members,
/// without the patch number. It never decreases, and it does not increase while the version of any member is unknown.
#[must_use]
pub fn next_cluster_version<'a>(
    current: Option<&str>,
    members: impl IntoIterator<Item = Option<&'a str>>,
) -> Option<String> {
    let versions = members.into_iter().map(|version| version.and_then(parse));
    let lowest = versions.collect::<Option<Vec<_>>>();
    let Some((major, minor)) = lowest.and_then(|all| all.into_iter().min()) else {
        return current.is_none().then(|| MIN_CLUSTER_VERSION.to_owned());
    };
    let is_newer = current
        .and_then(parse)
        .is_none_or(|current| current < (major, minor));
    is_newer.then(|| format!("{major}.{minor}.0"))
}
