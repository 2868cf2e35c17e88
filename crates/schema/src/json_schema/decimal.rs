//! Represents JSON numbers as exact decimals. Binary floating point would not do: there, 19.99 is not a
//! multiple of 0.01.

use std::cmp::Ordering;
use std::fmt;

/// The most digits that are kept; later ones are dropped. Ten times the largest mantissa still fits into an
/// `i128`.
const DIGITS_MAX: u32 = 36;

/// The number `mantissa * 10^exponent`. The mantissa has no trailing zeros, so equal numbers have equal
/// fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Decimal {
    mantissa: i128,
    exponent: i64,
    /// A hash of the digits that were dropped, or 0 if they are all 0. It tells long numbers apart, but does not order them.
    dropped: u64,
}

impl Decimal {
    pub(super) const ZERO: Self = Self { mantissa: 0, exponent: 0, dropped: 0 };
    pub(super) const ONE: Self = Self { mantissa: 1, exponent: 0, dropped: 0 };

    /// Parses `text`, which must have the syntax of a JSON number.
    pub(super) fn from_json(text: &str) -> Self {
        Self::from_short(text.as_bytes()).unwrap_or_else(|| Self::from_long(text))
    }

    /// Most numbers have no exponent and fit into 64 bits, with which all arithmetic is several times faster.
    fn from_short(text: &[u8]) -> Option<Self> {
        (text.len() <= 18).then_some(())?;
        let mut mantissa = 0_i64;
        let mut exponent = 0;
        for (at, byte) in text.iter().enumerate() {
            match byte {
                b'0'..=b'9' => mantissa = mantissa * 10 + i64::from(byte - b'0'),
                b'.' => exponent = at as i64 + 1 - text.len() as i64,
                b'-' => {}
                _ => return None,
            }
        }
        Some(Self::from_i64(if text.starts_with(b"-") { -mantissa } else { mantissa }, exponent))
    }

    fn from_long(text: &str) -> Self {
        let (digits, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let overflow = if exponent.starts_with('-') { i32::MIN } else { i32::MAX };
        let mut exponent = i64::from(exponent.parse().unwrap_or(overflow));
        let mut mantissa = 0_i128;
        let mut is_fraction = false;
        let mut dropped = 0_u64;
        let mut weight = 1_u64;
        for byte in digits.bytes().filter(|byte| *byte != b'-') {
            if byte == b'.' {
                is_fraction = true;
            } else if mantissa < 10_i128.pow(DIGITS_MAX - 1) {
                mantissa = mantissa * 10 + i128::from(byte - b'0');
                exponent -= i64::from(is_fraction);
            } else {
                exponent += i64::from(!is_fraction);
                weight = weight.wrapping_mul(0x9e37_79b9_7f4a_7c15);
                dropped = dropped.wrapping_add(weight.wrapping_mul(u64::from(byte - b'0')));
            }
        }
        Self { dropped, ..Self::new(if digits.starts_with('-') { -mantissa } else { mantissa }, exponent) }
    }

    pub(super) fn from_count(count: usize) -> Self {
        Self::from_i64(count as i64, 0)
    }

    fn from_i64(mut mantissa: i64, mut exponent: i64) -> Self {
        if mantissa == 0 {
            return Self::ZERO;
        }
        while mantissa % 10 == 0 {
            mantissa /= 10;
            exponent += 1;
        }
        Self { mantissa: mantissa.into(), exponent, dropped: 0 }
    }

    /// The mantissa for a lower `exponent`, if it fits into 64 bits.
    fn scaled_to(self, exponent: i64) -> Option<i64> {
        let factor = 10_i64.checked_pow(u32::try_from(self.exponent - exponent).ok()?)?;
        i64::try_from(self.mantissa).ok()?.checked_mul(factor)
    }

    fn new(mut mantissa: i128, mut exponent: i64) -> Self {
        if mantissa == 0 {
            return Self::ZERO;
        }
        while mantissa % 10 == 0 {
            mantissa /= 10;
            exponent += 1;
        }
        Self { mantissa, exponent, dropped: 0 }
    }

    /// Whether no digit was dropped.
    pub(super) fn is_exact(self) -> bool {
        self.dropped == 0
    }

    /// Whether the numbers differ only in digits that were dropped, so that their order is unknown.
    pub(super) fn is_unordered_with(self, other: Self) -> bool {
        self.dropped != other.dropped && (self.mantissa, self.exponent) == (other.mantissa, other.exponent)
    }

    pub(super) fn is_integer(self) -> bool {
        self.exponent >= 0
    }

    /// Whether the number is a whole multiple of `divisor`, which must not be zero. It is assumed to be one if
    /// digits were dropped.
    pub(super) fn is_multiple_of(self, divisor: Self) -> bool {
        if !self.is_exact() || !divisor.is_exact() {
            return true;
        }
        if self.exponent < divisor.exponent {
            return self.mantissa == 0;
        }
        // A mantissa has fewer than 128 prime factors, so further powers of ten change nothing.
        let powers = (self.exponent - divisor.exponent).min(128);
        (0..powers).fold(self.mantissa % divisor.mantissa, |rest, _| rest * 10 % divisor.mantissa) == 0
    }

    /// Returns a key that orders absolute values: the power of ten of the first digit, and the digits padded
    /// to a fixed length.
    fn magnitude(self) -> (i64, u128) {
        let mantissa = self.mantissa.unsigned_abs();
        let place = mantissa.checked_ilog10().unwrap_or(0);
        (self.exponent + i64::from(place), mantissa * 10_u128.pow(DIGITS_MAX - place))
    }
}

impl Ord for Decimal {
    fn cmp(&self, other: &Self) -> Ordering {
        let exponent = self.exponent.min(other.exponent);
        if let (Some(ours), Some(theirs)) = (self.scaled_to(exponent), other.scaled_to(exponent)) {
            return ours.cmp(&theirs).then(self.dropped.cmp(&other.dropped));
        }
        self.mantissa.signum().cmp(&other.mantissa.signum()).then_with(|| {
            let order = self.magnitude().cmp(&other.magnitude());
            (if self.mantissa < 0 { order.reverse() } else { order }).then(self.dropped.cmp(&other.dropped))
        })
    }
}

impl PartialOrd for Decimal {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(places) = usize::try_from(self.exponent.abs()).ok().filter(|places| *places <= 20) else {
            return write!(f, "{}e{}", self.mantissa, self.exponent);
        };
        if self.is_integer() {
            return write!(f, "{}{}", self.mantissa, "0".repeat(places));
        }
        let digits = format!("{:0width$}", self.mantissa.abs(), width = places + 1);
        let (whole, fraction) = digits.split_at(digits.len() - places);
        write!(f, "{}{whole}.{fraction}", if self.mantissa < 0 { "-" } else { "" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_ordered_and_printed_exactly() {
        let texts = "-1e400 -12.5 -0.03 0 1e-30 0.3 1 100 9223372036854775806 9223372036854775807 1e400";
        let numbers: Vec<_> = texts.split(' ').map(Decimal::from_json).collect();
        assert!(numbers.is_sorted_by(|a, b| a < b));
        assert_eq!(numbers.iter().map(Decimal::to_string).collect::<Vec<_>>().join(" "), texts);
        assert_eq!(Decimal::from_json("1.50E+2"), Decimal::from_count(150));
        assert_eq!(Decimal::from_json("-0.0"), Decimal::ZERO);
        assert!(Decimal::from_json(&"9".repeat(1_000)) < Decimal::from_json("1e99999999999999999999"));
    }

    #[test]
    fn multiples_are_exact() {
        let is_multiple = |a, b| Decimal::from_json(a).is_multiple_of(Decimal::from_json(b));
        assert!(is_multiple("19.99", "0.01"));
        assert!(is_multiple("0", "700"));
        assert!(is_multiple("-1e999999", "1024"));
        assert!(!is_multiple("19.995", "0.01"));
        assert!(!is_multiple("1e999999", "3"));
    }
}
