"""`adminctl cache`: warming and pinning with real gateways, and what `status` and the console show."""

import base64
import json
import os
import pty
import shutil
import signal
import subprocess
from functools import partial

import pytest
from console import add_user, allow, console_url, expect, root_keys
from harness import BIN, TIMEOUT, costly, shared, until
from support.cache_gateway import Gateway, put, put_parts
from support.hub_pulls import keys
from support.hub_upstream import pull_upstream
from support.model_hub import SETTINGS, HubClient, hub_client, write_files
from support.releases import old as old
from support.releases import restart
from support.units import MIB

# A gateway pauses 50 times as long as its last lookup of a request's keys took, and at most 300 s.
until_next_pass = partial(until, seconds=300 + TIMEOUT)


@pytest.fixture(scope="module")
def shared_nodes():
    key = "root:" + base64.b64encode(os.urandom(32)).decode()
    with shared(2, 2, env=SETTINGS | {"HOLDFAST_KMS_KEY": key}) as cluster:
        cluster.pause_reencoding()
        cluster.s3(1).create_bucket(Bucket="models")
        yield cluster


@pytest.fixture
def nodes(shared_nodes):
    """The cluster, without the requests and the killed gateways of earlier tests."""
    view = shared_nodes.ask("cache", "status")
    for request in view["requests"]:
        shared_nodes.adminctl("cache", "forget", request["target"])
    for name in {gateway["name"] for gateway in view["gateways"]}:
        shared_nodes.adminctl("cache", "forget", "--gateway", name)
    return shared_nodes


def progress(nodes, gateway, target):
    """Through the second node, while commands go to the first."""
    [row] = [row for row in nodes.ask("cache", "status", node=2)["gateways"] if row["name"] == gateway.name]
    return row["requests"][target]


def wait_ready(nodes, gateway, target, **fields):
    def now():
        return progress(nodes, gateway, target)

    until_next_pass(
        f"{target} should be ready", lambda: (fields | {"state": "ready"}).items() <= now().items(), details=now
    )


def refused(nodes, *args):
    done = nodes.adminctl(*args, check=False)
    assert done.returncode == 1, done
    return done.stdout + done.stderr


def problems(nodes):
    return [problem for problem in nodes.ask("status", "problems") if problem["area"] == "caches"]


def is_cached(gateway, key, body, **options):
    before = gateway.metric("disk_cache_miss_bytes_total")
    assert gateway.get(key, **options) == body
    return gateway.metric("disk_cache_miss_bytes_total") == before


def test_every_gateway_is_filled_also_if_it_joins_or_restarts_later(nodes, start, folder):
    bodies = {
        "all/parts": put_parts(nodes.s3(1), "all/parts", [os.urandom(size) for size in (9 * MIB, 5 * MIB, 7)]),
        "all/secret": put(nodes, "all/secret", MIB + 1, ServerSideEncryption="AES256"),
        "all/config.json": put(nodes, "all/config.json", 100),
    }
    first, second = (Gateway(nodes, start, folder / name, "64MiB") for name in "ab")
    done = nodes.ask("cache", "warm", "s3://models/all/")
    assert done["ready"]
    assert [(it["progress"]["objects"], it["progress"]["small_objects"]) for it in done["gateways"]] == [(2, 1)] * 2
    late = Gateway(nodes, start, folder / "c", "64MiB")
    wait_ready(nodes, late, "s3://models/all/")
    second.daemon.stop(signal.SIGKILL)
    lost = max(second.files(), key=lambda path: path.stat().st_size)
    with lost.open("r+b") as file:
        file.write(b"corrupt")
    second = Gateway(nodes, start, folder / "b", "64MiB", port=second.port)
    wait_ready(nodes, second, "s3://models/all/")
    assert 0 < second.metric("disk_cache_written_bytes_total") < 9 * MIB
    for gateway in (first, second, late):
        assert all(is_cached(gateway, key, body) for key, body in bodies.items())
    late.daemon.stop()
    shutil.rmtree(first.files()[0].parent)
    text = nodes.adminctl("cache", "warm", "s3://models/all/").stdout
    assert "is on every machine (2)" in text
    assert "1 more are too small" in text
    assert all(is_cached(first, key, body) for key, body in bodies.items())
    assert first.name in nodes.adminctl("cache", "status").stdout


def test_a_gateway_that_joins_after_a_rollback_keeps_the_model_that_was_warmed_last(nodes, start, folder):
    bodies = {name: put(nodes, f"rollback/{name}", 5 * MIB) for name in ("v1", "v2")}
    for name in ("v1", "v2", "v1"):
        nodes.adminctl("cache", "warm", f"s3://models/rollback/{name}", "--no-wait")
    targets = [request["target"] for request in nodes.ask("cache", "status")["requests"]]
    assert targets == ["s3://models/rollback/v2", "s3://models/rollback/v1"]
    late = Gateway(nodes, start, folder / "late", "8MiB")
    wait_ready(nodes, late, "s3://models/rollback/v1")
    assert is_cached(late, "rollback/v1", bodies["v1"])


def test_sse_c_objects_are_warmed_without_their_key(nodes, start, folder):
    gateway = Gateway(nodes, start, folder / "cache", "64MiB", HOLDFAST_TRUSTED_PROXIES="127.0.0.1")
    gateway.s3.meta.events.register(
        "before-sign.s3", lambda request, **_: request.headers.add_header("X-Forwarded-Proto", "https")
    )
    key = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}
    body = os.urandom(2 * MIB)
    gateway.s3.put_object(Bucket="models", Key="customer", Body=body, **key)
    nodes.adminctl("cache", "warm", "s3://models/customer")
    assert body[1000:1064] not in b"".join(path.read_bytes() for path in gateway.files())
    assert is_cached(gateway, "customer", body, **key)


@costly
def test_a_pin_follows_its_keys_and_only_their_old_bytes_expire(nodes, start, folder):
    target = "s3://models/pin/"
    kept, old, deleted = (put(nodes, f"pin/{name}", 2 * MIB) for name in ("kept", "changed", "deleted"))
    gateway = Gateway(nodes, start, folder / "cache", "64MiB", HOLDFAST_CACHE_EXPIRY="1s")
    nodes.adminctl("cache", "warm", target, "--pin")
    new = put(nodes, "pin/changed", 3 * MIB)
    nodes.s3(1).delete_object(Bucket="models", Key="pin/deleted")
    added = put(nodes, "pin/added", 4 * MIB)
    wait_ready(nodes, gateway, target, total_bytes=9 * MIB)
    until("the old bytes should expire", lambda: len(gateway.files()) == 3)
    stored = b"".join(path.read_bytes() for path in gateway.files())
    assert [body[:64] in stored for body in (kept, new, added, old, deleted)] == [True] * 3 + [False] * 2
    assert gateway.metric("disk_cache_written_bytes_total") < 14 * MIB
    gateway.daemon.stop(signal.SIGKILL)
    gateway = Gateway(nodes, start, folder / "cache", "64MiB", port=gateway.port, HOLDFAST_CACHE_EXPIRY="1s")
    wait_ready(nodes, gateway, target)
    assert gateway.metric("disk_cache_written_bytes_total") == 0
    assert gateway.metric('disk_cache_requests{state="ready"}') == 1
    gateway.files()[0].unlink()
    until("the lost file should be fetched again", lambda: len(gateway.files()) == 3)
    nodes.adminctl("cache", "unpin", target)
    until("everything should expire", lambda: not gateway.files())


@costly
def test_reads_do_not_evict_a_pin_and_a_pin_that_does_not_fit_is_reported(nodes, start, folder):
    gateway = Gateway(nodes, start, folder / "cache", "16MiB")
    model = put(nodes, "fits", 8 * MIB)
    nodes.adminctl("cache", "warm", "s3://models/fits", "--pin")
    nodes.adminctl("cache", "warm", "s3://models/fits")
    for number in range(4):
        body = put(nodes, f"large/{number}", 5 * MIB)
        for _ in range(2):
            gateway.load(f"large/{number}", body, step=len(body))
    assert gateway.metric("disk_cache_evicted_bytes_total") > 0
    assert "does not fit" in refused(nodes, "cache", "warm", "s3://models/large/")
    assert problems(nodes) == []
    assert "does not fit" in refused(nodes, "cache", "warm", "s3://models/large/", "--pin")
    [problem] = problems(nodes)
    assert "the pin s3://models/large/ is incomplete" in problem["what"]
    nodes.adminctl(*problem["remedy"]["command"][1:])
    assert problems(nodes) == []
    assert is_cached(gateway, "fits", model)


def test_a_pin_of_a_tag_follows_the_tag(nodes, start, folder):
    files = {"shared.bin": os.urandom(2 * MIB), "model.bin": os.urandom(MIB), "config.json": b"{}"}
    first = nodes.ask("hub", "push", write_files(folder / "model", files), "acme/model")["commit"]
    nodes.adminctl("hub", "alias", "acme/model", "acme/former")
    gateway = Gateway(nodes, start, folder / "cache", "64MiB")
    assert nodes.ask("cache", "warm", "acme/former", "--pin")["target"] == "acme/model@main"
    files["model.bin"] = os.urandom(3 * MIB)
    nodes.adminctl("hub", "push", write_files(folder / "model", files), "acme/model")
    wait_ready(nodes, gateway, "acme/model@main", total_bytes=5 * MIB)
    assert 5 * MIB < gateway.metric("disk_cache_pinned_bytes") < 6 * MIB
    assert HubClient(gateway.url, hub_client(nodes).token).files("acme/model") == files
    assert gateway.metric("disk_cache_miss_bytes_total") == 0
    assert nodes.ask("cache", "warm", f"acme/model@{first[:10]}")["target"] == f"acme/model@{first}"
    directory = f"s3://hub/models/acme/model/{first}/"
    for target, size in {directory: 3 * MIB, directory + "model": MIB}.items():
        nodes.adminctl("cache", "warm", target, "--no-wait")
        wait_ready(nodes, gateway, target, total_bytes=size)
    assert "has no objects" in refused(nodes, "cache", "warm", "acme/model@absent")
    assert "the hub has no acme/other" in refused(nodes, "cache", "warm", "acme/other")
    nodes.adminctl("cache", "forget", "acme/model")


@costly
def test_a_pin_follows_a_move_to_another_pool(start, folder):
    with shared(1, 2) as nodes:
        nodes.s3(1).create_bucket(Bucket="models")
        body = put(nodes, "moved", 3 * MIB)
        gateway = Gateway(nodes, start, folder / "cache", "64MiB")
        nodes.adminctl("cache", "warm", "s3://models", "--pin")
        written = gateway.metric("disk_cache_written_bytes_total")

        def states():
            view = nodes.ask("pool", "status")
            return not view["in_progress"] and [pool["state"] for pool in view["pools"]]

        nodes.adminctl("pool", "add", *nodes.start_pool(1, 4), "--yes")
        until("the pool should be added", lambda: states() == ["active", "active"])
        nodes.adminctl("pool", "decommission", 0, "--yes")
        until("the pool should retire", lambda: states() == ["retired", "active"])
        until_next_pass(
            "the new bytes should be cached", lambda: gateway.metric("disk_cache_written_bytes_total") >= 2 * 3 * MIB
        )
        until("the pass should end", lambda: gateway.metric("disk_cache_missing_bytes") == 0)
        assert written < 4 * MIB
        assert is_cached(gateway, "moved", body)
        assert progress(nodes, gateway, "s3://models/")["total_bytes"] == len(body)


@costly
def test_warm_names_each_gateway_that_lacks_the_data(nodes, start, folder):
    put(nodes, "wanted", MIB)
    warm = ("cache", "warm", "s3://models/wanted", "--pin")
    assert "there is no machine" in refused(nodes, *warm)
    Gateway(nodes, start, folder / "good", "64MiB")
    plain = Gateway(nodes, start, "", "")
    assert f"machine {plain.name}: it has no disk cache" in refused(nodes, *warm)
    nodes.adminctl(*warm, "--only-with-cache")
    broken = Gateway(nodes, start, folder / "disk/cache", "64MiB")
    done = nodes.adminctl("--json", *warm, "--only-with-cache", check=False)
    assert done.returncode == 1
    assert "of 2 machines ready" in done.stderr
    errors = {it["name"]: it["progress"]["error"] for it in json.loads(done.stdout)["gateways"]}
    assert "check HOLDFAST_CACHE_DIR" in errors.pop(broken.name)
    assert list(errors.values()) == [""]
    fault, pin = until("both should be reported", lambda: len(found := problems(nodes)) == 2 and found)
    assert fault["what"].startswith(f"machine {broken.name}: disk cache in")
    assert fault["remedy"]["kind"] == "hardware"
    assert f"is incomplete on machine {broken.name}" in pin["what"]
    (folder / "disk").mkdir()
    until_next_pass("the problems should end", lambda: problems(nodes) == [])


@pytest.mark.long("CI checks the ageing of reports in a unit test")
def test_a_killed_gateway_fails_only_the_wait(nodes, start, folder):
    put(nodes, "awaited", MIB)
    warm = ("cache", "warm", "s3://models/awaited", "--pin")
    Gateway(nodes, start, folder / "good", "64MiB")
    killed = Gateway(nodes, start, folder / "killed", "64MiB")
    nodes.adminctl(*warm)
    killed.daemon.stop(signal.SIGKILL)
    assert f"machine {killed.name} is unreachable" in refused(nodes, *warm)
    assert problems(nodes) == []
    nodes.adminctl("cache", "forget", "--machine", killed.name)
    nodes.adminctl(*warm)


def test_a_pin_for_some_machines_leaves_the_others_alone(nodes, start, folder):
    body = put(nodes, "chosen", 2 * MIB)
    first, other = (Gateway(nodes, start, folder / it, "64MiB", HOLDFAST_CACHE_NAME=it) for it in ("a1", "b1"))
    warm = nodes.adminctl("--json", "cache", "warm", "s3://models/chosen", "--pin", "--on", "a*,typo", check=False)
    done = json.loads(warm.stdout)
    assert [it["name"] for it in done["gateways"]] == [first.name]
    assert (warm.returncode, done["ready"], done["problems"]) == (1, False, ["no machine matches typo"])
    late = Gateway(nodes, start, folder / "a2", "64MiB", HOLDFAST_CACHE_NAME="a2")
    wait_ready(nodes, late, "s3://models/chosen on a*,typo")
    assert is_cached(first, "chosen", body)
    assert other.files() == []
    assert "on a*,typo stays" in nodes.adminctl("cache", "warm", "s3://models/chosen").stdout
    assert [bool(it.metric("disk_cache_pinned_bytes")) for it in (first, other)] == [True, False]
    assert "on a*,typo stays" in nodes.adminctl("cache", "forget", "s3://models/chosen").stdout
    nodes.adminctl("cache", "forget", "s3://models/chosen")
    until("the pin should end", lambda: first.metric("disk_cache_pinned_bytes") == 0)
    assert "there is no machine" in refused(nodes, "cache", "warm", "s3://models/chosen", "--on", "c*")


@costly
def test_a_pushed_readme_moves_no_weights(nodes, start, folder):
    files = {"model.bin": os.urandom(4 * MIB), "README.md": b"first"}

    def push_files(*options):
        return nodes.ask("hub", "push", write_files(folder / "model", files), "acme/readme", *options)["commit"]

    first = push_files()
    gateway = Gateway(nodes, start, folder / "cache", "64MiB")
    hub = HubClient(gateway.url, hub_client(nodes).token)
    nodes.adminctl("cache", "warm", "acme/readme", "--pin")
    written = gateway.metric("disk_cache_written_bytes_total")
    for tag in ("main", "v2"):
        files["README.md"] = tag.encode()
        commit = push_files("--tag", tag)
        directory = f"models/acme/readme/{commit}/"
        for target in (f"acme/readme@{tag}", f"s3://hub/{directory}"):
            nodes.adminctl("cache", "warm", target)
        ranged = gateway.s3.get_object(Bucket="hub", Key=f"{directory}model.bin", Range="bytes=7-")
        assert ranged["Body"].read() == files["model.bin"][7:]
        assert hub.get(f"acme/readme/resolve/{tag}/model.bin").body == files["model.bin"]
    assert gateway.metric("disk_cache_written_bytes_total") == written
    assert gateway.metric("disk_cache_miss_bytes_total") == 0

    # The first commit gives no access to the file of a later one, and is not needed.
    path = f"acme/readme/resolve/{commit}/model.bin"
    for name, denied, status in [("no-own", commit, 403), ("no-first", first, 200)]:
        denial = allow("s3:GetObject", f"hub/models/acme/readme/{denied}/*", Effect="Deny")
        user, password = add_user(nodes, name, allow("s3:GetObject", "hub/*"), denial)
        token = nodes.ask("--user", user, "--password", password, "hub", "token")["token"]
        assert HubClient(gateway.url, token).get(path).status == status
    nodes.adminctl("hub", "remove", f"acme/readme@{first}", "--yes")
    assert hub.get(path).body == files["model.bin"]
    assert gateway.s3.get_object(Bucket="hub", Key=f"{directory}model.bin")["Body"].read() == files["model.bin"]


@pytest.fixture
def pulling():
    """A cluster with pull-through, and its upstream."""
    with pull_upstream() as upstream, shared(1, 2, env=upstream.settings()) as cluster:
        yield cluster, upstream


def test_only_stored_files_are_warmed_and_a_pulled_readme_moves_none(pulling, start, folder):
    nodes, upstream = pulling
    files = {"README.md": b"first", "w.bin": os.urandom(2 * MIB), "other.bin": os.urandom(2 * MIB)}
    upstream.add("o/model", files)
    gateway = Gateway(nodes, start, folder / "cache", "64MiB")
    nodes.adminctl("hub", "pull", "o/model", "--include", "README.md")
    assert "not stored any of its weights" in refused(nodes, "cache", "warm", "o/model")
    for readme in (b"first", b"second"):
        upstream.add("o/model", files | {"README.md": readme})
        nodes.adminctl("hub", "pull", "o/model", "--exclude", "other.bin")
        assert "note: left out other.bin" in nodes.adminctl("cache", "warm", "o/model", "--pin").stdout
        assert HubClient(gateway.url, hub_client(nodes).token).get("o/model/resolve/main/w.bin").body == files["w.bin"]
    assert gateway.metric("disk_cache_written_bytes_total") < 3 * MIB
    assert gateway.metric("disk_cache_miss_bytes_total") == 0
    assert problems(nodes) == []


@pytest.mark.parametrize("target", ["o/kept", "o/kept@{commit}", "s3://hub/models/o/kept/{commit}/"])
def test_a_pin_keeps_its_model_in_the_hub_until_it_is_withdrawn(pulling, target):
    nodes, upstream = pulling
    nodes.adminctl("hub", "limit", "5MiB")

    def pull(name):
        model = upstream.add(name, {"w.bin": os.urandom(2 * MIB)})
        nodes.adminctl("hub", "pull", name)
        return model.commit

    def is_kept():
        return keys(nodes, "models/o/kept/.files/") != []

    commit = pull("o/kept")
    target = target.format(commit=commit)
    nodes.adminctl("cache", "warm", target, "--pin", "--no-wait", *(["--on", "a1"] if "@" in target else []))
    for name in ("o/second", "o/third"):
        pull(name)
    if commit in target:
        nodes.adminctl("hub", "remove", "o/kept@main")
        nodes.adminctl("hub", "prune", "--older-than", "0s", "--keep", "0", "--yes")
    assert is_kept()
    nodes.adminctl("cache", "forget", target)
    pull("o/fourth")
    assert not is_kept()


@pytest.mark.long("it needs the last release")
def test_warm_fills_gateways_of_this_and_the_last_release(start, folder, old):
    with shared(2, 2, holdfastd=old) as nodes:
        nodes.s3(1).create_bucket(Bucket="models")
        body = put(nodes, "model", MIB)
        nodes.fault("stop-node", 1)
        restart(nodes, 1, BIN / "holdfastd", stop=False)
        nodes.wait_healthy()
        new = Gateway(nodes, start, folder / "cache", "64MiB")
        nodes.adminctl("cache", "warm", "s3://models", "--pin")
        assert is_cached(new, "model", body)
        older = Gateway(nodes, partial(start, binary=old), folder / "older", "64MiB")
        until("it should report", lambda: len(nodes.ask("cache", "status")["gateways"]) == 2)
        nodes.adminctl("cache", "warm", "s3://models", "--on", "*")
        assert is_cached(older, "model", body)


@pytest.mark.long("it needs the last release")
def test_pins_survive_an_upgrade_a_rollback_and_a_raise_of_the_level(old):
    def pin(*args):
        nodes.adminctl("cache", "warm", "s3://models", "--pin", "--no-wait", *args)

    def pins():
        return {it["target"].removeprefix("s3://models/") for it in nodes.ask("cache", "status")["requests"]}

    def run(holdfastd):
        for node in (1, 2):
            nodes.fault("stop-node", node)
            restart(nodes, node, holdfastd, stop=False)
        nodes.wait_healthy()

    with shared(2, 2, holdfastd=old) as nodes:
        nodes.s3(1).create_bucket(Bucket="models")
        put(nodes, "model", MIB)
        pin("--on", "a*")
        run(BIN / "holdfastd")
        pin("--on", "b*")
        pin()
        assert "need cluster level 8" in refused(nodes, "cache", "warm", "s3://models", "--exclude", "*.pt")
        run(old)
        assert pins() == {"", " on a*", " on b*"}
        run(BIN / "holdfastd")
        nodes.adminctl("level", "raise", "--yes")
        assert pins() == {"", " on a*", " on b*"}
        pin("--on", "c*")
        nodes.adminctl("cache", "forget", "s3://models/ on a*")
        run(BIN / "holdfastd")
        assert pins() == {"", " on b*", " on c*"}


def test_warming_needs_permission_for_the_command_and_the_data(nodes):
    put(nodes, "team/a", 1)
    put(nodes, "other/a", 1)
    reads = [allow("s3:GetObject", "models/team/*"), allow("s3:ListBucket", "models")]
    reader = add_user(nodes, "reader", *reads)
    deployer = add_user(nodes, "deployer", *reads, allow("admin:StartBatchJob admin:ServerInfo"))

    def as_user(login, *args):
        return ("--user", login[0], "--password", login[1], "cache", *args)

    assert "admin:StartBatchJob" in refused(nodes, *as_user(reader, "warm", "s3://models/team/", "--no-wait"))
    for prefix in ("other/", "", "team"):
        assert "s3:GetObject" in refused(nodes, *as_user(deployer, "warm", f"s3://models/{prefix}", "--no-wait"))
    nodes.adminctl(*as_user(deployer, "warm", "s3://models/team/", "--no-wait"))
    assert "admin:CancelBatchJob" in refused(nodes, *as_user(deployer, "forget", "s3://models/team/"))
    assert "has no objects" in refused(nodes, "cache", "warm", "s3://models/typo")
    assert "NoSuchBucket" in refused(nodes, "cache", "warm", "s3://absent/a")
    assert "there is no request" in refused(nodes, "cache", "forget", "s3://models/typo")
    assert nodes.ask("cache", "status")["requests"] == [{"target": "s3://models/team/", "pinned": False}]


def test_a_terminal_shows_a_progress_bar(nodes, start, folder):
    put(nodes, "bar", MIB)
    Gateway(nodes, start, folder / "cache", "64MiB")
    screen, terminal = pty.openpty()
    with os.fdopen(screen, "rb", buffering=0) as shown, os.fdopen(terminal, "wb") as stderr:
        command = [BIN / "adminctl", "--endpoint", nodes.endpoints[0], "cache", "warm", "s3://models/bar"]
        subprocess.run(command, env=os.environ | nodes.login, stderr=stderr, timeout=TIMEOUT, check=True)
        output = b""
        while not output.endswith(b"\n"):
            output += shown.read(4096)
    assert b"[####################] 100 %, 1.0 MiB of 1.0 MiB, 1 of 1 machines ready" in output


@costly
def test_the_console_shows_who_has_what_and_withdraws_a_pin(nodes, start, folder, tabs):
    put(nodes, "shown", MIB)
    gateway = Gateway(nodes, start, folder / "cache", "64MiB")
    nodes.adminctl("cache", "warm", "s3://models/shown", "--pin")
    plain = Gateway(nodes, start, "", "")
    tab = tabs(console_url(nodes.log(1))).sign_in(*root_keys(nodes))
    tab.open("caches")
    rows = tab.page.locator("section", has_text="s3://models/shown (pinned)").get_by_role("row")
    expect(rows.filter(has_text=gateway.name)).to_contain_text("Ready")
    expect(rows.filter(has_text=plain.name)).to_contain_text("It has no disk cache")
    tab.check_accessibility()
    tab.click("Withdraw")
    tab.submit("Withdraw")
    assert nodes.ask("cache", "status")["requests"] == []
    nodes.adminctl("cache", "warm", "s3://models", "--no-wait", "--include", "sho*", "--exclude", "*.pt", "--on", "*")
    tab.page.reload()
    tab.click("Pin")
    tab.submit("Warm")
    pin = {"target": "s3://models/ --include sho* --exclude *.pt on *", "pinned": True}
    assert nodes.ask("cache", "status")["requests"] == [pin]
