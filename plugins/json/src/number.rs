//! Compares numbers exactly, whatever their size and spelling: `100`, `100.0` and `1e2` are equal.

use std::cmp::Ordering;

/// The number ±0.`digits` × 10^`exponent`. Each number has one such form.
#[derive(PartialEq, Eq)]
pub struct Decimal {
    pub(crate) is_negative: bool,
    /// Neither the first digit nor the last is `0`. Zero has no digits, and the lowest exponent.
    pub digits: Vec<u8>,
    pub(crate) exponent: i64,
}

impl Decimal {
    /// Parses a valid JSON number. Returns `None` if its exponent does not fit 32 bits.
    pub fn parse(text: &[u8]) -> Option<Decimal> {
        let is_negative = text.starts_with(b"-");
        let mut parts = text[usize::from(is_negative)..].split(|byte| matches!(byte, b'e' | b'E'));
        let mantissa = parts.next()?;
        let power: i32 = parts.next().map_or(Some(0), |power| str::from_utf8(power).ok()?.parse().ok())?;
        let whole = mantissa.iter().take_while(|&&byte| byte != b'.').count();
        let all = mantissa.iter().copied().filter(|&byte| byte != b'.');
        let zeros = all.clone().take_while(|&digit| digit == b'0').count();
        let mut digits: Vec<u8> = all.skip(zeros).collect();
        while digits.pop_if(|digit| *digit == b'0').is_some() {}
        Some(match digits.is_empty() {
            true => Decimal { is_negative: false, digits, exponent: i64::MIN },
            false => {
                Decimal { is_negative, digits, exponent: i64::from(power) + whole as i64 - zeros as i64 }
            }
        })
    }

    /// Compares two numbers by their value.
    pub fn compare(&self, other: &Decimal) -> Ordering {
        let size = (self.exponent, &self.digits).cmp(&(other.exponent, &other.digits));
        other.is_negative.cmp(&self.is_negative).then(if self.is_negative { size.reverse() } else { size })
    }
}
