"""Receivers of bucket notifications on loopback: a webhook, a NATS server and a Kafka broker."""

import json
import shutil
import socket
import ssl
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import unquote_plus

from harness import ROOT, TIMEOUT, free_port, is_taken, run, until

NATS = shutil.which("nats-server", path=ROOT / "target/ci-nats/usr/sbin") or shutil.which("nats-server")
KAFKA = ROOT / "target/ci-kafka"
JAVA = ["java", "-Xmx384m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", f"{KAFKA}/*"]


def set_rule(s3: Any, bucket: str, target: str, *events: str, **filters: str) -> None:
    """Gives a bucket one rule."""
    rule = {"Id": "rule", "QueueArn": f"arn:minio:sqs::{target}", "Events": events or ["s3:ObjectCreated:*"]}
    if filters:
        rule["Filter"] = {"Key": {"FilterRules": [{"Name": name, "Value": text} for name, text in filters.items()]}}
    s3.put_bucket_notification_configuration(Bucket=bucket, NotificationConfiguration={"QueueConfigurations": [rule]})


def key_of(message: dict[str, Any]) -> str:
    return unquote_plus(message["Records"][0]["s3"]["object"]["key"])


class WebhookHandler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: "Webhook"

    def do_POST(self) -> None:
        message = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        status = 500 if key_of(message) == "poison" else self.server.status
        self.server.authorization = self.headers["Authorization"]
        if status == 200:
            self.server.messages.append(message)
        time.sleep(self.server.delay)
        self.send_response(status)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


class Webhook(ThreadingHTTPServer):
    """Responds with `status` after `delay` seconds, and keeps what it accepts. It fails on the key `poison`."""

    request_queue_size = 128

    def __init__(self, certs: Path | None = None, client_ca: Path | None = None) -> None:
        super().__init__(("127.0.0.1", 0), WebhookHandler)
        self.messages: list[dict[str, Any]] = []
        self.status = 200
        self.delay = 0.0
        self.authorization: str | None = None
        self.url = f"{'https' if certs else 'http'}://127.0.0.1:{self.server_port}/in"
        if certs:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(certs / "public.crt", certs / "private.key")
            if client_ca:
                context.load_verify_locations(client_ca)
                context.verify_mode = ssl.CERT_REQUIRED
            self.socket = context.wrap_socket(self.socket, server_side=True)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()

    def seen(self) -> set[tuple[str, str]]:
        return {(message["Records"][0]["eventName"], key_of(message)) for message in self.messages[:]}

    def expect(self, wanted: set[tuple[str, str]]) -> None:
        until("the events should arrive", lambda: self.seen() >= wanted, details=lambda: wanted - self.seen())
        assert self.seen() == wanted


@contextmanager
def serving(command: list[object], port: int, log: Path) -> Iterator[None]:
    with log.open("a") as output:
        process = subprocess.Popen([str(word) for word in command], stdout=output, stderr=output)
    try:
        until(f"{command[0]} should listen", lambda: process.poll() is not None or is_taken(port))
        assert process.poll() is None, log.read_text()
        yield
    finally:
        process.kill()
        process.wait()


class NatsClient:
    """Enough of NATS's text protocol to subscribe and to call JetStream's API."""

    def __init__(self, port: int, certs: Path | None = None, **credentials: str) -> None:
        link = socket.create_connection(("127.0.0.1", port), TIMEOUT)
        with link.makefile("rb", buffering=0) as greeting:
            greeting.readline()
        if certs:
            context = ssl.create_default_context(cafile=certs / "CAs/ca.crt")
            link = context.wrap_socket(link, server_hostname="127.0.0.1")
        self.stream = link.makefile("rwb")
        self.send(f"CONNECT {json.dumps(credentials | {'verbose': False})}\r\nSUB reply 1")

    def send(self, text: str) -> None:
        self.stream.write(f"{text}\r\n".encode())
        self.stream.flush()

    def receive(self) -> Any:
        while not (line := self.stream.readline()).startswith(b"MSG"):
            assert line.startswith((b"PING", b"INFO")), line
            if line.startswith(b"PING"):
                self.send("PONG")
        return json.loads(self.stream.read(int(line.split()[-1]) + 2))

    def call(self, api: str, **arguments: object) -> Any:
        body = json.dumps(arguments)
        self.send(f"PUB $JS.API.{api} reply {len(body)}\r\n{body}")
        return self.receive()


class Kafka:
    """One broker with a plain listener for Kafka's tools, and one with TLS and SASL for user `store`."""

    PASSWORD = "kafka-password"

    def __init__(self, directory: Path, certs: Path) -> None:
        self.dir = directory
        self.port, self.secure_port, controller = free_port(), free_port(), free_port()
        run("openssl", "pkcs8", "-topk8", "-nocrypt", "-in", certs / "private.key", "-out", directory / "key.pem")
        (directory / "store.pem").write_text((directory / "key.pem").read_text() + (certs / "public.crt").read_text())
        listeners = f"PLAINTEXT://127.0.0.1:{self.port},SASL_SSL://127.0.0.1:{self.secure_port}"
        module = "org.apache.kafka.common.security"
        settings = {
            "process.roles": "broker,controller",
            "node.id": 1,
            "controller.quorum.voters": f"1@127.0.0.1:{controller}",
            "controller.listener.names": "CONTROLLER",
            "listeners": f"{listeners},CONTROLLER://127.0.0.1:{controller}",
            "advertised.listeners": listeners,
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SASL_SSL",
            "log.dirs": directory / "kafka",
            "log.cleaner.enable": "false",
            "num.partitions": 5,
            "offsets.topic.replication.factor": 1,
            "offsets.topic.num.partitions": 1,
            "group.initial.rebalance.delay.ms": 0,
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": directory / "store.pem",
            "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-512",
            "listener.name.sasl_ssl.plain.sasl.jaas.config": (
                f'{module}.plain.PlainLoginModule required user_store="{self.PASSWORD}";'
            ),
            "listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config": f"{module}.scram.ScramLoginModule required;",
        }
        self.file = directory / "kafka.properties"
        self.file.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
        user = f"SCRAM-SHA-512=[name=store,password={self.PASSWORD}]"
        run(*JAVA, "kafka.tools.StorageTool", "format", "-t", "A" * 21 + "g", "-c", self.file, "--add-scram", user)

    def running(self) -> Any:
        return serving([*JAVA, "kafka.Kafka", self.file], self.secure_port, self.dir / "kafka.log")

    def tool(self, name: str, *args: object, **kwargs: Any) -> str:
        server = ["--bootstrap-server", f"127.0.0.1:{self.port}"]
        return run(*JAVA, f"org.apache.kafka.tools.{name}", *server, *args, **kwargs).stdout
