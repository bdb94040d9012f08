"""The list of scenarios in README.md: one section for each folder, one line for each script."""

from __future__ import annotations

from pathlib import Path
from typing import Final

FOLDER: Final = Path(__file__).parent
README: Final = FOLDER / "README.md"
HEADING: Final = "## All scenarios, by the rule that they show"
TOPICS: Final = {
    "verdicts": "Statuses",
    "delivery": "Alerter and delivery",
    "routing": "Routes and severities",
    "escalation": "Escalation and reminders",
    "muting": "Acknowledged, silenced, in maintenance",
    "dependencies": "Dependencies",
    "flapping": "Flapping",
    "grouping": "Grouping and rate limits",
    "channels": "Failing channels",
    "drills": "Drills and test messages",
    "peers": "Peers and membership",
    "revisions": "Revisions",
}
SCRIPTS: Final = sorted(FOLDER.rglob("*.txt"))


def text() -> str:
    """The list as it appears in README.md."""
    lines = [HEADING]
    for topic, title in TOPICS.items():
        paths = [path for path in SCRIPTS if path.parent.name == topic]
        lines += ["", f"### {title}", ""]
        lines += [
            f"- [{path.stem.replace('_', ' ')}]({topic}/{path.name}): {summary(path)}" for path in paths
        ]
    return "\n".join(lines) + "\n"


def summary(path: Path) -> str:
    """The comment at the top."""
    comment: list[str] = []
    for line in path.read_text(encoding="utf-8").splitlines():
        if not line.startswith("# "):
            break
        comment.append(line.removeprefix("# "))
    return " ".join(comment)
