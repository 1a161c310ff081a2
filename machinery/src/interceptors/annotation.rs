//! Reads the annotations that declare interceptors, as people type them.
//!
//! The chart's admission policy has the same grammar in CEL; a cluster test compares the two.

use std::sync::LazyLock;

use drydock_client::evictioninterceptor::{CONTROLLER_PRIORITY, PRIORITIES};
use regex::Regex;

/// The annotation that lists interceptors: separated by commas or white space, or as a JSON or YAML list.
pub const LIST_ANNOTATION: &str = "evictionrequest.coordination.k8s.io/interceptors";
/// Prefixes of annotations whose key ends with an interceptor's name and whose value is its priority, `PRIORITY[/ROLE]`.
pub const PRIORITY_ANNOTATION_PREFIXES: [&str; 2] = [
    "interceptor.evictionrequest.coordination.k8s.io/priority_",
    "evacuation.coordination.k8s.io/priority_",
];
/// What is left of the syntax of JSON and YAML lists between separators.
const LIST_SYNTAX: [&str; 4] = ["-", "name", ":", "name:"];

/// Both the domain and the name must resemble ours, so that other projects' annotations never hold a pod.
#[expect(clippy::expect_used, reason = "the pattern is a constant")]
static SIMILAR_KEY: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(concat!(
        "(?i)^[^/]*((evict|evacuat|intercept|coordination)[^/]*(k8s|kubernetes)[.]io|requests?[.]coordination[^/]*)",
        "[/.](eviction[-_]?)?(in[a-z]*[cp]|pr[io]{2})",
        "|^interceptors?[.]evictionrequest[.]coordination[.]k8s[.]io/",
    ))
    .expect("a valid pattern")
});

/// Whether an annotation with this key declares interceptors.
pub fn declares_interceptors(key: &str) -> bool {
    key == LIST_ANNOTATION || name_in_key(key).is_some()
}

/// Whether the key looks like a misspelling of one that declares interceptors.
pub fn is_misspelled_key(key: &str) -> bool {
    !declares_interceptors(key) && SIMILAR_KEY.is_match(key)
}

/// The names that an annotation declares, as typed.
pub(super) fn names_in<'a>(key: &'a str, value: &'a str) -> impl Iterator<Item = &'a str> {
    let list = if key == LIST_ANNOTATION { value } else { "" };
    list.split(|character| is_padding(character) || ",;[]{}".contains(character))
        .filter(|word| !word.is_empty() && !LIST_SYNTAX.contains(word))
        .chain(name_in_key(key))
}

/// The name of the interceptor in the key of an annotation with a priority.
pub(super) fn name_in_key(key: &str) -> Option<&str> {
    PRIORITY_ANNOTATION_PREFIXES
        .iter()
        .find_map(|prefix| key.strip_prefix(prefix))
}

/// The name with its domain in lowercase. A path is case-sensitive.
pub(super) fn normalized(name: &str) -> String {
    let (domain, path) = name.split_at(name.find('/').unwrap_or(name.len()));
    domain.to_ascii_lowercase() + path
}

/// White space, quotes, and the invisible characters that come with pasted text.
fn is_padding(character: char) -> bool {
    character.is_whitespace() || "\"'\u{200b}\u{feff}".contains(character)
}

/// A value `PRIORITY[/ROLE]`.
pub(super) struct Priority<'a> {
    /// [`CONTROLLER_PRIORITY`] if it is unreadable.
    pub(super) value: i32,
    pub(super) is_controller: bool,
    /// Its role, unless that is `controller`.
    pub(super) other_role: Option<&'a str>,
    pub(super) fault: Option<&'static str>,
}

impl<'a> Priority<'a> {
    pub(super) fn parse(text: &'a str) -> Self {
        let mut parts = text.splitn(2, '/').map(|part| part.trim_matches(is_padding));
        let number = parts.next().and_then(|number| number.parse().ok());
        let number = number.filter(|number| PRIORITIES.contains(number));
        let role = parts.next();
        let is_controller = role.is_some_and(|role| role.eq_ignore_ascii_case("controller"));
        let fault = match (number, is_controller) {
            (None, _) => Some("the priority must be an integer from 0 to 100000"),
            (Some(CONTROLLER_PRIORITY), true) => None,
            (Some(CONTROLLER_PRIORITY), false) => Some("priority 10000 requires the role controller"),
            (Some(_), true) => Some("the role controller requires priority 10000"),
            (Some(_), false) => (role == Some("")).then_some("the role after / is empty"),
        };
        Self {
            value: number.unwrap_or(CONTROLLER_PRIORITY),
            is_controller: is_controller && fault.is_none(),
            other_role: role.filter(|role| !is_controller && !role.is_empty()),
            fault,
        }
    }
}

/// The beginning of a user's text, quoted and escaped.
pub(super) fn excerpt(text: &str) -> String {
    format!("{:?}", text.chars().take(80).collect::<String>())
}
