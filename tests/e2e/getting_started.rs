//! The tutorial in `docs/getting-started.md`, run as written.

use std::path::Path;

use crate::lab::{Lab, Said, skep_binary};
use crate::view::CONVERGE;
use crate::wait::eventually;

/// Join token as the page abbreviates it.
const TOKEN: &str = "SWMTKN-1-…";
/// Address of the first host on the page.
const ADDRESS: &str = "192.0.2.11";
/// Commands whose first line of output has to be the one on the page.
const COMPARED: &[&str] = &["curl ", " psql ", "skep explain"];
/// Builds images with the page's names, because labs reach no registry: this machine's PostgreSQL,
/// and two versions of the lab's web server.
const BUILD_IMAGES: &str = r#"
set -eu
bin=$(dirname "$(ls /usr/lib/postgresql/*/bin/postgres | tail -n 1)")
home=$(dirname "$bin")
set -- "$bin/initdb" "$bin/pg_isready" "$bin/postgres" "$bin/psql"
mkdir -p image/root/etc image/data
cd image
cp -rL --parents "$@" $(ldd "$@" | grep -o '/[^ ]*' | grep '^/lib' | sort -u) \
    "$home/lib/dict_snowball.so" "$home/lib/plpgsql.so" \
    "/usr/share/postgresql/$(basename "$home")" /usr/share/zoneinfo/UTC root
echo 'postgres:x:70:70::/:/bin/sh' >root/etc/passwd
cat >Dockerfile <<END
FROM skep/web:1
COPY root /
COPY --chown=70:70 data /var/lib/postgresql/data
ENV PATH=$bin:/bin PGDATA=/var/lib/postgresql/data/db PGHOST=/dev/shm
USER postgres
CMD initdb --no-sync --pwfile \$POSTGRES_PASSWORD_FILE; exec postgres -k /dev/shm -h '*'
END
docker build -q -t postgres:17 .
for version in 4 5; do
    printf 'FROM skep/web:1\nENV PORT=8080 VERSION=%s\n' $version |
        docker build -q -t adminer:$version -
done
"#;

/// Runs `script` in a shell on `host`, in `folder`.
fn run_shell(lab: &Lab, host: usize, folder: &Path, script: &str) -> Said {
    let script =
        format!("skep() {{ \"$0\" \"$@\"; }}; export no_proxy='*'; cd \"$1\" || exit; {script}");
    let (host, folder) = (host.to_string(), folder.display().to_string());
    lab.try_run(&["exec", &host, "sh", "-c", &script, skep_binary(), &folder])
}

/// Runs a command of the page, below which the page has the line `shown`.
fn run_command(lab: &Lab, host: usize, folder: &Path, command: &str, shown: &str) {
    if COMPARED.iter().any(|part| command.contains(part)) {
        eventually(CONVERGE, &format!("{command} prints {shown}"), || {
            let said = run_shell(lab, host, folder, command);
            let is_shown = said.out.lines().next() == Some(shown);
            is_shown.then_some(()).ok_or(said.to_string())
        });
    } else if command.contains(TOKEN) {
        let command = command.replace(TOKEN, &lab.token("manager"));
        run_shell(lab, host, folder, &command).expect_ok("join");
    } else {
        run_shell(lab, host, folder, command).expect_ok(command);
    }
}

/// Checks the outcome of the update and of the leader's death, while its host is off.
fn check_survivors(lab: &Lab) {
    assert_ne!(lab.leader(2), 1);
    for web in lab.until_containers(&[2, 3], "shop_web", 4) {
        let env = lab.docker(web.host, &["exec", &web.id, "env"]);
        assert!(env.lines().any(|line| line == "VERSION=5"), "{env}");
    }
    let database = lab.tasks(2, "shop_db").unwrap();
    assert_eq!(database.len(), 1, "never replaced: {database:?}");
}

#[test]
fn the_tutorial_runs_as_written() {
    let Some(lab) = Lab::without_swarm(3) else {
        return;
    };
    let folder = tempfile::tempdir().unwrap();
    run_shell(&lab, 2, folder.path(), BUILD_IMAGES).expect_ok("the images are built");
    lab.run(&["image", "adminer:4"]);
    lab.run(&["image", "adminer:5"]);

    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/getting-started.md");
    let mut page = std::fs::read_to_string(path).unwrap();
    page = page.replace(ADDRESS, &lab.ip(1));
    for host in lab.hosts() {
        page = page.replace(&format!("host{host}"), &lab.name(host));
    }
    let (_, rest) = page.split_once("```yaml\n").unwrap();
    let (compose, _) = rest.split_once("```").unwrap();
    std::fs::write(folder.path().join("compose.yaml"), compose).unwrap();

    let mut has_survived = false;
    for (line, shown) in page.lines().zip(page.lines().skip(1)) {
        if line.starts_with("<!-- test: power off") {
            assert_eq!(lab.leader(2), 1, "the page says who leads");
            lab.run(&["kill", "1"]);
        } else if line.starts_with("<!-- test: power on") {
            check_survivors(&lab);
            has_survived = true;
            lab.run(&["start", "1"]);
        }
        for host in lab.hosts() {
            let prompt = format!("{}# ", lab.name(host));
            if let Some(command) = line.strip_prefix(prompt.as_str()) {
                run_command(&lab, host, folder.path(), command, shown);
            }
        }
    }
    assert!(has_survived, "the page kills the leader");
    lab.until_containers(&[1, 2, 3], "shop_web", 0);
    lab.until_containers(&[1, 2, 3], "shop_db", 0);
}
