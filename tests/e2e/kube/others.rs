//! Clients other than today's kubectl: what they made is seen by each other.

use crate::clients::{bounded, python, script};
use crate::kube::cluster::Cluster;
use crate::lab::{IMAGE, Said};

/// A service of `skep` is a Deployment with a Service.
pub fn of_skep(cluster: &Cluster) {
    let create = [
        "service", "create", "--name", "old", "--env", "A=1", "-p", "8080:80",
    ];
    let watched = ["--update-monitor=1s", IMAGE];
    cluster.lab.ok(1, &[&create[..], &watched].concat());
    let ready = "--for=jsonpath={.status.readyReplicas}=1";
    cluster.ok(&["wait", ready, "deployment/old", "--timeout=300s"]);
    let port = "jsonpath={.spec.ports[0].nodePort}";
    let port = cluster.ok(&["get", "service", "old", "-o", port]);
    assert_eq!(port, "8080");
    cluster.ok(&["scale", "deployment", "old", "--replicas=2"]);
    cluster.ok(&["set", "env", "deployment/old", "B=2"]);
    let env = "{{json .Spec.TaskTemplate.ContainerSpec.Env}} {{json .Endpoint.Ports}}";
    let inspect = ["service", "inspect", "old", "--format", env];
    let env = cluster.lab.ok(1, &inspect);
    assert!(
        env.contains("\"A=1\",\"B=2\"") && env.contains("8080"),
        "{env}"
    );
    cluster.rolled_out("deployment/old");
    assert_eq!(cluster.services("old"), "old 2/2\n");
    cluster.ok(&["delete", "deployment", "old"]);
    assert_eq!(cluster.services("old"), "");
}

pub fn of_python(cluster: &Cluster) {
    let programs = python("kubernetes-37.0.3", &["kubernetes==37.0.3"]);
    let mut life = bounded("900", &programs.join("python"));
    life.arg(script("kube.py"));
    life.arg(cluster.home.path().join("config")).arg(IMAGE);
    Said::run(cluster.configured(life)).expect_ok("Kubernetes' client for Python");
}

/// Debian's kubectl sends JSON and asks for older versions.
pub fn of_debian(cluster: &Cluster) {
    let old = |args: &[&str]| {
        let said = Said::run(cluster.old_command(args));
        said.expect_ok(&format!("old kubectl {}", args.join(" ")));
        said.out
    };
    let image = format!("--image={IMAGE}");
    old(&["create", "deployment", "elder", &image]);
    old(&["expose", "deployment", "elder", "--type=NodePort"]);
    let service = old(&["get", "service", "elder"]);
    assert!(
        service.contains("NodePort") && service.contains("80:30"),
        "{service}"
    );
    old(&["rollout", "status", "deployment/elder", "--timeout=300s"]);
    old(&["delete", "deployment,service", "elder"]);
    assert_eq!(cluster.services("elder"), "");
}
