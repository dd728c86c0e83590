"""What docs/minio-client.md says of `mc`, tried with it."""

import re
import shlex

import pytest
from harness import ROOT, run, shared
from support.mc import find_mc

PAGE = ROOT / "docs/minio-client.md"
# Each command of these rows, and what people then read.
REFUSED = """
sql store/docs/a                                                  | query it on the client
admin replicate add store other                                   | adminctl site
admin replicate status store                                      | adminctl site
admin replicate remove store --all --force                        | adminctl site
admin update store -y                                             | install the new package
admin decommission start store 0                                  | no pool would be left
admin decommission cancel store 0                                 | not being decommissioned
admin rebalance start store                                       | already have these weights
admin rebalance status store                                      | no rebalance is running
admin rebalance stop store                                        | no rebalance is running
admin scanner status store --json                                 | Unable to fetch
admin scanner trace store                                         | OpenTelemetry
batch generate store replicate                                    | batch jobs are not supported
batch start store {file}                                          | batch jobs are not supported
batch list store                                                  | batch jobs are not supported
batch status store job                                            | batch jobs are not supported
batch describe store job                                          | batch jobs are not supported
batch cancel store job                                            | batch jobs are not supported
support top api store                                             | adminctl top
support perf store --airgap                                       | adminctl top
support diag store --airgap                                       | adminctl top
support inspect store/docs/a --airgap                             | adminctl top
support profile store --airgap                                    | adminctl top
license info store                                                | SUBNET is not supported
support callhome status store                                     | SUBNET is not supported
support proxy show store                                          | SUBNET is not supported
"""

# One after the other, with a file `a` of three lines, and what people then read.
DONE = """
put a store/docs/a                                                | a` -> `store/docs/a
cp a store/docs/b/                                                | -> `store/docs/b/a
pipe store/docs/b/c                                               | -> `store/docs/b/c
ls store/docs                                                     | STANDARD a
tree --files store/docs                                           | └─ c
du store/docs                                                     | 3 objects
stat store/docs/a                                                 | Size      : 14 B
find store/docs --name c                                          | store/docs/b/c
cat store/docs/a                                                  | three
head -n 1 store/docs/a                                            | one
get store/docs/a got                                              | -> `got
od if=a of=store/docs/od size=5                                   | Parts: 3
mv store/docs/b/c store/more/                                     | -> `store/more/c
diff store/docs store/more                                        | /more/c
mirror store/docs store/more                                      | -> `store/more/b/a
rm store/more/b/a                                                 | Removed `store/more/b/a
rm --incomplete --recursive --force store/docs                    |
rm --versions --force store/more/c                                | Removed `store/more/c
share download store/docs/a                                       | X-Amz-Signature=
share upload store/docs/new                                       | -F key=new
share list upload                                                 | -F key=new
mb store/third                                                    | Bucket created
version enable store/third                                        | versioning is enabled
version info store/third                                          | versioning is enabled
cp a store/third/                                                 | -> `store/third/a
undo store/third/a                                                | is reverted
version suspend store/third                                       | versioning is suspended
rb --force store/more                                             | Removed `store/more
anonymous set download store/docs                                 | is set to `download
tag set store/docs a=b                                            | Tags set
cors get store/docs                                               | CORS configuration
ilm rule add --expire-days 3 store/docs                           | rule added
mb --with-lock store/vault                                        | Bucket created
put a store/vault/a                                               | -> `store/vault/a
retention set GOVERNANCE 1d store/vault/a                         | successfully set
legalhold set store/vault/a                                       | successfully set
quota set store/docs --size 1GiB                                  | 1.0 GiB
quota info store/docs                                             | 1.0 GiB
quota clear store/docs                                            | cleared
ping --count 1 store                                              | status=ok
ready store                                                       | is ready
admin info store                                                  | Drives: 4/4 OK
admin heal --recursive store/docs                                 | 0/3 objects
admin prometheus generate store                                   | bearer_token
admin prometheus metrics store                                    | minio_cluster_capacity
admin decommission status store                                   | Active
admin config get store region                                     | region name=us-east-1
admin config export store                                         | region name=us-east-1
admin kms key create store payroll                                |
admin kms key list store                                          | payroll
admin kms key status store payroll                                | Decryption ✔
admin user list store                                             |
admin group list store                                            |
admin policy list store                                           | readwrite
admin accesskey list store                                        | {user}
admin cluster iam export store                                    | successfully downloaded
admin cluster bucket export store                                 | successfully downloaded
"""
# They go on until they are ended, or end the node: test_minio_admin.py has them.
LASTING = ("admin logs", "admin trace", "admin service restart", "admin service stop")
RULES = '{"Rules":[{"ID":"old","Status":"Enabled","Filter":{"Prefix":""},"Expiration":{"Days":3}}]}'


def told_by_the_page(verdict):
    """The commands of rows with a verdict. `batch start`, `list` are two of `batch`."""
    text = PAGE.read_text()
    for cell in re.findall(rf"^\| (`[^|]+) \| {verdict}[^|]*\|$", text, re.MULTILINE):
        for group in cell.split("; "):
            first, *others = re.findall(r"`([^`]+)`", group)
            yield from [first, *(f"{first.rpartition(' ')[0]} {other}".strip() for other in others)]


def rows(table, verdict):
    """The commands of a table, and what they are to say. It has all those of the page."""
    made = [[part.strip() for part in row.split("|")] for row in table.strip().splitlines()]
    tried = [f"{row[0]} " for row in made]

    def is_tried(name):
        is_flag = name.startswith("--")
        return name in LASTING or any(f" {name} " in row if is_flag else row.startswith(f"{name} ") for row in tried)

    assert [name for name in told_by_the_page(verdict) if not is_tried(name)] == []
    return made


@pytest.fixture
def mc(tmp_path):
    """Runs a command of `mc` with a cluster of one node, which has the bucket `docs`; what it says, and how it ends."""
    program = [find_mc(), "--config-dir", tmp_path / "config", "--no-color"]
    with shared(1, 4) as cluster:
        cluster.s3().create_bucket(Bucket="docs")
        keys = cluster.facts["access_key"], cluster.facts["secret_key"]
        for alias in ("store", "other"):
            run(*program, "alias", "set", alias, cluster.endpoints[0], *keys)

        def typed(command, given):
            words = shlex.split(command.format(user=keys[0], file=PAGE))
            done = run(*program, *words, input=given, check=False, cwd=tmp_path)
            return done.returncode, done.stdout + done.stderr

        typed.cluster = cluster
        yield typed


def test_what_the_page_refuses(mc):
    """Goal: people read a sentence that helps them. Method: each command of the page by `mc`; a new one has to be added
    above."""
    mc.cluster.s3().put_object(Bucket="docs", Key="a", Body=b"a")
    wrong = []
    for command, reported in rows(REFUSED, r"(?:no \| )?"):
        code, said = mc(command, RULES)
        if reported not in said:
            wrong.append((command, code, said))
    assert wrong == [], "\n".join(map(str, wrong))


def test_what_the_page_says_that_works(mc, tmp_path):
    """Goal: a day's work with `mc`. Method: each command of the page, and what comes of it."""
    lines = "one\ntwo\nthree\n"
    (tmp_path / "a").write_text(lines)
    mc.cluster.s3().create_bucket(Bucket="more")
    wrong = []
    for command, reported in rows(DONE, r"works \|"):
        code, said = mc(command, lines)
        if code or reported.format(user=mc.cluster.facts["access_key"]) not in said:
            wrong.append((command, code, said))
    assert wrong == []
    assert (tmp_path / "got").read_text() == lines
    stored = mc.cluster.s3().list_objects_v2(Bucket="docs")["Contents"]
    assert [one["Key"] for one in stored] == ["a", "b/a", "od"]
    assert mc.cluster.s3().get_object(Bucket="docs", Key="od")["Body"].read() == lines.encode()
