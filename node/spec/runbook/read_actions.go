package runbook

import (
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"fleet/node/document"
)

// actionRule describes what a step of one action can contain.
type actionRule struct {
	required []string
	oneOf    []string // exactly one of these inputs is required
	optional []string
	flags    []string // optional inputs that are true or false, without references
	ignored  []string // inputs that mean something only in AWS
	outputs  []string // outputs that need no declaration
	selects  bool     // the step can declare outputs
	timeout  time.Duration
}

const defaultAnswerTimeout = 7 * 24 * time.Hour

var actionRules = map[string]actionRule{
	ActionCommand: {
		required: []string{"DocumentName"},
		oneOf:    []string{"InstanceIds", "Targets"},
		optional: []string{"DocumentVersion", "Parameters", "Comment", "TimeoutSeconds", "MaxConcurrency", "MaxErrors", "RunAs"},
		flags:    []string{"Strict"},
		ignored:  []string{"ServiceRoleArn", "CloudWatchOutputConfig", "OutputS3Region", "DocumentHashType"},
		outputs:  []string{"CommandId", "Status", "ResponseCode", "Output"},
		selects:  true,
	},
	ActionScript: {
		required: []string{"Runtime", "Script"},
		optional: []string{"Handler", "InputPayload", "InstanceId", "RunAs"},
		outputs:  []string{"Payload", "OutputPayload"},
		selects:  true,
		timeout:  600 * time.Second,
	},
	ActionWebhook: {
		required: []string{"IntegrationName"},
		optional: []string{"Body", "InstanceId", "RunAs"},
		outputs:  []string{"ResponseCode", "Response"},
		selects:  true,
	},
	ActionRunbook: {
		required: []string{"DocumentName"},
		optional: []string{"DocumentVersion", "RuntimeParameters", "TargetParameterName", "Targets", "TargetMaps", "MaxConcurrency", "MaxErrors"},
		ignored:  []string{"Tags"},
		outputs:  []string{"ExecutionId", "Status", "Output"},
		selects:  true,
	},
	ActionBranch: {required: []string{"Choices"}, optional: []string{"Default"}},
	ActionLoop: {
		required: []string{"Steps"},
		oneOf:    []string{"Iterators", "LoopCondition"},
		optional: []string{"IteratorDataType", "MaxIterations"},
		outputs:  []string{"CurrentIteratorValue", "CurrentIteration"},
	},
	ActionVariable: {required: []string{"Name", "Value"}},
	ActionSleep:    {oneOf: []string{"Duration", "Timestamp"}},
	ActionApprove: {
		required: []string{"Approvers"},
		optional: []string{"Message", "MinRequiredApprovals"},
		ignored:  []string{"NotificationArn"},
		outputs:  []string{"ApprovalStatus", "ApproverDecisions"},
		selects:  true,
		timeout:  defaultAnswerTimeout,
	},
	ActionLock:   {optional: []string{"Name", "InstanceIds", "Targets"}, flags: []string{"Wait"}, timeout: time.Hour},
	ActionTags:   {required: []string{"ResourceIds", "Tags"}, optional: []string{"ResourceType"}},
	ActionPause:  {timeout: defaultAnswerTimeout},
	ActionAPI:    {required: []string{"Service", "Api"}, selects: true},
	ActionAssert: {required: []string{"Service", "Api", "PropertySelector", "DesiredValues"}, selects: true},
	ActionWait:   {required: []string{"Service", "Api", "PropertySelector", "DesiredValues"}, selects: true, timeout: time.Hour},
}

const useOwnTool = "run your platform's own tool on a host with " + ActionCommand

// awsActions maps each unsupported AWS action to an explanation and an alternative.
var awsActions = map[string]string{
	"aws:changeInstanceState":  "EC2: reboot a host or check its state with " + ActionCommand,
	"aws:runInstances":         "EC2: " + useOwnTool,
	"aws:createImage":          "EC2: " + useOwnTool,
	"aws:copyImage":            "EC2: " + useOwnTool,
	"aws:deleteImage":          "EC2: " + useOwnTool,
	"aws:createStack":          "CloudFormation: " + useOwnTool,
	"aws:deleteStack":          "CloudFormation: " + useOwnTool,
	"aws:invokeLambdaFunction": "Lambda: run the code with " + ActionScript + ", or call it with " + ActionWebhook,
	"aws:executeStateMachine":  "Step Functions: write the workflow as a runbook, and start it with " + ActionRunbook,
}

// refusedInputs maps {action, input} to the reason that this SSM input is rejected instead of ignored.
var refusedInputs = map[[2]string]string{
	{ActionCommand, "DocumentHash"}:       "not supported: select the document's content with DocumentVersion",
	{ActionScript, "Attachment"}:          "attachments need AWS: put the code in Script",
	{ActionRunbook, "TargetLocations"}:    "accounts and Regions need AWS: select hosts with Targets",
	{ActionRunbook, "TargetLocationsURL"}: "accounts and Regions need AWS: select hosts with Targets",
	{ActionApprove, "EnhancedApprovals"}:  "Change Manager needs AWS: use Approvers and MinRequiredApprovals",
}

// ruleOf returns the rule for a step's action, or reports why a runbook cannot use that action.
func (r *reader) ruleOf(s *Step) (rule actionRule, known bool) {
	source := r.sources[s]
	rule, known = actionRules[s.Action]
	switch at := source.at.Key("action"); {
	case awsActions[s.Action] != "":
		r.Fail(at, "%s needs AWS %s", s.Action, awsActions[s.Action])
	case s.Action == "aws:runShellScript" || s.Action == "aws:runPowerShellScript":
		// The built-in document is named after the action: AWS-RunShellScript for aws:runShellScript.
		r.Fail(at, "%s is an action of Command documents: use %s with the DocumentName AWS-R%s", s.Action, ActionCommand, s.Action[len("aws:r"):])
	case !known && source.keys["action"] != nil:
		r.Fail(at, "unknown action %.64q: %s", s.Action, suggest(s.Action, slices.Sorted(maps.Keys(actionRules))))
	}
	return rule, known
}

// readActionInputs reads a step's inputs, and reports whether its action can run here.
func (r *reader) readActionInputs(s *Step) bool {
	rule, known := r.ruleOf(s)
	if !known {
		return false
	}

	source := r.sources[s]
	at := source.at.Key("inputs")
	m := map[string]any{}
	if v := source.keys["inputs"]; v != nil {
		if m = r.Object(at, v); m == nil {
			return false
		}
	} else if misspelled(source.keys, "inputs") {
		return false // the misspelled key has its own error, so do not report each input as missing
	}

	// The inputs of a call depend on its operation.
	if slices.Contains(rule.required, "Api") {
		api := r.operation(at, s, m)
		if api == "" {
			return false
		}
		rule.required = slices.Concat(rule.required, strings.Fields(requestFields[api].required))
		rule.optional = strings.Fields(requestFields[api].optional)
	}
	r.filterInputKeys(at, s, rule, m)

	if s.Action == ActionLoop && m["Steps"] != nil {
		r.readLoopSteps(at.Key("Steps"), s, m["Steps"])
		delete(m, "Steps")
	}
	s.Inputs = document.Decoded(m).(map[string]any)
	for _, key := range rule.flags {
		if m[key] != nil {
			s.Inputs[key] = r.readBool(at, m, key, false)
		}
	}
	if s.Action == ActionScript {
		r.checkImports(at.Key("Script"), s.Inputs["Script"])
	}
	return true
}

// filterInputKeys checks which inputs a step has, and removes those that it cannot use.
func (r *reader) filterInputKeys(at document.Spot, s *Step, rule actionRule, m map[string]any) {
	known := slices.Concat(rule.required, rule.oneOf, rule.optional, rule.flags)
	required := rule.required
	if m["Attachment"] != nil || m["EnhancedApprovals"] != nil {
		required = nil // the errors for these two inputs already name the missing one
	}
	r.require(at, m, required...)

	if len(rule.oneOf) > 0 {
		switch a, b := rule.oneOf[0], rule.oneOf[1]; {
		case s.Action == ActionCommand && (isReference(m[a]) || isReference(m[b])):
			// Both may be set, because a reference can resolve to an empty list.
		case m[a] != nil && m[b] != nil:
			r.Fail(at.Key(b), "%s is also set: remove one", a)
		case m[a] == nil && m[b] == nil && !misspelled(m, a) && !misspelled(m, b):
			r.Fail(at, "%s or %s is required", a, b)
		}
	}

	for _, key := range slices.Sorted(maps.Keys(m)) {
		switch refusal := refusedInputs[[2]string{s.Action, key}]; {
		case slices.Contains(known, key):
			continue
		case refusal != "":
			r.Fail(at.Key(key), "%s", refusal)
		case s.Action == ActionCommand && slices.Contains(destinationInputs, key):
			r.keepDestination(s, key, m[key])
		case slices.Contains(rule.ignored, key):
			r.Warn(at.Key(key), "no effect outside AWS")
			r.sources[s].ignoredRefs = append(r.sources[s].ignoredRefs, referencesIn(m[key])...)
		case slices.Contains(stepKeys, key) && document.Meant(key, known) == "":
			r.Fail(at.Key(key), "this is a key of the step, not an input: move it next to action")
		default:
			r.Fail(at.Key(key), "unknown input: %s", suggest(key, known))
		}
		delete(m, key)
	}
}

// These match a line that imports an AWS SDK, and capture the module's name. In Python, the import
// can follow another statement or other modules, but not a #.
var (
	pythonSDK     = regexp.MustCompile(`(?m)^(?:[^#\n]*[;:])?[ \t]*(?:from[ \t]+|import[ \t]+(?:[\w. \t]+,[ \t]*)*)(boto3|botocore)\b`)
	powerShellSDK = regexp.MustCompile(`(?im)^[ \t]*(?:Install|Import)-Module[ \t]+(?:-Name[ \t]+)?['"]?(AWS\.Tools|AWSPowerShell)`)
)

func (r *reader) checkImports(at document.Spot, v any) {
	script, _ := v.(string)
	if v != nil && strings.TrimSpace(script) == "" {
		r.Fail(at, "expected the code as one string")
	}
	for _, sdk := range []*regexp.Regexp{pythonSDK, powerShellSDK} {
		if m := sdk.FindStringSubmatch(script); m != nil {
			r.Fail(at, "the script imports %s, which needs AWS: read from the fleet with %s, and pass the result in InputPayload", m[1], ActionAPI)
		}
	}
}
