//! Compresses a sequence of texts in memory, each with the previous text as its dictionary. That works well because neighbors in
//! a list, such as replicas, differ only in a few names and times.

use std::sync::Arc;

use lz4_flex::block::{compress_prepend_size_with_dict, decompress_size_prepended_with_dict};

/// After this many texts, the next is compressed without a dictionary. That bounds the work of unpacking.
const MAX_CHAIN: usize = 32;

/// A text that takes little memory, and is cheap to clone.
#[derive(Debug, Clone)]
pub struct PackedText(Arc<CompressedBlock>);

#[derive(Debug)]
struct CompressedBlock {
    base: Option<PackedText>,
    compressed: Box<[u8]>,
}

impl PackedText {
    /// The text as it was packed.
    pub fn text(&self) -> String {
        String::from_utf8(self.bytes()).unwrap_or_default()
    }

    fn bytes(&self) -> Vec<u8> {
        let base = self.0.base.as_ref().map_or_default(Self::bytes);
        // Decompression cannot fail, because only `TextPacker` creates blocks.
        decompress_size_prepended_with_dict(&self.0.compressed, &base).unwrap_or_default()
    }
}

/// Packs texts one after another.
#[derive(Debug, Default)]
pub struct TextPacker {
    last: Option<PackedText>,
    last_text: String,
    count: usize,
}

impl TextPacker {
    /// Packs the next text.
    pub fn pack(&mut self, text: &str) -> PackedText {
        if self.count.is_multiple_of(MAX_CHAIN) {
            *self = Self::default();
        }
        let compressed = compress_prepend_size_with_dict(text.as_bytes(), self.last_text.as_bytes());
        let packed = PackedText(Arc::new(CompressedBlock {
            base: self.last.take(),
            // Copy the bytes to free the buffer, which was allocated for the uncompressed size.
            compressed: compressed.as_slice().into(),
        }));
        self.count += 1;
        text.clone_into(&mut self.last_text);
        self.last.insert(packed).clone()
    }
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
        let mut packer = TextPacker::default();
        for (packed, text) in pairs.map(|text| (packer.pack(text), text)).collect::<Vec<_>>() {
            assert_eq!(packed.text(), *text);
        }
    }

    #[test]
    fn replicas_take_a_quarter_of_their_size_and_chains_end() {
        let (mut packer, mut size) = (TextPacker::default(), 0);
        for number in 0..100 {
            let text = packer.pack(&replica(number));
            size += text.0.compressed.len();
            assert!(std::iter::successors(Some(&text), |one| one.0.base.as_ref()).count() <= MAX_CHAIN);
        }
        assert!(size < replica(0).len() * 25, "{size}");
    }
}
