package events

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/shorten"
	"fleet/node/spec/policy"
	"fleet/node/spec/rolesummary"
	"fleet/raftfsm/entry"
)

// approvalTerms is what an approver needs to know about a request, and its audit line lacks. Unknown
// fields are empty.
type approvalTerms struct {
	access   string // what the role gives, such as "a personal account (in sudo) on role=web"
	duration string // of temporary access
	url      string // of the request's page
}

func (t approvalTerms) addTo(d detail) {
	for key, value := range map[string]string{fleet.EventAccess: t.access, fleet.EventDuration: t.duration, fleet.EventURL: t.url} {
		if value != "" {
			d[key] = value
		}
	}
}

func (l Line) approvalTerms() (terms approvalTerms) {
	r := l.Record
	id := r.Detail["Execution"]
	if console := l.consoleURL(); console != "" {
		terms.url = console + "/approvals/" + id
	}

	// The line's time omits fractions of a millisecond, in which the role may have been created.
	if at, err := time.Parse(fleet.AuditTimeLayout, r.Time); err == nil {
		rules := l.view.RulesAt(r.Detail["Role"], at.Add(time.Millisecond-1).UnixNano())
		terms.access = shorten.Text(rolesummary.Of(rules), fleet.MaxApprovalText)
	}

	if start := l.view.Signal(id, fleet.SignalStart); start != nil && r.Detail["Type"] == fleet.AccessType {
		signal, _ := entry.ParseSignal(start.Request) // cannot fail: Apply or Restore has parsed it
		var request fleet.AccessRequest
		if json.Unmarshal([]byte(signal.Content), &request) == nil && request.Seconds > 0 {
			terms.duration = policy.FormatDuration(time.Duration(request.Seconds) * time.Second)
		}
	}
	return terms
}

// consoleURL returns the address of a shared console, or "". Only an LDAP provider stores one.
func (l Line) consoleURL() string {
	providers := l.view.Providers()
	for _, name := range slices.Sorted(maps.Keys(providers)) {
		if ldap := providers[name].LDAP; ldap != nil && ldap.ConsoleURL != "" {
			return strings.TrimSuffix(ldap.ConsoleURL, "/")
		}
	}
	return ""
}
