"""Pushes, moves of tags, prunes, S3 deletes and kills run at the same time, and every listed commit stays whole.

The seed picks the steps of each round and when they are killed. Their interleaving is left to the machine."""

import base64
import json
import os
import random
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from http.client import HTTPException
from itertools import compress

import pytest
from botocore.exceptions import BotoCoreError, ClientError
from harness import BIN, shared
from support.model_hub import SETTINGS, hub_client, write_files
from support.s3_calls import read

NAME = "o/m"
PREFIX = f"models/{NAME}/"
BRANCHES = ("main", "nightly")
# There are few, so that pushes keep returning to content that a prune is deleting.
CONTENTS = [random.Random(it).randbytes(20_000) for it in range(6)]
LONG = pytest.mark.long("CI runs one short seed")


class Repository:
    """Each step may fail. Only what the repository lists afterwards counts."""

    def __init__(self, cluster, folder, seed):
        self.cluster = cluster
        self.folder = folder
        self.random = random.Random(seed)
        self.s3 = cluster.s3()
        self.hub = hub_client(cluster, write=True)
        # The files of each commit that was ever attempted, by its README.
        self.attempts = {}
        self.seen = set()

    def names(self, directory):
        pages = self.s3.get_paginator("list_objects_v2").paginate(Bucket="hub", Prefix=PREFIX + directory)
        return [it["Key"].removeprefix(PREFIX + directory) for page in pages for it in page.get("Contents", [])]

    def new_files(self):
        readme = b"attempt %d" % len(self.attempts)
        paths = ("a.txt", "b.txt", "sub/c.txt")
        self.attempts[readme] = {"README.md": readme} | {path: self.random.choice(CONTENTS) for path in paths}
        return self.attempts[readme]

    def command(self, *args):
        kill_after = self.random.uniform(0, 0.3) if self.random.random() < 0.25 else 120
        line = [BIN / "adminctl", "--endpoint", self.cluster.endpoints[0], "hub", *args]

        def run_or_kill():
            with suppress(subprocess.TimeoutExpired):
                subprocess.run(line, env=os.environ | self.cluster.login, capture_output=True, timeout=kill_after)

        return run_or_kill

    def push_directory(self):
        directory = write_files(self.folder / str(len(self.attempts)), self.new_files())
        return self.command("push", directory, NAME, "--tag", self.random.choice(BRANCHES))

    def push_as_client(self):
        lines = [{"key": "header", "value": {"summary": "Train"}}]
        for path, content in self.new_files().items():
            value = {"path": path, "encoding": "base64", "content": base64.b64encode(content).decode()}
            lines.append({"key": "file", "value": value})
        body = "\n".join(map(json.dumps, lines))
        route = f"api/models/{NAME}/commit/main"
        return partial(self.hub.request, "POST", route, {"Content-Type": "application/x-ndjson"}, body)

    def move_tag(self):
        commit = self.random.choice(self.names(".commits/"))
        return self.command("tag", f"{NAME}@{commit}", self.random.choice([*BRANCHES, "v1"]))

    def delete_files(self):
        commit = self.random.choice(self.names(".commits/"))
        keys = [f"{PREFIX}.files/{it}" for it in self.names(".files/")] + [f"{PREFIX}{commit}/a.txt"]
        if self.random.random() < 0.5:
            return partial(self.s3.delete_object, Bucket="hub", Key=self.random.choice(keys))
        return partial(self.s3.delete_objects, Bucket="hub", Delete={"Objects": [{"Key": it} for it in keys]})

    def run_round(self, kills_node):
        kinds = [self.push_directory, self.push_as_client, self.move_tag, self.delete_files]
        chosen = self.random.choices(kinds, k=4)
        steps = [kind() for kind in chosen]
        is_deletion = [kind == self.delete_files for kind in chosen]
        prune = self.command("prune", NAME, "--keep", str(self.random.randrange(2)), "--older-than", "0s", "--yes")
        if self.random.random() < 0.6:
            steps.insert(0, prune)
            is_deletion.insert(0, True)

        def attempt(step, delay):
            time.sleep(delay)
            with suppress(BotoCoreError, ClientError, OSError, HTTPException):
                step()

        with ThreadPoolExecutor(len(steps)) as pool:
            running = [pool.submit(attempt, step, self.random.uniform(0, 0.1)) for step in steps]
            if kills_node:
                time.sleep(self.random.uniform(0, 0.2))
                self.cluster.fault("kill-node", 1)
                self.cluster.start(1)
            for step in compress(running, is_deletion):
                step.result()
            # The deletions have ended. If one was killed, writers would wait two minutes for its lock.
            for name in self.names(".locks/sweep"):
                self.s3.delete_object(Bucket="hub", Key=f"{PREFIX}.locks/sweep{name}")
            for step in running:
                step.result()

    def check(self):
        commits = self.names(".commits/")
        for commit in commits:
            by_s3 = {path: read(self.s3, "hub", f"{PREFIX}{commit}/{path}") for path in self.names(f"{commit}/")}
            assert by_s3 == self.attempts[by_s3["README.md"]] == self.hub.files(NAME, commit), commit
        tags = {it: read(self.s3, "hub", f"{PREFIX}.refs/{it}").decode() for it in self.names(".refs/")}
        assert "main" in tags and set(tags.values()) <= set(commits), tags
        self.seen |= set(commits)


@pytest.mark.parametrize(("seed", "rounds"), [(0, 8), *(pytest.param(it, 60, marks=LONG) for it in (1, 2, 3))])
def test_every_listed_commit_stays_whole(folder, seed, rounds):
    with shared(1, 1, env=SETTINGS) as cluster:
        repository = Repository(cluster, folder, seed)
        cluster.adminctl("hub", "push", write_files(folder / "first", repository.new_files()), NAME)
        for number in range(rounds):
            repository.run_round(kills_node=number % 6 == 3)
            repository.check()
        # This one is not killed, so that the run is sure to have pruned.
        cluster.adminctl("hub", "prune", NAME, "--keep", "0", "--older-than", "0s", "--yes")
        repository.check()
        assert len(repository.seen) > len(repository.names(".commits/")), "no commit was pruned"
