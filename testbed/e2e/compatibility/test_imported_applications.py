"""Real applications, with their own least-privilege users, work on MinIO and then unchanged on the Holdfast that has
imported it. Each of them failed after an import by 0.4."""

import os
import subprocess

import pytest
from harness import ROOT, client
from minio_server import ACCESS_KEY, MC, MINIO, SECRET_KEY, running_minio

from compatibility.stores import PASSWORD, Store, add_user, imported, policy

TOOLS = ROOT / "target/ci-applications/bin"
pytestmark = [
    pytest.mark.long("it takes much CPU time"),
    pytest.mark.skipif(not (TOOLS.exists() and MINIO and MC), reason="needs `.ci/install-tools --long`"),
]

OBJECTS = ["s3:GetObject", "s3:PutObject", "s3:DeleteObject"]
# Each application has a user and a bucket of its name.
ACTIONS = {"django": OBJECTS, "s3cmd": [*OBJECTS, "s3:ListBucket"], "chdb": [*OBJECTS, "s3:ListBucket"]}

DJANGO = """
import sys
from django.conf import settings
settings.configure()
from django.core.files.base import ContentFile
from storages.backends.s3 import S3Storage

storage = S3Storage(endpoint_url=sys.argv[1], bucket_name="django", default_acl="public-read", file_overwrite=False)
assert storage.open("imported").read() == b"old"
names = [storage.save("photo.jpg", ContentFile(bytes(size))) for size in (10, 9 << 20)]
assert [storage.size(name) for name in names] == [10, 9 << 20]
for name in names:
    storage.delete(name)
    assert not storage.exists(name)
"""

CHDB = """
import os, sys
from chdb.session import Session

session = Session("database")
session.query(f'''
    CREATE TABLE numbers (n UInt64) ENGINE = MergeTree ORDER BY n SETTINGS disk = disk(
        type = 's3', endpoint = '{sys.argv[1]}/chdb/tables/', region = 'us-east-1',
        access_key_id = 'chdb', secret_access_key = '{os.environ["AWS_SECRET_ACCESS_KEY"]}',
        use_environment_credentials = 0, header = 'x-amz-acl: bucket-owner-full-control')
''')
session.query("INSERT INTO numbers SELECT number FROM system.numbers LIMIT 1000")
assert str(session.query("SELECT sum(n) FROM numbers")).strip() == "499500"
session.query("DROP TABLE numbers SYNC")
session.close()
"""


@pytest.fixture(scope="module")
def stores(tmp_path_factory):
    directory = tmp_path_factory.mktemp("stores")
    with running_minio(directory / "minio") as minio:
        for name, actions in ACTIONS.items():
            minio.s3.create_bucket(Bucket=name)
            minio.s3.put_object(Bucket=name, Key="imported", Body=b"old")
            add_user(minio, name, policy({"Action": actions, "Resource": f"arn:aws:s3:::{name}/*"}))
        with imported(minio, directory / "holdfast") as holdfast:
            yield {"minio": Store(minio.url, None, (ACCESS_KEY, SECRET_KEY)), "holdfast": holdfast}


@pytest.fixture(params=["minio", "holdfast"])
def store(stores, request):
    return stores[request.param]


def run_as(user, directory, program, *args, answers=""):
    env = {"AWS_ACCESS_KEY_ID": user, "AWS_SECRET_ACCESS_KEY": PASSWORD, "AWS_EC2_METADATA_DISABLED": "true"}
    env |= {"HOME": str(directory), "PATH": os.environ["PATH"]}
    # Without a terminal, a prompt for a password reads the answers too.
    options = {"input": answers, "capture_output": True, "text": True, "start_new_session": True, "timeout": 120}
    done = subprocess.run([TOOLS / program, *args], cwd=directory, env=env, check=False, **options)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def keys_in(store, bucket):
    return [row["Key"] for row in client(store.url, *store.root_keys).list_objects_v2(Bucket=bucket)["Contents"]]


def test_django_saves_files_under_free_names(store, folder):
    run_as("django", folder, "python", "-c", DJANGO, store.url)
    assert keys_in(store, "django") == ["imported"]


def test_s3cmd_passes_its_own_test_and_copies_files(store, folder):
    host = store.url.removeprefix("http://")
    settings = {
        "access_key": "s3cmd",
        "secret_key": PASSWORD,
        "host_base": host,
        "host_bucket": host,
        "use_https": "no",
    }
    (folder / ".s3cfg").write_text("[default]\n" + "".join(f"{name} = {it}\n" for name, it in settings.items()))

    def s3cmd(*args, **options):
        return run_as("s3cmd", folder, "s3cmd", *args, **options)

    # Keeps the nine settings, agrees to the test, and declines to save or to retry.
    assert "Success" in s3cmd("--configure", answers="\n" * 9 + "y\nn\nn\n")
    s3cmd("get", "s3://s3cmd/imported", "file")
    s3cmd("put", "--acl-public", "file", "s3://s3cmd/copy")
    assert "s3://s3cmd/copy" in s3cmd("ls", "s3://s3cmd")
    s3cmd("del", "s3://s3cmd/copy")
    assert keys_in(store, "s3cmd") == ["imported"]


def test_chdb_frees_the_space_of_a_dropped_table(store, folder):
    run_as("chdb", folder, "python", "-c", CHDB, store.url)
    assert keys_in(store, "chdb") == ["imported"]
