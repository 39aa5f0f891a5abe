"""Transcripts of a shell: commands with the output that HDFS gives.

    ## A comment.
    alice$ hdfs dfs -cat /w/missing
    cat: `/w/missing': No such file or directory
    [1]

    ~~ CairnFS has a reason to answer something else.
    cat: something else

`alice` is the user who types the command, and `[1]` its exit code, unless that is 0. `hdfs` runs in `Shell.java`, where
it may read a file (`< FILE`) and end in a pipe; `sh` runs everything else. What differs from run to run is masked.
"""

import os
import re
import shlex
import string
import subprocess
from dataclasses import dataclass, field, replace
from pathlib import Path

PROMPT = re.compile(r"([a-z]+)\$ (.*)")
MASKS = [
    # What a tool says about its own usage, and where in its code an exception came from.
    (re.compile(r"^(Usage|Generic options|The general command line).*\Z", re.M | re.S), ""),
    (re.compile(r"^(\tat |\t?Caused by: |\t\.\.\. |[a-z]+(\.[a-z]+)+\.[A-Za-z]+Exception: ).*\n", re.M), ""),
    (re.compile(r'\\n\\tat [^"]*'), ""),
    (re.compile(r"^Waiting for /\S+ \.+( done)?\n", re.M), ""),
    (re.compile(r"n{255}"), "NAME255"),
    (re.compile(r"(/directory){20,}"), "/DEEP"),
    (re.compile(r"\b(BP|blk)[-_][-_.0-9a-f]+"), r"\1-ID"),
    (re.compile(r"\b[A-Z][a-z]{2} [A-Z][a-z]{2} \d\d \d\d:\d\d:\d\d [A-Z]{3,4} \d{4}"), "DATE"),
    (re.compile(r"\b20\d\d-\d\d-\d\d \d\d:\d\d(:\d\d)?([.,]\d+)?"), "DATE"),
    (re.compile(r"\b1[789]\d{11}\b"), "TIME"),
    (re.compile(r"\b127\.0\.0\.1:\d+|(?<=hdfs://)cairn\b"), "ADDRESS"),
    (re.compile(r"\binode \d+"), "inode ID"),
    (re.compile(r" for client 127\.0\.0\.1 already exists"), " already exists"),
    (re.compile(r'("fileId":)\d+'), r"\1ID"),
]


@dataclass
class Step:
    """One command."""

    user: str
    command: str
    comments: list[str] = field(default_factory=list)
    output: list[str] = field(default_factory=list)
    # What CairnFS answers, if that differs, after the line with the reason.
    variant: list[str] = field(default_factory=list)

    def text(self) -> str:
        """The step as its file has it."""
        comments = ["", *self.comments] if self.comments else []
        return "\n".join([*comments, f"{self.user}$ {self.command}", *self.output, *self.variant]) + "\n"

    def after(self, output: list[str]) -> "Step":
        """The step with the output of a run, which may be either of the expected ones."""
        expected = self.output if self.variant and output == self.variant[1:] else output
        return replace(self, output=expected)


def parse(text: str) -> list[Step]:
    """Reads a transcript."""
    steps: list[Step] = []
    comments: list[str] = []
    for line in text.splitlines():
        prompt = PROMPT.fullmatch(line)
        if line.startswith("## "):
            comments.append(line)
        elif prompt:
            steps.append(Step(prompt[1], prompt[2], comments))
            comments = []
        elif steps and not comments:
            step = steps[-1]
            (step.variant if step.variant or line.startswith("~~ ") else step.output).append(line)
    for step in steps:
        step.output, step.variant = _without_blank_end(step.output), _without_blank_end(step.variant)
    return steps


def _without_blank_end(lines: list[str]) -> list[str]:
    return _without_blank_end(lines[:-1]) if lines and not lines[-1] else lines


def masked(text: str) -> str:
    """Replaces what differs from run to run."""
    for pattern, mask in MASKS:
        text = pattern.sub(mask, text)
    return text


class Shell:
    """Runs commands in a directory, with Hadoop's tools in one resident process."""

    def __init__(self, directory: Path, environment: dict[str, str]) -> None:
        self.directory = directory
        self.environment = os.environ | environment
        # Java opens relative paths below the directory in which it started.
        command = ["java", "-Xmx500m", "-XX:+UseSerialGC", "--add-opens=java.base/java.lang=ALL-UNNAMED", "Shell"]
        self.tools = subprocess.Popen(
            command, cwd=directory, env=self.environment, text=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )

    def run(self, step: Step) -> list[str]:
        """Runs the command of a step, and returns its output."""
        run = self._hdfs if step.command.startswith("hdfs ") else self._sh
        output, code = run(step.user, step.command)
        lines = _without_blank_end([line.rstrip() for line in masked(output).splitlines()])
        return [*lines, f"[{code}]"] if code else lines

    def _sh(self, user: str, command: str, stdin: bytes = b"") -> tuple[str, int]:
        environment = self.environment | {"HADOOP_USER_NAME": user}
        done = subprocess.run(
            ["bash", "-c", command], cwd=self.directory, env=environment, input=stdin,
            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=600,
        )  # fmt: skip
        return done.stdout.decode(errors="replace"), done.returncode

    def _hdfs(self, user: str, command: str) -> tuple[str, int]:
        command, _, pipe = command.partition(" | ")
        command, _, stdin = command.partition(" < ")
        out, err = self.directory / ".out", self.directory / (".err" if pipe else ".out")
        words = [string.Template(word).safe_substitute(self.environment) for word in shlex.split(command)[1:]]
        assert self.tools.stdin and self.tools.stdout
        self.tools.stdin.write("\t".join([user, stdin or "/dev/null", str(out), str(err), *words]) + "\n")
        self.tools.stdin.flush()
        answer = self.tools.stdout.readline()
        if not answer:
            raise RuntimeError(f"the Java process ended during: {command}")
        if not pipe:
            return out.read_text(errors="replace"), int(answer)
        output, code = self._sh(user, pipe, out.read_bytes())
        return err.read_text(errors="replace") + output, int(answer) or code

    def close(self) -> None:
        """Ends the resident process."""
        assert self.tools.stdin
        self.tools.stdin.close()
        self.tools.wait(timeout=60)
