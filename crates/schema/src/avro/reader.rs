//! Walks Avro's binary encoding along a schema, and builds no value. Validation and the display both read with it, so
//! they agree on what the bytes mean. It does not recurse, since a recursive schema allows values of any depth.

use super::model::{Body, Field, Model, Primitive, Type};
use crate::budget::{Budget, Limit};
use crate::error::{Problem, path_text};
use crate::limits::VALUE_LEVELS_MAX;

/// A value without parts.
#[derive(Clone, Copy, Debug)]
pub(super) enum Scalar<'a> {
    Null,
    Boolean(bool),
    Integer(i64),
    Float(f32),
    Double(f64),
    /// The value of `bytes` or of a fixed type.
    Bytes(&'a [u8]),
    /// A string, which may not be UTF-8.
    String(&'a [u8]),
    Symbol(&'a str),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Container {
    Record,
    Array,
    Map,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Event<'a> {
    /// `declared` is the union of which `of` is a branch, or else `of` itself.
    Scalar {
        value: Scalar<'a>,
        of: &'a Type,
        declared: &'a Type,
    },
    Open(Container),
    /// The value of this field of a record follows.
    Field(&'a str),
    /// An item of an array follows.
    Item,
    /// The value under this key of a map follows. The key may not be UTF-8.
    Key(&'a [u8]),
    Close(Container),
}

/// Why bytes are no value of their schema.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(super) enum Flaw {
    #[error("the data ends too early")]
    Truncated,
    #[error("a number is too large for its type")]
    Overflow,
    #[error("{0} is not a boolean")]
    NoBoolean(u8),
    #[error("the length {0} is negative")]
    NegativeLength(i64),
    #[error("the string is not UTF-8")]
    NoUtf8,
    #[error("the enum has no symbol {0}")]
    NoSymbol(i64),
    #[error("the union has no branch {0}")]
    NoBranch(i64),
    #[error("{0} bytes are left after the value that the schema describes")]
    TrailingBytes(usize),
    #[error(transparent)]
    Limit(#[from] Limit),
}

/// The bytes that are not read yet.
pub(super) struct Input<'a>(pub(super) &'a [u8]);

impl<'a> Input<'a> {
    /// Reads a zigzag varint of at most `BITS` bits. Java and Python both ignore further bits in the tenth byte of a
    /// `long`, but disagree about those of an `int`.
    #[inline]
    fn number<const BITS: u32>(&mut self) -> Result<i64, Flaw> {
        let mut zigzag = 0_u64;
        for shift in (0..BITS).step_by(7) {
            let [byte] = self.array()?;
            if BITS < 64 && BITS - shift < 7 && byte >> (BITS - shift) != 0 {
                break;
            }
            zigzag |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed());
            }
        }
        Err(Flaw::Overflow)
    }

    #[inline]
    pub(super) fn long(&mut self) -> Result<i64, Flaw> {
        self.number::<64>()
    }

    #[inline]
    pub(super) fn bytes(&mut self) -> Result<&'a [u8], Flaw> {
        let length = self.long()?;
        self.take(usize::try_from(length).map_err(|_| Flaw::NegativeLength(length))?)
    }

    #[inline]
    fn take(&mut self, length: usize) -> Result<&'a [u8], Flaw> {
        self.0.split_off(..length).ok_or(Flaw::Truncated)
    }

    #[inline]
    fn array<const N: usize>(&mut self) -> Result<[u8; N], Flaw> {
        let (taken, rest) = self.0.split_first_chunk().ok_or(Flaw::Truncated)?;
        self.0 = rest;
        Ok(*taken)
    }

    /// Reads the index of a branch or a symbol, and returns that one of `choices`.
    #[inline]
    fn choice<'c, T>(&mut self, choices: &'c [T], flaw: fn(i64) -> Flaw) -> Result<&'c T, Flaw> {
        let index = self.number::<32>()?;
        usize::try_from(index).ok().and_then(|index| choices.get(index)).ok_or_else(|| flaw(index))
    }

    /// Reads how many items the next block of an array or a map has. A negative count is followed by the block's size.
    #[inline]
    fn block(&mut self) -> Result<u64, Flaw> {
        let count = self.long()?;
        if count < 0 {
            self.long()?;
        }
        Ok(count.unsigned_abs())
    }

    #[inline]
    fn primitive(&mut self, primitive: Primitive) -> Result<Scalar<'a>, Flaw> {
        Ok(match primitive {
            Primitive::Null => Scalar::Null,
            Primitive::Boolean => match self.array()? {
                [byte @ (0 | 1)] => Scalar::Boolean(byte == 1),
                [byte] => return Err(Flaw::NoBoolean(byte)),
            },
            Primitive::Int => Scalar::Integer(self.number::<32>()?),
            Primitive::Long => Scalar::Integer(self.long()?),
            Primitive::Float => Scalar::Float(f32::from_le_bytes(self.array()?)),
            Primitive::Double => Scalar::Double(f64::from_le_bytes(self.array()?)),
            Primitive::Bytes => Scalar::Bytes(self.bytes()?),
            Primitive::String => Scalar::String(self.bytes()?),
        })
    }
}

/// A container whose end has not been read.
enum Level<'a> {
    /// `begun` counts the fields whose values have begun.
    Record { fields: &'a [Field], begun: usize },
    /// `left` counts the items that are left in the current block.
    Blocks { container: Container, of: &'a Type, left: u64, begun: usize },
}

struct Reader<'a, 'b, F> {
    model: &'a Model,
    input: Input<'a>,
    levels: Vec<Level<'a>>,
    budget: &'b mut Budget,
    on_event: F,
}

/// Reads `data` as one value of the schema, and passes its parts to `on_event`.
pub(super) fn read<'a>(
    model: &'a Model,
    data: &'a [u8],
    budget: &mut Budget,
    on_event: impl FnMut(Event<'a>, &mut Budget) -> Result<(), Flaw>,
) -> Result<(), Problem> {
    let mut reader = Reader { model, input: Input(data), levels: Vec::with_capacity(8), budget, on_event };
    reader.all().map_err(|flaw| reader.explain(flaw))
}

impl<'a, F: FnMut(Event<'a>, &mut Budget) -> Result<(), Flaw>> Reader<'a, '_, F> {
    fn all(&mut self) -> Result<(), Flaw> {
        self.budget.spend(self.input.0.len() / 64)?;
        let mut next = Some(&self.model.root);
        while let Some(declared) = next {
            self.budget.spend(1)?;
            self.begin(declared)?;
            next = self.advance()?;
        }
        if self.input.0.is_empty() { Ok(()) } else { Err(Flaw::TrailingBytes(self.input.0.len())) }
    }

    #[inline]
    fn emit(&mut self, event: Event<'a>) -> Result<(), Flaw> {
        (self.on_event)(event, self.budget)
    }

    /// Reads a scalar, or opens a container.
    #[inline]
    fn begin(&mut self, declared: &'a Type) -> Result<(), Flaw> {
        let mut of = declared;
        let value = loop {
            match of {
                Type::Union(branches) => of = self.input.choice(branches, Flaw::NoBranch)?,
                Type::Primitive(primitive, _) => break self.input.primitive(*primitive)?,
                Type::Array(of, _) => return self.open_blocks(Container::Array, of),
                Type::Map(of, _) => return self.open_blocks(Container::Map, of),
                Type::Named(index) => match &self.model.definitions[*index].body {
                    Body::Enum(body) => {
                        break Scalar::Symbol(self.input.choice(&body.symbols, Flaw::NoSymbol)?);
                    }
                    Body::Fixed(size) => break Scalar::Bytes(self.input.take(*size)?),
                    Body::Record(record) => {
                        return self
                            .open(Container::Record, Level::Record { fields: &record.fields, begun: 0 });
                    }
                },
            }
        };
        self.emit(Event::Scalar { value, of, declared })
    }

    fn open_blocks(&mut self, container: Container, of: &'a Type) -> Result<(), Flaw> {
        self.open(container, Level::Blocks { container, of, left: 0, begun: 0 })
    }

    #[inline]
    fn open(&mut self, container: Container, level: Level<'a>) -> Result<(), Flaw> {
        if self.levels.len() == VALUE_LEVELS_MAX {
            return Err(self.budget.exceed(Limit::Levels).into());
        }
        self.levels.push(level);
        self.emit(Event::Open(container))
    }

    /// Closes the containers that are complete, and returns the type of the next value, if there is one.
    #[inline]
    fn advance(&mut self) -> Result<Option<&'a Type>, Flaw> {
        loop {
            let closed = match self.levels.last_mut() {
                None => return Ok(None),
                Some(Level::Record { fields, begun }) => {
                    if let Some(field) = fields.get(*begun) {
                        *begun += 1;
                        return self.emit(Event::Field(&field.name)).map(|()| Some(&field.of));
                    }
                    Container::Record
                }
                Some(Level::Blocks { container, of, left, begun }) => {
                    if *left == 0 {
                        *left = self.input.block()?;
                    }
                    if *left > 0 {
                        *left -= 1;
                        *begun += 1;
                        let of = *of;
                        let event = if *container == Container::Map {
                            Event::Key(self.input.bytes()?)
                        } else {
                            Event::Item
                        };
                        return self.emit(event).map(|()| Some(of));
                    }
                    *container
                }
            };
            self.levels.pop();
            self.emit(Event::Close(closed))?;
        }
    }

    #[cold]
    fn explain(&self, flaw: Flaw) -> Problem {
        if let Flaw::Limit(limit) = flaw {
            return limit.into();
        }
        let steps = self.levels.iter().filter_map(|level| match level {
            Level::Record { fields, begun } => Some(format!(".{:.100}", fields[begun.checked_sub(1)?].name)),
            Level::Blocks { begun, .. } => Some(format!("[{}]", begun.checked_sub(1)?)),
        });
        Problem::Invalid(format!("{}{flaw}", path_text(steps)))
    }
}

/// Checks that `data` is one value of the schema. Logical types are not checked, as in Java's generic reader.
pub(super) fn check(model: &Model, data: &[u8], budget: &mut Budget) -> Result<(), Problem> {
    read(model, data, budget, |event, _| match event {
        Event::Scalar { value: Scalar::String(text), .. } | Event::Key(text)
            if !text.is_ascii() && str::from_utf8(text).is_err() =>
        {
            Err(Flaw::NoUtf8)
        }
        _ => Ok(()),
    })
}
