//! Where interceptor rules differ from admission policies.

/// What an expression is part of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// An admission policy or webhook: results are those of kube-apiserver.
    Policy,
    /// An interceptor rule. Stored rules were written for the `cel` crate, and a changed result would drop an interceptor
    /// silently. So rules have that crate's pattern syntax and its conversions from and to strings.
    Rule,
    /// An EvictionHook: as a policy, with a lower cost limit, since every tenant can write one.
    #[cfg(feature = "v0_2")]
    Hook,
}

impl Dialect {
    /// The cost limit of one expression, in the units of Kubernetes. Stored rules may run 128 × 128 rounds of a long body.
    pub(super) const fn cost_limit(self) -> u64 {
        match self {
            Self::Policy => 1_000_000,
            Self::Rule => 10_000_000,
            #[cfg(feature = "v0_2")]
            Self::Hook => 100_000,
        }
    }

    /// The work that compiling one byte of a pattern counts as. Stored rules may have 10 KiB of patterns.
    pub(super) const fn pattern_work(self) -> u64 {
        match self {
            Self::Policy => 15_000,
            Self::Rule => 5_000,
            #[cfg(feature = "v0_2")]
            Self::Hook => 15_000,
        }
    }

    /// Whether an undeclared identifier compiles. A stored rule may have it in a branch that is never evaluated.
    pub(super) fn tolerates_identifier(self, name: &str) -> bool {
        self == Self::Rule && matches!(name, "duration" | "timestamp")
    }

    /// Likewise, whether a call compiles that fits no signature.
    pub(super) fn tolerates_call(self, name: &str) -> bool {
        const NAMES: &str = "all bool bytes contains double duration dyn endsWith exists getDate getDayOfMonth \
            getDayOfWeek getDayOfYear getFullYear getHours getMilliseconds getMinutes getMonth getSeconds has int \
            lowerAscii matches size startsWith string timestamp type uint upperAscii";
        self == Self::Rule && (name.starts_with('_') || NAMES.split(' ').any(|known| known == name))
    }
}
