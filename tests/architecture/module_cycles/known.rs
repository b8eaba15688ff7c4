//! The cycles that remain. An entry must match the code exactly, so that a cycle can neither grow nor stay listed
//! after it is gone.

/// Sibling modules that can all reach each other through imports.
pub(crate) struct KnownCycle {
    /// Directory of the crate.
    pub(super) krate: &'static str,
    pub(super) modules: &'static [&'static str],
    /// Imports as `(from, to)` without which the modules form no cycle.
    pub(super) upward_imports: &'static [(&'static str, &'static str)],
    pub(super) reason: &'static str,
}

pub(crate) const KNOWN_CYCLES: &[KnownCycle] = &[
    KnownCycle {
        krate: "server/database/member",
        modules: &[
            "auth", "cluster", "handle", "inspect", "kv", "metrics", "runtime", "settings",
        ],
        upward_imports: &[
            ("handle", "cluster"),
            ("handle", "inspect"),
            ("handle", "kv"),
            ("runtime", "auth"),
            ("runtime", "cluster"),
            ("runtime", "handle"),
            ("runtime", "inspect"),
            ("runtime", "kv"),
            ("runtime", "metrics"),
            ("runtime", "settings"),
        ],
        reason: "each topic keeps its part of `MemberState` next to its methods of `MemberHandle`, and the threads of \
                 `runtime` update those parts; untying them would split every topic into two folders",
    },
    KnownCycle {
        krate: "server/database/member",
        modules: &[
            "peer::connection",
            "peer::inbound",
            "peer::outbound",
            "peer::rpc",
            "peer::snapshot",
            "peer::transport_state",
        ],
        upward_imports: &[
            ("peer::transport_state", "peer::inbound"),
            ("peer::transport_state", "peer::outbound"),
            ("peer::transport_state", "peer::rpc"),
            ("peer::transport_state", "peer::snapshot"),
        ],
        reason: "`TransportState` owns the state and the tasks of each kind of stream, which all need it in turn; \
                 untying them would separate that state from the only code that uses it",
    },
];
