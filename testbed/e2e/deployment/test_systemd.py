"""What systemd makes of a node that restarts or stops by an operator's order, with the unit of the package."""

import json
import os
import shutil

import daemon_logs
import pytest
from harness import BIN, ROOT, until
from rack import TOOLS, rack

ADDRESS = "MINIO_OPTS='--address :9100 --console-address :9001'\n"
SETTINGS = "HOLDFAST_ROOT_USER=someuser\nHOLDFAST_ROOT_PASSWORD=somepassword\nHOLDFAST_VOLUMES=/srv/drive\n"
START = """
systemd-sysusers && install --directory --owner holdfast /srv/drive /srv/other
systemctl start holdfast
"""
ORDER = """
curl --silent --fail-with-body --request POST --aws-sigv4 aws:amz:us-east-1:s3 --user someuser:somepassword \
    --header 'x-amz-content-sha256: UNSIGNED-PAYLOAD' 'http://127.0.0.1:9000/minio/admin/v3/service?action={}'
"""
STATE = "systemctl show holdfast --property ActiveState,SubState,MainPID,NRestarts"
# The package's settings as they are before they are filled in, beside those of a node of MinIO.
IN_ITS_PLACE = f"""
cat > /etc/default/minio <<'END'
MINIO_ROOT_USER=olduser
MINIO_ROOT_PASSWORD="old # password"
MINIO_VOLUMES=/srv/other
{ADDRESS}END
cp /root/holdfast.default /etc/default/holdfast
chmod 600 /etc/default/holdfast /etc/default/minio
systemctl stop holdfast
rm /var/lib/holdfast/cluster
systemctl start holdfast
curl --silent --fail-with-body --aws-sigv4 aws:amz:us-east-1:s3 --user 'olduser:old # password' \
    --header 'x-amz-content-sha256: UNSIGNED-PAYLOAD' http://127.0.0.1:9100/
ls /srv/other
"""
WITHOUT_PEERS = f"""
systemctl stop holdfast multi-user.target
install --directory --owner holdfast /srv/new
cat > /etc/default/holdfast <<'END'
{SETTINGS}HOLDFAST_VOLUMES=http://10.0.2.{{1...2}}:9000/srv/new
HOLDFAST_CLUSTER_SECRET=0123456789abcdef0123456789abcdef
END
systemctl enable holdfast
timeout 60 systemctl start multi-user.target
"""


@pytest.fixture(scope="module")
def typed():
    """Root's shell on a machine with the unit of the package, where MinIO's settings were left over."""
    lacking = [tool for tool in TOOLS if not shutil.which(tool)]
    if os.geteuid() != 0 or lacking:
        pytest.skip(f"machines are made by root, with {', '.join(lacking or TOOLS)}")
    with rack() as machines:
        machines.install(())
        machines.add_node(1, {})
        (machines.home / "storage-node1/block").mkdir()
        system = machines.home / "storage-node1/root"
        shutil.copy(BIN / "holdfastd", system / "usr/bin/holdfastd")
        shutil.copy(ROOT / "packaging/systemd/holdfast.sysusers", system / "usr/lib/sysusers.d/holdfast.conf")
        shutil.copy(ROOT / "packaging/systemd/holdfast.default", system / "root")
        unit = (ROOT / "packaging/systemd/holdfast.service").read_text()
        unit = unit.replace("holdfastd server", "holdfastd server --allow-root-disk")
        (system / "usr/lib/systemd/system/holdfast.service").write_text(unit)
        (system / "etc/default/holdfast").write_text(SETTINGS)
        (system / "etc/default/minio").write_text(ADDRESS)
        machines.boot(1)

        def type_in(block):
            code, said = machines.typed(f"ssh 10.0.2.1 bash <<'EOF'\nset -e\n{block}\nEOF")
            assert code == 0, said
            return said

        type_in(START)
        yield type_in
        daemon_logs.add("journal", type_in("journalctl -u holdfast -o cat"))


def test_orders_under_systemd(typed):
    """A restart keeps the service's process, and the service is active again when the node is ready. One that is told
    to stop is not started again, though the unit restarts one that ends in any other way."""

    def state():
        return dict(line.split("=") for line in typed(STATE).splitlines())

    began = state()
    assert (began["ActiveState"], began["NRestarts"]) == ("active", "0")
    assert json.loads(typed(ORDER.format("restart")))["results"] == [{"host": "127.0.0.1:9000", "err": ""}]
    until("it is ready again", lambda: typed("journalctl -u holdfast").count("readiness: ready") == 2)
    until("systemd has heard of it", lambda: state() == began, details=state)
    typed(ORDER.format("stop"))
    # One that is to be started again is `activating`, also while the unit waits before that.
    until("it is gone", lambda: state()["MainPID"] == "0")
    ended = until("systemd has decided", lambda: (now := state())["ActiveState"] != "deactivating" and now)
    assert (ended["ActiveState"], ended["SubState"]) == ("inactive", "dead")
    typed("systemctl start holdfast")
    assert state()["ActiveState"] == "active"


def test_settings_of_minio_count_where_ours_name_no_drives(typed):
    """A node that has drives of ours ignores what was left over, and says so. Without them it takes MinIO's place."""
    assert "/etc/default/minio: no effect, because it does not list this node's drives" in typed(
        "journalctl -u holdfast"
    )
    said = typed(IN_ITS_PLACE)
    assert "<ListAllMyBucketsResult" in said and "\nmanifest\n" in said, said
    assert "MINIO_VOLUMES is used as HOLDFAST_VOLUMES" in typed("journalctl -u holdfast")


def test_a_node_that_waits_for_peers_does_not_delay_the_boot(typed):
    """The boot's last target is reached while the service is still starting."""
    typed(WITHOUT_PEERS)
    until("it should wait for its peer", lambda: "10.0.2.2" in typed("journalctl -u holdfast"))
    assert typed("systemctl is-active multi-user.target holdfast").split() == ["active", "activating"]
    typed("systemctl stop holdfast")
