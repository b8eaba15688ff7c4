//! Generates what the clients do, and what their links do meanwhile.

use std::time::Duration;

use kvorum_test_support::Rng;
use kvorum_tests::proxy::LinkFaults;

/// What a call does with its key, which is a prefix except for a put.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Creates a key that no other call writes.
    Put,
    List,
    /// Deletes keys that no other call deletes, and returns their values.
    Take,
    /// Watches from the first revision until it has all values.
    Watch,
}

/// A call that writes or returns `count` values of `bytes` each.
#[derive(Clone, Debug)]
pub(super) struct Call {
    pub(super) kind: Kind,
    pub(super) key: String,
    pub(super) count: usize,
    pub(super) bytes: usize,
}

/// Keys that exist before the clients start, as their prefix, number and value size.
#[derive(Clone, Copy)]
pub(super) struct Folder(&'static str, usize, usize);

/// So large that a member with 128 MiB can send only a few at a time.
pub(super) const REPORTS: Folder = Folder("reports/", 24, 1_000_000);
const PAGES: Folder = Folder("pages/", 40, 20_000);
const SETTING: Folder = Folder("setting/", 1, 4000);

impl Folder {
    pub(super) fn call(self, kind: Kind) -> Call {
        let Self(prefix, count, bytes) = self;
        Call {
            kind,
            key: prefix.to_owned(),
            count,
            bytes,
        }
    }
}

/// A time in which a link transfers nothing.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pause {
    /// Time from the start of the round.
    pub(super) after: Duration,
    pub(super) duration: Duration,
    /// False if only the responses are held.
    pub(super) holds_requests: bool,
}

/// Calls that one client starts together. Its next round begins when all have ended.
#[derive(Clone, Debug)]
pub(super) struct Round {
    pub(super) name: &'static str,
    pub(super) link: LinkFaults,
    pub(super) pause: Option<Pause>,
    pub(super) calls: Vec<Call>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Library {
    Go,
    Tonic,
}

/// The work of one client, which has one connection through a link of its own.
#[derive(Clone, Debug)]
pub(super) struct Script {
    pub(super) library: Library,
    pub(super) rounds: Vec<Round>,
}

/// How long a stalled client reads nothing.
pub(super) const STALL: Duration = Duration::from_secs(70);

/// Returns two scripts for each library: one with every kind of round in a random order, and one that stalls.
pub(super) fn generate(rng: &mut Rng) -> Vec<Script> {
    let mut scripts = Vec::new();
    for library in [Library::Go, Library::Tonic] {
        let mut generator = Generator {
            rng: rng.fork(),
            library,
            keys: 0,
        };
        let mut rounds = vec![
            generator.throttled_puts(),
            generator.throttled_mix(),
            generator.paused_gets(),
            generator.paused_take(),
            generator.paused_mix(),
        ];
        rng.shuffle(&mut rounds);

        let stalled = vec![generator.stalled_lists()];
        scripts.extend([rounds, stalled].map(|rounds| Script { library, rounds }));
    }
    scripts
}

struct Generator {
    rng: Rng,
    library: Library,
    keys: usize,
}

impl Generator {
    /// More requests than the link carries in half a minute.
    fn throttled_puts(&mut self) -> Round {
        let link = self.link(250_000);
        let bytes = self.rng.usize(20_000..80_000);
        let count = 35 * link.bytes_per_second as usize / bytes;
        Round {
            name: "throttled puts",
            link,
            pause: None,
            calls: (0..count)
                .map(|_| self.write(Kind::Put, 1, bytes))
                .collect(),
        }
    }

    fn throttled_mix(&mut self) -> Round {
        Round {
            name: "throttled mix",
            link: self.link(400_000),
            pause: None,
            calls: self.mix(),
        }
    }

    fn paused_gets(&mut self) -> Round {
        Round {
            name: "paused gets",
            link: self.link(0),
            pause: Some(self.response_pause()),
            calls: vec![SETTING.call(Kind::List); self.rng.usize(1500..2500)],
        }
    }

    fn paused_take(&mut self) -> Round {
        let count = self.rng.usize(10..16);
        Round {
            name: "paused take",
            link: self.link(0),
            pause: Some(self.response_pause()),
            calls: vec![self.write(Kind::Take, count, 1_000_000)],
        }
    }

    /// A pause of both directions, in the middle of requests and responses.
    fn paused_mix(&mut self) -> Round {
        let pause = Pause {
            after: Duration::from_millis(self.rng.u64(200..2000)),
            duration: Duration::from_secs(self.rng.u64(6..26)),
            holds_requests: true,
        };
        Round {
            name: "paused mix",
            link: self.link(1_000_000),
            pause: Some(pause),
            calls: self.mix(),
        }
    }

    /// Responses that would fill the memory of a small member.
    ///
    /// The link has no delay. After a pause, the Go client may keep its window at 64 KiB, and then needs a round trip for each.
    fn stalled_lists(&mut self) -> Round {
        let mut calls = vec![REPORTS.call(Kind::List); 3];
        calls.push(REPORTS.call(Kind::Watch));
        let pause = Pause {
            duration: STALL,
            ..self.response_pause()
        };
        Round {
            name: "stalled lists",
            link: LinkFaults::default(),
            pause: Some(pause),
            calls,
        }
    }

    /// Returns calls of every kind and size, with some megabytes in each direction.
    fn mix(&mut self) -> Vec<Call> {
        let mut calls = vec![SETTING.call(Kind::List); self.rng.usize(50..200)];
        calls.extend([Kind::List, Kind::List, Kind::Watch].map(|kind| PAGES.call(kind)));
        for (count, bytes_max) in [(100, 1000), (20, 100_000), (3, 1_400_000)] {
            for _ in 0..count {
                let bytes = self.rng.usize(1..bytes_max);
                calls.push(self.write(Kind::Put, 1, bytes));
            }
        }
        for _ in 0..10 {
            let (count, bytes) = (self.rng.usize(1..8), self.rng.usize(1..100_000));
            calls.push(self.write(Kind::Take, count, bytes));
        }

        self.rng.shuffle(&mut calls);
        calls
    }

    fn write(&mut self, kind: Kind, count: usize, bytes: usize) -> Call {
        self.keys += 1;
        Call {
            kind,
            key: format!("{:?}/{}/", self.library, self.keys),
            count,
            bytes,
        }
    }

    /// Returns a link with a round trip of up to 400 ms, and up to a quarter more than this rate; 0 for no limit.
    fn link(&mut self, bytes_per_second: u32) -> LinkFaults {
        LinkFaults {
            delay: Duration::from_millis(self.rng.u64(5..180)),
            jitter: Duration::from_millis(self.rng.u64(..20)),
            blocked: false,
            bytes_per_second: bytes_per_second + self.rng.u32(..=bytes_per_second / 4),
        }
    }

    fn response_pause(&mut self) -> Pause {
        Pause {
            after: Duration::ZERO,
            duration: Duration::from_secs(self.rng.u64(12..18)),
            holds_requests: false,
        }
    }
}

/// Returns the keys that the scripts expect, with the sizes of their values.
pub(super) fn initial_keys(scripts: &[Script]) -> Vec<(String, usize)> {
    let rounds = scripts.iter().flat_map(|script| &script.rounds);
    let calls = rounds.flat_map(|round| &round.calls);
    let taken = calls.filter(|call| call.kind == Kind::Take).cloned();
    let shared = [REPORTS, PAGES, SETTING].map(|folder| folder.call(Kind::List));

    let keys = |call: Call| (0..call.count).map(move |n| (format!("{}{n}", call.key), call.bytes));
    taken.chain(shared).flat_map(keys).collect()
}

/// Returns a call that any client can repeat.
pub(super) fn small_read() -> Call {
    SETTING.call(Kind::List)
}
