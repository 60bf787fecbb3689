"""Tests of "fleet gateway", the long-running form with TLS and access keys."""

import contextlib
import json
import pathlib
import shutil
import socket
import ssl
import subprocess
import urllib.error
import urllib.request

import boto3
import botocore.config
import pytest

import conformance
from conftest import fails, unique, until
from standins import certificate, relay, serving


class Served:
    """A running "fleet gateway serve". It has no operator credential."""

    def __init__(self, admin, directory, flags=()):
        self.admin, self.dir, self.log = admin, directory / "keys", directory / "log"
        self.cert, self.key = certificate(directory, "gateway")
        with open(self.log, "w") as log:
            self.process = subprocess.Popen(
                ["fleet", "gateway", "serve", "--listen", "127.0.0.1:0", "--dir", self.dir, "--tls-cert", self.cert, "--tls-key", self.key, *flags],
                env={"PATH": admin.env["PATH"], "HOME": str(directory), "FLEET_SOCKET": str(directory / "none")}, stderr=log)
        first = until(self.log.read_text, "the gateway")
        assert first.startswith("serving https://"), first
        self.url = first.split()[1]
        self.address = ("127.0.0.1", int(self.url.rsplit(":", 1)[1]))

    def create(self, name, flags="--role viewer --until 1h"):
        return self.admin.json(f"fleet gateway key create {name} --dir {self.dir} {flags}")

    def client(self, key, service="ssm", cert=None):
        made = boto3.client(service, endpoint_url=self.url, region_name="eu-north-1", verify=str(cert or self.cert),
                            aws_access_key_id=key["AccessKeyId"], aws_secret_access_key=key["SecretAccessKey"],
                            config=botocore.config.Config(retries={"total_max_attempts": 1}))
        conformance.watch(made)
        return made

    def close(self):
        self.process.terminate()
        assert self.process.wait(timeout=30) == 0


@pytest.fixture
def served(admin, tmp_path):
    with contextlib.closing(Served(admin, tmp_path)) as one:
        yield one


@pytest.fixture(scope="module", autouse=True)
def expiring(admin, tmp_path_factory):
    """The name and client of a key that works, and expires while the other tests run."""
    with contextlib.closing(Served(admin, tmp_path_factory.mktemp("expiring"))) as one:
        name = unique("key")
        sts = one.client(one.create(name), "sts")
        assert sts.get_caller_identity()["UserId"] == name
        one.create(name, "--role viewer --until 5s")
        yield name, sts


def test_a_key_has_the_permissions_of_its_lease(admin, served, tmp_path):
    name, other = unique("key"), unique("other")
    admin.run(f"fleet role put {name} --may DefineParameter,GetSecrets --path /{name}/; fleet param put /{other}/a 1")
    key = served.create(name, f"--role {name} --until 1h")
    ssm, tag = served.client(key), {"ResourceType": "Parameter", "Tags": [{"Key": "k", "Value": "v"}]}
    ssm.put_parameter(Name=f"/{name}/a", Value="hunter2", Type="SecureString")
    assert ssm.get_parameter(Name=f"/{name}/a", WithDecryption=True)["Parameter"]["Value"] == "hunter2"
    ssm.add_tags_to_resource(ResourceId=f"/{name}/a", **tag)
    assert name in fails("AccessDeniedException", ssm.add_tags_to_resource, ResourceId=f"/{other}/a", **tag)
    fails("AccessDeniedException", ssm.get_parameter, Name=f"/{other}/a")
    fails("InvalidSignatureException", served.client({**key, "SecretAccessKey": "x" * 40}).add_tags_to_resource, ResourceId=f"/{name}/a", **tag)
    until(lambda: f"/{name}/a" in admin.run(f"fleet audit ls --operator {name} -o json"), "the lease in the audit trail")

    # The output is a credentials file, and a renewal adds nothing to it.
    profile = unique("profile")
    create = f"fleet gateway key create {profile} --dir {served.dir} --role {name} --until 1h >> {tmp_path}/credentials"
    listed = admin.run(f"""{create}; {create}; AWS_SHARED_CREDENTIALS_FILE={tmp_path}/credentials AWS_CA_BUNDLE={served.cert} \\
        aws --endpoint-url {served.url} --region eu-north-1 --profile {profile} ssm list-tags-for-resource --resource-type Parameter --resource-id /{name}/a""")
    assert json.loads(listed) == {"TagList": tag["Tags"]}
    admin.run(f"fleet gateway key rm {name} {profile} --dir {served.dir}; fleet role rm {name}; fleet param rm /{name}/a /{other}/a")
    fails("UnrecognizedClientException", ssm.add_tags_to_resource, ResourceId=f"/{name}/a", **tag)
    assert list(served.dir.iterdir()) == []


def test_access_ends_with_the_lease(admin, served):
    name = unique("key")
    key = served.create(name)
    ssm, sts = served.client(key), served.client(key, "sts")
    assert sts.get_caller_identity()["UserId"] == name
    admin.run(f"fleet revoke {name}")
    fails("InvalidClientTokenId", sts.get_caller_identity)
    assert name in fails("UnrecognizedClientException", ssm.list_tags_for_resource, ResourceType="Parameter", ResourceId="/a")

    # A new lease does not revive the old secret.
    new = served.client(served.create(name), "sts")
    assert new.get_caller_identity()["UserId"] == name
    fails("InvalidClientTokenId", sts.get_caller_identity)
    admin.run(f"fleet revoke {name}")


@pytest.mark.parametrize("header", ["amz-sdk-invocation-id", "aws-sdk-invocation-id"])
def test_kept_results_and_links_end_with_the_lease(admin, served, ids, header):
    def repeat(request, **_):
        del request.headers["amz-sdk-invocation-id"]
        request.headers[header] = name

    name = unique("key")
    ssm = served.client(served.create(name, "--may Read,CreateActivation --until 1h"))
    ssm.meta.events.register("before-send", repeat)
    made = ssm.create_activation(IamRole=name)
    assert ssm.create_activation(IamRole=name)["ActivationCode"] == made["ActivationCode"]
    admin.run("fleet inventory collect node02")
    link = ssm.get_deployable_patch_snapshot_for_instance(InstanceId=ids["node02"], SnapshotId=made["ActivationId"])["SnapshotDownloadUrl"]
    trust = ssl.create_default_context(cafile=served.cert)
    assert "BaselineId" in json.load(urllib.request.urlopen(link, context=trust))
    admin.run(f"fleet revoke {name}; fleet activation rm {made['ActivationId']}")
    assert "ask a fleet administrator" in fails("UnrecognizedClientException", ssm.create_activation, IamRole=name)
    with pytest.raises(urllib.error.HTTPError, match="404"):
        urllib.request.urlopen(link, context=trust)


def test_a_window_belongs_to_the_keys_owner(admin, served):
    name, owner = unique("key"), unique("owner")
    admin.run(f"fleet role put {name} --may DefineWindow,ActAs; fleet operator add {owner} --service --role {name}")
    ssm = served.client(served.create(name, f"--role {name} --until 1h"))
    window = {"Name": name, "Schedule": "at(2099-01-01T00:00:00)", "Duration": 2, "Cutoff": 1, "AllowUnassociatedTargets": False}
    assert "service account" in fails("AccessDeniedException", ssm.create_maintenance_window, **window)
    served.create(name, f"--role {name} --until 1h --owner {owner}")
    made = ssm.create_maintenance_window(**window)
    assert owner in admin.run(f"fleet window show {name}")
    ssm.delete_maintenance_window(WindowId=made["WindowId"])
    admin.run(f"fleet revoke {name}; fleet operator rm {owner}; fleet role rm {name}")


def test_it_starts_without_a_voter_and_recovers(admin, tmp_path):
    host, port = json.loads(pathlib.Path(admin.env["FLEET_CREDENTIAL"]).read_text())["addresses"][0].rsplit(":", 1)
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        address = closed.getsockname()
        with contextlib.closing(Served(admin, tmp_path, ["--connect", "%s:%d" % address])) as served:
            name = unique("key")
            sts = served.client(served.create(name), "sts")
            assert "no voter" in fails("ServiceUnavailable", sts.get_caller_identity)
            closed.close()
            with serving(lambda connection: relay(connection, (host, int(port))), address):
                assert sts.get_caller_identity()["UserId"] == name
    admin.run(f"fleet revoke {name}")


def test_a_renewed_certificate_is_served(admin, served, tmp_path):
    name = unique("key")
    key, old = served.create(name), shutil.copy(served.cert, tmp_path / "old.pem")
    cert, private = certificate(tmp_path, "renewed")
    shutil.copy(cert, served.cert)
    assert served.client(key, "sts", old).get_caller_identity()["UserId"] == name  # the key does not match yet
    assert "still serving the previous certificate" in served.log.read_text()
    shutil.copy(private, served.key)
    assert served.client(key, "sts", cert).get_caller_identity()["UserId"] == name
    admin.run(f"fleet revoke {name}")


def test_idle_connections_neither_crowd_out_a_key_nor_fill_the_log(admin, served, ids):
    name = unique("key")
    key = served.create(name, "--may SendCommand --until 1h")
    session = served.client(key).start_session(Target=ids["node02"], DocumentName="AWS-StartInteractiveCommand",
                                               Parameters={"command": ['echo ready; read word; echo "got $word"']})
    assert session["StreamUrl"].startswith("wss://")
    response = json.dumps({field: session[field] for field in ("SessionId", "StreamUrl", "TokenValue")})
    plugin = subprocess.Popen(["timeout", "60", "session-manager-plugin", response, "eu-north-1", "StartSession", "", '{"Target": "-"}', served.url],
                              env={**admin.env, "SSL_CERT_FILE": str(served.cert)}, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
    with plugin, contextlib.ExitStack() as stack:
        assert any(b"ready" in line for line in plugin.stdout)
        idle = [stack.enter_context(socket.create_connection(served.address, timeout=30)) for _ in range(400)]
        assert served.client(key, "sts").get_caller_identity()["UserId"] == name
        assert idle[0].recv(1) == b""
        plugin.stdin.write(b"through\n")  # the plugin has no key with which to resume a lost connection
        assert b"got through" in plugin.stdout.read()
    until(lambda: "handshake" in served.log.read_text(), "a warning")
    assert served.log.read_text().count("\n") < 10
    admin.run(f"fleet revoke {name}")


def test_a_key_expires(admin, expiring):
    name, sts = expiring
    until(lambda: admin.json(f"fleet lease show {name}")["Status"] == "expired", "the expiry")
    assert name in fails("InvalidClientTokenId", sts.get_caller_identity)


def test_health(admin, served):
    def status():
        try:
            return urllib.request.urlopen(served.url + "/health", context=ssl.create_default_context(cafile=served.cert)).status
        except urllib.error.HTTPError as error:
            return error.code

    name = unique("key")
    assert status() == 503
    served.create(name)
    until(lambda: status() == 200, "a healthy gateway")
    admin.run(f"fleet revoke {name}")
    until(lambda: status() == 503, "a gateway whose only key is revoked")
