//! Random requests against a model that only knows the outcome of each request.

use kvorum_test_support::{Rng, seeds};

use super::*;

const CAPACITY: usize = 8000;
const CEILING: usize = 7000;

#[derive(Clone, Copy, Default)]
struct Request {
    held: usize,
    wanted: Option<usize>,
}

struct Model {
    ledger: Ledger,
    requests: BTreeMap<ClaimId, Request>,
    last_number: u64,
    rejected: Vec<(Request, Error)>,
}

impl Model {
    fn new() -> Self {
        Self {
            ledger: Ledger::new(CAPACITY, 0),
            requests: BTreeMap::new(),
            last_number: 0,
            rejected: Vec::new(),
        }
    }

    fn start(&mut self, client: usize, bytes: usize) -> ClaimId {
        self.last_number += 1;
        let id = ClaimId {
            number: self.last_number,
            client: ClientId(client as u64),
            connection: ConnectionId::default(),
        };
        self.grow(id, bytes);
        id
    }

    fn grow(&mut self, id: ClaimId, bytes: usize) {
        let request = self.requests.entry(id).or_default();
        let total = request.held + bytes;
        if self.ledger.try_hold(id, total) {
            request.held = total;
        } else {
            request.wanted = Some(total);
            if let Err(error) = self.ledger.enqueue(id, total) {
                self.rejected.push((*request, error));
                return self.end(id);
            }
        }
        self.settle();
    }

    /// Completes or cancels a request.
    fn end(&mut self, id: ClaimId) {
        self.requests.remove(&id);
        self.ledger.release_to(id, 0);
        self.settle();
    }

    /// Delivers the outcomes, and checks the invariants that hold at all times.
    fn settle(&mut self) {
        let mut has_released = true;
        while has_released {
            has_released = false;
            for (id, outcome) in self.ledger.schedule() {
                let request = self.requests.get_mut(&id).expect("it is in progress");
                match outcome {
                    Ok(()) => request.held = request.wanted.take().expect("it was waiting"),
                    Err(error) => {
                        self.rejected.push((*request, error));
                        self.requests.remove(&id);
                        self.ledger.release_to(id, 0);
                        has_released = true;
                    }
                }
            }
        }

        assert!(self.held(|_| true) <= CAPACITY);
        assert_eq!(self.ledger.unused_bytes(), CAPACITY - self.held(|_| true));
        for client in [0, 1, 2].map(ClientId) {
            assert!(self.held(|id| id.client == client) <= CEILING);
        }
        let is_idle = self.requests.is_empty();
        assert!(is_idle || !self.running().is_empty(), "deadlock");
    }

    fn held(&self, is_counted: impl Fn(&ClaimId) -> bool) -> usize {
        let counted = self.requests.iter().filter(|(id, _)| is_counted(id));
        counted.map(|(_, request)| request.held).sum()
    }

    fn running(&self) -> Vec<ClaimId> {
        let ids = self.requests.keys().copied();
        ids.filter(|id| !self.is_waiting(*id)).collect()
    }

    fn is_waiting(&self, id: ClaimId) -> bool {
        self.requests[&id].wanted.is_some()
    }
}

#[test]
fn random_requests_stay_within_the_pool_and_never_deadlock() {
    let (mut too_large, mut in_the_way) = (0, 0);
    for seed in seeds(60) {
        let (mut random, mut model) = (Rng::with_seed(seed), Model::new());
        for _ in 0..150 {
            let scale = [50, 1000, 8000][random.usize(..3)];
            let bytes = 1 + random.usize(..scale);
            let running = model.running();
            let all: Vec<_> = model.requests.keys().copied().collect();
            match random.usize(..6) {
                0 if !all.is_empty() => model.end(all[random.usize(..all.len())]),
                1 if !all.is_empty() => model.end(running[0]),
                2 | 3 if !all.is_empty() => {
                    model.grow(running[random.usize(..running.len())], bytes)
                }
                _ => drop(model.start(random.usize(..3), bytes)),
            }
        }
        while let Some(id) = model.running().pop() {
            model.end(id);
        }

        // A request that only needs to wait is never rejected.
        for (request, error) in model.rejected {
            if error == Error::ResponseTooLarge {
                assert!(request.wanted > Some(CEILING), "seed {seed}");
                too_large += 1;
            } else {
                assert!(request.held > 0, "seed {seed}");
                in_the_way += 1;
            }
        }
        let ledger = model.ledger;
        assert!(ledger.claims.is_empty() && ledger.line.is_empty());
        assert_eq!(ledger.overtaking_bytes, 0);
    }
    assert!(too_large > 0 && in_the_way > 0);
}

#[test]
fn flood_of_any_size_starves_no_other_client() {
    for seed in seeds(60) {
        let (mut random, mut model) = (Rng::with_seed(seed), Model::new());
        let scale = [400, 2000, CEILING][random.usize(..3)];
        for _ in 0..100 {
            model.start(0, 1 + random.usize(..scale));
        }

        let small = model.start(1, 1 + random.usize(..CAPACITY - CEILING));
        assert!(!model.is_waiting(small), "seed {seed}");
        model.end(small);

        // The flood continues. The large request waits only for what has started, and for the flood's next rounds.
        let ahead = model.running().len() + 3;
        let large = model.start(1, 1 + random.usize(..CEILING));
        for _ in 0..ahead {
            if model.is_waiting(large) {
                let claims = &model.ledger.claims;
                let mut running = model.running().into_iter();
                let in_order = running.find(|id| claims[id].overtaking_bytes == 0);
                model.end(in_order.expect("overtaking requests never hold it up"));
                model.start(0, 1 + random.usize(..scale));
            }
        }
        assert!(!model.is_waiting(large), "seed {seed}");
    }
}

#[test]
fn small_request_overtakes_the_listing_that_waits_for_its_own_client() {
    let mut model = Model::new();
    let slow = model.start(0, 4000);
    let second = model.start(0, 4000);
    let small = model.start(0, 100);
    let other_client = model.start(1, 3000);
    assert_eq!(model.running(), [slow, small, other_client]);

    model.end(slow);
    assert!(!model.is_waiting(second));
}

#[test]
fn running_request_grows_before_new_ones_start() {
    let mut model = Model::new();
    let [first, second, _waiting] = [3000; 3].map(|bytes| model.start(0, bytes));
    model.grow(first, 2000);

    model.end(second);
    assert_eq!(model.running(), [first]);
}

#[test]
fn request_waits_for_buffers_and_holds_up_no_other() {
    let mut ledger = Ledger::new(CAPACITY, 0);
    let [large, small] = [1, 2].map(|number| ClaimId {
        number,
        client: ClientId(number),
        connection: ConnectionId(number),
    });
    ledger.set_buffers(CAPACITY / 2);
    assert_eq!(ledger.enqueue(large, 5000), Ok(()));
    assert_eq!(ledger.schedule(), []);

    assert!(ledger.try_hold(small, 3000));
    assert!(ledger.awaits_buffers(small.connection) && !ledger.awaits_buffers(large.connection));
    assert!(!ledger.is_awaited(small.connection), "that would not help");

    ledger.set_buffers(0);
    assert_eq!(ledger.schedule(), [(large, Ok(()))]);
}

#[test]
fn requests_give_way_to_stored_memory() {
    let mut ledger = Ledger::new(CAPACITY, 800);
    let [first, second] = [1, 2].map(|number| ClaimId {
        number,
        client: ClientId(number),
        connection: ConnectionId(number),
    });
    assert!(ledger.try_hold(first, CEILING));

    ledger.set_stored(2 * CAPACITY);
    assert!(ledger.is_awaited(first.connection) && !ledger.is_awaited(second.connection));
    assert!(ledger.is_overdrawn() && !ledger.try_hold(second, 700));

    ledger.release_to(first, 0);
    assert!(ledger.try_hold(second, 700), "keys can still be deleted");
}

#[test]
fn small_clients_connect_after_keys_have_taken_the_margin_of_a_leak() {
    let mut ledger = Ledger::new(CAPACITY, 0);
    let leak = |ledger: &mut Ledger, client, priority| {
        let add = || ledger.add_standing(ClientId(client), 10, priority);
        std::iter::repeat_with(add)
            .take_while(|is_added| *is_added)
            .count()
            * 10
    };
    let leaked_bytes = leak(&mut ledger, 0, Priority::Bulk);
    ledger.set_stored(CAPACITY - leaked_bytes);

    assert_eq!(leak(&mut ledger, 0, Priority::Ordinary), 0);
    let held = [1, 2, 3].map(|client| leak(&mut ledger, client, Priority::Bulk));
    assert_eq!(held, [500, 250, 120]);

    ledger.remove_standing(ClientId(1), 500);
    assert_eq!(leak(&mut ledger, 4, Priority::Ordinary), 310);
}
