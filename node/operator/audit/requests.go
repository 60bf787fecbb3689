package audit

// A request for approval and each answer to it are signals to an execution. From feature level 7, each
// of their lines describes the whole request. Before that, an answer has only the request's ID. The
// line of the request itself has the requester, the role and the reason, so EarlierRequests looks it
// up. Hosts and duration were not recorded, and are not guessed from a role that may have changed.

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/shorten"
	"fleet/node/trust/ops"
)

// A Request is what someone asked approvers for. Unknown fields are empty.
type Request struct {
	Type      string // fleet.AccessType, fleet.RolloutType or fleet.RunbookType
	Runbook   string
	Requester string
	Role      string
	Access    string // what Role gives, from package rolesummary
	Seconds   int64
	Reason    string
}

// Requests holds requests by the ID of their execution.
type Requests map[string]Request

// Question describes a waiting request without its reason, as in "kim wants root on role=web, for 2 hours, with role dba".
func (r Request) Question() string {
	return word(r.Requester) + " wants " + r.what() + r.terms()
}

func (r Request) what() string {
	access := shorten.Printable(r.Access, fleet.MaxApprovalText)
	switch r.Type {
	case fleet.RunbookType:
		return "a run of runbook " + word(r.Runbook) + optional(" that may use ", access)
	case fleet.RolloutType:
		return "a command" + optional(" that may use ", access)
	}
	return cmp.Or(access, "temporary access")
}

func (r Request) terms() string {
	return optional(", for ", exactDuration(r.Seconds)) + optional(", with role ", word(r.Role))
}

// signalOf returns the signal of a line. Its Action is empty if it cannot be read.
func signalOf(r *fleet.AuditRecord) (signal fleet.SignalExecutionRequest) {
	if encoded := r.Detail["Request"]; encoded != "" {
		_ = json.Unmarshal([]byte(encoded), &signal) // a truncated request does not parse
		return signal
	}

	// A start with content can hold passwords, so its line has only these fields.
	return fleet.SignalExecutionRequest{
		Action:  fleet.SignalStart,
		Type:    r.Detail["Type"],
		Name:    r.Detail["Name"],
		Role:    r.Detail["Role"],
		Comment: r.Detail["Reason"],
	}
}

// requestOf returns the request that a signal's line describes by itself, if it does.
func requestOf(r *fleet.AuditRecord) (_ Request, described bool) {
	if r.Detail[fleet.DetailApprovalID] != "" {
		seconds, _ := strconv.ParseInt(r.Detail[fleet.DetailApprovalSeconds], 10, 64) // only temporary access has a duration
		return Request{
			Type:      r.Detail[fleet.DetailApprovalType],
			Runbook:   r.Detail[fleet.DetailApprovalRunbook],
			Requester: r.Detail[fleet.DetailApprovalRequester],
			Role:      r.Detail[fleet.DetailApprovalRole],
			Access:    r.Detail[fleet.DetailApprovalAccess],
			Seconds:   seconds,
			Reason:    r.Detail[fleet.DetailApprovalReason],
		}, true
	}

	start := signalOf(r)
	if start.Action != fleet.SignalStart {
		return Request{}, false
	}
	return Request{Type: start.Type, Runbook: start.Name, Requester: Person(r), Role: start.Role, Reason: start.Comment}, true
}

func signalSentence(r *fleet.AuditRecord, earlier Requests) string {
	signal := signalOf(r)
	request, described := requestOf(r)
	if !described {
		request = earlier[r.Target]
	}
	if signal.Step > 0 {
		request.Role = "" // the approvers of a runbook's step do not decide on its role
	}

	id := word(shortTarget(r))
	asked := "request " + id
	if request.Type != "" {
		asked = request.what() + " for " + word(request.Requester) + request.terms() + because(request.Reason)
	}

	switch signal.Action {
	case fleet.SignalApprove:
		return actor(r) + " approved " + asked
	case fleet.SignalDeny:
		return actor(r) + " denied " + asked
	case fleet.SignalStart:
		if request.Role != "" {
			return actor(r) + " requested " + request.what() + request.terms() + because(request.Reason)
		}
		return actor(r) + " started " + word(strings.ToLower(signal.Type)) + " " + cmp.Or(word(signal.Name), id)
	case fleet.SignalStop, fleet.SignalForceStop:
		if request.Type == fleet.AccessType {
			return actor(r) + " withdrew the request for " + asked
		}
		return actor(r) + " stopped run " + id
	case fleet.SignalResume:
		return actor(r) + " resumed run " + id
	}
	return actor(r) + " answered " + asked
}

// signalAttempt describes a signal that did not succeed. A line stored before 0.6.0 has only its target.
func signalAttempt(r *fleet.AuditRecord) string {
	target := word(shortTarget(r))
	named := func(noun string) string {
		if target == "" {
			return "a " + noun
		}
		return noun + " " + target
	}

	switch r.Detail["Signal"] {
	case fleet.SignalApprove:
		return "approve " + named("request")
	case fleet.SignalDeny:
		return "deny " + named("request")
	case fleet.SignalStop, fleet.SignalForceStop:
		return "stop " + named("run")
	case fleet.SignalResume:
		return "resume " + named("run")
	case fleet.SignalStart:
		if role := r.Detail["Role"]; role != "" {
			return "request role " + word(role)
		}
		return "start " + named(cmp.Or(plainWords(r.Detail["Type"]), "run"))
	}

	if target == "" {
		return "request access or start a run"
	}
	return "act on the run or request " + target
}

// RequestID returns the ID of the request for approval that a line concerns, or "".
func RequestID(r *fleet.AuditRecord) string {
	if id := r.Detail[fleet.DetailApprovalID]; id != "" {
		return id
	}
	if r.Action != ops.SignalExecution.Name || r.Outcome != fleet.OutcomeSuccess {
		return ""
	}

	signal := signalOf(r)
	if signal.Role != "" || signal.Action == fleet.SignalApprove || signal.Action == fleet.SignalDeny {
		return r.Target
	}
	return ""
}

// maxLookups keeps a search below the voters' limit on the values of filters.
const maxLookups = 500

// EarlierRequests searches the trail for the requests that some of the lines answer, but do not describe.
func EarlierRequests(ctx context.Context, api *client.Client, lines []*fleet.AuditRecord) (Requests, error) {
	var ids []string
	for _, r := range lines {
		if _, described := requestOf(r); !described && RequestID(r) != "" {
			ids = append(ids, r.Target)
		}
	}

	found := Requests{}
	for some := range slices.Chunk(ids, maxLookups) {
		search := fleet.ListAuditRequest{
			Actions:  []string{ops.SignalExecution.Name},
			Outcomes: []string{fleet.OutcomeSuccess},
			Targets:  some,
		}
		if _, err := List(ctx, api, search, found.add); err != nil {
			return nil, fmt.Errorf("look up what was approved: %w", err)
		}
	}
	return found, nil
}

// add keeps the request of a line that starts an execution.
func (all Requests) add(r *fleet.AuditRecord, _ []byte) error {
	if signalOf(r).Action == fleet.SignalStart {
		all[r.Target], _ = requestOf(r) // a start always describes its request
	}
	return nil
}
