import concurrent.futures
import datetime
import json

import pytest

from conftest import fails, paginate, unique, until

NEVER = {"Schedule": "cron(30 23 ? * TUE#2 *)", "StartDate": "2137-01-01T00:00:00Z", "Duration": 3, "Cutoff": 1}
WEB = [{"Key": "tag:role", "Values": ["web"]}]
NO_UUID = "00000000-0000-4000-8000-000000000000"


def body(response):
    return {key: value for key, value in response.items() if key != "ResponseMetadata"}


def by(**filters):
    return [{"Key": key, "Values": [value]} for key, value in filters.items()]


def run_command(**options):
    return {"TaskInvocationParameters": {"RunCommand": options}}


def shell(script, **options):
    return {"TaskArn": "AWS-RunShellScript", **run_command(Parameters={"commands": [script]}, **options)}


class Window:
    def __init__(self, ssm, admin, name, id):
        self.ssm, self.admin, self.name, self.id = ssm, admin, name, id

    def get(self):
        return self.ssm.get_maintenance_window(WindowId=self.id)

    def update(self, **fields):
        return self.ssm.update_maintenance_window(WindowId=self.id, **fields)

    def add_target(self, targets=WEB, **fields):
        return self.ssm.register_target_with_maintenance_window(WindowId=self.id, **{"ResourceType": "INSTANCE", "Targets": targets, **fields})["WindowTargetId"]

    def add_task(self, *targets, **fields):
        defaults = {"TaskType": "RUN_COMMAND", "MaxConcurrency": "5", "MaxErrors": "0", "Targets": [{"Key": "WindowTargetIds", "Values": targets}]}
        return self.ssm.register_task_with_maintenance_window(WindowId=self.id, **{**defaults, **fields})["WindowTaskId"]

    def task(self, id):
        return body(self.ssm.get_maintenance_window_task(WindowId=self.id, WindowTaskId=id))

    def update_task(self, id, **fields):
        return self.ssm.update_maintenance_window_task(WindowId=self.id, WindowTaskId=id, **fields)

    def tasks(self, **filters):
        return paginate(self.ssm, "describe_maintenance_window_tasks", "Tasks", WindowId=self.id, Filters=by(**filters))

    def targets(self, **filters):
        return paginate(self.ssm, "describe_maintenance_window_targets", "Targets", WindowId=self.id, Filters=by(**filters))

    def runs(self, **filters):
        return paginate(self.ssm, "describe_maintenance_window_executions", "WindowExecutions", WindowId=self.id, Filters=by(**filters))

    def native(self):
        return self.admin.json(f"fleet window show {self.name}")


class Windows:
    """Creates windows, which are deleted after the test."""

    def __init__(self, ssm, admin):
        self.ssm, self.admin, self.made = ssm, admin, []

    def create(self, **fields):
        fields = {"Name": unique("window"), "AllowUnassociatedTargets": False, **NEVER, **fields}
        return self.keep(fields["Name"], self.ssm.create_maintenance_window(**fields)["WindowId"])

    def put(self, content):
        name = unique("native")
        (self.admin.dir / f"{name}.json").write_text(json.dumps({"kind": "window", **content}))
        self.admin.run(f"fleet window put {name}.json")
        [found] = self.ssm.describe_maintenance_windows(Filters=by(Name=name))["WindowIdentities"]
        return self.keep(name, found["WindowId"])

    def keep(self, name, id):
        self.made.append(id)
        return Window(self.ssm, self.admin, name, id)


@pytest.fixture
def windows(ssm, admin):
    made = Windows(ssm, admin)
    yield made
    for id in made.made:
        ssm.delete_maintenance_window(WindowId=id)


def test_window_life_cycle(ssm, windows):
    name, token = unique("monthly"), unique("token")
    fields = {"Name": name, "Description": "after Patch Tuesday", "ScheduleOffset": 2, "ScheduleTimezone": "America/New_York", "EndDate": "2137-03-31T00:00:00.000-05:00"}
    w = windows.create(**fields, ClientToken=token, Tags=[{"Key": "team", "Value": "ops"}])
    assert windows.create(**fields, ClientToken=token, Tags=[{"Key": "team", "Value": "ops"}]).id == w.id
    fails("IdempotentParameterMismatch", windows.create, Name=name, ClientToken=token)
    assert ssm.list_tags_for_resource(ResourceType="MaintenanceWindow", ResourceId=w.id)["TagList"] == [{"Key": "team", "Value": "ops"}]
    got = body(w.get())
    created = got.pop("CreatedDate")
    del got["ModifiedDate"]
    assert got == {**NEVER, **fields, "WindowId": w.id, "Enabled": True, "AllowUnassociatedTargets": False, "NextExecutionTime": "2137-01-10T23:30-05:00"}

    def schedule(**filters):
        runs = paginate(ssm, "describe_maintenance_window_schedule", "ScheduledWindowExecutions", WindowId=w.id, Filters=by(**filters))
        return [run["ExecutionTime"] for run in runs]

    assert schedule() == ["2137-01-10T23:30-05:00", "2137-02-14T23:30-05:00", "2137-03-14T23:30-04:00"]
    assert schedule(ScheduledAfter="2137-02-01T00:00:00Z", ScheduledBefore="2137-03-01T00:00Z") == ["2137-02-14T23:30-05:00"]

    w.update(Enabled=False)
    w.update(Cutoff=0, Name=name + "-renamed")  # the label stays on the older version
    got = w.get()
    assert (got["Enabled"], got["Name"], got["Description"], got["CreatedDate"]) == (False, name + "-renamed", fields["Description"], created)
    assert "NextExecutionTime" not in got and schedule() == [] and w.native()["Paused"]

    assert "Name is required" in fails("ValidationException", w.update, Replace=True, Duration=1)
    required = {"Name": name, "Schedule": "cron(0 0 2 ? * SUN 2137)", "Duration": 1, "Cutoff": 0, "AllowUnassociatedTargets": True, "Enabled": True}
    assert body(w.update(Replace=True, **required)) == {**required, "WindowId": w.id}
    assert w.get()["NextExecutionTime"] == "2137-01-06T02:00Z"
    for field, value in {"Cutoff": 1, "Schedule": "at(2001-01-01T00:00:00)", "ScheduleTimezone": "Mars/Olympus", "EndDate": "soon"}.items():
        assert field in fails("ValidationException", w.update, **{field: value})

    w.update(Enabled=False)
    ssm.delete_maintenance_window(WindowId=w.id)
    fails("DoesNotExistException", w.get)
    fails("DoesNotExistException", w.add_target)
    assert windows.create(Name=name).get()["Enabled"]


def test_windows_can_share_a_name(ssm, ids, windows):
    name = unique("twin")
    twins = [windows.create(Name=name) for _ in range(11)]
    twins[0].update(Enabled=False)

    def listed(**filters):
        return sorted(w["WindowId"] for w in paginate(ssm, "describe_maintenance_windows", "WindowIdentities", Filters=by(Name=name, **filters)))

    assert listed() == sorted({w.id for w in twins}) and len(listed()) == 11
    assert listed(Enabled="False") == [twins[0].id]
    assert "Colour" in fails("ValidationException", listed, Colour="red")
    assert "no values" in fails("ValidationException", ssm.describe_maintenance_windows, Filters=[{"Key": "Name"}])

    def selecting(targets):
        found = paginate(ssm, "describe_maintenance_windows_for_target", "WindowIdentities", Targets=targets, ResourceType="INSTANCE")
        return {w["WindowId"] for w in found if w["Name"] == name}

    twins[0].add_target(WEB)
    twins[1].add_target(by(InstanceIds=ids["node02"]))
    twins[2].add_target(by(**{"tag:role": "unused"}))
    assert selecting(by(InstanceIds=ids["node02"])) == {twins[0].id, twins[1].id}
    assert selecting(by(InstanceIds=ids["node03"])) == {twins[0].id}
    assert selecting(by(**{"tag:role": "unused"})) == {twins[2].id}
    runs = ssm.describe_maintenance_window_schedule(Targets=WEB, ResourceType="INSTANCE", Filters=by(ScheduledAfter="2137-01-01", ScheduledBefore="2137-02-01"))
    assert [r for r in runs["ScheduledWindowExecutions"] if r["Name"] == name] == [{"WindowId": twins[1].id, "Name": name, "ExecutionTime": "2137-01-08T23:30Z"}]


def test_targets(admin, ssm, ids, windows, logged):
    w, group = windows.create(), unique("group")
    with concurrent.futures.ThreadPoolExecutor(4) as pool:  # through two gateways
        many = list(pool.map(Window.add_target, [w, Window(logged[0], admin, w.name, w.id)] * 5))
    admin.run(f"fleet target put {group} --label role=db")
    fields = {"Name": "databases", "Description": "by group", "OwnerInformation": "dba", "ResourceType": "RESOURCE_GROUP"}
    sent = by(**{"resource-groups:Name": group})
    db = w.add_target(sent, ClientToken="once", **fields)
    assert w.add_target(sent, ClientToken="once", **fields) == db
    admin.run(f"fleet target rm {group}")
    fails("IdempotentParameterMismatch", w.add_target, ClientToken="once")
    assert sorted(t["WindowTargetId"] for t in w.targets()) == sorted({*many, db}) and len(set(many)) == 10
    described = {**fields, "WindowId": w.id, "WindowTargetId": db, "Targets": sent}
    assert w.targets(OwnerInformation="dba") == w.targets(Type="RESOURCE_GROUP") == [described]

    target = {"WindowId": w.id, "WindowTargetId": db}
    ssm.update_maintenance_window_target(**target, Name="renamed")
    assert w.targets(WindowTargetId=db) == [{**described, "Name": "renamed"}]
    assert w.native()["Content"]["Targets"][-1] == {"Name": "databases", "Labels": [{"Key": "role", "Values": ["db"]}]}
    hosts = [{"Key": "InstanceIds", "Values": [ids["node05"], ids["node04"]]}]
    assert body(ssm.update_maintenance_window_target(**target, Replace=True, Targets=hosts)) == {**target, "Targets": hosts}
    fails("ValidationException", w.add_target, targets=by(InstanceIds="mi-" + "0" * 17))
    fails("DoesNotExistException", ssm.update_maintenance_window_target, WindowId=w.id, WindowTargetId=NO_UUID)


def test_resource_group_of_a_task(admin, ssm, windows):
    w, group = windows.create(AllowUnassociatedTargets=True), unique("group")
    sent = by(**{"resource-groups:Name": group})
    admin.run(f"fleet target put {group} --label role=web")
    task = w.add_task(Name="task", Targets=sent, **shell("true"))
    admin.run(f"fleet target put {group} --label role=db")
    w.update_task(task, Priority=1)
    assert w.native()["Hosts"] == {"task": 2}
    w.update_task(task, Targets=sent)
    assert (w.native()["Hosts"], w.task(task)["Targets"]) == ({"task": 1}, sent)
    admin.run(f"fleet target rm {group}")


def test_changing_targets_never_widens_a_task(ssm, windows):
    w = windows.put({"Duration": "1h", "Targets": [{"Name": "web", "Labels": "role=web"}], "Tasks": [{"Name": "implicit", "Script": "true"}]})
    [web] = [t["WindowTargetId"] for t in w.targets()]
    task = w.add_task(web, Name="explicit", **shell("true"))
    w.add_target(by(InstanceIds="*"))
    assert w.native()["Hosts"] == {"implicit": 2, "explicit": 2}

    fails("TargetInUseException", ssm.deregister_target_from_maintenance_window, WindowId=w.id, WindowTargetId=web, Safe=True)
    ssm.deregister_target_from_maintenance_window(WindowId=w.id, WindowTargetId=web)
    later = w.add_target(Name="web")
    assert later != web and w.task(task)["Targets"] == by(WindowTargetIds=web)
    assert w.native()["Hosts"] == {"implicit": 0, "explicit": 0}
    w.update_task(task, Targets=by(WindowTargetIds=later))
    assert w.native()["Hosts"] == {"implicit": 0, "explicit": 2}


def test_tasks(admin, ids, windows, logged):
    w, document, (ssm, warnings) = windows.create(), unique("Greet"), logged
    w.ssm = ssm
    web = w.add_target()

    def put_document(text):
        steps = [{"action": "aws:runShellScript", "name": "greet", "inputs": {"runCommand": [f"echo {text}"]}}]
        (admin.dir / f"{document}.json").write_text(json.dumps({"schemaVersion": "2.2", "mainSteps": steps}))
        admin.run(f"fleet document put {document}.json")

    put_document("one")
    first = run_command(DocumentHash=ssm.describe_document(Name=document)["Document"]["Hash"], DocumentHashType="Sha256")
    pinned = w.add_task(web, Name="pinned", TaskArn=document, **first)
    assert f"document {document} is pinned to version 1" in warnings()
    w.add_task(web, Name="following", TaskArn=document, **run_command(DocumentVersion="$LATEST"))
    assert warnings() == ""
    patch = {
        "Name": "patch", "Description": "scan only", "TaskArn": "AWS-RunPatchBaseline", "Priority": 3, "ServiceRoleArn": "arn:aws:iam::123456789012:role/mw",
        **run_command(Parameters={"Operation": ["Scan"]}, DocumentVersion="$DEFAULT", TimeoutSeconds=2592000, Comment="weekly", NotificationConfig={})}
    scan = w.add_task(web, **patch)
    common = {"WindowId": w.id, "TaskType": "RUN_COMMAND", "MaxConcurrency": "5", "MaxErrors": "0", "Targets": by(WindowTargetIds=web)}
    assert w.task(scan) == {**common, **patch, "WindowTaskId": scan}
    old_form = {"TaskArn": "AWS-RunShellScript", "TaskParameters": {"commands": {"Values": ["uptime"]}}}
    legacy = w.add_task(web, **old_form)
    assert w.task(legacy) == {**common, **old_form, "WindowTaskId": legacy, "Priority": 0}
    assert [t["WindowTaskId"] for t in w.tasks(Priority="3", TaskType="RUN_COMMAND")] == [scan]

    put_document("two")
    w.update_task(legacy, **shell("date"))
    w.update_task(pinned, Name="renamed", Priority=1)
    assert w.task(legacy) == {**common, **shell("date"), "WindowTaskId": legacy, "Priority": 0}
    tasks = {t["Name"]: t for t in w.native()["Content"]["Tasks"]}
    assert tasks["pinned"]["Pinned"][document]["Version"] == 1
    assert (tasks["following"]["Document"], tasks["following"]["FollowDocuments"]) == (document + ":$LATEST", True)
    assert (tasks["patch"]["Patch"], tasks["patch"]["DeliverWithin"]) == ("Scan", "86400s")
    old_hash = run_command(DocumentHash=tasks["pinned"]["Pinned"][document]["SHA256"], DocumentHashType="Sha256")
    assert "DocumentHash" in fails("ValidationException", w.update_task, id=pinned, **old_hash)
    w.update_task(pinned, Replace=True, TaskArn=document, Targets=common["Targets"], MaxConcurrency="5", MaxErrors="0")
    assert w.task(pinned) == {**common, "TaskArn": document, "WindowTaskId": pinned, "Priority": 0}
    assert "no longer pinned" in warnings()

    for text, fields in {
        "LAMBDA": {"TaskType": "LAMBDA"},
        "unassociated": {"Targets": by(InstanceIds=ids["node02"])},
        "no target": {"Targets": by(WindowTargetIds=NO_UUID)},
        "requires Targets": {"Targets": []},
        "{{ssm:": shell("echo {{ssm:/app/port}}"),
        "Absent": {"TaskArn": "Absent"},
        "colour": run_command(Parameters={"commands": ["true"], "colour": ["red"]}),
    }.items():
        assert text in fails("ValidationException", w.add_task, **{**shell("true"), "Targets": common["Targets"], **fields})

    ssm.deregister_task_from_maintenance_window(WindowId=w.id, WindowTaskId=legacy)
    fails("DoesNotExistException", w.task, id=legacy)
    ssm.deregister_target_from_maintenance_window(WindowId=w.id, WindowTargetId=web)
    w.update(AllowUnassociatedTargets=True)
    w.update_task(scan, Targets=by(InstanceIds=ids["node02"]))
    before, folder = (w.native()["Version"], w.task(scan)), unique("export")
    admin.run(f"fleet export {folder}; mkdir {folder}-only; cp $(find {folder} -name '{w.name}.*') {folder}-only; fleet diff {folder}-only; fleet apply --strict=false --wait=false {folder}-only")
    assert (w.native()["Version"], w.task(scan)) == before
    ssm.delete_maintenance_window(WindowId=w.id)
    admin.run(f"fleet document rm --force {document}")


def test_edits_keep_what_ssm_cannot_express(admin, ssm, windows):
    owner = unique("service")
    admin.run(f"fleet role put {owner} --may SendCommand; fleet operator add {owner} --service --role {owner}")
    w = windows.put({
        "Duration": "90m", "Cutoff": "10m", "Owner": owner, "Paused": True, "Targets": [{"Nodes": "node[02-03]"}, {"Labels": "role!=db"}],
        "Tasks": [{"Name": "script", "Script": "id", "RunAs": "nobody", "Canary": 1, "StopOnFailure": True, "DeliverWithin": "5m",
                   "Targets": [{"Labels": "role=db"}, {"Nodes": "node05"}]}]})
    before = w.native()
    got = w.get()
    assert (got["Duration"], got["Cutoff"], got["Enabled"]) == (2, 0, False)
    w.update(Duration=2, Cutoff=0)
    targets = w.targets()
    for target in targets:
        ssm.update_maintenance_window_target(**{key: value for key, value in target.items() if key != "ResourceType"}, Replace=True)
    task = w.task(w.tasks()[0]["WindowTaskId"])
    assert (task["TaskArn"], task["TaskInvocationParameters"]) == ("Fleet-RunShellScript", {"RunCommand": {"Parameters": {"commands": ["id"]}, "TimeoutSeconds": 300}})
    del task["TaskType"]
    ssm.update_maintenance_window_task(**task, Replace=True)
    assert w.native() == before

    w.update_task(task["WindowTaskId"], **run_command(Parameters={"commands": ["id -u"]}, TimeoutSeconds=300))
    ssm.deregister_target_from_maintenance_window(WindowId=w.id, WindowTargetId=targets[0]["WindowTargetId"])
    after = w.native()
    assert (after["Owner"], after["Paused"], after["Content"]["Duration"]) == (owner, True, "90m")
    assert after["Content"]["Tasks"] == [{**before["Content"]["Tasks"][0], "Script": "id -u"}]
    assert w.targets() == targets[1:]


def test_window_runs_on_its_schedule(admin, ssm, ids, windows):
    w = windows.create()
    web, db = w.add_target(), w.add_target(by(InstanceIds=ids["node04"]))
    first = w.add_task(web, Priority=1, **shell("echo {{WINDOW_ID}} {{WINDOW_TASK_ID}} {{TASK_EXECUTION_ID}} {{INVOCATION_ID}}"))
    for n in range(10):
        w.add_task(db, Priority=2, **shell("exit 1" if n == 9 else "true"))
    assert len(w.tasks()) == 11 and w.tasks()[0]["WindowTaskId"] == first

    def schedule():
        soon = datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(seconds=1.5)
        try:
            return w.update(Schedule=f"at({soon:%Y-%m-%dT%H:%M:%S})", StartDate="2020-01-01T00:00:00Z")
        except ssm.exceptions.ClientError as e:  # the time has passed on a loaded machine
            assert "matches no time" in str(e)

    until(schedule, "a schedule in the future")
    [run] = until(lambda: [r for r in w.runs() if "EndTime" in r], "the run")
    assert (run["WindowId"], run["Status"], run["StatusDetails"]) == (w.id, "FAILED", "Failed: 2 succeeded, 1 failed (node04); task AWS-RunShellScript-11 failed")
    execution = {"WindowExecutionId": run["WindowExecutionId"]}
    tasks = paginate(ssm, "describe_maintenance_window_execution_tasks", "WindowExecutionTaskIdentities", **execution)
    assert [t["Status"] for t in tasks] == ["SUCCESS"] * 10 + ["FAILED"]
    assert ssm.get_maintenance_window_execution(**execution)["TaskIds"] == [t["TaskExecutionId"] for t in tasks]
    assert ssm.describe_maintenance_window_execution_tasks(**execution, Filters=by(STATUS="FAILED"))["WindowExecutionTaskIdentities"] == tasks[10:]

    task = {**execution, "TaskId": tasks[0]["TaskExecutionId"]}
    got = ssm.get_maintenance_window_execution_task(**task)
    assert (got["TaskArn"], got["Priority"], got["MaxConcurrency"], got["StatusDetails"]) == ("AWS-RunShellScript", 1, "5", "Success: 2 succeeded")
    [invocation] = paginate(ssm, "describe_maintenance_window_execution_task_invocations", "WindowExecutionTaskInvocationIdentities", **task)
    assert (invocation["Status"], invocation["WindowTargetId"]) == ("SUCCESS", web)
    assert body(ssm.get_maintenance_window_execution_task_invocation(**task, InvocationId=invocation["InvocationId"])) == invocation
    output = admin.run(f"fleet command output {invocation['ExecutionId']} node02")
    assert output.split() == [w.id, first, task["TaskId"], invocation["InvocationId"]]

    fails("DoesNotExistException", ssm.get_maintenance_window_execution, WindowExecutionId=NO_UUID)
    fails("DoesNotExistException", ssm.get_maintenance_window_execution_task, **execution, TaskId=NO_UUID)
    fails("DoesNotExistException", ssm.get_maintenance_window_execution_task_invocation, **task, InvocationId=NO_UUID)
    ssm.delete_maintenance_window(WindowId=w.id)
    assert w.runs() == [run]
    assert ssm.get_maintenance_window_execution_task(**task)["Status"] == "SUCCESS"


def test_canaries_are_an_invocation_of_their_task(admin, ssm, windows):
    w = windows.put({"Duration": "1h", "Nodes": "node[04-05]", "Tasks": [{"Script": "true", "Canary": 1}]})
    admin.run(f"fleet window run {w.name}")
    execution = {"WindowExecutionId": w.runs()[0]["WindowExecutionId"]}
    [task] = ssm.describe_maintenance_window_execution_tasks(**execution)["WindowExecutionTaskIdentities"]
    assert (task["Status"], task["StatusDetails"]) == ("SUCCESS", "Success: canaries: 1 succeeded; others: 1 succeeded")
    found = ssm.describe_maintenance_window_execution_task_invocations(**execution, TaskId=task["TaskExecutionId"], Filters=by(STATUS="SUCCESS"))
    steps = admin.json(f"fleet window history {w.name}")["Executions"][0]["Steps"]
    assert [i["ExecutionId"] for i in found["WindowExecutionTaskInvocationIdentities"]] == [steps[0]["CommandId"], steps[1]["CommandId"]]


def test_cancel_and_history(admin, ssm, ids, windows, tmp_path):
    w = windows.create()
    db = w.add_target(by(InstanceIds=ids["node04"]))
    w.add_task(db, Priority=1, **shell(f"touch {tmp_path}/started; until test -e {tmp_path}/go; do sleep 0.05; done"))
    w.add_task(db, Priority=2, **shell(f"touch {tmp_path}/second"))

    def statuses():
        tasks = ssm.describe_maintenance_window_execution_tasks(**execution)["WindowExecutionTaskIdentities"]
        return [ssm.get_maintenance_window_execution(**execution)["Status"], *(t["Status"] for t in tasks)]

    try:
        admin.run(f"fleet window run {w.name} --detach")
        until((tmp_path / "started").exists, "the first task")
        execution = {"WindowExecutionId": w.runs()[0]["WindowExecutionId"]}
        assert statuses() == ["IN_PROGRESS", "IN_PROGRESS", "PENDING"]
        assert body(ssm.cancel_maintenance_window_execution(**execution)) == execution
        assert statuses() == ["CANCELLING", "IN_PROGRESS", "PENDING"]
    finally:
        (tmp_path / "go").touch()
    until(lambda: statuses()[0] == "CANCELLED", "the end of the run")
    assert statuses() == ["CANCELLED", "SUCCESS", "CANCELLED"] and not (tmp_path / "second").exists()

    for task in w.tasks():
        ssm.deregister_task_from_maintenance_window(WindowId=w.id, WindowTaskId=task["WindowTaskId"])
    for _ in range(10):
        admin.run(f"fleet window run {w.name} --detach")
        until(lambda: all("EndTime" in r for r in w.runs()), "the empty run")
    runs = w.runs()
    assert [r["Status"] for r in runs] == ["SKIPPED_OVERLAPPING"] * 10 + ["CANCELLED"]
    assert w.runs(ExecutedAfter="2020-01-01T00:00:00Z") == runs and w.runs(ExecutedBefore="2020-01-01T00:00:00Z") == []
    assert w.runs(ExecutedAfter="1601-01-01T00:00:00Z", ExecutedBefore="9999-12-31T00:00:00Z") == runs


def test_narrow_role(admin, ssm, ids, limited, windows):
    prefix, other = unique("team"), windows.create()
    team = limited(f"--may DefineWindow --may SendCommand --prefix {prefix} --label role=db")
    w = Window(team, admin, prefix, team.create_maintenance_window(Name=prefix, AllowUnassociatedTargets=True, **NEVER)["WindowId"])
    windows.keep(prefix, w.id)
    w.add_task(w.add_target(by(InstanceIds="*")), Name="mine", **shell("true"))
    assert w.native()["Hosts"] == {"mine": 1}
    assert [found["WindowId"] for found in team.describe_maintenance_windows()["WindowIdentities"]] == [w.id]
    assert len(team.describe_maintenance_window_schedule(WindowId=w.id)["ScheduledWindowExecutions"]) == 50
    fails("AccessDeniedException", w.add_task, Targets=by(InstanceIds=ids["node05"]), **shell("true"))
    fails("AccessDeniedException", team.create_maintenance_window, Name=unique("outside"), AllowUnassociatedTargets=True, **NEVER)
    fails("DoesNotExistException", team.get_maintenance_window, WindowId=other.id)
    fails("AccessDeniedException", team.delete_maintenance_window, WindowId=other.id)

    # As its owner, the administrator would run the task on all hosts.
    assert "runs within the roles" in fails("ValidationException", ssm.update_maintenance_window, WindowId=w.id, Description="edited")
    assert not ssm.update_maintenance_window(WindowId=w.id, Enabled=False)["Enabled"]
    assert w.native()["Hosts"] == {"mine": 1}

    request = {"Name": prefix + "-again", "AllowUnassociatedTargets": True, "ClientToken": prefix, **NEVER}
    windows.keep(request["Name"], team.create_maintenance_window(**request)["WindowId"])
    fails("IdempotentParameterMismatch", ssm.create_maintenance_window, **request)
