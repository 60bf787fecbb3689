"""Fills an account with OpenTofu, exports it with fleet's script, imports it, and compares both sides.

moto 5 has no associations, default baselines, calendar states or resource data syncs. It also lacks
GetPatchBaseline, DescribePatchGroups and GetMaintenanceWindowTask, so neither OpenTofu nor the export
can read baselines, patch groups and tasks. For those, a second fleet stands in for AWS.
"""

import contextlib
import json
import os
import pathlib
import shutil
import socket
import subprocess

import boto3
import pytest

from conftest import Gateway, Shell, dev_fleet, until

HERE = pathlib.Path(__file__).parent
OFFLINE = {"AWS_EC2_METADATA_DISABLED": "true", "AWS_MAX_ATTEMPTS": "1", "CHECKPOINT_DISABLE": "1"}


@contextlib.contextmanager
def empty_fleet(home, nodes=1):
    """Yields the administrator's shell and the gateway of a new fleet."""
    home.mkdir()
    with dev_fleet(home, f"--nodes {nodes}") as shell:
        gateway = Gateway(shell)
        try:
            yield shell, gateway
        finally:
            gateway.stop()


@pytest.fixture
def moto():
    """The URL of a moto server."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        host, port = free.getsockname()
    server = subprocess.Popen(["moto_server", "-H", host, "-p", str(port)], env={**os.environ, **OFFLINE}, stderr=subprocess.DEVNULL)

    def listens():
        with socket.socket() as client:
            return client.connect_ex((host, port)) == 0

    try:
        until(listens, "moto")
        yield f"http://{host}:{port}"
    finally:
        server.terminate()
        server.wait()


def populate(aws, *files):
    for name in files:
        shutil.copy(HERE / "account" / name, aws.dir)
    prefix = pathlib.Path(shutil.which("tofu")).resolve().parents[1]
    [provider] = prefix.glob("plugins/*/hashicorp/aws/*/*/")
    (aws.dir / "tofurc").write_text('provider_installation { \n dev_overrides { "hashicorp/aws" = "%s" } \n }' % provider)
    aws.run("TF_CLI_CONFIG_FILE=tofurc tofu apply -no-color -auto-approve", timeout=600)


def export(aws):
    aws.run("fleet import --export-script > export-ssm.sh")
    aws.run("sh export-ssm.sh", timeout=900)


def import_export(aws, admin):
    """Imports the export as the manual does, and returns what that printed. Exit code 2 means that it left something out."""
    values = aws.run("aws ssm get-parameters-by-path --path / --recursive --with-decryption --output json")
    return admin.run(f"fleet import --account - {aws.dir}/ssm/*.json --to infra --secrets 2>&1 || [ $? = 2 ]", input=values)


def pick(item, fields):
    return {field: item[field] for field in fields.split()}


def describe_basic(ssm):
    [window] = ssm.describe_maintenance_windows()["WindowIdentities"]
    [target] = ssm.describe_maintenance_window_targets(WindowId=window["WindowId"])["Targets"]
    values = ssm.get_parameters_by_path(Path="/shop", WithDecryption=True)["Parameters"]
    documents = [ssm.get_document(Name=name) for name in ["tidy", "SSM-SessionManagerRunShell"]]
    return {
        "window": pick(window, "Name Enabled Schedule ScheduleTimezone Duration Cutoff"),
        "target": pick(target, "Name ResourceType Targets"),
        "values": {p["Name"]: p["Value"] for p in values},
        "parameters": {p["Name"]: pick(p, "Type Description") for p in ssm.describe_parameters()["Parameters"]},
        "documents": [(d["DocumentType"], json.loads(d["Content"])) for d in documents],
    }


def describe_rest(ssm):
    default = ssm.get_default_patch_baseline(OperatingSystem="DEBIAN")["BaselineId"]
    [window] = ssm.describe_maintenance_windows()["WindowIdentities"]
    [task] = ssm.describe_maintenance_window_tasks(WindowId=window["WindowId"])["Tasks"]
    task = ssm.get_maintenance_window_task(**pick(task, "WindowId WindowTaskId"))
    [association] = ssm.list_associations()["Associations"]
    association = ssm.describe_association(AssociationId=association["AssociationId"])["AssociationDescription"]
    return {
        "baseline": pick(ssm.get_patch_baseline(BaselineId=default), "Name PatchGroups ApprovedPatches RejectedPatches"),
        "task": pick(task, "Name TaskArn Targets Priority MaxConcurrency MaxErrors TaskInvocationParameters"),
        "association": pick(association, "AssociationName Name DocumentVersion Targets ScheduleExpression MaxConcurrency MaxErrors"),
        "calendar": pick(ssm.get_calendar_state(CalendarNames=["holidays"]), "State NextTransitionTime"),
    }


def test_import_from_moto(moto, tmp_path):
    aws = Shell(tmp_path, {
        **OFFLINE, "PATH": os.environ["PATH"], "HOME": str(tmp_path), "AWS_ENDPOINT_URL": moto,
        "AWS_DEFAULT_REGION": "eu-north-1", "AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test"})
    source = boto3.client("ssm", endpoint_url=moto, region_name="eu-north-1", aws_access_key_id="test", aws_secret_access_key="test")
    populate(aws, "basic.tf")

    # OpenTofu cannot read these two back from moto.
    [window] = source.describe_maintenance_windows()["WindowIdentities"]
    source.register_target_with_maintenance_window(
        WindowId=window["WindowId"], Name="web", ResourceType="INSTANCE", Targets=[{"Key": "tag:Patch Group", "Values": ["web"]}])
    source.create_patch_baseline(Name="unreadable", OperatingSystem="DEBIAN")

    # The script must not report success when requests fail.
    with pytest.raises(AssertionError, match="(?s)export is incomplete.*aws ssm get-patch-baseline"):
        export(aws)
    (aws.dir / "ssm/incomplete.json").unlink()

    with empty_fleet(tmp_path / "to") as (admin, gateway):
        printed = import_export(aws, admin)
        admin.run("fleet apply infra --strict=false; fleet diff infra")  # the empty fleet lacks the labels
        assert describe_basic(gateway.client()) == describe_basic(source)
    assert "the baseline unreadable" in printed.partition("Left out:")[2]


def test_import_from_another_fleet(tmp_path):
    with empty_fleet(tmp_path / "from") as (_, source), empty_fleet(tmp_path / "to") as (admin, gateway):
        aws = Shell(tmp_path, {**source.env, **OFFLINE})
        populate(aws, "basic.tf", "rest.tf")
        export(aws)
        import_export(aws, admin)
        admin.run("fleet apply infra --strict=false; fleet diff infra")  # the empty fleet lacks the labels
        for describe in [describe_basic, describe_rest]:
            assert describe(gateway.client()) == describe(source.client())
