//! `skep swarm setup` against hosts with a real sshd, sudo and apt. A script stands in for systemd.

use std::path::Path;
use std::process::Command;

use crate::clients::bounded;
use crate::kube::programs;
use crate::lab::{IMAGE, Lab, Said, skep_binary};
use crate::view::CONVERGE;
use crate::wait::eventually;

const PROJECT: &str = env!("CARGO_MANIFEST_DIR");
/// Timeout of a run of kubectl, in seconds.
const KUBECTL_SECONDS: &str = "120";

/// An operator's machine, whose ssh knows the lab's hosts as `one`, `two` and `three`.
struct Operator {
    lab: Lab,
    home: tempfile::TempDir,
}

impl Operator {
    fn new() -> Option<Self> {
        let lab = Lab::engines(3)?;
        for program in ["/usr/sbin/sshd", "/usr/bin/sudo", "/usr/bin/dpkg-shlibdeps"] {
            let is_there = Path::new(program).exists();
            assert!(is_there, "no {program}: deploy/prepare --tests installs it");
        }
        let home = tempfile::tempdir().unwrap();
        let operator = Self { lab, home };
        for key in ["host", "user"] {
            let mut keygen = Command::new("ssh-keygen");
            keygen.args(["-q", "-t", "ed25519", "-N", "", "-f", &operator.path(key)]);
            Said::run(keygen).expect_ok("ssh-keygen");
        }
        let mut config = format!(
            "IdentityFile {}\nIdentityAgent none\nUserKnownHostsFile {}\nUser root\n",
            operator.path("user"),
            operator.path("known_hosts")
        );
        for (host, name) in (1..).zip(["one", "two", "three"]) {
            config += &format!("Host {name}\n  HostName {}\n", operator.lab.ip(host));
        }
        std::fs::write(operator.path("ssh_config"), config).unwrap();
        let key = std::fs::read_to_string(operator.path("host.pub")).unwrap();
        std::fs::write(operator.path("known_hosts"), format!("* {key}")).unwrap();
        Some(operator)
    }

    fn path(&self, name: &str) -> String {
        self.home.path().join(name).display().to_string()
    }

    fn boot(&self, host: usize, name: &str) {
        let script = format!("{PROJECT}/tests/e2e/setup/boot");
        self.lab.inside(host, &[&script, &self.path("")]);
        eventually(CONVERGE, "sshd answers", || {
            let said = self.ssh(name, "true");
            (said.code == 0).then_some(()).ok_or(said)
        });
    }

    fn build_package(&self) -> String {
        let mut package = Command::new(format!("{PROJECT}/deploy/package"));
        package.args([skep_binary(), &self.path("")]);
        package.env("DPKG_DEB_COMPRESSOR_TYPE", "none");
        let said = Said::run(package);
        said.expect_ok("deploy/package");
        said.out.trim().to_owned()
    }

    fn ssh(&self, host: &str, line: &str) -> Said {
        let mut ssh = Command::new("ssh");
        ssh.args(["-F", &self.path("ssh_config"), "-o", "BatchMode=yes"]);
        ssh.args([host, line]);
        Said::run(ssh)
    }

    fn skep(&self, args: &[&str]) -> Said {
        let mut skep = Command::new(skep_binary());
        skep.args(args).env("SKEP_CONFIG_DIR", self.path("config"));
        skep.env("KUBECONFIG", self.path("kubeconfig"));
        skep.current_dir(self.home.path());
        for name in ["SKEP_SOCKET", "SKEP_HOST", "SKEP_CONTEXT"] {
            skep.env_remove(name);
        }
        Said::run(skep)
    }

    #[track_caller]
    fn ok(&self, args: &[&str]) -> String {
        let said = self.skep(args);
        said.expect_ok(&args.join(" "));
        said.out
    }

    fn set_up(&self, args: &[&str]) -> Said {
        let config = self.path("ssh_config");
        let said = self.skep(&[&["swarm", "setup", "--ssh-config", &config], args].concat());
        eprintln!("$ skep swarm setup {}\n{said}", args.join(" "));
        for secret in ["SWMTKN", "PRIVATE KEY"] {
            assert!(!said.to_string().contains(secret), "{said}");
        }
        said
    }

    fn list_nodes(&self) -> String {
        self.ok(&["node", "ls", "--format", "{{.ID}} {{.Status}}"])
    }

    #[track_caller]
    fn run_kubectl(&self, line: &str) -> String {
        // Without a configuration, kubectl would try a port of this machine.
        let config = self.path("kubeconfig");
        assert!(Path::new(&config).exists(), "no {config}");
        let mut kubectl = bounded(KUBECTL_SECONDS, &programs().join("kubectl/kubectl"));
        kubectl.args(line.split(' ')).env_clear();
        kubectl.env("PATH", std::env::var_os("PATH").unwrap());
        kubectl.env("HOME", self.path("")).env("KUBECONFIG", config);
        kubectl.current_dir(self.home.path());
        let said = Said::run(kubectl);
        said.expect_ok(line);
        said.out
    }
}

/// Runs `swarm kubeconfig` and the guide's two kubectl lines, and fetches the application's page.
fn run_kubectl_guide(operator: &Operator) {
    operator.ok(&["swarm", "kubeconfig"]);
    let path = format!("{PROJECT}/docs/migrate/kubectl-and-helm.md");
    let guide = std::fs::read_to_string(path).unwrap();
    let mut count = 0;
    for (line, shown) in guide.lines().zip(guide.lines().skip(1)) {
        if let Some(line) = line.strip_prefix("$ kubectl ") {
            // Labs reach no registry.
            let line = line.replace("--image=nginx", &format!("--image={IMAGE}"));
            assert_eq!(operator.run_kubectl(&line).trim(), shown);
            count += 1;
        }
    }
    assert_eq!(count, 2, "the guide creates and exposes a deployment");

    let port = operator.run_kubectl("get service my-web-app -o jsonpath={.spec.ports[0].nodePort}");
    let url = format!("http://{}:{}", operator.lab.ip(2), port.trim());
    eventually(CONVERGE, "the application responds", || {
        let mut curl = Command::new("curl");
        curl.args(["-sS", "-m", "5", "--noproxy", "*", &url]);
        let said = Said::run(curl);
        said.out.starts_with("Hello from").then_some(()).ok_or(said)
    });
}

#[test]
fn fresh_hosts_become_a_swarm_over_ssh() {
    let Some(operator) = Operator::new() else {
        return;
    };
    let package = operator.build_package();
    operator.boot(1, "one");
    operator.boot(2, "two");
    let all = ["one", "ops@two", "three"];
    let with_package = [&["--package", package.as_str()][..], &all].concat();

    // The third host has no sshd yet. The others form a swarm, which the context reaches.
    let said = operator.set_up(&with_package);
    said.expect_refusal(1, &["Error: three: ssh failed", "1 of 3 hosts failed"]);
    assert!(said.out.contains("2 managers and 0 workers"), "{said}");
    assert_eq!(operator.list_nodes().matches("Ready").count(), 2);
    operator.ssh("two", "dpkg -s skep").expect_ok("the package");
    let context = operator.ok(&["context", "export", "swarm", "-"]);
    run_kubectl_guide(&operator);

    // Without a manager beside it, a fresh host is not made a second swarm.
    operator.boot(3, "three");
    let said = operator.set_up(&["three"]);
    said.expect_refusal(1, &["list one of its managers"]);
    let said = operator.set_up(&["one", "guest@three"]);
    said.expect_refusal(1, &["guest@three: cannot run a shell as root", "sudo"]);
    assert_ne!(operator.ssh("three", "command -v skep").code, 0);

    // It is added later, with this binary, to a swarm whose managers lock.
    operator.ok(&["swarm", "update", "--autolock"]);
    let said = operator.set_up(&[&["--advertise-addr", "eth0"][..], &all].concat());
    said.expect_ok("adding a host");
    assert!(said.out.contains("3 managers and 0 workers"), "{said}");
    let installed = operator.ssh("three", "command -v skep");
    assert_eq!(installed.out.trim(), "/usr/local/bin/skep");
    let nodes = operator.list_nodes();
    assert_eq!(nodes.matches("Ready").count(), 3);
    operator.ok(&["service", "create", "--name=web", "--mode=global", IMAGE]);

    // The context is an administrator's, has kept its certificate, and knows the new manager.
    let token = operator.ok(&["swarm", "join-token", "-q", "manager"]);
    let parse = |text: &str| skep_client::parse_bundle(text, "context").unwrap();
    let now = parse(&operator.ok(&["context", "export", "swarm", "-"]));
    assert_eq!(now.cert_pem, parse(&context).cert_pem);
    assert_eq!(now.managers.len(), 3);
    let log = operator.ssh("two", "cat /run/sudo.log").out;
    assert!(log.contains("COMMAND=") && !log.contains(token.trim()));

    // A repeat restarts nothing and changes nothing.
    let daemons = || ["one", "two", "three"].map(|host| operator.ssh(host, "pidof skep").out);
    let before = daemons();
    operator.set_up(&with_package).expect_ok("a repeat");
    assert!(before.iter().all(|pid| !pid.is_empty()) && daemons() == before);
    assert_eq!(operator.list_nodes(), nodes);

    // A stopped daemon is started, and found locked.
    let stopped = operator.ssh("one", "systemctl stop skep");
    stopped.expect_ok("stopping the daemon");
    let said = operator.set_up(&all);
    said.expect_refusal(1, &["one: the manager is locked", "skep swarm unlock"]);

    // With the first host dead, the others still find their swarm.
    operator.lab.run(&["kill", "1"]);
    let said = operator.set_up(&[&["-o", "ConnectTimeout=3"][..], &all].concat());
    said.expect_refusal(1, &["Error: one: ssh failed", "1 of 3 hosts failed"]);
    assert!(said.out.contains(&now.cluster_id), "{said}");
    assert_eq!(operator.list_nodes().lines().count(), 3);
}
