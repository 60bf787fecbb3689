"""Ansible's aws_ec2 inventory and aws_ssm connection, as Debian ships them."""

import json
import pathlib
import shutil
import socket
import subprocess

import pytest

from conftest import until

S3 = ("127.0.0.1", 17800)
COLLECTIONS = pathlib.Path("/usr/lib/python3/dist-packages/ansible_collections")

pytestmark = pytest.mark.skipif(not (COLLECTIONS / "community/aws").exists(), reason="requires Debian's ansible package")


@pytest.fixture
def ansible(admin, tmp_path):
    (tmp_path / "fleet.aws_ec2.yml").write_text(json.dumps({
        "plugin": "amazon.aws.aws_ec2", "keyed_groups": [{"key": "tags.role", "prefix": "role"}],
        "compose": {"ansible_host": "instance_id", "ansible_connection": "'community.aws.aws_ssm'", "ansible_aws_ssm_region": "placement.region",
                    "ansible_aws_ssm_bucket_name": "'logs'", "ansible_aws_ssm_plugin": repr(shutil.which("session-manager-plugin")),
                    "ansible_aws_ssm_retries": "0", "ansible_remote_tmp": repr(str(tmp_path / "remote"))}}))
    return lambda command: admin.run(f"cd {tmp_path}; AWS_ACCESS_KEY_ID=own AWS_SECRET_ACCESS_KEY=secret "
                                     f"fleet aws --service s3=http://{S3[0]}:{S3[1]} --service-keys -- {command} -i fleet.aws_ec2.yml")


def test_inventory(ansible, ids):
    listed = json.loads(ansible("ansible-inventory --list"))
    assert sorted(listed["role_web"]["hosts"]) == ["node02", "node03"]
    assert {name: host["ansible_host"] for name, host in listed["_meta"]["hostvars"].items()} == ids


@pytest.mark.skipif(not (shutil.which("sudo") and shutil.which("curl")), reason="requires sudo and curl")
def test_connection(ansible, tmp_path):
    (tmp_path / "s3/logs").mkdir(parents=True)
    # Transfers stall with the s3 fixture, which turns off rclone's directory cache.
    with subprocess.Popen(["rclone", "serve", "s3", "-q", "--addr", "%s:%d" % S3, "--auth-key", "own,secret", tmp_path / "s3"]) as server:
        try:
            until(lambda: socket.socket().connect_ex(S3) == 0, "rclone")
            assert '"ping": "pong"' in ansible("ansible role_db -m ping")  # escape codes would break the search for Python
        finally:
            server.terminate()
