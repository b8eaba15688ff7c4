//! What a row of the sweep consists of.

use anyhow::Result;

use super::{
    inputs::scaled,
    meter::Sample,
    testbed::{Setup, Testbed},
};
use crate::server::ServerBinary;

/// Rows that run in order on the same server.
pub(super) struct Group {
    pub(super) name: &'static str,
    pub(super) setup: Setup,
    pub(super) rows: &'static [Row],
}

impl Group {
    /// Returns the name that a row has in a run with this many keys.
    pub(super) fn row_name(&self, row: &Row, keys: u64) -> String {
        let count = scaled(row.count, keys).to_string();
        format!("{}: {}", self.name, row.label.replace("{}", &count))
    }
}

/// Prepares and times an operation on the given number of things.
type Function = fn(&mut Testbed, u64) -> Result<Sample>;

#[derive(Clone, Copy)]
enum Action {
    /// Scripts for [`Testbed::shell`].
    Shell {
        kvorum: &'static str,
        etcd: Option<&'static str>,
    },
    /// A script that runs curl, whose memory says nothing about either server.
    Curl(&'static str),
    Call(Function),
    /// A path of the console.
    Page(&'static str),
}

#[derive(Clone, Copy)]
pub(super) struct Row {
    /// `{}` stands for the count. A step has no label.
    label: &'static str,
    /// Number of things that the row handles at the full size.
    pub(super) count: u64,
    action: Action,
    /// If set, the row runs only once, and also if only a later row is selected.
    pub(super) writes: bool,
    /// The first version of kvorum that has the feature.
    since: [u32; 2],
    /// If set, the results also have the time for each additional one of these.
    pub(super) unit: Option<&'static str>,
}

/// A command without a counterpart in etcd.
pub(super) const fn own(label: &'static str, kvorum: &'static str) -> Row {
    Row::new(label, Action::Shell { kvorum, etcd: None })
}

/// A command that is the same for both servers.
pub(super) const fn same(label: &'static str, script: &'static str) -> Row {
    pair(label, script, script)
}

pub(super) const fn pair(label: &'static str, kvorum: &'static str, etcd: &'static str) -> Row {
    let etcd = Some(etcd);
    Row::new(label, Action::Shell { kvorum, etcd })
}

pub(super) const fn curl(label: &'static str, script: &'static str) -> Row {
    Row::new(label, Action::Curl(script))
}

/// A command that prepares later rows, and is not reported.
pub(super) const fn step(script: &'static str) -> Row {
    same("", script).writes()
}

pub(super) const fn call(label: &'static str, function: Function) -> Row {
    Row::new(label, Action::Call(function))
}

pub(super) const fn page(label: &'static str, path: &'static str) -> Row {
    Row::new(label, Action::Page(path))
}

impl Row {
    const fn new(label: &'static str, action: Action) -> Self {
        Self {
            label,
            count: 0,
            action,
            writes: false,
            since: [0, 0],
            unit: None,
        }
    }

    pub(super) const fn of(self, count: u64) -> Self {
        Self { count, ..self }
    }

    pub(super) const fn writes(self) -> Self {
        Self {
            writes: true,
            ..self
        }
    }

    pub(super) const fn unreported(self) -> Self {
        Self { label: "", ..self }
    }

    pub(super) const fn since(self, since: [u32; 2]) -> Self {
        Self { since, ..self }
    }

    pub(super) const fn per(self, unit: &'static str) -> Self {
        Self {
            unit: Some(unit),
            ..self
        }
    }

    pub(super) fn is_step(&self) -> bool {
        self.label.is_empty()
    }

    pub(super) fn has_counterpart(&self) -> bool {
        matches!(
            self.action,
            Action::Shell { etcd: Some(_), .. } | Action::Curl(_) | Action::Call(_)
        )
    }

    /// Decides by the version, so that a command that fails is never taken for one that is absent.
    pub(super) fn exists_in(&self, binary: &ServerBinary) -> bool {
        let version = binary
            .version
            .split('.')
            .map_while(|part| part.parse::<u32>().ok());
        !binary.is_kvorum() || version.ge(self.since)
    }

    pub(super) fn run(&self, testbed: &mut Testbed) -> Result<Sample> {
        let count = scaled(self.count, testbed.inputs.keys());
        match self.action {
            Action::Shell {
                etcd: Some(etcd), ..
            } if !testbed.server.binary.is_kvorum() => testbed.shell(etcd, count),
            Action::Shell { kvorum, .. } => testbed.shell(kvorum, count),
            Action::Curl(script) => Ok(Sample {
                command_mib: None,
                ..testbed.shell(script, count)?
            }),
            Action::Call(function) => function(testbed, count),
            Action::Page(path) => testbed.open_page(path),
        }
    }
}
