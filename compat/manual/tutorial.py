"""Follows docs/manual/tutorial.md in three terminals, and compares their output with the page."""

from __future__ import annotations

import re
import sys
import time
from contextlib import ExitStack, closing
from typing import TYPE_CHECKING

import pexpect  # type: ignore[import-untyped,import-not-found,unused-ignore]
from machines import PATIENCE_S

if TYPE_CHECKING:
    from machines import Host
    from pages import Block, Manual

PAGE_PROMPT = re.compile(r"^(?:\$|zk>) (.*)\n", re.MULTILINE)
# bash and `ostler shell` both turn on the terminal's bracketed paste at a prompt, and turn it off when they have read a command.
AT_PROMPT, COMMAND_READ = "\x1b[?2004h", "\x1b[?2004l"
PASTE_START, PASTE_END = "\x1b[200~", "\x1b[201~"
ESCAPE_SEQUENCE = re.compile(r"\x1b\[[0-9;?]*[a-zA-Z]")
# What differs between runs, and what it is replaced with before a comparison.
VARYING = [
    # `ostler events` omits the end of an event that has lasted less than a second.
    (r", until [\d:]+", ""),
    # The killed server loses its records, so a session that began there has no opening, and "-" for its time.
    (r"attached to", "opened on"),
    (r"\d{4}-\d\d-\d\d [\d:.]+|(?<= )-(?= )", "#"),
    # Ids, ports, counters and durations, but not "2 of 3".
    (r"0x[0-9a-f]+|(?<!of )\b\d+(?:\.\d+)?\b(?! of )(?: m?s\b)?", "#"),
]
# For the commands whose output the page omits.
ERROR = re.compile(r"^(bash|ostler|error|mkdir|cat|rm): ", re.MULTILINE)
# They only read, and a reader who is faster than the servers repeats them.
REPEATABLE = ("ostler status", "ostler events")
CTRL_Z = "\x1a"


def follow(host: Host, manual: Manual) -> None:
    """Runs the whole page as the host's user."""
    with ExitStack() as stack:
        operator, client_a, client_b = (stack.enter_context(closing(Terminal(host))) for _ in range(3))

        configuration, start, status = manual.blocks("tutorial", "1. Start three servers")
        operator.paste(configuration)
        operator.paste(start)
        operator.follow(status)

        connect, take, wait = manual.blocks("tutorial", "2. Take a lock")
        client_a.follow(connect)
        client_a.follow(take)
        client_b.follow(wait)

        kill, still_held, restart, events = manual.blocks("tutorial", "3. Kill the leader")
        operator.follow(kill)
        client_a.follow(still_held)
        operator.follow(restart)
        operator.follow(events)

        stopped, notification, take_over, resume = manual.blocks("tutorial", "4. Lose a session")
        client_a.press(CTRL_Z, stopped.text())
        client_b.wait_for(notification.text())
        client_b.follow(take_over)
        client_a.follow(resume)

        operator.follow(manual.blocks("tutorial", "5. Find out why")[0])
        assert "<html" in host.run("curl -fsSL http://127.0.0.1:8091/")

        leave, remove = manual.blocks("tutorial", "6. Clean up")
        client_a.follow(leave)
        client_b.follow(leave)
        operator.follow(remove)
    assert not host.file("ostler-tutorial").exists()
    host.refuses("ostler status 127.0.0.1:2191,127.0.0.1:2192,127.0.0.1:2193", "Connection refused")


class Terminal:
    """An interactive bash with job control."""

    def __init__(self, host: Host) -> None:
        program, *arguments = host.bash("-c", "cd; exec bash --norc")
        environment = {**host.environment, "TERM": "xterm"}
        self.child = pexpect.spawn(program, arguments, env=environment, encoding="utf-8", dimensions=(50, 120), timeout=PATIENCE_S)
        # Everything that was displayed since the last command was read.
        self.screen = ""
        self.read_until_prompt()

    def close(self) -> None:
        self.child.close(force=True)

    def paste(self, block: Block) -> None:
        """Runs a block without prompts."""
        self.enter(f"{PASTE_START}{block.text().strip()}{PASTE_END}")

    def follow(self, block: Block) -> None:
        """Enters the commands of a transcript, and waits for the output that follows each."""
        before, *parts = PAGE_PROMPT.split(block.text())
        assert not before, f"{block.place}: output without a command"
        for command, output in zip(parts[::2], parts[1::2], strict=False):
            deadline = time.monotonic() + PATIENCE_S
            self.enter(command)
            while command in REPEATABLE and self.missing(output) and time.monotonic() < deadline:
                time.sleep(0.5)
                self.enter(command)
            self.wait_for(output)

    def enter(self, command: str) -> None:
        """Returns at the next prompt."""
        print(f"> {command!r}", file=sys.stderr, flush=True)
        self.child.send(f"{command}\r")
        self.child.expect_exact(COMMAND_READ)
        self.screen = ""
        self.read_until_prompt()
        assert not ERROR.search(self.screen), f"{command}: {self.screen}"

    def press(self, key: str, output: str) -> None:
        self.child.send(key)
        self.read_until_prompt()
        self.wait_for(output)

    def wait_for(self, output: str) -> None:
        """Some messages, such as a watch event, arrive after the prompt."""
        deadline = time.monotonic() + PATIENCE_S
        while missing := self.missing(output):
            assert time.monotonic() < deadline, f"the page has {missing!r}, but the terminal shows {self.screen!r}"
            if self.child.expect_exact(["\n", pexpect.TIMEOUT], timeout=1) == 0:
                self.record(f"{self.child.before}\n")

    def read_until_prompt(self) -> None:
        self.child.expect_exact(AT_PROMPT)
        self.record(self.child.before)

    def record(self, output: str) -> None:
        output = ESCAPE_SEQUENCE.sub("", output).replace("\r", "")
        print(output, end="", file=sys.stderr, flush=True)
        self.screen += output

    def missing(self, output: str) -> list[str]:
        """The lines of the page that are not on the screen. Order and line breaks vary with the leader and the length of numbers."""
        screen = comparable(self.screen)
        return [line for line in output.splitlines() if line != "..." and comparable(line) not in screen]


def comparable(text: str) -> str:
    text = " ".join(text.split())
    for pattern, replacement in VARYING:
        text = re.sub(pattern, replacement, text)
    return text
