"""Signatures, limits and errors that are the same for all operations."""

import datetime
import json
import urllib.error
import urllib.request

import botocore
import botocore.auth
import botocore.awsrequest
import botocore.config
import botocore.credentials

from conftest import fails, unique


def post(gateway, target, body, sent=None):
    """Signs a request that boto3 would not send, and returns the status and error code."""
    request = botocore.awsrequest.AWSRequest("POST", gateway.url + "/", {"X-Amz-Target": target, "Content-Type": "application/x-amz-json-1.1"}, body)
    keys = botocore.credentials.Credentials(gateway.env["AWS_ACCESS_KEY_ID"], gateway.env["AWS_SECRET_ACCESS_KEY"])
    botocore.auth.SigV4Auth(keys, "ssm", "eu-north-1").add_auth(request)
    try:
        return urllib.request.urlopen(urllib.request.Request(request.url, sent or body, dict(request.headers))).status, None
    except urllib.error.HTTPError as e:
        return e.code, json.load(e)["__type"]


def test_caller_identity(gateway):
    who = gateway.client("sts").get_caller_identity()
    assert (who["Account"], who["UserId"], who["Arn"]) == ("000000000000", "dev", "arn:aws:iam::000000000000:user/dev")


def test_wrong_signatures(admin, gateway, monkeypatch):
    name = "/" + unique("unsigned")
    put = {"Name": name, "Value": "x", "Type": "String"}
    fails("InvalidSignatureException", gateway.client(aws_secret_access_key="wrong").put_parameter, **put)
    fails("UnrecognizedClientException", gateway.client(aws_access_key_id="OTHER").put_parameter, **put)
    unsigned = botocore.config.Config(signature_version=botocore.UNSIGNED)
    fails("MissingAuthenticationTokenException", gateway.client(config=unsigned).put_parameter, **put)
    body = json.dumps(put).encode()
    assert post(gateway, "AmazonSSM.PutParameter", body, sent=body.replace(b'"x"', b'"y"')) == (400, "InvalidSignatureException")
    fails("SignatureDoesNotMatch", gateway.client("sts", aws_secret_access_key="wrong").get_caller_identity)
    fails("InvalidClientTokenId", gateway.client("sts", aws_access_key_id="OTHER").get_caller_identity)
    earlier = botocore.auth.get_current_datetime() - datetime.timedelta(minutes=6)
    monkeypatch.setattr(botocore.auth, "get_current_datetime", lambda: earlier)
    assert post(gateway, "AmazonSSM.PutParameter", body) == (400, "InvalidSignatureException")
    assert name not in admin.run("fleet param ls -o name").split()


def test_limits(gateway, ssm):
    for size in [1 << 20, 20 << 20]:
        fails("RequestEntityTooLargeException", ssm.put_parameter, Name="/large", Value="x" * size, Type="String")
    assert fails("ValidationException", ssm.get_parameters, Names=list("abcdefghijk")) == (
        "1 validation error detected: Value at 'names' failed to satisfy constraint: Member must have length less than or equal to 10")
    for body in [b"", b"[]", b'{"Name":7}', b'{"Name":"a","Name":"b"}', b'{"Name":"\xff"}', b'{"Name":' + b"[" * 100_000]:
        assert post(gateway, "AmazonSSM.GetParameter", body) == (400, "SerializationException"), body[:30]


def test_what_is_unsupported_is_named(gateway, ssm, ids):
    assert fails("UnknownOperationException", ssm.get_ops_summary).startswith("fleet does not support the operation GetOpsSummary (hint: ")
    assert fails("ValidationException", ssm.send_command, DocumentName="AWS-RunShellScript", InstanceIds=[ids["node01"]], Parameters={"commands": ["true"]},
                 AlarmConfiguration={"Alarms": [{"Name": "cpu"}]}) == "fleet does not support the field AlarmConfiguration of SendCommand"
    assert post(gateway, "GetParameter", b'{"Name":"a"}') == (400, "UnknownOperationException")
    assert "AssumeRole" in fails("InvalidAction", gateway.client("sts").assume_role, RoleArn="arn:aws:iam::000000000000:role/r", RoleSessionName="name")
    for service, operation in [("s3", "list_buckets"), ("iam", "list_roles"), ("kms", "list_keys"), ("resource-groups", "list_groups")]:
        assert f'"{service}"' in fails("UnknownOperationException", getattr(gateway.client(service), operation))


def test_calls_outside_the_role(admin, limited, ids):
    db = limited("--may SendCommand --label role=db")
    run = {"DocumentName": "AWS-RunShellScript", "Parameters": {"commands": ["true"]}}
    db.send_command(InstanceIds=[ids["node04"]], **run)
    fails("AccessDeniedException", db.send_command, InstanceIds=[ids["node05"]], **run)
    fails("AccessDeniedException", db.put_parameter, Name="/denied", Value="x", Type="String")
    fails("AccessDeniedException", db.create_activation, IamRole="role")
    fails("AccessDeniedException", db.deregister_managed_instance, InstanceId=ids["node04"])
    admin.run(f"fleet operator rm {admin.json('fleet command ls')['Commands'][0]['Operator']} --yes")
    fails("UnrecognizedClientException", db.send_command, InstanceIds=[ids["node04"]], **run)
