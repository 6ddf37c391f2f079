//! What the gateways and the operator record to bring back a standby (P13, ADR 80).
//!
//! These are annotations of the failover record's ConfigMap, which releases up to 0.5.0 preserve. A malformed one counts as
//! absent.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::Timeline;

const COMPLETE_PRIMARY: &str = "cairn/complete-primary";
const LIFTED_FENCE: &str = "cairn/lifted-fence";
const REPAIR_REQUEST: &str = "cairn/repair-request";

type Annotations = BTreeMap<String, String>;

fn fields<'a, const COUNT: usize>(annotations: &'a Annotations, key: &str) -> Option<[&'a str; COUNT]> {
    annotations.get(key)?.split(' ').collect::<Vec<_>>().try_into().ok()
}

/// The last primary that was proven to have every acknowledged commit of every instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CompletePrimary {
    /// The name of its pod.
    pub pod: String,
    /// Its timeline.
    pub timeline: Timeline,
    /// The catalog time of its first heartbeat, which distinguishes two timelines with one number.
    pub seen_ms: i64,
}

impl CompletePrimary {
    /// Reads it from annotations.
    pub fn read(annotations: &Annotations) -> Option<Self> {
        let [pod, timeline, seen_ms] = fields(annotations, COMPLETE_PRIMARY)?;
        Some(Self { pod: pod.to_owned(), timeline: Timeline::parse(timeline)?, seen_ms: seen_ms.parse().ok()? })
    }

    /// Replaces the previous one.
    pub fn write(&self, annotations: &mut Annotations) {
        annotations.insert(COMPLETE_PRIMARY.to_owned(), format!("{} {} {}", self.pod, self.timeline.text(), self.seen_ms));
    }

    /// Leaves no primary recorded.
    pub fn remove(annotations: &mut Annotations) {
        annotations.remove(COMPLETE_PRIMARY);
    }
}

/// What a fence proves to the fenced primary's successor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Handover {
    /// The fenced timeline.
    pub timeline: Timeline,
    /// No commit beyond this WAL position was acknowledged on it.
    pub position: i64,
    /// The name of the successor's pod.
    pub successor: String,
}

impl Handover {
    /// Reads the handover of the last fence that the operator has lifted.
    pub fn read(annotations: &Annotations) -> Option<Self> {
        let [timeline, position, successor] = fields(annotations, LIFTED_FENCE)?;
        Some(Self { timeline: Timeline::parse(timeline)?, position: position.parse().ok()?, successor: successor.to_owned() })
    }

    /// Replaces the previous one.
    pub fn write(&self, annotations: &mut Annotations) {
        annotations.insert(LIFTED_FENCE.to_owned(), format!("{} {} {}", self.timeline.text(), self.position, self.successor));
    }
}

/// What the operator does to a standby.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Repair {
    /// Discards its WAL beyond the fork, after CloudNativePG has stopped it.
    Rewind,
    /// Replaces it with a copy of the primary.
    Clone,
}

impl Repair {
    fn text(self) -> &'static str {
        match self {
            Self::Rewind => "rewind",
            Self::Clone => "clone",
        }
    }
}

/// A gateway's request to the operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RepairRequest {
    /// What the standby needs.
    pub repair: Repair,
    /// The name of the standby's pod.
    pub pod: String,
    /// The address at which the gateway examined it.
    pub address: IpAddr,
    /// The name of the primary's pod. That primary has all of the standby's acknowledged commits.
    pub primary: String,
    /// That primary's timeline.
    pub timeline: Timeline,
    /// When the gateway made the request, in seconds since 1970.
    pub requested_s: u64,
}

impl RepairRequest {
    /// Reads it from annotations.
    pub fn read(annotations: &Annotations) -> Option<Self> {
        let [repair, pod, address, primary, timeline, requested_s] = fields(annotations, REPAIR_REQUEST)?;
        Some(Self {
            repair: [Repair::Rewind, Repair::Clone].into_iter().find(|known| known.text() == repair)?,
            pod: pod.to_owned(),
            address: address.parse().ok()?,
            primary: primary.to_owned(),
            timeline: Timeline::parse(timeline)?,
            requested_s: requested_s.parse().ok()?,
        })
    }

    /// Replaces the previous one.
    pub fn write(&self, annotations: &mut Annotations) {
        let Self { repair, pod, address, primary, timeline, requested_s } = self;
        let text = format!("{} {pod} {address} {primary} {} {requested_s}", repair.text(), timeline.text());
        annotations.insert(REPAIR_REQUEST.to_owned(), text);
    }

    /// Removes any request.
    pub fn remove(annotations: &mut Annotations) {
        annotations.remove(REPAIR_REQUEST);
    }
}
