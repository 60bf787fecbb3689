package entry

import (
	"crypto/ed25519"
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

// This file defines the Raft log entries for a command, from its creation to its results. Their
// Check methods validate only the form. Apply, the state machine that every voter runs, decides the rest.
//
// Voters of different releases must reach the same decision. A newer field therefore "needs" a
// feature level, and may be used only once the fleet has reached that level.

// SendCommand creates a command. Its request is a SendCommandV1, and its ID becomes the command's ID.
type SendCommand struct {
	Authority

	// Document is the content that the request names by digest.
	Document []byte `msgpack:"d"`

	// Version is the version of the document that has this content.
	Version string `msgpack:"v"`

	// ExecutionSeconds is the total timeout of the document's steps, given the request's
	// parameters. The proposer computes it, because document parsing may differ between releases
	// and Apply must not.
	ExecutionSeconds uint32 `msgpack:"x"`
}

// Kind returns KindSendCommand.
func (*SendCommand) Kind() Kind { return KindSendCommand }

// MaxExecutionSeconds is the longest that a command may run on one host: 30
// days.
const MaxExecutionSeconds = 30 * 24 * 3600

var documentVersionPattern = lazyregexp.New(`^[1-9][0-9]{0,9}$`)

// Check validates the fields.
func (c *SendCommand) Check() error {
	if err := c.check(withID); err != nil {
		return err
	}
	return c.checkDocument()
}

func (c *SendCommand) checkDocument() error {
	if err := checkBytes("document", c.Document, MaxDocument); err != nil {
		return err
	}
	if !documentVersionPattern.MatchString(c.Version) {
		return fleet.Errorf(fleet.Invalid, "invalid document version %.32q: expected a number", c.Version)
	}
	if c.ExecutionSeconds < 1 || c.ExecutionSeconds > MaxExecutionSeconds {
		return fleet.Errorf(fleet.Invalid, "invalid execution timeout of %d s: expected 1 s to 30 days", c.ExecutionSeconds)
	}
	return nil
}

// Mint authorizes voters to sign a new ticket for a command.
type Mint struct {
	Stamp     int64           `msgpack:"s"`
	Command   fleet.CommandID `msgpack:"c"`
	Attempt   uint32          `msgpack:"a"`
	N         uint32          `msgpack:"n"` // the command's current mint number plus one
	NotBefore int64           `msgpack:"b"`

	// Extend also extends the delivery deadline; see raftfsm.ExtendedDeadline. It needs ExtendLevel.
	Extend bool `msgpack:"x,omitempty"`
}

// Kind returns KindMint.
func (*Mint) Kind() Kind { return KindMint }

// Check validates the fields.
func (m *Mint) Check() error {
	if err := CheckStamp(m.Stamp); err != nil {
		return err
	}
	if err := CheckStamp(m.NotBefore); err != nil {
		return err
	}
	_, err := fleet.ParseCommandID(string(m.Command))
	return err
}

// MaxReason is the maximum length of an invocation's Reason, in bytes.
const MaxReason = 256

// Results carries the results that hosts reported for one shard of a command.
type Results struct {
	Stamp   int64              `msgpack:"s"`
	Command fleet.CommandID    `msgpack:"c"`
	Attempt uint32             `msgpack:"a"`
	Rows    []fleet.Invocation `msgpack:"r"` // 1 to ShardSize, ascending by Index, of one shard; Decided and Released are zero
}

// Kind returns KindResults.
func (*Results) Kind() Kind { return KindResults }

// Shard returns the number of the shard that the rows belong to.
func (e *Results) Shard() uint32 {
	if len(e.Rows) == 0 {
		return 0
	}
	return e.Rows[0].Index / fleet.ShardSize
}

// Check validates the fields.
func (e *Results) Check() error {
	if err := CheckStamp(e.Stamp); err != nil {
		return err
	}
	if _, err := fleet.ParseCommandID(string(e.Command)); err != nil {
		return err
	}
	if len(e.Rows) == 0 || len(e.Rows) > fleet.ShardSize {
		return fleet.Errorf(fleet.Invalid, "got %d result rows, expected 1 to %d", len(e.Rows), fleet.ShardSize)
	}

	for i := range e.Rows {
		r := &e.Rows[i]
		// Only the voters can make a target pending, release it or mark it as canceling.
		reportable := r.State.Valid() && r.State != fleet.Pending && r.State != fleet.Released && !r.State.Cancelling()

		switch {
		case i > 0 && r.Index <= e.Rows[i-1].Index:
			return fleet.Errorf(fleet.Invalid, "result rows are not in ascending order at index %d", r.Index)
		case r.Index/fleet.ShardSize != e.Shard():
			return fleet.Errorf(fleet.Invalid, "result rows span two shards, %d and %d", e.Shard(), r.Index/fleet.ShardSize)
		case !reportable:
			return fleet.Errorf(fleet.Invalid, "result row %d has invalid state %d", r.Index, uint8(r.State))
		case len(r.Reason) > MaxReason || !utf8.ValidString(r.Reason):
			return fleet.Errorf(fleet.Invalid, "result row %d has a reason that is over %d bytes or not UTF-8", r.Index, MaxReason)
		case len(r.Signature) != 0 && len(r.Signature) != ed25519.SignatureSize:
			return fleet.Errorf(fleet.Invalid, "result row %d has a signature of %d bytes", r.Index, len(r.Signature))
		case r.Started < 0 || r.Started > MaxStamp || r.Ended < 0 || r.Ended > MaxStamp:
			return fleet.Errorf(fleet.Invalid, "result row %d has a time outside 1970 to 2200", r.Index)
		case r.Decided != 0 || r.Released != 0:
			return fleet.Errorf(fleet.Invalid, "result row %d must not set Decided or Released", r.Index)
		}
	}
	return nil
}

// Expire times out a command's invocations whose deadline has passed.
type Expire struct {
	Stamp   int64           `msgpack:"s"`
	Command fleet.CommandID `msgpack:"c"`
	Attempt uint32          `msgpack:"a"`

	// Said lists why reachable hosts refused the command, as far as the leader knows. It is
	// informational only.
	Said []Said `msgpack:"w,omitempty"` // at most MaxSaid, ascending by Index

	// NotAttempted lists the targets that the leader never tried to reach, in ascending order. It
	// only selects their reason, and needs ExtendLevel.
	NotAttempted []uint32 `msgpack:"n,omitempty"`
}

// Said is a host's most recent reason for refusing a command.
type Said struct {
	Index uint32 `msgpack:"i"`
	Text  string `msgpack:"t"`
}

// Limits of Expire.Said. A text plus the prefix that Apply adds must fit in MaxReason.
const (
	MaxSaid     = fleet.ShardSize
	MaxSaidText = 150 // bytes
)

// Kind returns KindExpire.
func (*Expire) Kind() Kind { return KindExpire }

// Check validates the fields.
func (e *Expire) Check() error {
	if err := CheckStamp(e.Stamp); err != nil {
		return err
	}

	if !slices.IsSorted(e.NotAttempted) {
		return fleet.Errorf(fleet.Invalid, "the targets that were not attempted are not in ascending order")
	}
	if len(e.Said) > MaxSaid {
		return fleet.Errorf(fleet.Invalid, "%d refusal reasons exceed the limit of %d", len(e.Said), MaxSaid)
	}
	for i, s := range e.Said {
		switch {
		case i > 0 && s.Index <= e.Said[i-1].Index:
			return fleet.Errorf(fleet.Invalid, "refusal reasons are not in ascending order at index %d", s.Index)
		case s.Text == "" || len(s.Text) > MaxSaidText || !utf8.ValidString(s.Text):
			return fleet.Errorf(fleet.Invalid, "the refusal reason at index %d is empty, over %d bytes or not UTF-8",
				s.Index, MaxSaidText)
		}
	}

	_, err := fleet.ParseCommandID(string(e.Command))
	return err
}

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

	// Notify names the notifications that report the command's end. It needs AuditLevel.
	Notify []string `json:"Notify,omitempty"`

	// ServiceRoleArn is only returned to SSM clients. It needs RoleLevel.
	ServiceRoleArn string `json:"ServiceRoleArn,omitempty"`

	// Destinations is notification.Destinations in JSON. Apply only stores it. It needs DestinationLevel.
	Destinations string `json:"Destinations,omitempty"`

	// PatchRun is the place of a patch installation in its run. It needs PatchRunLevel.
	PatchRun *fleet.PatchRunPart `json:"PatchRun,omitempty"`

	// PackedInstanceIds is a compact InstanceIds target with up to fleet.MaxHosts values (see
	// PackIDs). Parsing moves it to the front of Targets. It needs RoleLevel.
	PackedInstanceIds []byte `json:"PackedInstanceIds,omitempty"`
}

// Level returns the minimum feature level at which voters of any release accept the request.
// Early releases support neither Uses nor DeliverSeconds, and allow fewer user names.
func (r *SendCommandV1) Level() uint32 {
	if len(r.Uses) > 0 || r.DeliverSeconds != 0 || r.InstanceName != "" || !runAsPattern.MatchString(r.RunAs) {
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

	if r.MaxConcurrency == "" {
		r.MaxConcurrency = DefaultMaxConcurrency
	}
	if r.MaxErrors == "" {
		r.MaxErrors = DefaultMaxErrors
	}
	if err := fleet.CheckConcurrency(r.MaxConcurrency); err != nil {
		return err
	}
	if err := fleet.CheckMaxErrors(r.MaxErrors); err != nil {
		return err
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
func (r *SendCommandV1) Permission() policy.Request {
	need := policy.Request{
		Operation:  policy.SendCommand,
		Account:    policy.Account(r.RunAs),
		Document:   r.DocumentName,
		SHA256:     r.DocumentHash,
		Parameters: r.Parameters,
	}
	if policy.IsSession(r.DocumentName, r.DocumentHash, r.Parameters) {
		need.Operation = policy.StartSession
		need.Tunnels = r.Parameters[policy.TunnelsParameter]
	}
	if r.checksPackage() {
		// fleet adds this marker itself, so the operator's role does not have to allow it.
		need.Parameters = maps.Clone(r.Parameters)
		delete(need.Parameters, policy.PackageCheckParameter)
	}
	return need
}

func (r *SendCommandV1) checksPackage() bool {
	_, marked := r.Parameters[policy.PackageCheckParameter]
	return marked
}

// NeedsPackageCheckLevel reports whether an encoded SendCommandV1 has policy.PackageCheckParameter.
// Voters below PackageCheckLevel treat that marker as an ordinary parameter, and deny the request
// if the operator's role is limited to specific documents.
func NeedsPackageCheckLevel(request []byte) bool {
	var r SendCommandV1
	return json.Unmarshal(request, &r) == nil && r.checksPackage()
}
