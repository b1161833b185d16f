"""What is measured: each step once, for either system. A step returns its figures."""

import itertools
import subprocess
import threading
import time
import uuid

from .hosts import Refused, costs, until
from .systems import end

# What a write or a read can fail with while nobody leads.
FAILURES = (OSError, Refused, subprocess.TimeoutExpired)


def leader_ends(system, how, rounds):
    """The leader ends while one client per survivor writes and another reads.

    A round is over once its process is gone and each kind of call that began after
    that was served; its figure is the longest time without such a call served, at
    whichever survivor was first, so that calls served on the way down do not count.
    """
    system.create(1, "kept", 6)
    system.lab.until_running("kept", 6)
    write_s, read_s, touched = [], [], 0
    for _ in range(rounds):
        system.healthy()
        gone = system.leader()
        rest = [host for host in system.lab.hosts() if host != gone]
        before = system.lab.containers("kept", rest)
        names, lock, stop = [], threading.Lock(), threading.Event()
        start, is_gone, back = end(system, gone, how)
        served, after = {"write": [start], "read": [start]}, set()

        def client(host, kind):
            while not stop.is_set():
                began_after = is_gone()
                try:
                    if kind == "write":
                        name = "w" + uuid.uuid4().hex[:12]
                        names.append(name)
                        system.create(host, name, 0, timeout=10)
                    else:
                        system.read(host, timeout=10)
                    with lock:
                        served[kind].append(time.monotonic())
                        if began_after:
                            after.add(kind)
                except FAILURES:
                    pass
                # It counts as time without a call served.
                time.sleep(0.005)

        threads = [
            threading.Thread(target=client, args=(host, kind))
            for host in rest
            for kind in ("write", "read")
        ]
        for thread in threads:
            thread.start()
        limit = time.monotonic() + 90
        while len(after) < 2 and time.monotonic() < limit:
            time.sleep(0.005)
        stop.set()
        for thread in threads:
            thread.join()
        for kind, figures in (("write", write_s), ("read", read_s)):
            times = sorted(served[kind])
            gap = max((b - a for a, b in itertools.pairwise(times)), default=90.0)
            figures.append(gap if kind in after else 90.0)
        touched += len(before - system.lab.containers("kept", rest))
        back()
        system.healthy()
        system.remove(system.leader(), names)
    system.remove(1, ["kept"])
    system.lab.until_running("kept", 0)
    return {
        f"leader {how}: no write for, s": write_s,
        f"leader {how}: no read for, s": read_s,
        f"leader {how}: containers touched on other hosts": [touched],
    }


def host_lost(system, rounds):
    """A host that does not lead dies with all its containers."""
    figures = []
    for _ in range(rounds):
        system.healthy()
        leader = system.leader()
        lost = leader % system.lab.count + 1
        rest = [host for host in system.lab.hosts() if host != lost]
        system.create(leader, "lost", 6)
        system.lab.until_running("lost", 6)
        time.sleep(1)
        start = time.monotonic()
        system.lab.run("kill", str(lost))
        system.lab.until_running("lost", 6, rest)
        figures.append(time.monotonic() - start)
        system.lab.run("start", str(lost))
        system.healthy()
        system.remove(leader, ["lost"])
        system.lab.until_running("lost", 0)
    return {"host lost, restart delay 0: its replicas run elsewhere, s": figures}


def create(system, count, rounds):
    """A service of `count` replicas, beside the same containers straight at the engines."""
    system.healthy()
    service_s, straight_s = [], []
    for _ in range(rounds):
        leader = system.leader()
        start = time.monotonic()
        system.create(leader, "many", count)
        system.lab.until_running("many", count)
        service_s.append(time.monotonic() - start)
        system.remove(leader, ["many"])
        system.lab.until_running("many", 0)
        time.sleep(2)
        straight_s.append(system.lab.straight(count))
        time.sleep(2)
    return {
        f"create {count}: all run, s": service_s,
        f"create {count}: straight at the engines, s": straight_s,
        f"create {count}: times the engines' own": [
            a / b for a, b in zip(service_s, straight_s, strict=True)
        ],
    }


def scale(system, rounds):
    """10 → 30 → 10."""
    up_s, down_s = [], []
    for _ in range(rounds):
        leader = system.leader()
        system.create(leader, "scaled", 10)
        system.lab.until_running("scaled", 10)
        for count, figures in ((30, up_s), (10, down_s)):
            start = time.monotonic()
            system.scale(leader, "scaled", count)
            system.lab.until_running("scaled", count)
            figures.append(time.monotonic() - start)
        system.remove(leader, ["scaled"])
        system.lab.until_running("scaled", 0)
    return {"scale 10 to 30, s": up_s, "scale 30 to 10, containers gone, s": down_s}


def _replaced(system, name, count, change):
    """Seconds from `change` until `count` containers run and none is from before."""
    before = system.lab.containers(name)
    engines = [system.lab.engine(host) for host in system.lab.hosts()]
    start = time.monotonic()
    change()

    def done():
        now = set().union(*(engine.running(name) for engine in engines))
        return len(now) == count and not now & before

    until(done, f"all {count} containers of {name} are new", 180)
    return time.monotonic() - start


def update(system, rounds):
    """Ten replicas are updated, one or five at a time, in both orders, and rolled back."""
    found = {}
    for start_first in (False, True):
        order = "start-first" if start_first else "stop-first"
        for parallel in (1, 5):
            name = f"up{parallel}"
            update_s, back_s, ratio = [], [], []
            for _ in range(rounds):
                leader = system.leader()
                system.create(leader, name, 10, settings=(parallel, start_first))
                _settled(system, name)
                update_s.append(_replaced(system, name, 10, lambda: system.update(leader, name, "two")))
                _settled(system, name)
                back_s.append(_replaced(system, name, 10, lambda: system.rollback(leader, name)))
                system.remove(leader, [name])
                system.lab.until_running(name, 0)
                straight = system.lab.straight_update(10, parallel, start_first)
                ratio.append(update_s[-1] / straight)
            found[f"update 10, {order}, {parallel} at a time, s"] = update_s
            found[f"update 10, {order}, {parallel} at a time: times the engines' own"] = ratio
            found[f"roll 10 back, {order}, {parallel} at a time, s"] = back_s
    return found


def _settled(system, name):
    """Until ten run and stay the same for longer than the monitor period."""
    system.lab.until_running(name, 10)
    seen, since = system.lab.containers(name), time.monotonic()
    while time.monotonic() - since < 2.5:
        time.sleep(0.1)
        now = system.lab.containers(name)
        if now != seen or len(now) != 10:
            seen, since = now, time.monotonic()


def moved(system, rounds):
    """The host of a one-replica service is drained: for how long nothing of it runs."""
    found = {}
    for start_first in (False, True):
        order = "start-first" if start_first else "stop-first"
        figures = []
        for _ in range(rounds):
            leader = system.leader()
            system.create(leader, "moved", 1, settings=(1, start_first))
            system.lab.until_running("moved", 1)
            time.sleep(1)
            hosts = [host for host in system.lab.hosts() if system.lab.containers("moved", [host])]
            engines = [system.lab.engine(host) for host in system.lab.hosts()]
            system.availability(leader, hosts[0], "drain")
            limit, gone, gap, moved_on = time.monotonic() + 60, None, 0.0, False
            while time.monotonic() < limit and not moved_on:
                running = [len(engine.running("moved")) for engine in engines]
                at = time.monotonic()
                if sum(running) == 0:
                    gone = gone or at
                elif gone:
                    gap, gone = max(gap, at - gone), None
                moved_on = sum(running) > 0 and running[hosts[0] - 1] == 0
            if not moved_on:
                raise RuntimeError("the replica did not move within a minute")
            figures.append(gap)
            system.availability(leader, hosts[0], "active")
            system.remove(leader, ["moved"])
            system.lab.until_running("moved", 0)
        found[f"drain under a one-replica service, {order}: nothing runs for, s"] = figures
    return found


def drain(system, rounds):
    """One of three hosts with 12 replicas on them is drained."""
    figures = []
    for _ in range(rounds):
        leader = system.leader()
        drained = leader % system.lab.count + 1
        rest = [host for host in system.lab.hosts() if host != drained]
        system.create(leader, "drained", 12)
        system.lab.until_running("drained", 12)
        start = time.monotonic()
        system.availability(leader, drained, "drain")
        system.lab.until_running("drained", 12, rest)
        figures.append(time.monotonic() - start)
        system.availability(leader, drained, "active")
        system.remove(leader, ["drained"])
        system.lab.until_running("drained", 0)
    return {"drain a host with 4 of 12: 12 run elsewhere, s": figures}


def resident(system, services, seconds):
    """Many services, created one after the other; then memory and idle CPU of the daemons."""
    system.healthy()
    leader = system.leader()
    names, figures = [], {}
    for what, create in zip(("over Docker's API", "by the command line"), system.clients(leader), strict=True):
        took = []
        for _ in range(services // 2):
            names.append(f"idle{len(names)}")
            start = time.monotonic()
            create(names[-1])
            took.append(1000 * (time.monotonic() - start))
        figures[f"create a service {what}, ms"] = took
    time.sleep(5)
    pids = [system.lab.pid(host, system.process) for host in system.lab.hosts()]
    memory, cpu = zip(*costs(pids, seconds), strict=True)
    system.remove(leader, names)
    return {
        **figures,
        f"daemon with {services} services: resident, MiB": list(memory),
        f"daemon with {services} services: idle, % of a core": list(cpu),
    }


def clean_up(system):
    """After a step that failed: no service is left of it, and every host takes tasks."""
    for host in system.lab.hosts():
        system.lab.run("heal", str(host))
        try:
            system.lab.pid(host, system.process)
        except RuntimeError:
            system.restart(host)
    system.healthy()
    leader = system.leader()
    for host in system.lab.hosts():
        system.availability(leader, host, "active")
    system.remove(leader, system.services(leader))
