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
mod steer;
mod update;


use super::{CommandResult, Session, boxed};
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
    Stop(lifecycle::Stop),
    Start(lifecycle::Start),
    Restart(lifecycle::Restart),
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
    Pause(steer::Pause),
    Resume(steer::Resume),
    Promote(steer::Promote),
    Abort(steer::Abort),
}

/// Runs a subcommand. Large futures are boxed, because together they would overflow a small stack.
pub async fn run(command: Command, ui: &mut Ui, session: &Session) -> CommandResult {
    match command {
        Command::Create(args) => boxed(move || create::run(*args, ui, session)).await,
        Command::Ls(args) => boxed(move || ls::run(args, ui, session)).await,
        Command::Ps(args) => boxed(move || ps::run(args, ui, session)).await,
        Command::Inspect(args) => boxed(move || inspect::run(args, ui, session)).await,
        Command::Update(args) => boxed(move || update::run(*args, ui, session)).await,
        Command::Plan(args) => boxed(move || update::plan(*args, ui, session)).await,
        Command::Rebalance(args) => boxed(move || rebalance::run(args, ui, session)).await,
        Command::Scale(args) => boxed(move || scale::run(args, ui, session)).await,
        Command::Run(args) => boxed(move || run::run(args, ui, session)).await,
        Command::Stop(args) => boxed(move || lifecycle::stop(args, ui, session)).await,
        Command::Start(args) => boxed(move || lifecycle::start(args, ui, session)).await,
        Command::Restart(args) => boxed(move || lifecycle::restart(args, ui, session)).await,
        Command::Logs(args) => boxed(move || logs::run(args, ui, session)).await,
        Command::Exec(args) => boxed(move || reach::exec::run(args, ui, session)).await,
        Command::Attach(args) => boxed(move || reach::attach::run(args, ui, session)).await,
        Command::Cp(args) => boxed(move || reach::cp::run(args, ui, session)).await,
        Command::PortForward(args) => {
            boxed(move || reach::port_forward::run(args, ui, session)).await
        }
        Command::Top(args) => boxed(move || reach::top::run(args, ui, session)).await,
        Command::Stats(args) => boxed(move || reach::stats::run(args, ui, session)).await,
        Command::Rm(args) => boxed(move || rm::run(args, ui, session)).await,
        Command::Rollback(args) => boxed(move || rollback::run(args, ui, session)).await,
        Command::Pause(args) => boxed(move || steer::pause(args, ui, session)).await,
        Command::Resume(args) => boxed(move || steer::resume(args, ui, session)).await,
        Command::Promote(args) => boxed(move || steer::promote(args, ui, session)).await,
        Command::Abort(args) => boxed(move || steer::abort(args, ui, session)).await,
    }
}

