import datetime
import socket

from conftest import fails, paginate, unique, until

UNKNOWN = "mi-0123456789abcdef0"


def names(ssm, **filters):
    listed = paginate(ssm, "describe_instance_information", "InstanceInformationList", Filters=[{"Key": k, "Values": v} for k, v in filters.items()])
    return sorted(n["Name"] for n in listed)


def describe(ssm, id):
    [node] = ssm.describe_instance_information(Filters=[{"Key": "InstanceIds", "Values": [id]}])["InstanceInformationList"]
    return node


def activations(ssm, **filters):
    return paginate(ssm, "describe_activations", "ActivationList", Filters=[{"FilterKey": k, "FilterValues": v} for k, v in filters.items()])


def test_platforms_and_filters(admin, ssm, ids):
    everyone = sorted(ids)
    until(lambda: names(ssm, PlatformTypes=["Linux"], PingStatus=["Online"]) == everyone, "the inventory of all hosts")
    node = describe(ssm, ids["node04"])
    [[name, version]] = admin.json("fleet query \"SELECT PlatformName, PlatformVersion FROM instance WHERE node = 'node04'\"")["Rows"]
    assert (node["PlatformType"], node["PlatformName"], node["PlatformVersion"]) == ("Linux", name, version)
    assert (node["ResourceType"], node["SourceId"], node["ComputerName"]) == ("ManagedInstance", ids["node04"], socket.gethostname())

    assert names(ssm, **{"tag:role": ["web"]}) == names(ssm, PlatformType=["Linux"], **{"tag:role": ["web"]}) == ["node02", "node03"]
    assert names(ssm, **{"tag-key": ["role"]}) == ["node02", "node03", "node04"]
    assert names(ssm, SourceIds=[ids["node02"]], PlatformTypes=["Linux", "MacOS"]) == ["node02"]
    assert names(ssm, SourceTypes=["AWS::SSM::ManagedInstance"], AgentVersion=[node["AgentVersion"]]) == everyone
    for nothing in [{"PlatformTypes": ["Windows"]}, {"SourceTypes": ["AWS::IoT::Thing"]}, {"ResourceType": ["EC2Instance"]}, {"InstanceIds": [UNKNOWN]}]:
        assert names(ssm, **nothing) == []
    legacy = [{"key": "InstanceIds", "valueSet": [ids["node04"]]}]
    assert [n["Name"] for n in ssm.describe_instance_information(InstanceInformationFilterList=legacy)["InstanceInformationList"]] == ["node04"]

    for code, key, value in [("InvalidFilterKey", "Colour", "red"), ("InvalidInstanceInformationFilterValue", "PingStatus", "Up"), ("InvalidInstanceId", "InstanceIds", "node04")]:
        fails(code, ssm.describe_instance_information, Filters=[{"Key": key, "Values": [value]}])
    fails("ValidationException", ssm.describe_instance_information, InstanceInformationFilterList=legacy, Filters=[{"Key": "tag-key", "Values": ["a"]}])
    fails("InvalidNextToken", ssm.describe_instance_information, NextToken="x")
    assert [ssm.get_connection_status(Target=id)["Status"] for id in [ids["node02"], UNKNOWN]] == ["connected", "notconnected"]


def test_filter_by_association_status(admin, ssm):
    name = unique("status")
    admin.run(f"fleet state put {name} --node node05 --document AWS-RunShellScript --param commands=true --detach")
    try:
        until(lambda: names(ssm, AssociationStatus=["Success"]) == ["node05"], "the association's result")
        assert names(ssm, AssociationStatus=["Failed", "Pending"]) == []
    finally:
        admin.run(f"fleet state rm {name}")


def test_activations(admin, ssm):
    role, expires = unique("role"), (datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=2)).replace(microsecond=0)
    full = {"DefaultInstanceName": unique("web"), "Description": "Köln", "RegistrationLimit": 7, "ExpirationDate": expires, "Tags": [{"Key": "PatchGroup", "Value": "a"}]}
    made = [ssm.create_activation(IamRole=role, **request)["ActivationId"] for request in [full, {}]]
    listed = {a["ActivationId"]: a for a in activations(ssm, IamRole=[role])}
    assert sorted(listed) == sorted(made)
    first, second = (listed[id] for id in made)
    assert first == {**full, "ActivationId": made[0], "IamRole": role, "RegistrationsCount": 0, "Expired": False, "CreatedDate": first["CreatedDate"]}
    assert (second["RegistrationLimit"], round((second["ExpirationDate"] - second["CreatedDate"]).total_seconds())) == (1, 86400)
    assert activations(ssm, DefaultInstanceName=[full["DefaultInstanceName"]]) == [first]

    made.append(admin.json("fleet activation create --label PatchGroup=b")["ActivationId"])
    assert [a["Tags"] for a in activations(ssm, ActivationIds=made[2:])] == [[{"Key": "Patch Group", "Value": "b"}]]
    for id in made:
        ssm.delete_activation(ActivationId=id)
    fails("InvalidActivation", ssm.delete_activation, ActivationId=made[0])

    assert "aws:team" in fails("ValidationException", ssm.create_activation, IamRole=role, Tags=[{"Key": "aws:team", "Value": "7"}])
    fails("ValidationException", ssm.create_activation, IamRole=role, Tags=[{"Key": k, "Value": "a"} for k in ["PatchGroup", "Patch Group"]])
    for date in [0, expires + datetime.timedelta(days=29)]:
        fails("InvalidParameters", ssm.create_activation, IamRole=role, ExpirationDate=date)
    assert activations(ssm, IamRole=[role]) == []


def check_patching(admin, ssm, group):
    """The group's hosts run no agent, so nothing is installed on this machine."""
    admin.run(f"fleet baseline put --name {group} -", input=f"kind: baseline\nOperatingSystem: DEBIAN\nPatchGroups: [{group}]\nApprovedPatches: [absent]\n")
    try:
        request = {"DocumentName": "AWS-RunPatchBaseline", "Targets": [{"Key": "tag:Patch Group", "Values": [group]}],
                   "Parameters": {"Operation": ["Install"], "RebootOption": ["NoReboot"], "SnapshotId": [""]}}
        command = ssm.send_command(**request)["Command"]
        ssm.cancel_command(CommandId=command["CommandId"])
        assert command == {**command, **request, "TargetCount": 3, "MaxConcurrency": "50", "MaxErrors": "0"}
        [carried] = admin.json(f"fleet command show {command['CommandId']}")["Command"]["Parameters"]["Baselines"]
        assert carried.startswith(group + ":1\n")
    finally:
        admin.run(f"fleet baseline rm --force {group}")


def test_join_and_deregister(admin, ssm, ids, tmp_path):
    role, group = unique("role"), unique("group")
    made = ssm.create_activation(IamRole=role, RegistrationLimit=3, Tags=[{"Key": "Patch Group", "Value": group}])
    id, code = made["ActivationId"], made["ActivationCode"]
    assert 20 <= len(code) <= 250
    (tmp_path / "code").write_text(code + "\n")

    def join(n, flags):
        return f"fleet join --enroll-only --node-name joined{n} --data-dir {tmp_path}/{n} --listen 127.0.0.1:1779{n} --advertise 127.0.0.1:1779{n} {flags}"

    try:
        assert "requires --activation-id" in admin.run(f"! {join(1, '--token-file -')} 2>&1", input=code)
        admin.run(join(1, f"--activation-id {id} --token-file {tmp_path}/code"))
        admin.run(join(2, f"--activation-id {id} --token-file -"), input=code)
        admin.run(f"FLEET_TOKEN=$(cat {tmp_path}/code) " + join(3, f"--activation-id {id}"))
        assert [(a["RegistrationsCount"], a["Tags"]) for a in activations(ssm, ActivationIds=[id])] == [(3, [{"Key": "Patch Group", "Value": group}])]
    finally:
        ssm.delete_activation(ActivationId=id)
        joined = admin.run(f"fleet node ls --label PatchGroup={group} -o name").split()
    try:
        assert names(ssm) == sorted([*ids, "joined1", "joined2", "joined3"])  # two pages
        for key, value in {"IamRole": role, "ActivationIds": id, "tag:Patch Group": group}.items():
            assert names(ssm, **{key: [value]}) == ["joined1", "joined2", "joined3"]
        node = describe(ssm, joined[0])
        assert (node["IamRole"], node["PingStatus"], "PlatformType" in node) == (role, "Inactive", False)
        assert ssm.get_connection_status(Target=joined[0])["Status"] == "notconnected"
        assert "not online" in fails("InvalidInstanceId", ssm.send_command, InstanceIds=joined, DocumentName="AWS-RunShellScript", Parameters={"commands": ["true"]})
        fails("TargetNotConnected", ssm.start_session, Target=joined[0])
        check_patching(admin, ssm, group)
    finally:
        for node in joined:
            ssm.deregister_managed_instance(InstanceId=node)
    assert names(ssm) == sorted(ids)
    for gone in [joined[0], UNKNOWN]:
        fails("InvalidInstanceId", ssm.deregister_managed_instance, InstanceId=gone)
    assert "voter" in fails("ValidationException", ssm.deregister_managed_instance, InstanceId=ids["node01"])


def test_a_narrow_role(ssm, limited, ids):
    web = limited("--may Read --may CreateActivation --may DeleteActivation --label role=web --voters")
    until(lambda: names(web, PlatformTypes=["Linux"]) == ["node02", "node03"], "the inventory of the web hosts")
    assert describe(web, ids["node02"])["PlatformType"] == "Linux"
    fails("AccessDeniedException", web.get_connection_status, Target=ids["node04"])
    fails("AccessDeniedException", web.deregister_managed_instance, InstanceId=ids["node02"])
    fails("AccessDeniedException", web.create_activation, IamRole="r", Tags=[{"Key": "role", "Value": "db"}])
    web.delete_activation(ActivationId=web.create_activation(IamRole="r", Tags=[{"Key": "role", "Value": "web"}])["ActivationId"])
