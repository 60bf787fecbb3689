"""The steps of AWS's own AWS-RunPatchBaseline have the timeoutSeconds 7200. No host matches these requests."""

import json
import re

import pytest

from conftest import unique

DOCUMENT = "AWS-RunPatchBaseline"
TARGETS = [{"Key": "tag:role", "Values": ["none"]}]
INSTALL = {"Operation": ["Install"], "RebootOption": ["NoReboot"]}

# Successive updates: the parameters that a client sends and reads back, and the timeout that hosts get.
UPDATES = [
    ({"Operation": ["Scan"]}, "7200"),
    ({**INSTALL, "executionTimeout": ["600"]}, "600"),
    ({**INSTALL, "executionTimeout": ["7200"]}, "7200"),
    (INSTALL, "7200"),
]


def stored_timeout(admin, kind, name):
    lines = admin.run(f"fleet {kind} show {name} --content").partition("executionTimeout")[2]
    return next(iter(re.findall(r"\d+", lines)), None)


def test_command(admin, ssm, limited):
    def timeout(client):
        command = client.send_command(DocumentName=DOCUMENT, Targets=TARGETS, Parameters=INSTALL)["Command"]
        [listed] = ssm.list_commands(CommandId=command["CommandId"])["Commands"]
        assert command["Parameters"] == listed["Parameters"] == INSTALL
        return admin.json(f"fleet command show {command['CommandId']}")["Command"]["Parameters"].get("executionTimeout")

    assert timeout(ssm) == timeout(limited("--from patcher")) == ["7200"]

    # A role that does not allow the parameter keeps working.
    document = {"Name": DOCUMENT, "Parameters": {"Operation": [], "RebootOption": [], "Baselines": []}}
    (admin.dir / "no-timeout.json").write_text(json.dumps({"Rules": [{"Operations": ["SendCommand"], "Documents": [document]}]}))
    assert timeout(limited("--file no-timeout.json")) is None


@pytest.mark.parametrize("document", [DOCUMENT, "AWS-RunPatchBaselineAssociation"])
def test_association(admin, ssm, document):
    name = unique("timeout")
    fields = {"Name": document, "AssociationName": name, "Targets": TARGETS}
    id = ssm.create_association(**fields, Parameters=INSTALL)["AssociationDescription"]["AssociationId"]
    assert stored_timeout(admin, "state", name) == "7200"

    for parameters, timeout in UPDATES:
        ssm.update_association(AssociationId=id, **fields, Parameters=parameters)
        assert ssm.describe_association(AssociationId=id)["AssociationDescription"]["Parameters"] == parameters
        assert stored_timeout(admin, "state", name) == timeout

    # One that was stored without a timeout stays that way.
    admin.run(f"fleet state put {name} --label role=none --schedule once --document {DOCUMENT} Operation=Install --replace")
    ssm.update_association(AssociationId=id, **fields, Parameters=INSTALL)
    assert stored_timeout(admin, "state", name) is None
    ssm.delete_association(AssociationId=id)


def test_window_task(admin, ssm):
    def options(parameters):
        return {"RunCommand": {"Parameters": parameters}}

    name = unique("timeout")
    never = "at(2099-01-01T00:00:00)"
    window = ssm.create_maintenance_window(Name=name, Schedule=never, Duration=1, Cutoff=0, AllowUnassociatedTargets=True)["WindowId"]
    registered = ssm.register_task_with_maintenance_window(
        WindowId=window, TaskType="RUN_COMMAND", TaskArn=DOCUMENT, Targets=TARGETS, MaxConcurrency="1", MaxErrors="0",
        TaskInvocationParameters=options(INSTALL))
    task = {"WindowId": window, "WindowTaskId": registered["WindowTaskId"]}
    assert stored_timeout(admin, "window", name) == "7200"

    for parameters, timeout in UPDATES:
        ssm.update_maintenance_window_task(**task, TaskInvocationParameters=options(parameters))
        assert ssm.get_maintenance_window_task(**task)["TaskInvocationParameters"] == options(parameters)
        assert stored_timeout(admin, "window", name) == timeout

    # One that was stored without a timeout stays that way.
    admin.run(f"fleet window put {name} --label role=none --schedule '{never}' --duration 1h --patch --replace")
    task["WindowTaskId"] = ssm.describe_maintenance_window_tasks(WindowId=window)["Tasks"][0]["WindowTaskId"]
    ssm.update_maintenance_window_task(**task, TaskInvocationParameters=options(INSTALL))
    assert stored_timeout(admin, "window", name) is None
    ssm.delete_maintenance_window(WindowId=window)
