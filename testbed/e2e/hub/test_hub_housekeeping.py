"""Owners keep house with Hugging Face's clients: history, tags, privacy, deleting, moving and the rule that prunes."""

import base64
import itertools
import json
import os
import time
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

import pytest
from console import add_user, allow
from harness import costly, run, shared, until
from huggingface_hub import HfApi, HfFileSystem, errors
from support.hub_models import push, put
from support.model_hub import SETTINGS, HubClient, hub_client, write_files
from support.releases import NEW, restart
from support.releases import old as old
from support.replication import two_clusters
from support.sites import Sites, wait_caught_up

OLD_CLIENT = Path(__file__).parents[3] / "target/ci-hub-0.36/bin/python"
NOW = ("--keep", "0", "--older-than", "0s", "--yes")
WEIGHTS = os.urandom(100_000)
READ = allow("s3:GetObject s3:ListBucket", "hub", "hub/*")

# An hour of the rule that prunes takes two seconds.
FAST = "1/1800"


@pytest.fixture(scope="module")
def cluster():
    key = "main:" + base64.b64encode(os.urandom(32)).decode()
    with shared(1, 1, env=SETTINGS | {"HOLDFAST_KMS_KEY": key}) as made:
        made.s3().create_bucket(Bucket="hub")
        yield made


@pytest.fixture(scope="module")
def hub(cluster):
    return hub_client(cluster, write=True)


@pytest.fixture(scope="module")
def api(hub):
    return api_of(hub)


@pytest.fixture(scope="module")
def reader(cluster):
    return hub_client(cluster, add_user(cluster, "reader", READ), write=True)


def api_of(hub):
    return HfApi(hub.endpoint, hub.token)


def upload(api, name, path, content=b"1", **options):
    return api.upload_file(repo_id=name, path_in_repo=path, path_or_fileobj=content, **options).oid


def create(api, name, count=1, **options):
    """Returns the commits after the first, each of which adds a file."""
    api.create_repo(name, **options)
    return [upload(api, name, f"f{it}", b"%d" % it, commit_message=f"step {it}") for it in range(count)]


def history(api, name, revision=None):
    return [it.commit_id for it in api.list_repo_commits(name, revision=revision)]


def follow(hub, page):
    """Yields the commits of a page of a history, and of the pages after it."""
    while True:
        yield from (it["id"] for it in json.loads(page.body))
        if not (link := page.headers["Link"]):
            return
        page = hub.get(link.split(">")[0].removeprefix(f"<{hub.node}"))


def refs(api, name):
    found = api.list_repo_refs(name)
    return {it.ref: it.target_commit for it in found.branches + found.tags}


def keys(cluster, name):
    listed = cluster.s3().list_objects_v2(Bucket="hub", Prefix=f"models/{name}/").get("Contents", [])
    return {it["Key"].removeprefix(f"models/{name}/") for it in listed}


def refusal(cluster, *args):
    done = cluster.adminctl(*args, check=False)
    assert done.returncode != 0, done.stdout
    return done.stderr


def test_history_has_messages_authors_and_pages(cluster, hub, api):
    commits = create(api, "o/story", 3)
    commits.append(upload(api, "o/story", "last", commit_message="Title", commit_description="Two\nlines"))
    listed = api.list_repo_commits("o/story")
    assert [it.commit_id for it in listed[:-1]] == commits[::-1]
    assert (listed[0].title, listed[0].message, listed[0].authors) == ("Title", "Two\nlines", [api.whoami()["name"]])
    assert "step 2" in cluster.adminctl("hub", "list", "o/story").stdout
    for query in ("limit=1", "limit=5"):
        assert hub.get(f"api/models/o/story/commits/main?{query}").headers["X-Total-Count"] == "5"
    page = hub.get("api/models/o/story/commits/main?limit=2")
    upload(api, "o/story", "between two pages")
    assert list(follow(hub, page)) == [it.commit_id for it in listed]
    assert list(follow(hub, hub.get("api/models/o/story/commits/main?limit=3&p=1"))) == history(api, "o/story")[3:]
    assert hub.get("api/models/o/story/commits/main?from=../x").error == (400, "BadRequest")
    assert hub.get(f"api/models/o/story/commits/main?from={'0' * 40}").error == (404, "RevisionNotFound")
    assert hub.get("api/models/o/story/commits/main?p=-1").error == (400, "BadRequest")
    assert hub.get("api/models/o/story/commits/none").error == (404, "RevisionNotFound")
    assert hub.get("api/models/o/story/discussions").status == 404
    put(cluster, "models/o/plain/main", {"w": b"1"})
    assert history(api, "o/plain") == [api.model_info("o/plain").sha]


def test_history_continues_across_pruned_commits(cluster, api):
    commits = create(api, "o/gaps", 6)
    for number in (0, 3):
        api.create_tag("o/gaps", tag=f"v{number}", revision=commits[number])
    cluster.adminctl("hub", "prune", "o/gaps", *NOW)
    assert history(api, "o/gaps") == [commits[5], commits[3], commits[0]]
    api.delete_tag("o/gaps", tag="v3")
    cluster.adminctl("hub", "prune", "o/gaps", *NOW)
    assert history(api, "o/gaps") == [commits[5], commits[0]]


def test_history_of_an_earlier_release_ends_where_its_cycle_closes(cluster, hub, api):
    a, b, c = (it * 40 for it in "abc")
    for commit, parent in {c: a, a: b, b: a}.items():
        listed = {"version": 1, "files": {}, "parent": parent}
        put(cluster, "models/o/cycle", {f".commits/{commit}": json.dumps(listed).encode()})
    put(cluster, "models/o/cycle", {".refs/main": c.encode()})
    assert history(api, "o/cycle") == [c, a, b]
    assert hub.get("api/models/o/cycle/commits/main?limit=1&p=2").headers["Link"] is None
    paged = list(itertools.islice(follow(hub, hub.get("api/models/o/cycle/commits/main?limit=1")), 10))
    assert paged == [c, a, b]


@costly
def test_a_tag_refuses_pushes_before_they_upload(cluster, hub, api, folder):
    first, second = create(api, "o/tagged", 2)
    hub.hf(folder, "repos", "tag", "create", "o/tagged", "v1.0", "--revision", first)
    hub.hf(folder, "repos", "branch", "create", "o/tagged", "dev")
    assert refs(api, "o/tagged") == {"refs/heads/main": second, "refs/heads/dev": second, "refs/tags/v1.0": first}
    assert "v1.0" in hub.hf(folder, "repos", "tag", "list", "o/tagged").stdout
    before = keys(cluster, "o/tagged")
    source = write_files(folder / "source", {"w.bin": WEIGHTS})
    assert "is a tag" in hub.hf(folder, "upload", "o/tagged", source, "--revision", "v1.0", check=False).stderr
    assert "is a tag" in refusal(cluster, "hub", "push", source, "o/tagged", "--tag", "v1.0")
    with pytest.raises(errors.BadRequestError, match="is a tag"):
        api.super_squash_history("o/tagged", branch="v1.0")
    with pytest.raises(errors.BadRequestError, match="is a tag"):
        api.delete_branch("o/tagged", branch="v1.0")
    with pytest.raises(errors.BadRequestError, match="is a branch"):
        api.delete_tag("o/tagged", tag="dev")
    assert keys(cluster, "o/tagged") == before
    assert "Uploads" not in cluster.s3().list_multipart_uploads(Bucket="hub", Prefix="models/o/tagged/")

    cluster.adminctl("hub", "tag", f"o/tagged@{second}", "v1.0")
    cluster.adminctl("hub", "tag", f"o/tagged@{first}", "dev")
    cluster.adminctl("hub", "tag", f"o/tagged@{first}", "v0")
    moved = {"refs/heads/main": second, "refs/heads/dev": first, "refs/tags/v1.0": second, "refs/tags/v0": first}
    assert refs(api, "o/tagged") == moved
    listed = {it["revision"]: (it["tags"], it["branches"]) for it in cluster.ask("hub", "list", "o/tagged")}
    assert listed[first] == (["dev", "v0"], ["dev"])
    hub.hf(folder, "repos", "tag", "delete", "o/tagged", "v0", "--yes")
    hub.hf(folder, "repos", "branch", "delete", "o/tagged", "dev")
    assert set(refs(api, "o/tagged")) == {"refs/heads/main", "refs/tags/v1.0"}


def test_a_name_of_an_earlier_release_is_a_branch_until_it_is_made_a_tag(cluster, api):
    [commit] = create(api, "o/names")
    put(cluster, "models/o/names/.refs", dict.fromkeys(["dev", "v1", "v2"], commit.encode()))
    upload(api, "o/names", "more", revision="dev")
    api.delete_tag("o/names", tag="v2")
    cluster.adminctl("hub", "tag", "o/names@v1", "v1", "--kind", "tag")
    assert set(refs(api, "o/names")) == {"refs/heads/main", "refs/heads/dev", "refs/tags/v1"}
    assert "main" in refusal(cluster, "hub", "tag", "o/names", "main", "--kind", "tag")


def test_an_open_file_of_a_tag_keeps_its_content_during_pushes(hub, api):
    api.create_repo("o/open")
    upload(api, "o/open", "w", b"a" * 100)
    api.create_tag("o/open", tag="v1")
    files = HfFileSystem(endpoint=hub.endpoint, token=hub.token)
    with files.open("o/open@v1/w", block_size=10, cache_type="none") as file:
        start = file.read(10)
        upload(api, "o/open", "w", b"b" * 100)
        with pytest.raises(errors.BadRequestError):
            upload(api, "o/open", "w", b"b" * 100, revision="v1")
        assert start + file.read(90) == b"a" * 100


def test_no_route_shows_a_private_repository_to_a_mere_reader(cluster, hub, api, reader):
    [commit] = create(api, "secret/m")
    put(cluster, "models/secret/m/plain", {"f0": b"0"})
    cluster.adminctl("hub", "alias", "secret/m", "secret/alias")
    revisions = ("main", commit, commit[:7], "plain", api.model_info("secret/m", revision="plain").sha)

    def replies(client, name):
        routes = ["", "/refs", "/auth-check"]
        for route, revision in itertools.product(("revision", "tree", "commits", "xet-read-token"), revisions):
            routes.append(f"/{route}/{revision}")
        found = [client.get(f"api/models/{name}{route}") for route in routes]
        for revision in revisions:
            found.append(client.get(f"{name}/resolve/{revision}/f0"))
            found.append(client.request("POST", f"api/models/{name}/paths-info/{revision}", body="paths=f0"))
        return found

    # These requests fill the node's caches.
    assert {it.status for it in replies(reader, "secret/m")} == {200}
    api.update_repo_settings("secret/m", private=True)
    absent = [(it.status, it.body) for it in replies(reader, "secret/none")]
    for name in ("secret/m", "SECRET/M", "secret/alias"):
        assert {it.status for it in replies(hub, name)} == {200}
        assert [(it.status, it.body) for it in replies(reader, name)] == absent
    assert list(api_of(reader).list_models(author="secret")) == []
    assert "secret/m" not in [it.id for it in api_of(reader).list_user_repos()]
    with pytest.raises(errors.HfHubHTTPError, match="403"):
        api_of(reader).update_repo_settings("secret/m", private=False)

    trusted = hub_client(cluster, add_user(cluster, "trusted", READ, allow("s3:ReadPrivateModel", "hub/*")))
    assert trusted.files("secret/m") == {"f0": b"0"}
    assert [(it.id, it.private) for it in api.list_models(author="secret")] == [("secret/m", True)]
    assert api.model_info("secret/m").private
    api.update_repo_settings("secret/m", private=False)
    assert api_of(reader).model_info("secret/m").private is False


def test_a_repository_is_private_from_its_first_file(cluster, hub, api, reader, folder):
    source = write_files(folder / "source", {"w.bin": WEIGHTS})
    for _ in range(2):
        hub.hf(folder, "upload", "o/by-hf", source, "--private")
    cluster.adminctl("hub", "push", source, "o/by-adminctl", "--private")
    for name in ("o/by-hf", "o/by-adminctl"):
        assert hub.files(name) == {"w.bin": WEIGHTS} and not api_of(reader).repo_exists(name)
        assert {it["private"] for it in cluster.ask("hub", "list", name)} == {True}
        assert "(private)" in cluster.adminctl("hub", "list", name).stdout
    cluster.adminctl("hub", "visibility", "o/by-adminctl", "public")
    assert reader.files("o/by-adminctl") == {"w.bin": WEIGHTS}
    with pytest.raises(errors.BadRequestError, match="is not private"):
        api.create_repo("o/by-adminctl", private=True, exist_ok=True)
    assert "is not private" in refusal(cluster, "hub", "push", source, "o/by-adminctl", "--private")


def test_a_squash_keeps_the_files_and_leaves_the_old_commits_to_a_prune(cluster, hub, api):
    commits = create(api, "o/squashed", 3)
    files = hub.files("o/squashed")
    for _ in range(2):
        api.super_squash_history("o/squashed", commit_message="All in one")
        assert [it.title for it in api.list_repo_commits("o/squashed")] == ["All in one"]
    assert hub.files("o/squashed", commits[-1]) == files
    cluster.adminctl("hub", "prune", "o/squashed", *NOW)
    assert len(cluster.ask("hub", "list", "o/squashed")) == 1 and hub.files("o/squashed") == files


def test_a_deleted_repository_leaves_nothing(cluster, hub, api, reader, folder):
    create(api, "o/doomed", 2, private=True)
    create(api, "o/doomed-not")
    api.create_tag("o/doomed", tag="v1")
    put(cluster, "models/o/doomed", {"plain/w": b"1", f".files/{'0' * 64}": b"of a killed push"})
    cluster.adminctl("hub", "alias", "o/doomed-not", "o/other-name")
    with pytest.raises(errors.HfHubHTTPError, match="only an alias"):
        api.delete_repo("o/other-name")
    with pytest.raises(errors.HfHubHTTPError, match="s3:PutObject"):
        api_of(reader).delete_repo("o/doomed-not")
    hub.hf(folder, "repos", "delete", "o/doomed", "--yes")
    assert keys(cluster, "o/doomed") == set() and hub.files("o/doomed-not") == {"f0": b"0"}
    with pytest.raises(errors.RepositoryNotFoundError):
        api.delete_repo("o/doomed")
    api.delete_repo("o/doomed", missing_ok=True)
    put(cluster, "models/o/doomed", {f".files/{'0' * 64}": b"of a killed push"})
    create(api, "o/doomed")


@costly
def test_a_move_keeps_commits_tags_and_privacy(cluster, hub, api, reader, folder):
    commits = create(api, "o/before", 2, private=True)
    api.create_tag("o/before", tag="v1", revision=commits[0])
    files = {"large.bin": os.urandom(1 << 20) * 65, "w.bin": WEIGHTS, "equal.bin": WEIGHTS, "empty": b""}
    push(cluster, folder, "o/before", files)
    expected = history(api, "o/before"), refs(api, "o/before")
    create(api, "o/taken")
    for name in ("o/taken", "O/Taken", "o/before"):
        with pytest.raises(errors.HfHubHTTPError, match="exists already"):
            api.move_repo("o/before", name)
    for _ in range(2):
        hub.hf(folder, "repos", "move", "o/before", "p/after")
    assert (history(api, "p/after"), refs(api, "p/after")) == expected
    assert hub.files("p/after") == files and hub.files("p/after", "v1") == {"f0": b"0"}
    assert keys(cluster, "o/before") == {".moved", ".private"}
    cluster.adminctl("hub", "verify", "p/after")

    api.move_repo("p/after", "p/last")
    assert api.model_info("o/before").id == "p/last"
    assert not any(map(api_of(reader).repo_exists, ["o/before", "p/after", "p/last"]))
    create(api, "o/before", private=False)
    assert reader.files("o/before") == {"f0": b"0"} and history(api, "p/last") == expected[0]


def test_a_move_keeps_the_time_at_which_a_commit_lost_its_tag(cluster, api):
    commits = create(api, "o/released", 3)
    api.create_tag("o/released", tag="v1", revision=commits[0])
    pushed = int(time.time())
    until("the next second should begin", lambda: int(time.time()) > pushed)
    api.delete_tag("o/released", tag="v1")
    api.move_repo("o/released", "o/renamed")
    cluster.adminctl("hub", "prune", "o/renamed", "--keep", "1", "--older-than", "0s", "--yes")
    assert history(api, "o/renamed") == [commits[2], commits[0]]


def test_a_move_keeps_encryption(cluster, hub, api):
    s3 = cluster.s3()
    rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
    s3.put_bucket_encryption(Bucket="hub", ServerSideEncryptionConfiguration={"Rules": [rule]})
    try:
        create(api, "o/sealed", 2)
    finally:
        s3.delete_bucket_encryption(Bucket="hub")
    api.move_repo("o/sealed", "p/sealed")
    files = [f"models/p/sealed/{key}" for key in keys(cluster, "p/sealed") if key.startswith(".files/")]
    assert [s3.head_object(Bucket="hub", Key=key)["ServerSideEncryption"] for key in files] == ["AES256"] * 2
    assert hub.files("p/sealed") == {"f0": b"0", "f1": b"1"}


@costly
@pytest.mark.parametrize(
    ("step", "action", "where"),
    [(1, "PutObject", "to/*/.commits/*"), (2, "PutObject", "to/*/.refs/v1"), (3, "DeleteObject", "from/*/.files/*")],
)
def test_an_interrupted_move_continues_when_it_is_repeated(cluster, hub, api, reader, step, action, where):
    source, target = f"from/m{step}", f"to/m{step}"
    create(api, source, 2, private=True)
    api.create_tag(source, tag="v1")
    expected = history(api, source), refs(api, source), hub.files(source)
    denial = allow(f"s3:{action}", f"hub/models/{where}") | {"Effect": "Deny"}
    stopped = hub_client(
        cluster, add_user(cluster, f"stopped{step}", allow("s3:*", "hub", "hub/*"), denial), write=True
    )
    with pytest.raises(errors.HfHubHTTPError, match="repeat it"):
        api_of(stopped).move_repo(source, target)
    assert hub.files(source) == expected[2] and not api_of(reader).repo_exists(target)
    create(api, f"from/other{step}")
    with pytest.raises(errors.HfHubHTTPError, match="exists already"):
        api.move_repo(f"from/other{step}", target)
    api.move_repo(source, target)
    assert (history(api, target), refs(api, target), hub.files(target)) == expected
    assert keys(cluster, source) == {".moved", ".private"} and ".incoming" not in keys(cluster, target)


def test_a_move_that_fails_late_says_why(cluster, api):
    create(api, "o/late")
    put(cluster, "models/o/late", {".refs/broken": b"0" * 40})
    # The move waits for this lock for longer than the 5 seconds after which other clients get a response.
    lock = {"Bucket": "hub", "Key": "models/p/late/.locks/sweep.0"}
    cluster.s3().put_object(**lock)
    with ThreadPoolExecutor() as pool:
        moving = pool.submit(api.move_repo, "o/late", "p/late")
        until("the move should begin", lambda: ".incoming" in keys(cluster, "p/late"))
        assert not wait([moving], timeout=6).done
        cluster.s3().delete_object(**lock)
        with pytest.raises(errors.HfHubHTTPError, match="o/late@broken has no commit"):
            moving.result()


def test_a_move_loses_no_push_that_was_acknowledged(cluster, hub, api):
    create(api, "o/busy", 3)
    acknowledged = []

    def keep_pushing():
        for number in range(500):
            line = json.dumps({"key": "file", "value": {"path": f"p{number}", "content": "1"}})
            reply = hub.request("POST", "api/models/o/busy/commit/main", body=line)
            if reply.status != 200:
                return reply
            acknowledged.append(f"p{number}")

    with ThreadPoolExecutor() as pool:
        pushing = pool.submit(keep_pushing)
        until("pushes should run", lambda: acknowledged)
        api.move_repo("o/busy", "o/calm")
        assert pushing.result().error == (404, "RepoNotFound")
    assert set(acknowledged) <= set(hub.files("o/calm"))
    assert not any(key.startswith((".commits/", ".refs/")) for key in keys(cluster, "o/busy"))


def test_a_model_that_caches_pin_is_neither_deleted_nor_moved(cluster, api):
    create(api, "o/pinned")
    cluster.adminctl("cache", "warm", "o/pinned", "--pin", "--no-wait")
    for change in (lambda: api.delete_repo("o/pinned"), lambda: api.move_repo("o/pinned", "o/loose")):
        with pytest.raises(errors.HfHubHTTPError, match="caches pin"):
            change()
    cluster.adminctl("cache", "forget", "o/pinned")
    api.delete_repo("o/pinned")


@pytest.mark.parametrize("pin", ["{name}", "{name}@{commit}", "s3://hub/models/{name}/{commit}/"])
def test_adminctl_does_not_remove_what_caches_pin(cluster, hub, api, pin):
    name = f"in-service/m{len(pin)}"
    older, commit = create(api, name, 2)
    api.create_tag(name, tag="v1")
    pin = pin.format(name=name, commit=commit)
    cluster.adminctl("cache", "warm", pin, "--pin", "--no-wait")
    for target in [name, f"{name}@{commit[:8]}", *([f"{name}@main"] if pin == name else [])]:
        assert "`adminctl cache forget`" in refusal(cluster, "hub", "remove", target, "--yes")
    for unpinned in ("v1", older):
        cluster.adminctl("hub", "remove", f"{name}@{unpinned}", "--yes")
    assert hub.get(f"{name}/resolve/main/f0").status == 200
    cluster.adminctl("cache", "forget", pin)
    cluster.adminctl("hub", "remove", name, "--yes")
    assert not api.repo_exists(name)


def test_a_team_with_a_prefix_policy_lists_and_manages_its_models(cluster, api, folder):
    create(api, "strangers/m")
    listing = allow("s3:ListBucket", "hub", Condition={"StringLike": {"s3:prefix": "models/team/*"}})
    user, password = add_user(cluster, "team", allow("s3:*Object", "hub/models/team/*"), listing)
    member = hub_client(cluster, (user, password), write=True)
    own = api_of(member)
    create(own, "team/a", 2, private=True)
    own.create_tag("team/a", tag="v1")
    own.super_squash_history("team/a")
    own.move_repo("team/a", "team/b")
    for command in ("models", "repos"):
        listed = json.loads(member.hf(folder, command, "ls", "--format", "json").stdout)
        assert [it["id"] for it in listed] == ["team/b"]
    login = ("--user", user, "--password", password, "hub")
    assert {it["repository"] for it in cluster.ask(*login, "list")} == {"team/b"}
    assert [it["repository"] for it in cluster.ask(*login, "prune", *NOW)] == ["team/b"]
    cluster.adminctl(*login, "verify")
    assert "denied" in refusal(cluster, *login, "prune", "--always", "--yes").lower()
    for source, target in [("team/b", "strangers/b"), ("strangers/m", "team/m")]:
        with pytest.raises(errors.HfHubHTTPError, match="403"):
            own.move_repo(source, target)
    own.delete_repo("team/b")
    assert list(own.list_models()) == []
    assert HubClient(member.node, "").get("api/models").status == 403


def test_version_0_36_keeps_house(hub, folder):
    if not OLD_CLIENT.exists():
        pytest.skip("run .ci/install-tools --long")
    program = """if True:
        import huggingface_hub as hf
        hf.create_repo("old/m", private=True)
        hf.upload_file(repo_id="old/m", path_in_repo="a", path_or_fileobj=b"123", commit_message="Add a")
        assert hf.list_repo_commits("old/m")[0].title == "Add a" and hf.model_info("old/m").private
        hf.create_tag("old/m", tag="v1")
        assert hf.HfFileSystem().cat_file("old/m@v1/a", 1, 2) == b"2"
        hf.super_squash_history("old/m")
        hf.update_repo_settings("old/m", private=False)
        hf.move_repo("old/m", "old/n")
        assert [it.name for it in hf.list_repo_refs("old/n").tags] == ["v1"] and not hf.model_info("old/n").private
        hf.delete_repo("old/n")
        assert not hf.repo_exists("old/n")"""
    run(OLD_CLIENT, "-c", program, env=hub.environment(folder))


def test_bad_requests_are_refused_by_name(cluster, hub, api):
    create(api, "o/sound")
    put(cluster, "models/o/directory/main", {"w": b"1"})
    before = keys(cluster, "o/sound")
    for method, route, body, status, words in [
        ("POST", "repos/create", {"name": "js", "files": [{"path": "a", "content": ""}]}, 400, "`files`"),
        ("POST", "repos/create", {"name": "m", "visibility": "protected"}, 400, "public or private"),
        ("PUT", "models/o/sound/settings", {"gated": "auto", "private": True}, 400, "`gated`"),
        ("PUT", "models/o/none/settings", {"private": True}, 404, "does not exist"),
        ("POST", "models/o/sound/super-squash/none", {}, 404, "no branch"),
        ("POST", "models/o/sound/super-squash/main", {"message": "m" * 16_385}, 400, "16384 bytes"),
        ("POST", "repos/move", {"fromRepo": "o/sound", "toRepo": "../m"}, 400, "ORG/NAME"),
        ("POST", "repos/move", {"fromRepo": "o/none", "toRepo": "o/new"}, 404, "does not exist"),
        ("POST", "repos/move", {"fromRepo": "o/directory", "toRepo": "o/new"}, 409, "plain directory"),
        ("DELETE", "repos/delete", {"organization": "o", "name": "sound", "type": "space"}, 400, "datasets"),
        ("DELETE", "repos/delete", [], 400, "JSON"),
    ]:
        reply = hub.request(method, f"api/{route}", body=json.dumps(body))
        assert reply.status == status and words in json.loads(reply.body)["error"], reply
    assert keys(cluster, "o/sound") == before and keys(cluster, "o/new") == set()
    body = json.dumps({"organization": "o", "name": "sound"})
    assert hub_client(cluster).request("DELETE", "api/repos/delete", body=body).error == (403, "ReadOnly")


def commits_of(cluster, name):
    return {it["revision"] for it in cluster.ask("hub", "list", name) if it["kind"] == "commit"}


@costly
def test_a_rule_prunes_by_itself_and_reports_its_failures(folder):
    with shared(1, 1, scale=FAST, env=SETTINGS) as cluster:
        names = ("a/damaged", "a/m", "b/m")
        commits = {name: [push(cluster, folder, name, {"w": b"%d" % it}) for it in range(4)] for name in names}
        cluster.adminctl("hub", "tag", f"a/m@{commits['a/m'][0]}", "v1")
        put(cluster, "models/a/damaged/.commits", {commits["a/damaged"][0]: b"{"})
        assert cluster.ask("hub", "status")["prune_rule"] is None
        rule = ("hub", "prune", "a/", "--older-than", "0s", "--keep", "1", "--always")
        assert "--yes" in refusal(cluster, *rule)
        cluster.adminctl(*rule, "--yes")
        assert "models/a/, with --older-than 0d --keep 1" in cluster.adminctl("hub", "status").stdout
        until("the rule should prune", lambda: len(commits_of(cluster, "a/m")) == 3)
        assert commits_of(cluster, "a/m") > {commits["a/m"][0], commits["a/m"][3]}

        def is_reported():
            return "a/damaged" in cluster.adminctl("status", check=False).stdout

        until("the failure should be reported", is_reported)
        cluster.adminctl("hub", "prune", "--never")
        until("the report should end", lambda: not is_reported())
        assert commits_of(cluster, "b/m") == set(commits["b/m"])
        assert cluster.ask("hub", "status")["prune_rule"] is None


@pytest.mark.long("it needs two sites")
def test_a_standby_does_not_apply_its_rule(folder):
    with two_clusters(env=SETTINGS, scale=FAST) as clusters:
        sites = Sites(*clusters)
        sites.b.adminctl("hub", "prune", *NOW, "--always")
        commits = {push(sites.a, folder, "o/m", {"w": b"%d" % it}) for it in range(3)}
        sites.add()
        wait_caught_up(sites.a)

        def worker():
            [report] = sites.b.ask("status", "workers")
            return next(it for it in report["workers"] if it["name"] == "hub-prune")

        for _ in range(2):
            last = worker()["last_success_micros"]
            until("the worker should run", lambda last=last: worker()["last_success_micros"] != last)
        assert worker()["failing_seconds"] is None and commits_of(sites.b, "o/m") == commits


@pytest.mark.long("it needs the previous release")
def test_a_repository_of_the_previous_release_is_moved_and_squashed_once_the_level_is_raised(old, folder):
    with shared(1, 1, holdfastd=old, env=SETTINGS) as cluster:
        hub = hub_client(cluster, write=True)
        api = api_of(hub)
        commits = create(api, "o/m", 3)
        files = hub.files("o/m")
        cluster.fault("stop-node", 1)
        restart(cluster, 1, NEW, stop=False)
        cluster.wait_healthy()
        assert history(api, "o/m")[:3] == commits[::-1]
        for change in (lambda: api.update_repo_settings("o/m", private=True), lambda: api.move_repo("o/m", "o/n")):
            with pytest.raises(errors.BadRequestError, match="level raise"):
                change()
        assert "level raise" in refusal(cluster, "hub", "visibility", "o/m", "private")
        assert "level raise" in refusal(cluster, "hub", "prune", "--always", "--yes")
        cluster.adminctl("level", "raise", "--yes")
        api.create_tag("o/m", tag="v1", revision=commits[1])
        api.super_squash_history("o/m")
        cluster.adminctl("hub", "prune", *NOW)
        api.move_repo("o/m", "o/n")
        assert hub.files("o/n") == files and hub.files("o/n", "v1") == {"f0": b"0", "f1": b"1"}
