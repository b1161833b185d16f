//! Contexts with roles: a viewer and a deployer with `skep`, Docker's own client and `kubectl`,
//! revocation, and what `skep audit` tells of it.

mod confined;
mod kubectl;

use std::path::Path;
use std::process::{Command, Stdio};

use rcgen::ExtendedKeyUsagePurpose;

use crate::clients::bounded;
use crate::docker_tcp::{PORT, authority, daemon_flags, identity};
use crate::lab::{IMAGE, Lab, Said, skep_binary};
use crate::view::CONVERGE;
use crate::wait::eventually;

/// Timeout of a client's run, in seconds.
const CLIENT_SECONDS: &str = "300";

/// Hosts, and the folder with the contexts of all people.
struct People<'a> {
    lab: &'a Lab,
    folder: &'a Path,
}

impl People<'_> {
    /// Creates a context on host 1, and its files for Docker's clients.
    fn create(&self, name: &str, rights: &[&str]) {
        let create = [&["context", "create", name][..], rights].concat();
        let mut command = self.lab.skep_command(1, &create);
        command.env("SKEP_CONFIG_DIR", self.folder);
        Said::run(command).expect_ok(name);
        let files = self.folder.join(name);
        let mut command = Command::new(skep_binary());
        command.args(["context", "export", name, "--docker"]);
        command.arg(&files).env("SKEP_CONFIG_DIR", self.folder);
        Said::run(command).expect_ok("context export --docker");
        std::fs::copy(self.folder.join("server/ca.pem"), files.join("ca.pem")).unwrap();
    }

    fn command(&self, who: &str, args: &[&str]) -> Command {
        let mut command = bounded(CLIENT_SECONDS, Path::new(skep_binary()));
        command.args(["--context", who]).args(args);
        command.env("SKEP_CONFIG_DIR", self.folder);
        command
    }

    /// Runs `skep` with a context, from outside the swarm.
    fn skep(&self, who: &str, args: &[&str]) -> Said {
        Said::run(self.command(who, args))
    }

    /// Runs Docker's client with the certificate of a context.
    fn docker(&self, who: &str, args: &[&str]) -> Said {
        let mut command = bounded(CLIENT_SECONDS, Path::new("docker"));
        command.arg("--tlsverify").args(args);
        command
            .env("DOCKER_HOST", format!("tcp://{}:{PORT}", self.lab.ip(1)))
            .env("DOCKER_TLS_VERIFY", "1")
            .env("DOCKER_CERT_PATH", self.folder.join(who));
        Said::run(command)
    }

    /// Waits until the audit log tells of these calls of a person, as `via: action object result`.
    #[track_caller]
    fn until_audited(&self, who: &str, calls: &[&str]) {
        let format = "{{.Via}}: {{.Action}} {{.Object}} {{.Result}}";
        let audit = ["audit", "--user", who, "--format", format];
        eventually(CONVERGE, "the audit log tells of all calls", || {
            // Host 2 did not receive most of them, and asks host 1, which may be late.
            let told = self.lab.skep(2, &audit);
            let missing = calls.iter().find(|call| !told.out.contains(**call));
            missing.map_or(Ok(()), |call| Err(format!("{call} is missing: {told}")))
        });
    }
}

#[test]
fn roles_are_enforced_until_revoked() {
    let folder = tempfile::tempdir().unwrap();
    let names = crate::lab::subnets().map(|subnet| format!("{subnet}.11"));
    let server = folder.path().join("server");
    let role = ExtendedKeyUsagePurpose::ServerAuth;
    identity(&server, &authority(), &names, role);
    let Some(lab) = Lab::with_daemon_flags(2, 2, &daemon_flags(&server)) else {
        return;
    };
    let people = People {
        lab: &lab,
        folder: folder.path(),
    };
    people.create("ann", &["--role", "viewer"]);
    let scope = ["--stack", "shop", "--prefix", "tmp-"];
    people.create("dan", &[&["--role", "deployer"], &scope[..]].concat());
    people.create("eve", &[]);
    lab.ok(1, &["service", "create", "--name", "web", IMAGE]);

    // A viewer reads, and does nothing else.
    let names = ["service", "ls", "--format", "{{.Name}}"];
    assert_eq!(people.skep("ann", &names).out, "web\n");
    assert_eq!(people.docker("ann", &names).out, "web\n");
    let refused = "the role viewer does not allow";
    for args in [
        &["service", "scale", "web=2"][..],
        &["service", "exec", "web", "true"],
        &["audit"],
    ] {
        people.skep("ann", args).expect_refusal(1, &[refused]);
    }
    let tokens = people.skep("ann", &["swarm", "join-token", "worker"]);
    tokens.expect_refusal(1, &["not permitted to view join tokens"]);
    let said = people.docker("ann", &["service", "rm", "web"]);
    said.expect_refusal(1, &[refused, "service rm"]);
    let said = people.docker("ann", &["ps"]);
    said.expect_refusal(1, &["only administrators"]);

    // A deployer writes its stack, by either client.
    let stack = folder.path().join("stack.yml");
    let text = format!("services:\n  web:\n    image: {IMAGE}\n");
    std::fs::write(&stack, text).unwrap();
    let stack = stack.display().to_string();
    let deploy = |name| people.skep("dan", &["stack", "deploy", "--detach", "-c", &stack, name]);
    deploy("shop").expect_ok("skep stack deploy");
    let scale = ["service", "scale", "--detach", "shop_web=2"];
    people
        .docker("dan", &scale)
        .expect_ok("docker service scale");
    let outside = "not in the scope of this context: stack shop";
    deploy("bank").expect_refusal(1, &[outside]);
    let scale = ["service", "scale", "--detach", "web=2"];
    people.docker("dan", &scale).expect_refusal(1, &[outside]);
    let update = [
        "service",
        "update",
        "--detach",
        "--mount-add",
        "type=bind,source=/,target=/x",
    ];
    let update = [&update[..], &["shop_web"]].concat();
    people
        .skep("dan", &update)
        .expect_refusal(1, &["no access to hosts"]);

    // A context without a role is an administrator's, for whom Docker's client is as on the host.
    people.skep("eve", &["audit"]).expect_ok("an administrator");
    people.docker("eve", &["ps"]).expect_ok("docker ps");

    an_administrator_builds_on_the_manager(&people);
    let kubectl = kubectl::roles_hold(&people);
    confined::deployers_are_confined(&people);

    // Revoked through the other manager, a context is refused at once, and what it follows ends.
    let mut events = people.command("ann", &["events"]);
    let mut events = events
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    assert_eq!(people.skep("ann", &names).code, 0);
    assert!(events.try_wait().unwrap().is_none());
    assert_eq!(lab.ok(2, &["context", "revoke", "ann"]), "ann\n");
    let revoked = ["the context ann was revoked"];
    people.skep("ann", &names).expect_refusal(1, &revoked);
    people.docker("ann", &names).expect_refusal(1, &revoked);
    kubectl.expect_forbidden(&["get", "pods"], revoked[0]);
    kubectl.expect_forbidden(&["auth", "can-i", "get", "pods"], revoked[0]);
    eventually(CONVERGE, "the events of a revoked context end", || {
        let ended = events.try_wait().unwrap();
        ended.map(|_| ()).ok_or("they are still followed")
    });
    people.skep("dan", &names).expect_ok("another context");

    let mut list = lab.skep_command(2, &["context", "ls", "--all"]);
    list.env("SKEP_CONFIG_DIR", folder.path().join("nobody"));
    let list = Said::run(list).out;
    assert!(
        list.contains("stack=shop") && !list.contains("ann"),
        "{list}"
    );

    let of_ann = [
        "skep: service scale web refused",
        "skep: exec web refused",
        "docker-tcp: service rm web refused",
        "kubernetes: secret inspect Secret shop/key refused",
        "kubernetes: exec shop_web.",
        "kubernetes: service scale shop_web refused",
        "skep: ls  refused",
    ];
    people.until_audited("ann", &of_ann);
    let of_dan = [
        "skep: service create shop_web done",
        "skep: service create bank_web refused",
        "docker-tcp: service update shop_web done",
        "docker-tcp: service update web refused",
        "kubernetes: service scale shop_web done",
    ];
    people.until_audited("dan", &of_dan);
    people.until_audited("root", &["socket: context revoke ann done"]);
}

fn an_administrator_builds_on_the_manager(people: &People<'_>) {
    let source = tempfile::tempdir().unwrap();
    let steps = format!("FROM {IMAGE}\nCOPY motd /motd\n");
    std::fs::write(source.path().join("Dockerfile"), steps).unwrap();
    std::fs::write(source.path().join("motd"), "from afar\n").unwrap();
    let source = source.path().to_str().unwrap();
    let create = [
        "service",
        "create",
        "--name",
        "tmp-built",
        "--update-monitor",
        "1ms",
    ];
    let mount = ["--mount", "source=tmp-data,target=/data"];
    let create = [&create[..], &mount, &["--build", source, "team/built:1"]].concat();
    let said = people.skep("dan", &create);
    said.expect_refusal(1, &["failed to build", "requires an administrator context"]);
    people.skep("eve", &create).expect_ok("a build");
    let motd = people.skep("eve", &["service", "exec", "tmp-built", "cat", "/motd"]);
    assert_eq!(motd.out, "from afar\n", "{motd}");

    // The log has the node's answer, and not only that the role allows the call.
    let said = people.skep("eve", &["volume", "rm", "tmp-data"]);
    assert_eq!(said.code, 1, "{said}");
    let calls = ["skep: engine access ", "skep: volume rm tmp-data refused"];
    people.until_audited("eve", &calls);
    people.lab.ok(1, &["service", "rm", "tmp-built"]);
}
