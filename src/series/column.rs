//! One series of one stretch of time in few bytes.
//!
//! Numbers become integers in a unit that holds them exactly, and only what can't be foretold is
//! written: the difference to the number before, or to where the last two lead. A zero stands before a
//! count, of numbers that were as foretold, or of places without a number.

/// Bits of the kind of a count.
const KINDS: u32 = 1;
/// Integers beyond it are not exact in floating-point numbers. Internal.
const EXACT_MAX: f64 = 9_007_199_254_740_992.0;

/// How numbers become integers. The first that holds all numbers of a column is taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Unit {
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

const UNITS: [Unit; 6] =
    [Unit::Pages, Unit::Whole, Unit::Hundredths, Unit::Millionths, Unit::Billionths, Unit::Bits];

impl Unit {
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

/// What the next number is expected to be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Guess {
    /// Whether the last difference is expected again, as that of a counter.
    steady: bool,
    /// Whether the numbers are bits, of which only the first differ.
    bits: bool,
    last: i64,
    difference: i64,
}

impl Guess {
    /// What is written for a number: 0 if it is the expected one.
    fn surprise(self, count: i64) -> u64 {
        if self.bits {
            return (count ^ self.last).cast_unsigned().reverse_bits();
        }
        let expected = self.last.wrapping_add(if self.steady { self.difference } else { 0 });
        let by = count.wrapping_sub(expected);
        ((by << 1) ^ (by >> 63)).cast_unsigned()
    }

    fn count(self, surprise: u64) -> i64 {
        if self.bits {
            return surprise.reverse_bits().cast_signed() ^ self.last;
        }
        let expected = self.last.wrapping_add(if self.steady { self.difference } else { 0 });
        let by = (surprise >> 1).cast_signed() ^ -((surprise & 1).cast_signed());
        expected.wrapping_add(by)
    }

    fn saw(&mut self, count: i64) {
        self.difference = count.wrapping_sub(self.last);
        self.last = count;
    }
}

/// A column that is being written.
#[derive(Debug, Clone)]
pub(crate) struct Column {
    /// The first byte is the unit, twice, and whether the guess is steady.
    bytes: Vec<u8>,
    unit: Unit,
    guess: Guess,
    /// The place after the last number.
    next: u32,
    /// Numbers as expected that are not written yet.
    expected: u32,
}

impl Default for Column {
    fn default() -> Self {
        Self::new(Unit::Pages, false)
    }
}

impl Column {
    fn new(unit: Unit, steady: bool) -> Self {
        let head = (unit as u8) << 1 | u8::from(steady);
        let guess = Guess { steady, bits: unit == Unit::Bits, ..Guess::default() };
        Self { bytes: vec![head], unit, guess, next: 0, expected: 0 }
    }

    /// Appends a number. Returns false, and changes nothing, if there is already one at that place or
    /// behind it.
    pub(crate) fn push(&mut self, place: u32, value: f64) -> bool {
        if place < self.next {
            return false;
        }
        let count = match self.unit.count(value) {
            Some(count) => count,
            None => {
                // Once a column has its unit, it keeps it, except for a few odd numbers.
                let finer = UNITS.iter().skip(self.unit as usize + 1);
                let all = |unit: &&Unit| {
                    unit.count(value).is_some()
                        && self.numbers().all(|(_, value)| unit.count(value).is_some())
                };
                let unit = finer.copied().find(|unit| all(&unit)).unwrap_or(Unit::Bits);
                *self = Self::of(unit, self.guess.steady, self.numbers());
                unit.count(value).unwrap_or_default()
            }
        };
        if place > self.next {
            self.settle();
            self.count(place - self.next, true);
        }
        match self.guess.surprise(count) {
            0 => self.expected += 1,
            surprise => {
                self.settle();
                put(&mut self.bytes, surprise);
            }
        }
        self.guess.saw(count);
        self.next = place + 1;
        true
    }

    fn of(unit: Unit, steady: bool, numbers: impl Iterator<Item = (u32, f64)>) -> Self {
        let mut column = Self::new(unit, steady);
        for (place, value) in numbers {
            column.push(place, value);
        }
        column
    }

    fn settle(&mut self) {
        if self.expected > 0 {
            let count = std::mem::take(&mut self.expected);
            self.count(count, false);
        }
    }

    fn count(&mut self, count: u32, empty: bool) {
        self.bytes.push(0);
        put(&mut self.bytes, u64::from(count - 1) << KINDS | u64::from(empty));
    }

    /// All numbers with their places.
    pub(crate) fn numbers(&self) -> impl Iterator<Item = (u32, f64)> {
        Numbers {
            bytes: &self.bytes[1..],
            unit: self.unit,
            expected: self.expected,
            ..self.begin()
        }
    }

    fn begin(&self) -> Numbers<'static> {
        let Guess { steady, bits, .. } = self.guess;
        let guess = Guess { steady, bits, ..Guess::default() };
        Numbers { bytes: &[], unit: self.unit, guess, place: 0, run: 0, expected: 0 }
    }

    /// The bytes for a file: the shortest of those that hold the same numbers.
    pub(crate) fn sealed(&self) -> Vec<u8> {
        let whole = |mut column: Self| {
            column.settle();
            column.bytes
        };
        let unit = UNITS
            .into_iter()
            .find(|unit| self.numbers().all(|(_, value)| unit.count(value).is_some()))
            .unwrap_or(Unit::Bits);
        let flat = whole(Self::of(unit, false, self.numbers()));
        let steady = whole(Self::of(unit, true, self.numbers()));
        if steady.len() < flat.len() { steady } else { flat }
    }
}

/// The numbers of a sealed column, of at most `places` places. What is damaged ends it.
pub(crate) fn read(bytes: &[u8], places: u32) -> impl Iterator<Item = (u32, f64)> {
    let (head, rest) = bytes.split_first().unwrap_or((&0, &[]));
    let unit = UNITS.get(usize::from(head >> 1)).copied().unwrap_or(Unit::Bits);
    let guess = Guess { steady: head & 1 == 1, bits: unit == Unit::Bits, ..Guess::default() };
    Numbers { bytes: rest, unit, guess, place: 0, run: 0, expected: 0 }
        .take_while(move |(place, _)| *place < places)
}

struct Numbers<'a> {
    bytes: &'a [u8],
    unit: Unit,
    guess: Guess,
    place: u32,
    /// Further numbers that are as expected.
    run: u32,
    /// The same behind the last byte.
    expected: u32,
}

impl Iterator for Numbers<'_> {
    type Item = (u32, f64);

    fn next(&mut self) -> Option<(u32, f64)> {
        loop {
            let surprise = if self.run > 0 {
                self.run -= 1;
                0
            } else if self.bytes.is_empty() {
                if self.expected == 0 {
                    return None;
                }
                self.expected -= 1;
                0
            } else {
                let surprise = take(&mut self.bytes)?;
                if surprise == 0 {
                    let count = take(&mut self.bytes)?;
                    let length = u32::try_from(count >> KINDS).ok()?.checked_add(1)?;
                    if count & 1 == 1 {
                        self.place = self.place.checked_add(length)?;
                    } else {
                        self.run = length;
                    }
                    continue;
                }
                surprise
            };
            let count = self.guess.count(surprise);
            self.guess.saw(count);
            let place = self.place;
            self.place = place.checked_add(1)?;
            return Some((place, self.unit.value(count)));
        }
    }
}

/// Seven bits a byte, the lowest first.
fn put(bytes: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
}

fn take(bytes: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let (byte, rest) = bytes.split_first()?;
        *bytes = rest;
        number |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(number);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(numbers: &[(u32, f64)]) -> usize {
        let mut column = Column::default();
        for (place, value) in numbers {
            assert!(column.push(*place, *value));
        }
        let bits = |(place, value): (u32, f64)| (place, value.to_bits());
        let wanted: Vec<_> = numbers.iter().copied().map(bits).collect();
        assert_eq!(column.numbers().map(bits).collect::<Vec<_>>(), wanted);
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
            check(&(0..240).map(|place| (place, value(place))).collect::<Vec<_>>())
        };
        assert!(of(|_| 123_456_789.0) < 10);
        assert!(of(|place| f64::from(place) * 1500.0) < 10);
        assert!(of(|place| f64::from(place * 25 + place % 3) / 1e2) <= 2 * 240);
        // Memory changes by pages.
        assert!(of(|place| f64::from(100_000 + place * 37 % 50) * 4096.0) <= 2 * 240);
    }
}
