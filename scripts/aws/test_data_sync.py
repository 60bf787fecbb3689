"""Resource data sync. The source is SSM's guide, "Walkthrough: Use Resource Data Sync to aggregate inventory data"."""

import json

from conftest import fails, paginate, unique, until


def test_data_sync_copies_the_inventory(admin, ssm, ids, s3, limited):
    endpoint, folder = s3
    bucket, host = unique("bucket"), ids["node02"]

    def request(name):
        return {"SyncName": name, "S3Destination": {"BucketName": "logs", "Prefix": name, "Region": "eu-north-1", "SyncFormat": "JsonSerDe"}}

    def syncs():
        return paginate(ssm, "list_resource_data_sync", "ResourceDataSyncItems")

    def uploaded(prefix, kind):
        files = (folder / "logs" / prefix / kind).glob("accountid=*/region=*/resourcetype=ManagedInstanceInventory/*.json")
        return {f.stem: [json.loads(line) for line in f.read_text().splitlines()] for f in files}

    assert "fleet notify put" in fails("ResourceDataSyncInvalidConfigurationException", ssm.create_resource_data_sync, **request("all"))
    admin.run(f"fleet param put /{bucket}/key --secret", input="secret")
    sink = f"--s3-endpoint {endpoint} --s3-access-key own --s3-secret-key /{bucket}/key"
    admin.run(f"fleet notify put {bucket} --s3 s3://logs {sink}")
    captured = "2026-01-02T03:04:05Z"
    ssm.put_inventory(InstanceId=host, Items=[{"TypeName": "Custom:Synced", "SchemaVersion": "1.0", "CaptureTime": captured, "Content": [{"Room": "B12"}]}])

    # Creating a sync does not lend the bucket's key to someone who cannot read it.
    fails("AccessDeniedException", limited("--may DefineNotification,Read").create_resource_data_sync, **request("all"))

    ssm.create_resource_data_sync(**request("all"))
    fails("ResourceDataSyncAlreadyExistsException", ssm.create_resource_data_sync, **request("all"))
    admin.run(f"fleet notify put by-cli --s3 s3://logs/by-cli {sink} --s3-inventory")
    until(lambda: [s["LastStatus"] for s in syncs()] == ["Successful"] * 2, "the first passes")
    assert syncs()[0]["S3Destination"] == request("all")["S3Destination"]
    assert uploaded("all", "Custom:Synced") == {host: [{"Room": "B12", "resourceId": host, "captureTime": captured, "schemaVersion": "1.0"}]}
    assert uploaded("by-cli", "AWS:InstanceInformation")[host][0]["PlatformType"] == "Linux"

    # An owner who is limited by labels uploads only those hosts.
    rules = [{"Operations": ["DefineNotification"]}, {"Operations": ["GetSecrets"], "Paths": [f"/{bucket}"]},
             {"Operations": ["Read"], "Labels": {"role": "db"}}]
    (admin.dir / "db-sync.json").write_text(json.dumps({"Rules": rules}))
    limited("--file db-sync.json").create_resource_data_sync(**request("db"))
    until(lambda: [s["LastStatus"] for s in syncs()] == ["Successful"] * 3, "the limited owner's pass")
    assert {f.stem for f in (folder / "logs" / "db").rglob("*.json")} == {ids["node04"]}

    fails("ResourceDataSyncNotFoundException", ssm.delete_resource_data_sync, SyncName=bucket)
    for name in ["all", "by-cli", "db"]:
        ssm.delete_resource_data_sync(SyncName=name)
    assert syncs() == []
    ssm.delete_inventory(TypeName="Custom:Synced")
    admin.run(f"fleet notify rm {bucket}; fleet param rm /{bucket}/key")
