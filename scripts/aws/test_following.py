"""Without DocumentVersion, associations and window tasks run a document's default version."""

import json

from conftest import unique, until


def test_hosts_run_the_edited_and_the_recreated_document(admin, ssm, ids, tmp_path):
    document, window, ran = unique("edited"), unique("edits"), tmp_path / "ran"
    ran.touch()

    def content(word):
        steps = [{"action": "aws:runShellScript", "name": "run", "inputs": {"runCommand": [f"echo {{{{ by }}}}-{word} >>{ran}"]}}]
        return json.dumps({"schemaVersion": "2.2", "parameters": {"by": {"type": "String"}}, "mainSteps": steps})

    def expect(word):
        until(lambda: f"association-{word}" in ran.read_text(), f"the association runs {word}")
        admin.run(f"fleet window run {window}")
        assert f"task-{word}" in ran.read_text()

    ssm.create_document(Name=document, Content=content("one"))
    targets = [{"Key": "InstanceIds", "Values": [ids["node02"]]}]
    association = ssm.create_association(Name=document, Targets=targets, Parameters={"by": ["association"]})["AssociationDescription"]["AssociationId"]
    id = ssm.create_maintenance_window(Name=window, Schedule="cron(0 0 1 1 ? 2099)", Duration=2, Cutoff=1, AllowUnassociatedTargets=True)["WindowId"]
    ssm.register_task_with_maintenance_window(
        WindowId=id, TaskType="RUN_COMMAND", TaskArn=document, Targets=targets, MaxConcurrency="1", MaxErrors="0",
        TaskInvocationParameters={"RunCommand": {"Parameters": {"by": ["task"]}}})
    expect("one")

    ssm.update_document(Name=document, Content=content("two"), DocumentVersion="$LATEST")
    admin.run(f"fleet window run {window}")
    assert "two" not in ran.read_text()
    ssm.update_document_default_version(Name=document, DocumentVersion="2")
    expect("two")

    ssm.delete_document(Name=document)
    until(lambda: "AssociationCannotRun" in admin.run("fleet status -o json"), "the warning")
    ssm.create_document(Name=document, Content=content("three"))
    expect("three")
    until(lambda: ssm.describe_association(AssociationId=association)["AssociationDescription"]["Overview"]["Status"] == "Success", "Success")

    ssm.delete_association(AssociationId=association)
    ssm.delete_maintenance_window(WindowId=id)
    ssm.delete_document(Name=document)
