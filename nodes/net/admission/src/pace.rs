//! Request loops: a client that keeps the processors busy is slowed down while other clients use the process.
//!
//! Requests that wait for a processor are in the runtime's queues, where they cannot be counted. So now and then a
//! request of a fast client goes to the end of these queues, and counts the requests of its client that overtake it.

use std::time::Duration;

use tokio::time::Instant;

/// The work between two samples, in small requests. A list counts as that much.
pub(crate) const SAMPLE_EVERY: u32 = 16;

/// A client that takes longer for that work is no loop.
const SAMPLE_WITHIN: Duration = Duration::from_secs(1);

/// A verdict that takes longer is about occasional bursts, unless its samples spent half of that time in the queue.
const VERDICT_WITHIN: Duration = Duration::from_millis(1600);

/// The samples of a verdict: more work than the burst of a few pulls. Half of them must find a queue.
const SAMPLES: u32 = 16;

/// Overtaking requests that show a queue. A single pull hardly has as many at the same instant.
pub(crate) const OVERTAKEN_BY: u64 = 4;

/// Beside ordinary clients, loops get this fraction of the rate that saturated the process. An ordinary request then
/// rarely finds a processor busy, also if loop, gateway and nodes share a machine.
const SLOWDOWN: u32 = 16;

/// A loop keeps 200 requests a second. In a process that is too slow for that, it keeps this fraction.
const LONGEST_INTERVAL: Duration = Duration::from_millis(5);
const LEAST_SLOWDOWN: u32 = 4;

/// A client is present for this long after a request.
const PRESENT_FOR: Duration = Duration::from_secs(5);

/// A loop has ended if none of its requests has waited for this long.
const CALM_AFTER: Duration = Duration::from_secs(1);

/// Then a loop is measured again.
const PACED_FOR: Duration = Duration::from_secs(30);

/// Bounds the search of each request.
const LOOPS: usize = 64;

/// The recent requests of a client.
#[derive(Debug)]
pub(crate) struct Meter {
    pub(crate) requests: u64,
    work: u32,
    last_sample: Instant,
    /// The time of the first sample of this verdict, and the work of all clients until then.
    first_sample: (Instant, u64),
    samples: u32,
    queued: u32,
    /// The time that these samples took.
    waited: Duration,
}

impl Meter {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            requests: 0,
            work: 0,
            last_sample: now,
            first_sample: (now, 0),
            samples: 0,
            queued: 0,
            waited: Duration::ZERO,
        }
    }

    /// Whether a sample is due.
    fn count(&mut self, work: u32, now: Instant) -> bool {
        self.requests += 1;
        self.work += work;
        if self.work < SAMPLE_EVERY {
            return false;
        }
        let is_fast = now - self.last_sample <= SAMPLE_WITHIN;
        (self.work, self.last_sample) = (0, now);
        if !is_fast {
            (self.samples, self.queued) = (0, 0);
        }
        is_fast
    }
}

/// A request, as the pacer sees it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Demand {
    pub(crate) client: u64,
    /// For the requests of an address before a login, its anonymous client: they are no other client than that.
    pub(crate) origin: u64,
    pub(crate) work: u32,
    pub(crate) longest_delay: Duration,
}

/// The next step of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pace {
    Go,
    /// Take a sample. The client has sent this many requests so far.
    Sample(u64),
    Delay(Duration),
}

#[derive(Debug, Default)]
pub(crate) struct Pacer {
    /// Of all clients.
    work: u64,
    /// The last two clients that are no loops: enough to tell each client whether another is present.
    present: [Option<(u64, Instant)>; 2],
    loops: Vec<RequestLoop>,
}

#[derive(Debug)]
struct RequestLoop {
    client: u64,
    /// The time between two small requests in the saturated process.
    cost: Duration,
    longest_interval: Duration,
    next: Instant,
    until: Instant,
}

impl Pacer {
    /// The number of small requests that the client may make without [`arrive`](Self::arrive).
    pub(crate) fn passes(&self, meter: &Meter) -> u8 {
        let before_sample = (SAMPLE_EVERY - 1).saturating_sub(meter.work);
        u8::try_from(before_sample).unwrap_or(0) * u8::from(self.loops.is_empty())
    }

    /// Counts such requests afterwards.
    pub(crate) fn passed(&mut self, meter: &mut Meter, requests: u8) {
        self.work += u64::from(requests);
        meter.requests += u64::from(requests);
        meter.work = meter.work.saturating_add(requests.into());
    }

    pub(crate) fn arrive(&mut self, demand: Demand, meter: &mut Meter, now: Instant) -> Pace {
        self.work += u64::from(demand.work);
        self.loops
            .retain(|it| now < it.until && now < it.next + CALM_AFTER);
        let is_other =
            |(client, at): &(u64, Instant)| *client != demand.origin && now - *at < PRESENT_FOR;
        let has_others = self.present.iter().flatten().any(is_other);
        let loops = u32::try_from(self.loops.len()).unwrap_or(u32::MAX);
        if let Some(paced) = self.loops.iter_mut().find(|it| it.client == demand.client) {
            // Loops among themselves share the whole process equally.
            let slowdown = match (has_others, loops) {
                (true, _) => loops * SLOWDOWN,
                (false, 1) => return Pace::Go,
                (false, _) => loops,
            };
            return paced.delay(slowdown, demand, now);
        }
        if demand.client == demand.origin {
            if self.present[0].is_some_and(|(client, _)| client != demand.client) {
                self.present[1] = self.present[0];
            }
            self.present[0] = Some((demand.client, now));
        }
        if meter.count(demand.work, now) && (has_others || loops > 0) {
            return Pace::Sample(meter.requests);
        }
        Pace::Go
    }

    /// Records whether a sample found a queue, and its wait. True if the client is paced from now on.
    pub(crate) fn sampled(
        &mut self,
        client: u64,
        meter: &mut Meter,
        is_queued: bool,
        waited: Duration,
    ) -> bool {
        let now = Instant::now();
        if meter.samples == 0 {
            meter.first_sample = (now, self.work);
            meter.waited = Duration::ZERO;
        }
        meter.waited += waited;
        meter.samples += 1;
        meter.queued += u32::from(is_queued);
        if meter.samples < SAMPLES {
            return false;
        }
        let (since, before) = meter.first_sample;
        let took = now - since;
        let is_saturated = meter.waited > took / 2;
        let is_loop = meter.queued >= SAMPLES / 2 && (is_saturated || took <= VERDICT_WITHIN);
        (meter.samples, meter.queued) = (0, 0);
        if !is_loop || self.loops.len() >= LOOPS || self.loops.iter().any(|it| it.client == client)
        {
            return false;
        }
        let work = u32::try_from(self.work - before).unwrap_or(u32::MAX);
        let cost = took / work.max(SAMPLES * SAMPLE_EVERY);
        self.loops.push(RequestLoop {
            client,
            cost,
            longest_interval: if is_saturated {
                LONGEST_INTERVAL.max(cost * LEAST_SLOWDOWN)
            } else {
                LONGEST_INTERVAL
            },
            next: now,
            until: now + PACED_FOR,
        });
        for present in &mut self.present {
            present.take_if(|(other, _)| *other == client);
        }
        true
    }
}

impl RequestLoop {
    /// The delay is bounded, so that pacing never makes a request fail, and never limits clients that do not wait for
    /// their answers before they send more.
    fn delay(&mut self, slowdown: u32, demand: Demand, now: Instant) -> Pace {
        let delay = self.next.saturating_duration_since(now);
        if delay > demand.longest_delay / 2 {
            // At random, or the requests would return as the burst in which they came.
            let share = fastrand::f64().midpoint(1.0);
            return Pace::Delay(demand.longest_delay.mul_f64(share));
        }
        let interval = self
            .cost
            .saturating_mul(slowdown)
            .min(self.longest_interval);
        self.next = now + delay + interval * demand.work;
        if delay.is_zero() {
            Pace::Go
        } else {
            Pace::Delay(delay)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The cost of a request in these tests.
    const COST: Duration = Duration::from_micros(50);
    const LONGEST: Duration = Duration::from_secs(2);

    fn arrive(pacer: &mut Pacer, client: u64) -> Pace {
        let demand = Demand {
            client,
            origin: client,
            work: 1,
            longest_delay: LONGEST,
        };
        let now = Instant::now();
        pacer.arrive(demand, &mut Meter::new(now), now)
    }

    async fn saturate(pacer: &mut Pacer, client: u64) {
        let mut meter = Meter::new(Instant::now());
        assert!(!pacer.sampled(client, &mut meter, true, COST));
        tokio::time::advance(COST * SAMPLES * SAMPLE_EVERY).await;
        assert!((1..SAMPLES).any(|_| pacer.sampled(client, &mut meter, true, COST)));
    }

    /// The delay of the second of two requests.
    fn second(pacer: &mut Pacer, client: u64) -> Pace {
        assert_eq!(arrive(pacer, client), Pace::Go);
        arrive(pacer, client)
    }

    #[tokio::test(start_paused = true)]
    async fn loops_have_the_whole_process_unless_an_ordinary_client_is_present() {
        let mut pacer = Pacer::default();
        arrive(&mut pacer, 1);
        saturate(&mut pacer, 1).await;
        assert_eq!(second(&mut pacer, 1), Pace::Go);
        arrive(&mut pacer, 2);
        saturate(&mut pacer, 2).await;
        assert_eq!(second(&mut pacer, 1), Pace::Delay(2 * COST));
        assert_eq!(second(&mut pacer, 3), Pace::Go);
        assert_eq!(second(&mut pacer, 2), Pace::Delay(2 * SLOWDOWN * COST));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_process_paces_a_loop_but_not_occasional_bursts() {
        let cost = Duration::from_millis(10);
        let paced = Pace::Delay(LEAST_SLOWDOWN * cost);
        for (waited, expected) in [(cost, Pace::Go), (SAMPLE_EVERY * cost, paced)] {
            let (mut pacer, mut meter) = (Pacer::default(), Meter::new(Instant::now()));
            pacer.sampled(1, &mut meter, true, waited);
            tokio::time::advance(cost * SAMPLES * SAMPLE_EVERY).await;
            for _ in 1..SAMPLES {
                pacer.sampled(1, &mut meter, true, waited);
            }
            arrive(&mut pacer, 2);
            assert_eq!(second(&mut pacer, 1), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_delay_is_bounded_and_ends_with_the_loop() {
        let mut pacer = Pacer::default();
        arrive(&mut pacer, 2);
        saturate(&mut pacer, 1).await;
        let delays = (0..10_000).filter_map(|_| match arrive(&mut pacer, 1) {
            Pace::Delay(delay) => Some(delay),
            Pace::Go | Pace::Sample(_) => None,
        });
        assert!((LONGEST / 2..=LONGEST).contains(&delays.max().unwrap()));
        tokio::time::advance(LONGEST + CALM_AFTER).await;
        arrive(&mut pacer, 2);
        assert_eq!(second(&mut pacer, 1), Pace::Go);
    }
}
