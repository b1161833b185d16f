//! `skep service …`

pub(super) mod build;
mod create;
pub(crate) mod flags;
pub(super) mod image;
mod inspect;
mod lifecycle;
mod lists;
pub(super) mod logs;
pub(super) mod ls;
pub(super) mod plan;
mod pretty;
mod ps;
pub(crate) mod reach;
mod rebalance;
pub(super) mod registry;
mod rm;
mod rollback;
mod run;
mod scale;
mod update;
mod update_control;

use skep_proto::v1::steer_update::Action;

use super::{CommandResult, Session, box_future};
use crate::ui::Ui;

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    Create(Box<create::Args>),
    Ls(ls::Args),
    Ps(ps::Args),
    Inspect(inspect::Args),
    Update(Box<update::Args>),
    Plan(Box<update::PlanArgs>),
    Scale(scale::Args),
    Run(run::Args),
    /// Stop all tasks of services, but keep their specs and numbers of replicas
    ///
    /// Returns when the containers have ended. Tasks on nodes that are down are named in a warning.
    Stop(lifecycle::TargetServices),
    /// Start stopped services
    Start(lifecycle::TargetServices),
    Restart(lifecycle::RestartArgs),
    Rebalance(rebalance::Args),
    Logs(logs::Args),
    Exec(reach::exec::Args),
    Attach(reach::attach::Args),
    Cp(reach::cp::Args),
    PortForward(reach::port_forward::Args),
    Top(reach::top::Args),
    Stats(reach::stats::Args),
    Rm(rm::Args),
    Rollback(rollback::Args),
    Pause(update_control::PauseArgs),
    /// Resume a paused update or rollback
    ///
    /// If it was paused because of failures, their count is reset.
    Resume(update_control::Args),
    /// Promote an update from its canaries to all tasks
    Promote(update_control::Args),
    /// Abort an update and roll it back
    Abort(update_control::Args),
}

impl Command {
    pub(super) fn is_dry_run(&self) -> bool {
        match self {
            Self::Create(args) => args.dry_run.dry_run,
            Self::Update(args) => args.dry_run.dry_run,
            Self::Scale(args) => args.dry_run.dry_run,
            Self::Rollback(args) => args.dry_run.dry_run,
            Self::Plan(_) => true,
            _ => false,
        }
    }
}

/// Runs a subcommand. Large futures are boxed, because together they would overflow a small stack.
pub async fn run(command: Command, ui: &mut Ui, session: &Session) -> CommandResult {
    match command {
        Command::Create(args) => box_future(move || create::run(*args, ui, session)).await,
        Command::Ls(args) => box_future(move || ls::run(args, ui, session)).await,
        Command::Ps(args) => box_future(move || ps::run(args, ui, session)).await,
        Command::Inspect(args) => box_future(move || inspect::run(args, ui, session)).await,
        Command::Update(args) => box_future(move || update::run(*args, ui, session)).await,
        Command::Plan(args) => {
            box_future(move || update::run_plan_command(*args, ui, session)).await
        }
        Command::Rebalance(args) => box_future(move || rebalance::run(args, ui, session)).await,
        Command::Scale(args) => box_future(move || scale::run(args, ui, session)).await,
        Command::Run(args) => box_future(move || run::run(args, ui, session)).await,
        Command::Stop(args) => box_future(move || lifecycle::stop(args, ui, session)).await,
        Command::Start(args) => box_future(move || lifecycle::start(args, ui, session)).await,
        Command::Restart(args) => box_future(move || lifecycle::restart(args, ui, session)).await,
        Command::Logs(args) => box_future(move || logs::run(args, ui, session)).await,
        Command::Exec(args) => box_future(move || reach::exec::run(args, ui, session)).await,
        Command::Attach(args) => box_future(move || reach::attach::run(args, ui, session)).await,
        Command::Cp(args) => box_future(move || reach::cp::run(args, ui, session)).await,
        Command::PortForward(args) => {
            box_future(move || reach::port_forward::run(args, ui, session)).await
        }
        Command::Top(args) => box_future(move || reach::top::run(args, ui, session)).await,
        Command::Stats(args) => box_future(move || reach::stats::run(args, ui, session)).await,
        Command::Rm(args) => box_future(move || rm::run(args, ui, session)).await,
        Command::Rollback(args) => box_future(move || rollback::run(args, ui, session)).await,
        Command::Pause(args) => box_future(move || update_control::pause(args, ui, session)).await,
        Command::Resume(args) => {
            box_future(move || update_control::run(Action::Resume, args, ui, session)).await
        }
        Command::Promote(args) => {
            box_future(move || update_control::run(Action::Promote, args, ui, session)).await
        }
        Command::Abort(args) => {
            box_future(move || update_control::run(Action::Abort, args, ui, session)).await
        }
    }
}
