package gateway

// These tests compare fleet with what AWS documents. "The guide" is the AWS Systems Manager User Guide.

import (
	"context"
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"fleet/node/devfleet"
	"fleet/node/gateway/model"
	"fleet/node/gateway/shapes"
	"fleet/node/lib/testcheck"
)

// A behaviorTest has a fleet of one host, which all cases share.
type behaviorTest struct {
	aws  awsClient
	host string
}

func TestBehavesAsSSM(t *testing.T) {
	testcheck.Long(t)
	options := devfleet.Options{Dir: t.TempDir(), Nodes: 1, Quorum: 1, Inventory: true, Logger: slog.New(slog.DiscardHandler)}
	f, err := devfleet.Start(t.Context(), options)
	testcheck.NoError(t, err)
	t.Cleanup(func() { f.Stop(context.Background()) })
	b := behaviorTest{aws: newAWSClient(t, f.Credential()), host: string(f.Nodes()[0].ID())}

	t.Run("session preferences", b.sessionPreferences)
	t.Run("field without effect", b.fieldWithoutEffect)
	t.Run("window fields", b.windowFields)
	t.Run("two regions", b.twoRegions)
	t.Run("override URL", b.overrideURL)
	t.Run("patch defaults", b.patchDefaults)
	t.Run("shell syntax in a value", b.shellSyntaxInAValue)
	t.Run("computer name", b.computerName)
	t.Run("activation without limit", b.activationWithoutLimit)
	t.Run("step that cannot start", b.stepThatCannotStart)
	t.Run("skipped step", b.skippedStep)
	t.Run("absent operation", b.absentOperation)
	t.Run("discovery", b.discovery)
	t.Run("expiration", b.expiration)
}

// poll repeats a request until the response contains a text, and returns that response.
func (b behaviorTest) poll(t *testing.T, operation string, request object, want string) string {
	t.Helper()
	deadline := time.Now().Add(time.Minute)
	for {
		got := b.aws.post(t, "ssm", operation, shapes.Encode(request)).Body.String()
		if strings.Contains(got, want) {
			return got
		}
		if time.Now().After(deadline) {
			t.Fatalf("%s: got %s, want it to contain %s", operation, got, want)
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// In the guide, "Update Session Manager preferences (command line)" ends with update-document.
func (b behaviorTest) sessionPreferences(t *testing.T) {
	const name = "SSM-SessionManagerRunShell"
	content := object{"schemaVersion": "1.0", "sessionType": "Standard_Stream"}
	b.aws.call(t, "CreateDocument", object{"Name": name, "DocumentType": "Session", "Content": shapes.Encode(content)}, nil)

	content["inputs"] = object{"runAsEnabled": true, "runAsDefaultUser": "no-such-account"}
	b.aws.call(t, "UpdateDocument", object{"Name": name, "DocumentVersion": "$LATEST", "Content": shapes.Encode(content)}, nil)

	shell := object{"Target": b.host}
	command := object{"Target": b.host, "DocumentName": "AWS-StartInteractiveCommand", "Parameters": object{"command": []string{"id"}}}
	wantText(t, b.aws.fail(t, "StartSession", shell), "no-such-account")
	wantText(t, b.aws.fail(t, "StartSession", command), "no-such-account")

	// A version that is not the default does not apply. Release 0.4.0 left every update in this state.
	b.aws.call(t, "UpdateDocumentDefaultVersion", object{"Name": name, "DocumentVersion": "1"}, nil)
	b.aws.call(t, "StartSession", shell, nil)

	// The next update applies, even if it repeats the latest content.
	b.aws.call(t, "UpdateDocument", object{"Name": name, "DocumentVersion": "$LATEST", "Content": shapes.Encode(content)}, nil)
	wantText(t, b.aws.fail(t, "StartSession", shell), "no-such-account")

	b.aws.call(t, "DeleteDocument", object{"Name": name}, nil)
	b.aws.call(t, "StartSession", shell, nil)
}

// In SSM's service model, KeyId selects the KMS key that encrypts a parameter.
func (b behaviorTest) fieldWithoutEffect(t *testing.T) {
	request := object{"Name": "/token", "Type": "SecureString", "Value": "secret", "KeyId": "alias/own"}
	wantText(t, b.aws.call(t, "PutParameter", request, nil), "KeyId has no effect")

	// The Tier Standard limits a value to 4 KB.
	request = object{"Name": "/large", "Type": "String", "Value": strings.Repeat("a", 5000), "Tier": "Standard"}
	wantText(t, b.aws.call(t, "PutParameter", request, nil), "Tier has no effect")
}

// In SSM's service model, CANCEL_TASK lets the running invocations of an Automation task continue.
func (b behaviorTest) windowFields(t *testing.T) {
	window := b.createWindow(t)

	target := object{"WindowId": window, "ResourceType": "INSTANCE", "Targets": []object{{"Key": "InstanceIds", "Values": []string{b.host}}}}
	wantNoWarning(t, b.aws.call(t, "RegisterTargetWithMaintenanceWindow", target, nil))
	target["ResourceType"] = "RESOURCE_GROUP"
	wantText(t, b.aws.call(t, "RegisterTargetWithMaintenanceWindow", target, nil), "ResourceType has no effect")

	const runbook = `{"schemaVersion": "0.3", "mainSteps": [{"name": "wait", "action": "aws:sleep", "inputs": {"Duration": "PT1S"}}]}`
	b.aws.call(t, "CreateDocument", object{"Name": "Wait", "DocumentType": "Automation", "Content": runbook}, nil)
	task := object{"WindowId": window, "TaskType": "AUTOMATION", "TaskArn": "Wait", "CutoffBehavior": "CANCEL_TASK"}
	wantText(t, b.aws.call(t, "RegisterTaskWithMaintenanceWindow", task, nil), "stops running runbooks")
}

// createWindow returns the ID of a new window that does not run during the test.
func (b behaviorTest) createWindow(t *testing.T) string {
	var window model.CreateMaintenanceWindowResult
	never := object{"Name": "never", "Schedule": "at(2099-01-01T00:00:00)", "Duration": 3, "Cutoff": 1, "AllowUnassociatedTargets": true}
	b.aws.call(t, "CreateMaintenanceWindow", never, &window)
	return window.WindowId
}

// In SSM's service model, the Name of PutParameter is unique only within a region.
func (b behaviorTest) twoRegions(t *testing.T) {
	east, west := b.aws, b.aws
	west.region = "us-west-2"

	put := object{"Name": "/endpoint", "Type": "String", "Value": "a"}
	wantNoWarning(t, east.call(t, "PutParameter", put, nil))
	wantText(t, west.fail(t, "PutParameter", put), "stored in us-east-1")

	put["Overwrite"] = true
	wantNoWarning(t, east.call(t, "PutParameter", put, nil))
	wantText(t, west.call(t, "PutParameter", put, nil), "stored in us-east-1")
	wantText(t, east.call(t, "DeleteParameter", object{"Name": "/endpoint"}, nil), "stored in us-west-2")

	wantNoWarning(t, east.call(t, "PutParameter", put, nil))
	wantText(t, west.call(t, "DeleteParameters", object{"Names": []string{"/endpoint"}}, nil), "stored in us-east-1")
}

// patchRequests returns, by operation, a request that runs the patch document on no host.
func (b behaviorTest) patchRequests(t *testing.T, parameters map[string][]string) map[string]object {
	return b.runRequests(t, "AWS-RunPatchBaseline", parameters)
}

// runRequests is patchRequests for any document.
func (b behaviorTest) runRequests(t *testing.T, name string, parameters map[string][]string) map[string]object {
	targets := []object{{"Key": "tag:role", "Values": []string{"none"}}}

	return map[string]object{
		"SendCommand":       {"DocumentName": name, "Targets": targets, "Parameters": parameters},
		"CreateAssociation": {"Name": name, "Targets": targets, "Parameters": parameters},
		"RegisterTaskWithMaintenanceWindow": {
			"WindowId": b.createWindow(t), "TaskType": "RUN_COMMAND", "TaskArn": name,
			"Targets": targets, "MaxConcurrency": "1", "MaxErrors": "0",
			"TaskInvocationParameters": object{"RunCommand": object{"Parameters": parameters}},
		},
	}
}

// In the guide's "About the AWS-RunPatchBaseline SSM document", both parameters name an object in S3.
func (b behaviorTest) overrideURL(t *testing.T) {
	for _, name := range []string{"BaselineOverride", "InstallOverrideList"} {
		parameters := map[string][]string{"Operation": {"Scan"}, name: {"s3://patching/override"}}
		for operation, request := range b.patchRequests(t, parameters) {
			wantText(t, b.aws.fail(t, operation, request), name+" cannot be a URL")
		}
	}
}

// By the guide's page on AWS-RunPatchBaseline, RebootIfNeeded reboots after any installed patch.
func (b behaviorTest) patchDefaults(t *testing.T) {
	parameters := map[string][]string{"Operation": {"Install"}}
	requests := b.patchRequests(t, parameters)

	for operation, request := range requests {
		wantText(t, b.aws.call(t, operation, request, nil), "SSM reboots after any")
	}

	// In the service model, an association without limits runs on all targets at once.
	association := requests["CreateAssociation"]
	wantText(t, b.aws.call(t, "CreateAssociation", association, nil), "without MaxConcurrency")

	association["MaxConcurrency"], association["MaxErrors"] = "1", "0"
	parameters["RebootOption"] = []string{"NoReboot"}
	for operation, request := range requests {
		if warnings := b.aws.call(t, operation, request, nil); strings.Contains(warnings, "SSM") {
			t.Errorf("%s: %s", operation, warnings)
		}
	}
}

// SSM pastes a value into the script, so its shell runs a $(...). Every way to run a document must warn that fleet does not.
func (b behaviorTest) shellSyntaxInAValue(t *testing.T) {
	const content = `{"schemaVersion": "2.2", "parameters": {"Dir": {"type": "String"}},
		"mainSteps": [{"action": "aws:runShellScript", "name": "a", "inputs": {"runCommand": ["mkdir {{ Dir }}"]}}]}`
	b.aws.call(t, "CreateDocument", object{"Name": "backup", "Content": content}, nil)

	for operation, request := range b.runRequests(t, "backup", map[string][]string{"Dir": {"bk-$(date +%F)"}}) {
		wantText(t, operation+": "+b.aws.call(t, operation, request, nil), "the value of {{ Dir }}")
	}
}

// In SSM's service model, a node's Name is the activation's DefaultInstanceName, and its ComputerName is
// its hostname.
func (b behaviorTest) computerName(t *testing.T) {
	hostname, err := os.Hostname()
	testcheck.NoError(t, err)

	described := b.poll(t, "DescribeInstanceInformation", object{}, `"PlatformType"`)
	wantText(t, described, `"ComputerName":"`+hostname+`"`)
	wantText(t, described, `"Name":"node01"`)
}

// In SSM's service model, the default is 1. In internal/service/ssm/activation.go of Terraform's AWS
// provider, registration_limit has no default, and any difference replaces the activation.
func (b behaviorTest) activationWithoutLimit(t *testing.T) {
	const terraform = "APN/1.0 HashiCorp/1.0 Terraform/1.11.0 terraform-provider-aws/6.46.0"
	for _, tt := range []struct {
		userAgent string
		sent      any
		want      int
	}{
		{userAgent: terraform, sent: nil, want: 0},
		{userAgent: terraform, sent: 1, want: 1},
		{userAgent: "Boto3/1.43.0", sent: nil, want: 1},
	} {
		aws := b.aws
		aws.userAgent = tt.userAgent

		var created model.CreateActivationResult
		aws.call(t, "CreateActivation", object{"IamRole": "role", "RegistrationLimit": tt.sent}, &created)

		var found model.DescribeActivationsResult
		filter := object{"FilterKey": "ActivationIds", "FilterValues": []string{created.ActivationId}}
		aws.call(t, "DescribeActivations", object{"Filters": []object{filter}}, &found)
		if got := found.ActivationList[0].RegistrationLimit; got != tt.want {
			t.Errorf("%+v: got the limit %d", tt, got)
		}
	}
}

// SSM Agent builds a plugin's Output from its stdout and stderr: see TruncateOutput in its package iohandler.
func (b behaviorTest) stepThatCannotStart(t *testing.T) {
	var sent model.SendCommandResult
	parameters := map[string][]string{"commands": {"true"}, "workingDirectory": {"/no/such/folder"}}
	b.aws.call(t, "SendCommand", object{"DocumentName": "AWS-RunShellScript", "InstanceIds": []string{b.host}, "Parameters": parameters}, &sent)

	var found model.ListCommandInvocationsResult
	request := object{"CommandId": sent.Command.CommandId, "Details": true}
	b.poll(t, "ListCommandInvocations", request, `"Status":"Failed"`)
	b.aws.call(t, "ListCommandInvocations", request, &found)

	output := found.CommandInvocations[0].CommandPlugins[0].Output
	wantText(t, output, "----------ERROR-------")
	wantText(t, output, "/no/such/folder")
}

// SSM reports a skipped step as a success, and explains it in the step's Output.
func (b behaviorTest) skippedStep(t *testing.T) {
	const content = `{"schemaVersion": "2.2", "mainSteps": [
		{"action": "aws:runShellScript", "name": "check", "inputs": {"runCommand": ["false"], "onFailure": "exit"}},
		{"action": "aws:runShellScript", "name": "deploy", "inputs": {"runCommand": ["true"]}}]}`
	b.aws.call(t, "CreateDocument", object{"Name": "guarded", "Content": content}, nil)
	var sent model.SendCommandResult
	b.aws.call(t, "SendCommand", object{"DocumentName": "guarded", "InstanceIds": []string{b.host}}, &sent)

	var found model.ListCommandInvocationsResult
	request := object{"CommandId": sent.Command.CommandId, "Details": true}
	b.poll(t, "ListCommandInvocations", request, `"Status":"Failed"`)
	b.aws.call(t, "ListCommandInvocations", request, &found)

	wantText(t, found.CommandInvocations[0].CommandPlugins[1].Output, "Step execution skipped: step check ended the document")
}

// SSM's service model lists the operations.
func (b behaviorTest) absentOperation(t *testing.T) {
	for name, served := range model.SSM().Operations {
		if served == nil {
			wantText(t, b.aws.fail(t, name, object{}), "(hint: ")
		}
	}
}

// Prometheus dereferences these fields without a check, in its discovery/aws/ec2.go.
func (b behaviorTest) discovery(t *testing.T) {
	instances := b.aws.post(t, "ec2", "", "Action=DescribeInstances").Body.String()
	wantText(t, instances, "<imageId>")
	wantText(t, instances, "<instanceType>")

	zones := b.aws.post(t, "ec2", "", "Action=DescribeAvailabilityZones").Body.String()
	wantText(t, zones, "<zoneName>us-east-1a</zoneName>")
	wantText(t, zones, "<zoneId>")
}

// By the guide's "Assigning parameter policies", an Expiration policy deletes the parameter.
func (b behaviorTest) expiration(t *testing.T) {
	const expired = `[{"Type":"Expiration","Version":"1.0","Attributes":{"Timestamp":"2020-01-01T00:00:00Z"}}]`
	put := object{"Name": "/temporary", "Type": "String", "Value": "a", "Tier": "Advanced", "Policies": expired}

	// The second round gives the same policy to a parameter that has expired.
	for range 2 {
		wantText(t, b.aws.call(t, "PutParameter", put, nil), "is in the past")
		b.poll(t, "GetParameter", object{"Name": "/temporary"}, "ParameterNotFound")
	}
}
