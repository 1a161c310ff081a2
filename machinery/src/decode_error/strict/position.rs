//! Finds where in a JSON body its strict errors occur.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};

use super::StrictError;

/// Sorts strict errors of a JSON body by their position in the body.
///
/// Parses the body again, so call it only for requests with errors. Errors that are not found keep their order and come
/// last.
pub(super) fn in_order_of_position(bytes: &[u8], errors: Vec<StrictError>) -> Vec<StrictError> {
    if errors.len() < 2 {
        return errors;
    }
    let mut order = Order::default();
    for (index, error) in errors.iter().enumerate() {
        match error {
            StrictError::UnknownField { path } => {
                order.unknown.entry(Trail::ROOT.then(path)).or_insert(index)
            }
            StrictError::DuplicateField { path } => {
                order.duplicates.entry(Trail::ROOT.then(path)).or_insert(index)
            }
            _ => continue,
        };
    }
    let text = String::from_utf8_lossy(bytes);
    let walk = Walk {
        trail: Trail::ROOT,
        order: &mut order,
    };
    // A body that does not parse has no strict errors, so there is nothing to sort.
    let _parsed = walk.deserialize(&mut serde_json::Deserializer::from_str(&text));
    let mut ranked: Vec<_> = errors
        .into_iter()
        .enumerate()
        .map(|(index, error)| (order.found.get(&index).copied().unwrap_or(usize::MAX), error))
        .collect();
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(_, error)| error).collect()
}

/// A hash of the current path (FNV-1a over its text), so that extending a long path costs only its last step. A
/// collision only changes the order of messages.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Trail(u64);

impl Trail {
    const ROOT: Self = Self(0xcbf2_9ce4_8422_2325);

    fn then(self, text: &str) -> Self {
        let step = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        Self(text.bytes().fold(self.0, step))
    }

    fn key(self, key: &str) -> Self {
        if self == Self::ROOT {
            self.then(key)
        } else {
            self.then(".").then(key)
        }
    }
}

/// The errors to find, and the order in which they were found.
#[derive(Default)]
struct Order {
    unknown: HashMap<Trail, usize>,
    duplicates: HashMap<Trail, usize>,
    seen_once: HashSet<Trail>,
    found: HashMap<usize, usize>,
}

impl Order {
    /// Records a key.
    fn visit_key(&mut self, path: Trail) {
        let duplicate = self
            .duplicates
            .get(&path)
            .filter(|_| !self.seen_once.insert(path));
        for index in self.unknown.get(&path).into_iter().chain(duplicate) {
            let rank = self.found.len();
            self.found.entry(*index).or_insert(rank);
        }
    }
}

/// A walk over a body that looks only at keys.
struct Walk<'o> {
    trail: Trail,
    order: &'o mut Order,
}

impl<'de> DeserializeSeed<'de> for Walk<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Walk<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_bool<E>(self, _: bool) -> Result<(), E> {
        Ok(())
    }

    fn visit_i64<E>(self, _: i64) -> Result<(), E> {
        Ok(())
    }

    fn visit_u64<E>(self, _: u64) -> Result<(), E> {
        Ok(())
    }

    fn visit_f64<E>(self, _: f64) -> Result<(), E> {
        Ok(())
    }

    fn visit_str<E>(self, _: &str) -> Result<(), E> {
        Ok(())
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<(), A::Error> {
        for index in 0.. {
            let trail = self.trail.then(&format!("[{index}]"));
            if seq
                .next_element_seed(Walk {
                    trail,
                    order: self.order,
                })?
                .is_none()
            {
                break;
            }
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<(), A::Error> {
        while let Some(key) = access.next_key::<Cow<'de, str>>()? {
            let trail = self.trail.key(&key);
            self.order.visit_key(trail);
            access.next_value_seed(Walk {
                trail,
                order: self.order,
            })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strict_errors_are_sorted_by_position_in_the_body() {
        let unknown = |path: &str| StrictError::UnknownField {
            path: path.to_owned(),
        };
        let duplicate = |path: &str| StrictError::DuplicateField {
            path: path.to_owned(),
        };
        let body = br#"{"z":1,"spec":{"x":{"b":1},"y":1,"l":[0,{"q":1}],"y":2,"a":1}}"#;
        let ordered = in_order_of_position(
            body,
            vec![
                duplicate("spec.y"),
                unknown("lost"),
                unknown("spec.a"),
                unknown("spec.l[1].q"),
                unknown("spec.x"),
                unknown("z"),
            ],
        );
        assert_eq!(
            ordered,
            [
                unknown("z"),
                unknown("spec.x"),
                unknown("spec.l[1].q"),
                duplicate("spec.y"),
                unknown("spec.a"),
                unknown("lost")
            ]
        );
    }
}
