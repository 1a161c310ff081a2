//! The recent events that all watches share: their logs, their encodings, and which watches each concerns.

pub(super) mod encode_once;
pub(super) mod event_logs;
pub(super) mod history;
pub(super) mod open_watches;
pub(super) mod watch_class;
