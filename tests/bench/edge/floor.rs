//! The floor: the rates of a server that does nothing. No store on the same HTTP/2 and TLS libraries can exceed them on
//! this host, and the load generator's share shows how much of a difference between servers it hides.

use anyhow::Result;

use super::{
    Trial,
    heavy::{CLIENTS, measure_via},
    results::{Goal, Metric},
};
use crate::{
    measure::Measurement,
    server::Server,
    workload::{TargetMembers, Workload},
};

#[rustfmt::skip]
pub(super) const METRICS: &[Metric] = &[
    Metric("Floor of the default setup: puts/s", Goal::None),
    Metric("Floor of the default setup: gets/s", Goal::None),
    Metric("Floor of the default setup: server CPU time per get, µs", Goal::None),
    Metric("Floor of the default setup: load generator's CPU time per get, µs", Goal::None),
    Metric("Floor of lease renewals, per second", Goal::None),
];

pub(super) fn run(trial: &Trial) -> Result<Vec<f64>> {
    let put = measure(trial, Workload::Put, true)?;
    let get = measure(trial, Workload::Get, true)?;
    let renewal = measure(trial, Workload::Lease, false)?;

    Ok(vec![
        put.per_second,
        get.per_second,
        get.server_cpu_us()?,
        get.client_cpu_us,
        renewal.per_second,
    ])
}

fn measure(trial: &Trial, workload: Workload, use_tls: bool) -> Result<Measurement> {
    let dir = trial.dir.join(workload.to_string());
    let server = Server::start_floor(trial.binary.clone(), &dir, use_tls, trial.args.value_bytes)?;
    let options = trial.args.options(workload);
    measure_via(trial, &server, TargetMembers::Alone, options, CLIENTS)
}
