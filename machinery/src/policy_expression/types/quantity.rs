//! An amount of a resource, and its text.

use std::cmp::Ordering;
use std::fmt;

/// Parts of a unit: quantities are at most that precise.
const NANOS: i128 = 1_000_000_000;

/// The largest amount with a binary suffix: 2^63 - 1. Larger ones count as this one, as in Kubernetes.
const MAX_NANOS: i128 = 9_223_372_036_854_775_807 * NANOS;

/// An amount, in billionths.
#[derive(Debug, Clone, Copy)]
pub struct Quantity {
    nanos: i128,
    /// The power of ten by which Kubernetes would scale an `int64`; `None` where it would use a big decimal. This, not the
    /// amount, decides what is an integer there: `1k` is, `1000m` and `1.5Gi` are not.
    scale: Option<i32>,
}

impl Ord for Quantity {
    fn cmp(&self, other: &Self) -> Ordering {
        self.nanos.cmp(&other.nanos)
    }
}

impl PartialOrd for Quantity {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Quantity {
    fn eq(&self, other: &Self) -> bool {
        self.nanos == other.nanos
    }
}

impl Eq for Quantity {}

impl Quantity {
    /// # Errors
    /// The message of Kubernetes for a text that is not a quantity.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        const FORMAT: &str =
            "quantities must match the regular expression '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'";
        const SUFFIX: &str = "unable to parse quantity's suffix";
        if text.is_empty() {
            return Err(FORMAT);
        }
        let (negative, digits) = match text.strip_prefix('-') {
            Some(digits) => (true, digits),
            None => (false, text.strip_prefix('+').unwrap_or(text)),
        };
        let end = digits
            .find(|c: char| !c.is_ascii_digit() && c != '.')
            .unwrap_or(digits.len());
        let (number, suffix) = digits.split_at_checked(end).ok_or(FORMAT)?;
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        let exponent = suffix.trim_start_matches(|c| "eEinumkKMGTP".contains(c));
        let exponent = exponent.strip_prefix(['+', '-']).unwrap_or(exponent);
        if fraction.contains('.') || !exponent.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(FORMAT);
        }
        let factor = Factor::of(suffix).ok_or(SUFFIX)?;
        let scale = factor.scale(whole, fraction);
        if scale.is_none() && whole.is_empty() && fraction.is_empty() {
            return Err("unable to parse numeric part of quantity");
        }
        let largest = match factor {
            Factor::Ten(_) => i128::MAX,
            Factor::Two(_) => MAX_NANOS,
        };
        let nanos = factor
            .nanos(whole, fraction)
            .map_or(largest, |nanos| nanos.min(largest));
        Ok(Self {
            nanos: if negative { -nanos } else { nanos },
            scale,
        })
    }

    /// The amount, in billionths. Amounts beyond ±(2^63 - 1) count as that.
    pub const fn nanos(self) -> i128 {
        if self.nanos.saturating_abs() > MAX_NANOS {
            self.nanos.signum() * MAX_NANOS
        } else {
            self.nanos
        }
    }

    pub(in crate::policy_expression) fn of_integer(integer: i64) -> Self {
        Self {
            nanos: i128::from(integer) * NANOS,
            scale: Some(0),
        }
    }

    /// `self + sign * other`; `None` on overflow.
    pub(in crate::policy_expression) fn plus(self, sign: i128, other: Self) -> Option<Self> {
        let nanos = self.nanos.checked_add(other.nanos.checked_mul(sign)?)?;
        let scale = self
            .scale
            .zip(other.scale)
            .map(|(ours, theirs)| match (self.nanos, other.nanos) {
                (_, 0) => ours,
                (0, _) => theirs,
                _ => ours.min(theirs),
            });
        let scale = Self { nanos, scale }.scaled().map(|(_, scale)| scale);
        Some(Self { nanos, scale })
    }

    /// The `int64` and its scale, if the amount fits.
    fn scaled(self) -> Option<(i64, i32)> {
        let scale = self.scale?;
        let unit = 10_i128.checked_pow(9_u32.checked_add_signed(scale)?)?;
        Some((i64::try_from(self.nanos / unit).ok()?, scale))
    }

    pub(in crate::policy_expression) fn integer(self) -> Option<i64> {
        self.scale.filter(|scale| *scale >= 0)?;
        i64::try_from(self.nanos / NANOS).ok()
    }

    /// With the rounding errors of Kubernetes: `700m` is more than 0.7.
    #[expect(clippy::cast_precision_loss, reason = "the result is approximate by name")]
    pub(in crate::policy_expression) fn approximate(self) -> f64 {
        let (digits, scale) = self
            .scaled()
            .map_or((self.nanos, -9), |(digits, scale)| (digits.into(), scale));
        let power = 10_i128.saturating_pow(scale.unsigned_abs()) as f64;
        digits as f64 * if scale < 0 { power.recip() } else { power }
    }
}

/// What a suffix multiplies a number by.
#[derive(Clone, Copy)]
enum Factor {
    /// A power of ten.
    Ten(i32),
    /// A power of two.
    Two(u32),
}

impl Factor {
    fn of(suffix: &str) -> Option<Self> {
        Some(match suffix {
            "" => Self::Ten(0),
            "n" => Self::Ten(-9),
            "u" => Self::Ten(-6),
            "m" => Self::Ten(-3),
            "k" => Self::Ten(3),
            "M" => Self::Ten(6),
            "G" => Self::Ten(9),
            "T" => Self::Ten(12),
            "P" => Self::Ten(15),
            "E" => Self::Ten(18),
            "Ki" => Self::Two(10),
            "Mi" => Self::Two(20),
            "Gi" => Self::Two(30),
            "Ti" => Self::Two(40),
            "Pi" => Self::Two(50),
            "Ei" => Self::Two(60),
            other => Self::Ten(other.strip_prefix(['e', 'E'])?.parse().ok()?),
        })
    }

    /// See [`Quantity::scale`]. Kubernetes judges by the number of digits whether an `int64` suffices.
    fn scale(self, whole: &str, fraction: &str) -> Option<i32> {
        let digits = whole.trim_start_matches('0').len().max(1) + fraction.len();
        match self {
            Self::Ten(power) => power
                .checked_sub(i32::try_from(fraction.len()).ok()?)
                .filter(|scale| digits <= 18 && *scale >= -9),
            Self::Two(power) => (fraction.is_empty() && digits + power as usize * 3 / 10 <= 14).then_some(0),
        }
    }

    /// The number in billionths, rounded up. `None` if it is too large.
    fn nanos(self, whole: &str, fraction: &str) -> Option<i128> {
        // Digits beyond these are less than a billionth of the smallest unit that can be represented.
        let fraction = fraction.trim_end_matches('0');
        let kept = fraction.get(..27).unwrap_or(fraction);
        let rest = fraction.len() > kept.len();
        let digits = format!("{whole}{kept}");
        let digits = digits.trim_start_matches('0');
        let number: i128 = if digits.is_empty() {
            0
        } else {
            digits.parse().ok()?
        };
        let scale = i32::try_from(kept.len()).ok()?;
        let (multiplier, power) = match self {
            Self::Ten(power) => (1_i128, power),
            Self::Two(power) => (1_i128.checked_shl(power)?, 0),
        };
        let number = number.checked_mul(multiplier)?;
        let power = power.checked_add(9)?.checked_sub(scale)?;
        let ten = 10_i128.checked_pow(power.unsigned_abs());
        if number == 0 {
            return Some(i128::from(rest));
        }
        if power >= 0 {
            return number.checked_mul(ten?)?.checked_add(i128::from(rest));
        }
        let Some(ten) = ten else {
            return Some(i128::from(number > 0));
        };
        Some(number / ten + i128::from(rest || number % ten > 0))
    }
}

impl fmt::Display for Quantity {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (mut value, mut exponent) = (self.nanos, -9);
        while value != 0 && value % 1_000 == 0 && exponent < 18 {
            value /= 1_000;
            exponent += 3;
        }
        let suffix = match exponent {
            -9 if value != 0 => "n",
            -6 => "u",
            -3 => "m",
            3 => "k",
            6 => "M",
            9 => "G",
            12 => "T",
            15 => "P",
            18 => "E",
            _ => "",
        };
        write!(out, "{value}{suffix}")
    }
}
