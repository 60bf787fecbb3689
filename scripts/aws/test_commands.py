import contextlib
import datetime
import hashlib
import http.client
import http.server
import json
import threading
import urllib.parse

import botocore.config
import botocore.exceptions
import botocore.retries.standard
import pytest

from conftest import Gateway, fails, paginate, unique, until

SHELL = "AWS-RunShellScript"
WEB = [{"Key": "tag:role", "Values": ["web"]}]
UNKNOWN_COMMAND = "00000000-0000-4000-8000-000000000000"


def send(ssm, script, **request):
    return ssm.send_command(DocumentName=SHELL, Parameters={"commands": [script]}, **request)["Command"]


def wait(ssm, command, node):
    ssm.get_waiter("command_executed").wait(CommandId=command["CommandId"], InstanceId=node, WaiterConfig={"Delay": 0.05, "MaxAttempts": 1200})
    return ssm.get_command_invocation(CommandId=command["CommandId"], InstanceId=node)


def ended(ssm, command):
    return until(lambda: ssm.list_commands(CommandId=command["CommandId"], Filters=filters(ExecutionStage="Complete"))["Commands"], "the command's end")[0]


def filters(**values):
    return [{"key": key, "value": value} for key, value in values.items()]


def invocations(ssm, command, **request):
    return paginate(ssm, "list_command_invocations", "CommandInvocations", CommandId=command["CommandId"], **request)


def test_environment_and_a_step_that_cannot_start(ssm, ids):
    node = ids["node02"]
    [info] = ssm.describe_instance_information(Filters=[{"Key": "InstanceIds", "Values": [node]}])["InstanceInformationList"]
    result = wait(ssm, send(ssm, 'echo "$AWS_SSM_REGION_NAME $AWS_SSM_PLATFORM_NAME"', InstanceIds=[node]), node)
    assert result["StandardOutputContent"] == f"fleet {info['PlatformName']}\n"
    command = ssm.send_command(DocumentName=SHELL, InstanceIds=[node], Parameters={"commands": ["pwd"], "workingDirectory": ["/no/such/directory"]})["Command"]
    ended(ssm, command)
    assert "/no/such/directory" in ssm.get_command_invocation(CommandId=command["CommandId"], InstanceId=node)["StandardErrorContent"]


def test_send_wait_and_read(admin, ssm, ids):
    node, role, script = ids["node02"], "arn:aws:iam::123456789012:role/sns", "echo $AWS_SSM_INSTANCE_ID; echo warning >&2"
    command = send(ssm, script, InstanceIds=[node], Comment="hello", ServiceRoleArn=role)
    expected = {"MaxConcurrency": "50", "MaxErrors": "0", "TimeoutSeconds": 3600, "TargetCount": 1, "InstanceIds": [node], "Targets": [],
                "Parameters": {"commands": [script]}, "Comment": "hello", "ServiceRole": role, "DocumentName": SHELL}
    result = wait(ssm, command, node)
    for view in [command, ended(ssm, command)]:
        assert {key: view[key] for key in expected} == expected
    assert [result[k] for k in ["Status", "ResponseCode", "StandardOutputContent", "StandardErrorContent"]] == ["Success", 0, node + "\n", "warning\n"]
    [invocation] = invocations(ssm, command, Details=True)
    assert (invocation["ServiceRole"], invocation["InstanceName"]) == (role, "node02")
    assert [(p["Name"], p["Output"]) for p in invocation["CommandPlugins"]] == [("aws:runShellScript", f"{node}\n\n----------ERROR-------\nwarning\n")]
    assert ssm.get_command_invocation(CommandId=command["CommandId"], InstanceId=node, PluginName="aws:runShellScript")["PluginName"] == result["PluginName"] == "aws:runShellScript"
    assert node in admin.run(f"fleet command output {command['CommandId']} node02")

    fails("InvalidPluginName", ssm.get_command_invocation, CommandId=command["CommandId"], InstanceId=node, PluginName="other")
    fails("InvocationDoesNotExist", ssm.get_command_invocation, CommandId=command["CommandId"], InstanceId=ids["node03"])
    for call in [ssm.list_commands, ssm.list_command_invocations, ssm.cancel_command]:
        fails("InvalidCommandId", call, CommandId=UNKNOWN_COMMAND)


def test_failure_stops_the_rollout(ssm):
    command = send(ssm, "exit 3", Targets=WEB, MaxConcurrency="1", TimeoutSeconds=30)
    assert [ended(ssm, command)[k] for k in ["Status", "ErrorCount", "CompletedCount", "TimeoutSeconds", "Targets"]] == ["Failed", 1, 2, 30, WEB]
    by_details = {i["StatusDetails"]: i for i in invocations(ssm, command)}
    assert sorted(by_details) == ["Failed", "Terminated"]
    assert invocations(ssm, command, Filters=filters(Status="Terminated")) == [by_details["Terminated"]]
    with pytest.raises(botocore.exceptions.WaiterError, match="terminal failure") as caught:
        wait(ssm, command, by_details["Failed"]["InstanceId"])
    assert caught.value.last_response["ResponseCode"] == 3


def test_cancel(ssm):
    command = send(ssm, "sleep 600", Targets=WEB, MaxConcurrency="1")
    until(lambda: sorted(i["StatusDetails"] for i in invocations(ssm, command)) == ["InProgress", "Pending"], "the first host")
    [waiting] = invocations(ssm, command, Filters=filters(Status="Pending"))
    ssm.cancel_command(CommandId=command["CommandId"], InstanceIds=[waiting["InstanceId"]])
    assert len(invocations(ssm, command, Filters=filters(Status="InProgress"))) == 1
    ssm.cancel_command(CommandId=command["CommandId"])
    assert ended(ssm, command)["Status"] == "Cancelled"


def test_targets(admin, ssm, ids):
    group = unique("group")
    admin.run(f"fleet target put {group} 'node[03-04]'")
    two = {"Key": "InstanceIds", "Values": [ids["node02"], ids["node04"]]}
    in_group, nowhere = {"Key": "resource-groups:Name", "Values": [group]}, {"Key": "tag:Patch Group", "Values": [group]}
    for targets, hosts in [([in_group], ["node03", "node04"]), ([two, *WEB], ["node02"])]:
        assert sorted(i["InstanceName"] for i in invocations(ssm, send(ssm, "true", Targets=targets))) == hosts
    for targets in [[nowhere], [two, nowhere]]:
        command = send(ssm, "true", Targets=targets)
        assert (command["StatusDetails"], command["TargetCount"], command["Targets"]) == ("NoInstancesInTag", 0, targets)
    admin.run(f"fleet target rm {group}")
    assert group in fails("ValidationException", send, ssm=ssm, script="true", Targets=[in_group])


def test_updating_the_agent_changes_nothing(ssm, ids):
    sent = ssm.send_command(DocumentName="AWS-UpdateSSMAgent", InstanceIds=[ids["node02"]], Parameters={"version": ["3.3.40.0"]})["Command"]
    invocation = {"CommandId": sent["CommandId"], "InstanceId": ids["node02"]}
    ssm.get_waiter("command_executed").wait(**invocation, WaiterConfig={"Delay": 1})
    assert "the agent is unchanged; fleet upgrades itself" in ssm.get_command_invocation(**invocation)["StandardOutputContent"]


def test_rejections(ssm, ids):
    one = [ids["node02"]]
    for code, request, text in [
        ("DuplicateInstanceId", {"InstanceIds": one * 2}, "more than once"),
        ("InvalidInstanceId", {"InstanceIds": ["mi-0123456789abcdef0"]}, "mi-0123456789abcdef0"),
        ("InvalidInstanceId", {"InstanceIds": [], "Targets": [{"Key": "InstanceIds", "Values": ["i-12345678"]}]}, "i-12345678"),
        ("ValidationException", {"Targets": WEB}, "either"),
        ("ValidationException", {"DocumentHash": "0", "DocumentHashType": "Sha1"}, "Sha1"),
        ("InvalidDocument", {"DocumentHash": "0" * 64}, "SHA-256"),
        ("InvalidDocument", {"DocumentName": "absent"}, "absent"),
        ("InvalidDocument", {"DocumentName": "Fleet-Session"}, "Fleet-Session"),
        ("InvalidDocumentVersion", {"DocumentVersion": "9"}, ":9"),
        ("InvalidParameters", {"Parameters": {}}, "commands"),
        ("InvalidParameters", {"Parameters": {"commands": ["echo {{ssm:/absent}}"]}}, "/absent"),
        ("InvalidParameters", {"DocumentName": "AWS-RunPatchBaseline", "Parameters": {"Operation": ["Look"]}}, "Operation"),
    ]:
        assert text in fails(code, ssm.send_command, **{"InstanceIds": one, "DocumentName": SHELL, "Parameters": {"commands": ["true"]}, **request})


def test_stored_documents(admin, ssm, ids):
    name, node = unique("stored"), ids["node03"]
    versions = [json.dumps({"schemaVersion": "2.2", "mainSteps": [{
        "action": "aws:runShellScript", "name": "greet", "precondition": {"StringEquals": ["platformType", platform]},
        "inputs": {"runCommand": ["echo {{ssm:/%s}}" % name]}}]}) for platform in ["Linux", "Windows"]]
    admin.run(f"fleet param put /{name} hello")
    for content in versions:
        admin.run(f"fleet document put --name {name} -", input=content)
    until(lambda: ssm.describe_instance_information(Filters=[{"Key": "InstanceIds", "Values": [node]}, {"Key": "PlatformTypes", "Values": ["Linux"]}])["InstanceInformationList"], "the inventory")
    request = {"InstanceIds": [node], "DocumentName": f"arn:aws:ssm:eu-north-1:000000000000:document/{name}"}
    command = ssm.send_command(**request, DocumentVersion="1", DocumentHash=hashlib.sha256(versions[0].encode()).hexdigest(), DocumentHashType="Sha256")["Command"]
    assert (command["DocumentName"], command["DocumentVersion"], command["Parameters"]) == (name, "1", {})
    assert wait(ssm, command, node)["StandardOutputContent"] == "hello\n"
    fails("UnsupportedPlatformType", ssm.send_command, **request, DocumentVersion="$LATEST")
    fails("InvalidDocumentVersion", ssm.send_command, **request, DocumentVersion="3")
    for version in ["$LATEST", "$DEFAULT"]:
        assert ssm.send_command(DocumentName=name, DocumentVersion=version, Targets=[{"Key": "tag-key", "Values": [name]}])["Command"]["DocumentVersion"] == "2"
    admin.run(f"fleet param rm /{name}")
    assert "/" + name in fails("InvalidParameters", ssm.send_command, **request, DocumentVersion="1")
    admin.run(f"fleet document rm {name}")


def test_stored_parameters_in_values(admin, ssm, limited, ids):
    path, node = "/" + unique("values"), ids["node02"]
    for name, value, type in [("word", "old", "String"), ("word", "it's", "String"), ("lines", "echo a,echo b", "StringList"),
                              ("secret", "hunter2", "SecureString"), ("nested", "{{ssm:%s/secret}}" % path, "String")]:
        ssm.put_parameter(Name=f"{path}/{name}", Value=value, Type=type, Overwrite=True)
    ssm.label_parameter_version(Name=f"{path}/word", ParameterVersion=1, Labels=["first"])
    lines = ['echo "{{ssm:P/word}}" {{ ssm:P/word:1 }} {{ssm:P/word:first}}'.replace("P", path), "{{ssm:%s/lines}}" % path]
    command = ssm.send_command(DocumentName=SHELL, Parameters={"commands": lines}, InstanceIds=[node])["Command"]
    assert wait(ssm, command, node)["StandardOutputContent"] == "it's old old\na\nb\n"
    for name, text in [("secret", "SecureString"), ("nested", "another parameter"), ("word:9", "no version")]:
        assert text in fails("InvalidParameters", send, ssm=ssm, script="echo {{ssm:%s/%s}}" % (path, name), InstanceIds=[node])
    fails("AccessDeniedException", send, ssm=limited("--may SendCommand --label role=web --voters"), script=lines[0], InstanceIds=[node])
    ssm.delete_parameters(Names=[f"{path}/{name}" for name in ["word", "lines", "secret", "nested"]])


def test_lists_have_no_sessions(admin, ssm, ids):
    node = ids["node05"]
    first = send(ssm, "true", InstanceIds=[node])
    admin.run("fleet exec node05 -- true")
    [session] = admin.run("fleet command ls --document Fleet-Session --limit 1 -o name").split()
    second = send(ssm, "false", Targets=[{"Key": "InstanceIds", "Values": [node, ids["node04"]]}], MaxErrors="2")
    ended(ssm, second)
    since = (first["RequestedDateTime"] - datetime.timedelta(microseconds=10)).astimezone(datetime.timezone(datetime.timedelta(hours=2))).isoformat()
    for operation, field in [("list_commands", "Commands"), ("list_command_invocations", "CommandInvocations")]:
        listed = paginate(ssm, operation, field, InstanceId=node, Filters=filters(InvokedAfter=since))
        assert [c["CommandId"] for c in listed] == [second["CommandId"], first["CommandId"]]
        fails("InvalidCommandId", getattr(ssm, operation), CommandId=session)
    fails("InvalidCommandId", ssm.get_command_invocation, CommandId=session, InstanceId=node)
    for more, count in [({"Status": "Failed"}, 1), ({"Status": "NoInstancesInTag"}, 0), ({"DocumentName": SHELL}, 2), ({"InvokedBefore": since}, 0)]:
        assert len(ssm.list_commands(InstanceId=node, Filters=filters(InvokedAfter=since, **more))["Commands"]) == count
    for wrong in [{"Status": "Done"}, {"InvokedAfter": "yesterday"}]:
        fails("ValidationException", ssm.list_commands, Filters=filters(**wrong))


def test_a_narrow_role(ssm, limited, ids):
    web = limited(f"--may SendCommand --label role=web --voters --document {SHELL}")
    assert wait(web, send(web, "echo mine", InstanceIds=[ids["node02"]]), ids["node02"])["StandardOutputContent"] == "mine\n"
    assert send(web, "true", Targets=[{"Key": "InstanceIds", "Values": ["*"]}])["TargetCount"] == 2
    fails("AccessDeniedException", send, ssm=web, script="true", InstanceIds=[ids["node04"]])
    fails("AccessDeniedException", web.send_command, DocumentName="Fleet-RunShellScript", Parameters={"commands": ["true"]}, InstanceIds=[ids["node02"]])
    fails("InvalidCommandId", web.list_commands, CommandId=send(ssm, "true", InstanceIds=[ids["node04"]])["CommandId"])


@contextlib.contextmanager
def lossy_client(first, second, between):
    """Yields a client behind a proxy that drops the first response, and sends the retry to the second gateway."""
    responses = []

    class Proxy(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            upstream = http.client.HTTPConnection(urllib.parse.urlsplit((second if responses else first).url).netloc, timeout=60)
            upstream.request("POST", "/", self.rfile.read(int(self.headers["Content-Length"])), dict(self.headers))
            response = upstream.getresponse()
            body = response.read()
            upstream.close()
            responses.append(json.loads(body))
            if len(responses) == 1:
                credentials = client._get_credentials()
                credentials.access_key, credentials.secret_key = second.env["AWS_ACCESS_KEY_ID"], second.env["AWS_SECRET_ACCESS_KEY"]
                between()
                return
            self.send_response_only(response.status)
            for name, value in response.getheaders():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(body)

    with http.server.HTTPServer(("127.0.0.1", 0), Proxy) as proxy:
        threading.Thread(target=proxy.serve_forever, args=[0.01]).start()
        try:
            client = first.client(endpoint_url=f"http://127.0.0.1:{proxy.server_port}", config=botocore.config.Config(retries={"mode": "standard", "total_max_attempts": 5}))
            yield client, responses
        finally:
            proxy.shutdown()


def test_a_retry_never_runs_a_command_twice(admin, gateway, ssm, ids, tmp_path, monkeypatch):
    monkeypatch.setattr(botocore.retries.standard.ExponentialBackoff, "delay_amount", lambda *_: 0)
    other, node, name, runs = Gateway(admin), ids["node02"], "/" + unique("retry"), tmp_path / "runs"
    document = {"schemaVersion": "2.2", "parameters": {"label": {"type": "String"}}, "mainSteps": [
        {"action": "aws:runShellScript", "name": "count", "inputs": {"runCommand": ["echo {{ label }} {{ssm:%s}} >>%s" % (name, runs)]}}]}
    admin.run(f"fleet param put {name} old; fleet document put --name {name[1:]} -", input=json.dumps(document))
    sent = []
    try:
        for case, second, changed in [("same", gateway, False), ("other", other, False), ("changed", other, True)]:
            request = {"DocumentName": name[1:], "Parameters": {"label": [case]}, "InstanceIds": [node]}
            with lossy_client(gateway, second, lambda: changed and admin.run(f"fleet param put {name} new")) as (client, responses):
                if changed:
                    assert "earlier attempt" in fails("ValidationException", client.send_command, **request)
                else:
                    assert client.send_command(**request)["Command"]["CommandId"] == responses[0]["Command"]["CommandId"]
            assert len(responses) == 2
            sent.append(responses[0]["Command"]["CommandId"])
            wait(ssm, responses[0]["Command"], node)
    finally:
        other.stop()
        admin.run(f"fleet document rm {name[1:]}; fleet param rm {name}")
    assert [c["CommandId"] for c in ssm.list_commands(InstanceId=node, MaxResults=3)["Commands"]] == sent[::-1]
    assert runs.read_text() == "same old\nother old\nchanged old\n"


def test_the_aws_cli(admin, ssm, ids):
    node = ids["node03"]
    id = admin.run(f"fleet aws -- aws ssm send-command --instance-ids {node} --document-name {SHELL} --parameters 'commands=[\"echo hello\"]'"
                   " --query Command.CommandId --output text").strip()
    wait(ssm, {"CommandId": id}, node)  # the CLI's waiter would pause for 5 seconds
    invocation = f"--command-id {id} --instance-id {node}"
    result = admin.run(f"fleet aws -- aws ssm wait command-executed {invocation} & fleet aws -- aws ssm get-command-invocation {invocation}; wait $!")
    assert json.loads(result)["StandardOutputContent"] == "hello\n"
