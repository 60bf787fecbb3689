// Package document reads SSM's command documents: it parses and checks them,
// checks the values of their parameters, and resolves both into steps that a
// host can run. It runs nothing and knows no plugin.
//
// Schemas 1.2, 2.0 and 2.2 are read, JSON and YAML, into the same tree and from
// there by one reader, so that no document means two things. A slip would
// silently change what a document does, so keys that look like one, keys that
// occur twice and values of another type are refused; keys that mean nothing
// here are named and ignored, as SSM ignores them. An unknown action is kept,
// because only a host knows its plugins.
//
// {{ name }} means what it means in SSM wherever that does no harm: the text of
// the value stands there. Harmless is what the document itself says, and what is
// made of letters, digits and a few signs that no shell and no language takes
// for more. Any other value becomes an environment variable where the shell of
// the script expands one, and arrives byte for byte; where it does not, the
// command is refused (resolve.go, shell.go). interpolationType decides where it
// is given. Nothing is substituted twice: a value that holds {{ other }} or
// {{ssm:x}} is only a value, except as a credential of a download (source.go).
// Warnings lists where a command's result differs from SSM's for these reasons.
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
	maxName       = 64  // of a step or action
	maxText       = 256 // of the document, in an error message
)

// SSM's codes of the errors here.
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

	// Idempotent says that a host may run the document again when it was cut
	// off in the middle by a crash. Ours; SSM has no such key.
	Idempotent bool
}

// Step is one step. In a Document its inputs are as written; Resolve replaces
// what they take from parameters.
type Step struct {
	Name         string
	Action       string // the plugin, such as "aws:runShellScript"
	Precondition Precondition
	Inputs       map[string]any // of string, int64, float64, spelledNumber, bool, nil, []any and map[string]any

	// Of the inputs, those that say how to go on; they are not in Inputs of a
	// resolved step.
	OnFailure OnFailure
	OnSuccess OnSuccess
	Finally   bool // run whatever happened; counts on the last step only

	// Old says that the schema is older than 2.2: what is not for a host fails there
	// instead of being skipped.
	Old bool

	spot     spot     // in the document
	warnings []string // of a resolved step; see Warnings

	needsUpgrade bool // release 0.2.0 would resolve an input differently
}

// OnFailure says what follows a failed step; without it, the next step does.
type OnFailure string

// Values of OnFailure.
const (
	FailureContinue OnFailure = ""
	FailureExit     OnFailure = "exit"
	FailureSuccess  OnFailure = "successAndExit" // the step counts as a success
)

// OnSuccess says what follows a step that succeeded.
type OnSuccess string

// Values of OnSuccess.
const (
	SuccessContinue OnSuccess = ""
	SuccessExit     OnSuccess = "exit"
)

// controlKeys are the inputs that every plugin has.
var controlKeys = []string{"onFailure", "onSuccess", "finallyStep"}

// control takes one of them over into the step.
func (s *Step) control(key string, v any) error {
	switch key {
	case "onFailure":
		text, _ := v.(string)
		if s.OnFailure = OnFailure(text); s.OnFailure != FailureExit && s.OnFailure != FailureSuccess {
			return fmt.Errorf("expected %s or %s", FailureExit, FailureSuccess)
		}
	case "onSuccess":
		text, _ := v.(string)
		if s.OnSuccess = OnSuccess(text); s.OnSuccess != SuccessExit {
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

// Timeout is how long a resolved step may take: its input timeoutSeconds. (In SSM
// an invalid one silently becomes the default. Here a value that a caller gave is
// refused, and Read warns of one that stands in the document.)
func (s *Step) Timeout() (time.Duration, error) {
	d, err := timeout(s.Inputs["timeoutSeconds"])
	if err != nil {
		return 0, fleet.CodeErrorf(fleet.Invalid, codeParameters, "step %s: timeoutSeconds: %v", s.Name, err)
	}
	return d, nil
}

func timeout(v any) (time.Duration, error) {
	text, ok := scalarText(v)
	if v == nil || text == "" && ok {
		return DefaultTimeout, nil
	}
	seconds, err := strconv.ParseInt(strings.TrimSpace(text), 10, 32)
	switch {
	case !ok || err != nil:
		return 0, errors.New("expected an integer")
	case seconds < int64(MinTimeout/time.Second) || seconds > int64(MaxTimeout/time.Second):
		return 0, fmt.Errorf("expected %d to %d, got %d", MinTimeout/time.Second, MaxTimeout/time.Second, seconds)
	}
	return time.Duration(seconds) * time.Second, nil
}

// Strings is an input that is a text or a list of texts as a list; a list that
// a parameter put into a list is taken as its elements.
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

// kindOf names the type of a value for a person.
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

// clip keeps foreign names in messages short.
func clip(s string) string { return shorten(s, maxName) }

func shorten(s string, n int) string {
	if len(s) <= n {
		return s
	}
	return strings.ToValidUTF8(s[:n], "") + "…"
}
