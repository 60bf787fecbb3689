"""Fixtures for the tests of the SSM API with real AWS clients. scripts/aws/run.sh runs them."""

import contextlib
import itertools
import json
import os
import socket
import subprocess
import time

import boto3
import botocore.config
import pytest

import conformance

NODES = 5
_numbers = itertools.count(1)


class Gateway:
    """A running "fleet aws", with the environment that it gives to a command."""

    def __init__(self, shell, flags=(), stderr=None):
        holder = "import json, os, sys; print(json.dumps(dict(os.environ)), flush=True); sys.stdin.read()"
        self.process = subprocess.Popen(
            ["fleet", "aws", *flags, "--", "python3", "-c", holder],
            env=shell.env, cwd=shell.dir, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=stderr, text=True)
        self.env = json.loads(self.process.stdout.readline())
        self.url = self.env["AWS_ENDPOINT_URL"]

    def client(self, service="ssm", **settings):
        """Returns a boto3 client that does not retry. Each response is compared with the model."""
        made = boto3.client(service, **{
            "endpoint_url": self.url, "region_name": self.env["AWS_REGION"],
            "aws_access_key_id": self.env["AWS_ACCESS_KEY_ID"], "aws_secret_access_key": self.env["AWS_SECRET_ACCESS_KEY"],
            "config": botocore.config.Config(retries={"total_max_attempts": 1}), **settings})
        conformance.watch(made)
        return made

    def stop(self):
        self.process.communicate(timeout=30)


class Shell:
    """An operator's shell. Every host of the fleet is this machine."""

    def __init__(self, directory, env):
        self.dir, self.env = directory, env

    def run(self, script, timeout=120, input=""):
        """Runs a bash script, which must succeed, and returns its stdout."""
        done = subprocess.run(["bash", "-c", "set -eo pipefail; " + script], env=self.env, cwd=self.dir,
                              input=input, capture_output=True, text=True, timeout=timeout)
        assert done.returncode == 0, f"{script}: exit {done.returncode}\n{done.stdout}{done.stderr}"
        return done.stdout

    def json(self, command):
        return json.loads(self.run(command + " -o json"))


def unique(prefix):
    """Returns a name that no other test uses."""
    return f"{prefix}-{next(_numbers)}"


def until(condition, what, seconds=60):
    """Waits until condition() is true, and returns its value."""
    deadline = time.monotonic() + seconds
    while not (value := condition()):
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.1)
    return value


def fails(code, call, **request):
    """Makes a call that must fail with an error code, and returns the message."""
    with pytest.raises(botocore.exceptions.ClientError) as caught:
        call(**request)
    error = caught.value.response["Error"]
    assert error["Code"] == code, error
    return error["Message"]


def paginate(client, operation, field, size=1, **request):
    """Returns all items from boto3's paginator. size is raised to the model's minimum."""
    shape = client.meta.service_model.operation_model(client.meta.method_to_api_mapping[operation]).input_shape
    size = max(size, shape.members["MaxResults"].metadata.get("min", 1))
    pages = client.get_paginator(operation).paginate(PaginationConfig={"PageSize": size}, **request)
    return [item for page in pages for item in page[field]]


@contextlib.contextmanager
def dev_fleet(home, flags):
    """Runs "fleet dev" in a directory, and yields its administrator's shell."""
    shell = Shell(home, {"PATH": os.environ["PATH"], "HOME": str(home), "LANG": "C.UTF-8", "CHECKPOINT_DISABLE": "1"})
    with open(home / "dev.log", "w") as log:
        dev = subprocess.Popen(["fleet", "dev", *flags.split(), "--dir", "fleet"], env=shell.env, cwd=home, stdout=log, stderr=log)
    try:
        until(lambda: dev.poll() is not None or "fleet/env" in (home / "dev.log").read_text(), "fleet dev", 120)
        shell.env = json.loads(shell.run(". fleet/env; python3 -c 'import json, os; print(json.dumps(dict(os.environ)))'"))
        yield shell
    finally:
        dev.terminate()
        dev.wait(timeout=60)


@pytest.fixture(scope="session")
def admin(tmp_path_factory):
    """The administrator of node01 to node05. node02 and node03 have role=web, node04 has role=db."""
    with dev_fleet(tmp_path_factory.mktemp("fleet"), f"--nodes {NODES}") as shell:
        shell.run("fleet node label 'node[02-03]' role=web; fleet node label node04 role=db")
        yield shell


@pytest.fixture(scope="session")
def ids(admin):
    """The instance ID of each host name."""
    return {n["Name"]: n["InstanceId"] for n in admin.json("fleet node ls")["Nodes"]}


@pytest.fixture(scope="session")
def gateway(admin):
    started = Gateway(admin)
    yield started
    started.stop()


@pytest.fixture(scope="session")
def ssm(gateway):
    return gateway.client()


@pytest.fixture
def s3(tmp_path):
    """The URL and the folder of an S3 server with the bucket "logs". It accepts only the key "own" with the secret "secret".

    The server caches listings, so put files in the folder before the first request. Do not set
    --dir-cache-time to 0: rclone then uses the CPU constantly, and can stall on a busy machine.
    """
    (tmp_path / "s3/logs").mkdir(parents=True)
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = free.getsockname()
    server = subprocess.Popen(["rclone", "serve", "s3", "-q", "--addr", "%s:%d" % address, "--auth-key", "own,secret", tmp_path / "s3"])

    def listens():
        with socket.socket() as client:
            return client.connect_ex(address) == 0

    until(listens, "rclone")
    yield "http://%s:%d" % address, tmp_path / "s3"
    server.terminate()
    server.wait()


@pytest.fixture
def logged(admin, tmp_path):
    """The SSM client of a second gateway, and a function that returns its new warnings."""
    with open(tmp_path / "warnings", "w") as log, open(log.name) as reader:
        started = Gateway(admin, stderr=log)
        yield started.client(), reader.read
        started.stop()


@pytest.fixture
def limited(admin):
    """limited(FLAGS) returns an SSM client whose operator has only a role with those flags of "fleet role put"."""
    started = []

    def start(role, name=None):
        name = name or unique("limited")
        admin.run(f"fleet role put {name} {role}; fleet operator add {name} --role {name} --new {name}.key")
        started.append(Gateway(Shell(admin.dir, {**admin.env, "FLEET_CREDENTIAL": str(admin.dir / f"{name}.key")})))
        return started[-1].client()

    yield start
    for one in started:
        one.stop()


def pytest_collection_modifyitems(items):
    items.sort(key=lambda item: item.path.name == "test_coverage.py")  # it needs the results of the others


@pytest.fixture
def remove_associations(ssm):
    def listed():
        return {a["AssociationId"] for a in ssm.list_associations()["Associations"]}

    before = listed()
    yield
    for id in listed() - before:
        ssm.delete_association(AssociationId=id)
