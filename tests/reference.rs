//! Generates the pages in `docs/reference` that repeat what the code defines, and fails if one is
//! outdated. `SKEP_REWRITE=1` updates them. The compose keys are in `src/compose/tests/docs.rs`.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod reference {
    mod commands;
    mod configuration;
    mod exit_codes;
    mod metrics;
    mod page;
}
