//! Replicated lists of numbers: the smallest state machine that reveals every lost, duplicated or reordered command.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use cairn_catalog::embedded::keyvalue::{KeyValue, KeyValueError, Table, Write};
use cairn_catalog::embedded::log::sequencer::{Context, Machine};
use cairn_types::{Incarnation, ZoneIndex};

pub const LISTS: Table = Table::new(1);
pub const INCARNATIONS: Table = Table::new(2);

/// Appends a number to a list. The outcome is the previous list.
pub struct Append {
    pub list: u8,
    pub number: u32,
}

pub struct Lists;

pub struct PendingWrites {
    state: Arc<dyn KeyValue>,
    changed: BTreeMap<(Table, Bytes), Bytes>,
}

pub fn decode(value: &[u8]) -> Vec<u32> {
    value.as_chunks().0.iter().copied().map(u32::from_le_bytes).collect()
}

pub fn read(state: &dyn KeyValue, list: u8) -> Result<Vec<u32>, KeyValueError> {
    Ok(state.get(LISTS, &[list])?.map_or_default(|value| decode(&value)))
}

impl Machine for Lists {
    type Command = Append;
    type Outcome = Vec<u32>;
    type Batch = PendingWrites;

    fn begin(&self, state: Arc<dyn KeyValue>, _context: Context) -> PendingWrites {
        PendingWrites { state, changed: BTreeMap::new() }
    }

    fn evaluate(&self, batch: &mut PendingWrites, command: &Append) -> Result<Vec<u32>, KeyValueError> {
        let key = (LISTS, Bytes::copy_from_slice(&[command.list]));
        let before = match batch.changed.get(&key) {
            Some(value) => value.clone(),
            None => batch.state.get(LISTS, &key.1)?.unwrap_or_default(),
        };
        let mut after = before.to_vec();
        after.extend_from_slice(&command.number.to_le_bytes());
        batch.changed.insert(key, Bytes::from(after));
        Ok(decode(&before))
    }

    fn retire(&self, batch: &mut PendingWrites, zone: ZoneIndex, incarnation: Incarnation) -> Result<(), KeyValueError> {
        let value = Bytes::copy_from_slice(&incarnation.0.to_le_bytes());
        batch.changed.insert((INCARNATIONS, Bytes::copy_from_slice(&[zone.0])), value);
        Ok(())
    }

    fn size_bytes(&self, batch: &PendingWrites) -> usize {
        batch.changed.values().map(Bytes::len).sum()
    }

    fn finish(&self, batch: PendingWrites) -> Vec<Write> {
        batch.changed.into_iter().map(|((table, key), value)| Write::Put { table, key, value }).collect()
    }
}

/// A state machine that stores bodies, as the catalog does for small objects. It underestimates their size, so the log must
/// detect an oversized batch itself.
pub struct Bodies;

pub struct Body {
    pub key: Bytes,
    pub value: Bytes,
}

impl Machine for Bodies {
    type Command = Body;
    type Outcome = ();
    type Batch = Vec<Write>;

    fn begin(&self, _state: Arc<dyn KeyValue>, _context: Context) -> Vec<Write> {
        Vec::new()
    }
    fn evaluate(&self, batch: &mut Vec<Write>, command: &Body) -> Result<(), KeyValueError> {
        batch.push(Write::Put { table: Table::new(1), key: command.key.clone(), value: command.value.clone() });
        Ok(())
    }
    fn retire(&self, _batch: &mut Vec<Write>, _zone: ZoneIndex, _incarnation: Incarnation) -> Result<(), KeyValueError> {
        Ok(())
    }
    fn size_bytes(&self, batch: &Vec<Write>) -> usize {
        batch.len() * 1000
    }
    fn finish(&self, batch: Vec<Write>) -> Vec<Write> {
        batch
    }
}
