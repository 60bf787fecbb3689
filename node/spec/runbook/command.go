package runbook

// This file turns the inputs of a runbook step into the command that it sends to hosts.
//
// An input can contain {{ references }}, so every value has an origin. It is trusted only if it
// comes from the runbook's author or the person who started the run (fleet.FromPerson). Any other
// value, such as a host's output, can be passed as data, but must not decide what code runs.
//
// The evaluator keeps the first error and continues, so only Step.Command checks for one. The error
// names the input in e.input, which selectInput sets as it looks that input up.

import (
	"encoding/base64"
	"maps"
	"slices"
	"strconv"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
)

// The built-in documents that steps use.
const (
	awsShellScript   = "AWS-RunShellScript"
	awsPowerShell    = "AWS-RunPowerShellScript"
	fleetShellScript = "Fleet-RunShellScript"
	fleetWebhook     = "Fleet-Webhook"
)

// Command is what a step sends.
type Command struct {
	// Task has Document, Parameters, RunAs, MaxConcurrency, MaxErrors and DeliverWithin.
	Task    fleet.WindowTask
	Comment string

	// Data names the parameters that contain untrusted values. The caller must pass them to
	// document.CheckData once the document is bound.
	Data []string

	// Script is the source of the parameter "commands" of a built-in script document, or nil.
	Script *document.Script
}

// Command evaluates the step's inputs and returns the command to send. s.SendsCommand must be true.
func (s *Step) Command(scope Scope, tracking document.Tracking) (*Command, error) {
	e := &evaluator{scope: scope, tracking: tracking}
	c := &Command{}
	c.Task.RunAs = e.evalTrustedScalar(e.selectInput(s.Inputs, "RunAs"))
	switch s.Action {
	case ActionScript:
		e.buildHandlerCommand(s, &c.Task)
	case ActionWebhook:
		e.buildWebhookCommand(s, &c.Task)
	default:
		e.buildRunCommand(s, c)
	}
	return resultOrError(e, c)
}

// releasedCommand is Command with the checks of release 0.4.0, whose stored runbooks must still parse.
func (s *Step) releasedCommand(scope Scope) (*Command, error) {
	return s.Command(scope, document.TrackDirect)
}

const (
	maxCommentLength   = 100 // SSM's limit, in characters
	minDeliverySeconds = 30
)

// buildRunCommand fills in c from the inputs of an aws:runCommand step.
func (e *evaluator) buildRunCommand(s *Step, c *Command) {
	c.Task.Document = e.documentName(s)
	c.Task.Parameters = map[string][]string{}
	c.Task.MaxConcurrency, c.Task.MaxErrors = e.rateControl(s)

	// Despite its name, TimeoutSeconds limits the time to deliver the command, not to run it.
	const notSet = 0
	seconds := e.integer(e.selectInput(s.Inputs, "TimeoutSeconds"), notSet, minDeliverySeconds, int(MaxWait.Seconds()))
	if seconds > 0 {
		c.Task.DeliverWithin = strconv.Itoa(seconds) + "s"
	}

	comment := e.jsonText(e.selectInput(s.Inputs, "Comment"))
	c.Comment = shortenComment(comment)

	e.buildParameters(s, c)
	if strict, _ := e.selectInput(s.Inputs, "Strict").(bool); strict {
		e.makeStrict(&c.Task)
	}
}

// shortenComment returns text as one line of at most maxCommentLength characters.
func shortenComment(text string) string {
	oneLine := strings.Join(strings.Fields(text), " ")
	characters := []rune(oneLine)
	return string(characters[:min(len(characters), maxCommentLength)])
}

// buildParameters evaluates the input Parameters into c, whose document must already be set.
func (e *evaluator) buildParameters(s *Step, c *Command) {
	// A person must choose which parameters are set, although their values can be untrusted.
	parameters, mapOrigin := e.fields(e.selectInput(s.Inputs, "Parameters"))
	e.requirePerson(mapOrigin)

	isScript := isScriptDocument(c.Task.Document) && parameters["commands"] != nil
	for _, name := range slices.Sorted(maps.Keys(parameters)) {
		partOfScript := isScript && (name == "commands" || name == "environment") // buildShellCommand sets these
		if parameters[name] == nil || partOfScript {
			continue
		}

		e.input = "Parameters: " + name
		values, origin := e.texts(parameters[name])
		c.Task.Parameters[name] = values
		if origin != fleet.FromPerson {
			c.Data = append(c.Data, name)
		}
	}

	if isScript {
		// The shell determines how the script is parsed, so it must be trusted. The loop has already
		// stored its value, and this call only checks its origin.
		e.input = "Parameters: shell"
		e.evalTrustedScalar(parameters["shell"])

		e.buildShellCommand(parameters, &c.Task)
		c.Script = e.script
	}
}

// documentName returns NAME or NAME:VERSION of a document or runbook.
func (e *evaluator) documentName(s *Step) string {
	name := document.NameOf(e.evalTrustedScalar(e.selectInput(s.Inputs, "DocumentName")))
	if name == "" {
		e.fail("a name is required")
	}

	version := e.evalTrustedScalar(e.selectInput(s.Inputs, "DocumentVersion"))
	if version == "" || version == "$DEFAULT" {
		return name
	}
	if strings.Contains(name, ":") {
		e.fail("DocumentName already has a version")
	}
	return name + ":" + version
}

// rateControl returns the step's validated MaxConcurrency and MaxErrors. Each is "" if it is not set.
func (e *evaluator) rateControl(s *Step) (concurrency, maxErrors string) {
	if concurrency = e.evalTrustedScalar(e.selectInput(s.Inputs, "MaxConcurrency")); concurrency != "" {
		e.check(fleet.CheckConcurrency(concurrency))
	}
	if maxErrors = e.evalTrustedScalar(e.selectInput(s.Inputs, "MaxErrors")); maxErrors != "" {
		e.check(fleet.CheckMaxErrors(maxErrors))
	}
	return concurrency, maxErrors
}

var integrationName = lazyregexp.New(`^[\w./-]{1,1000}$`)

// buildWebhookCommand fills in a task that makes a host send the step's Body to a webhook. The URL is
// in a stored parameter: the integration "chat" means /webhooks/chat, and "/ops/chat" means itself.
func (e *evaluator) buildWebhookCommand(s *Step, task *fleet.WindowTask) {
	name := e.evalTrustedScalar(e.selectInput(s.Inputs, "IntegrationName"))
	if !integrationName.MatchString(name) {
		e.fail("invalid name %.80q: use letters, digits and _./-", name)
	} else if name[0] != '/' {
		name = "/webhooks/" + name
	}

	task.Document = fleetWebhook
	body := e.jsonText(e.selectInput(s.Inputs, "Body"))
	task.Parameters = map[string][]string{
		"integration": {"{{ssm:" + name + "}}"},
		"bodyBase64":  {toBase64(body)},
	}
}

func toBase64(text string) string { return base64.StdEncoding.EncodeToString([]byte(text)) }
