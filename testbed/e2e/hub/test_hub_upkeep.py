"""Files that commits share, `adminctl hub verify`, `prune` and `alias`, and their part of the console."""

import base64
import json
import os
import random

import pytest
from console import add_user, allow, console_url, expect, root_keys
from harness import costly, run, shared, until
from huggingface_hub import HfApi
from support import model_hub
from support.hub_models import content_hash, content_key, damage, put_old_commit
from support.metrics import samples, scrape
from support.model_hub import COMMIT, SETTINGS, hub_client, running_upstream, write_files

WEIGHTS = b"weights" * 10_000
NOW = ("--keep", "0", "--older-than", "0s")


@pytest.fixture(scope="module")
def cluster():
    key = "main:" + base64.b64encode(os.urandom(32)).decode()
    with shared(1, 1, env=SETTINGS | {"HOLDFAST_KMS_KEY": key}) as made:
        made.s3().create_bucket(Bucket="hub")
        yield made


@pytest.fixture(scope="module")
def hub(cluster):
    return hub_client(cluster)


@pytest.fixture
def push(cluster, folder):
    def push(name, files, *options):
        directory = write_files(folder / os.urandom(4).hex(), files)
        return cluster.ask("hub", "push", directory, name, *options)["commit"]

    return push


def model(number):
    return {"README.md": b"version %d" % number, "w.bin": WEIGHTS}


def imported(cluster, upstream, *args):
    return cluster.ask("hub", "import", "--from", upstream.url, *args)


def failed(cluster, *args):
    done = cluster.adminctl("hub", *args, check=False)
    assert done.returncode == 1, done
    return done.stdout + done.stderr


def objects(cluster, name):
    prefix = f"models/{name}/"
    listed = cluster.s3().list_objects_v2(Bucket="hub", Prefix=prefix).get("Contents", [])
    return {it["Key"].removeprefix(prefix) for it in listed}


def listed(cluster, name, field):
    return {it["revision"]: it[field] for it in cluster.ask("hub", "list", name)}


def read_list(cluster, name, commit):
    key = f"models/{name}/.commits/{commit}"
    return json.load(cluster.s3().get_object(Bucket="hub", Key=key)["Body"])


def requests_total(cluster):
    series = samples(scrape(cluster)[1]).items()
    return sum(value for name, value in series if name.startswith("holdfast_s3_requests_total") and "Object" in name)


def encrypt_in_place(cluster, name):
    s3 = cluster.s3()
    encryption = {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "main"}
    for path in objects(cluster, name):
        key = f"models/{name}/{path}"
        s3.copy_object(Bucket="hub", Key=key, CopySource=f"hub/{key}", **encryption)


def test_a_repair_makes_every_commit_load_after_its_etags_have_changed(cluster, hub, push):
    commits = [push("o/moved", model(number)) for number in range(2)]
    encrypt_in_place(cluster, "o/moved")
    assert hub.get("o/moved/resolve/main/w.bin").error == (404, "RevisionNotFound")
    assert "intact, but has another ETag" in failed(cluster, "verify", "o/moved")
    shown = cluster.adminctl("hub", "list", "o/moved").stdout
    assert shown.count("(damaged)") == 2 and "hub verify --repair" in shown
    assert len(cluster.ask("hub", "verify", "--repair", "o/moved")["problems"]) == 4
    assert [hub.files("o/moved", commit) for commit in commits] == [model(0), model(1)]
    assert cluster.ask("hub", "verify", "o/moved") == {"commits": 2, "problems": []}
    assert listed(cluster, "o/moved", "damage") == dict.fromkeys(commits)


def test_a_repair_restores_from_equal_files_and_accepts_no_edit(cluster, hub, push):
    put_old_commit(cluster, "o/edited", model(0))
    commit = push("o/edited", {"README.md": b"version 1", "renamed.bin": WEIGHTS})
    s3 = cluster.s3()
    damage(cluster, content_key("o/edited", b"version 1"), b"version 7")
    damage(cluster, content_key("o/edited", WEIGHTS))
    assert "has other content" in failed(cluster, "verify", "--repair", "o/edited")
    assert hub.get("o/edited/resolve/main/renamed.bin").body == WEIGHTS
    assert hub.get("o/edited/resolve/main/README.md").error == (404, "RevisionNotFound")
    s3.delete_object(Bucket="hub", Key=f"models/o/edited/.commits/{commit}")
    assert "has a tag, but" in failed(cluster, "verify", "o/edited")
    assert "tag main are unknown" in failed(cluster, "prune", "o/edited", *NOW, "--yes")
    assert "no repository" in failed(cluster, "verify", "o/typo")


def test_restoring_a_shared_file_repairs_all_of_its_commits(cluster, hub, push):
    push("o/again", model(0))
    second = push("o/again", {"w.bin": WEIGHTS})
    encrypt_in_place(cluster, "o/again")
    push("o/again", model(0))
    assert hub.files("o/again", second) == {"w.bin": WEIGHTS}


def test_a_damaged_object_is_replaced_for_all_commits_although_the_parent_lacks_it(cluster, hub, push):
    first = push("o/forged", model(0))
    encrypt_in_place(cluster, "o/forged")
    cluster.adminctl("hub", "verify", "--repair", "o/forged")
    push("o/forged", {"README.md": b"no weights"})
    damage(cluster, content_key("o/forged", WEIGHTS), WEIGHTS[::-1])
    push("o/forged", model(1))
    assert (hub.files("o/forged", first), hub.files("o/forged")) == (model(0), model(1))


def test_a_push_stores_each_content_once_and_records_its_author(cluster, hub, push):
    files = model(0) | {"copy/w.bin": WEIGHTS}
    first = push("o/once", files, "--message", "First weights")
    assert push("o/once", files) == first
    push("o/once", {"README.md": b"version 1"})
    third = push("o/once", files)
    assert third != first and hub.files("o/once") == files
    contents = {f".files/{content_hash(it)}" for it in (WEIGHTS, b"version 0", b"version 1")}
    assert {
        key for key in objects(cluster, "o/once") if not key.startswith((".commits", ".refs", ".untag"))
    } == contents
    stored = read_list(cluster, "o/once", first)
    assert (stored["author"], stored["message"]) == (root_keys(cluster)[0], "First weights")


def test_a_commits_requests_do_not_grow_with_its_history(cluster, push):
    def cost(number):
        before = requests_total(cluster)
        push("o/long", model(number))
        return requests_total(cluster) - before

    costs = [cost(number) for number in range(8)]
    assert costs[-1] == costs[2] > 0


def test_a_push_on_top_of_an_earlier_releases_commit_keeps_its_weights(cluster, hub, push):
    first = put_old_commit(cluster, "o/old", model(0))
    second = put_old_commit(cluster, "o/old", model(1), share_with=first)
    assert push("o/old", model(1)) == second
    third = push("o/old", model(2))
    assert hub.request("HEAD", f"o/old/resolve/{third}/w.bin").status == 200
    push("o/old", model(3), "--tag", "candidate")
    weights = {f"{first}/w.bin", f".files/{content_hash(WEIGHTS)}"}
    assert objects(cluster, "o/old") & weights == {f"{first}/w.bin"}
    damage(cluster, f"models/o/old/{first}/w.bin", b"wrong")
    push("o/old", model(4))
    assert [hub.files("o/old", it) for it in (first, second, third)] == [model(0), model(1), model(2)]
    assert "kept 1" in cluster.adminctl("hub", "remove", f"o/old@{first}", "--yes").stdout
    assert (listed(cluster, "o/old", "kind")[first], hub.files("o/old", "candidate")) == ("shared", model(3))
    cluster.adminctl("hub", "remove", "o/old", "--yes")
    assert objects(cluster, "o/old") == set()


@costly
@pytest.mark.parametrize("change", ["moved", "deleted"])
def test_a_commit_that_has_just_lost_its_tag_is_not_pruned(cluster, push, change):
    name = f"o/tag-{change}"
    served = push(name, model(0))
    push(name, model(1), "--tag", "candidate")
    unused = push(name, model(2), "--tag", "nightly")
    push(name, model(3), "--tag", "nightly")

    def planned():
        rows = cluster.ask("hub", "prune", name, "--keep", "0", "--older-than", "4s", "--dry-run")
        return [commit for row in rows for commit in row["revisions"]]

    until("the replaced commit should age", lambda: planned() == [unused])

    def is_kept():
        cluster.adminctl("hub", "tag", f"{name}@{served}", "main")
        command = ("tag", f"{name}@candidate", "main") if change == "moved" else ("remove", f"{name}@main")
        cluster.adminctl("hub", *command)
        return planned() == [unused]

    until("only the unused commit should be pruned", is_kept)
    until("the other commit should age too", lambda: served in planned())


def test_a_second_selection_adds_files(cluster, hub, monkeypatch):
    with running_upstream({"q2": b"2", "q4": b"44", "q8": b"888"}) as upstream:
        imported(cluster, upstream, "o/gguf", "--include", "q2")
        assert imported(cluster, upstream, "o/gguf", "--include", "q4")["copied_bytes"] == 2
        assert hub.files("o/gguf") == {"q2": b"2", "q4": b"44"}
        assert hub.files("o/gguf", COMMIT) == {"q2": b"2"}
        monkeypatch.setattr(model_hub, "COMMIT", "1" * 40)
        upstream.files["q2"] = b"new"
        imported(cluster, upstream, "o/gguf", "--include", "q8", "--exclude", "q4")
        assert hub.files("o/gguf") == {"q2": b"new", "q8": b"888"}
        imported(cluster, upstream, "o/gguf", "--include", "q4", "--replace")
        assert hub.files("o/gguf") == {"q4": b"44"}


def test_a_new_readme_downloads_no_weights(cluster, hub, monkeypatch):
    large = random.Random(1).randbytes(65 << 20)
    with running_upstream({"README.md": b"old", "large.bin": large, "ü +%?": b"odd"}) as upstream:
        imported(cluster, upstream, "o/readme")
        monkeypatch.setattr(model_hub, "COMMIT", "2" * 40)
        upstream.files = {"README.md": b"new", "large.bin": large, "renamed": b"odd"}
        upstream.requests.clear()
        commit = imported(cluster, upstream, "o/readme")["commit"]
    assert [path for path, _ in upstream.requests if "/blobs/" in path] == ["/blobs/README.md"]
    stored = read_list(cluster, "o/readme", commit)
    assert (stored["version"], stored["parent"]) == (3, COMMIT)
    assert sum(key.startswith(".files/") for key in objects(cluster, "o/readme")) == 4
    assert hub.files("o/readme") == upstream.files


def test_a_shared_file_stays_until_its_last_commit_is_removed(cluster, hub, push):
    first, second = (push("o/shared", model(number)) for number in range(2))
    push("o/shared", {"README.md": b"no weights"})
    weights = f".files/{content_hash(WEIGHTS)}"
    assert "kept 1" in cluster.adminctl("hub", "remove", f"o/shared@{first[:7]}", "--yes").stdout
    assert first not in listed(cluster, "o/shared", "kind")
    assert hub.files("o/shared", second) == model(1)
    cluster.adminctl("hub", "remove", f"o/shared@{second}", "--yes")
    assert weights not in objects(cluster, "o/shared")
    cluster.s3().put_object(Bucket="hub", Key=f"models/o/shared/{weights}", Body=WEIGHTS)
    cluster.adminctl("hub", "remove", "o/shared", "--yes")
    assert objects(cluster, "o/shared") == set()


def test_prune_keeps_what_is_in_use(cluster, hub, push):
    with running_upstream({"pinned": b"1"}) as upstream:
        imported(cluster, upstream, f"o/pruned@{COMMIT}")
    commits = [push("o/pruned", model(number)) for number in range(4)]
    cluster.adminctl("hub", "tag", f"o/pruned@{commits[1][:7]}", "v1")
    # A plain directory, a restore in progress, and an import by an earlier release.
    old_list = b'{"version": 1, "files": {}}'
    for key in ("plain/w", "a" * 40 + "/w", ".files/" + "c" * 40, ".commits/" + "b" * 40):
        cluster.s3().put_object(Bucket="hub", Key=f"models/o/pruned/{key}", Body=old_list)
    before = objects(cluster, "o/pruned")
    assert cluster.ask("hub", "prune", "o/pruned", "--keep", "0", "--yes") == []
    [plan] = cluster.ask("hub", "prune", "o/pruned", "--older-than", "0s", "--dry-run")
    assert (plan["revisions"], plan["files"], plan["kept_files"]) == (commits[:1], 1, 1)
    assert "--yes" in failed(cluster, "prune", "o/pruned", *NOW)
    assert objects(cluster, "o/pruned") == before
    cluster.adminctl("hub", "prune", "o/pruned", *NOW, "--yes")
    gone = {f"{directory}/{it}" for it in commits[::2] for directory in (".commits", ".untagged")}
    gone |= {f".files/{content_hash(model(number)['README.md'])}" for number in (0, 2)}
    assert objects(cluster, "o/pruned") == before - gone
    assert (hub.files("o/pruned", "v1"), hub.files("o/pruned")) == (model(1), model(3))


def test_an_unreadable_list_protects_all_files_of_its_repository(cluster, push):
    first, second = (push("bad/list", model(number)) for number in range(2))
    others = [push("bad/other", model(number)) for number in range(2)]
    cluster.s3().put_object(Bucket="hub", Key=f"models/bad/list/.commits/{second}", Body=b"{")
    assert "unreadable" in listed(cluster, "bad/list", "damage")[second]
    assert second in failed(cluster, "prune", "bad/", *NOW, "--yes")
    assert list(listed(cluster, "bad/other", "kind")) == others[1:]
    assert second in failed(cluster, "remove", f"bad/list@{first}", "--yes")
    assert f".files/{content_hash(WEIGHTS)}" in objects(cluster, "bad/list")
    cluster.adminctl("hub", "remove", "bad/list", "--yes")
    assert objects(cluster, "bad/list") == set()


def test_prune_frees_a_bucket_that_is_above_its_quota(cluster, hub, push):
    with running_upstream(model(0)) as upstream:
        imported(cluster, upstream, "o/full")
    push("o/full", {"small": b"1"})
    used = sum(it["Size"] for it in cluster.s3().list_objects_v2(Bucket="hub")["Contents"])
    cluster.adminctl("bucket", "quota", "set", "hub", used - len(WEIGHTS) // 2)
    try:
        assert "quota" in failed(cluster, "tag", "o/full", "v1")
        assert cluster.ask("hub", "prune", "o/full", *NOW, "--yes")[0]["files"] == 2
    finally:
        cluster.adminctl("bucket", "quota", "clear", "hub")
    assert {key for key in objects(cluster, "o/full") if COMMIT in key} == {f".removed/{COMMIT}"}


def test_push_leaves_out_what_git_ignores(cluster, hub, folder):
    run("git", "init", "-q", folder / "m")
    paths = [".env", "top", "a/top", "a/x.log", "a/keep.log", "a/only", "a/a/only"]
    paths += ["runs/keep.log", "a/runs", "local"]
    files = dict.fromkeys(paths, b"1")
    files[".gitignore"] = b"# comment\r\n.env\r\n/top\n*.log\nruns/\n"
    files["a/.gitignore"] = b"!keep.log\n/only\n"
    write_files(folder / "m", files | {".git/info/exclude": b"local\n", "../.gitignore": b"*"})
    cluster.adminctl("hub", "push", folder / "m", "o/ignored")
    git = run("git", "-C", folder / "m", "ls-files", "--others", "--exclude-standard")
    assert sorted(hub.files("o/ignored")) == git.stdout.split()
    cluster.adminctl("hub", "push", folder / "m", "o/ignored", "--no-ignore", "--hidden", ".env")
    assert hub.files("o/ignored") == files


def test_push_refuses_lfs_pointers(cluster, folder):
    pointer = f"version https://git-lfs.github.com/spec/v1\noid sha256:{'a' * 64}\nsize 9\n"
    write_files(folder, {"config.json": b"{}", "w.bin": pointer.encode()})
    assert "w.bin is a Git LFS pointer" in failed(cluster, "push", folder, "o/pointer")
    assert objects(cluster, "o/pointer") == set()
    assert cluster.ask("hub", "push", folder, "o/pointer", "--exclude", "*.bin")["files"] == 1


def test_a_model_has_its_metadata_under_all_of_its_names(cluster, hub):
    card = b"---\nlibrary_name: 'timm' # c\nx:\n  library_name: no\npipeline_tag: old\n---\n"
    info = json.dumps({"sha": COMMIT, "id": "New/Name", "pipeline_tag": "fill-mask"}).encode()
    with running_upstream({"README.md": card, "w": b"1"}) as upstream:
        upstream.faults["/revision/main"] = [lambda it: it.reply(200, info)] * 2
        imported(cluster, upstream, "Old/Name", "--include", "*.md")
        assert imported(cluster, upstream, "New/Name", "--include", "w")["files"] == 2
    cluster.adminctl("hub", "alias", "Old/Name", "short")
    for name in ("Old/Name", "OLD/name", "New/Name", "short"):
        found = HfApi(hub.endpoint, hub.token).model_info(name)
        assert (found.pipeline_tag, found.library_name) == ("fill-mask", "timm")
    assert "is kept" in cluster.adminctl("hub", "remove", "short").stdout
    assert hub.get("api/models/short").error == (404, "RepoNotFound")
    assert hub.files("Old/Name") == upstream.files


def test_a_policy_for_one_organization_is_enough_to_manage_it(cluster, folder):
    own = {"StringLike": {"s3:prefix": "kernels/Team/*"}}
    statements = allow("s3:ListBucket", "hub", Condition=own), allow("s3:*", "hub/kernels/Team/*")
    user, password = add_user(cluster, "team", *statements)
    command = ["--user", user, f"--password={password}", "hub"]
    for number in range(2):
        cluster.adminctl(*command, "push", write_files(folder, model(number)), "kernels/Team/K")
    assert "kernels/Team/K" in cluster.adminctl("hub", "list").stdout
    assert cluster.ask(*command, "prune", "kernels/Team/", *NOW, "--yes")[0]["files"] == 1
    cluster.adminctl(*command, "remove", "kernels/Team/K", "--yes")
    assert cluster.ask("hub", "list", "kernels/") == []


@costly
def test_a_pulled_through_model_is_shown_completed_and_repaired(tabs):
    with running_upstream({"a": b"1", "b": b"2", "c": b"3"}) as upstream:
        settings = {"HOLDFAST_HUB_UPSTREAM": upstream.url, "HOLDFAST_HUB_ALLOW": "o/*"}
        with shared(1, 1, env=SETTINGS | settings) as cluster:
            cluster.s3().create_bucket(Bucket="hub")
            hub = hub_client(cluster)
            assert hub.get("o/m/resolve/main/a").body == b"1"
            tab = tabs(console_url(cluster.log(1))).sign_in(*root_keys(cluster))
            tab.open("models")
            expect(tab.page.get_by_role("row").filter(has_text="o/m/a")).to_contain_text("stored")
            tab.check_accessibility()
            assert imported(cluster, upstream, "o/m", "--include", "b")["commit"] == COMMIT
            damage(cluster, content_key("o/m", b"1"), b"9")
            cluster.adminctl("hub", "verify", "--repair")
            assert listed(cluster, "o/m", "unfetched_files") == {COMMIT: 2}
            assert hub.files("o/m") == upstream.files
