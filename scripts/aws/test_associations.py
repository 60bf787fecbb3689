import datetime
import json

import pytest

from conftest import fails, paginate, unique, until

SHELL = "AWS-RunShellScript"
WEB = [{"Key": "tag:role", "Values": ["web"]}]
NOBODY = [{"Key": "tag:role", "Values": ["nobody"]}]
UNKNOWN_ID = "00000000-0000-4000-8000-000000000000"
UNKNOWN_HOST = "mi-00000000000000000"
SETTINGS = ["Name", "DocumentVersion", "Parameters", "Targets", "AssociationName", "ScheduleExpression", "ScheduleOffset",
            "ApplyOnlyAtCronInterval", "MaxConcurrency", "MaxErrors", "ComplianceSeverity", "SyncCompliance"]

pytestmark = pytest.mark.usefixtures("remove_associations")


def create(ssm, command="true", **request):
    request = {"Name": SHELL, "Parameters": {"commands": [command]}, "Targets": NOBODY, **request}
    return ssm.create_association(**{key: value for key, value in request.items() if value is not None})["AssociationDescription"]["AssociationId"]


def describe(ssm, id, **request):
    return ssm.describe_association(AssociationId=id, **request)["AssociationDescription"]


def settings(description):
    return {key: description[key] for key in SETTINGS if description.get(key)}


def settled(ssm, id):
    """Waits as Terraform does, and returns the overview."""
    return until(lambda: (overview := describe(ssm, id)["Overview"])["Status"] != "Pending" and overview, "the association's result")


def matching(ssm, **filters):
    found = paginate(ssm, "list_associations", "Associations", AssociationFilterList=[{"key": k, "value": v} for k, v in filters.items()])
    return {a["AssociationId"] for a in found}


def content(admin, name):
    return admin.json(f"fleet state show {name}")["Content"]


def test_associations_run_and_report(admin, ssm, ids, tmp_path):
    name, log, web = unique("runs"), tmp_path / "log", sorted([ids["node02"], ids["node03"]])
    id = create(ssm, f"echo ran >> {log}", AssociationName=name, Targets=WEB, ScheduleExpression="cron(0 0 1 1 ? 2199)")
    failing = create(ssm, "exit 3", Targets=None, InstanceId=web[0])
    ssm.start_associations_once(AssociationIds=[id])  # it waits for the first rollout
    assert settled(ssm, id) == {"Status": "Success", "DetailedStatus": "Success", "AssociationStatusAggregatedCount": {"Success": 2}}
    assert log.read_text() == "ran\n" * 4
    assert settled(ssm, failing) == {"Status": "Failed", "DetailedStatus": "failed on 1 host", "AssociationStatusAggregatedCount": {"Failed": 1}}

    def executions(*filters):
        request = {"Filters": [dict(zip(["Key", "Type", "Value"], f)) for f in filters]} if filters else {}
        return paginate(ssm, "describe_association_executions", "AssociationExecutions", AssociationId=id, **request)

    second, first = executions()
    assert [(e["Status"], e["AssociationVersion"], e["ResourceCountByStatus"]) for e in (first, second)] == [("Success", "1", "{Success=2}")] * 2
    assert describe(ssm, id)["LastSuccessfulExecutionDate"] == second["LastExecutionDate"]
    assert executions(("CreatedTime", "GREATER_THAN", first["CreatedTime"].isoformat())) == [second]
    assert executions(("ExecutionId", "EQUAL", first["ExecutionId"]), ("Status", "EQUAL", "Success")) == [first]
    assert executions(("Status", "EQUAL", "Failed")) == []

    def targets(**filters):
        request = {"Filters": [{"Key": k, "Value": v} for k, v in filters.items()]} if filters else {}
        found = paginate(ssm, "describe_association_execution_targets", "AssociationExecutionTargets", AssociationId=id, ExecutionId=first["ExecutionId"], **request)
        return sorted((t["ResourceId"], t["Status"]) for t in found)

    assert targets() == [(host, "Success") for host in web]
    assert targets(ResourceId=web[1]) == [(web[1], "Success")]
    assert targets(ResourceId=ids["node04"]) == targets(ResourceId=UNKNOWN_HOST) == targets(Status="Failed") == []
    fails("AssociationExecutionDoesNotExist", ssm.describe_association_execution_targets, AssociationId=failing, ExecutionId=first["ExecutionId"])
    for token in ["7:", "0:x", "x"]:
        fails("InvalidNextToken", ssm.describe_association_execution_targets, AssociationId=id, ExecutionId=first["ExecutionId"], NextToken=token)

    statuses = {s["AssociationId"]: s for s in paginate(ssm, "describe_instance_associations_status", "InstanceAssociationStatusInfos", InstanceId=web[0])}
    assert [(statuses[a]["Status"], statuses[a]["Name"], statuses[a].get("AssociationName")) for a in (id, failing)] == [("Success", SHELL, name), ("Failed", SHELL, None)]
    effective = {a["AssociationId"]: a for a in paginate(ssm, "describe_effective_instance_associations", "Associations", InstanceId=web[0])}
    assert effective.keys() == statuses.keys()
    assert "commands" in json.loads(effective[id]["Content"])["parameters"]
    fails("InvalidInstanceId", ssm.describe_instance_associations_status, InstanceId=UNKNOWN_HOST)

    mine = {id, failing}
    assert matching(ssm, Name=SHELL, InstanceId=web[0], LastExecutedAfter="2020-01-01T00:00:00Z") >= mine
    assert matching(ssm, InstanceId=web[1]) & mine == matching(ssm, AssociationName=name) == matching(ssm, AssociationId=id) == {id}
    assert matching(ssm, AssociationStatusName="Failed") & mine == {failing}
    assert matching(ssm, LastExecutedBefore="2020-01-01") == matching(ssm, InstanceId=UNKNOWN_HOST) == set()

    legacy = {"Name": SHELL, "InstanceId": web[0]}
    assert ssm.describe_association(**legacy)["AssociationDescription"]["AssociationId"] == failing
    fails("AssociationAlreadyExists", ssm.create_association, **legacy, Parameters={"commands": ["true"]})
    ssm.delete_association(**legacy)
    fails("AssociationDoesNotExist", ssm.describe_association, **legacy)

    # A new association of the same name has neither the results nor the history of the old one.
    ssm.delete_association(AssociationId=id)
    for call in [ssm.describe_association, ssm.delete_association, ssm.update_association, ssm.list_association_versions, ssm.describe_association_executions]:
        fails("AssociationDoesNotExist", call, AssociationId=id)
    assert create(ssm, AssociationName=name) == id
    assert [e["Status"] for e in until(executions, "the rollout")] == ["Skipped"]
    assert describe(ssm, id)["Overview"] == {"Status": "Pending", "DetailedStatus": "no hosts match", "AssociationStatusAggregatedCount": {}}


def test_associations_with_a_failed_rollout_and_an_offline_host(admin, ssm, ids, tmp_path):
    def targets(id):
        execution = ssm.describe_association_executions(AssociationId=id)["AssociationExecutions"][0]
        found = ssm.describe_association_execution_targets(AssociationId=id, ExecutionId=execution["ExecutionId"])["AssociationExecutionTargets"]
        return execution["Status"], {t["ResourceId"]: t["Status"] for t in found}

    web = {ids["node02"], ids["node03"]}
    id = create(ssm, AssociationName=unique("breaks"), Targets=WEB)
    succeeded = until(lambda: describe(ssm, id).get("LastSuccessfulExecutionDate"), "the first rollout")
    ssm.update_association(AssociationId=id, Parameters={"commands": ["exit 3"]}, MaxConcurrency="1", MaxErrors="0")
    until(lambda: targets(id)[0] == "Failed", "the rollout")
    overview = describe(ssm, id)["Overview"]
    assert (overview["Status"], overview["AssociationStatusAggregatedCount"]) == ("Failed", {"Failed": 1, "Pending": 1})
    assert describe(ssm, id).get("LastSuccessfulExecutionDate") == succeeded < describe(ssm, id)["LastExecutionDate"]
    assert targets(id)[1].keys() == web and sorted(targets(id)[1].values()) == ["Failed", "Pending"]
    # SSM's user guide, "Editing and creating a new version of an association", describes no rollback.
    for host in web:
        effective = ssm.describe_effective_instance_associations(InstanceId=host)["Associations"]
        assert [a["AssociationVersion"] for a in effective if a["AssociationId"] == id] == ["2"]

    made = ssm.create_activation(IamRole="offline")
    admin.run(f"fleet join --enroll-only --node-name offline --data-dir {tmp_path}/host --listen 127.0.0.1:17799 --advertise 127.0.0.1:17799 "
              f"--activation-id {made['ActivationId']} --token-file -", input=made["ActivationCode"])
    ssm.delete_activation(ActivationId=made["ActivationId"])
    [offline] = [n["InstanceId"] for n in admin.json("fleet node ls offline")["Nodes"]]
    try:
        id = create(ssm, Targets=[{"Key": "InstanceIds", "Values": [offline, ids["node04"]]}])
        until(lambda: describe(ssm, id)["Overview"].get("AssociationStatusAggregatedCount") == {"Success": 1, "Pending": 1}, "the online host")
        assert describe(ssm, id)["Overview"]["Status"] == "Pending" and "LastSuccessfulExecutionDate" not in describe(ssm, id)
        statuses = ssm.describe_instance_associations_status(InstanceId=offline)["InstanceAssociationStatusInfos"]
        assert [s["Status"] for s in statuses if s["AssociationId"] == id] == ["Pending"]
    finally:
        ssm.deregister_managed_instance(InstanceId=offline)


def test_associations_list_the_runs_that_hosts_schedule(ssm, ids, tmp_path):
    """Two associations without rate control pass their rollouts. One then fails on its schedule."""
    host, log, marker = ids["node04"], tmp_path / "log", tmp_path / "ran-before"
    request = {"Targets": [{"Key": "InstanceIds", "Values": [host]}], "ScheduleExpression": "rate(1 minute)"}
    healthy = create(ssm, f"echo ran >> {log}", **request)
    failing = create(ssm, f"mkdir {marker} || exit 3", **request)

    def executions(id, status):
        filters = [{"Key": "Status", "Type": "EQUAL", "Value": status}]
        return paginate(ssm, "describe_association_executions", "AssociationExecutions", AssociationId=id, Filters=filters)

    until(lambda: log.exists() and log.read_text().count("ran") >= 2, "a scheduled run", 90)
    until(lambda: describe(ssm, failing)["Overview"]["Status"] == "Failed", "a scheduled failure", 90)

    # The script's own log is the witness for the number of runs.
    until(lambda: len(executions(healthy, "Success")) == log.read_text().count("ran"), "an execution for each run", 10)
    scheduled = executions(healthy, "Success")[0]
    assert describe(ssm, healthy)["LastSuccessfulExecutionDate"] >= scheduled["LastExecutionDate"]
    just_before = (scheduled["LastExecutionDate"] - datetime.timedelta(milliseconds=10)).isoformat()
    assert healthy in matching(ssm, LastExecutedAfter=just_before)

    failure, [rollout] = executions(failing, "Failed")[-1], executions(failing, "Success")
    assert (failure["AssociationVersion"], failure["ResourceCountByStatus"]) == ("1", "{Failed=1}")
    assert describe(ssm, failing)["LastSuccessfulExecutionDate"] == rollout["LastExecutionDate"]
    assert describe(ssm, failing)["LastExecutionDate"] >= failure["LastExecutionDate"]

    [target] = paginate(ssm, "describe_association_execution_targets", "AssociationExecutionTargets", AssociationId=failing, ExecutionId=failure["ExecutionId"])
    assert (target["ResourceId"], target["Status"], target["LastExecutionDate"]) == (host, "Failed", failure["LastExecutionDate"])
    assert "3" in target["DetailedStatus"]
    fails("AssociationExecutionDoesNotExist", ssm.describe_association_execution_targets, AssociationId=healthy, ExecutionId=failure["ExecutionId"])


def test_associations_update_clears_omitted_fields(admin, ssm):
    name = unique("cleared")
    full = {
        "Name": f"arn:aws:ssm:eu-north-1::document/{SHELL}", "DocumentVersion": "$LATEST", "AssociationName": name,
        "Parameters": {"commands": ["true", "echo a,b"], "executionTimeout": ["60"]}, "Targets": NOBODY + [{"Key": "InstanceIds", "Values": ["*"]}],
        "ScheduleExpression": "cron(0 0 ? * THU#2 *)", "ScheduleOffset": 3, "ApplyOnlyAtCronInterval": True,
        "MaxConcurrency": "100%", "MaxErrors": "2", "ComplianceSeverity": "HIGH", "SyncCompliance": "AUTO",
    }
    id = create(ssm, **full, Tags=[{"Key": "team", "Value": "web"}])
    assert settings(describe(ssm, id)) == full
    assert create(ssm, AssociationName=name) != id

    fails("InvalidAssociationVersion", ssm.update_association, AssociationId=id, AssociationVersion="2", Parameters={"commands": ["true"]})
    updated = ssm.update_association(AssociationId=id, AssociationVersion="1", Parameters={"commands": ["true"]})["AssociationDescription"]
    bare = {"Name": full["Name"], "DocumentVersion": "$DEFAULT", "Parameters": {"commands": ["true"]}, "Targets": full["Targets"], "SyncCompliance": "AUTO"}
    assert settings(updated) == settings(describe(ssm, id)) == bare
    stored = content(admin, name)
    assert [stored[key] for key in ["Schedule", "Canary", "MaxConcurrency", "MaxErrors"]] == ["once", 0, "100%", "100%"]
    versions = paginate(ssm, "list_association_versions", "AssociationVersions", AssociationId=id)
    assert [(v["AssociationVersion"], v["Parameters"]) for v in versions] == [("1", full["Parameters"]), ("2", bare["Parameters"])]
    assert describe(ssm, id, AssociationVersion="1")["ScheduleOffset"] == 3
    fails("InvalidAssociationVersion", ssm.describe_association, AssociationId=id, AssociationVersion="3")
    assert "SyncCompliance" not in ssm.update_association(AssociationId=id, Parameters=bare["Parameters"])["AssociationDescription"]
    assert ssm.list_tags_for_resource(ResourceType="Association", ResourceId=id)["TagList"] == [{"Key": "team", "Value": "web"}]


def test_associations_follow_documents_unless_pinned(admin, ssm, tmp_path):
    document, name = unique("pinned"), unique("pins")

    def put(command):
        steps = [{"action": "aws:runShellScript", "name": "run", "inputs": {"runCommand": [command]}}]
        (tmp_path / f"{document}.json").write_text(json.dumps({"schemaVersion": "2.2", "mainSteps": steps}))
        admin.run(f"fleet document put {tmp_path}/{document}.json")

    def update(**request):
        shown = ssm.update_association(AssociationId=id, **request)["AssociationDescription"]["DocumentVersion"]
        stored = content(admin, name)
        return shown, stored["Document"], stored.get("FollowDocuments", False)

    put("echo one")
    admin.run(f"fleet state put {name} --node node02 --document {document} --schedule once")
    [id] = matching(ssm, AssociationName=name)
    put("echo two")
    assert update(**settings(describe(ssm, id))) == ("1", document, False)
    assert update(AssociationName=name) == ("$DEFAULT", document, True)
    assert update(DocumentVersion="1") == ("1", f"{document}:1", False)
    assert update(DocumentVersion="$DEFAULT") == ("$DEFAULT", document, True)
    assert update(DocumentVersion="$LATEST") == ("$LATEST", f"{document}:$LATEST", True)
    fails("InvalidDocumentVersion", ssm.update_association, AssociationId=id, DocumentVersion="9")
    nested = {"Name": "AWS-RunDocument", "Parameters": {"sourceType": ["SSMDocument"], "sourceInfo": [json.dumps({"name": document})]}}
    assert update(**nested) == ("$DEFAULT", "AWS-RunDocument", True)
    ssm.delete_association(AssociationId=id)
    admin.run(f"fleet document rm --force {document}")


def test_associations_are_shared_with_the_cli(admin, ssm, ids, tmp_path):
    name, scan, group = unique("native"), unique("scan"), unique("group")
    (tmp_path / "native.yaml").write_text(json.dumps({
        "kind": "association", "Name": name, "Owner": name, "Description": "kept", "Paused": True, "Script": "true", "RunAs": "nobody", "CanaryHosts": {"Nodes": ["node02"]},
        "Targets": [{"Labels": ["role=web"], "Exclude": ["node03"]}, {"Nodes": ["node04"]}],
        "Schedule": "cron(0 3 * * ? *)", "ScheduleTimezone": "Europe/Berlin", "Severity": "informational",
    }))
    admin.run(f"fleet operator add {name} --service --may SendCommand; fleet state put {tmp_path}/native.yaml; fleet target put {group} --label role=nobody")
    before = content(admin, name)
    [id] = matching(ssm, AssociationName=name)
    shown = settings(describe(ssm, id))
    assert [t["Key"] for t in shown["Targets"]] == ["fleet:not:InstanceIds", "tag:role", "fleet:or1:InstanceIds"]
    ssm.update_association(AssociationId=id, **{**shown, "Parameters": {"commands": ["uptime"]}})
    after = admin.json(f"fleet state show {name}")
    assert (after["Content"], after["Owner"], after["Paused"]) == ({**before, "Script": "uptime"}, name, True)
    fails("InvalidTarget", ssm.update_association, AssociationId=id, **{**shown, "Targets": shown["Targets"][:2]})
    assert "paused" in fails("InvalidAssociation", ssm.start_associations_once, AssociationIds=[id])

    grouped = create(ssm, Name="AWS-RunPatchBaseline", Parameters={"Operation": ["Scan"], "RebootOption": ["NoReboot"]}, AssociationName=scan,
                     Targets=[{"Key": "resource-groups:Name", "Values": [group]}])
    assert content(admin, scan)["Patch"] == "Scan"
    assert matching(ssm, ResourceGroupName=group) == {grouped}
    inventory = create(ssm, Name="AWS-GatherSoftwareInventory", Parameters={"applications": ["Enabled"], "services": ["Enabled"]}, ScheduleExpression="rate(1 day)",
                       Targets=[{"Key": "InstanceIds", "Values": [ids["node05"]]}])
    assert settled(ssm, inventory)["AssociationStatusAggregatedCount"] == {"Success": 1}

    def versions():
        return {a["AssociationId"]: a["AssociationVersion"] for a in ssm.list_associations()["Associations"]}

    before = versions()
    admin.run(f"cd {tmp_path}; fleet export all; mkdir some; mv all/associations some; test -f some/associations/gather-software-inventory.yaml; fleet apply --strict=false --wait=false some")
    assert versions() == before
    admin.run(f"fleet target rm {group}")


@pytest.mark.parametrize("code, text, fields", [
    ("InvalidSchedule", "fleet window put", {"ScheduleExpression": "at(2199-01-01T00:00:00)"}),
    ("InvalidSchedule", "cron", {"ScheduleExpression": "rate(1 hour)", "ApplyOnlyAtCronInterval": True}),
    ("InvalidParameters", "colour", {"Name": "AWS-RunPatchBaseline", "Parameters": {"Operation": ["Scan"], "colour": ["red"]}}),
    ("InvalidParameters", "inventory folder", {"Name": "AWS-GatherSoftwareInventory", "Parameters": {"files": ['[{"Path": "/usr/bin"}]']}}),
    ("InvalidParameters", "commands", {"Parameters": None}),
    ("InvalidParameters", "{{ssm:", {"command": "echo {{ssm:/app/port}}"}),
    ("InvalidDocument", "absent", {"Name": "absent"}),
    ("InvalidDocument", "fleet upgrade", {"Name": "AWS-UpdateEC2Config", "Parameters": None}),
    ("InvalidDocumentVersion", "no version 9", {"DocumentVersion": "9"}),
    ("InvalidTarget", "no hosts", {"Targets": None}),
    ("InvalidTarget", UNKNOWN_HOST, {"Targets": [{"Key": "InstanceIds", "Values": [UNKNOWN_HOST]}]}),
    ("InvalidInstanceId", UNKNOWN_HOST, {"Targets": None, "InstanceId": UNKNOWN_HOST}),
    ("ValidationException", "MANUAL", {"SyncCompliance": "MANUAL"}),
])
def test_associations_reject(ssm, code, text, fields):
    assert text in fails(code, create, ssm=ssm, **fields)


def test_associations_with_a_narrow_role(ssm, ids, limited):
    prefix = unique("team") + "-"
    team = limited(f"--may DefineAssociation,SendCommand --prefix {prefix} --label role=db")
    other = create(ssm)
    id = create(team, AssociationName=prefix + "check", Targets=[{"Key": "InstanceIds", "Values": ["*"]}])
    assert settled(team, id)["AssociationStatusAggregatedCount"] == {"Success": 1}
    [execution] = team.describe_association_executions(AssociationId=id)["AssociationExecutions"]
    [target] = team.describe_association_execution_targets(AssociationId=id, ExecutionId=execution["ExecutionId"])["AssociationExecutionTargets"]
    assert target["ResourceId"] == ids["node04"]
    assert [a["AssociationId"] for a in team.list_associations()["Associations"]] == [id]
    assert "runs within the roles" in fails("ValidationException", ssm.update_association, AssociationId=id, Parameters={"commands": ["true"]})
    fails("AccessDeniedException", create, ssm=team, AssociationName=unique("outside"))
    fails("AssociationDoesNotExist", team.delete_association, AssociationId=other)
    fails("AssociationDoesNotExist", team.start_associations_once, AssociationIds=[id, UNKNOWN_ID])
