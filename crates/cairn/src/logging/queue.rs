//! The lines that wait for an output stream, and the choice of those that are dropped. No I/O.

use std::collections::VecDeque;

/// A write to a pipe is atomic up to this size, so the lines of another stream or process cannot split a line.
const BATCH_BYTES: usize = 4096;
/// Above this backlog, the more important lines overtake the others.
const IN_ORDER_BYTES: usize = 64 << 10;

/// The logs that share a stream, in the order in which they lose lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Log {
    Access,
    General,
    Audit,
}

impl Log {
    pub const ALL: [Self; 3] = [Self::Access, Self::General, Self::Audit];

    pub fn name(self) -> &'static str {
        match self {
            Self::Access => "access",
            Self::General => "general",
            Self::Audit => "audit",
        }
    }
}

/// A number of lines for each [`Log`].
pub type Counts = [u64; Log::ALL.len()];

pub struct Line {
    pub log: Log,
    pub number: u64,
    pub text: Vec<u8>,
}

impl Line {
    /// The memory that the line occupies. Its slot counts twice, because a deque can have twice the capacity that it needs.
    fn memory(&self) -> usize {
        self.text.capacity() + 2 * size_of::<Self>()
    }
}

pub struct Queue {
    lines: [VecDeque<Line>; Log::ALL.len()],
    bytes: usize,
    bytes_max: usize,
    pub last_number: u64,
    pub dropped: Counts,
}

impl Queue {
    pub fn new(bytes_max: usize) -> Self {
        Self { lines: Default::default(), bytes: 0, bytes_max, last_number: 0, dropped: Counts::default() }
    }

    /// Above the limit, the least important log loses its oldest lines. The audit log loses its newest, so that a caller cannot
    /// push out the line of an earlier change.
    pub fn push(&mut self, log: Log, text: Vec<u8>) {
        self.last_number += 1;
        let line = Line { log, number: self.last_number, text };
        self.bytes += line.memory();
        self.lines[log as usize].push_back(line);
        let [access, general, audit] = &mut self.lines;
        while self.bytes > self.bytes_max
            && let Some(line) = access.pop_front().or_else(|| general.pop_front()).or_else(|| audit.pop_back())
        {
            self.bytes -= line.memory();
            self.dropped[line.log as usize] += 1;
        }
    }

    pub fn oldest(&self) -> Option<&Line> {
        self.lines.iter().filter_map(VecDeque::front).min_by_key(|line| line.number)
    }

    /// The line to write next: the oldest or, under a large backlog, the oldest of the most important log.
    fn next(&self) -> Option<&Line> {
        if self.bytes > IN_ORDER_BYTES { self.lines.iter().rev().find_map(VecDeque::front) } else { self.oldest() }
    }

    /// Takes the lines for one write.
    pub fn take_batch(&mut self) -> Vec<Line> {
        let mut batch = Vec::new();
        let mut length = 0;
        while let Some(next) = self.next() {
            if length > 0 && length + next.text.len() > BATCH_BYTES {
                break;
            }
            let log = next.log;
            let Some(line) = self.lines[log as usize].pop_front() else { break };
            length += line.text.len();
            self.bytes -= line.memory();
            batch.push(line);
        }
        batch
    }

    /// Handles a failed write. Puts the `unwritten` lines back, and then drops every queued line except those of the audit log,
    /// which are kept for a retry.
    pub fn fail(&mut self, unwritten: Vec<Line>) {
        for line in unwritten.into_iter().rev() {
            self.bytes += line.memory();
            self.lines[line.log as usize].push_front(line);
        }
        for line in self.lines[..Log::Audit as usize].iter_mut().flat_map(std::mem::take) {
            self.bytes -= line.memory();
            self.dropped[line.log as usize] += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn numbers(queue: &mut Queue) -> Vec<u64> {
        let batches = std::iter::repeat_with(|| queue.take_batch()).take_while(|batch| !batch.is_empty());
        batches.flatten().map(|line| line.number).collect()
    }

    #[test]
    fn the_audit_log_loses_lines_last_and_keeps_its_oldest() {
        let mut queue = Queue::new(3500);
        let mut push = |log| {
            queue.push(log, vec![0; 1000]);
            queue.dropped
        };
        assert_eq!([Log::Audit, Log::General, Log::Access].map(&mut push), [[0; 3]; 3]);
        let later = [Log::Audit, Log::Access, Log::Audit, Log::General, Log::Audit].map(push);
        assert_eq!(later, [[1, 0, 0], [2, 0, 0], [2, 1, 0], [2, 2, 0], [2, 2, 1]]);
        assert_eq!(numbers(&mut queue), [1, 4, 6]);
    }

    #[test]
    fn lines_keep_their_order_unless_there_is_a_backlog() {
        for (bytes, order) in [(100, [1, 2, 3]), (IN_ORDER_BYTES, [3, 2, 1])] {
            let mut queue = Queue::new(1 << 20);
            for log in Log::ALL {
                queue.push(log, vec![0; bytes]);
            }
            assert_eq!(numbers(&mut queue), order);
        }
    }
}
