//! Parses and validates the options of each verb. They come from the query parameters, or for a delete also from the body.

mod causes;
mod delete;
mod read;
mod write;

pub use self::{
    delete::{DeleteOptions, Preconditions, Propagation, UNSAFE_DELETE},
    read::{ListOptions, ListStart, WatchOptions, get_freshness, parse_revision},
    write::WriteOptions,
};

/// Fuzz target: parses `bytes` as the query string of each verb. No input may cause a panic.
pub fn fuzz_parse(bytes: &[u8]) {
    let query = super::Query::parse(&String::from_utf8_lossy(bytes));
    let results = [
        ListOptions::parse(&query).is_ok(),
        WatchOptions::parse(&query).is_ok(),
        get_freshness(&query).is_ok(),
        WriteOptions::parse("CreateOptions", &query).is_ok(),
        WriteOptions::parse_apply(&query).is_ok(),
        DeleteOptions::parse(&query, None).is_ok(),
    ];
    // Ignore errors: the fuzzer looks only for panics.
    std::hint::black_box(results);
}

#[cfg(test)]
mod tests;
