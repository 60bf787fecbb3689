"""Package documents, and OpenTofu with the documents and settings that need more than the common fixtures."""

import hashlib
import io
import json
import pathlib
import shutil
import zipfile

import pytest

from conftest import Gateway, Shell, fails, unique

KEYS = {"AWS_ACCESS_KEY_ID": "own", "AWS_SECRET_ACCESS_KEY": "secret"}


def archive(folder, name, script):
    """Writes an archive, and returns its entry for a manifest's files."""
    data = io.BytesIO()
    with zipfile.ZipFile(data, "w") as z:
        z.writestr("install.sh", script)
    folder.mkdir(parents=True, exist_ok=True)
    (folder / name).write_bytes(data.getvalue())
    return {"checksums": {"sha256": hashlib.sha256(data.getvalue()).hexdigest()}}


def manifest(version, entry):
    return json.dumps({"schemaVersion": "2.0", "version": version, "packages": {"_any": {"_any": {"_any": {"file": "app.zip"}}}}, "files": {"app.zip": entry}})


def attach(key, value, **more):
    return {"Attachments": [{"Key": key, "Values": [value], **more}]}


@pytest.fixture
def with_s3(admin, s3):
    started = Gateway(Shell(admin.dir, {**admin.env, **KEYS}), ["--service", f"s3={s3[0]}", "--service-keys"])
    yield started.client()
    started.stop()


def test_package(ssm, with_s3, s3, ids):
    name, copy, bucket = unique("package"), unique("package"), s3[1] / "logs"
    one, two = archive(bucket / "v1", "app.zip", "echo installed-1"), archive(bucket, "other.zip", "echo 2")
    request = {"Name": name, "DocumentType": "Package", "Content": manifest("1.0", one)}
    assert "fleet package put" in fails("ValidationException", ssm.create_document, **request, **attach("SourceUrl", "s3://logs/v1"))
    for code, text, attachments in [
        ("InvalidDocumentContent", "no attachment", {}),
        ("InvalidDocumentContent", "s3://logs/v0/app.zip", attach("SourceUrl", "s3://logs/v0/")),
        ("InvalidDocumentContent", "SHA-256", attach("S3FileUrl", "s3://logs/other.zip", Name="app.zip")),
        ("ValidationException", "s3://BUCKET/KEY", attach("SourceUrl", "file:///logs")),
        ("ValidationException", "DOCUMENT/VERSION/FILE", attach("AttachmentReference", "app.zip")),
    ]:
        assert text in fails(code, with_s3.create_document, **request, **attachments)
    fails("InvalidDocument", ssm.describe_document, Name=name)

    # Only the bucket and key of the URL count: its host does not exist in this network.
    created = with_s3.create_document(**request, **attach("SourceUrl", "https://logs.s3.eu-north-1.amazonaws.com/v1"))["DocumentDescription"]
    assert (created["DocumentType"], created["Status"], created["AttachmentsInformation"]) == ("Package", "Active", [{"Name": "app.zip"}])
    assert created["Hash"] == hashlib.sha256(request["Content"].encode()).hexdigest()
    fails("DocumentAlreadyExists", ssm.create_document, **request)
    fails("DuplicateDocumentContent", ssm.update_document, Name=name, Content=request["Content"])
    fails("DuplicateDocumentVersionName", ssm.update_document, Name=name, Content=manifest("1.0", two))
    with_s3.update_document(Name=name, Content=manifest("2.0", two), VersionName="2.0", **attach("S3FileUrl", "s3://logs/other.zip", Name="app.zip"))
    assert ssm.get_document(Name=name)["Content"] == request["Content"]
    ssm.update_document_default_version(Name=name, DocumentVersion="2")
    got = ssm.get_document(Name=name)
    assert (got["VersionName"], got["Content"]) == ("2.0", manifest("2.0", two))
    assert got["AttachmentsContent"] == [{"Name": "app.zip", "Size": (bucket / "other.zip").stat().st_size, "Hash": two["checksums"]["sha256"], "HashType": "Sha256"}]
    assert ssm.get_document(Name=name, VersionName="1.0")["DocumentVersion"] == "1"

    ssm.create_document(**{**request, "Name": copy}, **attach("AttachmentReference", f"{name}/1/app.zip"))
    listed = ssm.list_documents(Filters=[{"Key": "DocumentType", "Values": ["Package"]}])["DocumentIdentifiers"]
    assert {name: "2", copy: "1"}.items() <= {d["Name"]: d["DocumentVersion"] for d in listed}.items()
    sent = ssm.send_command(InstanceIds=[ids["node05"]], DocumentName="AWS-ConfigureAWSPackage", Parameters={"action": ["Install"], "name": [copy]})
    invocation = {"CommandId": sent["Command"]["CommandId"], "InstanceId": ids["node05"]}
    ssm.get_waiter("command_executed").wait(**invocation, WaiterConfig={"Delay": 0.2, "MaxAttempts": 300})
    assert "installed-1" in ssm.get_command_invocation(**invocation)["StandardOutputContent"]
    ssm.modify_document_permission(Name=name, PermissionType="Share", AccountIdsToRemove=["123456789012"])
    assert "AccountIdsToAdd" in fails("ValidationException", ssm.modify_document_permission, Name=name, PermissionType="Share", AccountIdsToAdd=["All"])
    for one in name, copy:
        ssm.delete_document(Name=one)
        fails("InvalidDocument", ssm.get_document, Name=one)
    assert "Attachments" in fails("ValidationException", ssm.create_document, Name=name, DocumentType="Session", **attach("SourceUrl", "s3://logs"),
                                  Content='{"schemaVersion": "1.0", "sessionType": "Standard_Stream"}')


RESOURCES = """
resource "aws_ssm_document" "preferences" {
  name          = "SSM-SessionManagerRunShell"
  document_type = "Session"
  tags          = { Team = var.updated ? "platform" : "shop" }
  content = jsonencode({
    schemaVersion = "1.0"
    sessionType   = "Standard_Stream"
    inputs        = { s3BucketName = "", kmsKeyId = null, idleSessionTimeout = var.updated ? 30 : 20, shellProfile = { linux = "", windows = "" } }
  })
}

resource "aws_ssm_document" "tunnel" {
  name            = "tofu-tunnel"
  document_type   = "Session"
  document_format = "YAML"
  target_type     = "/AWS::EC2::Instance"
  version_name    = var.updated ? "two" : "one"
  content         = yamlencode({ schemaVersion = "1.0", sessionType = "Port", properties = { portNumber = var.updated ? 5433 : 5432 } })
}

resource "aws_ssm_document" "package" {
  name          = "tofu-package"
  document_type = "Package"
  content       = file(var.updated ? "2.json" : "1.json")
  attachments_source {
    key    = "SourceUrl"
    values = [var.updated ? "s3://logs/2" : "s3://logs/1"]
  }
}

resource "aws_ssm_service_setting" "sharing" {
  setting_id    = "arn:aws:ssm:eu-north-1:000000000000:servicesetting/ssm/documents/console/public-sharing-permission"
  setting_value = "Disable"
}
"""


def test_documents_in_tofu(admin, ssm, s3, tmp_path):
    shutil.copy(pathlib.Path(__file__).parent / "terraform/main.tf", tmp_path)
    (tmp_path / "documents.tf").write_text(RESOURCES)
    for version in "12":
        (tmp_path / f"{version}.json").write_text(manifest(version, archive(s3[1] / "logs" / version, "app.zip", "echo " + version)))
    [provider] = pathlib.Path(shutil.which("tofu")).resolve().parents[1].glob("plugins/*/hashicorp/aws/*/*/")
    (tmp_path / "tofurc").write_text('provider_installation { \n dev_overrides { "hashicorp/aws" = "%s" } \n }' % provider)
    shell = Shell(tmp_path, {**admin.env, **KEYS, "TF_CLI_CONFIG_FILE": "tofurc", "TF_CLI_ARGS": "-no-color"})

    def tofu(arguments):
        return shell.run(f"fleet aws --service s3={s3[0]} --service-keys -- tofu {arguments}", timeout=600)

    tofu("apply -auto-approve")
    assert "0 added, 3 changed, 0 destroyed" in tofu("apply -auto-approve -var updated=true")
    tofu("plan -detailed-exitcode -var updated=true")
    assert json.loads(ssm.get_document(Name="tofu-package")["Content"])["version"] == "2"
    assert "4 destroyed" in tofu("destroy -auto-approve -var updated=true")
