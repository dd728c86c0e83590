"""Bucket notifications over TLS: a webhook, a real NATS server and a real Kafka broker."""

import base64
import json

import pytest
from event_targets import JAVA, KAFKA, NATS, Kafka, NatsClient, Webhook, key_of, serving, set_rule
from harness import free_port, run, shared, until

KEYS = [f"dir/é {'x' * number}" for number in range(12)]


@pytest.fixture(scope="module")
def nodes():
    with shared(2, 2, tls=True) as made:
        yield made


def upload(cluster, name, kind, *settings):
    """Sets a target, and uploads `KEYS` to a bucket with a rule for it."""
    cluster.adminctl("events", "set", f"{name}:{kind}", *settings)
    s3 = cluster.s3(2)
    s3.create_bucket(Bucket=name)
    set_rule(s3, name, f"{name}:{kind}")
    for key in KEYS:
        s3.put_object(Bucket=name, Key=key)


def state(cluster, name):
    return next(target for target in cluster.ask("events", "status") if target["name"].startswith(f"{name}:"))


def wait_delivered(cluster, name):
    until("no event should wait", lambda: state(cluster, name)["waiting"] == 0, details=lambda: state(cluster, name))


def test_a_webhook_is_trusted_through_the_nodes_cas(nodes):
    with Webhook(nodes.dir / "certs") as hook:
        upload(nodes, "secure", "webhook", f"endpoint={hook.url}")
        hook.expect({("s3:ObjectCreated:Put", key) for key in KEYS})


def test_variables_give_a_target_a_ca_and_a_client_certificate(nodes, folder):
    certs, certificate, key = nodes.dir / "certs", folder / "client.crt", folder / "client.key"
    new_key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", key]
    run("openssl", "req", "-x509", *new_key, "-subj", "/CN=store", "-out", certificate)
    with Webhook(certs, client_ca=certificate) as hook:
        untrusted = {"ENABLE": "on", "ENDPOINT": hook.url}
        anonymous = untrusted | {"CERT_AUTHORITY": certs / "CAs/ca.crt"}
        known = anonymous | {"CLIENT_CERT": certificate, "CLIENT_KEY": key}
        targets = {"untrusted": untrusted, "anonymous": anonymous, "known": known}
        env = {f"MINIO_NOTIFY_WEBHOOK_{it}_{name}": targets[name][it] for name in targets for it in targets[name]}
        with shared(1, 1, env=env) as node:
            tests = {name: node.adminctl("events", "test", f"{name}:webhook", check=False) for name in targets}
    assert [test.returncode for test in tests.values()] == [1, 1, 0]
    assert "unknown CA" in tests["untrusted"].stderr


@pytest.mark.skipif(not NATS, reason="nats-server is not installed")
def test_a_broker_with_a_ca_gets_no_password_without_tls(nodes, folder):
    port = free_port()
    settings = {"ENABLE": "on", "ADDRESS": f"127.0.0.1:{port}", "SUBJECT": "events", "TOKEN": "nats-token"}
    settings["CERT_AUTHORITY"] = nodes.dir / "certs/CAs/ca.crt"
    targets = {"implied": settings, "plain": settings | {"TLS": "off"}}
    env = {f"MINIO_NOTIFY_NATS_{it}_{name}": targets[name][it] for name in targets for it in targets[name]}
    command = [NATS, "-a", "127.0.0.1", "-p", port, "--auth", "nats-token"]
    with serving(command, port, folder / "log"), shared(1, 1, env=env) as node:
        node.adminctl("events", "test", "plain:nats")
        assert "does not offer TLS" in node.adminctl("events", "test", "implied:nats", check=False).stderr


@pytest.mark.skipif(not NATS, reason="nats-server is not installed")
def test_nats_gets_events_with_and_without_jetstream(nodes, folder):
    port, certs = free_port(), nodes.dir / "certs"
    settings = [f"address=127.0.0.1:{port}", "tls=on", "username=store", "password=nats-password"]
    upload(nodes, "stream", "nats", *settings, "subject=stored", "jetstream=on")
    command = [NATS, "-a", "127.0.0.1", "-p", port, "-js", "-sd", folder, "--user", "store", "--pass", "nats-password"]
    command += ["--tls", "--tlscert", certs / "public.crt", "--tlskey", certs / "private.key"]
    with serving(command, port, folder / "log"):
        assert "no JetStream stream" in nodes.adminctl("events", "test", "stream:nats", check=False).stderr
        nats = NatsClient(port, certs, **{"user": "store", "pass": "nats-password"})
        nats.send("SUB live 2")
        assert "error" not in nats.call("STREAM.CREATE.events", name="events", subjects=["stored"])
        upload(nodes, "core", "nats", *settings, "subject=live")
        assert {key_of(nats.receive()) for _ in KEYS} == set(KEYS)
        wait_delivered(nodes, "core")
        wait_delivered(nodes, "stream")
        nats = NatsClient(port, certs, **{"user": "store", "pass": "nats-password"})
        count = nats.call("STREAM.INFO.events")["state"]["messages"]
        stored = [nats.call("STREAM.MSG.GET.events", seq=1 + at)["message"]["data"] for at in range(count)]
        assert {key_of(json.loads(base64.b64decode(data))) for data in stored} == set(KEYS)
        # A server that requires TLS gets it without the setting.
        for target in ("core:nats", "stream:nats"):
            nodes.adminctl("events", "set", target, "tls=", "password=nats-password")
            nodes.adminctl("events", "test", target)
        nodes.adminctl("events", "set", "core:nats", "password=wrong")
        assert "authorization" in nodes.adminctl("events", "test", "core:nats", check=False).stderr.lower()


@pytest.mark.skipif(not NATS, reason="nats-server is not installed")
def test_a_self_signed_broker_needs_tls_skip_verify(nodes, folder):
    port = free_port()
    files = ["-keyout", folder / "key", "-out", folder / "crt"]
    run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=other", *files)
    command = [NATS, "-a", "127.0.0.1", "-p", port, "--tls", "--tlscert", folder / "crt", "--tlskey", folder / "key"]
    with serving(command, port, folder / "log"):
        nodes.adminctl("events", "set", "self:nats", f"address=127.0.0.1:{port}", "subject=a", "token=secret")
        assert "certificate" in nodes.adminctl("events", "test", "self:nats", check=False).stderr
        skip = ["events", "set", "self:nats", "tls_skip_verify=on"]
        assert "needs token again" in nodes.adminctl(*skip, check=False).stderr
        nodes.adminctl(*skip, "token=secret")
        nodes.adminctl("events", "test", "self:nats")


def count_messages(kafka):
    offsets = kafka.tool("GetOffsetShell", "--topic", "events").splitlines()
    return sum(int(line.split(":")[2]) for line in offsets if line.startswith("events:"))


@pytest.mark.long("CI tests NATS and webhooks")
@pytest.mark.skipif(not KAFKA.exists(), reason="Kafka is not installed")
def test_kafka_gets_events_in_the_partitions_of_its_own_producer(nodes, folder):
    kafka = Kafka(folder, nodes.dir / "certs")
    secure = [f"brokers=127.0.0.1:{kafka.secure_port}", "tls=on", "sasl=on", "sasl_username=store"]
    secure.append(f"sasl_password={kafka.PASSWORD}")
    targets = {
        "open": [f"brokers=127.0.0.1:{kafka.port}"],
        "plain": secure,
        "scram": [*secure, "sasl_mechanism=SCRAM-SHA-512"],
    }
    for name, settings in targets.items():
        upload(nodes, name, "kafka", *settings, "topic=events")
    paths = {f"{name}/{key}" for name in targets for key in KEYS}
    with kafka.running():
        for name in targets:
            wait_delivered(nodes, name)
        lines = "".join(f"{path}\tjava\n" for path in paths)
        kafka.tool("ConsoleProducer", "--topic", "events", "--property", "parse.key=true", input=lines)
        shown = ["--property", "print.key=true", "--property", "print.partition=true"]
        shown += ["--max-messages", count_messages(kafka)]
        output = kafka.tool("consumer.ConsoleConsumer", "--topic", "events", "--from-beginning", *shown)
    records = [line.split("\t") for line in output.splitlines() if line.startswith("Partition:")]
    ours = {(partition, json.loads(value)["Key"]) for partition, _, value in records if value != "java"}
    assert {path for _, path in ours} == paths
    assert ours == {(partition, key) for partition, key, value in records if value == "java"}


@pytest.mark.long("CI tests NATS and webhooks")
@pytest.mark.skipif(not KAFKA.exists(), reason="Kafka is not installed")
def test_a_kafka_quota_and_a_small_batch_limit_cause_no_duplicates(nodes, folder):
    kafka = Kafka(folder, nodes.dir / "certs")
    kafka.file.write_text(kafka.file.read_text() + "message.max.bytes=2000\n")
    with kafka.running():
        address = f"127.0.0.1:{kafka.port}"
        quota = ["--alter", "--add-config", "producer_byte_rate=600", "--client", "holdfast"]
        run(*JAVA, "kafka.admin.ConfigCommand", "--bootstrap-server", address, *quota)
        upload(nodes, "quota", "kafka", f"brokers={address}", "topic=events")
        wait_delivered(nodes, "quota")
        assert count_messages(kafka) == len(KEYS)
