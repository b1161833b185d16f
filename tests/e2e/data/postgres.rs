//! A PostgreSQL server as a service, in an image that is made of this machine's packages.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use super::load::Load;
use crate::lab::{IMAGE, Lab, Said};
use crate::wait::eventually;

/// Folder in which Debian and Ubuntu have one folder for each major version.
const VERSIONS: &str = "/usr/lib/postgresql";
/// Image of the server.
pub const DATABASE: &str = "skep/postgres:test";
/// Hosts that have the image. The database runs on one of them.
pub const HOSTS: [usize; 2] = [2, 3];
/// Timeout for the server to accept connections, after a crash or a restore too.
const READY: Duration = Duration::from_secs(300);
/// Programs of the image, whose libraries are copied with them.
const PROGRAMS: &[&str] = &[
    "initdb",
    "pg_amcheck",
    "pg_dump",
    "pg_isready",
    "pg_restore",
    "postgres",
    "psql",
];
/// Rows of one connection.
const ROWS: i64 = 25;
/// Makes the cluster on the first start, with checksums on every page.
pub const START: &str = "[ -s /data/db/PG_VERSION ] || initdb -D /data/db --data-checksums \
    --locale=C -E UTF8 >/dev/null; exec postgres -D /data/db -k /dev/shm -c listen_addresses=* \
    -c shared_buffers=16MB -c jit=off";

/// A service with one task that runs the server.
pub struct Postgres<'a> {
    lab: &'a Lab,
    service: &'a str,
}

/// Returns the newest major version of the server on this machine.
fn installed_version() -> Option<u32> {
    let folders = std::fs::read_dir(VERSIONS).ok()?.flatten();
    let servers = folders.filter(|folder| folder.path().join("bin/postgres").exists());
    servers
        .filter_map(|folder| folder.file_name().to_str()?.parse().ok())
        .max()
}

/// Copies the server's files into `root`.
fn copy(root: &Path, version: u32) {
    let programs: Vec<String> = PROGRAMS
        .iter()
        .map(|p| format!("{VERSIONS}/{version}/bin/{p}"))
        .collect();
    let script = r#"
        set -eu; root=$1; shift
        ldd "$@" | grep -o '/[^ ]*' | grep '^/lib' | sort -u | while read -r library; do
            cp -L --parents "$library" "$root"
        done
        cp -L --parents "$@" "$root"
        cd "/usr/lib/postgresql/$VERSION/lib"
        cp --parents "$PWD"/amcheck.so "$PWD"/dict_snowball.so "$PWD"/plpgsql.so "$root"
        cp -rL --parents "/usr/share/postgresql/$VERSION" /usr/share/zoneinfo/UTC "$root"
        mkdir -p "$root/etc"
        echo 'postgres:x:70:70::/data:/bin/sh' >"$root/etc/passwd"
    "#;
    let mut copy = Command::new("sh");
    copy.args(["-c", script, "sh"]).arg(root).args(&programs);
    copy.env("VERSION", version.to_string());
    Said::run(copy).expect_ok("the server's files are copied");
}

impl<'a> Postgres<'a> {
    /// Builds the image for a service that the caller creates. Returns `None`, with a warning, where
    /// the server is not installed.
    pub fn build(lab: &'a Lab, service: &'a str) -> Option<Self> {
        let Some(version) = installed_version() else {
            assert!(
                std::env::var_os("CI").is_none(),
                "CI runs every test, and there is no server in {VERSIONS}"
            );
            eprintln!(
                "NOT RUN: there is no server in {VERSIONS}: deploy/prepare --tests installs it"
            );
            return None;
        };
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path().join("root");
        for name in ["db", "dumps"] {
            std::fs::create_dir_all(folder.path().join("data").join(name)).unwrap();
        }
        std::fs::create_dir(&root).unwrap();
        copy(&root, version);
        let steps = format!(
            "FROM {IMAGE}\nCOPY root /\nCOPY --chown=70:70 data /data\nENV PATH={VERSIONS}/{version}/bin:/bin\n"
        );
        std::fs::write(folder.path().join("Dockerfile"), steps).unwrap();
        let path = |name: &str| folder.path().join(name).display().to_string();
        let build = ["build", "-q", "-t", DATABASE, &path("")];
        lab.docker(HOSTS[0], &build);
        lab.docker(HOSTS[0], &["save", "-o", &path("image"), DATABASE]);
        lab.docker(HOSTS[1], &["load", "-q", "-i", &path("image")]);
        Some(Self { lab, service })
    }

    /// Starts the server as the service `db`, whose volume is `db-1`.
    pub fn start(lab: &'a Lab) -> Option<Self> {
        let postgres = Self::build(lab, "db")?;
        let elsewhere = format!("node.hostname!={}", lab.name(1));
        let create = [
            "service",
            "create",
            "--name",
            "db",
            "--no-resolve-image",
            "--constraint",
            &elsewhere,
            "--user",
            "70:70",
            "--mount",
            "type=volume,source=db-{{.Task.Slot}},target=/data",
            // Costs nothing, while a program in the container is started every second.
            "--health-tcp",
            "5432",
            "--health-interval",
            "1s",
            "--health-retries",
            "60",
            "--restart-delay",
            "0s",
            "--stop-signal",
            "SIGINT",
            "--stop-grace-period",
            "60s",
            DATABASE,
            "sh",
            "-c",
            START,
        ];
        lab.ok(1, &create);
        postgres.create_table();
        Some(postgres)
    }

    /// Creates the table that [`Self::check`] reads.
    pub fn create_table(&self) {
        self.sql("create extension amcheck; create table rows (n bigint primary key, t text)");
    }

    /// Runs a statement that may fail.
    fn try_sql(&self, statement: &str) -> Said {
        let psql = ["psql", "-h", "/dev/shm", "-v", "ON_ERROR_STOP=1", "-Atqc"];
        let exec = ["service", "exec", self.service];
        let args = [&exec[..], &psql, &[statement]].concat();
        self.lab.skep(1, &args)
    }

    /// Runs a statement as soon as the server accepts it. Returns the result.
    #[track_caller]
    pub fn sql(&self, statement: &str) -> String {
        eventually(READY, statement, || {
            let said = self.try_sql(statement);
            if said.code == 0 {
                Ok(said.out.trim().to_owned())
            } else {
                Err(said.to_string())
            }
        })
    }

    /// Inserts rows until the load ends, as clients do that try again when they lose their connection.
    pub fn write(&self, load: &Load) {
        let exec = ["service", "exec", self.service];
        let psql = ["psql", "-h", "/dev/shm", "-v", "ON_ERROR_STOP=1", "-Atq"];
        while !load.has_ended() {
            let next = load.acked() + 1;
            let inserts = (next..next + ROWS).flat_map(|n| {
                // Also succeeds if an earlier attempt was committed without an answer.
                let insert = format!(
                    "insert into rows select {n}, repeat(md5('{n}'), 60) from pg_sleep(0.03) \
                     on conflict (n) do update set t = excluded.t returning n"
                );
                ["-c".to_owned(), insert]
            });
            let inserts: Vec<String> = inserts.collect();
            let inserts: Vec<&str> = inserts.iter().map(String::as_str).collect();
            let said = self.lab.skep(1, &[&exec[..], &psql, &inserts].concat());
            // Those that were answered before the connection was lost count too.
            let rows = said.out.lines().filter_map(|line| line.parse().ok());
            rows.for_each(|row| load.ack(row));
            if said.code != 0 {
                std::thread::sleep(Duration::from_millis(200));
            }
        }
    }

    /// Fails unless PostgreSQL's own check finds nothing wrong and all acknowledged rows are there.
    #[track_caller]
    pub fn check(&self, acked: i64) {
        let missing = format!(
            "select count(*) from generate_series(1, {acked}) n left join rows using (n) \
             where t is null"
        );
        assert_eq!(self.sql(&missing), "0", "of {acked} acknowledged rows");
        let check = ["pg_amcheck", "-h", "/dev/shm", "--heapallindexed", "--all"];
        let said = self.lab.skep(
            1,
            &[&["service", "exec", self.service][..], &check].concat(),
        );
        said.expect_ok("pg_amcheck");
        assert_eq!(said.out, "", "pg_amcheck");
        let failures = "select coalesce(sum(checksum_failures), 0) from pg_stat_database";
        assert_eq!(self.sql(failures), "0", "pages with a wrong checksum");
    }
}
