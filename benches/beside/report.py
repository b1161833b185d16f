"""Figures in the rows of benches/results/tables.md; those of every round are kept beside it."""

import json
import os
import platform
import re
import statistics

# Marks a figure of Skep that a release build may better.
DEVELOPMENT = " †"
HEAD = ("measured", "Skep", "Docker Swarm", "ratio")


def figure(values):
    """Median (least–most, n) in few digits."""
    if not values:
        return "–"

    def short(value):
        return f"{value:.0f}" if value >= 100 or value == int(value) else f"{value:.2f}"

    middle = short(statistics.median(values))
    if len(values) == 1:
        return middle
    return f"{middle} ({short(min(values))}–{short(max(values))}, n={len(values)})"


def ratio(above, below):
    """The first median divided by the second; none if there is nothing to compare, or only a 0."""
    if not (above and below and statistics.median(above) and statistics.median(below)):
        return "–"
    times = statistics.median(above) / statistics.median(below)
    return f"{times:.0f}" if times >= 10 else f"{times:.1f}"


def mark(cell, is_release):
    return cell if is_release or cell == "–" else cell + DEVELOPMENT


def keep(output, name, found, is_release):
    """Adds a run's figures, by system and step, to those of earlier runs, and returns them all.

    Steps are replaced in both systems at once, because only figures of one run can be compared.
    """
    path = output.parent / f"{name}.json"
    kept = json.loads(path.read_text()) if path.exists() else {"development": [], "figures": {}}
    new = {step for steps in found.values() for step in steps}
    development = [step for step in kept["development"] if step not in new]
    kept["development"] = development + ([] if is_release else sorted(new))
    for title in dict.fromkeys([*kept["figures"], *found]):
        old = {step: values for step, values in kept["figures"].get(title, {}).items() if step not in new}
        kept["figures"][title] = {**old, **found.get(title, {})}
    path.parent.mkdir(exist_ok=True)
    path.write_text(written(kept))
    return kept


def written(kept):
    """As JSON with a line for each step."""
    systems = []
    for title, found in kept["figures"].items():
        steps = ",\n".join(f"   {json.dumps(step)}: {json.dumps(values)}" for step, values in found.items())
        systems.append(f"  {json.dumps(title)}: {{\n{steps}\n  }}")
    development = json.dumps(kept["development"], indent=2).replace("\n]", "\n ]")
    return f'{{\n "development": {development},\n "figures": {{\n' + ",\n".join(systems) + "\n }\n}\n"


def rows(kept):
    """The cells of each step: Skep, Docker Swarm, ratio."""
    ours, theirs = (kept["figures"].get(title, {}) for title in ("Skep", "Docker Swarm"))
    found = {}
    for step in dict.fromkeys([*theirs, *ours]):
        skep, swarm = ours.get(step, []), theirs.get(step, [])
        # What the engines do by themselves is no merit of either system. Swarm's daemon includes the
        # engine and Skep's does not, so their memory cannot be compared.
        has_ratio = "straight at the engines" not in step and "resident" not in step
        times = ratio(swarm, skep) if has_ratio else "–"
        found[step] = [mark(figure(skep), step not in kept["development"]), figure(swarm), times]
    return found


def cells(line):
    """The cells of a table's row; none for other lines."""
    return [cell.strip() for cell in re.split(r"(?<!\\)\|", line)[1:-1]] if line.startswith("|") else []


def with_rows(page, heading, head, found):
    """The page with these figures: each in the row that begins with its name, wherever that is.

    In that row, words before a figure (a peer's name) and further cells are left as they
    are. Names without a row get one at the end of the section `heading`, which is made if need be.
    """
    lines, missing = page.rstrip("\n").split("\n"), dict(found)
    for number, line in enumerate(lines):
        name, *old = cells(line) or [""]
        if name in missing:
            new = missing.pop(name)
            words = [re.match(r"[^\d–]*", cell)[0] for cell in old]
            new = [word + cell for word, cell in zip(words, new)] + old[len(new):]
            lines[number] = row([name, *new])
    if missing:
        if f"## {heading}" not in lines:
            lines += ["", f"## {heading}", ""]
        start = lines.index(f"## {heading}") + 1
        end = next((at for at in range(start, len(lines)) if lines[at].startswith("## ")), len(lines))
        tables = [at for at in range(start, end) if lines[at].startswith("|")]
        if tables:
            at, table = tables[-1] + 1, []
        else:
            at, table = end, [row(head), row(["---"] * len(head))]
        table += [row([name, *new, *[""] * (len(head) - 1 - len(new))]) for name, new in missing.items()]
        lines[at:at] = table
    return "\n".join(lines).lstrip("\n") + "\n"


def row(values):
    return "| " + " | ".join(values) + " |"


def surroundings(page, versions=()):
    """The machine and versions of this run that the page does not name."""
    machine = f"{platform.system()} {'.'.join(platform.release().split('.')[:2])}, {os.cpu_count()} cores"
    words = " ".join(page.split())
    return [fact for fact in (machine, *versions) if fact not in words]
