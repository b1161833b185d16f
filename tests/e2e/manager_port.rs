//! `swarm kubeconfig` and `swarm docker-env`: kubectl, helm and Docker's client on the managers' own
//! port, with daemons that have no flags for it.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::clients::{bounded, debian_kubectl};
use crate::kube::{Running, programs};
use crate::lab::{IMAGE, Lab, Said, skep_binary};
use crate::view::CONVERGE;
use crate::wait::eventually;

/// Timeout of a client's run, in seconds.
const CLIENT_SECONDS: &str = "300";
const NODES: &[&str] = &["get", "nodes", "-o", "name"];
const SERVICES: &[&str] = &["service", "ls", "--format", "{{.Name}}"];

/// A person with a home directory.
struct User {
    name: &'static str,
    home: tempfile::TempDir,
    /// Socket of the daemon, for a user who works on a host of the swarm.
    socket: Option<String>,
}

impl User {
    fn new(name: &'static str, socket: Option<String>) -> Self {
        // The path has to survive a shell.
        let home = tempfile::TempDir::with_prefix("it's home").unwrap();
        Self { name, home, socket }
    }

    /// Creates a user outside the swarm, with a current context that `admin` creates.
    fn with_context(admin: &Self, name: &'static str, flags: &[&str]) -> Self {
        let user = Self::new(name, None);
        let file = user.path("context").display().to_string();
        ok(admin.skep(&[&["context", "create", name], flags].concat()));
        ok(admin.skep(&["context", "export", name, &file]));
        ok(user.skep(&["context", "import", name, &file]));
        ok(user.skep(&["context", "use", name]));
        user
    }

    fn path(&self, file: &str) -> PathBuf {
        self.home.path().join(file)
    }

    fn command(&self, program: &Path, args: &[&str]) -> Command {
        let mut command = bounded(CLIENT_SECONDS, program);
        command.args(args).env_clear();
        command.env("PATH", std::env::var_os("PATH").unwrap());
        command.env("HOME", self.path("")).env("USER", self.name);
        command.envs(self.socket.iter().map(|socket| ("SKEP_SOCKET", socket)));
        command
    }

    fn skep(&self, args: &[&str]) -> Said {
        Said::run(self.command(Path::new(skep_binary()), args))
    }

    fn kubeconfig(&self) -> Said {
        self.skep(&["swarm", "kubeconfig"])
    }

    /// Returns kubectl, which would try a port of this machine without a configuration.
    fn kubectl_command(&self, args: &[&str]) -> Command {
        assert!(self.path(".kube/config").exists());
        self.command(&programs().join("kubectl/kubectl"), args)
    }

    fn kubectl(&self, args: &[&str]) -> Said {
        Said::run(self.kubectl_command(args))
    }

    /// Saves the variables for [`Self::docker`].
    fn docker_env(&self, flags: &[&str]) {
        let variables = ok(self.skep(&[&["swarm", "docker-env"], flags].concat()));
        std::fs::write(self.path("env"), variables).unwrap();
    }

    fn docker_command(&self, args: &[&str]) -> Command {
        let script = r#". "$HOME/env" && : "${DOCKER_HOST:?}" && exec docker "$@""#;
        self.command(Path::new("sh"), &[&["-c", script, "sh"], args].concat())
    }

    fn docker(&self, args: &[&str]) -> Said {
        Said::run(self.docker_command(args))
    }
}

#[track_caller]
fn ok(said: Said) -> String {
    said.expect_ok("the command");
    said.out
}

#[track_caller]
fn until_refused(what: &str, run: impl Fn() -> Said, why: &str) {
    eventually(CONVERGE, what, || {
        let said = run();
        let is_refused = said.code == 1 && said.err.contains(why);
        is_refused.then_some(()).ok_or(said.to_string())
    });
}

/// Asserts that a client that follows something ends well before its own timeout.
#[track_caller]
fn expect_end(mut client: Running) {
    let started = std::time::Instant::now();
    while !client.line().is_empty() {}
    assert!(started.elapsed() < CONVERGE, "the stream stayed open");
}

#[test]
fn clients_need_only_a_context() {
    let Some(lab) = Lab::swarm(4, 3) else { return };
    let root = User::new("root", Some(lab.named("sock", 1)));
    let brief = User::with_context(&root, "brief", &["--valid-for", "1m"]);
    ok(brief.kubeconfig());
    brief.docker_env(&[]);
    ok(brief.docker(SERVICES));

    one_command_configures_each_client(&lab, &root);
    roles_hold_until_revoked(&lab, &root);
    nodes_and_strangers_get_nothing(&lab, &root);

    until_refused("the context expires", || brief.docker(SERVICES), "expired");
    brief.kubectl(NODES).expect_refusal(1, &[]);
    brief.kubeconfig().expect_refusal(1, &["brief expired"]);

    a_new_root_needs_a_new_context(&lab, &root);
    another_manager_takes_over(&lab, &root);
}

fn one_command_configures_each_client(lab: &Lab, root: &User) {
    let first = root.kubeconfig();
    assert!(first.code == 0 && first.err.contains("Created"), "{first}");
    assert_eq!(ok(root.kubectl(NODES)).lines().count(), 4);
    let image = format!("--image={IMAGE}");
    ok(root.kubectl(&["create", "deployment", "web", &image]));
    ok(root.kubectl(&["rollout", "status", "deployment/web"]));
    let exec = ["exec", "deployment/web", "--", "echo", "hello"];
    assert_eq!(ok(root.kubectl(&exec)), "hello\n");
    let old = debian_kubectl();
    assert_eq!(ok(Said::run(root.command(&old, &exec))), "hello\n");

    let helm = |args: &[&str]| ok(Said::run(root.command(&programs().join("helm/helm"), args)));
    let chart = root.path("demo").display().to_string();
    helm(&["create", &chart]);
    let (name, tag) = IMAGE.split_once(':').unwrap();
    let values = format!("image.repository={name},image.tag={tag}");
    helm(&["install", "demo", &chart, "--set", &values]);
    assert!(helm(&["list"]).contains("deployed"));
    helm(&["uninstall", "demo"]);

    // Another run keeps the certificate, and the other entries of the file.
    ok(root.kubectl(&["config", "set-credentials", "work", "--token=0123"]));
    let view = ["config", "view", "--raw"];
    let before = ok(root.kubectl(&view));
    ok(root.kubeconfig());
    assert_eq!(ok(root.kubectl(&view)), before);

    root.docker_env(&[]);
    assert_eq!(ok(root.docker(SERVICES)), "web\n");
    let run = ["run", "--rm", "--entrypoint", "echo", IMAGE, "hello"];
    assert_eq!(ok(root.docker(&run)), "hello\n");

    let worker = User::new("root", Some(lab.named("sock", 4)));
    let said = worker.kubeconfig();
    said.expect_refusal(1, &["not a swarm manager"]);
    assert!(!worker.path(".kube").exists());
}

fn roles_hold_until_revoked(lab: &Lab, root: &User) {
    let ann = User::with_context(root, "ann", &["--role", "viewer"]);
    let bob = User::with_context(root, "bob", &["--role", "operator"]);
    for user in [&ann, &bob] {
        ok(user.kubeconfig());
        user.docker_env(&[]);
        assert_eq!(ok(user.docker(SERVICES)), "web\n");
        for args in [&["ps"][..], &["run", IMAGE]] {
            let said = user.docker(args);
            assert!(
                said.code != 0 && said.err.contains("only administrators"),
                "{said}"
            );
        }
        let leave = user.docker(&["swarm", "leave", "--force"]);
        leave.expect_refusal(1, &["local socket"]);
    }
    let refused = ["the role viewer does not allow"];
    let scale = ["scale", "deployment/web", "--replicas=2"];
    ann.kubectl(&scale).expect_refusal(1, &refused);
    let remove = ["service", "rm", "web"];
    ann.docker(&remove).expect_refusal(1, &refused);
    ok(bob.kubectl(&scale));

    let mut watch = Running::start(ann.kubectl_command(&["get", "deployments", "--watch"]));
    watch.until("web");
    lab.ok(2, &["context", "revoke", "ann"]);
    expect_end(watch);
    let revoked = ["the context ann was revoked"];
    ann.kubectl(NODES).expect_refusal(1, &revoked);
    ann.docker(SERVICES).expect_refusal(1, &revoked);
    ann.kubeconfig().expect_refusal(1, &revoked);
    ok(bob.kubectl(NODES));

    let format = "{{.Via}}: {{.Action}} {{.Result}}";
    eventually(CONVERGE, "the audit log has both refusals", || {
        let log = lab.ok(1, &["audit", "--user", "ann", "--format", format]);
        let has_both = log.contains("kubernetes: service scale refused")
            && log.contains("docker-tcp: service rm refused");
        has_both.then_some(()).ok_or(log)
    });

    // A user of the manager's socket gets a new certificate.
    let own = format!("root-{}", lab.name(1));
    lab.ok(1, &["context", "revoke", &own]);
    root.kubectl(NODES).expect_refusal(1, &["was revoked"]);
    ok(root.kubeconfig());
    ok(root.kubectl(NODES));
    root.docker_env(&[]);
}

fn nodes_and_strangers_get_nothing(lab: &Lab, root: &User) {
    let files = root.path(&format!(
        ".config/skep/contexts/root-{}/docker",
        lab.name(1)
    ));
    let get = |path: &str, identity: Option<[PathBuf; 2]>| {
        let url = format!("https://{}:2377{path}", lab.ip(1));
        let mut curl = root.command(Path::new("curl"), &["-sS", &url, "--cacert"]);
        curl.arg(files.join("ca.pem"));
        if let Some([cert, key]) = identity {
            curl.arg("--cert").arg(cert).arg("--key").arg(key);
        }
        Said::run(curl)
    };
    let of_node = |host| {
        let dir = lab.data(host).join("certificates");
        let files = ["swarm-node.crt", "swarm-node.key"].map(|name| dir.join(name));
        assert!(files.iter().all(|file| file.exists()), "{files:?}");
        Some(files)
    };
    for path in ["/_ping", "/services", "/containers/json", "/api/v1/pods"] {
        let context = ["cert.pem", "key.pem"].map(|name| files.join(name));
        assert_ne!(ok(get(path, Some(context))), "");
        for identity in [None, of_node(2), of_node(4)] {
            let said = get(path, identity);
            // curl's codes for a connection that ends without an HTTP response.
            let is_closed = [1, 52, 55, 56].contains(&said.code);
            assert!(is_closed && said.out.is_empty(), "{path}: {said}");
        }
    }
}

fn a_new_root_needs_a_new_context(lab: &Lab, root: &User) {
    let old = User::with_context(root, "old", &[]);
    lab.ok(1, &["swarm", "ca", "--rotate"]);
    until_refused("the hint", || old.skep(SERVICES), "root CA was rotated");
    until_refused("the old root ends", || root.kubectl(NODES), "certificate");
    root.docker(SERVICES).expect_refusal(1, &["certificate"]);
    ok(root.kubeconfig());
    ok(root.kubectl(NODES));
    root.docker_env(&[]);
    ok(root.docker(SERVICES));
}

fn another_manager_takes_over(lab: &Lab, root: &User) {
    let eve = User::with_context(root, "eve", &[]);
    ok(eve.kubeconfig());
    let config = std::fs::read_to_string(eve.path(".kube/config")).unwrap();
    let is_chosen = |host: &usize| config.contains(&format!("{}:2377", lab.ip(*host)));
    let chosen = (1..=3).find(is_chosen).expect("kubectl uses a manager");
    lab.run(&["kill-daemon", &chosen.to_string()]);
    eve.kubectl(NODES).expect_refusal(1, &["refused"]);
    ok(eve.kubeconfig());
    ok(eve.kubectl(NODES));
    lab.run(&["start-daemon", &chosen.to_string()]);
    lab.until_manager(chosen % 3 + 1, chosen);

    // A demotion also ends what goes straight to the engine.
    eve.docker_env(&["--server", &lab.ip(3)]);
    let script = "echo started; sleep 1000";
    let run = ["run", "--entrypoint", "sh", IMAGE, "-c", script];
    let mut attached = Running::start(eve.docker_command(&run));
    attached.until("started");
    lab.ok(2, &["node", "demote", &lab.name(3)]);
    expect_end(attached);
    eve.docker(SERVICES).expect_refusal(1, &["connect"]);
    eve.docker_env(&[]);
    assert_eq!(ok(eve.docker(SERVICES)), "web\n");
}
