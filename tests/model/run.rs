//! Run of one seed, with the core compared to the model at every step.

use std::collections::VecDeque;
use std::fmt::Write as _;

use kvorum_core::Error;
use kvorum_oracle::generate::{Generator, Operation, SeededRandom};
use kvorum_oracle::model::{Limits, Model};
use kvorum_oracle::under_test::response::{self, Response};
use kvorum_oracle::under_test::{CoreUnderTest, Setup};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::etcdserverpb::WatchResponse;

use crate::streams::Streams;

/// A deliberate change to one response of the core.
#[derive(Clone, Copy)]
pub(crate) enum InjectedError {
    Response(fn(&mut Response) -> bool),
    Watch(fn(&mut WatchResponse) -> bool),
}

/// Result of a run.
pub(crate) type Verdict = Result<(), String>;

/// Number of recent operations included in a failure report.
const RECENT_OPS: usize = 40;

pub(crate) struct Run {
    model: Model,
    core: CoreUnderTest,
    streams: Streams,
    generator: Generator,
    rng: SeededRandom,
    tamper: Option<fn(&mut Response) -> bool>,
    recent_ops: VecDeque<String>,
}

impl Run {
    pub(crate) fn new(seed: u64, tamper: Option<InjectedError>) -> Self {
        let limits = Limits {
            max_txn_ops: 8,
            ..Limits::default()
        };
        let mut rng = SeededRandom::new(!seed);
        let setup = Setup {
            limits,
            recent_bytes: rng.pick(&[0, 400, 3_000, 1 << 20]),
            slice: rng.pick(&[1, 3, 1_000]),
        };

        let mut run = Self {
            model: Model::new(limits),
            core: CoreUnderTest::new(setup),
            streams: Streams::new(),
            generator: Generator::new(seed, limits.max_txn_ops),
            rng,
            tamper: None,
            recent_ops: VecDeque::new(),
        };
        match tamper {
            Some(InjectedError::Response(tamper)) => run.tamper = Some(tamper),
            Some(InjectedError::Watch(tamper)) => run.streams.tamper = Some(tamper),
            None => {}
        }

        run
    }

    /// Runs `steps` operations, then compares the full state.
    pub(crate) fn run_steps(&mut self, steps: u64) -> Verdict {
        let mut done = 0;
        while done < steps {
            if let Some(compaction) = self.generator.compaction(&self.model) {
                self.step(&compaction)?;
                done += 1;
            }
            let operation = self.generator.next(&self.model, &self.streams.model);
            self.step(&operation)?;
            done += 1;
        }

        self.finish()
    }

    fn step(&mut self, operation: &Operation) -> Verdict {
        self.remember(operation);
        self.core.compact_some();
        let verdict = match operation {
            Operation::Restart => self.restart(),
            Operation::AdvanceTime(ms) => self.advance_clock(*ms),
            Operation::Reconnect(at) => self.streams.reconnect(*at, &self.model),
            Operation::Deliver(_) => {
                let publish_backlog = !self.rng.one_in(5);
                self.streams
                    .deliver(publish_backlog, &self.core.store, &self.model)
            }
            Operation::Watch(at, request) => {
                self.streams
                    .request(*at, request, &self.core.store, &self.model)
            }
            _ => self.compare(operation),
        };
        verdict.map_err(|error| self.report(&error))
    }

    /// Formats the recent operations, followed by the error.
    fn report(&self, error: &str) -> String {
        let mut text = String::new();
        for line in &self.recent_ops {
            let _infallible = writeln!(text, "{line}");
        }
        text + error
    }

    fn remember(&mut self, operation: &Operation) {
        if self.recent_ops.len() == RECENT_OPS {
            self.recent_ops.pop_front();
        }
        let at = self.model.revision();
        let compacted = self.model.compact_revision();
        self.recent_ops
            .push_back(format!("@{at} (compacted {compacted}) {operation}"));
    }

    /// Executes the operation on the core and the model. The responses must be equal in every field.
    fn compare(&mut self, operation: &Operation) -> Verdict {
        let expected = response::of_model(&mut self.model, operation);
        let (mut got, applied) = self.core.run(operation);
        if let (Some(tamper), Ok(response)) = (self.tamper, &mut got)
            && tamper(response)
        {
            self.tamper = None;
        }

        ensure_equal(&got, &expected)?;
        match applied {
            Some(applied) => self
                .streams
                .publish(&applied, &self.core.store, &self.model),
            None => Ok(()),
        }
    }

    /// Advances the clock. Core and model must expire the same leases, and watchers must receive the deletions.
    fn advance_clock(&mut self, by_ms: i64) -> Verdict {
        self.model.advance_ms(by_ms);
        let expected = self.model.expired();
        let mut got = self.core.advance_clock(by_ms);
        for id in got.clone() {
            self.expire_lease(id)?;
        }

        got.sort_unstable();
        if got != expected {
            return Err(format!(
                "expired leases: got {got:?}, expected {expected:?}"
            ));
        }

        Ok(())
    }

    fn expire_lease(&mut self, id: i64) -> Verdict {
        let expected = self.model.lease_revoke(&pb::LeaseRevokeRequest { id });
        let (got, applied) = self.core.expire(id);
        ensure_equal(&got, &expected.map(Response::LeaseRevoke))?;
        self.streams
            .publish(&applied, &self.core.store, &self.model)
    }

    /// Restarts the core. Its state must survive, lease TTLs are reset, and clients reconnect.
    fn restart(&mut self) -> Verdict {
        self.streams.restart(&self.model)?;
        self.core.restart();
        self.model.restart_leases();
        self.compare_full_state()
    }

    fn finish(&mut self) -> Verdict {
        let last = Operation::Put(pb::PutRequest::new("end", ""));
        for (alarm, member_id) in self.model.alarms().collect::<Vec<_>>() {
            self.step(&Operation::Alarm(pb::AlarmRequest {
                action: 2,
                member_id,
                alarm,
            }))?;
        }

        self.step(&last)?;
        let watched = self.streams.finish(&self.core.store, &self.model);
        watched.map_err(|error| self.report(&error))?;
        self.step(&Operation::Flush)?;
        self.step(&Operation::Restart)
    }

    /// Compares ranges and hashes at a sample of the readable revisions, and all leases and alarms.
    fn compare_full_state(&mut self) -> Verdict {
        let first = self.model.compact_revision().max(1);
        let last = self.model.revision();
        let stride = usize::try_from((last - first) / 8 + 1).unwrap_or(1);
        for revision in (first..=last).rev().step_by(stride) {
            let all = pb::RangeRequest {
                key: "\0".into(),
                range_end: "\0".into(),
                revision,
                ..Default::default()
            };
            self.compare(&Operation::Range(all))?;
            self.compare(&Operation::HashKv(pb::HashKvRequest { revision }))?;
        }

        for (id, _) in self.model.leases().collect::<Vec<_>>() {
            self.compare(&Operation::LeaseTimeToLive(pb::LeaseTimeToLiveRequest {
                id,
                keys: true,
            }))?;
        }

        self.compare(&Operation::LeaseLeases)?;
        self.compare(&Operation::Alarm(pb::AlarmRequest::default()))?;
        let live = u64::try_from(self.model.current().len()).unwrap_or(0);
        if self.core.store.key_count() != live {
            return Err(format!(
                "keys: got {}, expected {live}",
                self.core.store.key_count()
            ));
        }

        Ok(())
    }
}

fn ensure_equal(got: &Result<Response, Error>, expected: &Result<Response, Error>) -> Verdict {
    if got == expected {
        Ok(())
    } else {
        Err(difference(got, expected))
    }
}

/// Formats both values, starting shortly before their first difference.
pub(crate) fn difference(got: &impl std::fmt::Debug, expected: &impl std::fmt::Debug) -> String {
    const BEFORE: usize = 300;
    const LENGTH: usize = 900;

    let got: Vec<char> = format!("{got:?}").chars().collect();
    let expected: Vec<char> = format!("{expected:?}").chars().collect();
    let common = got
        .iter()
        .zip(&expected)
        .take_while(|(a, b)| a == b)
        .count();
    let from = common.saturating_sub(BEFORE);
    let cut = |text: &[char]| text.iter().skip(from).take(LENGTH).collect::<String>();

    format!(
        "starting at character {from}\n  got      {}\n  expected {}",
        cut(&got),
        cut(&expected)
    )
}
