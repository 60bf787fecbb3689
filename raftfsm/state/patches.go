package state

import (
	"fmt"
	"strconv"
	"strings"

	"fleet/node/fleet"
)

// This file defines the patching conditions that the leader maintains. They can delay hosts
// and explain results, but never start work.

// Key prefixes of patching conditions. Each comment gives the rest of the key, then the value.
const (
	PatchHostPrefix      = "patch-host/"      // HOST: a PatchHost
	PatchUnreachedPrefix = "patch-unreached/" // HOST: the start and ID of the last run that did not succeed there
	PatchDelayPrefix     = "patch-delay/"     // COMMAND/HOST: why the host's result is delayed or missing
	PatchRiskPrefix      = "patch-risk/"      // COMMAND/HOST: it was patched while its cluster was incomplete
)

// PatchReportedCondition has the end and the ID of the last patch run that was announced.
const PatchReportedCondition = "patch-reported"

// Values of PatchHost.Kind. All but the first are also codes of status warnings.
const (
	PatchInstalling    = "Installing"
	PatchRebootOverdue = "PatchRebootOverdue"
	PatchStalled       = "PatchStalled"
	PatchHostFailed    = "PatchFailed"
)

// PatchHost is the status of a host that patching has taken out of service. Other hosts have
// the zero value.
type PatchHost struct {
	Kind    string
	Drained bool
	Text    string
}

// Value returns the stored form.
func (h PatchHost) Value() string {
	if h.Kind == "" {
		return ""
	}
	return fmt.Sprintf("%s %t %s", h.Kind, h.Drained, h.Text)
}

// Problem describes why a host needs attention, or returns "".
func (h PatchHost) Problem() string {
	if h.Drained && h.Text != "" {
		return fleet.ReasonDrained + h.Text
	}
	return h.Text
}

// ConditionValue returns the value of a condition, or "".
func (v View) ConditionValue(key string) string {
	if c := v.Condition(key); c != nil {
		return c.Value
	}
	return ""
}

// PatchHost returns a host's patching state.
func (v View) PatchHost(id fleet.NodeID) PatchHost {
	value := v.ConditionValue(PatchHostPrefix + string(id))
	kind, rest, _ := strings.Cut(value, " ")
	drained, text, _ := strings.Cut(rest, " ")
	return PatchHost{Kind: kind, Drained: drained == "true", Text: text}
}

// PatchUnreached returns the start and the ID of the last patch run that did not succeed on a host.
func (v View) PatchUnreached(id fleet.NodeID) (stamp int64, run string) {
	text, run, _ := strings.Cut(v.ConditionValue(PatchUnreachedPrefix+string(id)), " ")
	stamp, _ = strconv.ParseInt(text, 10, 64) //nolint:errcheck // absent is 0
	return stamp, run
}

// InvocationKey returns the key of a condition about one target of a command.
func InvocationKey(prefix string, command fleet.CommandID, host fleet.NodeID) string {
	return prefix + string(command) + "/" + string(host)
}
