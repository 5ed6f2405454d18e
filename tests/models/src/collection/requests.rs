//! Requests of clients, and how nodes admit them during a collection.

use roadstead_machine::{CollectCommand, CollectOutcome};

use super::Flaw;
use super::world::{
    Ack, DATA, INDEX, Kind, LAYER, LINK, Request, Set, Step, World, children, objects,
};

/// The push window in ticks. The machine waits for one tick more.
pub(crate) const WINDOW: u64 = 1;

impl Kind {
    /// A restoration writes as a push does.
    fn written(self) -> Self {
        match self {
            Self::Restore => Self::Put {
                what: INDEX,
                tagged: true,
            },
            other => other,
        }
    }
}

impl World {
    /// A client sends its next request.
    pub(crate) fn start(&mut self, client: usize, node: usize, flaw: Option<Flaw>) {
        let server = &self.nodes[node];
        let request = Request {
            kind: self.clients[client].todo.remove(0),
            node,
            epoch: server.epoch,
            version: 0,
            step: Step::Check,
            verified: None,
            may_learn: false,
        };
        match request.kind {
            Kind::Untag => self.tag = None,
            Kind::List => self.restorable = INDEX,
            _ => {
                self.clients[client].request = Some(request);
                self.check(client, flaw);
            }
        }
    }

    /// Whether a request is blocked by another process.
    pub(crate) fn waits(&self, request: &Request, flaw: Option<Flaw>) -> bool {
        let server = &self.nodes[request.node];
        match request.step {
            Step::Check => server.view.reaping & request.names() != 0,
            Step::Verify if self.is_told_without_a_lease(request, flaw) => false,
            Step::Verify | Step::VerifyTag | Step::Rescue => !server.holds_lease,
            _ => false,
        }
    }

    fn is_told_without_a_lease(&self, request: &Request, flaw: Option<Flaw>) -> bool {
        flaw == Some(Flaw::PromisesWithoutLease)
            && request.kind == Kind::Head
            && !self.nodes[request.node].holds_lease
    }

    pub(crate) fn advance(&mut self, client: usize, flaw: Option<Flaw>) {
        let Some(request) = self.clients[client].request else {
            return;
        };
        match request.step {
            Step::Check => self.check(client, flaw),
            Step::Rescue => self.rescue(client, request, flaw),
            Step::Act => self.act(client, request, flaw),
            Step::Write => self.write(client, request, flaw),
            Step::Verify | Step::VerifyTag => self.verify(client, request, flaw),
            Step::Tag => self.write_tag(client, request),
            Step::Answer => self.answer(client, request),
        }
    }

    fn go_on(&mut self, client: usize, step: Step) {
        if let Some(request) = &mut self.clients[client].request {
            request.step = step;
        }
    }

    /// A client disconnects, or its request fails; it repeats the request.
    pub(crate) fn leave_unanswered(&mut self, client: usize) {
        self.departures -= 1;
        let client = &mut self.clients[client];
        if let Some(request) = client.request.take() {
            client.todo.insert(0, request.kind);
        }
    }

    /// The request fails without breaking a promise.
    fn fail(&mut self, client: usize) {
        let client = &mut self.clients[client];
        client.request = None;
        client.todo.clear();
    }

    /// Step 2: notes the lease's epoch and the condemned objects.
    fn check(&mut self, client: usize, flaw: Option<Flaw>) {
        let Some(request) = &mut self.clients[client].request else {
            return;
        };
        let server = &self.nodes[request.node];
        let view = server.view;
        request.epoch = server.epoch;
        request.version = view.version;
        request.verified = None;
        request.may_learn = server.holds_lease;
        let request = *request;
        let names = request.names();
        // A refusal needs the same certainty as a promise: an object that was being reaped may have been pushed again.
        if flaw == Some(Flaw::RefusesUnasked) && names & view.reaping != 0 {
            return self.is_gone(client, names & view.reaping);
        }
        let is_in_question = names & (view.condemned | view.reaping) != 0
            && !self.is_told_without_a_lease(&request, flaw);
        self.go_on(
            client,
            if is_in_question {
                Step::Rescue
            } else {
                Step::Act
            },
        );
    }

    fn rescue(&mut self, client: usize, request: Request, flaw: Option<Flaw>) {
        // Rescues everything that the request names: more objects may have been condemned since the check.
        let names = request.names();
        match self.collect(CollectCommand::Rescue {
            version: request.version,
            objects: objects(names),
        }) {
            CollectOutcome::Rescued => self.go_on(client, Step::Act),
            CollectOutcome::Gone { objects } => {
                self.follow(request.node, flaw);
                let gone = super::world::set(&objects.into_iter().collect());
                self.is_gone(client, gone);
            }
            _ => {
                self.follow(request.node, flaw);
                self.go_on(client, Step::Check);
            }
        }
    }

    /// An object that is being reaped does not exist, and a request that pushes it has to wait.
    fn is_gone(&mut self, client: usize, gone: Set) {
        let Some(request) = self.clients[client].request else {
            return;
        };
        match request.kind {
            Kind::Head => self.is_absent(client),
            Kind::Put { what, .. } if gone & children(what) != 0 => self.refuse(client, gone),
            _ => self.go_on(client, Step::Check),
        }
    }

    /// The client uploads the missing layer.
    fn is_absent(&mut self, client: usize) {
        let client = &mut self.clients[client];
        client.request = None;
        client.todo.insert(0, Kind::Upload);
    }

    fn refuse(&mut self, client: usize, missing: Set) {
        let promised = self.clients[client].promised;
        let is_good = promised.is_some_and(|at| self.clock <= at + WINDOW);
        self.wrongs.broken_promise |= is_good && missing & LAYER != 0;
        self.fail(client);
    }

    /// Step 3, up to the write of a link.
    fn act(&mut self, client: usize, request: Request, flaw: Option<Flaw>) {
        match request.kind {
            Kind::Head => {
                let server = &self.nodes[request.node];
                if (server.cache | self.store) & LINK == 0 {
                    self.is_absent(client);
                } else {
                    self.learn(request, flaw);
                    self.go_on(client, Step::Verify);
                }
            }
            Kind::Restore if self.store & INDEX == 0 && flaw != Some(Flaw::RestoresFromMemory) => {
                self.fail(client);
            }
            Kind::Restore => self.go_on(client, Step::Write),
            Kind::Upload | Kind::Untag | Kind::List => {
                // Bytes are written without a fence: they are garbage until a link names them.
                self.store |= DATA;
                self.go_on(client, Step::Write);
            }
            Kind::Put { what, .. } => {
                let missing = children(what) & !self.store;
                if missing == 0 {
                    self.go_on(client, Step::Write);
                } else {
                    self.refuse(client, missing);
                }
            }
        }
    }

    /// Caches the store's answer, independent of the request's result.
    fn learn(&mut self, request: Request, flaw: Option<Flaw>) {
        let server = &mut self.nodes[request.node];
        if server.holds_lease && (request.may_learn || flaw == Some(Flaw::LearnsLate)) {
            server.cache |= LINK;
        }
    }

    fn write(&mut self, client: usize, request: Request, flaw: Option<Flaw>) {
        match request.kind.written() {
            Kind::Upload if !self.is_fenced(request.epoch) => {
                self.store |= LINK;
                self.learn(request, flaw);
                self.go_on(client, Step::Verify);
            }
            Kind::Put { what, .. } if !self.is_fenced(request.epoch) => {
                self.store |= what;
                self.go_on(client, Step::Verify);
            }
            _ => self.fail(client),
        }
    }

    fn write_tag(&mut self, client: usize, request: Request) {
        match request.kind.written() {
            Kind::Put { what, .. } if !self.is_fenced(request.epoch) => {
                self.tag = Some(what);
                self.go_on(client, Step::VerifyTag);
            }
            _ => self.fail(client),
        }
    }

    /// Step 4: the lease was not interrupted, no named object was condemned since the check, and all of them exist.
    fn verify(&mut self, client: usize, request: Request, flaw: Option<Flaw>) {
        let server = &self.nodes[request.node];
        let (view, names) = (server.view, request.names());
        let is_interrupted = request.epoch != server.epoch;
        let is_condemned =
            request.version < view.version && names & (view.condemned | view.reaping) != 0;
        let is_there =
            names & !self.store == 0 || matches!(request.kind, Kind::Head | Kind::Upload);
        let passes = match flaw {
            Some(Flaw::NoSecondCheck) => true,
            _ if self.is_told_without_a_lease(&request, flaw) => true,
            Some(Flaw::OnlyVerifies) if is_interrupted => names & !self.store == 0,
            _ => !is_interrupted && !is_condemned && is_there,
        };
        if !passes {
            return self.check(client, flaw);
        }
        let (clock, epoch) = (self.clock, server.epoch);
        let next = match (request.step, request.kind.written()) {
            (Step::Verify, Kind::Put { tagged: true, .. }) => Step::Tag,
            _ => Step::Answer,
        };
        if let Some(request) = &mut self.clients[client].request {
            request.verified = Some(clock);
            request.epoch = epoch;
            request.step = next;
        }
    }

    fn answer(&mut self, client: usize, request: Request) {
        let server = &self.nodes[request.node];
        let holds_it_still = server.holds_lease && server.epoch == request.epoch;
        if holds_it_still {
            self.wrongs.false_claim |= request.names() & !self.store != 0;
        }
        let told = holds_it_still
            .then_some(self.clock)
            .or_else(|| request.verified.filter(|_| !self.has_immediate));
        let asking = &mut self.clients[client];
        asking.request = None;
        asking.remembered_at = self.has_immediate.then_some(request.node);
        match request.kind {
            Kind::Head => asking.promised = told,
            Kind::Upload => {
                asking.promised = told;
                asking.has_uploaded = true;
            }
            Kind::Put { .. } | Kind::Restore | Kind::Untag | Kind::List => {
                asking.promised = None;
                asking.has_pushed = true;
            }
        }
    }

    /// A node reads the current state, drops affected cache entries, and acknowledges.
    pub(crate) fn follow(&mut self, node: usize, flaw: Option<Flaw>) {
        let present = self.present();
        let server = &mut self.nodes[node];
        let before = server.view;
        server.view = present;
        if flaw != Some(Flaw::KeepsCaches) {
            let questioned = before.condemned | before.reaping;
            self.forget(node, questioned | present.condemned | present.reaping);
        }
        if self.may_acknowledge(node) {
            self.acknowledge(node, flaw);
        }
    }

    pub(crate) fn may_acknowledge(&self, node: usize) -> bool {
        let server = &self.nodes[node];
        let version = self.collection().version();
        let run = self.collection().run();
        let is_under_way = |ack: &Ack| ack.epoch == server.epoch && ack.version == version;
        server.is_up
            && server.holds_lease
            && server.view.version == version
            && run.is_some_and(|run| run.awaits(server.epoch))
            && !self.acks.iter().any(is_under_way)
    }

    pub(crate) fn deliver(&mut self, ack: Ack) {
        self.acks.remove(&ack);
        self.collect(CollectCommand::Acknowledge {
            epoch: ack.epoch,
            version: ack.version,
            vetoes: objects(ack.vetoes),
        });
    }

    pub(crate) fn acknowledge(&mut self, node: usize, flaw: Option<Flaw>) {
        let has_confirmed = self
            .clients
            .iter()
            .any(|it| it.promised.is_some() && it.remembered_at == Some(node));
        let vetoes = if flaw == Some(Flaw::NoVetoes) {
            0
        } else if has_confirmed && self.is_immediate() && flaw != Some(Flaw::ForgetsLookups) {
            self.in_flight(node) | LINK
        } else {
            self.in_flight(node)
        };
        let server = &self.nodes[node];
        self.acks.insert(Ack {
            epoch: server.epoch,
            version: server.view.version,
            vetoes: vetoes & server.view.condemned,
        });
    }
}
