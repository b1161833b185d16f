//! Volumes that are backed up, restored and moved.
//!
//! Tests run in the order of their names, several at a time. These are among the longest, so the name
//! of this module makes them begin early: at the end they would run alone.

mod backups;
mod compose;
mod database;
mod import;
mod load;
mod postgres;
mod schedule;
mod takeover;
mod volumes;
mod walk;
