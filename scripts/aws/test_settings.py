"""Calendars, service settings and parameter policies."""

import json

from conftest import fails, unique


def test_calendar_state(admin, ssm, limited):
    a, b = unique("freeze"), unique("freeze")
    admin.run(f"""fleet freeze put {a} --from 2137-01-01T00:00:00Z --until 2137-01-03T00:00:00Z
        fleet freeze put {b} --from 2137-01-02T00:00:00Z --until 2137-01-05T00:00:00Z""")

    def state(*names, **request):
        got = ssm.get_calendar_state(CalendarNames=names, **request)
        return got["State"], got.get("NextTransitionTime")

    assert state(b, "arn:aws:ssm:us-east-1:123456789012:document/" + a) == ("OPEN", "2137-01-01T00:00:00Z")
    assert state(a, b, AtTime="2137-01-01T00:00:00Z") == ("CLOSED", "2137-01-05T00:00:00Z")
    assert state(a, AtTime="2137-01-03T00:00:00Z") == ("OPEN", None)
    fails("UnsupportedCalendarException", ssm.get_calendar_state, CalendarNames=[a], AtTime="2020-01-01T00:00:00Z")
    fails("ValidationException", ssm.get_calendar_state, CalendarNames=[a], AtTime="today")
    fails("ValidationException", ssm.get_calendar_state, CalendarNames=[])
    fails("AccessDeniedException", limited("--may DefineParameter").get_calendar_state, CalendarNames=[a])
    admin.run(f"fleet freeze rm {a}")
    fails("InvalidDocument", ssm.get_calendar_state, CalendarNames=[b, a])
    admin.run(f"fleet freeze rm {b}")


def test_service_settings(ssm):
    id = "/ssm/parameter-store/default-parameter-tier"
    setting = ssm.get_service_setting(SettingId=id)["ServiceSetting"]
    assert setting == {"SettingId": id, "SettingValue": "Standard", "Status": "Default", "ARN": "arn:aws:ssm:fleet:000000000000:servicesetting" + id}
    ssm.update_service_setting(SettingId=id, SettingValue="Standard")
    assert "always Standard" in fails("ValidationException", ssm.update_service_setting, SettingId=id, SettingValue="Advanced")
    assert ssm.reset_service_setting(SettingId=setting["ARN"])["ServiceSetting"] == setting
    fails("ServiceSettingNotFound", ssm.get_service_setting, SettingId="/ssm/other")


def test_parameter_policies(admin, logged):
    (ssm, warnings), name = logged, unique("policies")
    policies = [
        {"Type": "Expiration", "Version": "1.0", "Attributes": {"Timestamp": "2099-12-02T21:34:33.000Z"}},
        {"Type": "NoChangeNotification", "Version": "1.0", "Attributes": {"After": "20", "Unit": "Days"}},
    ]

    def put(**request):
        return ssm.put_parameter(Name=name, Value="v", Type="String", Overwrite=True, **request)

    def stored():
        [described] = ssm.describe_parameters(ParameterFilters=[{"Key": "Name", "Values": [name]}])["Parameters"]
        assert ssm.get_parameter_history(Name="/" + name)["Parameters"][-1]["Policies"] == described["Policies"]
        return [(p["PolicyType"], p["PolicyStatus"], json.loads(p["PolicyText"])) for p in described["Policies"]]

    for request in {"Policies": json.dumps(policies), "Tier": "Intelligent-Tiering"}, {}:
        assert put(**request)["Tier"] == "Advanced"
        assert warnings() == ""
        assert stored() == [(p["Type"], "Pending", p) for p in policies]
    assert f"parameter {name} was stored with a warning: its policies have no effect" not in admin.run("fleet status 2>&1")
    for code, bad in [
        ("ValidationException", policies[0]), ("PoliciesLimitExceededException", policies * 6), ("InvalidPolicyTypeException", [{"Type": "Rotation"}]),
        ("InvalidPolicyAttributeException", [{**policies[1], "Type": "ExpirationNotification"}]),
    ]:
        fails(code, put, Policies=json.dumps(bad))
    put(Policies="[{}]")
    assert (stored(), warnings()) == ([], "")
    ssm.delete_parameter(Name=name)
