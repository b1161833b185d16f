//! `skep dashboard`: serves a live page of the swarm to browsers, over the connection and rights
//! of a command line.
//!
//! Invariant: an ordinary client of the control service. It has no rule of the swarm, and what
//! users named reaches the page as JSON strings, never as markup.

mod audit;
mod authentication;
mod calls;
mod details;
mod drills;
mod feed;
mod loads;
mod logs;
mod offers;
mod outage;
mod page;
mod response;
mod serve;
mod shells;
mod snapshot;
mod storage;
mod view;
mod viewer;

pub use serve::{AccessMode, Dashboard};
