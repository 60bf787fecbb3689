"""Buckets, topics and log groups of commands, tasks and associations, and the endpoints of other services."""

import http.server
import json
import threading

import pytest

from conftest import unique, until


@pytest.fixture
def webhook():
    """A URL, and the details of the events that it has received."""
    events = []

    class Receiver(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            events.append(json.loads(self.rfile.read(int(self.headers["Content-Length"])))["detail"])
            self.send_response(204)
            self.end_headers()

    with http.server.HTTPServer(("127.0.0.1", 0), Receiver) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"http://127.0.0.1:{server.server_port}", events
        server.shutdown()


def test_mapped_destinations_get_the_data(admin, logged, ids, s3, webhook):
    (ssm, warnings), (endpoint, folder), (url, events) = logged, s3, webhook
    topic, window, host = unique("topic"), unique("uploads"), ids["node02"]
    targets = [{"Key": "InstanceIds", "Values": [host]}]

    def unserved():
        return sorted(w["Message"] for w in admin.json("fleet status")["Host"].get("Warnings", []) if w["Code"] == "DestinationUnserved")

    def fields(prefix, kind, wanted):
        return {
            "OutputS3BucketName": "logs", "OutputS3KeyPrefix": prefix, "Parameters": {"commands": ["echo " + kind]},
            "NotificationConfig": {"NotificationArn": "arn:aws:sns:eu-north-1:123456789012:" + topic, "NotificationEvents": wanted, "NotificationType": kind}}

    def uploaded(prefix):
        return [f.read_text() for f in (folder / "logs" / prefix).glob(f"*/{host}/awsrunShellScript/0.awsrunShellScript/stdout")]

    id = ssm.create_maintenance_window(Name=window, Schedule="cron(0 0 1 1 ? 2099)", Duration=2, Cutoff=1, AllowUnassociatedTargets=True)["WindowId"]
    run = {**fields("tasks/", "Invocation", ["Success"]), "CloudWatchOutputConfig": {"CloudWatchLogGroupName": "/ssm", "CloudWatchOutputEnabled": True}}
    task = ssm.register_task_with_maintenance_window(
        WindowId=id, TaskType="RUN_COMMAND", TaskArn="AWS-RunShellScript", Targets=targets, MaxConcurrency="1", MaxErrors="0", TaskInvocationParameters={"RunCommand": run})
    assert 'the bucket "logs" has no effect' in task["ResponseMetadata"]["HTTPHeaders"]["fleet-warning"]
    assert ssm.get_maintenance_window_task(WindowId=id, WindowTaskId=task["WindowTaskId"])["TaskInvocationParameters"] == {"RunCommand": run}
    group, bucket, sns = [f"the {what}, named by window {window}, has no effect" for what in ['CloudWatch log group "/ssm"', 'bucket "logs"', f'topic "{topic}"']]
    assert unserved() == [group, bucket, sns]

    admin.run(f"""printf secret | fleet param put /{topic} --secret; fleet notify put {topic} --webhook {url}
        fleet notify put {window} --s3 s3://logs --s3-endpoint {endpoint} --s3-access-key own --s3-secret-key /{topic}""")
    assert unserved() == [group]
    warnings()
    admin.run(f"fleet window run {window}")
    until(lambda: uploaded("tasks") == ["Invocation\n"] and events, "the task's output and event")

    request = {**fields("../../commands", "Command", ["Success", "Failed"]), "OutputS3Region": "eu-north-1"}
    sent = ssm.send_command(DocumentName="AWS-RunShellScript", Targets=targets, **request)["Command"]["CommandId"]
    assert request.items() <= ssm.list_commands(CommandId=sent)["Commands"][0].items()
    [warning] = warnings().splitlines()
    assert "OutputS3Region has no effect" in warning
    until(lambda: uploaded("commands") == ["Command\n"] and len(events) > 1, "the command's output and event")
    assert [(e.get("instance-id"), e["status"]) for e in events] == [(host, "Success"), (None, "Success")]

    location = {"S3Location": {"OutputS3BucketName": "logs", "OutputS3KeyPrefix": "state"}}
    made = ssm.create_association(
        Name="AWS-RunShellScript", Parameters={"commands": ["echo state"]}, Targets=targets, OutputLocation=location, ScheduleExpression="rate(1 day)")["AssociationDescription"]
    assert made["OutputLocation"] == location
    until(lambda: uploaded("state") == ["state\n"], "the association's output")
    assert "but not of scheduled runs" in unserved()[1]

    ssm.delete_association(AssociationId=made["AssociationId"])
    ssm.deregister_task_from_maintenance_window(WindowId=id, WindowTaskId=task["WindowTaskId"])
    assert unserved() == []
    admin.run(f"fleet notify rm {topic} {window}; fleet param rm /{topic}; fleet window rm {window}")
    assert [m.split(", ")[1].startswith("named by a recent command") for m in unserved()] == [True, True]


def test_status_shows_the_warnings_of_a_change(admin, ssm):
    name = unique("warned")
    rule = {"PatchFilterGroup": {"PatchFilters": [{"Key": "PRIORITY", "Values": ["Required"]}]}, "ApproveAfterDays": 7}
    id = ssm.create_patch_baseline(Name=name, OperatingSystem="DEBIAN", ApprovalRules={"PatchRules": [rule]})["BaselineId"]
    warned = f"baseline {name} was stored with a warning: hosts apply ApproveAfterDays"
    assert warned in admin.run("fleet status 2>&1")
    ssm.update_patch_baseline(BaselineId=id, ApprovalRules={"PatchRules": [{**rule, "ApproveAfterDays": 0}]})
    assert warned not in admin.run("fleet status 2>&1")
    ssm.delete_patch_baseline(BaselineId=id)


@pytest.mark.parametrize("python", ["python3", "/usr/bin/python3"])  # Debian 12's boto3 predates AWS_ENDPOINT_URL
def test_other_services(admin, s3, tmp_path, python):
    endpoint, folder = s3
    (tmp_path / "mixed.py").write_text("""import boto3, os, urllib.parse
nodes = boto3.client("ssm").describe_instance_information()["InstanceInformationList"]
boto3.client("s3").put_object(Bucket="logs", Key="count", Body=str(len(nodes)))
guessed = "http://" + urllib.parse.urlparse(os.environ["AWS_ENDPOINT_URL"]).netloc
for call in boto3.client("iam").list_roles, boto3.client("ssm", endpoint_url=guessed).describe_parameters:
    try:
        call()
    except Exception as error:
        print(error)
""")
    program = f"-- {python} {tmp_path}/mixed.py"
    assert "--service s3=URL" in admin.run(f"! fleet aws {program} 2>&1")
    keys = "AWS_ACCESS_KEY_ID=own AWS_SECRET_ACCESS_KEY=secret"
    assert "InvalidAccessKeyId" in admin.run(f"! {keys} fleet aws --service s3={endpoint} {program} 2>&1")
    iam, guessed = admin.run(f"{keys} fleet aws --service sns,s3={endpoint} --service-keys {program}").splitlines()
    assert "--service iam=URL" in iam and "UnknownOperation" in guessed
    assert (folder / "logs/count").read_text() == "5"
