package entry

// This file defines the JSON request that an operator signs to run a command, and validates its form.
// The request is part of a SendCommand entry in the Raft log. Apply, the state machine that every voter
// runs, checks what depends on the fleet's state.
//
// Voters of different releases must reach the same decision. A newer field therefore "needs" a
// feature level, and may be used only once the fleet has reached that level.

import (
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"unicode"
	"unicode/utf8"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/policy"
)

// Limits of a SendCommandV1. They match SSM's where SSM has one.
const (
	MinTimeoutSeconds      = 30
	MinDeliverySeconds     = 5 // covers clock skew between voters, so that an immediate delivery is never too late
	MaxDeliverySeconds     = 2592000
	DefaultDeliverySeconds = 3600
	MaxInstanceIDs         = 50
	MaxTargets             = 5
	MaxTargetValues        = 50
	MaxTargetNodes         = 5000 // values in an InstanceIds target; higher than SSM's, so that large node sets need no label
	MaxParameters          = 200
	DefaultMaxConcurrency  = "50"
	DefaultMaxErrors       = "0"
	MaxRunAs               = 128 // bytes
	maxComment             = 100
	maxARN                 = 2048
	maxDestinations        = 4096
)

// SendCommandV1 is the signed request to run a document on nodes.
type SendCommandV1 struct {
	DocumentName     string `json:"DocumentName"`
	DocumentVersion  string `json:"DocumentVersion,omitempty"` // a number, "$LATEST", "$DEFAULT" or empty
	DocumentHash     string `json:"DocumentHash"`              // SHA-256 of the content, lower-case hex
	DocumentHashType string `json:"DocumentHashType"`          // "Sha256"

	// Nodes are named by InstanceIds or selected by Targets, never both.
	InstanceIds []string       `json:"InstanceIds,omitempty"`
	Targets     []fleet.Target `json:"Targets,omitempty"`

	Parameters     map[string][]string `json:"Parameters,omitempty"`
	TimeoutSeconds int64               `json:"TimeoutSeconds,omitempty"` // delivery timeout, 30 to 2592000; defaults to 3600
	Comment        string              `json:"Comment,omitempty"`        // at most 100 characters
	MaxConcurrency string              `json:"MaxConcurrency,omitempty"` // a number or N%; absent is 50, as in SSM
	MaxErrors      string              `json:"MaxErrors,omitempty"`      // a number or N%; absent is 0, as in SSM
	RunAs          string              `json:"RunAs,omitempty"`          // the account to run as; empty means root

	// Uses lists the definitions that the command depends on: its document, unless built in, and
	// any that the document references.
	Uses []UseV1 `json:"Uses,omitempty"`

	// DeliverSeconds replaces TimeoutSeconds and has a lower minimum: 5 to 2592000.
	DeliverSeconds int64 `json:"DeliverSeconds,omitempty"`

	// InstanceName is the expected name of the single host in InstanceIds. Sessions set it, so
	// that one compromised voter cannot resolve the name to a different host.
	InstanceName string `json:"InstanceName,omitempty"`

	// Notify names the notifications that report the command's end. It needs Level5.
	Notify []string `json:"Notify,omitempty"`

	// ServiceRoleArn is only returned to SSM clients. It needs Level5.
	ServiceRoleArn string `json:"ServiceRoleArn,omitempty"`

	// Destinations is notification.Destinations in JSON. Apply only stores it. It needs Level6.
	Destinations string `json:"Destinations,omitempty"`

	// PatchRun is the place of a patch installation in its run. It needs Level7.
	PatchRun *fleet.PatchRunPart `json:"PatchRun,omitempty"`

	// OnOffline lets the leader give up on hosts that go offline. It needs Level8.
	OnOffline fleet.OnOffline `json:"OnOffline,omitempty"`

	// OfflineInstanceIds are the targets that the command does not wait for. They end at once, and never
	// receive it. A host that is not a target is ignored. It needs Level9.
	OfflineInstanceIds []string `json:"OfflineInstanceIds,omitempty"`

	// PackedInstanceIds is a compact InstanceIds target with up to fleet.MaxHosts values (see
	// PackIDs). Parsing moves it to the front of Targets. It needs Level5.
	PackedInstanceIds []byte `json:"PackedInstanceIds,omitempty"`
}

// Level returns the minimum feature level at which voters of any release accept the request.
// Early releases support neither Uses nor DeliverSeconds, and allow fewer user names.
func (r *SendCommandV1) Level() uint32 {
	hasNewerFields := len(r.Uses) > 0 || r.DeliverSeconds != 0 || r.InstanceName != ""
	if hasNewerFields || !runAsPattern.MatchString(r.RunAs) {
		return KindDefine.Level()
	}
	return BaseLevel
}

// SessionDocument is the built-in document that opens a session on a host.
const SessionDocument = "Fleet-Session"

// ParseSendCommand parses the request of a SendCommand and fills in defaults. It does not
// resolve the targets.
func ParseSendCommand(b []byte) (*SendCommandV1, error) { return parse[SendCommandV1](b) }

var (
	documentNamePattern    = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[a-zA-Z0-9_.:/-]{3,128}$`) })
	documentRequestVersion = regexp.MustCompile(`^([$]LATEST|[$]DEFAULT|[1-9][0-9]{0,9})?$`)
	parameterNamePattern   = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[a-zA-Z0-9]{1,128}$`) })
	runAsPattern           = lazyregexp.New(`^([a-z_][a-z0-9_-]{0,30}[a-z0-9_$-]?)?$`)
)

// checkDocument validates the fields that identify the document.
func (r *SendCommandV1) checkDocument() error {
	if err := checkPattern("DocumentName", r.DocumentName, documentNamePattern(),
		"3 to 128 letters, digits and _-.:/"); err != nil {
		return err
	}
	if err := checkPattern("DocumentVersion", r.DocumentVersion, documentRequestVersion,
		"a number, $LATEST or $DEFAULT"); err != nil {
		return err
	}
	if r.DocumentHashType != "Sha256" {
		return invalidf(validation, "invalid DocumentHashType %.16q: expected Sha256", r.DocumentHashType)
	}
	if !isDigest(r.DocumentHash) {
		return invalidf(validation, "invalid DocumentHash: expected a SHA-256 in lower-case hex")
	}
	return nil
}

// check validates the request, and modifies it: it fills in the defaults for the delivery timeout
// and rate control, and unpacks PackedInstanceIds.
func (r *SendCommandV1) check() error {
	if err := r.checkDocument(); err != nil {
		return err
	}
	if err := r.normalizeTargets(); err != nil {
		return err
	}
	if err := r.checkParameters(); err != nil {
		return err
	}
	if err := r.normalizeDelivery(); err != nil {
		return err
	}

	if err := checkText("Comment", r.Comment, maxComment); err != nil {
		return err
	}
	if err := checkText("ServiceRoleArn", r.ServiceRoleArn, maxARN); err != nil {
		return err
	}
	if err := checkText("Destinations", r.Destinations, maxDestinations); err != nil {
		return err
	}

	if err := r.normalizeRateControl(); err != nil {
		return err
	}
	if err := r.OnOffline.Check(); err != nil {
		return err
	}
	for _, id := range r.OfflineInstanceIds {
		if _, err := fleet.ParseNodeID(id); err != nil {
			return invalidf("InvalidInstanceId", "OfflineInstanceIds: %v", err)
		}
	}

	if err := checkUses(r.Uses); err != nil {
		return err
	}
	if err := r.checkSession(); err != nil {
		return err
	}
	if err := checkNotify(r.Notify); err != nil {
		return err
	}
	if err := r.checkPatchRun(); err != nil {
		return err
	}
	return CheckRunAs(r.RunAs)
}

// normalizeRateControl fills in the defaults of MaxConcurrency and MaxErrors, and validates both.
func (r *SendCommandV1) normalizeRateControl() error {
	if r.MaxConcurrency == "" {
		r.MaxConcurrency = DefaultMaxConcurrency
	}
	if r.MaxErrors == "" {
		r.MaxErrors = DefaultMaxErrors
	}

	if err := fleet.CheckConcurrency(r.MaxConcurrency); err != nil {
		return err
	}
	return fleet.CheckMaxErrors(r.MaxErrors)
}

// normalizeDelivery validates the delivery timeout and stores the effective value in TimeoutSeconds.
func (r *SendCommandV1) normalizeDelivery() error {
	field := "TimeoutSeconds"
	least := int64(MinTimeoutSeconds)
	switch {
	case r.DeliverSeconds != 0 && r.TimeoutSeconds != 0 && r.DeliverSeconds != r.TimeoutSeconds:
		return invalidf(validation, "DeliverSeconds %d conflicts with TimeoutSeconds %d", r.DeliverSeconds, r.TimeoutSeconds)
	case r.DeliverSeconds != 0:
		field = "DeliverSeconds"
		least = MinDeliverySeconds
		r.TimeoutSeconds = r.DeliverSeconds
	case r.TimeoutSeconds == 0:
		r.TimeoutSeconds = DefaultDeliverySeconds
	}

	if r.TimeoutSeconds < least || r.TimeoutSeconds > MaxDeliverySeconds {
		return invalidf(validation, "invalid %s %d: expected %d to %d", field, r.TimeoutSeconds, least, MaxDeliverySeconds)
	}
	return nil
}

// CheckRunAs accepts any plausible user name, including a@b and A\b; each host does its own
// lookup. It rejects spaces, control characters, colons, slashes and a leading dash.
func CheckRunAs(name string) error {
	forbidden := func(r rune) bool { return unicode.IsControl(r) || r == ' ' || r == ':' || r == '/' }
	plausible := utf8.ValidString(name) && !strings.HasPrefix(name, "-") && !strings.ContainsFunc(name, forbidden)
	if plausible && len(name) <= MaxRunAs {
		return nil
	}
	return invalidf(validation, "invalid RunAs %.140q: expected a user name of at most %d bytes", name, MaxRunAs)
}

// checkSession checks that a request with InstanceName is a session with exactly one host ID.
func (r *SendCommandV1) checkSession() error {
	switch {
	case r.InstanceName == "":
		return nil // Apply checks whether the feature level requires InstanceName
	case r.DocumentName != SessionDocument:
		return invalidf(validation, "InstanceName is only valid for %s", SessionDocument)
	case len(r.InstanceIds) != 1:
		return invalidf(validation, "a session requires exactly one host, not %d", len(r.InstanceIds))
	}
	return fleet.CheckNodeName(r.InstanceName)
}

// normalizeTargets moves PackedInstanceIds into Targets, and validates the hosts and selectors.
func (r *SendCommandV1) normalizeTargets() error {
	// The packed target can exceed the limit of checkTarget, so only the others go through it.
	plain := r.Targets
	if err := r.unpackIDs(); err != nil {
		return err
	}

	if len(r.InstanceIds) > 0 && len(r.Targets) > 0 {
		return invalidf(validation, "InstanceIds and Targets are mutually exclusive")
	}
	if len(r.InstanceIds) == 0 && len(r.Targets) == 0 {
		return invalidf(validation, "either InstanceIds or Targets is required")
	}

	if len(r.InstanceIds) > MaxInstanceIDs {
		return invalidf(validation, "%d InstanceIds exceed the limit of %d: use Targets", len(r.InstanceIds), MaxInstanceIDs)
	}
	if err := checkInstanceIDs(r.InstanceIds); err != nil {
		return err
	}
	if len(r.Targets) > MaxTargets {
		return invalidf(validation, "%d Targets exceed the limit of %d", len(r.Targets), MaxTargets)
	}
	for _, t := range plain {
		if err := checkTarget(t); err != nil {
			return err
		}
	}
	return nil
}

// checkTarget validates one selector. A selector without values is rejected, because it would
// silently match nothing.
func checkTarget(t fleet.Target) error {
	most := MaxTargetValues
	if t.Key == "InstanceIds" {
		most = MaxTargetNodes
	}
	if len(t.Values) == 0 || len(t.Values) > most {
		return invalidf("InvalidTarget", "the target %.170q must have 1 to %d values", t.Key, most)
	}

	label, isTag := strings.CutPrefix(t.Key, "tag:")
	for _, v := range t.Values {
		var err error
		switch {
		case t.Key == "InstanceIds":
			if v != "*" {
				_, err = fleet.ParseNodeID(v)
			}
		case t.Key == "tag-key":
			err = fleet.CheckLabel(v, "")
		case isTag:
			err = fleet.CheckLabel(label, v)
		default:
			return invalidf("InvalidTarget", "invalid target key %.170q: expected InstanceIds, tag:KEY or tag-key", t.Key)
		}
		if err != nil {
			return invalidf("InvalidTarget", "target %.170q: %v", t.Key, err)
		}
	}
	return nil
}

func (r *SendCommandV1) checkParameters() error {
	if len(r.Parameters) > MaxParameters {
		return invalidf("InvalidParameters", "%d parameters exceed the limit of %d", len(r.Parameters), MaxParameters)
	}
	for name := range r.Parameters {
		if !parameterNamePattern().MatchString(name) {
			return invalidf("InvalidParameters", "invalid parameter name: expected 1 to 128 letters and digits")
		}
	}
	return nil
}

// Digest returns the document's digest, or zero if DocumentHash is invalid.
func (r *SendCommandV1) Digest() fleet.Digest { return digestOf(r.DocumentHash) }

// Permission returns the permission that the request needs on each target.
func (r *SendCommandV1) Permission() policy.Request { return r.PermissionAt(Level9) }

// PermissionAt is Permission for Apply. The role must allow fleet.NeedsParameter below Level8, and
// fleet.InputParameter below Level9.
func (r *SendCommandV1) PermissionAt(level uint32) policy.Request {
	need := policy.Request{
		Operation:  policy.SendCommand,
		Account:    policy.Account(r.RunAs),
		Document:   r.DocumentName,
		SHA256:     r.DocumentHash,
		Parameters: maps.Clone(r.Parameters),
	}
	if policy.IsSession(r.DocumentName, r.DocumentHash, r.Parameters) {
		need.Operation = policy.StartSession
		need.Tunnels = r.Parameters[policy.TunnelsParameter]
	}

	// fleet adds these markers itself, so the operator's role does not have to allow them.
	delete(need.Parameters, policy.PackageCheckParameter)
	if level >= Level8 {
		delete(need.Parameters, fleet.NeedsParameter)
	}
	if level >= Level9 && r.DocumentName == fleet.ScriptDocument {
		replaceSealedInput(need.Parameters)
	}
	return need
}

// replaceSealedInput turns sealed input into unknown values of the parameters that can do the same. A role
// that allows any script then allows stdin, and one that allows any variable allows sealed variables.
func replaceSealedInput(parameters map[string][]string) {
	input, err := fleet.ParseSealedInput(parameters[fleet.InputParameter])
	if err != nil {
		return // a damaged parameter remains, and no rule lists it
	}

	delete(parameters, fleet.InputParameter)
	for _, item := range input.Items {
		equivalent := "environment"
		if item.Name == fleet.StdinName {
			equivalent = "commands"
		}
		parameters[equivalent] = append(slices.Clip(parameters[equivalent]), fleet.InputParameter)
	}
}

// NamesOnOffline reports whether an encoded SendCommandV1 has the field OnOffline, which voters below
// Level8 reject even if it is empty.
func NamesOnOffline(request []byte) bool {
	var fields struct{ OnOffline json.RawMessage }
	return json.Unmarshal(request, &fields) == nil && fields.OnOffline != nil
}

// NamesOfflineHosts reports whether an encoded SendCommandV1 has the field OfflineInstanceIds, which
// voters below Level9 reject even if it is empty.
func NamesOfflineHosts(request []byte) bool {
	var fields struct{ OfflineInstanceIds json.RawMessage }
	return json.Unmarshal(request, &fields) == nil && fields.OfflineInstanceIds != nil
}
