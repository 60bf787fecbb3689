package runbook

// This file validates the runbook steps that call an AWS API operation, such as:
//
//	action: aws:executeAwsApi
//	inputs: {Service: ssm, Api: GetParameter, Name: "{{ Path }}"}
//
// fleet serves these calls itself, so only a few operations are available. AWS tags are mapped to
// host labels. A {{ reference }} has no value before a run, so only literal values can be checked.
// r.Fail records a problem at a position in the file (a Spot), and validation continues.

import (
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/tagkey"
)

// requestFields lists the inputs of each operation that a runbook can call, separated by spaces.
var requestFields = map[string]struct{ required, optional string }{
	"DescribeInstanceInformation": {"", "Filters InstanceInformationFilterList MaxResults NextToken"},
	DescribePatchStates:           {"InstanceIds", "MaxResults NextToken"},
	DescribeEC2:                   {"", "InstanceIds Filters MaxResults NextToken"},
	"GetAutomationExecution":      {"AutomationExecutionId", ""},
	"GetCalendarState":            {"CalendarNames", "AtTime"},
	"GetCommandInvocation":        {"CommandId InstanceId", "PluginName"},
	"GetParameter":                {"Name", "WithDecryption"},
	"GetParameters":               {"Names", "WithDecryption"},
	"GetParametersByPath":         {"Path", "Recursive ParameterFilters WithDecryption MaxResults NextToken"},
	"ListCommandInvocations":      {"", "CommandId InstanceId Filters Details MaxResults NextToken"},
	"ListCommands":                {"", "CommandId InstanceId Filters MaxResults NextToken"},
	"ListTagsForResource":         {"ResourceType ResourceId", ""},
	AddTags:                       {"ResourceType ResourceId Tags", "Temporary"},
	RemoveTags:                    {"ResourceType ResourceId TagKeys", ""},
	PutParameter:                  {"Name Value", "Type Overwrite Description AllowedPattern Tier DataType"},
}

// operation returns the operation that the inputs Service and Api name, or "" if the step
// cannot call it. Like SSM, it accepts boto3's snake_case names. It rewrites both inputs in m
// to their canonical form.
func (r *reader) operation(at document.Spot, s *Step, m map[string]any) string {
	if m["Service"] == nil || m["Api"] == nil {
		r.Fail(at, "Service and Api are required")
		return ""
	}

	service := r.Text(at, m, "Service")
	api := r.Text(at, m, "Api")
	var operation string
	switch {
	case len(referencesIn([]any{service, api})) > 0:
		r.Fail(at, "Service and Api cannot contain references")
	case strings.EqualFold(service, "ec2"):
		service = "ec2"
		operation = r.ec2Operation(at.Key("Api"), api)
	case strings.EqualFold(service, "ssm"):
		service = "ssm"
		operation = r.ssmOperation(at.Key("Api"), s, api)
	default:
		r.Fail(at.Key("Service"), "the service %.64q needs AWS, and only ssm and ec2 are available: %s", service, useOwnTool)
	}

	if operation != "" {
		m["Service"] = service
		m["Api"] = operation
	}
	return operation
}

// spellsOperation reports whether api names an operation, ignoring case and underscores.
func spellsOperation(api, operation string) bool {
	return strings.EqualFold(operation, strings.ReplaceAll(api, "_", ""))
}

// ec2Operation returns the canonical name of api, or reports why a runbook cannot call it and returns "".
func (r *reader) ec2Operation(at document.Spot, api string) string {
	switch {
	case spellsOperation(api, DescribeEC2):
		return DescribeEC2
	case spellsOperation(api, "CreateTags"):
		r.Fail(at, "runbooks cannot call CreateTags: use %s", ActionTags)
	default:
		r.Fail(at, "%.64q needs AWS, and ec2 has only %s: %s", api, DescribeEC2, useOwnTool)
	}
	return ""
}

// ssmOperation is like ec2Operation, for the service ssm.
func (r *reader) ssmOperation(at document.Spot, s *Step, api string) string {
	known := slices.Concat(Reads, []string{AddTags, RemoveTags, PutParameter})
	known = slices.DeleteFunc(known, func(name string) bool { return name == DescribeEC2 }) // not in ssm

	var operation string
	if i := slices.IndexFunc(known, func(name string) bool { return spellsOperation(api, name) }); i >= 0 {
		operation = known[i]
	}
	mayWrite := s.Action == ActionAPI // the actions that assert or wait for a property may only read

	switch {
	case spellsOperation(api, "SendCommand"):
		r.Fail(at, "runbooks cannot call SendCommand: use %s", ActionCommand)
	case spellsOperation(api, "StartAutomationExecution"):
		r.Fail(at, "runbooks cannot call StartAutomationExecution: use %s", ActionRunbook)
	case operation == "":
		r.Fail(at, "runbooks cannot call %.64q: the operations are %s", api, strings.Join(known, ", "))
	case mayWrite || slices.Contains(Reads, operation):
		return operation
	case operation == PutParameter:
		r.Fail(at, "%s changes a parameter: call it with %s", PutParameter, ActionAPI)
	default: // AddTags or RemoveTags
		r.Fail(at, "%s changes labels: call it with %s", operation, ActionAPI)
	}
	return ""
}

func changesLabels(s *Step) bool {
	return s.Inputs["Api"] == AddTags || s.Inputs["Api"] == RemoveTags || s.Action == ActionTags
}

// ErrStoresSecret rejects PutParameter for a SecureString.
var ErrStoresSecret error = fleet.Errorf(fleet.Invalid, "a runbook cannot store a SecureString, because the values of a run are not encrypted")

// checkCall checks a step that calls an operation. It also normalizes the step's inputs: a fixed
// PropertySelector gets its leading "$.", and a fixed Temporary becomes a boolean.
func (r *reader) checkCall(at document.Spot, s *Step) {
	if v := s.Inputs["PropertySelector"]; v != nil && len(referencesIn(v)) == 0 {
		s.Inputs["PropertySelector"] = r.normalizeSelector(at.Key("PropertySelector"), toText(v))
	}
	if list, ok := s.Inputs["DesiredValues"].([]any); ok && len(list) == 0 {
		r.Fail(at.Key("DesiredValues"), "expected at least one value")
	}
	if changesLabels(s) {
		r.checkLabelChange(at, s)
	}
	if s.Inputs["Api"] == PutParameter && s.Inputs["Type"] == "SecureString" {
		r.Fail(at.Key("Type"), "%v", ErrStoresSecret)
	}
}

// checkLabelChange checks the inputs of a step that adds or removes labels.
func (r *reader) checkLabelChange(at document.Spot, s *Step) {
	kind, isLiteral := literal(s.Inputs["ResourceType"])
	tagsEC2 := kind == "EC2" && s.Action == ActionTags
	if isLiteral && kind != "ManagedInstance" && !tagsEC2 {
		r.Fail(at.Key("ResourceType"), "expected ManagedInstance: runbooks change only the labels of hosts")
	}
	if v := s.Inputs["Temporary"]; v != nil && !isReference(v) {
		const ifInvalid = false
		s.Inputs["Temporary"] = r.readBool(at, s.Inputs, "Temporary", ifInvalid)
	}

	// TagKeys lists the labels to remove, and Tags those to add.
	const noValue = ""
	for i, key := range r.literalItems(at.Key("TagKeys"), s.Inputs["TagKeys"]) {
		r.checkLabel(at.Key("TagKeys").Item(i), key, noValue)
	}
	for i, tag := range r.literalItems(at.Key("Tags"), s.Inputs["Tags"]) {
		if !isReference(tag) {
			r.checkTag(at.Key("Tags").Item(i), tag)
		}
	}
}

// checkTag checks one item of Tags, such as {Key: role, Value: web}.
func (r *reader) checkTag(at document.Spot, tag any) {
	fields := r.Object(at, tag)
	if fields == nil {
		return
	}
	r.rejectUnknownKeys(at, fields, []string{"Key", "Value"})
	r.require(at, fields, "Key", "Value")
	r.checkLabel(at, fields["Key"], fields["Value"])
}

// literalItems returns the items of a list that must not be empty, or nil if a reference supplies it.
func (r *reader) literalItems(at document.Spot, v any) []any {
	items, _ := v.([]any)
	if len(items) == 0 && v != nil && !isReference(v) {
		r.Fail(at, "expected a list of at least one item")
	}
	return items
}

// checkLabel checks that a tag can be stored as a host label.
func (r *reader) checkLabel(at document.Spot, key, value any) {
	tagKey := textOrPlaceholder(key)
	labelKey := tagkey.Either(tagKey)
	if err := tagkey.CheckSettable(tagKey); err != nil {
		r.Fail(at, "%v", err)
		return
	}
	if err := fleet.CheckLabel(labelKey, textOrPlaceholder(value)); err != nil {
		r.Fail(at, "%v", err)
	}
}

// textOrPlaceholder returns the text of a tag's key or value. If that is missing or is not known
// before a run, it returns a valid placeholder, so that the other half can still be checked.
func textOrPlaceholder(v any) string {
	if v == nil || len(referencesIn(v)) > 0 {
		return "x"
	}
	return toText(v)
}
