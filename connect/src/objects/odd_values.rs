//! Generates objects with the extreme values that the API allows, for the tests of several crates.
//!
//! The fields of a kind are found by decoding it from a [`Sampler`], so a new field is covered without a change here.

#![allow(dead_code, reason = "each crate uses a part")]

use serde::de::value::{Error, StrDeserializer};
use serde::de::{DeserializeOwned, DeserializeSeed, Deserializer, Expected, MapAccess, SeqAccess, Visitor};
use serde_json::{Value, json};

/// Any string field accepts this, also one in base64.
const TEXT: &str = "abcd";
const TIME: &str = "2020-01-01T00:00:00Z";
/// Selects the objects of [`few`].
const SEED: usize = 7;

/// The types of values that have extremes.
#[derive(Clone, Copy, PartialEq)]
enum Class {
    Time,
    Int32,
    Int64,
    IntOrString,
    Quantity,
    MapKey,
    FreeContent,
}

impl Class {
    fn extremes(self) -> Vec<Value> {
        let reserved = "$serde_json::private::RawValue";
        let extremes = match self {
            Self::Time => json!([
                "9999-12-31T23:59:59Z",
                "10000-01-01T23:58:59Z",
                "-0001-12-31T00:01:00Z"
            ]),
            Self::Int32 => json!([i32::MAX, i32::MIN]),
            Self::Int64 => json!([i64::MAX, i64::MIN]),
            Self::IntOrString => json!([i32::MAX, "99999999999999999999%"]),
            Self::Quantity => json!(["9223372036854775807", "1e999999999", "-1n"]),
            Self::MapKey => json!([reserved]),
            Self::FreeContent => {
                let deep = (0..150).fold(json!(1), |inner, _| Value::from_iter([("a", inner)]));
                return vec![deep, json!({reserved: TEXT}), json!({"a": f64::MAX})];
            }
        };
        extremes.as_array().unwrap().clone()
    }
}

/// A value without members, and its place.
struct Leaf {
    path: Vec<&'static str>,
    ordinary: Value,
    class: Option<Class>,
}

impl Leaf {
    fn write(&self, object: &mut Value, extreme: Option<&Value>) {
        // Most decisions skip an object that is being deleted.
        if extreme.is_none() && self.path.last() == Some(&"deletionTimestamp") {
            return;
        }
        let place = self.path.iter().fold(object, |parent, step| match *step {
            "0" if parent.get(0).is_some() => &mut parent[0],
            "0" => {
                *parent = json!([null]);
                &mut parent[0]
            }
            key => &mut parent[key],
        });
        match extreme {
            Some(key) if self.class == Some(Class::MapKey) => {
                place[key.as_str().unwrap()] = self.ordinary[TEXT].clone();
            }
            Some(extreme) => place.clone_from(extreme),
            None if place.is_null() && self.class != Some(Class::MapKey) => place.clone_from(&self.ordinary),
            None => {}
        }
    }
}

fn leaves<K: DeserializeOwned>() -> Vec<Leaf> {
    let mut leaves = Vec::new();
    K::deserialize(Sampler(Vec::new(), &mut leaves)).unwrap();
    leaves
}

/// One object for each field of `K` and each of its extremes. It is `base` with that value, and with every plain field on the way
/// to it: objects with all fields would make the tests slow, and [`few`] has those.
pub(crate) fn one_at_a_time<K: DeserializeOwned>(base: &Value) -> Vec<Value> {
    let (leaves, mut objects) = (leaves::<K>(), Vec::new());
    for leaf in leaves.iter().filter(|leaf| leaf.class.is_some()) {
        let mut ordinary = base.clone();
        for other in &leaves {
            if other.path.len() > 2 && leaf.path.starts_with(&other.path[..other.path.len() - 1]) {
                other.write(&mut ordinary, None);
            }
        }
        for extreme in leaf.class.into_iter().flat_map(Class::extremes) {
            let mut object = ordinary.clone();
            leaf.write(&mut object, Some(&extreme));
            objects.push(object);
        }
    }
    objects
}

/// For each extreme, `base` with every field set, and with that extreme wherever it fits. Also a few of [`one_at_a_time`].
pub(crate) fn few<K: DeserializeOwned>(base: &Value) -> Vec<Value> {
    let (leaves, mut full) = (leaves::<K>(), base.clone());
    let mut classes: Vec<Class> = Vec::new();
    for leaf in &leaves {
        leaf.write(&mut full, None);
        classes.extend(leaf.class.filter(|class| !classes.contains(class)));
    }
    let singles = one_at_a_time::<K>(base);
    let step = singles.len().div_ceil(4);
    let mut objects: Vec<_> = singles.into_iter().skip(SEED % step).step_by(step).collect();
    for class in classes {
        objects.extend(class.extremes().iter().map(|extreme| {
            let mut object = full.clone();
            let fitting = leaves.iter().filter(|leaf| leaf.class == Some(class));
            for leaf in fitting.filter(|leaf| leaf.path.last() != Some(&"deletionTimestamp")) {
                leaf.write(&mut object, Some(extreme));
            }
            object
        }));
    }
    objects
}

/// Gives a type a value for every field that the type asks for, and records each as a [`Leaf`]. A list or a map gets one entry.
struct Sampler<'a>(Vec<&'static str>, &'a mut Vec<Leaf>);

impl Sampler<'_> {
    fn record(self, ordinary: Value, class: Option<Class>) {
        let path = self.0;
        self.1.push(Leaf {
            path,
            ordinary,
            class,
        });
    }
}

macro_rules! scalars {
    ($($method:ident: $visit:ident($value:expr), $class:expr;)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            self.record(json!($value), $class);
            visitor.$visit($value)
        }
    )*};
}

impl<'de> Deserializer<'de> for Sampler<'_> {
    type Error = Error;

    scalars! {
        deserialize_bool: visit_bool(false), None;
        deserialize_i32: visit_i32(1), Some(Class::Int32);
        deserialize_i64: visit_i64(1), Some(Class::Int64);
        deserialize_str: visit_str(TEXT), None;
        deserialize_string: visit_str(TEXT), None;
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match (&visitor as &dyn Expected).to_string().as_str() {
            "IntOrString" => self.record(json!(1), Some(Class::IntOrString)),
            "any valid JSON value" => self.record(json!({}), Some(Class::FreeContent)),
            other => panic!("{:?} expects {other}, for which there is no sample", self.0),
        }
        visitor.visit_i32(1)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        let (text, class) = match name {
            "Time" | "MicroTime" => (TIME, Class::Time),
            "Quantity" => ("1", Class::Quantity),
            _ => return visitor.visit_newtype_struct(self),
        };
        self.record(json!(text), Some(class));
        visitor.visit_newtype_struct(StrDeserializer::new(text))
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(Entries(self, vec!["0"]))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let map = visitor.visit_map(Entries(Sampler(self.0.clone(), self.1), vec![TEXT]))?;
        let entry = self.1.last().filter(|last| last.path.len() == self.0.len() + 1);
        if let Some(entry) = entry.map(|entry| entry.ordinary.clone()) {
            self.record(json!({TEXT: entry}), Some(Class::MapKey));
        }
        Ok(map)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        // An object accepts only its own `apiVersion` and `kind`, and needs neither.
        let is_fixed = |field: &&str| fields.contains(&"metadata") && ["apiVersion", "kind"].contains(field);
        visitor.visit_map(Entries(
            self,
            fields.iter().copied().filter(|field| !is_fixed(field)).collect(),
        ))
    }

    serde::forward_to_deserialize_any! {
        i8 i16 u8 u16 u32 u64 f32 f64 char bytes byte_buf unit unit_struct tuple tuple_struct enum identifier ignored_any
    }
}

/// The keys that a map or a list has yet to yield, the last one first.
struct Entries<'a>(Sampler<'a>, Vec<&'static str>);

impl<'de> SeqAccess<'de> for Entries<'_> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Error> {
        let Self(Sampler(path, leaves), keys) = self;
        let path = keys.pop().map(|key| [path.as_slice(), &[key]].concat());
        path.map(|path| seed.deserialize(Sampler(path, leaves)))
            .transpose()
    }
}

impl<'de> MapAccess<'de> for Entries<'_> {
    type Error = Error;

    fn next_key_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Error> {
        self.1
            .last()
            .map(|key| seed.deserialize(StrDeserializer::new(key)))
            .transpose()
    }

    fn next_value_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<T::Value, Error> {
        Ok(self.next_element_seed(seed)?.unwrap())
    }
}
