//! Deprecated public names of earlier releases. Nothing in this workspace uses them.

mod network {
    use skep_proto::v1::{Assignment, Encryption, NetworkTables};

    use crate::network::{BridgeNetworks, Keys, NetworkEndpoint, Networks};
    use crate::runtime::Result;

    impl BridgeNetworks {
        #[deprecated = "use `prepare_for_task`"]
        pub async fn of(&self, assignment: &Assignment) -> Result<Vec<NetworkEndpoint>> {
            Self::prepare_for_task(self, assignment).await
        }
    }

    impl Keys {
        skep_proto::renamed! { fn told(&self) -> Encryption = public_keys; }
    }

    impl Networks {
        skep_proto::renamed! {
            fn tell(&self, change: NetworkTables) -> Result<(), String> = apply_change;
            fn is_told(&self) -> bool = has_tables;
        }
    }
}

mod network_tables {
    use skep_proto::v1::NetworkTables;

    use crate::network::tables::{Key, ServiceTasks, SharedTables, Tables};

    impl SharedTables {
        skep_proto::renamed! {
            fn tell(&self, change: NetworkTables) -> Result<(), String> = apply_change;
        }
    }

    impl Tables {
        skep_proto::renamed! {
            fn tell(&mut self, change: NetworkTables) -> Result<(), String> = apply_change;
            fn of(&self, network_id: &str) -> impl Iterator<Item = (&Key, &ServiceTasks)> = services_on_network;
        }
    }
}

pub mod runtime {
    #[deprecated = "use `skep_worker::docker`"]
    pub use crate::docker::{self, DockerRuntime};
}

mod runtime_reached {
    use futures_util::stream::Stream;

    use crate::runtime::Result;
    use crate::runtime::reached::{ContainerStreams, OutputChunk};

    impl ContainerStreams {
        skep_proto::renamed! {
            fn of_output(output: impl Stream<Item = Result<OutputChunk>> + Send + 'static) -> Self
                = Self::from_output;
        }
    }
}

mod runtime_simulated {
    use crate::runtime::simulated::{Behaviour, SimulatedRuntime};

    impl SimulatedRuntime {
        skep_proto::renamed! {
            fn behave(&self, change: impl FnOnce(&mut Behaviour)) = set_behaviour;
        }
    }
}
