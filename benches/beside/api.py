"""Docker's API under load, by the same clients against both systems: see benches/load."""

import json
import statistics
import subprocess

from . import report
from .hosts import IMAGE

HEADING = "Docker's API under load"
HEAD = ("a second; p50 / p99, ms", "Skep", "Docker Swarm", "ratio")
# Services, and how often all is measured with so many.
SIZES = {200: 3, 2000: 1}
READ_S = 1.5
CLIENTS = (1, 16)
OPERATIONS = ("create", "update", "inspect", "list")
# What a figure is of; each is a median over rounds in the table.
FIGURES = ("per_s", "p50_ms", "p99_ms", "errors")


class Load:
    """The program that asks, at the socket of one host."""

    def __init__(self, program, socket, clients):
        self.command = [program, "--socket", socket, "--clients", str(clients)]

    def run(self, *what):
        done = subprocess.run(
            [*self.command, *what], stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=300
        )
        if done.returncode:
            raise RuntimeError(done.stderr.strip())
        answer = json.loads(done.stdout)
        if answer["errors"]:
            print(f"    {' '.join(what)}: {answer['errors']} errors, the first: {answer['first_error']}", flush=True)
        return answer


def measure(system, program, quick):
    """(operation, services, clients, leader or follower) → a dict of figures for each round."""
    system.healthy()
    leader = system.leader()
    hosts = {"leader": leader, "follower": leader % system.lab.count + 1}
    found = {}
    for size, rounds in SIZES.items():
        for _ in range(1 if quick else rounds):
            for at, host in hosts.items():
                for clients in CLIENTS:
                    load = Load(program, system.api(host), clients)
                    asked = {
                        "create": lambda: load.run("create", "--count", str(size), "--image", IMAGE),
                        "update": lambda: load.run("update"),
                        "inspect": lambda: load.run("inspect", "--seconds", str(READ_S)),
                        "list": lambda: load.run("list", "--seconds", str(READ_S)),
                    }
                    for operation in OPERATIONS:
                        answer = asked[operation]()
                        found.setdefault((operation, size, clients, at), []).append(answer)
                        print(f"  {size} services, {clients} clients, {at}: {operation}: {line(answer)}", flush=True)
                    Load(program, system.api(leader), CLIENTS[-1]).run("remove")
    if system.leader() != leader:
        raise RuntimeError("another manager leads than at the beginning")
    return found


def line(answer):
    if not answer["answered"]:
        return f"no answer, {answer['errors']} errors"
    return f"{answer['per_s']:.0f} per s, p50 {answer['p50_ms']:.2f} ms, p99 {answer['p99_ms']:.2f} ms"


def figures(results):
    """Every figure of every round by system and step, as they are kept."""
    return {
        title: {
            f"{operation}, {size} services, {clients} client{'s' * (clients > 1)}, {at}": {
                name: [round(answer[name] or 0, 3) for answer in rounds] for name in FIGURES
            }
            for (operation, size, clients, at), rounds in found.items()
        }
        for title, found in results.items()
    }


def rows(kept):
    """The cells of each step: Skep, Docker Swarm, ratio of what they answer in a second."""
    ours, theirs = (kept["figures"].get(title, {}) for title in ("Skep", "Docker Swarm"))
    found = {}
    for step in dict.fromkeys([*theirs, *ours]):
        skep, swarm = ours.get(step, {}), theirs.get(step, {})
        times = report.ratio(answered(skep, "per_s"), answered(swarm, "per_s"))
        found[step] = [report.mark(cell(skep), step not in kept["development"]), cell(swarm), times]
    return found


def answered(found, name):
    """A figure in the rounds that had an answer."""
    return [value for value, rate in zip(found.get(name, []), found.get("per_s", []), strict=True) if rate]


def cell(found):
    """Per second with its spread, p50 / p99, and errors if there were any."""
    rates = answered(found, "per_s")
    if not rates:
        return "–"
    spread = f" ({min(rates):.0f}–{max(rates):.0f}, n={len(rates)})" if len(rates) > 1 else ""
    p50, p99 = (statistics.median(answered(found, name)) for name in ("p50_ms", "p99_ms"))
    errors = sum(found["errors"])
    return f"{statistics.median(rates):.0f}{spread}; {p50:.2f} / {p99:.2f}" + (f"; {errors} errors" if errors else "")
