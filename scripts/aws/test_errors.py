"""AWS's wording of errors, and errors that a retry must not get."""

import pytest

from conftest import Gateway, fails, unique


def test_messages_start_with_those_of_aws(ssm, limited):
    name, absent = "/" + unique("message"), "mi-" + "0" * 17
    assert fails("ParameterNotFound", ssm.get_parameter, Name=name).startswith(f"Parameter {name} not found. (fleet: ")
    script = {"DocumentName": "AWS-RunShellScript", "Parameters": {"commands": ["true"]}, "InstanceIds": [absent]}
    assert fails("InvalidInstanceId", ssm.send_command, **script).startswith("Instances not in a valid state for account (fleet: ")
    assert "valid state" not in fails("InvalidInstanceId", ssm.deregister_managed_instance, InstanceId=absent)
    assert fails("TargetNotConnected", ssm.start_session, Target=absent).startswith(f"{absent} is not connected. (fleet: ")
    assert fails("InvalidDocument", ssm.get_document, Name="absent").startswith("The specified document does not exist. (fleet: ")
    assert "does not exist" not in fails("InvalidDocument", ssm.send_command, **script, DocumentHash="0" * 64, DocumentHashType="Sha256")
    who = unique("reader")
    denied = fails("AccessDeniedException", limited("--may Read", who).put_parameter, Name=name, Type="String", Value="a")
    assert denied.startswith(f"User: arn:aws:iam::000000000000:user/{who} is not authorized to perform: ssm:PutParameter (fleet: ")


@pytest.fixture
def attempts(admin, gateway):
    """Two clients of different gateways that send the same invocation ID, as a retry after a restart does."""
    other, invocation = Gateway(admin), unique("invocation")
    clients = [gateway.client(), other.client()]
    for client in clients:
        client.meta.events.register("before-send.ssm", lambda request, **_: request.headers.__setitem__("amz-sdk-invocation-id", invocation))
    yield clients
    other.stop()


def test_a_retried_write_finds_its_own_version(ssm, attempts):
    name = "/" + unique("retry")
    first = {"Name": name, "Type": "SecureString", "Value": "a"}
    assert [c.put_parameter(**first)["Version"] for c in attempts] == [1, 1]
    fails("ParameterAlreadyExists", ssm.put_parameter, **first)
    assert [c.put_parameter(Name=name, Value="b", Overwrite=True)["Version"] for c in attempts] == [2, 2]
    assert ssm.put_parameter(Name=name, Value="b", Overwrite=True)["Version"] == 3
    ssm.delete_parameter(Name=name)

    name = name[1:]
    first, second = ('{"schemaVersion": "2.2", "mainSteps": [{"action": "aws:runShellScript", "name": "%s", "inputs": {"runCommand": ["true"]}}]}' % s for s in "ab")
    assert [c.create_document(Name=name, Content=first)["DocumentDescription"]["DocumentVersion"] for c in attempts] == ["1", "1"]
    assert [c.update_document(Name=name, Content=second, DocumentVersion="1")["DocumentDescription"]["DocumentVersion"] for c in attempts] == ["2", "2"]
    fails("DuplicateDocumentContent", ssm.update_document, Name=name, Content=second)
    ssm.delete_document(Name=name)
