"""Runs the tutorial and the job files of an earlier release against that release's servers and against
new ones, with both command lines. Exit codes must be equal, and no JSON field may be missing.

As root: compare.py OLD_PROGRAM NEW_PROGRAM OLD_SOURCE_TREE JOB_FILES
"""

import json
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "it/tutorial"))
import follow

ADDRESS = "127.44.0.2"
# What a script may ask about the tutorial's application. The last ones fail.
TUTORIAL_QUESTIONS = """
    status; status web; jobs; ps; ps db --all; inspect web; history web; deploy ls --all; endpoints web; graph
    plan config/examples/tutorial/notes.yaml; run config/examples/tutorial/notes.yaml; logs db --tail 1
    secret ls; var ls; volume ls; volume status notes-data; volume moves
    backup ls; backup ls nightly; backup status nightly; alert ls; alert status alerts
    project ls; project status notes; token ls; role ls; whoami; can write job
    node ls; node status n1; server ls; proxy status; certificate ls; ca ls; version; rebalance --dry-run
    status missing; secret get missing; volume rm notes-data; backup run missing; scale web=many
"""
JOB_FILE_QUESTIONS = """
    plan {file}; run --detach {file}; run --detach {file}; plan {file}; jobs; deploy ls --all
"""
JOB_QUESTIONS = """
    inspect {job}; status {job}; history {job}; ps {job}; scale {job}=2; rollback {job} --detach
    stop {job}; start {job} --detach; stop {job} --purge
"""


def split(questions):
    return [one.strip() for one in questions.replace("\n", ";").split(";") if one.strip()]


def documents(text):
    """The JSON values in a command's output: none, one, or one for each line."""
    try:
        return [json.loads(text)]
    except ValueError:
        return [json.loads(line) for line in text.splitlines() if line.startswith("{")]


def fields(value, path=""):
    """Each field's path with its type. The elements of a list share one path."""
    yield path, "number" if type(value) in (int, float) else type(value).__name__
    if isinstance(value, dict):
        for key, inner in value.items():
            yield from fields(inner, f"{path}.{key}")
    elif isinstance(value, list):
        for inner in value:
            yield from fields(inner, f"{path}[]")


def answer(code, output):
    return code, {field for document in documents(output) for field in fields(document)}


def differences(old, new):
    (old_code, old_fields), (new_code, new_fields) = old, new
    if old_code != new_code:
        yield f"exit code {new_code} instead of {old_code}"
        return
    paths = {path for path, _ in new_fields}
    for path, kind in sorted(old_fields - new_fields):
        if path not in paths:
            yield f"{path or 'the JSON'} is missing"
        elif kind != "NoneType":
            yield f"{path} is no longer a {kind}"


def tutorial(server, client, tree):
    answers = {}

    def ask(shell):
        for question in split(TUTORIAL_QUESTIONS):
            answers[f"tutorial: {question}"] = answer(*shell.attempt(f"orch {question} -o json 2>/dev/null"))

    codes = follow.run(tree, server, ADDRESS, client, ask)
    return answers | {f"tutorial, line {at}: {line}": (code, set()) for at, (line, code) in enumerate(codes)}


def job_files(server, client, files):
    """No node joins, so that no task changes the answers."""
    answers = {}
    environment = {"ORCH_ADDR": f"http://{ADDRESS}:7400", "ORCH_CONFIG_DIR": "/nowhere", "PATH": os.environ["PATH"]}
    flags = ["--insecure", "--log=error", f"--api-addr={ADDRESS}:7400", f"--rpc-addr={ADDRESS}:7401"]

    def orch(line):
        command = [client, *line.split(), "-o", "json"]
        streams = {"stdin": subprocess.DEVNULL, "capture_output": True, "text": True}
        return subprocess.run(command, check=False, cwd=directory, env=environment, timeout=120, **streams)

    def ask(origin, questions, **names):
        for at, question in enumerate(split(questions.format(**names))):
            done = orch(question)
            answers[f"{origin}, {at}: {question}"] = answer(done.returncode, done.stdout)

    with tempfile.TemporaryDirectory(prefix="orch-job-files-") as directory:
        process = subprocess.Popen([server, "server", f"--data-dir={directory}/data", *flags], env=environment)
        try:
            deadline = time.monotonic() + 120
            while orch("jobs").returncode != 0:
                assert time.monotonic() < deadline, "the server does not answer"
                time.sleep(0.2)
            seen = set()
            for number, text in enumerate(files.read_text().split("# file: ")[1:]):
                origin, _, text = text.partition("\n")
                file = f"{number}.yaml"
                Path(directory, file).write_text(text)
                ask(origin, JOB_FILE_QUESTIONS, file=file)
                for row in json.loads(orch("jobs").stdout):
                    seen.add(row["job"])
                    ask(f"{origin} as {file}", JOB_QUESTIONS, job=f"{row['project']}/{row['job']}")
            assert len(seen) > 20, f"only these jobs were accepted: {seen}"
        finally:
            process.terminate()
            process.wait()
    return answers


def main(*paths):
    old, new, tree, files = (Path(path).resolve() for path in paths)

    def answers(server, client):
        return tutorial(server, client, tree) | job_files(server, client, files)

    expected = answers(old, old)
    found = []
    for name, client in [("old", old), ("new", new)]:
        given = answers(new, client)
        for question, one in expected.items():
            wrong = differences(one, given[question]) if question in given else ["its job does not exist"]
            found += [f"{name} command line, {question}: {difference}" for difference in wrong]
    count = sum(len(names) for _, names in expected.values())
    print(f"compared {len(expected)} exit codes and {count} fields with each command line")
    if found:
        sys.exit("\n".join(found))


if __name__ == "__main__":
    main(*sys.argv[1:])
