"""ChangeCalendar documents. The source is GetCalendarState in SSM's service model."""

from conftest import fails, unique

EVENT = "BEGIN:VEVENT\nDTSTART:20991224T000000Z\nDTEND:20991227T000000Z\nEND:VEVENT\n"


def calendar(events="", kind="DEFAULT_OPEN"):
    return f"BEGIN:VCALENDAR\nVERSION:2.0\nX-CALENDAR-TYPE:{kind}\n{events}END:VCALENDAR\n"


def test_a_calendar_is_a_freeze(admin, ssm, limited):
    name = unique("calendar")
    new = {"Name": name, "DocumentType": "ChangeCalendar", "DocumentFormat": "TEXT"}
    update = {"Name": name, "DocumentFormat": "TEXT", "DocumentVersion": "$LATEST", "Content": calendar(EVENT)}

    def state():
        return ssm.get_calendar_state(CalendarNames=[name], AtTime="2099-12-25T00:00:00Z")["State"]

    fails("InvalidDocumentContent", ssm.create_document, Content=calendar(EVENT, "DEFAULT_CLOSED"), **new)
    fails("AccessDeniedException", limited("--may DefineDocument").create_document, Content=calendar(), **new)
    ssm.create_document(Content=calendar(), **new)
    assert state() == "OPEN"

    ssm.update_document(**update)
    ssm.update_document_default_version(Name=name, DocumentVersion="2")
    assert state() == "CLOSED"
    assert ssm.get_document(Name=name)["Content"] == calendar(EVENT)
    fails("DuplicateDocumentContent", ssm.update_document, **update)

    # A change by the CLI is visible, and its choice of windows survives an update.
    admin.run(f"fleet freeze put {name} --from 2098-01-01 --until 2098-01-02 --window 'prod-*' --replace")
    assert "DTSTART:20980101T000000Z" in ssm.get_document(Name=name)["Content"]
    ssm.update_document(**update)
    assert "prod-*" in admin.run(f"fleet freeze show {name}")

    ssm.delete_document(Name=name)
    assert name not in admin.run("fleet freeze ls -o name").split()


def test_other_freezes_are_not_calendar_documents(admin, ssm):
    name = unique("freeze")
    admin.run(f"fleet freeze put {name} --from 2098-01-01 --until 2098-01-02 --replace")
    assert ssm.list_documents(Filters=[{"Key": "Name", "Values": [name]}])["DocumentIdentifiers"] == []
    fails("InvalidDocument", ssm.delete_document, Name=name)
    admin.run(f"fleet freeze rm {name}")
