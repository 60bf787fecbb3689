"""Patch states. A page has at least 10 hosts, so these tests have a larger fleet of their own.

A scan would refresh this machine's package lists. Instead the hosts get patch_reports.json:
the reports of scans with real apt in a private root (aptHost in node/feature/patch).
"""

import datetime
import hashlib
import json
import pathlib

import pytest

from conftest import Gateway, dev_fleet, fails, paginate, until

REPORTS = json.loads((pathlib.Path(__file__).parent / "patch_reports.json").read_text())
# A report that asks for a reboot is stale if this machine has booted since the scan.
REPORTS["reboot"]["Ended"] = datetime.datetime.now(datetime.UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
HOSTS = {f"node{n:02}": kind for n, kind in enumerate(["missing", "reboot", *["compliant"] * 9, "failed", "stale", "never"], 1)}
ABSENT = "mi-" + "0" * 17
GROUP = {
    "Instances": 14, "InstalledPatches": 12, "InstalledOtherPatches": 1, "InstalledPendingRebootPatches": 1, "InstalledRejectedPatches": 1,
    "MissingPatches": 1, "FailedPatches": 3, "NotApplicablePatches": 13, "UnreportedNotApplicablePatches": 0,
    "CriticalNonCompliantPatches": 1, "SecurityNonCompliantPatches": 1, "OtherNonCompliantPatches": 5}


@pytest.fixture(scope="module")
def admin(tmp_path_factory):
    home = tmp_path_factory.mktemp("patched")
    with dev_fleet(home, f"--nodes {len(HOSTS)} --quorum 1") as shell:
        # A report is stale unless it has the digest of the installed packages.
        listed = shell.run("dpkg-query -W -f '${db:Status-Abbrev}${Package}.${Architecture} ${Version}\\n'").splitlines()
        packages = hashlib.sha256("\n".join(sorted(line[3:] for line in listed if line[1] not in "nc")).encode()).hexdigest()
        for name, kind in HOSTS.items():
            if kind != "never":
                state = {"Last": {**REPORTS.get(kind, REPORTS["compliant"]), "Baseline": "web:1"}, "Packages": "other" if kind == "stale" else packages}
                (home / "fleet" / name / "patch").mkdir(exist_ok=True)
                (home / "fleet" / name / "patch/state.json").write_text(json.dumps(state))
        shell.run("fleet baseline put --name web -; fleet node label 'node[01-14]' PatchGroup=web; fleet node label node02 team=a; fleet inventory collect", input="OperatingSystem: DEBIAN\nPatchGroups: [web]")
        until(lambda: shell.run("fleet patch status --by patch").startswith("hosts: 9 compliant, 1 missing (1 critical), 3 unknown, 1 pending a reboot"), "the reports")
        yield shell


@pytest.fixture(scope="module")
def ids(admin):
    return {n["Name"]: n["InstanceId"] for n in admin.json("fleet node ls")["Nodes"]}


@pytest.fixture(scope="module")
def ssm(admin):
    gateway = Gateway(admin)
    yield gateway.client()
    gateway.stop()


def group_state(ssm):
    return {key.removeprefix("InstancesWith"): n for key, n in ssm.describe_patch_group_state(PatchGroup="web").items() if key != "ResponseMetadata"}


def test_available_and_effective_patches(ssm):
    def available(client, **filters):
        return paginate(client, "describe_available_patches", "Patches", Filters=[{"Key": key, "Values": [value]} for key, value in filters.items()])

    assert len(available(ssm, PRODUCT="*")) == 13
    assert [p["Name"] for p in available(ssm, PRODUCT="Debian12", CLASSIFICATION="Bugfix")] == ["tzdata", "vim"]
    assert available(ssm, NAME="ssl") == [{
        "Product": "Debian12", "Title": "ssl.all:1.1", "Name": "ssl", "Arch": "all", "Version": "1.1", "Classification": "Security", "Repository": "main-security/main",
        "Epoch": 0}]
    fails("ValidationException", available, client=ssm, PATCH_SET="OS")

    def effective(baseline):
        found = paginate(ssm, "describe_effective_patches_for_patch_baseline", "EffectivePatches", BaselineId=baseline["BaselineId"])
        return {p["Patch"]["Name"]: p["PatchStatus"] for p in found}

    web = effective(ssm.get_patch_baseline_for_patch_group(PatchGroup="web", OperatingSystem="DEBIAN"))
    assert (len(web), web["ssl"], web.get("vim")) == (12, {"DeploymentStatus": "APPROVED", "ComplianceLevel": "CRITICAL"}, None)
    assert effective(ssm.get_default_patch_baseline(OperatingSystem="DEBIAN")) == {}


def test_states(ssm, ids):
    states = paginate(ssm, "describe_instance_patch_states", "InstancePatchStates", InstanceIds=[ABSENT, *ids.values()])
    assert [s["InstanceId"] for s in states] == sorted(ids[name] for name, kind in HOSTS.items() if kind != "never")
    by_id = {s["InstanceId"]: s for s in states}
    assert by_id[ids["node01"]] == {
        "InstanceId": ids["node01"], "PatchGroup": "web", "Operation": "Scan", "RebootOption": "NoReboot",
        "BaselineId": ssm.get_patch_baseline_for_patch_group(PatchGroup="web", OperatingSystem="DEBIAN")["BaselineId"],
        "OperationStartTime": datetime.datetime.fromisoformat(REPORTS["missing"]["Started"]),
        "OperationEndTime": datetime.datetime.fromisoformat(REPORTS["missing"]["Ended"]),
        "InstalledCount": 0, "InstalledOtherCount": 1, "InstalledPendingRebootCount": 0, "InstalledRejectedCount": 1, "MissingCount": 12, "FailedCount": 0,
        "NotApplicableCount": 1, "UnreportedNotApplicableCount": 0, "CriticalNonCompliantCount": 1, "SecurityNonCompliantCount": 11, "OtherNonCompliantCount": 2}
    assert by_id[ids["node02"]]["InstalledPendingRebootCount"] == 1
    for name in ["node12", "node13"]:  # a failed and a stale scan, both clean
        assert by_id[ids[name]] == {**by_id[ids["node03"]], "InstanceId": ids[name], "FailedCount": 1, "OtherNonCompliantCount": 1}
    assert ssm.describe_instance_patch_states(InstanceIds=[])["InstancePatchStates"] == []

    def of_group(*filters, group="web"):
        filters = [{"Key": key, "Type": type, "Values": [value]} for key, type, value in filters]
        return paginate(ssm, "describe_instance_patch_states_for_patch_group", "InstancePatchStates", PatchGroup=group, Filters=filters)

    assert of_group() == states
    assert of_group(group="Web") == []
    assert of_group(("MissingCount", "GreaterThan", "11")) == of_group(("InstalledCount", "LessThan", "14")) == [by_id[ids["node01"]]]
    assert of_group(("MissingCount", "Equal", "0"), ("InstalledPendingRebootCount", "NotEqual", "0")) == [by_id[ids["node02"]]]
    for key, value in [("Colour", "1"), ("MissingCount", "many")]:
        fails("InvalidFilter", lambda: of_group((key, "Equal", value)))
    fails("InvalidNextToken", ssm.describe_instance_patch_states_for_patch_group, PatchGroup="web", NextToken="wrong")

    assert group_state(ssm) == GROUP


def test_patches_of_a_host(ssm, ids):
    def patches(host="node01", **filters):
        return paginate(ssm, "describe_instance_patches", "Patches", InstanceId=ids.get(host, ABSENT), Filters=[{"Key": k, "Values": v} for k, v in filters.items()])

    assert [p["KBId"] for p in patches()] == sorted(p["Name"] for p in REPORTS["missing"]["Patches"])
    assert patches(State=["Missing"], Classification=["Bugfix"]) == patches(KBId=["tzdata.all"]) == [{
        "KBId": "tzdata.all", "Title": "tzdata.all:2.0", "Classification": "Bugfix", "Severity": "", "State": "MISSING",
        "InstalledTime": datetime.datetime.fromtimestamp(0, datetime.UTC)}]
    assert [(p["Title"], p["State"]) for p in patches(State=["INSTALLED_REJECTED", "InstalledOther"])] == [("nginx.all:1.0", "INSTALLED_REJECTED"), ("vim.all:1.0", "INSTALLED_OTHER")]
    assert patches(Severity=["Low"]) == []
    fails("InvalidFilter", patches, State=["Installed"])
    fails("InvalidFilter", patches, Colour=["red"])
    assert [p["KBId"] for p in patches("node12")] == [p["KBId"] for p in patches("node13")] == ["absent"]
    for host, reason in {"node14": "never scanned", "absent": "no managed node"}.items():
        assert reason in fails("InvalidInstanceId", patches, host=host)


def test_states_within_a_role(ids, limited):
    client = limited("--from patcher --label team=a")
    states = client.describe_instance_patch_states_for_patch_group(PatchGroup="web")["InstancePatchStates"]
    assert [s["InstanceId"] for s in states] == [ids["node02"]]
    assert client.describe_patch_group_state(PatchGroup="web")["Instances"] == 1
    assert client.describe_available_patches()["Patches"] == []  # only node01 has updates
    assert [p["KBId"] for p in client.describe_instance_patches(InstanceId=ids["node02"])["Patches"]] == ["absent"]
    fails("AccessDeniedException", client.describe_instance_patch_states, InstanceIds=[ids["node03"]])
    fails("AccessDeniedException", client.describe_instance_patches, InstanceId=ids["node03"])


def test_a_changed_baseline_never_improves_the_numbers(admin, ssm, ids):
    id = ssm.get_patch_baseline_for_patch_group(PatchGroup="web", OperatingSystem="DEBIAN")["BaselineId"]
    host = ids["node01"]

    def scan():
        return ssm.describe_instance_patch_states(InstanceIds=[host])["InstancePatchStates"], ssm.describe_instance_patches(InstanceId=host)["Patches"]

    def non_compliant():
        filters = [{"Key": "ComplianceType", "Values": ["Patch"]}, {"Key": "Status", "Values": ["NON_COMPLIANT"]}]
        return {item["Id"]: item["Details"] for item in ssm.list_compliance_items(ResourceIds=[host], Filters=filters)["ComplianceItems"]}

    before, items = scan(), non_compliant()
    assert [details.get("FleetStatus") for details in items.values()] == [None] * 13

    # These versions approve the same patches.
    ssm.update_patch_baseline(BaselineId=id, Description="edited")
    ssm.register_patch_baseline_for_patch_group(BaselineId=id, PatchGroup="other")
    assert group_state(ssm) == GROUP
    assert admin.run("fleet patch status --by patch").startswith("hosts: 9 compliant, 1 missing (1 critical), 3 unknown, 1 pending a reboot")

    # So does this one, but the hosts no longer have it.
    unknown = {**GROUP, "FailedPatches": 13, "OtherNonCompliantPatches": 14}
    for group in ["other", "web"]:
        ssm.deregister_patch_baseline_for_patch_group(BaselineId=id, PatchGroup=group)
    assert group_state(ssm) == unknown

    ssm.register_patch_baseline_for_patch_group(BaselineId=id, PatchGroup="web")
    ssm.update_patch_baseline(BaselineId=id, RejectedPatches=["vim"])
    assert group_state(ssm) == unknown
    assert scan() == before
    stale = non_compliant()
    assert {name: details["FleetStatus"] for name, details in stale.items()} == dict.fromkeys(items, "UNKNOWN")
    assert "the baseline is now web:7" in stale["ssl.all"]["DetailedText"]
    summaries = ssm.list_resource_compliance_summaries(Filters=[{"Key": "ComplianceType", "Values": ["Patch"]}])["ResourceComplianceSummaryItems"]
    assert {s["ResourceId"]: s["NonCompliantSummary"]["NonCompliantCount"] for s in summaries} == {**dict.fromkeys(ids.values(), 1), host: 13}
