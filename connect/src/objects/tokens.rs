//! Takes JSON apart without decoding it. `serde_json::value::RawValue` cannot do that for odd objects: it rejects one key of a map.

/// The JSON of each item of a Kubernetes list. The caller must have checked that the list is valid JSON.
pub fn items(list: &str) -> Vec<&str> {
    parts(member(list, "items").unwrap_or_default()).collect()
}

/// The JSON of a member of a map. The key must be one that JSON writes without escapes.
pub(super) fn member<'a>(map: &'a str, key: &str) -> Option<&'a str> {
    members(map).find_map(|(found, value)| (found == key).then_some(value))
}

/// The keys of a map, without their quotes, and the JSON of their values. Empty for any other text.
pub(super) fn members(map: &str) -> impl Iterator<Item = (&str, &str)> {
    let mut parts = parts(if map.trim_start().starts_with('{') {
        map
    } else {
        ""
    });
    std::iter::from_fn(move || Some((parts.next()?.trim_matches('"'), parts.next()?)))
}

/// The items of a list, or the keys and values of a map in turn. Empty for any other text.
pub(super) fn parts(json: &str) -> impl Iterator<Item = &str> {
    let mut tokens = Tokens(json.trim_start().strip_prefix(['{', '[']).unwrap_or_default());
    std::iter::from_fn(move || {
        loop {
            let rest = tokens.0;
            match tokens.next()? {
                "}" | "]" => return None,
                "," | ":" | " " | "\t" | "\r" | "\n" => continue,
                "{" | "[" => tokens.skip_nested(),
                _ => {}
            }
            return rest.get(..rest.len() - tokens.0.len());
        }
    })
}

/// Splits JSON into strings, brackets, commas, colons, white space, and the words between them. Holds the text that is left.
pub(super) struct Tokens<'a>(pub(super) &'a str);

impl Tokens<'_> {
    /// Skips to the end of the map or list that has just been opened.
    pub(super) fn skip_nested(&mut self) {
        let mut depth = 1_usize;
        while depth > 0 {
            match self.next() {
                Some("{" | "[") => depth += 1,
                Some("}" | "]") | None => depth -= 1,
                Some(_) => {}
            }
        }
    }
}

impl<'a> Iterator for Tokens<'a> {
    type Item = &'a str;

    fn next(&mut self) -> Option<&'a str> {
        let mut bytes = self.0.bytes();
        let length = if self.0.starts_with('"') {
            let mut is_escaped = true;
            let end = bytes.position(|byte| {
                let is_end = byte == b'"' && !is_escaped;
                is_escaped = byte == b'\\' && !is_escaped;
                is_end
            });
            end.map(|end| end + 1)
        } else {
            let is_delimiter =
                |byte| matches!(byte, b'{' | b'}' | b'[' | b']' | b',' | b':' | b'"' | ..=b' ');
            bytes.position(is_delimiter).map(|end| end.max(1))
        };
        let (token, rest) = self.0.split_at_checked(length.unwrap_or(self.0.len()))?;
        self.0 = rest;
        (!token.is_empty()).then_some(token)
    }
}
