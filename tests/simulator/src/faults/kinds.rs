//! The kinds of faults.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Kill,
    KillAtWrite,
    Terminate,
    PowerLoss,
    PowerLossAtWrite,
    Blackout,
    Pause,
    Partition,
    OneWayPartition,
    ClosedPorts,
    SlowNetwork,
    ClockJump,
    FullDisk,
    SlowDisk,
    OldDisk,
    LostTail,
    Clone,
    RoleChange,
    Reinstall,
    EngineStop,
    EngineHang,
    EngineFull,
    ContainerCrash,
}

/// Part of a host that a fault affects. Each has one fault at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    Process,
    Network,
    Clock,
    Disk,
    Engine,
    Nothing,
}

/// Every kind, with its name in stories.
pub const KINDS: [(Kind, Part, &str); 23] = [
    (Kind::Kill, Part::Process, "kill"),
    (Kind::KillAtWrite, Part::Process, "kill during a write"),
    (Kind::Terminate, Part::Process, "graceful stop"),
    (Kind::PowerLoss, Part::Process, "power loss"),
    (
        Kind::PowerLossAtWrite,
        Part::Process,
        "power loss during a write",
    ),
    (Kind::Blackout, Part::Process, "power loss on all managers"),
    (Kind::Pause, Part::Process, "pause"),
    (Kind::Partition, Part::Network, "partition"),
    (Kind::OneWayPartition, Part::Network, "one-way partition"),
    (Kind::ClosedPorts, Part::Network, "closed ports"),
    (Kind::SlowNetwork, Part::Network, "delay and loss"),
    (Kind::ClockJump, Part::Clock, "clock jump"),
    (Kind::FullDisk, Part::Disk, "full disk"),
    (Kind::SlowDisk, Part::Disk, "slow disk"),
    (Kind::OldDisk, Part::Process, "stale disk snapshot"),
    (Kind::LostTail, Part::Process, "truncated log"),
    (Kind::Clone, Part::Process, "cloned worker"),
    (Kind::RoleChange, Part::Nothing, "promotion or demotion"),
    (Kind::Reinstall, Part::Process, "reinstalled host"),
    (Kind::EngineStop, Part::Engine, "stopped engine"),
    (Kind::EngineHang, Part::Engine, "hung engine"),
    (Kind::EngineFull, Part::Engine, "engine out of disk"),
    (Kind::ContainerCrash, Part::Nothing, "container crash"),
];
