"""INV-LEVEL-1: drives of an old cluster level rise to the floor, unless that would lock a running node out."""

import socketserver
import threading
from contextlib import ExitStack, contextmanager, suppress

from containers import own_network
from harness import until
from support.release_data import DataCluster, unpack
from support.releases import NEW, RELEASED_LEVEL, mark

HEADERS, SETTINGS = 1, 4
ACK, END_STREAM_AND_HEADERS = 1, 5
# gRPC's Unimplemented, with the error class Unsupported.
REFUSAL = {":status": "200", "content-type": "application/grpc", "grpc-status": "12", "holdfast-class": "11"}


class RefusingNode(socketserver.StreamRequestHandler):
    """Speaks just enough HTTP/2 to refuse every handshake, as a node of an incompatible release does."""

    def send(self, kind, flags, stream=bytes(4), payload=b""):
        self.wfile.write(len(payload).to_bytes(3, "big") + bytes([kind, flags]) + stream + payload)

    def handle(self):
        refusal = "".join(f"\0{len(name):c}{name}{len(value):c}{value}" for name, value in REFUSAL.items()).encode()
        with suppress(ConnectionError):
            self.rfile.read(len(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"))
            self.send(SETTINGS, 0)
            while len(head := self.rfile.read(9)) == 9:
                self.rfile.read(int.from_bytes(head[:3], "big"))
                if head[3] == SETTINGS and head[4] != ACK:
                    self.send(SETTINGS, ACK)
                elif head[3] == HEADERS:
                    self.send(HEADERS, END_STREAM_AND_HEADERS, head[5:], refusal)


@contextmanager
def refusing_node(port):
    with socketserver.ThreadingTCPServer(("127.0.0.1", port), RefusingNode) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield
        finally:
            server.shutdown()


def test_old_drives_rise_without_a_quorum_once_no_incompatible_node_runs(folder):
    """One of four nodes starts. Until it has marked its drives, their own release can still open them."""
    cluster = DataCluster(folder, unpack("0.2.0/cluster", folder))

    def marks():
        return {mark(drive) for drive in cluster.facts["nodes"][0]["drives"]}

    with own_network(), ExitStack() as running:
        running.callback(cluster.down)
        with refusing_node(cluster.ports[3]):
            cluster.launch(1, NEW)
            output = cluster.daemons[1].output
            until("the node should wait", lambda: f"runs on {cluster.endpoints[3]}" in output(), details=output)
            assert marks() == {4}
        until("the drives should be marked", lambda: marks() == {RELEASED_LEVEL}, details=output)
