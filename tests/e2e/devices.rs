//! Node permissions for host access: privileged containers, devices, GPUs.

use std::collections::BTreeSet;

use crate::lab::{IMAGE, Lab};
use crate::view::CONVERGE;
use crate::wait::eventually;

/// Creates a service that cannot be placed, and waits until `explain` gives the reasons
/// `why`.
fn unplaced(lab: &Lab, name: &str, flags: &[&str], why: &[&str]) {
    let create = ["service", "create", "--detach", "--name", name];
    lab.ok(1, &[&create[..], flags, &[IMAGE]].concat());
    until_told(lab, name, why);
    assert!(lab.all_containers(name).is_empty());
}

fn until_told(lab: &Lab, name: &str, why: &[&str]) {
    eventually(CONVERGE, &format!("{name} says {why:?}"), || {
        let told = lab.ok(1, &["explain", name]);
        let all = why.iter().all(|words| told.contains(words));
        all.then_some(()).ok_or(told)
    });
}

#[test]
fn host_access_requires_node_permission() {
    let Some(lab) = Lab::with_gpus(2, 1, &["GPU-a", "GPU-b"]) else {
        return;
    };
    privileges_and_devices_are_for_nodes_that_allow_them(&lab);
    each_gpu_is_given_to_one_task(&lab);
}

fn privileges_and_devices_are_for_nodes_that_allow_them(lab: &Lab) {
    let gate = ["--device", "/dev/null:/dev/gate"];
    let remedy = |word: &str| format!("skep node update --allow {word}");
    unplaced(lab, "root", &["--privileged"], &[&remedy("privileged")]);
    unplaced(lab, "gate", &gate, &[&remedy("devices")]);

    let name = lab.name(2);
    let update = |flag: &str, word: &str| lab.ok(1, &["node", "update", flag, word, &name]);
    update("--allow", "privileged");
    // On hosts that lack privileges themselves the container exits at once, but its settings
    // can still be inspected.
    let label = "label=com.docker.swarm.service.name=root";
    eventually(CONVERGE, "a privileged container is made", || {
        let made = lab.docker(2, &["ps", "-aq", "--filter", label]);
        let id = made.lines().next().ok_or("none")?;
        let inspect = ["inspect", "--format", "{{.HostConfig.Privileged}}", id];
        // The next task's container may have taken its place.
        let said = lab.try_docker(2, &inspect);
        let privileged = said.out.trim() == "true";
        privileged.then_some(()).ok_or(said.to_string())
    });
    assert!(
        lab.all_containers("gate").is_empty(),
        "that is another right"
    );

    update("--allow", "devices");
    let gate = lab.until_containers(&[2], "gate", 1).remove(0);
    let in_it = ["exec", &gate.id, "busybox", "test", "-c", "/dev/gate"];
    lab.docker(2, &in_it);

    // Revoking a permission stops the tasks that need it, and `explain` gives the reason.
    update("--disallow", "privileged");
    lab.until_containers(&[1, 2], "root", 0);
    until_told(lab, "root", &[&remedy("privileged")]);
    assert_eq!(lab.until_containers(&[2], "gate", 1), [gate]);
}

fn each_gpu_is_given_to_one_task(lab: &Lab) {
    unplaced(
        lab,
        "train",
        &["--gpus", "1", "--replicas", "2"],
        &["skep node update --allow gpus"],
    );
    let name = lab.name(2);
    lab.ok(1, &["node", "update", "--allow", "gpus", &name]);
    let containers = lab.until_containers(&[2], "train", 2);
    let seen = |id: &str| {
        // Reads the main process's environment, because the engine adds variables for exec'd ones.
        let env = lab.docker(2, &["exec", id, "cat", "/proc/1/environ"]);
        let value = |key: &str| {
            let entry = env.split('\0').find_map(|e| e.strip_prefix(key));
            entry
                .unwrap_or_else(|| panic!("no {key} in {env:?}"))
                .to_owned()
        };
        let given = value("NVIDIA_VISIBLE_DEVICES=");
        assert_eq!(
            given,
            value("DOCKER_RESOURCE_GPU="),
            "told what it is given"
        );
        given
    };
    let given: BTreeSet<String> = containers.iter().map(|c| seen(&c.id)).collect();
    assert_eq!(given, ["GPU-a", "GPU-b"].map(str::to_owned).into());

    lab.ok(1, &["service", "scale", "--detach", "train=3"]);
    until_told(lab, "train", &["short of 1 gpu"]);
    // The next task gets the GPU that was released.
    let gone = &containers[0];
    let freed = seen(&gone.id);
    lab.docker(2, &["kill", &gone.id]);
    let after = eventually(CONVERGE, "another task has the GPU", || {
        let now = lab.containers(&[2], "train");
        let new: Vec<_> = now.iter().filter(|c| !containers.contains(c)).collect();
        match new.as_slice() {
            [one] => Ok((*one).clone()),
            _ => Err(format!("{now:?}")),
        }
    });
    assert_eq!(seen(&after.id), freed);
}
