import json
import uuid

import pytest

import test_windows
from conftest import Gateway, fails, paginate, unique, until
from test_windows import NO_UUID, WEB, by

windows = test_windows.windows  # a fixture

PAUSE = {"name": "wait", "action": "aws:pause", "inputs": {}}
HOST = {"InstanceId": {"type": "String"}}
BAD_SIGNAL = "InvalidAutomationSignalException"
COMMAND = json.dumps({"schemaVersion": "2.2", "mainSteps": [{"action": "aws:runShellScript", "name": "run", "inputs": {"runCommand": ["true"]}}]})


def content(*steps, **more):
    return json.dumps({"schemaVersion": "0.3", "mainSteps": steps, **more})


def shell(name, script, host="{{ InstanceId }}", **more):
    inputs = {"DocumentName": "AWS-RunShellScript", "InstanceIds": [host], "Parameters": {"commands": [script]}}
    return {"name": name, "action": "aws:runCommand", "inputs": inputs, **more}


@pytest.fixture
def runbook(ssm):
    """runbook(STEP...) creates an Automation document, which is deleted after the test, and returns its name."""
    made = []

    def create(*steps, **more):
        name = unique("runbook") + "-x"  # so that none is the prefix of another
        ssm.create_document(Name=name, DocumentType="Automation", Content=content(*steps, **more))
        made.append(name)
        return name

    yield create
    for name in made:
        ssm.delete_document(Name=name)


def start(client, name, **request):
    return client.start_automation_execution(DocumentName=name, **request)["AutomationExecutionId"]


def reach(client, id, status):
    """Waits until a run has a status, and returns it."""
    def reached():
        run = client.get_automation_execution(AutomationExecutionId=id)["AutomationExecution"]
        assert run["AutomationExecutionStatus"] == status or "ExecutionEndTime" not in run, run
        return run["AutomationExecutionStatus"] == status and run

    return until(reached, status)


def signal(client, id, type, **payload):
    client.send_automation_signal(AutomationExecutionId=id, SignalType=type, **({"Payload": {k: [v] for k, v in payload.items()}} if payload else {}))


def statuses(run):
    return [(s["StepName"], s["StepStatus"]) for s in run["StepExecutions"]]


def listed(client, **filters):
    return paginate(client, "describe_automation_executions", "AutomationExecutionMetadataList", Filters=by(**filters))


def test_documents(admin, ssm):
    name, used, owner = unique("book") + "-x", unique("used"), unique("service")
    uses = {"name": "use", "action": "aws:runCommand", "inputs": {"DocumentName": used, "InstanceIds": ["{{ InstanceId }}"]}}
    first, create = content(uses, description="Checks a host", parameters=HOST), {"Name": name, "DocumentType": "Automation"}
    assert used in fails("InvalidDocumentContent", ssm.create_document, **create, Content=first)
    assert "aws:runInstances" in fails("InvalidDocumentContent", ssm.create_document, **create, Content=content({**PAUSE, "action": "aws:runInstances"}))
    fails("InvalidDocumentContent", ssm.create_document, **create, Content=COMMAND)
    ssm.create_document(Name=used, Content=COMMAND)
    made = ssm.create_document(**create, Content=first, VersionName="one", Tags=[{"Key": "team", "Value": "ops"}])["DocumentDescription"]
    assert (made["DocumentType"], made["SchemaVersion"], made["Description"], made["Status"]) == ("Automation", "0.3", "Checks a host", "Active")
    assert made["Parameters"] == [{"Name": "InstanceId", "Type": "String"}]
    fails("DocumentAlreadyExists", ssm.create_document, Name=name, Content=COMMAND)
    fails("DocumentAlreadyExists", ssm.create_document, Name=used, DocumentType="Automation", Content=first)
    fails("InvalidDocumentSchemaVersion", ssm.update_document, Name=used, Content=first)
    fails("DuplicateDocumentContent", ssm.update_document, Name=name, Content=first)

    ssm.add_tags_to_resource(ResourceType="Document", ResourceId=name, Tags=[{"Key": "stage", "Value": "beta"}])
    ssm.remove_tags_from_resource(ResourceType="Document", ResourceId=name, TagKeys=["team"])
    assert ssm.list_tags_for_resource(ResourceType="Document", ResourceId=name)["TagList"] == [{"Key": "stage", "Value": "beta"}]
    for type, expected in {"Automation": [name], "Command": []}.items():
        assert [d["Name"] for d in ssm.list_documents(Filters=by(Name=name, DocumentType=type))["DocumentIdentifiers"]] == expected

    (admin.dir / f"{name}.json").write_text(first)
    admin.run(f"fleet role put {owner} --may SendCommand; fleet operator add {owner} --service --role {owner}; fleet runbook put {name}.json --owner {owner} --host node02")
    before = admin.json("fleet runbook ls")["Runbooks"]
    script = {"name": "script", "action": "aws:executeScript", "inputs": {"Runtime": "python3.11", "Handler": "main", "Script": "def main(event, context): pass"}}
    third = content(uses, script, parameters=HOST)
    assert ssm.update_document(Name=name, Content=third)["DocumentDescription"]["DefaultVersion"] == "2"
    assert ssm.get_document(Name=name)["Content"] == ssm.get_document(Name=name, VersionName="one")["Content"] == first
    ssm.update_document_default_version(Name=name, DocumentVersion="3")
    assert ssm.get_document(Name=name)["Content"] == third
    assert [(v["DocumentVersion"], v["IsDefaultVersion"]) for v in ssm.list_document_versions(Name=name)["DocumentVersions"]] == [("3", True), ("2", False), ("1", False)]
    [old, new] = [r for r in before + admin.json("fleet runbook ls")["Runbooks"] if r["Name"] == name]
    assert (new["Version"], new["Owner"], new["Host"], new.get("Problem")) == (3, owner, old["Host"], None)

    ssm.delete_document(Name=name)
    assert "does not exist" in fails("InvalidDocument", ssm.describe_document, Name=name)
    delegating = Gateway(admin, flags=["--owner", owner])
    delegating.client().create_document(**create, Content=first)
    delegating.stop()
    assert [(r["Owner"], r["Delegated"]) for r in admin.json("fleet runbook ls")["Runbooks"] if r["Name"] == name] == [(owner, True)]
    ssm.delete_document(Name=name)
    ssm.delete_document(Name=used)
    admin.run(f"fleet operator rm {owner} --yes; fleet role rm {owner}")


def test_run_outlives_its_gateway(admin, gateway, ssm, ids, runbook):
    name = runbook(PAUSE, shell("greet", "echo -n hello {{ Who }}"), shell("fail", "exit 3", maxAttempts=1, onFailure="Continue"),
                   parameters={**HOST, "Who": {"type": "String", "default": "world"}}, outputs=["greet.Output"])
    request = {"Parameters": {"InstanceId": [ids["node02"]]}, "ClientToken": str(uuid.uuid4())}
    brief = Gateway(admin)
    id = start(brief.client(), name, **request)
    brief.stop()
    assert start(ssm, "arn:aws:ssm:eu-north-1:000000000000:automation-definition/" + name, **request) == id
    fails("IdempotentParameterMismatch", start, client=ssm, name=name, **{**request, "Parameters": {"InstanceId": [ids["node03"]]}})

    waiting = reach(ssm, id, "Waiting")
    assert (waiting["CurrentStepName"], waiting["CurrentAction"]) == ("wait", "aws:pause")
    assert statuses(waiting) == [("wait", "Waiting"), ("greet", "Pending"), ("fail", "Pending")]
    assert [r["AutomationExecutionId"] for r in listed(ssm, DocumentNamePrefix=name[:-1], CurrentAction="aws:pause", ExecutionStatus="Waiting")] == [id]
    fails("AutomationStepNotFoundException", signal, client=ssm, id=id, type="Resume", StepName="greet")
    assert "StepName" in fails(BAD_SIGNAL, signal, client=ssm, id=id, type="Resume", Comment="go")
    assert "not waiting for approval" in fails(BAD_SIGNAL, signal, client=ssm, id=id, type="Approve")
    assert "StartStep" in fails(BAD_SIGNAL, signal, client=ssm, id=id, type="StartStep", StepName="greet")
    signal(ssm, id, "Resume", StepName="wait")

    run = reach(ssm, id, "Success")
    assert (run["DocumentName"], run["DocumentVersion"], run["ExecutedBy"]) == (name, "1", gateway.client("sts").get_caller_identity()["Arn"])
    assert (run["Parameters"], run["Outputs"]) == ({"InstanceId": [ids["node02"]], "Who": ["world"]}, {"greet.Output": ["hello world"]})
    assert statuses(run) == [("wait", "Success"), ("greet", "Success"), ("fail", "Failed")]
    _, greet, failed = steps = run["StepExecutions"]
    assert [s["StepExecutionId"] for s in steps] == [s["StepExecutionId"] for s in waiting["StepExecutions"]]
    assert (greet["NextStep"], greet["Outputs"]["Output"], failed["OnFailure"], failed["IsCritical"]) == ("fail", ["hello world"], "Continue", False)
    assert ssm.get_command_invocation(CommandId=failed["Outputs"]["CommandId"][0], InstanceId=ids["node02"])["ResponseCode"] == 3

    def described(**request):
        return paginate(ssm, "describe_automation_step_executions", "StepExecutions", AutomationExecutionId=id, **request)

    assert described() == steps and described(ReverseOrder=True) == steps[::-1]
    assert described(Filters=by(Action="aws:runCommand", StepExecutionStatus="Success", StartTimeAfter="2020-01-01T00:00:00Z")) == [greet]
    assert described(Filters=by(StepName="fail")) == described(Filters=by(StepExecutionId=failed["StepExecutionId"])) == [failed]
    assert described(Filters=by(StartTimeBefore="2020-01-01T00:00:00Z")) == []
    fails("InvalidFilterKey", described, Filters=by(ParentStepIteration="1"))
    [found] = listed(ssm, ExecutionId=id, AutomationType="Local")
    assert found["Outputs"] == run["Outputs"]
    fails(BAD_SIGNAL, signal, client=ssm, id=id, type="Resume")
    fails("InvalidAutomationStatusUpdateException", ssm.stop_automation_execution, AutomationExecutionId=id)


def test_command_steps_show_outputs_that_the_runbook_does_not_use(ssm, ids, runbook):
    """As in SSM, a step on one host has its status, exit code and output. A step on several has only the status."""
    on_web = {"name": "many", "action": "aws:runCommand", "inputs": {"DocumentName": "AWS-RunShellScript", "Targets": WEB, "Parameters": {"commands": ["true"]}}}
    name = runbook(shell("greet", "echo hello"), on_web, shell("fail", "echo sorry; exit 3"), parameters=HOST)

    id = start(ssm, name, Parameters={"InstanceId": [ids["node02"]]})
    steps = reach(ssm, id, "Failed")["StepExecutions"]

    assert paginate(ssm, "describe_automation_step_executions", "StepExecutions", AutomationExecutionId=id) == steps
    assert all(s["Outputs"].pop("CommandId") for s in steps)
    assert [s["Outputs"] for s in steps] == [
        {"Status": ["Success"], "ResponseCode": ["0"], "Output": ["hello"]},
        {"Status": ["Success"]},
        {"Status": ["Failed"], "ResponseCode": ["3"], "Output": ["sorry"]},
    ]


def test_tolerated_failures_keep_the_statuses_of_ssm(admin, ssm, ids, runbook):
    """fleet calls a window and its runbook Incomplete if a step failed. In SSM, onFailure: Continue makes both succeed."""
    name, window = runbook(shell("fail", "exit 3", onFailure="Continue"), parameters=HOST), unique("tolerant")
    admin.run(f"fleet window put {window} --duration 1h --runbook {name} --param InstanceId={ids['node02']}")

    run = json.loads(admin.run(f"fleet window run {window} -o json || test $? = 2"))
    admin.run(f"fleet window rm {window}")

    assert run["Status"] == "Incomplete"
    described = ssm.get_maintenance_window_execution(WindowExecutionId=run["ExecutionId"])
    assert described["Status"] == "SUCCESS" and described["StatusDetails"].startswith("Incomplete: 1 failed")
    [invocation] = ssm.describe_maintenance_window_execution_task_invocations(
        WindowExecutionId=run["ExecutionId"], TaskId=described["TaskIds"][0])["WindowExecutionTaskInvocationIdentities"]
    assert invocation["Status"] == "SUCCESS"
    assert "FailureMessage" not in reach(ssm, invocation["ExecutionId"], "Success")


def test_rate_control(ssm, ids, runbook):
    name, web = runbook(shell("run", "true"), parameters=HOST), sorted([ids["node02"], ids["node03"]])
    control = {"TargetParameterName": "InstanceId", "Targets": WEB, "MaxConcurrency": "2", "MaxErrors": "1"}
    id = start(ssm, name, **control)
    run = reach(ssm, id, "Success")
    assert {key: run[key] for key in control} == control
    assert (sorted(run["ResolvedTargets"]["ParameterValues"]), run["ResolvedTargets"]["Truncated"]) == (web, False)
    children = listed(ssm, ParentExecutionId=id)
    assert sorted((c["Target"], c["ParentAutomationExecutionId"]) for c in children) == [(host, id) for host in web]
    assert {s["StepExecutionId"]: s["StepName"] for s in run["StepExecutions"]} == {c["AutomationExecutionId"]: c["Target"] for c in children}
    child = reach(ssm, children[0]["AutomationExecutionId"], "Success")
    assert (child["ParentAutomationExecutionId"], child["Parameters"]) == (id, {"InstanceId": [child["Target"]]})


def test_other_targets(admin, ssm, ids, runbook):
    name, group = runbook({"name": "none", "action": "aws:sleep", "inputs": {"Timestamp": "2020-01-01T00:00:00Z"}}, parameters=HOST), unique("group")
    admin.run(f"fleet target put {group} --label role=db")
    parameter, host = {"TargetParameterName": "InstanceId"}, ids["node04"]
    requests = [{**parameter, "Targets": by(ParameterValues=host)}, {**parameter, "Targets": by(ResourceGroup=group)}, {"TargetMaps": [{"InstanceId": [host]}]}]
    for id in [start(ssm, name, **request) for request in requests]:
        [step] = reach(ssm, id, "Success")["StepExecutions"]
        assert reach(ssm, step["StepExecutionId"], "Success")["Parameters"] == {"InstanceId": [host]}
    admin.run(f"fleet target rm {group}")


def test_invalid_requests(ssm, ids, runbook):
    name, parameters = runbook(PAUSE, parameters=HOST), "InvalidAutomationExecutionParametersException"
    for code, text, request in [
        ("AutomationDefinitionNotFoundException", "absent", {"DocumentName": "absent"}),
        ("AutomationDefinitionNotFoundException", "AWS-RunShellScript", {"DocumentName": "AWS-RunShellScript"}),
        ("AutomationDefinitionVersionNotFoundException", "version 2", {"DocumentVersion": "2"}),
        (parameters, "InstanceId", {}),
        (parameters, "Colour", {"Parameters": {"InstanceId": [ids["node02"]], "Colour": ["red"]}}),
        (parameters, "require Targets", {"MaxErrors": "1"}),
        (parameters, "TargetParameterName", {"Targets": WEB}),
        ("InvalidTarget", "Bucket", {"TargetParameterName": "InstanceId", "Targets": by(Bucket="logs")}),
        ("ValidationException", "Interactive", {"Mode": "Interactive"}),
        ("ValidationException", "TargetLocations", {"TargetLocations": [{"Regions": ["eu-north-1"]}]}),
        ("ValidationException", "Tags", {"Tags": [{"Key": "team", "Value": "ops"}]}),
    ]:
        assert text in fails(code, ssm.start_automation_execution, **{"DocumentName": name, **request})
    assert listed(ssm, DocumentNamePrefix=name) == []
    for call in [ssm.get_automation_execution, ssm.stop_automation_execution, ssm.describe_automation_step_executions]:
        fails("AutomationExecutionNotFoundException", call, AutomationExecutionId=NO_UUID)
    fails("AutomationExecutionNotFoundException", signal, client=ssm, id=NO_UUID, type="Approve")
    assert "Complete" in fails("ValidationException", ssm.stop_automation_execution, AutomationExecutionId=NO_UUID, Type="Complete")
    fails("InvalidFilterKey", listed, client=ssm, TagKey="team")
    fails("InvalidFilterValue", listed, client=ssm, ExecutionStatus="Running")
    fails("InvalidFilterValue", listed, client=ssm, StartTimeAfter="yesterday")


def test_approvals_and_a_narrow_role(ssm, ids, limited, runbook):
    person = unique("approver")
    ask = {"name": "ask", "action": "aws:approve", "inputs": {"Approvers": [person], "Message": "Restart the shop?"}}
    name, other = runbook(ask), runbook(shell("run", "true"), parameters=HOST)
    approver = limited(f"--may SignalExecution --may DefineRunbook --prefix {other}", person)
    approved, rejected, stopped = (start(ssm, name) for _ in range(3))
    [step] = reach(approver, approved, "Waiting")["StepExecutions"]
    assert {key: json.loads(value) for key, value in step["Inputs"].items()} == {**ask["inputs"], "MinRequiredApprovals": 1}
    [subject], [digest] = step["Outputs"].pop("ApprovalSubject"), step["Outputs"].pop("ApprovalDigest")
    assert json.loads(subject)["Message"] == "Restart the shop?"
    assert step["Outputs"] == {"ApprovalStatus": ["Waiting"], "ApproverDecisions": []}
    assert "does not match" in fails(BAD_SIGNAL, signal, client=approver, id=approved, type="Approve", Digest="0" * 64)
    fails("AccessDeniedException", signal, client=ssm, id=approved, type="Approve")
    signal(approver, approved, "Approve", Comment="Go ahead", Digest=digest)
    reach(ssm, rejected, "Waiting")
    signal(approver, rejected, "Reject", Comment="Not today")
    ssm.stop_automation_execution(AutomationExecutionId=stopped)
    for id, status, decision, comment in [(approved, "Success", "Approved", "Go ahead"), (rejected, "Failed", "Rejected", "Not today")]:
        outputs = reach(ssm, id, status)["StepExecutions"][0]["Outputs"]
        assert outputs["ApprovalStatus"] == [decision]
        assert [json.loads(d) for d in outputs["ApproverDecisions"]] == [{"Approver": f"arn:aws:iam::000000000000:user/{person}", "Decision": decision, "Comment": comment}]
    reach(ssm, stopped, "Cancelled")
    assert [r["AutomationExecutionId"] for r in listed(ssm, DocumentNamePrefix=name)] == [stopped, rejected, approved]

    # The role covers one runbook and no host, and its runs have no more than that.
    fails("AccessDeniedException", start, client=approver, name=name)
    fails("AccessDeniedException", approver.update_document, Name=name, Content=content(PAUSE))
    assert "does not exist" in fails("InvalidDocument", approver.describe_document, Name=other + "-absent")
    run = reach(approver, start(approver, other, Parameters={"InstanceId": [ids["node02"]]}), "Failed")
    assert run["FailureMessage"] == f'step run: host "{ids["node02"]}" does not exist, or is outside the roles of {person}'
    assert "CommandId" not in run["StepExecutions"][0]["Outputs"]
    approver.update_document(Name=other, Content=content(PAUSE))


def test_approval_of_a_role(admin, ssm, limited, runbook):
    name, role, person = runbook(PAUSE), unique("guarded"), unique("approver")
    approver = limited("--may Read", person)
    admin.run(f"fleet role put {role} --may SendCommand --approver {person}; fleet operator add {role} --role {role} --new {role}.key")
    admin.run(f"FLEET_CREDENTIAL={role}.key fleet runbook run {name} --request {role} --reason test --detach")
    id = listed(ssm, DocumentNamePrefix=name)[0]["AutomationExecutionId"]
    reach(ssm, id, "PendingApproval")
    assert f"fleet approve {id}" in fails(BAD_SIGNAL, signal, client=approver, id=id, type="Approve")
    signal(approver, id, "Reject")
    assert statuses(reach(ssm, id, "Failed")) == [("wait", "Pending")]


def test_window_tasks(admin, ssm, ids, runbook, windows):
    name, w = runbook(shell("run", "true"), parameters=HOST), windows.create()
    web = w.add_target()

    def task(host, **options):
        return {"TaskArn": name, "TaskInvocationParameters": {"Automation": {"Parameters": {"InstanceId": [host]}, **options}}}

    def register(**fields):
        return ssm.register_task_with_maintenance_window(WindowId=w.id, TaskType="AUTOMATION", **fields)["WindowTaskId"]

    each = w.add_task(web, TaskType="AUTOMATION", Name="each", **task("{{TARGET_ID}}", DocumentVersion="1"))
    once = register(Name="once", **task(ids["node04"]))
    w.add_task(web, TaskArn="AWS-RunShellScript", TaskParameters={"commands": {"Values": ["true"]}}, Priority=3)
    w.add_target(by(InstanceIds=ids["node05"]))
    common = {"WindowId": w.id, "TaskType": "AUTOMATION", "Priority": 0}
    control = {"Targets": by(WindowTargetIds=web), "MaxConcurrency": "5", "MaxErrors": "0"}
    assert w.task(each) == {**common, **control, **task("{{TARGET_ID}}", DocumentVersion="1"), "WindowTaskId": each, "Name": "each"}
    assert w.task(once) == {**common, **task(ids["node04"]), "WindowTaskId": once, "Name": "once", "Targets": []}
    stored = {t["Name"]: t for t in w.native()["Content"]["Tasks"]}
    assert (stored["each"]["Runbook"], stored["each"]["TargetParameter"], stored["once"]["FollowDocuments"]) == (name + ":1", "InstanceId", True)
    for text, fields in {
        "does not get their IDs": {**control, **task(ids["node04"])},
        "requires Targets": task("{{RESOURCE_ID}}"),
        "whole value": {**control, **task("host/{{RESOURCE_ID}}")},
        "MaxErrors": {"MaxErrors": "1", **task(ids["node04"])},
        "RunCommand": {"TaskArn": name, "TaskInvocationParameters": {"RunCommand": {"Comment": "x"}}},
        "Absent": {"TaskArn": "Absent"},
    }.items():
        assert text in fails("ValidationException", register, **fields)
    assert "Automation" in fails("ValidationException", w.add_task, **{**control, **task("x"), "TaskArn": "AWS-RunShellScript"})
    w.update_task(once, Replace=True, Priority=2, **task(ids["node05"]))

    admin.run(f"fleet window run {w.name}")
    execution = {"WindowExecutionId": w.runs()[0]["WindowExecutionId"]}
    tasks = ssm.describe_maintenance_window_execution_tasks(**execution)["WindowExecutionTaskIdentities"]
    assert [(t["TaskType"], t["TaskArn"], t["Status"]) for t in tasks] == [("AUTOMATION", name, "SUCCESS")] * 2 + [("RUN_COMMAND", "AWS-RunShellScript", "SUCCESS")]
    for t, hosts in zip(tasks, [["node02", "node03"], ["node05"]]):
        found = ssm.describe_maintenance_window_execution_task_invocations(**execution, TaskId=t["TaskExecutionId"])["WindowExecutionTaskInvocationIdentities"]
        runs = [reach(ssm, i["ExecutionId"], "Success") for i in found]
        assert [json.loads(i["Parameters"])["parameters"] for i in found] == [r["Parameters"] for r in runs]
        assert sorted(r["Parameters"]["InstanceId"] for r in runs) == sorted([ids[host]] for host in hosts)
        assert not any("ParentAutomationExecutionId" in r for r in runs)
