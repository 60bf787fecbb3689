package patch

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/node/protocol/patchwire"
	"fleet/node/spec/definition"
	"fleet/node/spec/patchspec"
)

// Order is the patch operation that a command requests. It comes from the parameters of
// Document, and so from a ticket that k voters signed.
type Order struct {
	Command   string   `json:"Command"`
	Operation string   `json:"Operation"`           // Scan or Install
	Reboot    bool     `json:"Reboot,omitempty"`    // reboot if needed
	Only      []string `json:"Only,omitempty"`      // install these, regardless of the baseline
	Baselines []string `json:"Baselines,omitempty"` // see definition.Carry; the first that applies to this host is used
	FirstSeen []string `json:"FirstSeen,omitempty"` // see AskFirstSeen
	Before    []string `json:"Before,omitempty"`    // lines of a script that takes the host out of service
	After     []string `json:"After,omitempty"`     // lines of a script that returns it to service
	Watch     int      `json:"Watch,omitempty"`     // seconds for which services must stay up afterward
	JSON      bool     `json:"JSON,omitempty"`      // print the report as JSON
	Preview   bool     `json:"Preview,omitempty"`   // a scan that stores nothing
	Removable []string `json:"Removable,omitempty"` // packages that may be removed to resolve a conflict

	Like []string         `json:"Like,omitempty"` // see CarryVersions
	Via  []patchwire.Peer `json:"Via,omitempty"`  // peers to use instead of the host's repositories

	Snapshot *Snapshot `json:"Snapshot,omitempty"` // likewise

	Fixes *rpc.FixesResponse `json:"Fixes,omitempty"` // for the CVEs in Only, on a host with apt

	Advised *rpc.FixesResponse `json:"Advised,omitempty"` // the imported fixes that a host with apt lacks

	Pins []patchspec.Pin `json:"Pins,omitempty"` // from the host's associations

	Self     fleet.NodeID `json:"Self"`
	Dir      string       `json:"Dir"`      // directory of state.json
	Restarts bool         `json:"Restarts"` // the agent may reboot this host

	Root string `json:"Root,omitempty"` // empty except in tests; see New

	Health  []string `json:"Health,omitempty"`  // lines of a script that must pass before and after
	Undo    []string `json:"Undo,omitempty"`    // the commands whose changes are reverted
	Hold    []string `json:"Hold,omitempty"`    // "name.arch version" to put on hold, as an undo does
	Release []string `json:"Release,omitempty"` // patterns of the packages whose hold ends

	// UndoOnly limits Undo to the packages that match these patterns.
	UndoOnly []string `json:"UndoOnly,omitempty"`

	// Withdrawn has the earlier commands whose saved scripts must not run, each with the reason.
	Withdrawn map[string]string `json:"Withdrawn,omitempty"`

	// Lock is the runbook run that keeps the host out of service when the order starts; see drain.Part.LockedBy.
	Lock string `json:"Lock,omitempty"`

	// RebootOnly makes an installation reboot the host without changing any package; see drainedreboot.go.
	RebootOnly bool   `json:"RebootOnly,omitempty"`
	Boot       string `json:"Boot,omitempty"` // with RebootOnly, the ID of the boot in which the worker starts

	Timeout  time.Duration `json:"Timeout,omitempty"`
	NoReboot string        `json:"NoReboot,omitempty"` // why the agent did not reboot when the worker asked for it
}

const maxWatch = 600 // seconds, as in the document

// mayReboot reports whether both the command and the agent allow a reboot.
func (o *Order) mayReboot() bool { return o.Reboot && o.Restarts }

// activity names what the order's scripts surround, for messages.
func (o *Order) activity() string {
	if o.RebootOnly {
		return "reboot"
	}
	return "installation"
}

// baseline returns the first baseline in the order that applies to this host and its operating
// system, or else SSM's predefined one.
func (o *Order) baseline(system string) (name string, b *definition.Baseline, err error) {
	for _, carried := range o.Baselines {
		parts := strings.SplitN(carried, "\n", 3)
		if len(parts) != 3 {
			return "", nil, fleet.Errorf(fleet.Invalid, "the command contains a malformed baseline")
		}
		name, hosts, content := parts[0], parts[1], parts[2]
		if hosts != "*" && !slices.Contains(strings.Fields(hosts), string(o.Self)) {
			continue
		}

		b, err := definition.ParseBaseline([]byte(content))
		if err != nil {
			return "", nil, err
		}
		if b.OperatingSystem == system {
			return name, b, nil
		}
	}
	return definition.DefaultBaseline(system)
}

// stepInputs reads the inputs of a step. An absent input is empty.
type stepInputs struct {
	step    *document.Step
	listErr error // about the last input that list could not read
}

func (in *stepInputs) text(name string) string {
	v, _ := in.step.Inputs[name].(string) //nolint:errcheck // absent is ""
	return strings.TrimSpace(v)
}

func (in *stepInputs) list(name string) []string {
	v, ok := document.Strings(in.step.Inputs[name])
	if !ok && in.step.Inputs[name] != nil {
		in.listErr = fleet.Errorf(fleet.Invalid, "%s must be a list of strings", name)
	}
	return v
}

// patterns splits a text at commas and white space.
func (in *stepInputs) patterns(name string) []string {
	return strings.FieldsFunc(in.text(name), func(r rune) bool { return strings.ContainsRune(", \t\r\n", r) })
}

// parseOrder reads the inputs of a step. A malformed list is reported only if nothing else is wrong.
func parseOrder(s *document.Step) (o Order, err error) {
	in := &stepInputs{step: s}
	o = Order{
		Operation: in.text("operation"),
		Reboot:    in.text("rebootOption") != "NoReboot",
		Baselines: in.list("baselines"),
		FirstSeen: in.list("firstSeen"),
		Only:      in.patterns("installOverrideList"),
		Removable: in.patterns("allowRemove"),
		Preview:   in.text("preview") == "true",
		Before:    in.list("before"),
		After:     in.list("after"),
		JSON:      in.text("format") == "json",
		Like:      in.list("like"),
		Health:    in.list("health"),
		Undo:      in.list("undo"),
		Hold:      in.list("hold"),
		Release:   in.patterns("release"),
	}
	if s.Action == document.ActionDrainAndReboot {
		o = Order{Operation: patchspec.Install, RebootOnly: true, Reboot: true, Before: o.Before, After: o.After, Health: o.Health}
	}

	for _, line := range o.Hold {
		if _, err := patchspec.ParseTarget(line); err != nil {
			return o, fleet.Errorf(fleet.Invalid, "Hold: %w", err)
		}
	}
	if len(o.Undo) > 0 && len(o.Like) > 0 {
		return o, fleet.Errorf(fleet.Invalid, "Undo cannot be used with Like")
	}

	for _, entry := range in.list("via") {
		peer := patchwire.Peer(entry)
		if _, err := fleet.ParseNodeID(string(peer.ID())); err != nil {
			return o, fleet.Errorf(fleet.Invalid, "Via: %w", err)
		}
		o.Via = append(o.Via, peer)
	}
	if len(o.Via) > 0 && in.text("snapshot") != "" {
		return o, fleet.Errorf(fleet.Invalid, "Via cannot be used with Snapshot")
	}
	if len(o.Like) > 0 && len(o.Only) > 0 {
		return o, fleet.Errorf(fleet.Invalid, "Like cannot be used with InstallOverrideList")
	}
	if override := in.text("baselineOverride"); override != "" {
		o.Baselines = []string{definition.Carry("BaselineOverride", nil, []byte(override))}
	}

	if o.Operation != patchspec.Scan && o.Operation != patchspec.Install {
		return o, fleet.Errorf(fleet.Invalid, "operation must be %s or %s", patchspec.Scan, patchspec.Install)
	}
	if o.Preview && o.Operation != patchspec.Scan {
		return o, fleet.Errorf(fleet.Invalid, "Preview requires Operation=%s", patchspec.Scan)
	}
	if len(o.Only) == 0 && in.text("installOverrideList") != "" {
		return o, fleet.Errorf(fleet.Invalid, "InstallOverrideList names no patch")
	}
	for _, name := range o.Only {
		if strings.Contains(name, "://") {
			return o, fleet.Errorf(fleet.Invalid, "InstallOverrideList must be a comma-separated list of patch names; URLs are not supported")
		}
	}

	// In an undo, InstallOverrideList selects what to revert instead of what to install.
	if len(o.Undo) > 0 {
		o.UndoOnly = o.Only
		o.Only = nil
	}

	o.Watch, err = strconv.Atoi(cmp.Or(in.text("watchServices"), "10"))
	if err != nil {
		return o, fleet.Errorf(fleet.Invalid, "watchServices must be a number of seconds")
	}
	o.Timeout, err = s.Timeout()
	if err != nil {
		return o, err
	}
	return o, in.listErr
}
