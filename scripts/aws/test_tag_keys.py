"""Tag keys that are not valid label keys."""

import pytest

from conftest import fails, unique

TAGS = {"Cost Center": "7", "team:owner": "ann", "tag/Cost_20Center": "other"}
LIST = [{"Key": key, "Value": value} for key, value in TAGS.items()]


def as_dict(tags):
    return {t["Key"]: t["Value"] for t in tags}


@pytest.fixture
def tagged(ssm, ids):
    resource = {"ResourceType": "ManagedInstance", "ResourceId": ids["node04"]}
    ssm.add_tags_to_resource(**resource, Tags=LIST)
    yield resource
    ssm.remove_tags_from_resource(**resource, TagKeys=list(TAGS))
    assert as_dict(ssm.list_tags_for_resource(**resource)["TagList"]) == {"env": "dev", "role": "db"}


def test_nodes_and_activations(admin, ssm, ids, tagged):
    assert as_dict(ssm.list_tags_for_resource(**tagged)["TagList"]) == {"env": "dev", "role": "db", **TAGS}
    assert admin.run("fleet node ls --label tag/Cost_20Center=7 -o name") == ids["node04"] + "\n"
    [node] = ssm.describe_instance_information(Filters=[{"Key": "tag:team:owner", "Values": ["ann"]}])["InstanceInformationList"]
    assert node["InstanceId"] == ids["node04"]
    assert as_dict(ssm.list_inventory_entries(InstanceId=ids["node04"], TypeName="AWS:Tag")["Entries"]).items() >= TAGS.items()
    for keys in [["aws:team"], ["PatchGroup", "Patch Group"], ["a:" * 40]]:
        fails("ValidationException", ssm.add_tags_to_resource, **tagged, Tags=[{"Key": key, "Value": "x"} for key in keys])

    for tags in [LIST, LIST + [{"Key": "PatchGroup", "Value": "a"}]]:
        id = ssm.create_activation(IamRole="role", Tags=tags)["ActivationId"]
        [shown] = ssm.describe_activations(Filters=[{"FilterKey": "ActivationIds", "FilterValues": [id]}])["ActivationList"]
        ssm.delete_activation(ActivationId=id)
        assert as_dict(shown["Tags"]) == as_dict(tags)


def test_targets(ssm, ids, tagged):
    script = {"Parameters": {"commands": ["true"]}}
    window = ssm.create_maintenance_window(Name=unique("keys"), Schedule="rate(7 days)", Duration=2, Cutoff=1, AllowUnassociatedTargets=False)["WindowId"]
    for key, value in [("tag:Cost Center", "7"), ("tag-key", "team:owner"), ("instanceids", ids["node04"])]:
        targets = [{"Key": key, "Values": [value]}]
        command = ssm.send_command(DocumentName="AWS-RunShellScript", Targets=targets, **script)["Command"]
        assert (command["TargetCount"], command["Targets"]) == (1, [{"Key": key.replace("instanceids", "InstanceIds"), "Values": [value]}])

        id = ssm.register_target_with_maintenance_window(WindowId=window, ResourceType="INSTANCE", Targets=targets)["WindowTargetId"]
        [shown] = ssm.describe_maintenance_window_targets(WindowId=window, Filters=[{"Key": "WindowTargetId", "Values": [id]}])["Targets"]
        assert shown["Targets"] == targets

        id = ssm.create_association(Name="AWS-RunShellScript", Targets=targets, **script)["AssociationDescription"]["AssociationId"]
        shown = ssm.describe_association(AssociationId=id)["AssociationDescription"]
        ssm.delete_association(AssociationId=id)
        assert shown["Targets"] == targets
    ssm.delete_maintenance_window(WindowId=window)


def test_a_role_limited_to_an_escaped_label(ssm, limited, ids, tagged):
    narrow = limited("--may Read,AddTagsToResource --label tag/Cost_20Center=7")
    assert [n["InstanceId"] for n in narrow.describe_instance_information()["InstanceInformationList"]] == [ids["node04"]]
    fails("AccessDeniedException", narrow.add_tags_to_resource, **tagged, Tags=[{"Key": "Cost Center", "Value": "8"}])
    narrow.add_tags_to_resource(**tagged, Tags=[{"Key": "tag/Cost_20Center", "Value": "8"}])
    assert as_dict(ssm.list_tags_for_resource(**tagged)["TagList"])["Cost Center"] == "7"
