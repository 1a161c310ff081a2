//! Texts that are held as their difference from the text before. Neighbours in a list, such as replicas, differ in a few
//! names and times.

use std::sync::Arc;

/// The shortest run of bytes that is copied from the text before.
const RUN: usize = 16;
/// After this many texts one is held whole, which bounds the work of unpacking.
const MAX_CHAIN: usize = 32;
/// The size of the hash table of runs, as a power of two.
const TABLE_BITS: u32 = 13;

/// A text that takes little memory, and is cheap to clone.
#[derive(Debug, Clone)]
pub struct Packed(Arc<Delta>);

#[derive(Debug)]
struct Delta {
    base: Option<Packed>,
    steps: Box<[Step]>,
    /// The bytes that are not copied. Those that no step takes end the text.
    own: Box<[u8]>,
}

/// Takes so many own bytes, and then a range of the base.
#[derive(Debug)]
struct Step {
    own: u16,
    start: u16,
    end: u16,
}

impl Packed {
    /// The text as it was packed.
    #[must_use]
    pub fn text(&self) -> String {
        String::from_utf8(self.bytes()).unwrap_or_default()
    }

    fn bytes(&self) -> Vec<u8> {
        let base = self.0.base.as_ref().map(Self::bytes).unwrap_or_default();
        let mut own = &*self.0.own;
        let mut text = Vec::with_capacity(base.len() + own.len());
        for step in &self.0.steps {
            text.extend_from_slice(own.split_off(..usize::from(step.own)).unwrap_or_default());
            text.extend_from_slice(base.get(step.start.into()..step.end.into()).unwrap_or_default());
        }
        text.extend_from_slice(own);
        text
    }
}

/// Packs texts one after another.
#[derive(Debug, Default)]
pub struct Packer {
    last: Option<Packed>,
    last_text: String,
    count: usize,
}

impl Packer {
    /// Packs the next text.
    pub fn pack(&mut self, text: &str) -> Packed {
        let base = self.last.take().filter(|_| !self.count.is_multiple_of(MAX_CHAIN));
        let delta = base.and_then(|base| delta(base, self.last_text.as_bytes(), text.as_bytes()));
        let packed = Packed(Arc::new(delta.unwrap_or_else(|| Delta {
            base: None,
            steps: Box::default(),
            own: text.as_bytes().into(),
        })));
        self.count += 1;
        text.clone_into(&mut self.last_text);
        self.last.insert(packed).clone()
    }
}

/// The place in the hash table of the run at the start of these bytes.
fn slot(bytes: &[u8]) -> Option<usize> {
    let run = u128::from_le_bytes(*bytes.first_chunk::<RUN>()?);
    usize::try_from(run.wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835) >> (u128::BITS - TABLE_BITS))
        .ok()
}

/// `None` if a text is too long for a [`Step`].
fn delta(base: Packed, old: &[u8], mut new: &[u8]) -> Option<Delta> {
    let mut starts = vec![0; 1 << TABLE_BITS];
    // Backwards, so that the first of equal runs counts, after which the most can follow.
    for start in (0..u16::try_from(old.len().saturating_sub(RUN)).ok()?)
        .step_by(4)
        .rev()
    {
        *starts.get_mut(slot(old.get(start.into()..)?)?)? = start;
    }
    let (mut steps, mut own, mut taken) = (Vec::new(), Vec::new(), 0);
    while let Some(slot) = slot(new) {
        let start = *starts.get(slot)?;
        let same = old
            .get(start.into()..)?
            .iter()
            .zip(new)
            .take_while(|(a, b)| a == b)
            .count();
        if same < RUN {
            own.push(*new.split_off_first()?);
            continue;
        }
        steps.push(Step {
            own: (own.len() - taken).try_into().ok()?,
            start,
            end: start.checked_add(same.try_into().ok()?)?,
        });
        (taken, new) = (own.len(), new.get(same..)?);
    }
    Some(Delta {
        base: Some(base),
        steps: steps.into(),
        own: [&own, new].concat().into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replica(number: usize) -> String {
        let lines = (0..200).map(|line| {
            format!(
                "\"ä{line}\":\"value {}\"",
                if line % 40 == 0 { number } else { line }
            )
        });
        lines.collect::<Vec<_>>().join(",")
    }

    #[test]
    fn every_text_comes_back_whatever_was_before_it() {
        let texts = [
            String::new(),
            "a".to_owned(),
            "ä".repeat(9),
            "ä".repeat(30) + "ö",
            replica(1),
            replica(1000),
            "x".repeat(65_535),
            "x".repeat(65_540),
            "y".repeat(70_000) + &replica(1),
        ];
        let pairs = texts
            .iter()
            .flat_map(|first| texts.iter().flat_map(move |second| [first, second]));
        let mut packer = Packer::default();
        for (packed, text) in pairs.map(|text| (packer.pack(text), text)).collect::<Vec<_>>() {
            assert_eq!(packed.text(), *text);
        }
    }

    #[test]
    fn replicas_take_a_tenth_of_their_size_and_chains_end() {
        let (mut packer, mut size) = (Packer::default(), 0);
        for number in 0..100 {
            let text = packer.pack(&replica(number));
            size += text.0.own.len() + size_of_val(&*text.0.steps);
            assert!(std::iter::successors(Some(&text), |one| one.0.base.as_ref()).count() <= MAX_CHAIN);
        }
        assert!(size < replica(0).len() * 10, "{size}");
    }
}
