//! Migration from other orchestrators: manifests become a stack file, and a live Docker Swarm
//! becomes a plan of objects to create.
//!
//! `read` deserializes manifests and reports every key that is not imported, `file` is the
//! generated stack file, and `remarks` collects all differences from the original. Each system has
//! its own module.
//!
//! Invariant: pure, so that every conversion can be tested without a cluster. Nothing is dropped
//! silently, and `skep stack config` accepts every generated file.

pub mod docker;
pub(crate) mod docker_volumes;
mod field_use;
pub mod file;
mod kube;
mod marathon;
mod nomad;
mod probe;
mod read;
pub mod remarks;
pub(crate) mod takeover;
mod units;

use skep_proto::{Error, Result};

use file::File;
pub(crate) use kube::claim;
use remarks::Remarks;
pub(crate) use units::quantity;

/// Result of an import.
#[derive(Debug, Clone, Default)]
pub struct Imported {
    /// Generated stack file.
    pub file: File,
    /// Differences from the original: omissions and changes.
    pub remarks: Remarks,
}

/// Orchestrator that a manifest is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum System {
    /// Kubernetes: objects as YAML documents, or as JSON.
    Kube,
    /// Nomad: a job as JSON.
    Nomad,
    /// Marathon: an app, several, or a group as JSON.
    Marathon,
}

/// Converts a manifest to a stack.
pub fn import(system: System, text: &str) -> Result<Imported> {
    let imported = match system {
        System::Kube => kube::import(text),
        System::Nomad => nomad::import(text),
        System::Marathon => marathon::import(text),
    }?;
    if imported.file.services.is_empty() {
        return Err(Error::invalid("FILE", "no workloads found")
            .hint("see skep import --help for the supported input"));
    }
    Ok(imported)
}

/// Converts objects of Kubernetes' API that were read already.
pub fn kube_objects(objects: Vec<serde_json::Value>) -> Result<Imported> {
    kube::for_api(objects)
}

#[cfg(test)]
mod tests;
