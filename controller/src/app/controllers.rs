//! The list of controllers.

use drydock_drain::settings::Settings;

use crate::registry::{InvalidFlag, Register, Registry};
use crate::{controllers, integrations, interceptors};

macro_rules! list {
    ($($name:ident: $flags:ty,)*) => {
        /// The flags of every controller.
        #[derive(Debug, clap::Args)]
        pub struct Controllers {
            $(#[command(flatten)] $name: $flags,)*
        }

        impl Register for Controllers {
            fn validate(&self) -> Result<(), InvalidFlag> {
                $(self.$name.validate()?;)*
                Ok(())
            }

            fn register(self, registry: &mut Registry) {
                for (key, value) in self.settings().annotations() {
                    registry.lease_annotation(key, value);
                }
                $(self.$name.register(registry);)*
            }
        }
    };
}

list! {
    evictionrequest: controllers::evictionrequest::register::Flags,
    nodemaintenance: controllers::nodemaintenance::register::Flags,
    noderollout: controllers::noderollout::register::Flags,
    evictioninterceptor: controllers::evictioninterceptor::register::Flags,
    daemonset: interceptors::daemonset::register::Flags,
    static_pods: interceptors::static_pods::Flags,
    workloads: interceptors::workloads::register::Flags,
    hooks: interceptors::hooks::register::Flags,
    balance: integrations::balance::register::Flags,
    cluster_autoscaler: integrations::cluster_autoscaler::Flags,
    taints: integrations::taints::register::Flags,
    daemonset_gate: integrations::daemonset_gate::register::Flags,
    preemption: integrations::preemption::register::Flags,
    bridge: integrations::bridge::register::Flags,
    // Register the descheduler integration after the bridge (our eviction webhook), because the default of one of its flags
    // depends on whether the bridge is on.
    descheduler: integrations::descheduler::register::Flags,
}

impl Controllers {
    /// The flags that the plugin needs for its predictions.
    fn settings(&self) -> Settings {
        Settings {
            has_gate: self.daemonset_gate.daemonset_gate,
            bridge_deadline: self.bridge.deadline(),
            ..self.workloads.settings()
        }
    }
}
