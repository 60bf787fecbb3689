"""Session documents, with the real session-manager-plugin."""

import json
import socket

import pytest

import test_sessions
from conftest import fails, unique
from test_sessions import command, echo

listen, start = test_sessions.listen, test_sessions.start  # fixtures

PREFERENCES = "SSM-SessionManagerRunShell"


def content(session_type="Standard_Stream", **fields):
    return json.dumps({"schemaVersion": "1.0", "sessionType": session_type, **fields})


@pytest.fixture
def create(ssm):
    """create(CONTENT) stores a Session document until the test ends, and returns its name."""
    names = []

    def store(text, name=None, client=ssm, **request):
        name = name or unique("session")
        client.create_document(Name=name, Content=text, DocumentType="Session", **request)
        names.append(name)
        return name

    yield store
    for name in names:
        ssm.delete_document(Name=name)


def test_preferences(admin, ssm, ids, start, create, logged, limited):
    client, warnings = logged
    assert "no recording policy" in fails("InvalidDocumentContent", ssm.create_document, Name=PREFERENCES, DocumentType="Session",
                                          Content=content(inputs={"s3BucketName": "logs"}))
    inputs = {"s3BucketName": "", "cloudWatchLogGroupName": None, "kmsKeyId": "key", "idleSessionTimeout": "7", "maxSessionDuration": 90,
              "runAsEnabled": False, "runAsDefaultUser": "nobody", "shellProfile": {"linux": "X=$((6*7))\necho profile-$X; exit", "windows": "date"}}
    create(content(inputs=inputs), PREFERENCES, client, Tags=[{"Key": "Team", "Value": "ops"}])
    [warning] = warnings().splitlines()
    assert "inputs.kmsKeyId: has no effect" in warning

    user = limited("--may StartSession --label role=db")
    session = user.start_session(Target=ids["node04"])
    start(session, terminal=True).exits(r"profile-42[\s\S]*Exiting session")
    other = command(user, ids["node04"], "echo plain-$X.")
    start(other).exits(r"plain-\.")
    for one in session, other:
        sent = admin.json("fleet command show " + one["SessionId"])["Command"]
        assert (sent["Parameters"]["idleTimeout"], sent["Parameters"]["executionTimeout"]) == (["420"], ["5400"])

    # A new version applies at once, and an account stays within the caller's roles.
    ssm.update_document(Name=PREFERENCES, Content=content(inputs={"runAsEnabled": True, "runAsDefaultUser": "daemon"}), DocumentVersion="$LATEST")
    root_only = limited("--may StartSession:root")
    assert "only as root" in fails("AccessDeniedException", root_only.start_session, Target=ids["node04"])
    start(command(root_only, "root@" + ids["node04"], "id -un")).exits("root")

    [listed] = ssm.list_documents(Filters=[{"Key": "DocumentType", "Values": ["Session"]}])["DocumentIdentifiers"]
    assert (listed["Name"], listed["SchemaVersion"], listed["Tags"]) == (PREFERENCES, "1.0", [{"Key": "Team", "Value": "ops"}])
    fails("DocumentAlreadyExists", ssm.create_document, Name=PREFERENCES, Content=content(), DocumentType="Session")
    fails("InvalidDocument", ssm.send_command, DocumentName=PREFERENCES, InstanceIds=[ids["node04"]])
    author = limited("--may DefineDocument,StartSession")
    assert "DefineSessionDocument" in fails("AccessDeniedException", author.update_document, Name=PREFERENCES, Content=content())
    fails("AccessDeniedException", author.delete_document, Name=PREFERENCES)
    fails("InvalidDocument", limited("--may DefineSessionDocument").describe_document, Name="absent")  # Terraform waits for this after a deletion


def test_custom_documents(ssm, ids, start, create, listen):
    node = ids["node03"]
    greet = create("""
schemaVersion: '1.0'
sessionType: NonInteractiveCommands
parameters: {who: {type: String, default: world, allowedPattern: '[a-z]+'}}
inputs: {runAsEnabled: true, runAsDefaultUser: daemon}
properties: {linux: {commands: ['X={{ who }}', 'echo hello-$X-$(id -un)'], runAsElevated: true}}
""", DocumentFormat="YAML")
    arn = "arn:aws:ssm:eu-north-1:123456789012:document/" + greet
    start(ssm.start_session(Target=node, DocumentName=arn, Parameters={"who": ["you"]})).exits("hello-you-root")
    assert ssm.describe_document(Name=arn)["Document"]["Parameters"] == [{"Name": "who", "Type": "String", "DefaultValue": "world"}]
    assert "who" in fails("ValidationException", ssm.start_session, Target=node, DocumentName=greet, Parameters={"who": ["a; b"]})
    fails("InvalidDocument", ssm.start_session, Target=node, DocumentName=greet + ":1")

    tunnel = create(content("Port", properties={"portNumber": str(listen(echo)), "type": "LocalPortForwarding"}))
    port = int(start(ssm.start_session(Target=node, DocumentName=tunnel)).expect(r"Port (\d+) opened")[1])
    with socket.create_connection(("127.0.0.1", port), timeout=60) as connection:
        connection.sendall(b"x")
        assert connection.recv(1) == b"x"

    for text, document in [
        ("no commands for linux", content("InteractiveCommands", properties={"windows": {"commands": "date"}})),
        ("USER@", content(inputs={"runAsEnabled": True})),
    ]:
        assert text in fails("ValidationException", ssm.start_session, Target=node, DocumentName=create(document))
    assert "idleSessionTimeout" in fails("InvalidDocumentContent", create, text=content(inputs={"idleSessionTimeout": "61"}))
