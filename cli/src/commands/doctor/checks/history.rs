//! Checks that the history (the `ConfigMap` in which the controller records drains) exists, and warns if it says that Drydock's
//! server has lost data.

use super::{Check, Facts, Finding, Fix};
use crate::error::Error;
use crate::views::data_loss::RESTORE_FIRST;

pub(super) const DATA: Check = Check("Data");

pub(super) fn check(facts: &Facts) -> Option<Finding> {
    if let Err(Error::NotFound(why)) = &facts.history {
        let fix = Fix::advice(
            "Drains work without the history. A running controller restores the history's content.",
        );
        return Some(Check("History").warning(why.clone(), fix));
    }
    let loss = facts.history.as_ref().ok()?.inventory.loss.as_ref()?;
    let fix = Fix::advice(RESTORE_FIRST);
    (!loss.missing.is_empty()).then(|| DATA.warning(loss.message(), fix))
}
