//! Reasons, from the comments of their declaration.

use drydock_client::reason::Reason;

use super::{check, header, row};
use crate::read;

#[test]
fn the_page_lists_every_reason() {
    let source = read("client/src/reason.rs");
    let mut table = header(&["reason", "on", "meaning", "what to do"]);
    for reason in Reason::ALL {
        let (before, _) = source
            .split_once(&format!(" {reason},\n"))
            .or_else(|| source.split_once(&format!(" {reason} if ")))
            .expect("the reason is declared");
        let lines = before.trim_end().lines().rev();
        let comment: Vec<&str> = lines.map_while(|line| line.trim().strip_prefix("/// ")).collect();
        let [remedy, meaning] = comment[..] else {
            panic!("{reason} needs a comment of two lines: its meaning and its remedy");
        };
        let on = if Reason::OF_REQUESTS.contains(reason) {
            "both"
        } else {
            "maintenance"
        };
        table += &row(&[&format!("`{reason}`"), on, meaning, remedy]);
    }
    check("reasons", &table);
}
