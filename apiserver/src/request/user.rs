//! The user of a request.

use std::collections::BTreeMap;

/// Name of the user without a credential.
pub const ANONYMOUS: &str = "system:anonymous";
/// The group that marks a user as authenticated. See [`UserInfo::add_authenticated_group`].
pub const AUTHENTICATED: &str = "system:authenticated";
/// Group of anonymous users.
pub const UNAUTHENTICATED: &str = "system:unauthenticated";
/// The group whose members are authorized for everything, without an access review.
pub const MASTERS: &str = "system:masters";

/// An authenticated (or anonymous) user, as reviews, admission and audit see it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct UserInfo {
    /// User name; never empty after authentication.
    pub name: String,
    /// Unique id, or empty.
    pub uid: String,
    /// Groups, in order.
    pub groups: Vec<String>,
    /// Extra attributes that authentication or impersonation supplied, with a list of values for each key.
    pub extra: BTreeMap<String, Vec<String>>,
}

impl UserInfo {
    /// The user without a credential.
    pub fn anonymous() -> Self {
        Self {
            name: ANONYMOUS.to_owned(),
            groups: vec![UNAUTHENTICATED.to_owned()],
            ..Self::default()
        }
    }

    /// Whether the user belongs to `group`.
    pub fn in_group(&self, group: &str) -> bool {
        self.groups.iter().any(|own| own == group)
    }

    /// Whether this is the user [`ANONYMOUS`].
    pub fn is_anonymous(&self) -> bool {
        self.name == ANONYMOUS
    }

    /// Adds [`AUTHENTICATED`] unless the user is anonymous or already has that group or [`UNAUTHENTICATED`].
    pub fn add_authenticated_group(&mut self) {
        if !self.is_anonymous() && !self.in_group(AUTHENTICATED) && !self.in_group(UNAUTHENTICATED) {
            self.groups.push(AUTHENTICATED.to_owned());
        }
    }
}
