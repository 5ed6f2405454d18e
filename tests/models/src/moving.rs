//! Moving a tag while nodes are paused, on a file system without an atomic compare-and-rename.
//!
//! Each step of a request is one system call, and any other steps may happen between two of them: that models pauses of
//! any length. Nothing depends on leases. A client that waits too long repeats its request on another node, and the
//! first request continues. `nodes/storage/driver/src/filesystem/tree/replacing.rs` takes the same steps.

use stateright::{Model, Property};

/// Requests, one bit each. The first bit stands for the initial state.
type Requests = u8;

/// A deliberate mistake in the protocol; the model must detect each one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flaw {
    /// Moves the tag without a comparison.
    Unconditional,
    /// Leaves claims of other requests in place.
    OnlyCompares,
    /// Compares the tag before it unlinks other claims.
    ComparesFirst,
    /// Unlinks other claims before it has made its own.
    ClaimsLast,
    /// A request whose claim was unlinked reports success, though the other request may be paused.
    TrustsOthers,
    /// A request that finds the tag moved always yields, even to a request that was abandoned before it began.
    YieldsAlways,
    /// A tag that was moved away and back counts as unchanged.
    ComparesContent,
    /// A node starts a request whose client has disconnected.
    TakesUpAbandoned,
}

/// One client moves the tag twice, another one once.
#[derive(Debug, Clone)]
pub struct Moving {
    pub flaw: Option<Flaw>,
    /// How often a client gives up and repeats its request.
    pub departures: u8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Step {
    Look,
    Claim,
    /// The next claim to unlink.
    Unlink(usize),
    Compare,
    Rename,
    Answer,
    Over,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Request {
    client: usize,
    push: u8,
    step: Step,
    seen: u8,
    /// When it read the tag.
    looked: u8,
    has_claim: bool,
    /// Its client has given up.
    is_abandoned: bool,
    /// Requests that were complete or visible when this one was sent.
    before: Requests,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct World {
    /// The request that last moved the tag, counted from one; 0 for the initial state.
    tag: usize,
    /// Counts the files that were at the tag's path.
    file: u8,
    /// Counts reads of the tag; it serves as the file system's clock.
    looks: u8,
    requests: Vec<Request>,
    /// The remaining pushes of each client.
    todo: [Vec<u8>; 2],
    departures: u8,
    /// Requests that have moved the tag, or whose clients do not wait any more.
    known: Requests,
    /// Requests that precede an answered one.
    outdated: Requests,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    Send(usize),
    Advance(usize),
    GiveUp(usize),
}

/// The second push of the first client restores the initial content.
const BACK: u8 = 2;

impl World {
    fn identity(&self, flaw: Option<Flaw>) -> u8 {
        if flaw == Some(Flaw::ComparesContent) {
            let moved_by = self.tag.checked_sub(1).map(|at| self.requests[at].push);
            moved_by.filter(|push| *push != BACK).unwrap_or(0)
        } else {
            self.file
        }
    }

    /// Whether a request that began later has moved the tag.
    fn is_newer(&self, request: &Request, flaw: Option<Flaw>) -> bool {
        let moved_by = self.tag.checked_sub(1).map(|at| self.requests[at].looked);
        let is_of_later = moved_by.is_some_and(|looked| looked > request.looked);
        request.seen != self.identity(flaw) && (is_of_later || flaw == Some(Flaw::YieldsAlways))
    }

    fn send(&mut self, client: usize) {
        let push = self.todo[client].remove(0);
        self.requests.push(Request {
            client,
            push,
            step: Step::Look,
            seen: 0,
            looked: 0,
            has_claim: false,
            is_abandoned: false,
            before: self.known & !self.attempts(push),
        });
    }

    /// Attempts of the same push.
    fn attempts(&self, push: u8) -> Requests {
        let numbered = self.requests.iter().zip(1..);
        let same = numbered.filter(|(one, _)| one.push == push);
        same.fold(0, |all, (_, number)| all | 1 << number)
    }

    fn unlink(&mut self, own: usize, other: usize) -> bool {
        if let Some(claim) = self.requests.get_mut(other) {
            claim.has_claim &= own == other;
        }
        other + 1 >= self.requests.len()
    }

    fn advance(&mut self, at: usize, flaw: Option<Flaw>) {
        let mut request = self.requests[at];
        let first = match flaw {
            Some(Flaw::OnlyCompares | Flaw::ClaimsLast) => Step::Compare,
            Some(Flaw::Unconditional) => Step::Rename,
            _ => Step::Unlink(0),
        };
        let again = match flaw {
            Some(Flaw::ClaimsLast) => Step::Unlink(0),
            Some(Flaw::ComparesFirst) => Step::Compare,
            _ => Step::Claim,
        };
        request.step = match request.step {
            Step::Look => {
                request.seen = self.identity(flaw);
                self.looks += 1;
                request.looked = self.looks;
                again
            }
            Step::Claim => {
                request.has_claim = true;
                first
            }
            Step::Unlink(other) => {
                let is_last = self.unlink(at, other);
                match flaw {
                    _ if !is_last => Step::Unlink(other + 1),
                    Some(Flaw::ClaimsLast) => Step::Claim,
                    Some(Flaw::ComparesFirst) => Step::Rename,
                    _ => Step::Compare,
                }
            }
            Step::Compare if self.is_newer(&request, flaw) => {
                request.has_claim = false;
                Step::Answer
            }
            Step::Compare if flaw == Some(Flaw::ComparesFirst) => Step::Claim,
            Step::Compare => Step::Rename,
            Step::Rename if request.has_claim => {
                request.has_claim = false;
                self.tag = at + 1;
                self.file += 1;
                self.known |= 1 << self.tag;
                Step::Answer
            }
            // Another request has unlinked the claim. It may be paused, so this one does not wait for it.
            Step::Rename if flaw == Some(Flaw::TrustsOthers) => Step::Answer,
            Step::Rename => again,
            Step::Answer | Step::Over => {
                if !request.is_abandoned {
                    self.known |= 1 << (at + 1);
                    self.outdated |= request.before;
                }
                Step::Over
            }
        };
        self.requests[at] = request;
    }

    /// The client repeats its request on another node.
    fn give_up(&mut self, at: usize) {
        let Request { client, push, .. } = self.requests[at];
        self.requests[at].is_abandoned = true;
        self.known |= 1 << (at + 1);
        self.departures -= 1;
        self.todo[client].insert(0, push);
    }
}

impl Model for Moving {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        vec![World {
            tag: 0,
            file: 0,
            looks: 0,
            requests: Vec::new(),
            todo: [vec![1, 2], vec![3]],
            departures: self.departures,
            known: 1,
            outdated: 0,
        }]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        let waits = |one: &Request| !one.is_abandoned && one.step != Step::Over;
        for client in 0..world.todo.len() {
            let mut own = world.requests.iter().filter(|one| one.client == client);
            if !world.todo[client].is_empty() && !own.any(waits) {
                actions.push(Action::Send(client));
            }
        }
        for (at, request) in world.requests.iter().enumerate() {
            if request.step != Step::Over {
                actions.push(Action::Advance(at));
            }
            let is_taken_up =
                request.step != Step::Look || self.flaw == Some(Flaw::TakesUpAbandoned);
            if waits(request) && is_taken_up && world.departures > 0 {
                actions.push(Action::GiveUp(at));
            }
        }
    }

    fn next_state(&self, before: &World, action: Action) -> Option<World> {
        let mut world = before.clone();
        match action {
            Action::Send(client) => world.send(client),
            Action::Advance(request) => world.advance(request, self.flaw),
            Action::GiveUp(request) => world.give_up(request),
        }
        Some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("a tag that was moved stays so", |_, world: &World| {
                world.outdated & (1 << world.tag) == 0
            }),
            Property::sometimes("all is pushed", |_, world: &World| {
                world.todo.iter().all(Vec::is_empty)
                    && world.requests.iter().all(|one| one.step == Step::Over)
            }),
            Property::sometimes("a paused request comes too late", |_, world: &World| {
                let late = |one: &Request| one.is_abandoned && world.is_newer(one, None);
                world.requests.iter().any(late)
            }),
        ]
    }
}

#[cfg(test)]
mod tests;
