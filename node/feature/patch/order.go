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

	Self     fleet.NodeID `json:"Self"`
	Dir      string       `json:"Dir"`      // directory of state.json
	Restarts bool         `json:"Restarts"` // the agent may reboot this host

	Root string `json:"Root,omitempty"` // empty except in tests; see New

	Health  []string `json:"Health,omitempty"`  // lines of a script that must pass before and after
	Undo    []string `json:"Undo,omitempty"`    // the commands whose changes are reverted
	Hold    []string `json:"Hold,omitempty"`    // "name.arch version" to put on hold, as an undo does
	Release []string `json:"Release,omitempty"` // patterns of the packages whose hold ends

	// Withdrawn has the earlier commands whose saved scripts must not run, each with the reason.
	Withdrawn map[string]string `json:"Withdrawn,omitempty"`

	Timeout  time.Duration `json:"Timeout,omitempty"`
	NoReboot string        `json:"NoReboot,omitempty"` // why the agent did not reboot when the worker asked for it
}

const maxWatch = 600 // seconds, as in the document

// mayReboot reports whether both the command and the agent allow a reboot.
func (o *Order) mayReboot() bool { return o.Reboot && o.Restarts }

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

// parseOrder reads the inputs of a step.
func parseOrder(s *document.Step) (o Order, err error) {
	text := func(name string) string {
		v, _ := s.Inputs[name].(string) //nolint:errcheck // absent is ""
		return strings.TrimSpace(v)
	}
	var listErr error // reported only if nothing else is wrong
	list := func(name string) []string {
		v, ok := document.Strings(s.Inputs[name])
		if !ok && s.Inputs[name] != nil {
			listErr = fleet.Errorf(fleet.Invalid, "%s must be a list of strings", name)
		}
		return v
	}
	patterns := func(name string) []string {
		return strings.FieldsFunc(text(name), func(r rune) bool { return strings.ContainsRune(", \t\r\n", r) })
	}

	o = Order{
		Operation: text("operation"),
		Reboot:    text("rebootOption") != "NoReboot",
		Baselines: list("baselines"),
		FirstSeen: list("firstSeen"),
		Only:      patterns("installOverrideList"),
		Removable: patterns("allowRemove"),
		Preview:   text("preview") == "true",
		Before:    list("before"),
		After:     list("after"),
		JSON:      text("format") == "json",
		Like:      list("like"),
		Health:    list("health"),
		Undo:      list("undo"),
		Hold:      list("hold"),
		Release:   patterns("release"),
	}

	for _, line := range o.Hold {
		if _, err := patchspec.ParseTarget(line); err != nil {
			return o, fleet.Errorf(fleet.Invalid, "Hold: %w", err)
		}
	}
	if len(o.Undo) > 0 && len(o.Like)+len(o.Only) > 0 {
		return o, fleet.Errorf(fleet.Invalid, "Undo cannot be used with Like or InstallOverrideList")
	}

	for _, entry := range list("via") {
		peer := patchwire.Peer(entry)
		if _, err := fleet.ParseNodeID(string(peer.ID())); err != nil {
			return o, fleet.Errorf(fleet.Invalid, "Via: %w", err)
		}
		o.Via = append(o.Via, peer)
	}
	if len(o.Via) > 0 && text("snapshot") != "" {
		return o, fleet.Errorf(fleet.Invalid, "Via cannot be used with Snapshot")
	}
	if len(o.Like) > 0 && len(o.Only) > 0 {
		return o, fleet.Errorf(fleet.Invalid, "Like cannot be used with InstallOverrideList")
	}
	if override := text("baselineOverride"); override != "" {
		o.Baselines = []string{definition.Carry("BaselineOverride", nil, []byte(override))}
	}

	if o.Operation != patchspec.Scan && o.Operation != patchspec.Install {
		return o, fleet.Errorf(fleet.Invalid, "operation must be %s or %s", patchspec.Scan, patchspec.Install)
	}
	if o.Preview && o.Operation != patchspec.Scan {
		return o, fleet.Errorf(fleet.Invalid, "Preview requires Operation=%s", patchspec.Scan)
	}
	if len(o.Only) == 0 && text("installOverrideList") != "" {
		return o, fleet.Errorf(fleet.Invalid, "InstallOverrideList names no patch")
	}
	for _, name := range o.Only {
		if strings.Contains(name, "://") {
			return o, fleet.Errorf(fleet.Invalid, "InstallOverrideList must be a comma-separated list of patch names; URLs are not supported")
		}
	}

	o.Watch, err = strconv.Atoi(cmp.Or(text("watchServices"), "10"))
	if err != nil {
		return o, fleet.Errorf(fleet.Invalid, "watchServices must be a number of seconds")
	}
	o.Timeout, err = s.Timeout()
	if err != nil {
		return o, err
	}
	return o, listErr
}
