//! The binary encoding of the catalog's records.
//!
//! A record starts with a one-byte format number, followed by its fields in order, without names. Integers are LEB128 varints,
//! and strings and byte strings are length-prefixed. A change to a record takes the next format number and keeps the older
//! formats readable. The tests decode fixtures of every released format (invariant 8).
//!
//! There is no serialization framework, for three reasons. Listings decode thousands of rows but need only the first half of each
//! ([`crate::records::VersionSummary`]). Long values are sliced out of the row without a copy. And a harmless-looking edit to a
//! type cannot change the format.
//!
//! Decoding never panics, and trailing bytes are an error. Encodings are canonical: a decoded record encodes to the same bytes.

use bytes::{Buf, Bytes};

/// A record that is corrupt or was written by a newer version.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("corrupt {record} record: {problem}")]
pub struct DecodeError {
    /// The type of the record.
    pub record: &'static str,
    /// What is wrong with it.
    pub problem: Problem,
}

/// See [`DecodeError`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    /// The bytes end in the middle of a field.
    #[error("it is truncated")]
    Short,
    /// Bytes follow the last field.
    #[error("it has trailing bytes")]
    Long,
    /// The format number is unknown.
    #[error("this version of Cairn does not know format {0}")]
    Format(u8),
    /// A field has an invalid value.
    #[error("the value of {0} is invalid")]
    Value(&'static str),
}

/// A value that can be encoded as part of a record.
pub trait Field: Sized {
    /// Appends the field.
    fn write(&self, out: &mut Vec<u8>);
    /// Consumes the field from the start of `from`.
    fn read(from: &mut Bytes) -> Result<Self, Problem>;
}

/// The value of a row: a format number and fields.
pub trait Record: Sized {
    /// The record's name in errors.
    const NAME: &'static str;
    /// The newest format.
    const FORMAT: u8;

    /// The format that [`Record::encode`] writes: the oldest one that can represent this value, so that older versions can read
    /// whatever they support.
    fn format(&self) -> u8 {
        Self::FORMAT
    }

    /// Appends the fields, without the format number.
    fn write_fields(&self, out: &mut Vec<u8>);
    /// Consumes the fields of a record of this format.
    fn read_fields(format: u8, from: &mut Bytes) -> Result<Self, Problem>;

    /// The record's bytes.
    fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(128);
        out.push(self.format());
        self.write_fields(&mut out);
        Bytes::from(out)
    }

    /// Decodes a record of any known format.
    fn decode(bytes: &Bytes) -> Result<Self, DecodeError> {
        let mut from = bytes.clone();
        let mut read = || {
            let format = take_byte(&mut from)?;
            let record = Self::read_fields(format, &mut from)?;
            if from.is_empty() { Ok(record) } else { Err(Problem::Long) }
        };
        read().map_err(|problem| DecodeError { record: Self::NAME, problem })
    }
}

/// Implements [`Field`] for a struct. The order given here is the order on disk.
///
/// The fields after `;` were added by a later store format. They are omitted while all have their default values, so that older
/// versions can read the record until then (U1). Such a struct must be the last part of its record.
///
/// With `..`, the other fields are left out and read as their defaults. The enclosing record stores them.
macro_rules! fields {
    ($type:ty { $($field:ident),* $(,)? $(; $($added:ident),+)? } $(.. $rest:expr)?) => {
        impl $crate::codec::Field for $type {
            fn write(&self, out: &mut Vec<u8>) {
                $($crate::codec::Field::write(&self.$field, out);)*
                $(if !($($crate::codec::is_default(&self.$added))&&+) {
                    $($crate::codec::Field::write(&self.$added, out);)+
                })?
            }

            #[allow(unused_mut, reason = "only added fields are assigned")]
            fn read(from: &mut bytes::Bytes) -> Result<Self, $crate::codec::Problem> {
                let mut all = Self { $($field: $crate::codec::Field::read(from)?,)* $($($added: Default::default(),)+)? $(..$rest)? };
                $(if !from.is_empty() {
                    $(all.$added = $crate::codec::Field::read(from)?;)+
                    // Added fields are never written if all have their defaults, so this would be a non-canonical encoding.
                    if $($crate::codec::is_default(&all.$added))&&+ {
                        return Err($crate::codec::Problem::Long);
                    }
                })?
                Ok(all)
            }
        }
    };
}

pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Appends a record's last field, which a later store format has added. A default value is omitted, as in `fields!`.
pub(crate) fn write_added<T: Field + Default + PartialEq>(value: &T, out: &mut Vec<u8>) {
    if !is_default(value) {
        value.write(out);
    }
}

/// The inverse of [`write_added`].
pub(crate) fn read_added<T: Field + Default + PartialEq>(from: &mut Bytes) -> Result<T, Problem> {
    if from.is_empty() {
        return Ok(T::default());
    }
    let value = T::read(from)?;
    // A default value is never written, so it would be a non-canonical encoding.
    if is_default(&value) { Err(Problem::Long) } else { Ok(value) }
}

/// Implements [`Record`] for a [`Field`] that has only format 1.
macro_rules! record {
    ($type:ty, $name:literal) => {
        impl $crate::codec::Record for $type {
            const NAME: &'static str = $name;
            const FORMAT: u8 = 1;

            fn write_fields(&self, out: &mut Vec<u8>) {
                $crate::codec::Field::write(self, out);
            }

            fn read_fields(format: u8, from: &mut bytes::Bytes) -> Result<Self, $crate::codec::Problem> {
                match format {
                    1 => $crate::codec::Field::read(from),
                    other => Err($crate::codec::Problem::Format(other)),
                }
            }
        }
    };
}

/// Implements [`Field`] for an enum: the variant's number as one byte, then its fields in the order given here.
macro_rules! numbered {
    ($type:ty, $name:literal { $($number:literal => $variant:ident $(($value:ident))? $({ $($field:ident),* })?),* $(,)? }) => {
        impl $crate::codec::Field for $type {
            fn write(&self, out: &mut Vec<u8>) {
                match self {
                    $(Self::$variant $(($value))? $({ $($field),* })? => {
                        out.push($number);
                        $($crate::codec::Field::write($value, out);)?
                        $($($crate::codec::Field::write($field, out);)*)?
                    })*
                }
            }

            fn read(from: &mut bytes::Bytes) -> Result<Self, $crate::codec::Problem> {
                match $crate::codec::take_byte(from)? {
                    $($number => {
                        $(let $value = $crate::codec::Field::read(from)?;)?
                        $($(let $field = $crate::codec::Field::read(from)?;)*)?
                        Ok(Self::$variant $(($value))? $({ $($field),* })?)
                    })*
                    _ => Err($crate::codec::Problem::Value($name)),
                }
            }
        }
    };
}

/// Implements [`Field`] for types that are encoded as the one value that they wrap.
macro_rules! transparent {
    ($($type:ty),*) => {$(
        impl $crate::codec::Field for $type {
            fn write(&self, out: &mut Vec<u8>) {
                $crate::codec::Field::write(&self.0, out);
            }

            fn read(from: &mut bytes::Bytes) -> Result<Self, $crate::codec::Problem> {
                $crate::codec::Field::read(from).map(Self)
            }
        }
    )*};
}

/// Implements [`Field`] for a validated name, which is encoded as a string.
macro_rules! validated {
    ($type:ty, $name:literal) => {
        impl $crate::codec::Field for $type {
            fn write(&self, out: &mut Vec<u8>) {
                $crate::codec::write_bytes(self.as_str().as_bytes(), out);
            }

            fn read(from: &mut bytes::Bytes) -> Result<Self, $crate::codec::Problem> {
                let bytes: bytes::Bytes = $crate::codec::Field::read(from)?;
                $crate::codec::text(&bytes)?.parse().map_err(|_| $crate::codec::Problem::Value($name))
            }
        }
    };
}

pub(crate) use {fields, numbered, record, transparent, validated};

/// Appends a byte string with its length.
pub(crate) fn write_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    (bytes.len() as u64).write(out);
    out.extend_from_slice(bytes);
}

pub(crate) fn text(bytes: &[u8]) -> Result<&str, Problem> {
    std::str::from_utf8(bytes).map_err(|_| Problem::Value("a string"))
}

/// Consumes one byte.
pub(crate) fn take_byte(from: &mut Bytes) -> Result<u8, Problem> {
    let byte = *from.first().ok_or(Problem::Short)?;
    from.advance(1);
    Ok(byte)
}

/// Consumes `length` bytes without a copy.
fn take(from: &mut Bytes, length: usize) -> Result<Bytes, Problem> {
    if length > from.len() { Err(Problem::Short) } else { Ok(from.split_to(length)) }
}

impl Field for u64 {
    fn write(&self, out: &mut Vec<u8>) {
        let mut rest = *self;
        while rest >= 0x80 {
            out.push((rest & 0x7f) as u8 | 0x80);
            rest >>= 7;
        }
        out.push(rest as u8);
    }

    fn read(from: &mut Bytes) -> Result<Self, Problem> {
        let mut value = 0;
        for shift in (0..64).step_by(7) {
            let byte = take_byte(from)?;
            let bits = u64::from(byte & 0x7f);
            // The tenth byte holds only the top bit.
            if shift == 63 && bits > 1 {
                return Err(Problem::Value("a number"));
            }
            value |= bits << shift;
            if byte & 0x80 == 0 {
                // A final zero byte would be a non-canonical encoding.
                return if byte == 0 && shift > 0 { Err(Problem::Value("a number")) } else { Ok(value) };
            }
        }
        Err(Problem::Value("a number"))
    }
}

impl Field for u32 {
    fn write(&self, out: &mut Vec<u8>) {
        u64::from(*self).write(out);
    }

    fn read(from: &mut Bytes) -> Result<Self, Problem> {
        u32::try_from(u64::read(from)?).map_err(|_| Problem::Value("a number"))
    }
}

impl Field for u8 {
    fn write(&self, out: &mut Vec<u8>) {
        out.push(*self);
    }

    fn read(from: &mut Bytes) -> Result<Self, Problem> {
        take_byte(from)
    }
}

impl Field for bool {
    fn write(&self, out: &mut Vec<u8>) {
        out.push(u8::from(*self));
    }

    fn read(from: &mut Bytes) -> Result<Self, Problem> {
        match take_byte(from)? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(Problem::Value("a boolean")),
        }
    }
}

impl Field for Bytes {
    fn write(&self, out: &mut Vec<u8>) {
        write_bytes(self, out);
    }

    fn read(from: &mut Bytes) -> Result<Self, Problem> {
        let length = usize::try_from(u64::read(from)?).map_err(|_| Problem::Short)?;
        take(from, length)
    }
}

impl Field for String {
    fn write(&self, out: &mut Vec<u8>) {
        write_bytes(self.as_bytes(), out);
    }

    fn read(from: &mut Bytes) -> Result<Self, Problem> {
        text(&Bytes::read(from)?).map(str::to_owned)
    }
}

impl<const LENGTH: usize> Field for [u8; LENGTH] {
    fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self);
    }

    fn read(from: &mut Bytes) -> Result<Self, Problem> {
        let bytes = take(from, LENGTH)?;
        <[u8; LENGTH]>::try_from(bytes.as_ref()).map_err(|_| Problem::Short)
    }
}

impl<T: Field> Field for Option<T> {
    fn write(&self, out: &mut Vec<u8>) {
        self.is_some().write(out);
        if let Some(value) = self {
            value.write(out);
        }
    }

    fn read(from: &mut Bytes) -> Result<Self, Problem> {
        if bool::read(from)? { T::read(from).map(Some) } else { Ok(None) }
    }
}

impl<T: Field> Field for Vec<T> {
    fn write(&self, out: &mut Vec<u8>) {
        (self.len() as u64).write(out);
        for value in self {
            value.write(out);
        }
    }

    fn read(from: &mut Bytes) -> Result<Self, Problem> {
        let count = usize::try_from(u64::read(from)?).map_err(|_| Problem::Short)?;
        // Every value takes at least one byte, so a corrupt count cannot cause an allocation beyond the row's length.
        if count > from.len() {
            return Err(Problem::Short);
        }
        (0..count).map(|_| T::read(from)).collect()
    }
}

impl<A: Field, B: Field> Field for (A, B) {
    fn write(&self, out: &mut Vec<u8>) {
        self.0.write(out);
        self.1.write(out);
    }

    fn read(from: &mut Bytes) -> Result<Self, Problem> {
        Ok((A::read(from)?, B::read(from)?))
    }
}
