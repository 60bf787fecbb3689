import hashlib
import json

import pytest

from conftest import fails, paginate, unique

YAML = """# A comment.\r
schemaVersion: '2.2'\r
description: Says a word\r
parameters:\r
  Word: {type: String, description: What to say}\r
  Suffix: {type: String, default: ''}\r
  Loud: {type: Boolean, default: false}\r
  Others: {type: StringList, default: [a, b]}\r
mainSteps:\r
  - name: say\r
    action: aws:runShellScript\r
    precondition: {StringEquals: [platformType, Linux]}\r
    inputs: {runCommand: ['echo {{ Word }}{{ Suffix }}']}"""


def echo(word):
    return json.dumps({"schemaVersion": "2.2", "mainSteps": [{"name": "say", "action": "aws:runShellScript", "inputs": {"runCommand": [f"echo {word}"]}}]})


def listed(ssm, prefix, *filters):
    found = paginate(ssm, "list_documents", "DocumentIdentifiers", Filters=[{"Key": "Name", "Values": [prefix]}, *filters])
    return [d["Name"] for d in found]


@pytest.fixture
def name(ssm):
    """A name. Documents whose names begin with it are deleted after the test."""
    prefix = unique("document") + "-doc"
    yield prefix
    for left in listed(ssm, prefix):
        ssm.delete_document(Name=left)


def test_description_and_formats(admin, ssm, name, tmp_path):
    tags = [{"Key": "team", "Value": "shop"}]
    created = ssm.create_document(
        Name=name, Content=YAML, DocumentFormat="YAML", VersionName="one", DisplayName="Say it", TargetType="/", Tags=tags)["DocumentDescription"]
    admin.run(f"fleet export {tmp_path}; fleet diff {tmp_path}; fleet apply --strict=false --wait=false {tmp_path}")
    described = ssm.describe_document(Name=f"arn:aws:ssm:eu-north-1:000000000000:document/{name}")["Document"]
    assert {**created, "CreatedDate": described["CreatedDate"]} == described
    del described["CreatedDate"], described["Author"]
    assert described == {
        "Name": name, "DisplayName": "Say it", "VersionName": "one", "TargetType": "/", "Tags": tags, "Owner": "000000000000",
        "Status": "Active", "DocumentType": "Command", "DocumentFormat": "YAML", "SchemaVersion": "2.2", "Description": "Says a word",
        "Hash": hashlib.sha256(YAML.encode()).hexdigest(), "HashType": "Sha256", "PlatformTypes": ["Linux"],
        "DocumentVersion": "1", "LatestVersion": "1", "DefaultVersion": "1", "Parameters": [
            {"Name": "Loud", "Type": "String", "DefaultValue": "false"}, {"Name": "Others", "Type": "StringList", "DefaultValue": '["a","b"]'},
            {"Name": "Suffix", "Type": "String", "DefaultValue": ""}, {"Name": "Word", "Type": "String", "Description": "What to say"}]}
    assert ssm.get_document(Name=name)["Content"] == ssm.get_document(Name=name, DocumentFormat="YAML")["Content"] == YAML

    as_json = ssm.get_document(Name=name, DocumentFormat="JSON")
    assert as_json["DocumentFormat"] == "JSON"
    assert list(json.loads(as_json["Content"])["parameters"]) == ["Word", "Suffix", "Loud", "Others"]
    ssm.create_document(Name=name + "-json", Content=as_json["Content"])
    assert ssm.get_document(Name=name + "-json", DocumentFormat="YAML")["Content"].startswith('schemaVersion: "2.2"\ndescription: Says a word\n')
    ssm.create_document(Name=name + "-both", Content=echo("x"), DocumentFormat="YAML")
    both = ssm.get_document(Name=name + "-both")
    assert (both["DocumentFormat"], both["Content"]) == ("YAML", echo("x"))

    shared = ssm.describe_document_permission(Name=name, PermissionType="Share")
    assert (shared["AccountIds"], shared["AccountSharingInfoList"]) == ([], [])


def test_default_version(admin, ssm, name):
    def prints(word):
        return word in admin.run(f"fleet run node01 --document {name}").split()

    def put(word):
        admin.run(f"fleet document put --name {name} -", input=echo(word))

    def default():
        return ssm.get_document(Name=name)["Content"]

    put("first")
    updated = ssm.update_document(Name=name, Content=echo("second"), DocumentVersion="$LATEST", VersionName="two")["DocumentDescription"]
    assert (updated["DocumentVersion"], updated["LatestVersion"], updated["DefaultVersion"]) == ("2", "2", "1")
    assert default() == echo("first")
    assert prints("first")
    for selector in [{"DocumentVersion": "$LATEST"}, {"DocumentVersion": "2"}, {"VersionName": "two"}, {"VersionName": "two", "DocumentVersion": "2"}]:
        assert ssm.get_document(Name=name, **selector)["Content"] == echo("second")
    for selector in [{"DocumentVersion": "3"}, {"VersionName": "one"}, {"VersionName": "two", "DocumentVersion": "$DEFAULT"}]:
        fails("InvalidDocumentVersion", ssm.describe_document, Name=name, **selector)
    fails("DuplicateDocumentContent", ssm.update_document, Name=name, Content=echo("second"))
    fails("DuplicateDocumentVersionName", ssm.update_document, Name=name, Content=echo("third"), VersionName="two")
    fails("InvalidDocumentVersion", ssm.update_document, Name=name, Content=echo("third"), DocumentVersion="1")
    fails("InvalidDocumentVersion", ssm.update_document_default_version, Name=name, DocumentVersion="3")

    moved = ssm.update_document_default_version(Name=name, DocumentVersion="2")["Description"]
    assert moved == {"Name": name, "DefaultVersion": "2", "DefaultVersionName": "two"}
    assert prints("second")
    put("third")
    assert default() == echo("third")

    ssm.update_document_default_version(Name=name, DocumentVersion="1")
    assert ssm.update_document(Name=name, Content=echo("third"), DisplayName="Renamed")["DocumentDescription"]["DisplayName"] == "Renamed"
    put("fifth")
    assert default() == echo("first")
    versions = paginate(ssm, "list_document_versions", "DocumentVersions", size=2, Name=name)
    assert [(v["DocumentVersion"], v.get("VersionName"), v["IsDefaultVersion"]) for v in versions] == [
        ("5", None, False), ("4", None, False), ("3", None, False), ("2", "two", False), ("1", None, True)]


def test_invalid_requests(ssm, name):
    for code, text, request in [
        ("InvalidDocumentContent", "DocumentFormat TEXT", {"DocumentType": "ChangeCalendar"}),
        ("ValidationException", "TEXT", {"DocumentFormat": "TEXT"}),
        ("ValidationException", "Requires", {"Requires": [{"Name": "other"}]}),
        ("ValidationException", "reserved", {"Name": "AWS-Mine"}),
        ("InvalidDocumentContent", "DocumentFormat", {"Content": YAML}),
        ("InvalidDocumentContent", "mainSteps", {"Content": '{"schemaVersion": "2.2"}'}),
        ("InvalidDocumentSchemaVersion", "0.3", {"Content": '{"schemaVersion": "0.3"}'}),
        ("MaxDocumentSizeExceeded", "65536", {"Content": echo("x" * 65536)}),
    ]:
        assert text in fails(code, ssm.create_document, **{"Name": name, "Content": echo("x"), **request})
    ssm.create_document(Name=name, Content=echo("x"), VersionName="one")
    fails("DocumentAlreadyExists", ssm.create_document, Name=name, Content=echo("y"))
    assert "DocumentVersion" in fails("ValidationException", ssm.delete_document, Name=name, DocumentVersion="1")
    fails("InvalidDocument", ssm.get_document, Name=name + ":1")

    ssm.delete_document(Name=name)
    for call, more in [
        (ssm.get_document, {"DocumentVersion": "$LATEST"}), (ssm.describe_document, {}), (ssm.delete_document, {}), (ssm.list_document_versions, {}),
        (ssm.update_document, {"Content": echo("y")}), (ssm.update_document_default_version, {"DocumentVersion": "1"}),
        (ssm.describe_document_permission, {"PermissionType": "Share"}),
    ]:
        assert "does not exist" in fails("InvalidDocument", call, Name=name, **more)  # Terraform looks for these words
    again = ssm.create_document(Name=name, Content=echo("x"))["DocumentDescription"]
    assert (again["DocumentVersion"], again.get("VersionName")) == ("3", None)


def test_built_in_documents(ssm):
    shell = ssm.describe_document(Name="AWS-RunShellScript")["Document"]
    assert (shell["Owner"], shell["PlatformTypes"]) == ("Amazon", ["Linux", "MacOS"])
    assert hashlib.sha256(ssm.get_document(Name="AWS-RunShellScript")["Content"].encode()).hexdigest() == shell["Hash"]
    versions = ssm.list_document_versions(Name="AWS-RunPatchBaseline")["DocumentVersions"]
    assert [(v["DocumentVersion"], v["IsDefaultVersion"]) for v in versions] == [("4", False), ("3", False), ("2", False), ("1", True)]
    assert ssm.get_document(Name="AWS-RunPatchBaseline", DocumentVersion="$LATEST")["DocumentVersion"] == "4"
    assert listed(ssm, "AWS-RunP", {"Key": "Owner", "Values": ["Amazon"]}) == [
        "AWS-RunPatchBaseline", "AWS-RunPatchBaselineAssociation", "AWS-RunPatchBaselineWithHooks", "AWS-RunPowerShellScript"]
    assert listed(ssm, "AWS-", {"Key": "Owner", "Values": ["Self"]}) == []
    fails("InvalidDocument", ssm.get_document, Name="AWS-ConfigureDocker")
    fails("ValidationException", ssm.delete_document, Name="AWS-RunShellScript")


def test_filters(ssm, name):
    a, b = name + "-a", name + "-b"
    ssm.create_document(Name=a, Content=echo("a"), Tags=[{"Key": "team", "Value": "shop"}])
    ssm.create_document(Name=b, Content=YAML, DocumentFormat="YAML", TargetType="/AWS::EC2::Instance")
    for key, value, expected in [
        ("Owner", "Self", [a, b]), ("Owner", "Amazon", []), ("DocumentType", "Command", [a, b]), ("DocumentType", "Session", []),
        ("PlatformTypes", "MacOS", [a]), ("TargetType", "/AWS::EC2::Instance", [b]), ("tag:team", "shop", [a]), ("tag:team", "blog", []),
    ]:
        assert listed(ssm, name, {"Key": key, "Values": [value]}) == expected, (key, value)
    [found] = ssm.list_documents(DocumentFilterList=[{"key": "Name", "value": b}])["DocumentIdentifiers"]
    assert (found["Name"], found["DocumentFormat"], found["SchemaVersion"], found["DocumentVersion"]) == (b, "YAML", "2.2", "1")
    fails("InvalidFilterKey", ssm.list_documents, Filters=[{"Key": "Size", "Values": ["1"]}])


def test_narrow_roles(ssm, limited, name):
    mine, other = name + "-mine", name + "-other"
    ssm.create_document(Name=other, Content=echo("x"))
    writer = limited(f"--may DefineDocument --prefix {mine}")
    writer.create_document(Name=mine, Content=echo("x"))
    writer.update_document(Name=mine, Content=echo("y"))
    writer.update_document_default_version(Name=mine, DocumentVersion="2")
    fails("AccessDeniedException", writer.update_document, Name=other, Content=echo("y"))
    fails("AccessDeniedException", writer.delete_document, Name=other)

    runner = limited(f"--may SendCommand --label role=web --document {mine}")
    assert listed(runner, name) == [mine]
    assert runner.get_document(Name=mine)["Content"] == echo("y")
    fails("AccessDeniedException", runner.get_document, Name=other)
