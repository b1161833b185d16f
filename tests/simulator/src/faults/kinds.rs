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
pub enum AffectedPart {
    Process,
    Network,
    Clock,
    Disk,
    Engine,
    Nothing,
}

/// Every kind, with its name in stories.
pub const KINDS: [(Kind, AffectedPart, &str); 23] = [
    (Kind::Kill, AffectedPart::Process, "kill"),
    (
        Kind::KillAtWrite,
        AffectedPart::Process,
        "kill during a write",
    ),
    (Kind::Terminate, AffectedPart::Process, "graceful stop"),
    (Kind::PowerLoss, AffectedPart::Process, "power loss"),
    (
        Kind::PowerLossAtWrite,
        AffectedPart::Process,
        "power loss during a write",
    ),
    (
        Kind::Blackout,
        AffectedPart::Process,
        "power loss on all managers",
    ),
    (Kind::Pause, AffectedPart::Process, "pause"),
    (Kind::Partition, AffectedPart::Network, "partition"),
    (
        Kind::OneWayPartition,
        AffectedPart::Network,
        "one-way partition",
    ),
    (Kind::ClosedPorts, AffectedPart::Network, "closed ports"),
    (Kind::SlowNetwork, AffectedPart::Network, "delay and loss"),
    (Kind::ClockJump, AffectedPart::Clock, "clock jump"),
    (Kind::FullDisk, AffectedPart::Disk, "full disk"),
    (Kind::SlowDisk, AffectedPart::Disk, "slow disk"),
    (Kind::OldDisk, AffectedPart::Process, "stale disk snapshot"),
    (Kind::LostTail, AffectedPart::Process, "truncated log"),
    (Kind::Clone, AffectedPart::Process, "cloned worker"),
    (
        Kind::RoleChange,
        AffectedPart::Nothing,
        "promotion or demotion",
    ),
    (Kind::Reinstall, AffectedPart::Process, "reinstalled host"),
    (Kind::EngineStop, AffectedPart::Engine, "stopped engine"),
    (Kind::EngineHang, AffectedPart::Engine, "hung engine"),
    (Kind::EngineFull, AffectedPart::Engine, "engine out of disk"),
    (
        Kind::ContainerCrash,
        AffectedPart::Nothing,
        "container crash",
    ),
];
