import concurrent.futures
import json
import pathlib
import re

import botocore.exceptions
import pytest

from conftest import fails, paginate, unique


@pytest.fixture
def root(ssm):
    """A path that is empty before and after the test."""
    path = "/" + unique("params")
    yield path
    left = names(paginate(ssm, "get_parameters_by_path", "Parameters", size=10, Path=path, Recursive=True))
    for start in range(0, len(left), 10):
        ssm.delete_parameters(Names=left[start:start + 10])


def names(parameters):
    return [p["Name"] for p in parameters]


def put(ssm, name, value="v", Type="String", **more):
    return ssm.put_parameter(Name=name, Value=value, Type=Type, **more)["Version"]


def get(ssm, name, **more):
    return ssm.get_parameter(Name=name, **more)["Parameter"]


def describe(ssm, name):
    [found] = ssm.describe_parameters(ParameterFilters=[{"Key": "Name", "Values": [name]}])["Parameters"]
    return found


def test_versions(admin, ssm, root):
    name = root + "/port"
    fails("ValidationException", ssm.put_parameter, Name=name, Value="80")
    assert put(ssm, name, "80", Description="The port", AllowedPattern=r"^\d+$") == 1
    fails("ParameterAlreadyExists", ssm.put_parameter, Name=name, Value="81", Type="String")
    fails("ParameterPatternMismatchException", ssm.put_parameter, Name=name, Value="http", Overwrite=True)
    assert ssm.put_parameter(Name=f" {name} ", Value="80", Overwrite=True)["Version"] == 2
    assert admin.run(f"fleet param put {name} 80; fleet param put {name} 81") == f"{name} version 2, unchanged\n{name} version 3\n"
    assert put(ssm, name, "a,b", "StringList", Overwrite=True, Description="", AllowedPattern="") == 4
    history = paginate(ssm, "get_parameter_history", "Parameters", size=3, Name=name)
    assert [(p["Version"], p["Type"], p["Value"], p.get("Description")) for p in history] == [
        (1, "String", "80", "The port"), (2, "String", "80", "The port"), (3, "String", "81", "The port"), (4, "StringList", "a,b", None)]
    third = get(ssm, get(ssm, name)["ARN"] + ":3")
    assert (third["Name"], third["Selector"], third["Value"]) == (name, ":3", "81")
    fails("ParameterVersionNotFound", ssm.get_parameter, Name=name + ":5")

    ssm.delete_parameter(Name=name)
    for call in [ssm.get_parameter, ssm.get_parameter_history, ssm.delete_parameter]:
        fails("ParameterNotFound", call, Name=name)
    fails("ParameterNotFound", ssm.get_parameter, Name=name + ":$LATEST")
    assert put(ssm, name) == 6


def test_invalid_requests(ssm, root):
    for code, text, request in [
        ("InvalidPolicyAttributeException", "Timestamp", {"Policies": '[{"Type": "Expiration"}]'}),
        ("ValidationException", "Overwrite", {"Overwrite": True, "Tags": [{"Key": "k", "Value": "v"}]}),
        ("ValidationException", "51 tags", {"Tags": [{"Key": f"k{i}", "Value": ""} for i in range(51)]}),
        ("ValidationException", "KeyId", {"KeyId": "alias/mine"}),
        ("ValidationException", "DataType", {"DataType": "number"}),
        ("ValidationException", "reserved", {"Name": "/aws/mine"}),
        ("ValidationException", "begins with /", {"Name": "a/b"}),
        ("ValidationException", "empty", {"Value": "", "Type": "SecureString"}),
        ("ValidationException", "65536", {"Value": "x" * 65537}),
        ("InvalidAllowedPatternException", "RE2", {"AllowedPattern": "(?=v)"}),
        ("ParameterPatternMismatchException", "^x$", {"AllowedPattern": "^x$", "Type": "SecureString"}),
        ("HierarchyLevelLimitExceededException", "15", {"Name": root + "/a" * 15}),
    ]:
        assert text in fails(code, ssm.put_parameter, **{"Name": root + "/a", "Value": "v", "Type": "String", **request})
    assert ssm.get_parameters_by_path(Path=root, Recursive=True)["Parameters"] == []


def test_one_of_concurrent_creations_wins(ssm, limited, root):
    clients = [ssm, limited(f"--may DefineParameter --path {root}/")] * 3  # two gateways

    def create(n):
        try:
            return put(clients[n], root + "/lock", str(n))
        except botocore.exceptions.ClientError as error:
            return error.response["Error"]["Code"]

    with concurrent.futures.ThreadPoolExecutor(len(clients)) as pool:
        results = list(pool.map(create, range(len(clients))))
    assert sorted(map(str, results)) == ["1"] + ["ParameterAlreadyExists"] * 5
    assert get(ssm, root + "/lock")["Value"] == str(results.index(1))


def test_flat_names_have_two_spellings(admin, ssm):
    flat, other = unique("flat"), unique("flat")
    put(ssm, flat, "one")
    fails("ParameterAlreadyExists", ssm.put_parameter, Name="/" + flat, Value="two", Type="String")
    assert put(ssm, "/" + flat, "two", Overwrite=True) == 2
    assert admin.run(f"fleet param get {flat}:2; fleet param put /{other} 3 >/dev/null") == "two\n"
    found = ssm.get_parameters(Names=["/" + flat, other, "absent", "a/b"])
    assert [(p["Name"], p["Value"]) for p in found["Parameters"]] == [("/" + flat, "two"), (other, "3")]
    assert found["InvalidParameters"] == ["a/b", "absent"]
    assert describe(ssm, "/" + flat)["Name"] == flat
    deleted = ssm.delete_parameters(Names=[flat, "/" + flat, other, "absent", "a/b"])
    assert (deleted["DeletedParameters"], deleted["InvalidParameters"]) == (["/" + flat, *sorted([flat, other])], ["a/b", "absent"])
    assert ssm.get_parameters(Names=[flat, other])["Parameters"] == []


def test_labels(admin, ssm, root):
    name = root + "/release"
    for value in "ab":
        put(ssm, name, value, Overwrite=True)
    put(ssm, root + "/unlabelled")
    labelled = ssm.label_parameter_version(Name=name, Labels=["prod", "test", "1st", "AWSome", "a b"])
    assert (labelled["ParameterVersion"], labelled["InvalidLabels"]) == (2, ["1st", "AWSome", "a b"])
    ssm.label_parameter_version(Name=name, ParameterVersion=1, Labels=["prod"])
    assert admin.run(f"fleet param get {name}:prod") == "a\n"
    [found] = ssm.get_parameters_by_path(Path=root, ParameterFilters=[{"Key": "Label", "Values": ["prod"]}])["Parameters"]
    assert (found["Name"], found["Selector"], found["Value"]) == (name, ":prod", "a")
    fails("ParameterVersionLabelLimitExceeded", ssm.label_parameter_version, Name=name, Labels=list("abcdefghij"))
    fails("ParameterVersionNotFound", ssm.label_parameter_version, Name=name, ParameterVersion=3, Labels=["a"])
    fails("ParameterNotFound", ssm.label_parameter_version, Name=root + "/absent", Labels=["a"])
    assert '"default"' in fails("ValidationException", ssm.label_parameter_version, Name=name, Labels=["default"])

    admin.run(f"fleet param label {name}:1 default")
    assert put(ssm, name, "c", Overwrite=True) == 3
    assert get(ssm, name)["Value"] == "a"
    removed = ssm.unlabel_parameter_version(Name=name, ParameterVersion=1, Labels=["default", "test"])
    assert (removed["RemovedLabels"], removed["InvalidLabels"]) == (["default"], ["test"])
    assert get(ssm, name)["Value"] == "c"
    assert [p["Labels"] for p in ssm.get_parameter_history(Name=name)["Parameters"]] == [["prod"], ["test"], []]


def test_secrets_and_inert_fields(admin, ssm, root):
    name = root + "/password"
    assert ssm.put_parameter(Name=name, Value="first", Type="SecureString", KeyId="alias/shop", Tier="Advanced")["Tier"] == "Advanced"
    ssm.put_parameter(Name=name, Value="second", Overwrite=True)
    assert admin.run(f"fleet param get {name}; fleet param put {name} --secret >/dev/null", input="third") == "second\n"
    assert get(ssm, name)["Value"].startswith("sealed:")
    assert get(ssm, name, WithDecryption=True)["Value"] == "third"
    history = ssm.get_parameter_history(Name=name, WithDecryption=True)["Parameters"]
    assert [(p["Value"], p["KeyId"], p["Tier"]) for p in history] == [(value, "alias/shop", "Advanced") for value in ["first", "second", "third"]]
    put(ssm, name, "public", Overwrite=True)
    assert (get(ssm, name)["Value"], describe(ssm, name).get("KeyId")) == ("public", None)
    for size, tier in [(4096, "Standard"), (4097, "Advanced")]:
        assert ssm.put_parameter(Name=f"{root}/{size}", Value="x" * size, Type="String", Tier="Intelligent-Tiering")["Tier"] == tier


def test_filters(ssm, root):
    put(ssm, root + "/a", Tags=[{"Key": "team", "Value": "shop"}], DataType="aws:ec2:image")
    put(ssm, root + "/b", Type="SecureString", Tags=[{"Key": "team", "Value": ""}], Tier="Advanced")
    put(ssm, root + "/deep/c", Type="SecureString", KeyId="alias/mine")
    below = {"Key": "Path", "Option": "Recursive", "Values": [root]}
    for condition, expected in [
        ({"Key": "Path", "Values": [root]}, ["a", "b"]),
        ({"Key": "Name", "Option": "BeginsWith", "Values": [root + "/d"]}, ["deep/c"]),
        ({"Key": "Name", "Values": [root + "/b", root + "/a", root + "/deep/c:1"]}, ["a", "b"]),
        ({"Key": "tag:team"}, ["a", "b"]),
        ({"Key": "tag:team", "Values": ["shop", "blog"]}, ["a"]),
        ({"Key": "Type", "Values": ["SecureString"]}, ["b", "deep/c"]),
        ({"Key": "KeyId", "Values": ["alias/aws/ssm"]}, ["b"]),
        ({"Key": "Tier", "Values": ["Standard"]}, ["a", "deep/c"]),
        ({"Key": "DataType", "Values": ["aws:ec2:image"]}, ["a"]),
    ]:
        found = paginate(ssm, "describe_parameters", "Parameters", ParameterFilters=[below, condition])
        assert names(found) == [f"{root}/{name}" for name in expected], condition
    fails("InvalidFilterKey", ssm.describe_parameters, ParameterFilters=[{"Key": "Label", "Values": ["prod"]}])
    fails("InvalidNextToken", ssm.describe_parameters, NextToken="junk")


def test_pages_of_a_long_listing(admin, ssm, root):
    deep = [f"{root}/deep/{n:03}" for n in range(70)]  # more than the first batch
    admin.run("fleet param put " + " ".join(f"{name}=v" for name in [root + "/a", *deep, root + "/z"]))
    assert names(paginate(ssm, "get_parameters_by_path", "Parameters", Path=root)) == [root + "/a", root + "/z"]
    assert names(paginate(ssm, "get_parameters_by_path", "Parameters", size=10, Path=root + "/deep/")) == deep


def test_narrow_role(ssm, limited, root):
    put(ssm, root + "/other/a")
    mine = root + "/mine"
    writer = limited(f"--may DefineParameter --path {mine}/")
    put(writer, mine + "/a", "plain")
    put(writer, mine + "/b", "hidden", "SecureString")
    assert names(writer.describe_parameters()["Parameters"]) == [mine + "/a", mine + "/b"]
    first = writer.get_parameters_by_path(Path=mine, WithDecryption=True, MaxResults=1)  # this page has no secret
    assert [p["Value"] for p in first["Parameters"]] == ["plain"]
    fails("AccessDeniedException", writer.get_parameters_by_path, Path=mine, WithDecryption=True, NextToken=first["NextToken"])
    fails("AccessDeniedException", writer.get_parameter, Name=mine + "/b", WithDecryption=True)
    fails("AccessDeniedException", writer.get_parameters_by_path, Path=root + "/other")
    fails("AccessDeniedException", writer.put_parameter, Name=root + "/other/b", Value="v", Type="String")
    for call in [writer.get_parameter, writer.get_parameter_history, writer.delete_parameter]:
        fails("AccessDeniedException", call, Name=root + "/other/a")
    fails("AccessDeniedException", writer.delete_parameters, Names=[mine + "/a", root + "/other/a"])
    assert get(writer, mine + "/a")["Value"] == "plain"


def test_export_and_apply_change_nothing(admin, ssm, root, tmp_path):
    put(ssm, root + "/text", " two\nlines \n", Description="Köln", AllowedPattern="two", Tier="Advanced", Tags=[{"Key": "k", "Value": "v"}])
    put(ssm, root + "/list", "a, b,,c", "StringList")
    before = ssm.get_parameters_by_path(Path=root)["Parameters"]
    admin.run(f"fleet export {tmp_path}; fleet diff {tmp_path}; fleet apply --strict=false --wait=false {tmp_path}")
    assert ssm.get_parameters_by_path(Path=root)["Parameters"] == before
    assert describe(ssm, root + "/text")["Tier"] == "Advanced"


def test_fleet_cli_shows_the_expiration(admin, ssm, root):
    name = root + "/token"
    when = "2099-06-01T00:00:00Z"
    policy = {"Type": "Expiration", "Version": "1.0", "Attributes": {"Timestamp": when}}
    ssm.put_parameter(Name=name, Type="String", Value="old", Tier="Advanced", Policies=json.dumps([policy]))
    assert when in admin.run(f"fleet param show {name}")
    assert when in admin.run(f"fleet param put {name} new --type String 2>&1")


@pytest.mark.parametrize("path, hint", [("/aws/reference/secretsmanager", "Secrets Manager"), ("/aws/service/debian", "public parameters")])
def test_parameters_that_aws_provides_have_a_hint(logged, path, hint):
    """The responses stay SSM's for a missing parameter, but each comes with the reason."""
    ssm, warnings = logged

    assert hint in fails("ParameterNotFound", ssm.get_parameter, Name=path + "/x", WithDecryption=True)

    assert ssm.get_parameters(Names=[path + "/x"])["InvalidParameters"] == [path + "/x"]
    assert hint in warnings()

    assert ssm.get_parameters_by_path(Path=path)["Parameters"] == []
    assert hint in warnings()

    assert ssm.get_parameters_by_path(Path="/awsome/service")["Parameters"] == []
    assert warnings() == ""


def test_the_key_in_the_gateway_guide_manages_a_secure_string(limited):
    """These are the calls of Terraform's aws_ssm_parameter, which reads a value back after writing it."""
    guide = (pathlib.Path(__file__).parents[2] / "docs/automate/gateway.md").read_text()
    ssm, name = limited(re.search(r"fleet role put shop-ci (.*)", guide)[1]), "/shop/" + unique("password")

    ssm.put_parameter(Name=name, Type="SecureString", Value="secret")

    assert ssm.get_parameter(Name=name, WithDecryption=True)["Parameter"]["Value"] == "secret"
    assert len(ssm.describe_parameters(ParameterFilters=[{"Key": "Name", "Option": "Equals", "Values": [name]}])["Parameters"]) == 1
    assert ssm.list_tags_for_resource(ResourceType="Parameter", ResourceId=name)["TagList"] == []
    ssm.delete_parameter(Name=name)
