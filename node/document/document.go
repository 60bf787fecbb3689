// Package document parses and validates SSM command documents and their parameter values, and
// resolves them into steps that a host can run. It executes nothing and does not depend on any
// plugin.
//
// Schemas 1.2, 2.0 and 2.2 are supported. JSON and YAML are parsed into the same tree and
// share one reader, so both formats have the same meaning. A typo could silently change a
// document's behavior, so likely misspellings, duplicate keys and values of the wrong type are
// rejected. Other unknown keys produce a warning and are ignored, as in SSM. An unknown action
// is kept, because only a host knows its plugins.
//
// As in SSM, {{ name }} is replaced with the value's text, but only where that is safe: if the
// value comes from the document itself, or consists of letters, digits and a few punctuation
// characters that are not special in any shell or language. Any other value is passed
// unchanged in an environment variable if the script's shell expands one at that position;
// otherwise the command is rejected (resolvescript.go, shell.go). interpolationType overrides this
// rule. Substitution is not recursive: {{ other }} or {{ssm:x}} in a value is literal text,
// except in a download's credentials (source.go). Warnings lists where a command's result
// differs from SSM's for these reasons.
package document

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"fleet/node/fleet"
)

// Limits of a document.
const (
	MaxContent    = 64 << 10 // bytes, as in SSM
	MaxSteps      = 64
	MaxParameters = 200
	maxName       = 64  // length of a step or action name
	maxText       = 256 // length of document text quoted in an error
)

// SSM error codes.
const (
	codeContent    = "InvalidDocumentContent"
	codeVersion    = "InvalidDocumentSchemaVersion"
	codeSize       = "MaxDocumentSizeExceeded"
	codeParameters = "InvalidParameters"
)

// Platforms, as preconditions spell them.
const (
	PlatformLinux   = "Linux"
	PlatformMacOS   = "MacOS"
	PlatformWindows = "Windows"
)

// Document is a parsed document. It must not be changed.
type Document struct {
	SchemaVersion string
	Description   string
	Parameters    map[string]Parameter
	Steps         []Step

	// Idempotent allows a host to rerun the document after a crash interrupted it. It is a fleet
	// extension.
	Idempotent bool

	sources map[string]SourceFile // by path relative to the document; see sourcefiles.go
}

// Step is one step of a document. In a Document its inputs are as written; Resolve substitutes
// the parameters.
type Step struct {
	Name         string
	Action       string // the plugin, such as "aws:runShellScript"
	Precondition Precondition
	Inputs       map[string]any // values are string, int64, float64, spelledNumber, bool, nil, []any or map[string]any

	// Control-flow inputs. A resolved step has them here instead of in Inputs.
	OnFailure OnFailure
	OnSuccess OnSuccess
	Finally   bool // run regardless of earlier results; applies only to the last step

	// Old is set for schemas before 2.2, where a step that does not apply to a host fails instead
	// of being skipped.
	Old bool

	// Resolve sets these for a step that changes files.
	Sources    []SourceFile   // what the input source names, with parents first
	Parameters map[string]any // the document's parameters, if the input template is true

	Item any // set by Items: the element of the input forEach

	DryRun DryRun // set in a dry run or a check

	spot     spot     // location in the document
	warnings []string // set by Resolve; see Warnings

	itemTexts map[string]itemText // set by Resolve if the step repeats; by input

	needsUpgrade bool // release 0.2.0 would resolve an input differently
}

// OnFailure selects what happens after a step fails. By default, the next step runs.
type OnFailure string

// Values of OnFailure.
const (
	FailureContinue OnFailure = ""
	FailureExit     OnFailure = "exit"
	FailureSuccess  OnFailure = "successAndExit" // the step counts as a success
)

// OnSuccess selects what happens after a step succeeds.
type OnSuccess string

// Values of OnSuccess.
const (
	SuccessContinue OnSuccess = ""
	SuccessExit     OnSuccess = "exit"
)

// controlKeys are the inputs that every plugin has.
var controlKeys = []string{"onFailure", "onSuccess", "finallyStep"}

// setControlField sets the field of s that corresponds to one of controlKeys.
func (s *Step) setControlField(key string, v any) error {
	switch key {
	case "onFailure":
		text, _ := v.(string)
		s.OnFailure = OnFailure(text)
		if s.OnFailure != FailureExit && s.OnFailure != FailureSuccess {
			return fmt.Errorf("expected %s or %s", FailureExit, FailureSuccess)
		}
	case "onSuccess":
		text, _ := v.(string)
		s.OnSuccess = OnSuccess(text)
		if s.OnSuccess != SuccessExit {
			return fmt.Errorf("expected %s", SuccessExit)
		}
	case "finallyStep":
		switch v {
		case true, "true":
			s.Finally = true
		case false, "false":
		default:
			return fmt.Errorf("expected true or false")
		}
	}
	return nil
}

// Timeouts of a step, as in SSM.
const (
	DefaultTimeout = time.Hour
	MinTimeout     = 5 * time.Second
	MaxTimeout     = 48 * time.Hour
)

// Timeout returns a resolved step's timeoutSeconds input. SSM silently replaces an invalid
// value with the default. Here an invalid value from a caller is rejected, and Read warns
// about one in the document.
func (s *Step) Timeout() (time.Duration, error) {
	d, err := parseTimeout(s.Inputs["timeoutSeconds"])
	if err != nil {
		return 0, fleet.CodeErrorf(fleet.Invalid, codeParameters, "step %s: timeoutSeconds: %v", s.Name, err)
	}
	return d, nil
}

func parseTimeout(v any) (time.Duration, error) {
	if v == nil || v == "" {
		return DefaultTimeout, nil
	}

	text, ok := scalarText(v)
	seconds, err := strconv.ParseInt(strings.TrimSpace(text), 10, 32)
	switch {
	case !ok || err != nil:
		return 0, errors.New("expected an integer")
	case seconds < int64(MinTimeout/time.Second) || seconds > int64(MaxTimeout/time.Second):
		return 0, fmt.Errorf("expected %d to %d, got %d", MinTimeout/time.Second, MaxTimeout/time.Second, seconds)
	}
	return time.Duration(seconds) * time.Second, nil
}

// Strings converts a string or list input to a list of strings. A nested list, as inserted by
// a list parameter, is flattened.
func Strings(v any) ([]string, bool) {
	switch v := v.(type) {
	case string:
		return []string{v}, true
	case []any:
		all := make([]string, 0, len(v))
		for _, e := range v {
			switch e := e.(type) {
			case string:
				all = append(all, e)
			case []any:
				for _, inner := range e {
					s, ok := inner.(string)
					if !ok {
						return nil, false
					}
					all = append(all, s)
				}
			default:
				return nil, false
			}
		}
		return all, true
	}
	return nil, false
}

// kindOf describes the type of a value for error messages.
func kindOf(v any) string {
	switch v.(type) {
	case nil:
		return "null"
	case string:
		return "a string"
	case bool:
		return "a boolean"
	case int64, float64, spelledNumber:
		return "a number"
	case []any:
		return "a list"
	case map[string]any:
		return "a map"
	}
	return fmt.Sprintf("%T", v)
}

// clip truncates an untrusted name for use in a message.
func clip(s string) string { return shorten(s, maxName) }

func shorten(s string, n int) string {
	if len(s) <= n {
		return s
	}
	return strings.ToValidUTF8(s[:n], "") + "…"
}
