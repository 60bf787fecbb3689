"""Runbooks and associations as they are written for SSM."""

import json

import pytest

from conftest import fails, unique, until
from test_associations import NOBODY, WEB, create, describe, settings, settled

pytestmark = pytest.mark.usefixtures("remove_associations")

ECHO = {"DocumentName": "AWS-RunShellScript", "InstanceIds": ["{{ InstanceId }}"], "Parameters": {"commands": ["echo from-step"]}}


def runbook(ssm, action="aws:runCommand", inputs=ECHO):
    name = unique("from-ssm")
    ssm.create_document(Name=name, DocumentType="Automation", Content=json.dumps({
        "schemaVersion": "0.3", "parameters": {"InstanceId": {"type": "String", "default": "node02"}},
        "mainSteps": [{"name": "only", "action": action, "inputs": inputs}],
    }))
    return name


def run(ssm, name, **request):
    id = ssm.start_automation_execution(DocumentName=name, **request)["AutomationExecutionId"]

    def execution():
        return ssm.get_automation_execution(AutomationExecutionId=id)["AutomationExecution"]

    until(lambda: "ExecutionEndTime" in execution(), "the run")
    return execution()


def test_association_runs_a_runbook(ssm, ids):
    """SSM's API reference, CreateAssociation: Name and AutomationTargetParameterName."""
    name = runbook(ssm)
    fails("InvalidTarget", create, ssm=ssm, Name=name, Parameters=None)  # SSM requires the field, but documents no error
    id = create(ssm, Name=name, Parameters=None, Targets=WEB, AutomationTargetParameterName="InstanceId")
    assert settled(ssm, id)["AssociationStatusAggregatedCount"] == {"Success": 2}
    shown = describe(ssm, id)
    assert (shown["Name"], shown["AutomationTargetParameterName"]) == (name, "InstanceId")
    [execution] = ssm.describe_association_executions(AssociationId=id)["AssociationExecutions"]
    targets = ssm.describe_association_execution_targets(AssociationId=id, ExecutionId=execution["ExecutionId"])["AssociationExecutionTargets"]
    assert {t["ResourceId"]: t["Status"] for t in targets} == {ids["node02"]: "Success", ids["node03"]: "Success"}

    listed = [{"Key": "ParameterValues", "Values": [ids["node04"]]}]
    ssm.update_association(AssociationId=id, AutomationTargetParameterName="InstanceId", **{**settings(shown), "Targets": listed})
    assert settled(ssm, id)["AssociationStatusAggregatedCount"] == {"Success": 1}
    assert describe(ssm, id)["Targets"] == listed

    for host, status in {"node02": "Success", "nobody": "Failed"}.items():
        assert settled(ssm, create(ssm, Name=name, Parameters={"InstanceId": [host]}, Targets=None))["Status"] == status


def test_agent_update_is_compliant(ssm, ids):
    """The SSM Agent's plugin aws:updateSsmAgent succeeds if there is nothing to update."""
    id = create(ssm, Name="AWS-UpdateSSMAgent", Parameters=None, Targets=WEB, ScheduleExpression="rate(14 days)")
    assert settled(ssm, id)["Status"] == "Success"
    items = ssm.list_compliance_items(ResourceIds=[ids["node02"]], ResourceTypes=["ManagedInstance"])["ComplianceItems"]
    assert [item["Status"] for item in items if item.get("Id") == id] == ["COMPLIANT"]


def test_automation_without_hosts(ssm):
    """SSM's API reference, StartAutomationExecution: InvalidTarget means "The target isn't valid or doesn't exist".

    It does not say whether that includes a tag that matches no host.
    """
    fails("InvalidTarget", ssm.start_automation_execution, DocumentName=runbook(ssm), TargetParameterName="InstanceId", Targets=NOBODY)


def test_default_host_for_scripts(admin, ssm):
    """SSM's Automation actions reference: aws:executeScript has no input for a host."""
    script = {"Runtime": "python3.11", "Handler": "main", "Script": "def main(events, context): return 1"}
    assert "script-host" in fails("InvalidDocumentContent", runbook, ssm=ssm, action="aws:executeScript", inputs=script)
    admin.run("fleet target put script-host node03")
    try:
        name = runbook(ssm, "aws:executeScript", script)
    finally:
        admin.run("fleet target rm script-host")
    assert run(ssm, name)["AutomationExecutionStatus"] == "Success"
    assert "node03" in admin.run(f"fleet runbook show {name}")


def test_patch_states_stay_within_the_role(ssm, limited):
    name = runbook(ssm, "aws:executeAwsApi", {"Service": "ssm", "Api": "DescribeInstancePatchStates", "InstanceIds": ["{{ InstanceId }}"]})
    team = limited("--may SendCommand --label role=db")
    assert "outside the roles" in run(team, name)["FailureMessage"]
    assert "is unknown" in run(team, name, Parameters={"InstanceId": ["node04"]})["FailureMessage"]


def test_step_uploads_its_output(admin, ssm, s3):
    """SSM's Automation actions reference: aws:runCommand has the input OutputS3BucketName."""
    endpoint, folder = s3
    name = runbook(ssm, inputs={**ECHO, "OutputS3BucketName": "logs", "OutputS3KeyPrefix": "steps"})
    admin.run(f"""printf secret | fleet param put /{name} --secret
        fleet notify put {name} --s3 s3://logs --s3-endpoint {endpoint} --s3-access-key own --s3-secret-key /{name}""")
    try:
        run(ssm, name)
        until(lambda: [f.read_text() for f in (folder / "logs/steps").rglob("stdout")] == ["from-step\n"], "the upload")
    finally:
        admin.run(f"fleet notify rm {name}; fleet param rm /{name}")


def test_placeholder_target_of_a_runbook(ssm):
    """SSM shows this target for a runbook without targets: see isAutoSSMTarget in Terraform's AWS provider."""
    placeholder = [{"Key": "aws:NoOpAutomationTag", "Values": ["AWS-NoOpAutomationTarget-Value"]}]
    id = create(ssm, Name=runbook(ssm), Parameters=None, Targets=placeholder)
    assert settled(ssm, id)["Status"] == "Success"
    assert describe(ssm, id)["Targets"] == placeholder
