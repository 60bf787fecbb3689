"""Baselines, patch groups and defaults."""

import concurrent.futures
import json
import platform
import urllib.error
import urllib.request

import botocore.exceptions
import pytest

from conftest import fails, paginate, unique

NO_FILTERS = {"PatchFilters": []}
DEBIAN_DEFAULT = "AWS-DebianDefaultPatchBaseline"


def group(**filters):
    return {"PatchFilters": [{"Key": key, "Values": values} for key, values in filters.items()]}


def where(**filters):
    return [{"Key": key, "Values": [value]} for key, value in filters.items()]


def content(response):
    return {k: v for k, v in response.items() if k not in ("ResponseMetadata", "CreatedDate", "ModifiedDate")}


def id_of(ssm, name):
    [found] = ssm.describe_patch_baselines(Filters=where(NAME_PREFIX=name))["BaselineIdentities"]
    return found["BaselineId"]


@pytest.fixture
def create(admin, ssm):
    """create() returns the ID of a new baseline. All new baselines are removed afterwards."""
    before = set(admin.run("fleet baseline ls -o name").split())
    yield lambda **fields: ssm.create_patch_baseline(**{"Name": unique("baseline"), "OperatingSystem": "DEBIAN", **fields})["BaselineId"]
    if new := set(admin.run("fleet baseline ls -o name").split()) - before:
        admin.run("fleet baseline rm --force " + " ".join(new))


def test_life_of_a_baseline(admin, ssm, create, tmp_path):
    name = unique("rocky")
    fields = {
        "Name": name, "OperatingSystem": "ROCKY_LINUX", "Description": "Köln <web>", "GlobalFilters": group(PRODUCT=["RockyLinux9*"]),
        "ApprovalRules": {"PatchRules": [
            {"PatchFilterGroup": group(CLASSIFICATION=["Security"]), "ApproveAfterDays": 0, "ComplianceLevel": "CRITICAL", "EnableNonSecurity": False},
            {"PatchFilterGroup": group(SEVERITY=["Low", "None"]), "ApproveUntilDate": "2026-12-31", "ComplianceLevel": "UNSPECIFIED", "EnableNonSecurity": True}]},
        "ApprovedPatches": ["tzdata"], "ApprovedPatchesComplianceLevel": "HIGH", "ApprovedPatchesEnableNonSecurity": True,
        "RejectedPatches": ["kernel*"], "RejectedPatchesAction": "BLOCK", "AvailableSecurityUpdatesComplianceStatus": "COMPLIANT"}
    request = {**fields, "ClientToken": name, "Tags": [{"Key": "team", "Value": "web"}]}
    id = create(**request)
    assert create(**request) == id
    fails("IdempotentParameterMismatch", create, **{**request, "Description": "other"})
    fields |= {"BaselineId": id, "Sources": []}
    assert content(ssm.get_patch_baseline(BaselineId=f"arn:aws:ssm:eu-north-1:000000000000:patchbaseline/{id}")) == {**fields, "PatchGroups": []}
    assert ssm.list_tags_for_resource(ResourceType="PatchBaseline", ResourceId=id)["TagList"] == request["Tags"]

    ssm.update_patch_baseline(BaselineId=id, Name=name + "-new", RejectedPatches=["kernel*"])
    ssm.register_patch_baseline_for_patch_group(BaselineId=id, PatchGroup=name)
    assert content(ssm.update_patch_baseline(BaselineId=id, RejectedPatches=[])) == {**fields, "Name": name + "-new", "RejectedPatches": []}
    stored = admin.json(f"fleet baseline show {name}")
    assert stored["Version"] == 3  # a new name makes no scan stale
    admin.run(f"fleet export {tmp_path}/all; mkdir {tmp_path}/one; find {tmp_path}/all -name '{name}.*' -exec cp {{}} {tmp_path}/one \\; ; fleet apply --strict=false --wait=false {tmp_path}/one")
    assert [f.read_text() for f in (tmp_path / "one").iterdir()] == [stored["Content"]]
    assert admin.json(f"fleet baseline show {name}") == stored

    fails("ValidationException", ssm.update_patch_baseline, BaselineId=id, Replace=True)
    ssm.update_patch_baseline(BaselineId=id, Name=name, Replace=True)
    assert content(ssm.get_patch_baseline(BaselineId=id)) == {
        "BaselineId": id, "Name": name, "OperatingSystem": "ROCKY_LINUX", "PatchGroups": [name], "GlobalFilters": NO_FILTERS, "ApprovalRules": {"PatchRules": []},
        "ApprovedPatches": [], "ApprovedPatchesComplianceLevel": "UNSPECIFIED", "ApprovedPatchesEnableNonSecurity": False, "Sources": [],
        "RejectedPatches": [], "RejectedPatchesAction": "ALLOW_AS_DEPENDENCY", "AvailableSecurityUpdatesComplianceStatus": "COMPLIANT"}

    fails("ResourceInUseException", ssm.delete_patch_baseline, BaselineId=id)
    ssm.deregister_patch_baseline_for_patch_group(BaselineId=id, PatchGroup=name)
    for _ in range(2):
        assert ssm.delete_patch_baseline(BaselineId=id)["BaselineId"] == id
    fails("DoesNotExistException", ssm.get_patch_baseline, BaselineId=id)
    fails("DoesNotExistException", ssm.update_patch_baseline, BaselineId=id, Description="x")
    fails("InvalidResourceId", ssm.deregister_patch_baseline_for_patch_group, BaselineId=id, PatchGroup=name)


def test_windows_is_the_default_system(admin, ssm, create):
    filters = group(PATCH_SET=["APPLICATION"], PRODUCT_FAMILY=["Office"], MSRC_SEVERITY=["Critical"])
    own = ssm.create_patch_baseline(Name=unique("windows"), GlobalFilters=filters)["BaselineId"]
    got = ssm.get_patch_baseline(BaselineId=own)
    assert (got["OperatingSystem"], got["GlobalFilters"]) == ("WINDOWS", filters)

    default, applications = id_of(ssm, "AWS-DefaultPatchBaseline"), id_of(ssm, "AWS-WindowsPredefinedPatchBaseline-OS-App")
    assert ssm.get_default_patch_baseline()["BaselineId"] == default
    for id in [applications, own, applications, default]:
        ssm.register_default_patch_baseline(BaselineId=id)
        ssm.register_patch_baseline_for_patch_group(BaselineId=applications, PatchGroup="office")
        assert ssm.get_patch_baseline_for_patch_group(PatchGroup="office")["BaselineId"] == applications
        ssm.deregister_patch_baseline_for_patch_group(BaselineId=applications, PatchGroup="office")
        assert ssm.get_default_patch_baseline()["BaselineId"] == id
        listed = ssm.describe_patch_baselines(Filters=where(OPERATING_SYSTEM="WINDOWS"))["BaselineIdentities"]
        assert (len(listed), [b["BaselineId"] for b in listed if b["DefaultBaseline"]]) == (4, [id])
    assert "AWS-Windows" not in admin.run("fleet baseline ls -o name")


@pytest.mark.parametrize("system, name", [
    ("AMAZON_LINUX", "AWS-AmazonLinuxDefaultPatchBaseline"), ("MACOS", "AWS-MacOSDefaultPatchBaseline"), ("RASPBIAN", "AWS-DefaultRaspbianPatchBaseline")])
def test_other_systems(ssm, create, system, name):
    [predefined] = ssm.describe_patch_baselines(Filters=where(OWNER="AWS", NAME_PREFIX="AWS-", OPERATING_SYSTEM=system))["BaselineIdentities"]
    assert (predefined["BaselineName"], predefined["DefaultBaseline"]) == (name, True)
    own = create(OperatingSystem=system)
    ssm.register_patch_baseline_for_patch_group(BaselineId=own, PatchGroup="lab")
    for id in [own, predefined["BaselineId"]]:
        ssm.register_default_patch_baseline(BaselineId=id)
        assert ssm.get_default_patch_baseline(OperatingSystem=system)["BaselineId"] == id
        assert ssm.get_patch_baseline_for_patch_group(OperatingSystem=system, PatchGroup="lab")["BaselineId"] == own


def test_every_system_has_a_predefined_baseline(ssm):
    for system in ssm.meta.service_model.shape_for("OperatingSystem").enum:
        assert ssm.get_default_patch_baseline(OperatingSystem=system)["OperatingSystem"] == system


def test_fields_without_effect_are_stored_with_a_warning(create, logged):
    (ssm, warnings), id = logged, create()
    sources = [{"Name": "mirror", "Products": ["Debian12"], "Configuration": "deb copy:/mirror stable main"}]
    for warning, field, value in [
        ("configured repositories", "Sources", sources), ("only approved patches", "AvailableSecurityUpdatesComplianceStatus", "NON_COMPLIANT"),
        ("have no SEVERITY", "GlobalFilters", group(SEVERITY=["Critical"])),
    ]:
        assert ssm.update_patch_baseline(BaselineId=id, **{field: value})[field] == value
        assert warning in warnings()
    assert ssm.get_patch_baseline(BaselineId=id)["Sources"] == ssm.get_patch_baseline(BaselineId=create(Sources=sources))["Sources"] == sources
    replaced = ssm.update_patch_baseline(BaselineId=id, Name="replaced", Replace=True)
    assert (replaced["Sources"], replaced["AvailableSecurityUpdatesComplianceStatus"]) == ([], "COMPLIANT")
    ssm.update_patch_baseline(BaselineId=create(OperatingSystem="MACOS"), Description="laptops")
    assert "cannot patch MACOS" in warnings()


def test_invalid_changes_are_rejected(ssm, create):
    assert "MSRC_SEVERITY" in fails("ValidationException", create, GlobalFilters=group(MSRC_SEVERITY=["Critical"]))
    id = create()
    fails("ValidationException", ssm.register_patch_baseline_for_patch_group, BaselineId=id, PatchGroup="web ")
    fails("ValidationException", ssm.update_patch_baseline, BaselineId=id_of(ssm, DEBIAN_DEFAULT), Description="x")
    fails("ValidationException", ssm.delete_patch_baseline, BaselineId=id_of(ssm, DEBIAN_DEFAULT))


def test_non_security_is_returned_as_sent(create, logged):
    (ssm, warnings), field = logged, "ApprovedPatchesEnableNonSecurity"
    id = create(ApprovedPatches=["tzdata"])
    assert ssm.get_patch_baseline(BaselineId=id)[field] is False
    for fields, want, warns in [({"ApprovedPatches": ["vim"]}, False, True), ({field: True}, True, False), ({"ApprovedPatches": []}, True, False),
                                ({field: False}, False, False), ({"ApprovedPatches": ["vim"]}, False, True)]:
        assert ssm.update_patch_baseline(BaselineId=id, **fields)[field] == ssm.get_patch_baseline(BaselineId=id)[field] == want
        assert ("whether or not they are security updates" in warnings()) == warns


def test_a_delay_that_ssm_ignores_is_reported(create, logged):
    ssm, warnings = logged
    id = create()
    for days in [7, 0]:
        ssm.update_patch_baseline(BaselineId=id, ApprovalRules={"PatchRules": [{"PatchFilterGroup": group(PRODUCT=["Debian12"]), "ApproveAfterDays": days}]})
        assert ("which SSM ignores for DEBIAN" in warnings()) == (days > 0)


def test_pinned_baseline_of_the_cli(admin, ssm, create):
    name = unique("pinned")
    text = "OperatingSystem: DEBIAN\nApprovedPatches: [%s]\nApprovalRules: [{Product: a, Section: b, Name: c, Arch: d, Version: e, ApproveAfterDays: 3}]"
    admin.run(f"fleet baseline put --name {name} -; fleet baseline label {name} default", input=text % "used")
    admin.run(f"fleet baseline put --name {name} -", input=text % "draft")
    id = id_of(ssm, name)
    before = content(ssm.get_patch_baseline(BaselineId=id))
    assert (before["ApprovedPatches"], before["ApprovedPatchesEnableNonSecurity"]) == (["used"], True)
    assert before["ApprovalRules"]["PatchRules"] == [{
        "PatchFilterGroup": group(PRODUCT=["a"], SECTION=["b"], NAME=["c"], ARCH=["d"], VERSION=["e"]),
        "ApproveAfterDays": 3, "ComplianceLevel": "UNSPECIFIED", "EnableNonSecurity": False}]
    ssm.update_patch_baseline(BaselineId=id, Description="edited")
    ssm.register_patch_baseline_for_patch_group(BaselineId=id, PatchGroup=name)
    assert content(ssm.get_patch_baseline(BaselineId=id)) == {**before, "Description": "edited", "PatchGroups": [name]}
    used = admin.json(f"fleet baseline show {name}")
    assert (used["Version"], used["Labels"]) == (4, ["default"])


def test_listing_and_defaults(admin, ssm, create):
    name = unique("amazon-linux") + "-x"  # fleet reserves this prefix, and SSM does not
    first, second = (create(Name=name, OperatingSystem="AMAZON_LINUX_2023") for _ in range(2))
    predefined = id_of(ssm, "AWS-AmazonLinux2023")

    def listed(**filters):
        found = paginate(ssm, "describe_patch_baselines", "BaselineIdentities", Filters=where(OPERATING_SYSTEM="AMAZON_LINUX_2023", **filters))
        return {b["BaselineId"]: b["DefaultBaseline"] for b in found}

    assert listed(OWNER="AWS") == {predefined: True}
    assert listed(OWNER="Self") == listed(NAME_PREFIX=name) == {first: False, second: False}
    assert len(ssm.describe_patch_baselines(Filters=where(OWNER="AWS"))["BaselineIdentities"]) == 17
    fails("ValidationException", ssm.describe_patch_baselines, Filters=where(COLOUR="red"))
    for chosen in [first, second, predefined]:
        assert ssm.register_default_patch_baseline(BaselineId=chosen)["BaselineId"] == chosen
        assert listed(OWNER="All") == {id: id == chosen for id in [first, second, predefined]}
        assert ssm.get_default_patch_baseline(OperatingSystem="AMAZON_LINUX_2023")["BaselineId"] == chosen
        assert ssm.get_patch_baseline_for_patch_group(OperatingSystem="AMAZON_LINUX_2023", PatchGroup="none")["BaselineId"] == chosen
        if chosen == second:
            fails("ResourceInUseException", ssm.delete_patch_baseline, BaselineId=second)
            old, new = (admin.json(f"fleet baseline show _{name}{suffix}") for suffix in ["", "-2"])
            assert old["Modified"] == new["Modified"]  # one log entry


def test_patch_groups(admin, ssm, create):
    prefix, debian, rival, suse = unique("group") + " ", create(), create(), create(OperatingSystem="SUSE")
    groups = [prefix + letter for letter in "abcd"]
    with concurrent.futures.ThreadPoolExecutor() as pool:
        list(pool.map(lambda g: ssm.register_patch_baseline_for_patch_group(BaselineId=debian, PatchGroup=g), groups + groups[:1]))
    ssm.register_patch_baseline_for_patch_group(BaselineId=suse, PatchGroup=groups[0])

    def mappings(**filters):
        found = paginate(ssm, "describe_patch_groups", "Mappings", 2, Filters=where(NAME_PREFIX=prefix, **filters))
        return sorted((m["PatchGroup"], m["BaselineIdentity"]["BaselineId"]) for m in found)

    assert mappings() == sorted([(g, debian) for g in groups] + [(groups[0], suse)])
    assert ssm.get_patch_baseline_for_patch_group(PatchGroup=groups[0], OperatingSystem="SUSE")["BaselineId"] == suse
    predefined = id_of(ssm, "AWS-Ubuntu")
    for id in [rival, id_of(ssm, DEBIAN_DEFAULT)]:
        fails("AlreadyExistsException", ssm.register_patch_baseline_for_patch_group, BaselineId=id, PatchGroup=groups[0])

    ssm.register_default_patch_baseline(BaselineId=(default := create(OperatingSystem="UBUNTU")))
    for _ in range(2):
        ssm.register_patch_baseline_for_patch_group(BaselineId=predefined, PatchGroup=groups[0])
        assert mappings(OPERATING_SYSTEM="UBUNTU") == [(groups[0], predefined)]
        assert ssm.get_patch_baseline_for_patch_group(PatchGroup=groups[0], OperatingSystem="UBUNTU")["BaselineId"] == predefined
        ssm.deregister_patch_baseline_for_patch_group(BaselineId=predefined, PatchGroup=groups[0])
        assert ssm.get_patch_baseline_for_patch_group(PatchGroup=groups[0], OperatingSystem="UBUNTU")["BaselineId"] == default
    assert "copy-of-" not in admin.run("fleet baseline ls -o name")


def test_two_gateways_cannot_share_a_group(ssm, create, logged):
    name, clients, ids = unique("contested"), [ssm, logged[0]], [create(), create()]

    def register(client, id):
        try:
            return client.register_patch_baseline_for_patch_group(BaselineId=id, PatchGroup=name)["BaselineId"]
        except botocore.exceptions.ClientError as e:
            assert e.response["Error"]["Code"] == "AlreadyExistsException"

    clients[1].describe_patch_groups()  # connects
    with concurrent.futures.ThreadPoolExecutor() as pool:
        winners = [id for id in pool.map(register, clients, ids) if id]
    assert [m["BaselineIdentity"]["BaselineId"] for m in ssm.describe_patch_groups(Filters=where(NAME_PREFIX=name))["Mappings"]] == winners
    assert len(winners) <= 1  # both may withdraw


def test_snapshot_and_narrow_roles(admin, ssm, ids, create, limited):
    release, name = platform.freedesktop_os_release(), unique("snapshot")
    reader = limited("--from patcher --label role=db")
    assert id_of(reader, DEBIAN_DEFAULT) == id_of(ssm, DEBIAN_DEFAULT)
    id = create(OperatingSystem=release["ID"].upper(), RejectedPatches=["nginx"])
    fails("AccessDeniedException", reader.register_patch_baseline_for_patch_group, BaselineId=id, PatchGroup=name)
    fails("AccessDeniedException", reader.register_default_patch_baseline, BaselineId=id)
    fails("AccessDeniedException", reader.delete_patch_baseline, BaselineId=id)
    blind = limited("--may DefineDocument")  # it cannot see baselines
    fails("AccessDeniedException", blind.delete_patch_baseline, BaselineId=id)
    fails("AccessDeniedException", blind.get_default_patch_baseline, OperatingSystem="DEBIAN")
    fails("AccessDeniedException", blind.register_default_patch_baseline, BaselineId=id_of(ssm, DEBIAN_DEFAULT))
    limited("--may DefineBaseline").register_patch_baseline_for_patch_group(BaselineId=id, PatchGroup=name)

    request = {"InstanceId": ids["node04"], "SnapshotId": "6d5f1bb4-0000-4000-8000-000000000001"}
    admin.run(f"fleet node label node04 PatchGroup={name}; fleet inventory collect node04")
    try:
        snapshot = content(reader.get_deployable_patch_snapshot_for_instance(**request))
    finally:
        admin.run("fleet node label node04 PatchGroup-")
    url = snapshot.pop("SnapshotDownloadUrl")
    assert snapshot == {**request, "Product": release["ID"].title() + release["VERSION_ID"]}
    served = json.load(urllib.request.urlopen(url))
    assert (served["BaselineId"], served["RejectedPatches"]) == (id, ["nginx"])
    with pytest.raises(urllib.error.HTTPError, match="404"):
        urllib.request.urlopen(url[:-1])
    fails("AccessDeniedException", reader.get_deployable_patch_snapshot_for_instance, **{**request, "InstanceId": ids["node02"]})
    fails("ValidationException", ssm.get_deployable_patch_snapshot_for_instance, **{**request, "InstanceId": "mi-" + "0" * 17})


@pytest.mark.parametrize("document", ["AWS-RunPatchBaseline", "AWS-RunPatchBaselineAssociation"])
def test_an_association_installs(admin, ssm, document):
    name = unique("install")  # it matches no host, so this machine is never patched
    fields = {"Name": document, "AssociationName": name, "Parameters": {"Operation": ["Install"], "RebootOption": ["NoReboot"]},
              "Targets": [{"Key": "tag:PatchGroup", "Values": [name]}], "ScheduleExpression": "cron(0 9 */7 * ?)"}
    id = ssm.create_association(**fields)["AssociationDescription"]["AssociationId"]
    described = ssm.describe_association(AssociationId=id)["AssociationDescription"]
    assert {key: described.get(key) for key in [*fields, "MaxConcurrency"]} == {**fields, "MaxConcurrency": None}
    stored = admin.run(f"fleet state show {name} --content")
    assert "Patch: Install" in stored and "100%" not in stored
    assert "100%" in str(ssm.update_association(AssociationId=id, **fields, MaxConcurrency="100%"))
    fails("InvalidSchedule", ssm.update_association, AssociationId=id, **{**fields, "ScheduleExpression": "rate(1 minute)"})
    admin.run(f"fleet state put {name} --label PatchGroup={name} --schedule once --document AWS-RunPatchBaseline Operation=Install --replace")
    ssm.delete_association(AssociationId=id)
