//! Deprecated public names of earlier releases. Nothing in this workspace uses them.

mod network {
    use skep_proto::v1::Assignment;
    use skep_proto::v1::Encryption;
    use skep_proto::v1::NetworkTables;

    use crate::network::Bridges;
    use crate::network::Joined;
    use crate::network::Keys;
    use crate::network::Networks;
    use crate::runtime::Result;

    impl Bridges {
        #[deprecated = "use `prepare_for_task`"]
        pub async fn of(&self, assignment: &Assignment) -> Result<Vec<Joined>> {
            Self::prepare_for_task(self, assignment).await
        }
    }

    impl Keys {
        #[deprecated = "use `public_keys`"]
        pub fn told(&self) -> Encryption {
            Self::public_keys(self)
        }
    }

    impl Networks {
        #[deprecated = "use `apply_change`"]
        pub fn tell(&self, change: NetworkTables) -> Result<(), String> {
            Self::apply_change(self, change)
        }

        #[deprecated = "use `has_tables`"]
        pub fn is_told(&self) -> bool {
            Self::has_tables(self)
        }
    }
}

mod network_tables {
    use skep_proto::v1::NetworkTables;

    use crate::network::tables::Group;
    use crate::network::tables::Held;
    use crate::network::tables::Key;
    use crate::network::tables::Tables;

    impl Held {
        #[deprecated = "use `apply_change`"]
        pub fn tell(&self, change: NetworkTables) -> Result<(), String> {
            Self::apply_change(self, change)
        }
    }

    impl Tables {
        #[deprecated = "use `apply_change`"]
        pub fn tell(&mut self, change: NetworkTables) -> Result<(), String> {
            Self::apply_change(self, change)
        }

        #[deprecated = "use `services_on`"]
        pub fn of(&self, network_id: &str) -> impl Iterator<Item = (&Key, &Group)> {
            Self::services_on(self, network_id)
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
    use crate::runtime::reached::Contact;
    use crate::runtime::reached::Piece;

    impl Contact {
        #[deprecated = "use `from_output`"]
        pub fn of_output(output: impl Stream<Item = Result<Piece>> + Send + 'static) -> Self {
            Self::from_output(output)
        }
    }
}

mod runtime_simulated {
    use crate::runtime::simulated::Behaviour;
    use crate::runtime::simulated::Simulated;

    impl Simulated {
        #[deprecated = "use `set_behaviour`"]
        pub fn behave(&self, change: impl FnOnce(&mut Behaviour)) {
            Self::set_behaviour(self, change)
        }
    }
}
