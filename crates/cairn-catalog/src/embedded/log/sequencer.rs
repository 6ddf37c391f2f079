//! The sequencer orders all changes. It evaluates commands, batches their writes, counts the zones' acknowledgements, and
//! releases outcomes once a batch is durable in two zones and applied in the zone that serves reads (L4, R1).
//!
//! One batch is in flight at a time, and commands that arrive meanwhile form the next one (group commit). A single writer never
//! waits for others, and concurrent writers share one sync. Each batch is evaluated on a state that includes all earlier batches,
//! so no command sees uncommitted data.
//!
//! All calls that may block on a zone's key-value store go through [`super::watchdog`], which lets the sequencer continue without
//! them. Reads and evaluation then fail over to another zone. The unresponsive zone keeps its vote and follows the log.
//!
//! A zone participates through a *link*. The sequencer sends batches over every link and drops a link that fails, hangs or lags.
//! The zone's supervisor then reopens the zone, catches up and links it again. [`primary`] chooses the zone that serves reads,
//! [`quorum`] handles the loss of the quorum, and [`corruption`] handles zones with a corrupt store.

mod corruption;
mod primary;
mod quorum;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_disk::{Clock, Environment};
use cairn_mutation::{Rule, holds};
use cairn_types::ids::ZONE_COUNT;
use cairn_types::{Incarnation, StoreId, ZoneIndex};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::applier::{Applier, Committed};
use super::batch::{Batch, Marks, Position};
use super::catalog_time::CatalogTime;
use super::ended::Ended;
pub use super::events::{Context, Machine, SequencerSettings, Unavailable};
use super::events::{CopyFrom, Copyable, Event, History, IncarnationState, Linked, Linking, LogHold, Reply, Shared};
use super::watchdog::{Done, Evaluate, Evaluated, Slot, Work, watch};
use super::worker::{LogReport, LogWorker};
use super::zone_log::Base;
use crate::embedded::keyvalue::{KeyValue, Write};

/// Maximum queued commands. Further callers wait.
const QUEUE_LENGTH: usize = 4096;

struct Link {
    number: u64,
    worker: LogWorker,
    applier: Applier,
    state: Arc<dyn KeyValue>,
    durable: u64,
    votes: bool,
    /// Since when an acknowledgement is outstanding.
    waiting_since: Option<Instant>,
    ended: oneshot::Sender<Ended>,
    /// When reads and evaluation last failed over from this zone.
    failed_over_at: Option<Instant>,
    /// Its applier's progress at the last check.
    seen_progress: u64,
}

/// The zone that serves reads.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Primary {
    None,
    /// It has been catching up since this time, for the takeover request with this number.
    TakingOver(ZoneIndex, u64, Instant),
    Ready(ZoneIndex),
}

/// A queued command and its reply channel.
type Waiting<M> = (Arc<<M as Machine>::Command>, Reply<Result<<M as Machine>::Outcome, Unavailable>>);
/// A request to retire an incarnation, and its reply channel.
type Retirement = (ZoneIndex, Incarnation, Reply<Result<Incarnation, Unavailable>>);
/// Sends a caller its outcome once the batch is committed and readable, or else the error.
type Release = Box<dyn FnOnce(Result<(), Unavailable>) + Send>;

/// The call to a zone's store that is in progress.
enum Calling<M: Machine> {
    Evaluate(ZoneIndex, Vec<Waiting<M>>, Vec<Retirement>),
    Apply(ZoneIndex),
    Snapshot(Reply<Copyable>),
}

struct InFlight {
    batch: Arc<Batch>,
    writes: Arc<Vec<Write>>,
    releases: Vec<Release>,
    /// Set once the batch is durable in two zones. The primary has yet to apply it.
    committed: bool,
}

pub(super) struct Sequencer<M: Machine> {
    machine: Arc<M>,
    settings: SequencerSettings,
    clock: Arc<dyn Clock>,
    shared: Arc<Shared>,
    pub store: StoreId,
    epoch: u64,
    time: CatalogTime,
    slot: Arc<Slot<Box<Self>>>,
    /// Bounded, for backpressure.
    commands: mpsc::Receiver<Event<M>>,
    events: mpsc::UnboundedReceiver<Event<M>>,
    calling: Option<Calling<M>>,
    last: Position,
    committed: Position,
    marks: Marks,
    last_time_ms: u64,
    /// Total bytes appended by this process, for the appliers' checkpoints.
    appended_bytes: u64,
    links: [Option<Link>; ZONE_COUNT],
    /// What the other zones retain for each unlinked zone.
    holds: [Option<LogHold>; ZONE_COUNT],
    recent: VecDeque<Arc<Batch>>,
    recent_bytes: u64,
    in_flight: Option<InFlight>,
    primary: Primary,
    /// The number of the latest takeover request.
    last_request: u64,
    waiting: VecDeque<Waiting<M>>,
    retirements: VecDeque<Retirement>,
    snapshots: VecDeque<(CopyFrom, Reply<Copyable>)>,
    /// A lower limit on the commands of the next batch, after a batch turned out too large.
    commands_max: Option<usize>,
    /// Whether the epoch's first batch is committed.
    established: bool,
    idle_mark_due: Option<Instant>,
    /// Since when there has been no quorum.
    without_quorum_since: Option<Instant>,
    /// When a read last hung, or a copy could not read its source.
    unreadable_at: Option<Instant>,
    /// When each corrupt zone was last unlinked for a copy, and the backoff after that.
    last_copies: [Option<(Instant, Duration)>; ZONE_COUNT],
    stopping: Option<Reply<()>>,
    abandoned: bool,
}

impl<M: Machine> Sequencer<M> {
    /// Starts a sequencer that continues after `history`, and its watchdog. Returns the queues for commands and for events.
    pub(super) fn spawn(
        environment: &Environment,
        machine: Arc<M>,
        settings: SequencerSettings,
        shared: Arc<Shared>,
        store: StoreId,
        epoch: u64,
        history: Base,
    ) -> (mpsc::Sender<Event<M>>, mpsc::UnboundedSender<Event<M>>) {
        let (command_sender, commands) = mpsc::channel(QUEUE_LENGTH);
        let (event_sender, events) = mpsc::unbounded_channel();
        let slot = Arc::new(Slot::new());
        let executor = environment.executor.clone();
        let watchdog = watch(Arc::downgrade(&slot), settings.failover_after, move |mut sequencer: Box<Self>| {
            sequencer.abandon_call();
            executor.spawn_worker("sequencer", Box::pin(sequencer.run()));
        });
        let sequencer = Box::new(Self {
            machine,
            settings,
            clock: environment.clock.clone(),
            shared,
            store,
            epoch,
            time: CatalogTime::resume(history.time_ms, environment.clock.monotonic()),
            slot,
            commands,
            events,
            calling: None,
            last: history.position,
            committed: Position::default(),
            marks: history.marks,
            last_time_ms: history.time_ms,
            appended_bytes: 0,
            links: [const { None }; ZONE_COUNT],
            holds: history.marks.map(|mark| Some(LogHold { after: mark.log_index, since_bytes: 0 })),
            recent: VecDeque::new(),
            recent_bytes: 0,
            in_flight: None,
            primary: Primary::None,
            last_request: 0,
            waiting: VecDeque::new(),
            retirements: VecDeque::new(),
            snapshots: VecDeque::new(),
            commands_max: None,
            established: false,
            idle_mark_due: None,
            without_quorum_since: Some(Instant::now()),
            unreadable_at: None,
            last_copies: [None; ZONE_COUNT],
            stopping: None,
            abandoned: false,
        });
        environment.executor.spawn_worker("sequencer", Box::pin(sequencer.run()));
        environment.executor.spawn_worker("watch sequencer", Box::pin(watchdog));
        (command_sender, event_sender)
    }

    /// Runs until it is stopped, all senders are dropped, or the watchdog moves the sequencer to another thread.
    pub(super) async fn run(mut self: Box<Self>) {
        if self.recent.is_empty() {
            // L2, L3: committing the epoch's first batch also commits everything before it.
            self.append_batch(Arc::default(), &[], Vec::new());
        }
        let mut tick = tokio::time::interval(Duration::from_millis(250));
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            self.take_waiting_events();
            let is_drained = self.in_flight.is_none() && self.waiting.is_empty();
            if self.abandoned || (is_drained && self.stopping.is_some()) {
                break;
            }
            if let Some(work) = self.next_work() {
                // If the call hangs, the watchdog takes the parked sequencer to another thread, and `reclaim` fails.
                let slot = self.slot.clone();
                let ticket = slot.park(self);
                let done = work.run();
                let Some(taken) = slot.reclaim(ticket) else { return };
                self = taken;
                self.done(done);
                continue;
            }
            let idle = self.idle_mark_due;
            tokio::select! {
                biased;
                event = self.events.recv() => match event {
                    Some(event) => self.handle(event),
                    None => break,
                },
                event = self.commands.recv(), if self.waiting.len() < self.settings.batch_commands_max => match event {
                    Some(event) => self.handle(event),
                    None => break,
                },
                _ = tick.tick() => self.check_zones(),
                () = async { tokio::time::sleep_until(idle.unwrap_or_else(Instant::now)).await }, if idle.is_some() => self.mark_idle(),
            }
        }
        self.end();
    }

    fn take_waiting_events(&mut self) {
        while let Ok(event) = self.events.try_recv() {
            self.handle(event);
        }
        while self.waiting.len() < self.settings.batch_commands_max {
            let Ok(event) = self.commands.try_recv() else { break };
            self.handle(event);
        }
    }

    fn end(mut self: Box<Self>) {
        *self.shared.reader.write() = None;
        for (_, reply) in self.waiting.drain(..) {
            let _ = reply.send(Err(Unavailable::stopping()));
        }
        if let Some(in_flight) = self.in_flight.take() {
            for release in in_flight.releases {
                release(Err(Unavailable::Unknown("the service stopped before two zones had acknowledged it".to_owned())));
            }
        }
        if let Some(reply) = self.stopping.take() {
            let _ = reply.send(());
        }
    }

    fn handle(&mut self, event: Event<M>) {
        match event {
            Event::Command(command, reply) => {
                if self.stopping.is_some() {
                    let _ = reply.send(Err(Unavailable::stopping()));
                } else if let Some(message) = self.without_quorum() {
                    let _ = reply.send(Err(Unavailable::Refused(message)));
                } else if !reply.is_closed() {
                    // Commands whose caller has gone away are dropped.
                    self.waiting.push_back((Arc::new(command), reply));
                }
            }
            Event::Retire(zone, incarnation, reply) => {
                self.retirements.push_back((zone, incarnation, reply));
                self.refuse_retirements();
            }
            Event::Report(zone, link, report) => self.handle_report(zone, link, report),
            Event::History(reply) => {
                let _ = reply.send(self.history());
            }
            Event::CanSpare(zone, reply) => {
                let _ = reply.send(self.can_spare(zone));
            }
            Event::Link(linking, reply) => {
                let linked = self.link(*linking);
                let _ = reply.send(linked);
            }
            Event::Vote(zone, number) => {
                if let Some(link) = self.links[zone.get()].as_mut().filter(|link| link.number == number) {
                    link.votes = true;
                    self.commit_if_durable();
                    self.choose_primary();
                    self.update_quorum();
                }
            }
            Event::Unlink(zone, number, ended) => {
                if self.links[zone.get()].as_ref().is_some_and(|link| link.number == number) {
                    self.unlink(zone, ended);
                }
            }
            Event::TakenOver(zone, request, applied) => self.taken_over(zone, request, applied),
            Event::ReadElsewhere(state) => self.read_elsewhere(&state),
            Event::Snapshot(source, reply) => self.snapshots.push_back((source, reply)),
            Event::Hold(zone, index) => {
                self.holds[zone.get()] = index.map(|after| LogHold { after, since_bytes: self.appended_bytes });
                self.publish_trim_floor();
            }
            Event::Stop(reply) => self.stopping = Some(reply),
            Event::Abandon => self.abandoned = true,
        }
    }

    fn history(&self) -> History {
        let source = |zone: ZoneIndex| self.links[zone.get()].as_ref().map(|link| (zone, link.worker.clone()));
        let sources = ZoneIndex::ALL.into_iter().filter_map(source).collect();
        History { epoch: self.epoch, last: self.last, marks: self.marks, recent: self.recent.clone(), sources }
    }

    fn link(&mut self, linking: Linking) -> Linked {
        let Linking { zone, link: number, worker, applier, state, last, votes } = linking;
        // The zone's log must end at a batch that is in memory, or just before the oldest one.
        let is_known_end = if last.index == self.last.index {
            last.checksum == self.last.checksum
        } else {
            self.recent.iter().any(|batch| batch.follows(last))
        };
        if !is_known_end && holds(Rule::L1) {
            return Linked::Behind;
        }
        let missing: Vec<Arc<Batch>> = self.recent.iter().filter(|batch| batch.position.index > last.index).cloned().collect();
        let waiting_since = if missing.is_empty() { None } else { Some(Instant::now()) };
        if !missing.is_empty() && worker.append(missing).is_err() {
            return Linked::Behind;
        }
        tracing::debug!(%zone, last = last.index, votes, "linked");
        let (ended, receiver) = oneshot::channel();
        self.unlink(zone, Ended::Offline("it was reopened".to_owned()));
        self.shared.copies.set_linked(zone, Some(&state));
        self.links[zone.get()] = Some(Link {
            number,
            worker,
            applier,
            state,
            durable: last.index,
            votes,
            waiting_since,
            ended,
            failed_over_at: None,
            seen_progress: 0,
        });
        self.holds[zone.get()] = None;
        self.marks[zone.get()].log_index = last.index;
        self.shared.statistics.durable(zone, last.index);
        if self.established {
            self.publish_committed();
        }
        self.commit_if_durable();
        self.choose_primary();
        self.update_quorum();
        Linked::Yes(receiver)
    }

    fn unlink(&mut self, zone: ZoneIndex, reason: Ended) {
        let Some(link) = self.links[zone.get()].take() else { return };
        // Other tasks may still hold handles to the worker, and the zone can be reopened only after it has stopped.
        link.worker.close();
        self.shared.copies.set_linked(zone, None);
        if matches!(reason, Ended::StateLost(_)) {
            self.shared.copies.set_corrupt(zone, true);
        }
        self.holds[zone.get()] = Some(LogHold { after: link.durable, since_bytes: self.appended_bytes });
        let _ = link.ended.send(reason);
        if matches!(self.primary, Primary::Ready(primary) | Primary::TakingOver(primary, ..) if primary == zone) {
            self.primary = Primary::None;
            *self.shared.reader.write() = None;
            self.choose_primary();
        }
        self.update_quorum();
        self.refuse_retirements();
    }

    fn handle_report(&mut self, zone: ZoneIndex, number: u64, report: LogReport) {
        let Some(link) = self.links[zone.get()].as_mut().filter(|link| link.number == number) else { return };
        match report {
            LogReport::Durable(index) => {
                link.durable = index;
                link.waiting_since = (index < self.last.index).then(Instant::now);
                self.marks[zone.get()].log_index = index;
                self.shared.statistics.durable(zone, index);
                self.commit_if_durable();
                self.publish_trim_floor();
            }
            LogReport::Failed(reason) => self.unlink(zone, Ended::Offline(reason)),
        }
    }

    /// Commits the batch in flight if it is durable in two voting zones (L4).
    fn commit_if_durable(&mut self) {
        let Some(in_flight) = &self.in_flight else { return };
        let index = in_flight.batch.position.index;
        let durable = self.links.iter().flatten().filter(|link| link.votes && link.durable >= index).count();
        let quorum = if holds(Rule::L4) { 2 } else { 1 };
        if !in_flight.committed && durable >= quorum {
            self.commit();
        }
    }

    fn commit(&mut self) {
        let Some(in_flight) = self.in_flight.as_mut() else { return };
        in_flight.committed = true;
        self.committed = in_flight.batch.position;
        self.publish_committed();
        if !self.established {
            self.established = true;
            self.finish();
            self.choose_primary();
        }
    }

    /// Releases the outcomes of the batch in flight, which is now durable and readable.
    fn finish(&mut self) {
        let Some(in_flight) = self.in_flight.take() else { return };
        for release in in_flight.releases {
            release(Ok(()));
        }
        // Only the next batch records that this one is durable. If no command follows, `mark_idle` appends an empty batch.
        let is_empty = in_flight.writes.is_empty();
        self.idle_mark_due = if is_empty { None } else { Some(Instant::now() + self.settings.idle_mark_after) };
    }

    /// The next call to make on a zone's store.
    fn next_work(&mut self) -> Option<Work<M>> {
        let ready = match self.primary {
            Primary::Ready(zone) => self.links[zone.get()].as_ref().map(|link| (zone, link.state.clone())),
            _ => None,
        };
        if let Some((source, reply)) = self.snapshots.pop_front() {
            self.calling = Some(Calling::Snapshot(reply));
            return Some(Work::Snapshot(self.states_to_copy(&source, ready.map(|(_, state)| state))));
        }
        let (zone, state) = ready?;
        match &self.in_flight {
            Some(in_flight) if in_flight.committed => {
                self.calling = Some(Calling::Apply(zone));
                Some(Work::Apply { state, writes: in_flight.writes.clone(), applied: in_flight.batch.position })
            }
            Some(_) => None,
            None if self.waiting.is_empty() && self.retirements.is_empty() => None,
            None => Some(self.begin_batch(zone, state)),
        }
    }

    /// Handles the result of the call that [`Self::next_work`] returned.
    fn done(&mut self, done: Done<M>) {
        match (self.calling.take(), done) {
            (Some(Calling::Snapshot(reply)), Done::Snapshot(snapshot)) => {
                // Everything in the snapshot is committed (L4).
                let _ = reply.send(
                    snapshot.map(|(view, position)| (view, Base { position, time_ms: self.last_time_ms, marks: self.marks })),
                );
            }
            (Some(Calling::Apply(_)), Done::Applied(Ok(()))) => self.finish(),
            (Some(Calling::Apply(zone)), Done::Applied(Err(error))) => self.unlink(zone, Ended::by(&error)),
            (Some(Calling::Evaluate(zone, commands, retirements)), Done::Evaluated(evaluated)) => {
                self.evaluated(zone, commands, retirements, evaluated);
            }
            _ => {}
        }
    }

    /// Continues without a call that has not returned in time.
    fn abandon_call(&mut self) {
        match self.calling.take() {
            Some(Calling::Evaluate(zone, commands, retirements)) => {
                self.requeue(commands, retirements);
                self.fail_over(zone);
            }
            Some(Calling::Apply(zone)) => self.fail_over(zone),
            Some(Calling::Snapshot(_)) => {
                if let Primary::Ready(zone) = self.primary {
                    self.fail_over(zone);
                }
            }
            None => {}
        }
    }

    fn requeue(&mut self, commands: Vec<Waiting<M>>, retirements: Vec<Retirement>) {
        commands.into_iter().rev().for_each(|waiting| self.waiting.push_front(waiting));
        retirements.into_iter().rev().for_each(|retirement| self.retirements.push_front(retirement));
    }

    fn begin_batch(&mut self, zone: ZoneIndex, state: Arc<dyn KeyValue>) -> Work<M> {
        let context = Context {
            time_ms: self.now_ms(),
            wall_ms: self.clock.wall_time().0,
            incarnations: self.marks.map(|mark| Incarnation(mark.incarnation)),
            index: self.last.index + 1,
        };
        let mut incarnations = context.incarnations;
        let retirements = self.next_retirements();
        let mut ending = Vec::new();
        for (zone, incarnation, _) in &retirements {
            let current = &mut incarnations[zone.get()];
            if *current == *incarnation {
                *current = Incarnation(incarnation.0 + 1);
                ending.push((*zone, *current));
            }
        }
        let commands_max = self.commands_max.unwrap_or(self.settings.batch_commands_max);
        let mut commands = Vec::new();
        while commands.len() < commands_max
            && let Some((command, reply)) = self.waiting.pop_front()
        {
            if !reply.is_closed() {
                commands.push((command, reply));
            }
        }
        let evaluate = Evaluate {
            machine: self.machine.clone(),
            state,
            context,
            retirements: ending,
            commands: commands.iter().map(|(command, _)| command.clone()).collect(),
            batch_bytes: self.settings.batch_bytes,
        };
        self.calling = Some(Calling::Evaluate(zone, commands, retirements));
        Work::Evaluate(evaluate)
    }

    /// Appends the evaluated commands, and requeues those that did not fit.
    fn evaluated(
        &mut self,
        primary: ZoneIndex,
        mut commands: Vec<Waiting<M>>,
        retirements: Vec<Retirement>,
        evaluated: Evaluated<M>,
    ) {
        if let Some(reason) = evaluated.too_large {
            return self.split_batch(commands, retirements, evaluated.outcomes.len(), &reason);
        }
        self.commands_max = None;
        let mut rest = commands.split_off(evaluated.outcomes.len().min(commands.len()));
        let refused = if evaluated.command_failed && !rest.is_empty() { Some(rest.remove(0)) } else { None };
        self.requeue(rest, Vec::new());
        let (marks, ended, mut releases) = self.end_incarnations(retirements, evaluated.retired);
        for ((_, reply), outcome) in commands.into_iter().zip(evaluated.outcomes) {
            releases.push(Box::new(move |result: Result<(), Unavailable>| {
                let _ = reply.send(result.map(|()| outcome));
            }));
        }
        if evaluated.writes.is_empty() && marks == self.marks {
            // Nothing to write: the outcomes depend only on state that is already durable.
            for release in releases {
                release(Ok(()));
            }
        } else {
            self.marks = marks;
            self.append_batch(evaluated.writes, &evaluated.payload, releases);
        }
        for (zone, next) in ended {
            // Its data belongs to a retired incarnation. Its supervisor starts the next one.
            self.unlink(zone, Ended::Retired(next));
        }
        if let Some(error) = evaluated.failed {
            self.read_failed(primary, &error);
            // The reply follows the failover, so that the caller's next attempt reads another zone.
            if let Some((_, reply)) = refused {
                let _ = reply.send(Err(Unavailable::Refused(format!("the catalog could not be read: {error}"))));
            }
        }
    }

    /// Ends the incarnations that the batch records, `retired` in number. Returns the new marks, next incarnations and replies.
    fn end_incarnations(&self, queued: Vec<Retirement>, retired: usize) -> (Marks, Vec<(ZoneIndex, Incarnation)>, Vec<Release>) {
        let mut releases: Vec<Release> = Vec::new();
        let mut ended = Vec::new();
        let mut marks = self.marks;
        for (zone, incarnation, reply) in queued {
            let mark = &mut marks[zone.get()];
            if mark.incarnation == incarnation.0 {
                if ended.len() == retired {
                    // A failed read kept this retirement out of the batch. The caller sees its reply channel close.
                    continue;
                }
                let next = Incarnation(incarnation.0 + 1);
                mark.incarnation = next.0;
                mark.log_index = 0;
                mark.segment_position = 0;
                *self.shared.incarnations[zone.get()].lock() = IncarnationState { incarnation: next, segment_position: 0 };
                ended.push((zone, next));
            }
            let current = Incarnation(mark.incarnation);
            releases.push(Box::new(move |result| {
                let _ = reply.send(result.map(|()| current));
            }));
        }
        (marks, ended, releases)
    }

    /// Handles commands that are too large for one batch: retries with half of them, and rejects a single command that is too
    /// large.
    fn split_batch(&mut self, mut commands: Vec<Waiting<M>>, retirements: Vec<Retirement>, evaluated: usize, reason: &str) {
        if evaluated == 0 && !retirements.is_empty() {
            self.commands_max = None;
            tracing::error!(%reason, "cannot retire a zone's incarnation");
            return self.requeue(commands, Vec::new());
        }
        if evaluated > 1 || !retirements.is_empty() {
            self.commands_max = Some(evaluated / 2);
        } else if !commands.is_empty() {
            let (_, reply) = commands.remove(0);
            let _ = reply.send(Err(Unavailable::Refused(reason.to_owned())));
        }
        self.requeue(commands, retirements);
    }

    fn now_ms(&mut self) -> u64 {
        let now = self.time.advance(self.clock.monotonic(), self.clock.wall());
        let published = self.shared.time_ms.fetch_max(now, Ordering::AcqRel);
        if published > now {
            self.time = CatalogTime::resume(published, self.clock.monotonic());
        }
        now.max(published)
    }

    fn append_batch(&mut self, writes: Arc<Vec<Write>>, payload: &[u8], releases: Vec<Release>) {
        self.last_time_ms = self.now_ms();
        for zone in ZoneIndex::ALL {
            let current = *self.shared.incarnations[zone.get()].lock();
            let mark = &mut self.marks[zone.get()];
            if mark.incarnation == current.incarnation.0 {
                mark.segment_position = mark.segment_position.max(current.segment_position);
            }
        }
        let batch = Arc::new(Batch::new(self.store, self.last, self.epoch, self.last_time_ms, self.marks, payload));
        self.last = batch.position;
        self.appended_bytes += batch.frame_length();
        self.shared.statistics.batch(batch.position.index, releases.len(), batch.frame_length());
        self.recent_bytes += batch.frame_length();
        self.recent.push_back(batch.clone());
        let durable_everywhere = self.links.iter().flatten().map(|link| link.durable).min().unwrap_or(0);
        while self.recent_bytes > self.settings.recent_bytes_max && self.recent.len() > 1 {
            let Some(oldest) = self.recent.front() else { break };
            if oldest.position.index > durable_everywhere && self.recent_bytes <= self.settings.lag_bytes_max {
                break;
            }
            self.recent_bytes -= oldest.frame_length();
            self.recent.pop_front();
        }
        self.idle_mark_due = None;
        self.in_flight = Some(InFlight { batch: batch.clone(), writes, releases, committed: false });
        let oldest_kept = self.recent.front().map_or(0, |batch| batch.position.index);
        for zone in ZoneIndex::ALL {
            let Some(link) = self.links[zone.get()].as_mut() else { continue };
            link.waiting_since.get_or_insert_with(Instant::now);
            if link.durable + 1 < oldest_kept {
                self.unlink(zone, Ended::Offline("it lags too far behind".to_owned()));
            } else if link.worker.append(vec![batch.clone()]).is_err() {
                self.unlink(zone, Ended::Offline("its log was closed".to_owned()));
            }
        }
    }

    fn mark_idle(&mut self) {
        self.idle_mark_due = None;
        if self.in_flight.is_none() && matches!(self.primary, Primary::Ready(_)) {
            self.append_batch(Arc::default(), &[], Vec::new());
        }
    }

    fn check_zones(&mut self) {
        let now = Instant::now();
        for zone in ZoneIndex::ALL {
            let Some(link) = &self.links[zone.get()] else { continue };
            if link.waiting_since.is_some_and(|since| now.duration_since(since) >= self.settings.hang_after) {
                let message = format!("it has not responded for {} s", self.settings.hang_after.as_secs());
                self.unlink(zone, Ended::Offline(message));
            }
        }
        self.check_stores();
        self.fail_over_if_slow(now);
        self.refuse_without_quorum();
        self.publish_trim_floor();
        // Publishes catalog time, which must advance even without batches.
        self.now_ms();
    }

    fn publish_trim_floor(&mut self) {
        let linked = self.links.iter().flatten().map(|link| link.durable).min().unwrap_or(0);
        let appended = self.appended_bytes;
        let bound = self.settings.offline_bytes_max;
        for hold in &mut self.holds {
            *hold = hold.filter(|hold| appended - hold.since_bytes <= bound);
        }
        let held = self.holds.iter().flatten().map(|hold| hold.after).min().unwrap_or(u64::MAX);
        self.shared.trim_floor.store(linked.min(held), Ordering::Release);
    }

    fn publish_committed(&self) {
        let committed = Committed { index: self.committed.index, appended_bytes: self.appended_bytes };
        for link in self.links.iter().flatten() {
            link.applier.committed(committed);
        }
    }
}
