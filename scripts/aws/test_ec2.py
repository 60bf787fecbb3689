"""EC2's DescribeInstances."""

from conftest import Gateway, Shell, fails, unique, until


def instances(ec2, filters={}, **request):
    found = ec2.describe_instances(Filters=[{"Name": name, "Values": values} for name, values in filters.items()], **request)
    return {i["PrivateDnsName"]: i for r in found["Reservations"] for i in r["Instances"]}


def test_instances(gateway, ids):
    ec2 = gateway.client("ec2", region_name="eu-west-1")
    assert [r["RegionName"] for r in ec2.describe_regions()["Regions"]] == ["eu-west-1"]
    db = until(lambda: instances(ec2, {"platform-details": ["Linux*"]}, InstanceIds=[ids["node04"]]), "the inventory")["node04"]
    assert db == {**db, "InstanceId": ids["node04"], "State": {"Code": 16, "Name": "running"}, "Placement": {"AvailabilityZone": "eu-west-1a"},
                  "Tags": [{"Key": "env", "Value": "dev"}, {"Key": "role", "Value": "db"}]}
    assert db["Architecture"] in ["x86_64", "arm64"] and db["PrivateIpAddress"].startswith("127.") and db["LaunchTime"].year > 2020
    assert sorted(instances(ec2, {"tag:role": ["w?b"], "instance-state-name": ["running"]})) == ["node02", "node03"]
    assert instances(ec2, {"platform": ["windows"]}) == {}

    assert "vpc-id" in fails("InvalidParameterValue", instances, ec2=ec2, filters={"vpc-id": ["a"]})
    assert "'i-12345678' does not exist" in fails("InvalidInstanceID.NotFound", ec2.describe_instances, InstanceIds=[ids["node01"], "i-12345678"])
    fails("InvalidInstanceID.Malformed", ec2.describe_instances, InstanceIds=["node01"])
    fails("InvalidPaginationToken", ec2.describe_instances, NextToken="x")
    fails("DryRunOperation", ec2.describe_instances, DryRun=True)
    fails("InvalidAction", ec2.stop_instances, InstanceIds=[ids["node01"]])
    fails("AuthFailure", gateway.client("ec2", aws_secret_access_key="wrong").describe_instances)


def test_an_offline_host(admin, gateway, ssm, ids, tmp_path):
    ec2, name = gateway.client("ec2"), unique("offline")
    admin.run(f"fleet activation create --token-file {tmp_path}/token; fleet join --enroll-only --token-file {tmp_path}/token --data-dir {tmp_path}/data "
              f"--node-name {name} --listen 127.0.0.1:17799 --advertise 127.0.0.1:17799")
    [offline] = instances(ec2, {"instance-state-name": ["pending"]}).values()
    try:
        assert offline["PrivateDnsName"] == name
        for type, values, want in [("Equal", ["ConnectionLost"], [offline["InstanceId"]]), ("Equal", ["active"], ids.values()), ("Equal", ["Terminated"], []),
                                   ("NotEqual", ["Terminated", "Stopped", "ConnectionLost"], ids.values())]:
            found = ssm.get_inventory(Filters=[{"Key": "AWS:InstanceInformation.InstanceStatus", "Type": type, "Values": values}])["Entities"]
            assert [e["Id"] for e in found] == sorted(want)
        [counts] = ssm.get_inventory(Aggregators=[{"Expression": "AWS:InstanceInformation.InstanceStatus"}])["Entities"]
        assert {c["InstanceStatus"]: c["Count"] for c in counts["Data"]["AWS:InstanceInformation"]["Content"]} == {"Active": "5", "ConnectionLost": "1"}
        pages = list(ec2.get_paginator("describe_instances").paginate(PaginationConfig={"PageSize": 5}))
        assert [len(page["Reservations"]) for page in pages] == [5, 1]
        assert {r["Instances"][0]["InstanceId"] for page in pages for r in page["Reservations"]} == {offline["InstanceId"], *ids.values()}
    finally:
        ssm.deregister_managed_instance(InstanceId=offline["InstanceId"])


def test_roles_limit_instances(admin, ids):
    name = unique("web")
    admin.run(f"fleet role put {name} --may Read --label role=web --voters; fleet operator add {name} --role {name} --new {name}.key")
    narrow = Gateway(Shell(admin.dir, {**admin.env, "FLEET_CREDENTIAL": str(admin.dir / f"{name}.key")}))
    try:
        ec2 = narrow.client("ec2")
        assert sorted(instances(ec2)) == ["node02", "node03"]
        fails("UnauthorizedOperation", ec2.describe_instances, InstanceIds=[ids["node04"]])
    finally:
        narrow.stop()
