"""The package's holdfast-cache.service, under a real systemd and with all of the unit's restrictions."""

import shutil

import pytest
from rack import TOOLS, rack
from support.packages import build, need

STEPS = r"""
set -ex
dpkg --install /root/holdfast.deb
test "$(stat -c %a /etc/default/holdfast-cache)" = 600
cat >> /etc/default/holdfast-cache <<END
HOLDFAST_UPSTREAM=http://127.0.0.1:9100
HOLDFAST_CACHE_DIR=/var/cache/holdfast
HOLDFAST_CACHE_SIZE=64MiB
HOLDFAST_CACHE_ACCESS_KEY=someuser
HOLDFAST_CACHE_SECRET_KEY=somepassword
HOLDFAST_CACHE_PEER_ADDRESS=:9002
END
s3() {
    curl --silent --show-error --aws-sigv4 aws:amz:us-east-1:s3 --user someuser:somepassword \
        --header 'x-amz-content-sha256: UNSIGNED-PAYLOAD' "$@"
}
eventually() { for _ in $(seq 120); do "$@" && return; sleep 1; done; false; }
is_listed() { adminctl cache status | grep storage-node1:9000; }

# The cache starts while the store is down.
systemctl enable --now holdfast-cache
s3 localhost:9000/models/model | grep 'cannot reach the store'

export HOLDFAST_ROOT_USER=someuser HOLDFAST_ROOT_PASSWORD=somepassword HOLDFAST_ENDPOINT=http://127.0.0.1:9100
mkdir /var/tmp/drive
setsid holdfastd server --address 127.0.0.1:9100 --allow-root-disk /var/tmp/drive > /root/store.log 2>&1 &
eventually is_listed
adminctl cache status | grep 127.0.0.1:9002
head --bytes 3M /dev/urandom > /root/model
s3 --fail --request PUT localhost:9000/models
s3 --fail --upload-file /root/model localhost:9000/models/model
adminctl cache warm s3://models --pin

systemctl reload holdfast-cache
systemctl restart holdfast-cache
adminctl cache warm s3://models
s3 --fail --dump-header /root/headers localhost:9000/models/model | cmp - /root/model
grep 'x-holdfast-cache: hit' /root/headers
curl --silent localhost:9000/_metrics | grep -x 'holdfast_disk_cache_written_bytes_total 0'

systemctl stop holdfast-cache
test "$(systemctl show --value --property Result,NRestarts holdfast-cache | sort | xargs)" = '0 success'
! is_listed
"""


@pytest.mark.long("CI checks the unit's text, and runs the cache without systemd")
@pytest.mark.timeout(1200)
def test_the_unit_starts_is_warmed_and_keeps_its_disk_over_a_restart(folder):
    need(*TOOLS)
    build("deb", folder)
    [package] = folder.glob("holdfast_*.deb")
    with rack() as machines:
        machines.install(as_if=("chrony", "smartmontools", "iputils-ping"))
        machines.add_node(1, {})
        home = machines.home / "storage-node1"
        (home / "block").mkdir()
        shutil.copy(package, home / "root/root/holdfast.deb")
        (home / "root/root/steps").write_text(STEPS)
        machines.boot(1)
        code, output = machines.typed("ssh 10.0.2.1 bash /root/steps", seconds=600)
        logs = machines.typed("ssh 10.0.2.1 'journalctl -u holdfast-cache -o cat; tail /root/store.log'")[1]
        assert code == 0, f"{output}\n{logs}"
