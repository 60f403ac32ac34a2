//! The compact encoding of one series over one time span.
//!
//! Values become integers in a unit that holds them exactly, and only the residual of a prediction
//! is written: the delta, or the delta of deltas. A zero precedes a run length, of values that were
//! as predicted or of empty slots.

use crate::varint;

/// Bits for the kind of a run length.
const KIND_BITS: u32 = 1;
/// Integers beyond it are not exact in floating-point numbers. Internal.
const EXACT_MAX: f64 = 9_007_199_254_740_992.0;

/// How values become integers. The first unit that holds all values of a column is used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ValueUnit {
    /// Of memory, 4 KiB each.
    Pages,
    Whole,
    /// The kernel counts CPU time in them.
    Hundredths,
    Millionths,
    Billionths,
    /// The bits of the floating-point number.
    Bits,
}

const UNITS: [ValueUnit; 6] = [
    ValueUnit::Pages,
    ValueUnit::Whole,
    ValueUnit::Hundredths,
    ValueUnit::Millionths,
    ValueUnit::Billionths,
    ValueUnit::Bits,
];

impl ValueUnit {
    /// None if the unit does not hold the number exactly.
    fn count(self, value: f64) -> Option<i64> {
        let scaled = match self {
            Self::Bits => return Some(value.to_bits().cast_signed()),
            Self::Pages => value / 4096.0,
            Self::Whole => value,
            Self::Hundredths => value * 1e2,
            Self::Millionths => value * 1e6,
            Self::Billionths => value * 1e9,
        };
        let count = scaled.round();
        if count.is_nan() || count.abs() > EXACT_MAX {
            return None;
        }
        let count = count as i64;
        (self.value(count).to_bits() == value.to_bits()).then_some(count)
    }

    fn value(self, count: i64) -> f64 {
        match self {
            Self::Bits => f64::from_bits(count.cast_unsigned()),
            Self::Pages => count as f64 * 4096.0,
            Self::Whole => count as f64,
            Self::Hundredths => count as f64 / 1e2,
            Self::Millionths => count as f64 / 1e6,
            Self::Billionths => count as f64 / 1e9,
        }
    }
}

/// Predicts the next value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Predictor {
    /// Whether the last delta is expected again, as for a counter.
    steady: bool,
    /// Whether the values are raw bits, of which only the leading ones differ.
    bits: bool,
    last: i64,
    difference: i64,
}

impl Predictor {
    /// The residual that is written for a value: 0 if it is as predicted.
    fn residual(self, count: i64) -> u64 {
        if self.bits {
            return (count ^ self.last).cast_unsigned().reverse_bits();
        }
        let expected = self.last.wrapping_add(if self.steady { self.difference } else { 0 });
        let by = count.wrapping_sub(expected);
        ((by << 1) ^ (by >> 63)).cast_unsigned()
    }

    fn count(self, residual: u64) -> i64 {
        if self.bits {
            return residual.reverse_bits().cast_signed() ^ self.last;
        }
        let expected = self.last.wrapping_add(if self.steady { self.difference } else { 0 });
        let by = (residual >> 1).cast_signed() ^ -((residual & 1).cast_signed());
        expected.wrapping_add(by)
    }

    fn update(&mut self, count: i64) {
        self.difference = count.wrapping_sub(self.last);
        self.last = count;
    }
}

/// A column that is being written.
#[derive(Debug, Clone)]
pub(crate) struct Column {
    /// The first byte is twice the unit, plus whether the predictor is steady.
    bytes: Vec<u8>,
    unit: ValueUnit,
    predictor: Predictor,
    /// The slot after the last value.
    next: u32,
    /// Values as predicted that are not written yet.
    expected: u32,
}

impl Default for Column {
    fn default() -> Self {
        Self::new(ValueUnit::Pages, false)
    }
}

impl Column {
    fn new(unit: ValueUnit, steady: bool) -> Self {
        let head = (unit as u8) << 1 | u8::from(steady);
        let predictor = Predictor { steady, bits: unit == ValueUnit::Bits, ..Predictor::default() };
        Self { bytes: vec![head], unit, predictor, next: 0, expected: 0 }
    }

    /// Appends a value. Returns false, and changes nothing, if there is already one in that slot or
    /// a later one.
    pub(crate) fn push(&mut self, slot: u32, value: f64) -> bool {
        if slot < self.next {
            return false;
        }
        let count = match self.unit.count(value) {
            Some(count) => count,
            None => {
                // Once a column has its unit, it keeps it, except for a few odd numbers.
                let finer = UNITS.iter().skip(self.unit as usize + 1);
                let all = |unit: &&ValueUnit| {
                    unit.count(value).is_some()
                        && self.samples().all(|(_, value)| unit.count(value).is_some())
                };
                let unit = finer.copied().find(|unit| all(&unit)).unwrap_or(ValueUnit::Bits);
                *self = Self::of(unit, self.predictor.steady, self.samples());
                unit.count(value).unwrap_or_default()
            }
        };
        if slot > self.next {
            self.flush_run();
            self.count(slot - self.next, true);
        }
        match self.predictor.residual(count) {
            0 => self.expected += 1,
            residual => {
                self.flush_run();
                varint::put(&mut self.bytes, residual);
            }
        }
        self.predictor.update(count);
        self.next = slot + 1;
        true
    }

    fn of(unit: ValueUnit, steady: bool, numbers: impl Iterator<Item = (u32, f64)>) -> Self {
        let mut column = Self::new(unit, steady);
        for (slot, value) in numbers {
            column.push(slot, value);
        }
        column
    }

    fn flush_run(&mut self) {
        if self.expected > 0 {
            let count = std::mem::take(&mut self.expected);
            self.count(count, false);
        }
    }

    fn count(&mut self, count: u32, empty: bool) {
        self.bytes.push(0);
        varint::put(&mut self.bytes, u64::from(count - 1) << KIND_BITS | u64::from(empty));
    }

    /// All values with their slots.
    pub(crate) fn samples(&self) -> impl Iterator<Item = (u32, f64)> {
        ColumnDecoder {
            bytes: &self.bytes[1..],
            unit: self.unit,
            expected: self.expected,
            ..self.begin()
        }
    }

    fn begin(&self) -> ColumnDecoder<'static> {
        let Predictor { steady, bits, .. } = self.predictor;
        let predictor = Predictor { steady, bits, ..Predictor::default() };
        ColumnDecoder { bytes: &[], unit: self.unit, predictor, slot: 0, run: 0, expected: 0 }
    }

    /// The bytes for a file: the shortest encoding of the same values.
    pub(crate) fn sealed(&self) -> Vec<u8> {
        let whole = |mut column: Self| {
            column.flush_run();
            column.bytes
        };
        let unit = UNITS
            .into_iter()
            .find(|unit| self.samples().all(|(_, value)| unit.count(value).is_some()))
            .unwrap_or(ValueUnit::Bits);
        let flat = whole(Self::of(unit, false, self.samples()));
        let steady = whole(Self::of(unit, true, self.samples()));
        if steady.len() < flat.len() { steady } else { flat }
    }
}

/// The values of a sealed column with at most `places` slots. Stops at damaged data.
pub(crate) fn read(bytes: &[u8], places: u32) -> impl Iterator<Item = (u32, f64)> {
    let (head, rest) = bytes.split_first().unwrap_or((&0, &[]));
    let unit = UNITS.get(usize::from(head >> 1)).copied().unwrap_or(ValueUnit::Bits);
    let predictor =
        Predictor { steady: head & 1 == 1, bits: unit == ValueUnit::Bits, ..Predictor::default() };
    ColumnDecoder { bytes: rest, unit, predictor, slot: 0, run: 0, expected: 0 }
        .take_while(move |(slot, _)| *slot < places)
}

struct ColumnDecoder<'a> {
    bytes: &'a [u8],
    unit: ValueUnit,
    predictor: Predictor,
    slot: u32,
    /// Remaining values of the current run of predicted ones.
    run: u32,
    /// Predicted values that follow the last byte.
    expected: u32,
}

impl Iterator for ColumnDecoder<'_> {
    type Item = (u32, f64);

    fn next(&mut self) -> Option<(u32, f64)> {
        loop {
            let residual = if self.run > 0 {
                self.run -= 1;
                0
            } else if self.bytes.is_empty() {
                if self.expected == 0 {
                    return None;
                }
                self.expected -= 1;
                0
            } else {
                let residual = varint::take(&mut self.bytes)?;
                if residual == 0 {
                    let count = varint::take(&mut self.bytes)?;
                    let length = u32::try_from(count >> KIND_BITS).ok()?.checked_add(1)?;
                    if count & 1 == 1 {
                        self.slot = self.slot.checked_add(length)?;
                    } else {
                        self.run = length;
                    }
                    continue;
                }
                residual
            };
            let count = self.predictor.count(residual);
            self.predictor.update(count);
            let slot = self.slot;
            self.slot = slot.checked_add(1)?;
            return Some((slot, self.unit.value(count)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(numbers: &[(u32, f64)]) -> usize {
        let mut column = Column::default();
        for (slot, value) in numbers {
            assert!(column.push(*slot, *value));
        }
        let bits = |(slot, value): (u32, f64)| (slot, value.to_bits());
        let wanted: Vec<_> = numbers.iter().copied().map(bits).collect();
        assert_eq!(column.samples().map(bits).collect::<Vec<_>>(), wanted);
        let sealed = column.sealed();
        assert_eq!(read(&sealed, u32::MAX).map(bits).collect::<Vec<_>>(), wanted);
        // Cut or changed, it still ends.
        for end in 0..sealed.len() {
            assert!(read(&sealed[..end], 1000).count() <= 1000);
        }
        sealed.len()
    }

    #[test]
    fn numbers_come_back_as_they_were() {
        let odd = [0.0, -0.0, 1.0, 0.1, f64::NAN, f64::INFINITY, 1e300, -4096.0, 1.0 / 3.0, 1e15];
        check(&(0..).zip(odd).collect::<Vec<_>>());
        check(&(0..).zip(odd.into_iter().rev()).collect::<Vec<_>>());
        check(&[(3, 7.0), (9, 7.0), (10, 8.0), (4_000_000, 1.0)]);
        check(&[(0, 0.0)]);
        check(&[]);
        let mut column = Column::default();
        assert!(column.push(5, 1.0) && !column.push(5, 2.0) && column.push(6, 2.0));
    }

    #[test]
    fn what_does_not_change_takes_nothing_and_counters_take_little() {
        let of = |value: fn(u32) -> f64| {
            check(&(0..240).map(|slot| (slot, value(slot))).collect::<Vec<_>>())
        };
        assert!(of(|_| 123_456_789.0) < 10);
        assert!(of(|slot| f64::from(slot) * 1500.0) < 10);
        assert!(of(|slot| f64::from(slot * 25 + slot % 3) / 1e2) <= 2 * 240);
        // Memory changes by pages.
        assert!(of(|slot| f64::from(100_000 + slot * 37 % 50) * 4096.0) <= 2 * 240);
    }
}
