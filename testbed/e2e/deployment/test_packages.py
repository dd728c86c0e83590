"""Packages as an operator meets them, in a Debian that has nothing else: installed, filled in, used, upgraded, purged.
What was stored stays.

The Debian is made once, beside the binaries. Each test sees it through an overlay in a mount namespace, so that
everything but the drives is gone with the namespace.
"""

import os
import re
import subprocess
import urllib.request
from pathlib import Path

import pytest
from harness import ROOT, TIMEOUT, client, costly, free_port, run, wait_ready
from support.packages import NATIVE, build, build_two, clean_debian, need

# Debian's packages are fetched and unpacked while other tests have the processors.
pytestmark = pytest.mark.timeout(1200)

KEYS = ("someuser", "somepassword")

# The system's changes are kept in memory.
MOUNT = """
mount -t tmpfs tmpfs "$1" && mkdir "$1/upper" "$1/work" "$1/root" &&
mount -t overlay -o "lowerdir=$3,upperdir=$1/upper,workdir=$1/work" overlay "$1/root" &&
mount -t proc proc "$1/root/proc" && mount --bind /dev "$1/root/dev" &&
mkdir -p "$1/root/mnt/drives" && mount --bind "$2" "$1/root/mnt/drives" &&
echo mounted && exec sleep infinity
"""

# As the unit does: its settings, its user, its command.
SERVE = """
set -a && . /etc/default/holdfast &&
exec setpriv --reuid holdfast --regid holdfast --clear-groups $(sed -n 's/^ExecStart=//p' "$1") --allow-root-disk
"""
UNIT = "/usr/lib/systemd/system/holdfast.service"
CERTS = ("stat", "-c", "%U:%G %a", "/etc/holdfast/certs")
# Has root read drives and cards for the node.
READER = "/usr/lib/systemd/system/holdfast-hardware.service"
READ = f"""
install -d /run/holdfast
$(sed -n 's/^ExecStart=//p' {READER})
stat -c %a /run/holdfast/hardware.json
"""


class Machine:
    """A clean system with folders for drives, and the node that was installed there."""

    def __init__(self, drives, root, keeper, start):
        self.drives, self.packages = drives, drives / "packages"
        self.start, self.port = start, free_port()
        self.inside = ["nsenter", "--target", keeper, "--mount", "chroot", root]
        self.s3 = client(f"http://127.0.0.1:{self.port}", *KEYS)
        self.volumes = "/mnt/drives/d{1...4}"

    def run(self, *args, **kwargs):
        return run(*self.inside, *args, **kwargs)

    def bash(self, commands):
        return self.run("bash", "-ec", commands).stdout

    def fill_in(self):
        """The settings that the file asks for, and folders for the drives."""
        settings = {
            "HOLDFAST_VOLUMES": self.volumes,
            "HOLDFAST_ROOT_USER": KEYS[0],
            "HOLDFAST_ROOT_PASSWORD": KEYS[1],
        }
        fill_in = "".join(f"s|^{name}=.*|{name}='{value}'|;" for name, value in settings.items())
        self.run("sed", "-i", f"{fill_in}$aHOLDFAST_ADDRESS=127.0.0.1:{self.port}", "/etc/default/holdfast")
        assert self.run("stat", "-c", "%a", "/etc/default/holdfast").stdout == "600\n"
        for drive in range(1, 5):
            self.run("install", "-d", "-o", "holdfast", f"/mnt/drives/d{drive}")

    def serve(self):
        inside = list(map(str, self.inside))
        daemon = self.start("-c", SERVE, "sh", UNIT, before=inside, binary=Path("/bin/sh"))
        wait_ready(daemon, self.port, TIMEOUT)
        return daemon


@pytest.fixture
def machine(folder, start):
    need("unshare", "nsenter", "mmdebstrap")
    system, drives = folder / "system", folder / "drives"
    system.mkdir()
    (drives / "packages").mkdir(parents=True)
    command = [
        "unshare",
        "--mount",
        "--propagation=private",
        "sh",
        "-c",
        MOUNT,
        "sh",
        system,
        drives,
        clean_debian(NATIVE),
    ]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as keeper:
        if (said := keeper.stdout.readline()) != "mounted\n":
            pytest.skip(f"no overlay can be mounted here: {said}")
        yield Machine(drives, system / "root", keeper.pid, start)
        keeper.kill()


def check_manual(directory):
    """Every page that a message can name is there. Only links to the source, which begin with `..`, lead outside."""
    for page in (ROOT / "docs").glob("*.md"):
        links = re.findall(r"\]\((\w[\w./-]*)[#)]", (directory / page.name).read_text())
        assert [link for link in links if not (directory / link).exists()] == [], page.name
    assert "](CHANGELOG.md)" in (directory / "upgrade.md").read_text()
    assert "](upgrade.md)" in (directory / "CHANGELOG.md").read_text()


def test_what_is_stored_outlives_the_package(machine, start):
    """Goal: whoever upgrades or purges the package keeps objects. Method: each of that, and a look at an object."""
    body, s3 = os.urandom(3 << 20), machine.s3
    first, second = build_two(machine.packages)
    check_manual(machine.packages / "tree/usr/share/doc/holdfast")

    def install(package):
        return machine.run("dpkg", "--install", f"/mnt/drives/packages/{package.name}").stdout

    assert "/etc/default/holdfast" in install(first), "it says what to do next"
    machine.run("ls", "/usr/share/holdfast/prometheus/alerts.yaml", "/usr/share/holdfast/grafana/holdfast.json")
    assert machine.bash(READ) == "644\n", "the node can read it"
    assert machine.run(*CERTS).stdout == "root:holdfast 750\n"
    machine.run("chown", "holdfast:", "/etc/holdfast/certs")
    machine.fill_in()
    daemon = machine.serve()
    s3.create_bucket(Bucket="kept")
    s3.put_object(Bucket="kept", Key="k", Body=body)
    # The S3 port redirects browsers to the console, whose files must be in the program.
    browser = {"User-Agent": "Mozilla/5.0", "Accept": "text/html"}
    request = urllib.request.Request(f"http://127.0.0.1:{machine.port}/", headers=browser)
    with urllib.request.urlopen(request, timeout=TIMEOUT) as page:
        assert page.read() == (ROOT / "crates/operations/console/web/index.html").read_bytes()
    version = run("dpkg-deb", "--field", first, "Version").stdout.strip()
    assert machine.run("holdfastd", "--version").stdout.split()[1] == version

    install(second)
    assert machine.run(*CERTS).stdout == "holdfast:holdfast 750\n", "it stays as its owner left it"
    daemon.stop()
    daemon = machine.serve()
    assert s3.get_object(Bucket="kept", Key="k")["Body"].read() == body
    daemon.stop()

    reported = machine.run("dpkg", "--purge", "holdfast").stdout
    assert machine.volumes in reported, reported
    assert machine.run("ls", "/etc/default/holdfast", "/usr/bin/holdfastd", check=False).returncode != 0
    env = {"HOLDFAST_ROOT_USER": KEYS[0], "HOLDFAST_ROOT_PASSWORD": KEYS[1]}
    address = f"127.0.0.1:{machine.port}"
    again = start("--address", address, "--allow-root-disk", machine.drives / "d{1...4}", env=env)
    wait_ready(again, machine.port)
    assert s3.get_object(Bucket="kept", Key="k")["Body"].read() == body


@pytest.mark.long("lintian takes a minute; CI installs, upgrades and purges the package")
def test_the_debian_packages_have_no_lintian_errors(folder):
    need("lintian")
    build("deb", folder, compressor="gzip")
    run("lintian", "--allow-root", "--fail-on", "error", *folder.glob("*.deb"), timeout=900)


@costly
def test_the_tarball_makes_a_node(machine):
    """Goal: other distributions get the same node. Method: the sums, then the commands of docs/install.md, which an
    upgrade repeats."""
    build("tar", machine.packages)
    page = (ROOT / "docs/install.md").read_text()
    commands = re.search(r"\n## Other distributions\n.*?```sh\n(.*?)```", page, re.DOTALL)[1]
    # Nothing has booted this system.
    at = "export SYSTEMD_OFFLINE=1\ncd /mnt/drives/packages\n"
    assert machine.bash(f"{at}sha256sum --check SHA256SUMS").count(": OK") == len(list(machine.packages.iterdir())) - 1
    machine.bash(at + commands)
    assert machine.run(*CERTS).stdout == "root:holdfast 750\n"
    machine.fill_in()
    daemon = machine.serve()
    machine.s3.create_bucket(Bucket="kept")
    machine.s3.put_object(Bucket="kept", Key="k", Body=b"body")
    daemon.stop()
    machine.bash(at + commands)
    machine.serve()
    assert machine.s3.get_object(Bucket="kept", Key="k")["Body"].read() == b"body"
    assert "testbed" in machine.run("testbed", "--version").stdout


@costly
def test_cargo_installs_from_a_clone(tmp_path):
    """Goal: `cargo install --git URL --locked holdfast-daemon holdfast-admin-cli` works wherever it is typed. Method:
    its own trial run, with what is committed. That finds the packages, resolves all that they need, and compiles
    nothing."""
    clone, home = tmp_path / "clone", tmp_path / "cargo"
    tree = run("git", "-C", ROOT, "rev-parse", "HEAD^{tree}", check=False)
    if tree.returncode:
        pytest.skip(f"{ROOT} is no clone: {tree.stderr}")
    # One commit without a past, for the checkout may have none.
    run("git", "init", "--quiet", "--bare", "--initial-branch=main", clone)
    objects = ROOT / run("git", "-C", ROOT, "rev-parse", "--git-path", "objects").stdout.strip()
    (clone / "objects/info/alternates").write_text(f"{objects}\n")
    me = ("-c", "user.name=test", "-c", "user.email=test@example.org")
    commit = run("git", *me, "-C", clone, "commit-tree", "-m", "All", tree.stdout.strip()).stdout.strip()
    run("git", "-C", clone, "update-ref", "refs/heads/main", commit)
    # What cargo has fetched before, without the clones that it keeps.
    home.mkdir()
    for kept in Path(os.environ.get("CARGO_HOME", Path.home() / ".cargo")).iterdir():
        if kept.name in ("registry", "config.toml", "config"):
            (home / kept.name).symlink_to(kept)
    # The trial is not yet an option of stable releases.
    env = os.environ | {"CARGO_HOME": str(home), "RUSTC_BOOTSTRAP": "1"}
    trial = ("--locked", "--dry-run", "-Zunstable-options", "--root", tmp_path / "installed")
    programs = ("holdfast-daemon", "holdfast-admin-cli")
    said = run("cargo", "install", "--git", f"file://{clone}", *trial, *programs, cwd=tmp_path, env=env).stderr
    # Without a lock file it only warns.
    assert "bin/holdfastd" in said and "bin/adminctl" in said and "Cargo.lock" not in said, said
