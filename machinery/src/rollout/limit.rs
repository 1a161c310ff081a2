//! `spec.maxUnavailable` as a number of nodes.

use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

/// Why a value of `maxUnavailable` is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum MaxUnavailableError {
    /// No node could ever start.
    #[error("must be greater than or equal to 1")]
    NotPositive,
    /// A string that is no percentage in the range.
    #[error("must be an integer, or a percentage from 1% to 100%")]
    NotAPercentage,
}

/// How many of `nodes` may be unavailable. A percentage is rounded down, and is at least 1. The default is 1.
///
/// # Errors
/// A value that is not valid, whatever the number of nodes.
pub fn max_unavailable(value: Option<&IntOrString>, nodes: usize) -> Result<usize, MaxUnavailableError> {
    match value {
        None => Ok(1),
        Some(IntOrString::Int(number)) => usize::try_from(*number)
            .ok()
            .filter(|number| *number > 0)
            .ok_or(MaxUnavailableError::NotPositive),
        Some(IntOrString::String(text)) => text
            .strip_suffix('%')
            .filter(|digits| digits.bytes().all(|byte| byte.is_ascii_digit()))
            .and_then(|digits| digits.parse::<usize>().ok())
            .filter(|percent| (1..=100).contains(percent))
            .map(|percent| (nodes.saturating_mul(percent) / 100).max(1))
            .ok_or(MaxUnavailableError::NotAPercentage),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_text(text: &str, nodes: usize) -> Result<usize, MaxUnavailableError> {
        max_unavailable(Some(&IntOrString::String(text.to_owned())), nodes)
    }

    #[test]
    fn a_percentage_is_rounded_down_to_at_least_one() {
        assert_eq!(of_text("25%", 11), Ok(2));
        assert_eq!(of_text("100%", 11), Ok(11));
        assert_eq!(of_text("10%", 3), Ok(1));
        assert_eq!(of_text("10%", 0), Ok(1));
        assert_eq!(max_unavailable(None, 11), Ok(1));
        assert_eq!(max_unavailable(Some(&IntOrString::Int(20)), 11), Ok(20));
    }

    #[test]
    fn other_values_are_rejected() {
        for text in [
            "",
            "%",
            "2",
            "0%",
            "101%",
            "+5%",
            "-5%",
            "1.5%",
            " 5%",
            "99999999999999999999%",
        ] {
            assert_eq!(
                of_text(text, 10),
                Err(MaxUnavailableError::NotAPercentage),
                "{text}"
            );
        }
        for number in [0, -1] {
            let limit = max_unavailable(Some(&IntOrString::Int(number)), 10);
            assert_eq!(limit, Err(MaxUnavailableError::NotPositive));
        }
    }
}
