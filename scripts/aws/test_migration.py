"""Migrates an untidy account by the guide, twice, and checks that its jobs run the same thing at the same time.

A second fleet stands in for AWS. Every job appends a line to a file, which is the witness of what ran where.
"""

import datetime
import json
import os
import re

import pytest

from conftest import Shell, until
from test_import import OFFLINE, empty_fleet, export, import_export

UTC = datetime.timezone.utc
WEB = [{"Key": "tag:role", "Values": ["web"]}]
LARGE = [{"Key": "tag:Größe", "Values": ["large"]}]
BUCKET = {"S3Location": {"OutputS3BucketName": "logs", "OutputS3KeyPrefix": "state"}}


class Site:
    """A fleet in which node01 has role=web, and node02 has a tag with a non-ASCII key."""

    def __init__(self, admin, gateway, witness):
        self.admin, self.ssm, self.witness = admin, gateway.client(), witness
        self.names = {n["InstanceId"]: n["Name"] for n in admin.json("fleet node ls")["Nodes"]}
        self.ids = {name: id for id, name in self.names.items()}
        for host, tag in [("node01", {"Key": "role", "Value": "web"}), ("node02", {"Key": "Größe", "Value": "large"})]:
            self.ssm.add_tags_to_resource(ResourceType="ManagedInstance", ResourceId=self.ids[host], Tags=[tag])

    def ran(self):
        """Returns (job, document version, host) for each run on this fleet's hosts."""
        lines = [line.split() for line in self.witness.read_text().splitlines()]
        return [(job, version, self.names[id]) for job, version, id in lines if id in self.names]

    def run_now(self, windows, associations):
        """Runs jobs, and returns what they did."""
        earlier = len(self.ran())
        for name in windows:
            self.admin.run(f"fleet window run {name}")
        for name in associations:
            self.admin.run(f"fleet state run {name} --yes")
        return sorted(self.ran()[earlier:])

    def windows(self):
        return {w["Name"]: w for w in self.ssm.describe_maintenance_windows()["WindowIdentities"]}

    def next_runs(self, name):
        found = self.ssm.describe_maintenance_window_schedule(WindowId=self.windows()[name]["WindowId"], MaxResults=3)
        return [datetime.datetime.fromisoformat(run["ExecutionTime"]) for run in found["ScheduledWindowExecutions"]]

    def association(self, name):
        [id] = [a["AssociationId"] for a in self.ssm.list_associations()["Associations"] if a["AssociationName"] == name]
        return self.ssm.describe_association(AssociationId=id)["AssociationDescription"]

    def rollouts(self, name):
        return self.admin.json(f"fleet state history {name}")["Executions"]


def job_document(witness, version):
    command = f'echo "{{{{ Job }}}} {version} $AWS_SSM_INSTANCE_ID" >> {witness}'
    return json.dumps({
        "schemaVersion": "2.2", "parameters": {"Job": {"type": "String"}},
        "mainSteps": [{"action": "aws:runShellScript", "name": "note", "inputs": {"runCommand": [command]}}]})


def create_documents(site):
    """Job has the versions 1 to 4, and 2 is its default."""
    ssm = site.ssm
    ssm.create_document(Name="Job", Content=job_document(site.witness, "v1"))
    for version in ["v2", "v3", "v4"]:
        ssm.update_document(Name="Job", DocumentVersion="$LATEST", Content=job_document(site.witness, version))
    ssm.update_document_default_version(Name="Job", DocumentVersion="2")

    def runbook(name, action, inputs):
        content = {"schemaVersion": "0.3", "description": "Größe", "mainSteps": [{"name": "only", "action": action, "inputs": inputs}]}
        ssm.create_document(Name=name, DocumentType="Automation", Content=json.dumps(content, ensure_ascii=False))

    site.admin.run("fleet target put script-host node01")
    runbook("Steps", "aws:runCommand", {"DocumentName": "Job", "DocumentVersion": "1", "Targets": WEB, "Parameters": {"Job": "steps"}})
    runbook("Script", "aws:executeScript", {"Runtime": "python3.11", "Handler": "run", "Script": "def run(event, context): pass"})
    runbook("Parent", "aws:executeAutomation", {"DocumentName": "Script"})


def create_windows(site):
    ssm = site.ssm

    def window(name, schedule, version=None, **settings):
        id = ssm.create_maintenance_window(
            Name=name, Schedule=schedule, Duration=2, Cutoff=1, AllowUnassociatedTargets=True, **settings)["WindowId"]
        if version:
            run = {"DocumentVersion": version, "Parameters": {"Job": [name]}}
            ssm.register_task_with_maintenance_window(
                WindowId=id, Name="job", TaskType="RUN_COMMAND", TaskArn="Job", Targets=LARGE, MaxConcurrency="1", MaxErrors="0",
                TaskInvocationParameters={"RunCommand": run})
        return id

    now = datetime.datetime.now(UTC)
    soon = now + datetime.timedelta(seconds=5)
    window("past", f"at({soon:%Y-%m-%dT%H:%M:%S})")
    window("nightly", "rate(1 day)", "3")
    window("weekly", "rate(7 days)", "$LATEST", StartDate=(now - datetime.timedelta(hours=60)).isoformat(timespec="seconds"))
    window("monthly", "cron(0 2 ? * TUE#2 *)", "$DEFAULT", ScheduleTimezone="Europe/Oslo", ScheduleOffset=2)
    once = window("move", f"at({now + datetime.timedelta(days=30):%Y-%m-%dT03:00:00})")
    ssm.register_task_with_maintenance_window(WindowId=once, Name="steps", TaskType="AUTOMATION", TaskArn="Steps")

    soon = datetime.datetime.now(UTC) + datetime.timedelta(seconds=5)
    window("expired", "rate(1 day)", StartDate=soon.isoformat(timespec="seconds"), EndDate=(soon + datetime.timedelta(seconds=1)).isoformat(timespec="seconds"))


def create_associations(site):
    def associate(name, **settings):
        site.ssm.create_association(AssociationName=name, **{"Name": "Job", "Targets": WEB, "Parameters": {"Job": [name]}, **settings})

    # No run of these cron schedules falls into the test.
    later = datetime.datetime.now(UTC) + datetime.timedelta(days=3)
    weekly = f"cron(0 2 ? * {later:%a} *)".upper().replace("CRON", "cron")
    associate("bootstrap", DocumentVersion="1")
    associate("daily", DocumentVersion="$LATEST", ScheduleExpression="rate(1 day)", MaxConcurrency="1", OutputLocation=BUCKET)
    associate("report", DocumentVersion="3", ScheduleExpression=weekly, Targets=LARGE)
    associate("strict", ScheduleExpression=weekly, ApplyOnlyAtCronInterval=True)
    associate("doomed", ScheduleExpression=weekly)
    associate("by-id", ScheduleExpression=weekly, Targets=[{"Key": "InstanceIds", "Values": [site.ids["node02"]]}])
    associate("tick", Name="AWS-RunShellScript", Parameters={"commands": ["true"]}, ScheduleExpression="rate(1 minute)", MaxConcurrency="1")

    # These match no host, so they do nothing to this machine.
    nobody = [{"Key": "tag:role", "Values": ["none"]}]
    associate("patch", Name="AWS-RunPatchBaseline", Parameters={"Operation": ["Install"]}, ScheduleExpression=weekly, Targets=nobody)
    associate("backup", Parameters={"Job": ["bk-$(date +%F)"]}, ScheduleExpression=weekly, Targets=nobody)
    return later.replace(hour=2, minute=0, second=0, microsecond=0)


def create_rest(site):
    ssm = site.ssm
    ssm.put_parameter(Name="/shop/url", Type="String", Value="https://shop.example.com")
    ssm.put_parameter(Name="/shop/password", Type="SecureString", Value="first")
    ssm.create_patch_baseline(
        Name="debian", OperatingSystem="DEBIAN",
        ApprovalRules={"PatchRules": [{"ApproveAfterDays": 7, "PatchFilterGroup": {"PatchFilters": [{"Key": "PRIORITY", "Values": ["*"]}]}}]},
        Sources=[{"Name": "mirror", "Products": ["Debian12"], "Configuration": "deb https://mirror.example.com/debian bookworm main"}])
    ssm.create_document(Name="holidays", DocumentType="ChangeCalendar", DocumentFormat="TEXT", Content="\n".join([
        "BEGIN:VCALENDAR", "X-CALENDAR-TYPE:DEFAULT_OPEN",
        "BEGIN:VEVENT", "DTSTART:20991224T000000Z", "DTEND:20991227T000000Z", "END:VEVENT", "END:VCALENDAR"]))


def migrate(aws, admin):
    export(aws)

    # SSM accepts this tag value, but the fleet that stands in for it does not.
    association = {"AssociationId": "1", "AssociationName": "munich", "Name": "Job", "Parameters": {"Job": ["munich"]},
                   "Targets": [{"Key": "tag:site", "Values": ["München"]}]}
    (aws.dir / "ssm/munich.json").write_text(json.dumps({"AssociationDescription": association}))

    summary = import_export(aws, admin)
    print(summary)
    applied = admin.run("fleet apply infra --wait 2>&1; fleet diff infra")
    assert "time zone" not in applied
    return summary


def section(summary, heading):
    return summary.partition(f"\n{heading}:\n")[2].partition("\n\n")[0]


def promised_run(summary, association):
    text = re.search(rf"^association {association} +\w+ (\S+ \S+) UTC", summary, re.MULTILINE)[1]
    return datetime.datetime.fromisoformat(text + "Z")


def append(path, line):
    path.write_text(path.read_text() + line + "\n")


@pytest.mark.skipif("SKIP_LONGEST" in os.environ, reason="runs in make test-all; test_import.py covers the import")
def test_untidy_account(tmp_path):
    witness = tmp_path / "ran"
    witness.touch()
    with empty_fleet(tmp_path / "from", 2) as (admin, gateway), empty_fleet(tmp_path / "to", 2) as to:
        source, target = Site(admin, gateway, witness), Site(*to, witness)
        aws = Shell(tmp_path, {**gateway.env, **OFFLINE})
        infra = target.admin.dir / "infra"
        create_documents(source)
        create_windows(source)
        weekly = create_associations(source)
        create_rest(source)
        until(lambda: len(source.ran()) == 5, "the first runs in the source")

        first = migrate(aws, target.admin)

        for name in ["past", "expired", "runbook Script", "runbook Parent", "by-id", "munich"]:
            assert name in section(first, "Left out")
        for text in ["association backup: step note: the value of {{ Job }}", "ApproveAfterDays", "Sources of debian"]:
            assert text in section(first, "Different from SSM")

        # Both sides change before the second import.
        append(infra / "associations/daily.yaml", "Paused: true")
        append(infra / "freezes/holidays.yaml", "Windows: [nightly]")
        target.admin.run("fleet param put /shop/password --secret", input="rotated")
        source.ssm.delete_association(AssociationId=source.association("doomed")["AssociationId"])
        source.ssm.update_document(Name="Job", DocumentVersion="$LATEST", Content=job_document(witness, "v5"))
        until(lambda: ("daily", "v5", "node01") in source.ran(), "the source to run the new version")

        second = migrate(aws, target.admin)
        target.admin.run("fleet state resume daily")
        until(lambda: target.rollouts("daily")[0]["Version"] == 2, "the resumed association")

        for text in ["association daily: kept your Paused", "freeze holidays: kept your Windows", "/shop/password: kept version 2"]:
            assert text in section(second, "Your edits")
        assert "association doomed" in section(second, "Left over from an earlier import")
        assert "Paused: true" in (infra / "associations/daily.yaml").read_text()
        assert target.ssm.get_parameter(Name="/shop/password", WithDecryption=True)["Parameter"]["Value"] == "rotated"
        assert target.association("daily")["OutputLocation"] == BUCKET

        # Each job is due when it is in the source. A rate counts from the last run there.
        windows = ["monthly", "move", "nightly", "weekly"]
        assert sorted(target.windows()) == windows
        for name in windows:
            assert target.next_runs(name) == source.next_runs(name), name
        day_later = source.association("daily")["LastExecutionDate"] + datetime.timedelta(days=1)
        # The second import ignores a shift of two minutes, and the summary omits the seconds.
        assert datetime.timedelta() <= day_later - promised_run(second, "daily") < datetime.timedelta(minutes=3)
        for name in ["patch", "report", "strict"]:
            assert promised_run(second, name) == weekly

        # One association is frequent enough to wait for. It must run in step with the source.
        def scheduled_tick():
            return [r for r in target.rollouts("tick") if r.get("Steps")]

        due = until(scheduled_tick, "a scheduled run", 90)[0]["Due"]
        drift = (due - source.rollouts("tick")[0]["Due"] + 30) % 60 - 30
        assert abs(drift) < 10  # the export has the time at which a run started, which is a little after it was due

        # By now, the hosts have long had their lists of associations.
        assert target.ran() == []

        associations = ["bootstrap", "daily", "report", "strict"]
        want = source.run_now(windows, associations)
        assert len(want) == 8
        assert target.run_now(windows, associations) == want
