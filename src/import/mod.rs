//! Converts a manifest of another orchestrator to a stack file, by that system's importer.

pub use skep_compose::import::ImportOutput;
use skep_compose::import::{marathon, nomad};
use skep_kube::import as kube;
use skep_proto::{Error, Result};

pub use crate::compat::import::*;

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
pub fn import(system: System, text: &str) -> Result<ImportOutput> {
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

#[cfg(test)]
mod tests;
