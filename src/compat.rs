//! Deprecated public paths of earlier releases. Nothing in this workspace uses them.

#![allow(deprecated)]

pub mod root {
    #[deprecated = "use `skep_compose::text`"]
    pub use skep_compose::text;
    #[deprecated = "use `skep_docker::json`"]
    pub use skep_docker::{json, json as shape};
    #[deprecated = "use `skep_proto::suggest`"]
    pub use skep_proto::suggest;

    #[deprecated = "use the crate `skep_client`"]
    pub mod client {
        pub use skep_client::*;
        pub type Line = ContainerStream;
        pub type Heard = ContainerMessage;
    }

    #[deprecated = "use the crate `skep_compose`"]
    pub mod stack {
        pub use skep_compose::*;
        pub type Wanted = DesiredService;
    }

    #[deprecated = "use the crate `skep_docker`"]
    #[cfg(feature = "daemon")]
    pub mod docker {
        use std::path::Path;
        use std::sync::Arc;

        pub use skep_docker::Listener;
        use tokio_util::sync::CancellationToken;
        use tonic::service::Routes;

        pub type Door = Listener;
        pub type Face = Router;

        pub struct Router(Arc<skep_docker::Router>);

        impl Router {
            pub fn new(engine_socket: &Path, daemon: Routes) -> Arc<Self> {
                Arc::new(Self(crate::daemon::apis::build_api_router(
                    engine_socket,
                    daemon,
                )))
            }
        }

        pub async fn serve(listener: Listener, router: Arc<Router>, shutdown: CancellationToken) {
            skep_docker::serve(listener, router.0.clone(), shutdown).await;
        }
    }
}

pub mod dashboard {
    use crate::dashboard::Dashboard;

    skep_proto::renamed! { use Mode = crate::dashboard::AccessMode; }

    impl Dashboard {
        skep_proto::renamed! { fn url_once(&self) -> String = one_time_url; }
    }
}

pub mod drill {
    use std::time::Instant;

    use serde_json::Value;
    use skep_proto::Result;
    use skep_proto::transport::Credentials;
    use skep_proto::v1::Node;

    use crate::drill::{
        CallKind, FailoverPlan, LeaderFailureMode, Manager, Options, Progress, Report,
    };

    skep_proto::renamed! {
        use Call = crate::drill::CallKind;
        use Mode = crate::drill::LeaderFailureMode;
        type Sample = crate::drill::CallSample;
        type Survivors = crate::drill::FailoverPlan;
        fn json(reports: &[Report]) -> Value = crate::drill::format_json;
        fn label(call: CallKind) -> &'static str = crate::drill::call_label;
        fn plan(nodes: &[Node]) -> Result<FailoverPlan> = crate::drill::plan_failover;
        fn summary(reports: &[Report]) -> String = crate::drill::format_summary;
        fn text(report: &Report, columns: usize) -> String = crate::drill::format_round;
    }

    #[deprecated = "use `run_with_progress`"]
    pub async fn run_watched(
        managers: &[Manager],
        options: &Options,
        round: u32,
        progress: &Progress,
    ) -> Result<Report> {
        crate::drill::run_with_progress(managers, options, round, progress).await
    }

    impl LeaderFailureMode {
        skep_proto::renamed! { fn done(self) -> &'static str = past_participle; }
    }

    impl Manager {
        skep_proto::renamed! {
            fn all(nodes: &[Node], credentials: Credentials) -> Vec<Self> = Self::connect_all;
        }
    }

    impl Progress {
        skep_proto::renamed! { fn ended_at(&self) -> Option<Instant> = leader_failed_at; }
    }
}

mod format {
    use crate::format::Column;

    impl Column {
        #[deprecated = "use `visible`"]
        pub const fn shown(field: &'static str, header: &'static str) -> Self {
            Self::visible(field, header)
        }

        #[deprecated = "use `hidden`"]
        pub const fn extra(field: &'static str, header: &'static str) -> Self {
            Self::hidden(field, header)
        }
    }
}

pub mod import {
    #[deprecated = "use `skep_compose::import`"]
    pub use skep_compose::import::{file, remarks};
    #[deprecated = "use `skep_kube::import::for_api`"]
    pub use skep_kube::import::import_single_workload as kube_objects;

    #[deprecated = "use `skep_docker::import::plan`"]
    pub mod docker {
        pub use skep_docker::import::plan::*;
        pub type There = DockerObjects;
        pub type Here = ExistingNames;
    }

    skep_proto::renamed! { type Imported = crate::import::ImportOutput; }
}

pub mod ui {
    use std::collections::BTreeMap;
    use std::io;

    use crossterm::event::Event;
    use tokio::sync::mpsc;

    use crate::ui::full::FullScreen;
    use crate::ui::terminal::RawModeGuard;
    use crate::ui::{CapturedOutput, Color, Progress, Ui};

    #[deprecated = "use `skep_proto::human`"]
    pub use skep_proto::human;

    skep_proto::renamed! { type Captured = crate::ui::CapturedOutput; }

    impl Ui {
        skep_proto::renamed! {
            fn standard(color: Color) -> Self = Self::from_stdio;
            fn out_columns(&self) -> Option<usize> = stdout_width;
            fn is_out_terminal(&self) -> bool = is_stdout_terminal;
            fn data(&mut self, text: &str) -> io::Result<()> = write_text;
            fn line(&mut self, text: &str) -> io::Result<()> = write_line;
            fn bytes(&mut self, bytes: &[u8]) -> io::Result<()> = write_bytes;
            fn error_bytes(&mut self, bytes: &[u8]) -> io::Result<()> = write_stderr_bytes;
        }
    }

    impl CapturedOutput {
        skep_proto::renamed! {
            fn out(&self) -> String = stdout;
            fn err(&self) -> String = stderr;
        }
    }

    impl FullScreen {
        skep_proto::renamed! {
            fn events(&self) -> mpsc::Receiver<Event> = input_events;
            fn forget(&mut self) = invalidate;
        }
    }

    impl<'a> Progress<'a> {
        skep_proto::renamed! {
            fn overall(&mut self, text: &str) = set_header;
            fn rows(&mut self, texts: &BTreeMap<String, String>) = set_rows;
            fn footer(&mut self, text: &str) = set_footer;
            fn is_live(&self) -> bool = is_interactive;
            fn end(self) = finish;
        }
    }

    impl RawModeGuard {
        skep_proto::renamed! { fn stdin() -> io::Result<Option<Self>> = Self::enable; }
    }
}

pub mod backup {
    use std::io;
    use std::io::{BufRead, Write};
    use std::path::Path;

    use skep_proto::v1::Error;
    use skep_proto::{Result, backup};

    use crate::backup::{
        BackupInput, BackupKind, BackupOutput, DecryptedContent, DecryptingReader, DecryptionKey,
        EncryptingWriter, EncryptionKey, Header, Identity,
    };

    impl BackupInput {
        skep_proto::renamed! {
            fn open_of(path: &Path, subject: BackupKind) -> Result<Self> = Self::open_with_kind;
            fn wants_passphrase(&self) -> Option<bool> = needs_passphrase;
            fn content(self, opener: Option<&DecryptionKey>) -> Result<DecryptedContent> = decrypt;
        }
    }

    impl DecryptedContent {
        skep_proto::renamed! {
            fn items(self, each: impl FnMut(backup::Item)) -> Result<()> = for_each_item;
            fn piece(&mut self) -> Result<Option<Vec<u8>>> = next_chunk;
            fn name(&self) -> &str = file_name;
            fn named(&self, error: Error) -> Error = error_with_file_name;
        }
    }

    skep_proto::renamed! {
        type Content = crate::backup::DecryptedContent;
        type Input = crate::backup::BackupInput;
        use Lock = crate::backup::EncryptionKey;
        use Opener = crate::backup::DecryptionKey;
        use Opening = crate::backup::DecryptingReader;
        use Output = crate::backup::BackupOutput;
        use Sealing = crate::backup::EncryptingWriter;
        type Subject = crate::backup::BackupKind;
    }

    impl BackupOutput {
        skep_proto::renamed! {
            fn failed(path: &Path, error: &io::Error) -> Error = Self::write_error;
        }
    }

    impl EncryptionKey {
        #[deprecated = "use `encrypt_to`"]
        pub fn seal<W: Write>(&self, inner: W) -> Result<EncryptingWriter<W>> {
            Self::encrypt_to(self, inner)
        }
    }

    impl Header {
        skep_proto::renamed! { fn wants_passphrase(&self) -> bool = needs_passphrase; }

        #[deprecated = "use `decrypt_content`"]
        pub fn open<R: BufRead>(
            &self,
            reader: R,
            opener: &DecryptionKey,
        ) -> Result<DecryptingReader<R>> {
            Self::decrypt_content(self, reader, opener)
        }
    }

    impl Identity {
        skep_proto::renamed! {
            fn all_in(text: &str) -> Result<Vec<Self>> = Self::parse_key_file;
            fn secret(&self) -> String = to_secret_string;
        }
    }
}

mod cli {
    use crate::cli::{CommandError, Exit};

    impl CommandError {
        skep_proto::renamed! { fn said(exit: Exit) -> Self = Self::already_reported; }
    }
}

#[cfg(feature = "daemon")]
pub mod daemon {
    use std::path::PathBuf;

    use crate::daemon::Settings;

    skep_proto::renamed! { fn small_pages() = crate::daemon::disable_huge_pages; }

    impl Settings {
        skep_proto::renamed! { fn files_dir(&self) -> PathBuf = task_secrets_and_configs_dir; }
    }
}

#[cfg(feature = "daemon")]
pub mod daemon_addr {
    use std::net::SocketAddr;

    use skep_proto::Result;

    use crate::daemon::addr::Interface;

    #[deprecated = "use `current_listen_addr`"]
    pub fn still_here(
        stored: &str,
        setting: Option<&str>,
        interfaces: &[Interface],
    ) -> Result<SocketAddr> {
        crate::daemon::addr::current_listen_addr(stored, setting, interfaces)
    }

    skep_proto::renamed! {
        fn advertise(text: Option<&str>, listen: SocketAddr, interfaces: &[Interface])
            -> Result<String> = crate::daemon::addr::resolve_advertise_addr;
        fn data_path(text: &str, interfaces: &[Interface]) -> Result<String>
            = crate::daemon::addr::resolve_data_path_addr;
        fn interfaces() -> Result<Vec<Interface>> = crate::daemon::addr::list_interfaces;
        fn listen(text: &str, interfaces: &[Interface]) -> Result<SocketAddr>
            = crate::daemon::addr::resolve_listen_addr;
    }
}

pub mod ui_full {
    skep_proto::renamed! { type Full = crate::ui::full::FullScreen; }
}

pub mod ui_plain {
    use std::borrow::Cow;

    skep_proto::renamed! {
        fn one_line(text: &str) -> Cow<'_, str> = crate::ui::plain::escape_single_line;
        fn plain(text: &str) -> Cow<'_, str> = crate::ui::plain::escape_control_chars;
    }
}

pub mod ui_progress {
    skep_proto::renamed! {
        fn bar(step: usize, steps: usize) -> String = crate::ui::progress::format_bar;
    }
}

pub mod ui_secret {
    use std::io;

    skep_proto::renamed! {
        fn read(prompt: &str, bytes_max: u64) -> io::Result<String>
            = crate::ui::secret::read_secret;
    }
}

pub mod ui_table {
    skep_proto::renamed! {
        fn columns(rows: &[Vec<String>]) -> String = crate::ui::table::align_columns;
        fn columns_with(rows: &[Vec<String>], column_min: usize, gap: usize) -> String
            = crate::ui::table::align_columns_with;
        fn ellipsis(text: &str, max: usize) -> String = crate::ui::table::truncate_with_ellipsis;
        fn natural(a: &str, b: &str) -> std::cmp::Ordering = crate::ui::table::natural_cmp;
        fn width(text: &str) -> usize = crate::ui::table::display_width;
    }
}

pub mod ui_terminal {
    skep_proto::renamed! {
        use Raw = crate::ui::terminal::RawModeGuard;
        fn is_stdin() -> bool = crate::ui::terminal::is_stdin_terminal;
    }
}
