//! What buckets have used (ADR 45).

use bytes::Bytes;

use super::StorageClass;
use crate::WallTime;
use crate::codec::{Field, Problem, fields, is_default, read_added, record, write_added};

/// An hour, counted from 1970 in UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Hour(pub u64);

impl Hour {
    /// Its length in milliseconds.
    pub const MILLISECONDS: u64 = 3_600_000;

    /// The hour that contains a time.
    #[must_use]
    pub fn of(time: WallTime) -> Self {
        Self(time.0 / Self::MILLISECONDS)
    }

    /// The first hour of a day that is counted from 1970.
    #[must_use]
    pub fn first_of(day: u64) -> Self {
        Self(day * 24)
    }

    /// When it begins.
    #[must_use]
    pub fn start(self) -> WallTime {
        WallTime(self.0 * Self::MILLISECONDS)
    }

    /// Its day, counted from 1970.
    #[must_use]
    pub fn day(self) -> u64 {
        self.0 / 24
    }

    /// Its number within the day.
    #[must_use]
    pub fn of_day(self) -> u8 {
        (self.0 % 24) as u8
    }
}

/// The length of the periods in a [`MeterRecord`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resolution {
    /// One period for each hour of the day.
    Hours,
    /// One period for the whole day.
    Days,
}

impl Resolution {
    /// How many days before the current one are kept. No 13 months are longer than 397 days.
    #[must_use]
    pub fn days_kept(self) -> u64 {
        match self {
            Self::Hours => 35,
            Self::Days => 397,
        }
    }
}

/// The requests to a bucket, and the bytes of their bodies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Traffic {
    /// `GET` and `HEAD` requests that are not listings.
    pub reads: u64,
    /// `PUT` and `POST` requests that are not deletions.
    pub writes: u64,
    /// Listings of objects, versions, uploads and parts.
    pub lists: u64,
    /// `DELETE` requests and `DeleteObjects`.
    pub deletes: u64,
    /// Bytes of request bodies.
    pub bytes_in: u64,
    /// Bytes of response bodies.
    pub bytes_out: u64,
    /// Bytes of the request bodies that replication sent. It needs store format 4.
    pub bytes_replicated: u64,
}

impl std::ops::AddAssign for Traffic {
    fn add_assign(&mut self, other: Self) {
        self.reads += other.reads;
        self.writes += other.writes;
        self.lists += other.lists;
        self.deletes += other.deletes;
        self.bytes_in += other.bytes_in;
        self.bytes_out += other.bytes_out;
        self.bytes_replicated += other.bytes_replicated;
    }
}

/// A number for each storage class, in the order of [`StorageClass::ALL`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct ByClass(pub [u64; StorageClass::ALL.len()]);

/// The encoding is a bitmap of the classes whose number is not zero, followed by those numbers.
impl Field for ByClass {
    fn write(&self, out: &mut Vec<u8>) {
        let mut bits = 0_u8;
        for (class, number) in self.0.iter().enumerate() {
            if *number > 0 {
                bits |= 1 << class;
            }
        }
        out.push(bits);
        for number in self.0.iter().filter(|number| **number > 0) {
            number.write(out);
        }
    }

    fn read(from: &mut Bytes) -> Result<Self, Problem> {
        let bits = u8::read(from)?;
        let mut all = Self::default();
        for (class, number) in all.0.iter_mut().enumerate() {
            if (bits >> class) & 1 == 0 {
                continue;
            }
            *number = u64::read(from)?;
            // A zero is never written, so it would be a non-canonical encoding.
            if *number == 0 {
                return Err(Problem::Value("a storage class"));
            }
        }
        Ok(all)
    }
}

/// The stored bytes, or byte-hours, that belong to no storage class. They need store format 4.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct OtherBytes {
    /// The data of a bucket in the trash.
    pub trash: u64,
    /// See [`super::Size::metadata`].
    pub metadata: u64,
}

/// What a bucket used in one hour or day.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Meter {
    /// Its requests.
    pub traffic: Traffic,
    /// Its size over time.
    pub byte_hours: ByClass,
    /// The rest of its size over time.
    pub other_byte_hours: OtherBytes,
}

/// The size of a bucket at one time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct SizeSample {
    /// When it was read.
    pub time: WallTime,
    /// The bytes of each class.
    pub bytes: ByClass,
    /// The other bytes.
    pub other: OtherBytes,
}

/// What a bucket used on one day. It has the names, because it outlives the bucket and the tenant.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct MeterRecord {
    /// The tenant's name; empty if it was deleted before the first count of the day.
    pub tenant: String,
    /// The bucket's latest name.
    pub bucket: String,
    /// The periods with their first hour, in ascending order.
    pub periods: Vec<(u8, Meter)>,
    /// The latest size, at [`Resolution::Hours`].
    pub sample: Option<SizeSample>,
}

impl MeterRecord {
    /// The period that begins at this hour of the day. It is added if necessary.
    pub fn period(&mut self, hour: u8) -> &mut Meter {
        let index = self.periods.binary_search_by_key(&hour, |(own, _)| *own).unwrap_or_else(|index| {
            self.periods.insert(index, (hour, Meter::default()));
            index
        });
        &mut self.periods[index].1
    }

    /// The fields that store format 4 has added to each period, and those that it has added to the sample. The list for the
    /// periods is empty if all of its values would be zero.
    fn added(&self) -> (Vec<(u64, OtherBytes)>, OtherBytes) {
        let periods = self.periods.iter().map(|(_, meter)| (meter.traffic.bytes_replicated, meter.other_byte_hours));
        let mut periods: Vec<_> = periods.collect();
        if periods.iter().all(is_default) {
            periods.clear();
        }
        (periods, self.sample.unwrap_or_default().other)
    }
}

impl Field for MeterRecord {
    fn write(&self, out: &mut Vec<u8>) {
        self.tenant.write(out);
        self.bucket.write(out);
        self.periods.write(out);
        self.sample.write(out);
        write_added(&self.added(), out);
    }

    fn read(from: &mut Bytes) -> Result<Self, Problem> {
        let (tenant, bucket) = Field::read(from)?;
        let mut record = Self { tenant, bucket, periods: Field::read(from)?, sample: Field::read(from)? };
        let (of_periods, of_sample): (Vec<(u64, OtherBytes)>, OtherBytes) = read_added(from)?;
        for ((_, meter), own) in record.periods.iter_mut().zip(&of_periods) {
            (meter.traffic.bytes_replicated, meter.other_byte_hours) = *own;
        }
        if let Some(sample) = &mut record.sample {
            sample.other = of_sample;
        }
        // Only the encoding that `write` produces is valid.
        if record.added() == (of_periods, of_sample) { Ok(record) } else { Err(Problem::Long) }
    }
}

fields!(Traffic { reads, writes, lists, deletes, bytes_in, bytes_out }..Self::default());
fields!(Meter { traffic, byte_hours }..Self::default());
fields!(SizeSample { time, bytes }..Self::default());
fields!(OtherBytes { trash, metadata });
record!(MeterRecord, "meter");
record!(ByClass, "bytes by storage class");

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::Record as _;
    use crate::records::tests::assert_encoding;

    /// Invariant 8: the first bytes are store format 3.
    #[test]
    fn meters_keep_their_encoding() {
        let bytes = ByClass([7, 0, 0, 0, 0, 9, 0, 0]);
        let traffic = Traffic { reads: 1, writes: 2, lists: 3, deletes: 4, bytes_in: 5, bytes_out: 6, bytes_replicated: 0 };
        let mut record = MeterRecord {
            tenant: "t".to_owned(),
            bucket: "b".to_owned(),
            periods: vec![(23, Meter { traffic, byte_hours: bytes, ..Meter::default() })],
            sample: Some(SizeSample { time: WallTime(8), ..SizeSample::default() }),
        };
        let released = [1, 1, b't', 1, b'b', 1, 23, 1, 2, 3, 4, 5, 6, 0b10_0001, 7, 9, 1, 8, 0];
        assert_encoding(&record, &released);
        record.period(23).traffic.bytes_replicated = 10;
        record.period(23).other_byte_hours.trash = 11;
        record.sample.as_mut().unwrap().other.metadata = 12;
        assert_eq!(record.encode(), [&released[..], &[1, 10, 11, 0, 0, 12]].concat());
        assert_eq!(MeterRecord::decode(&record.encode()), Ok(record));
    }
}
