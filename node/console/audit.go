package console

import (
	"context"
	"slices"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/audit"
	"fleet/node/operator/targets"
	"fleet/node/spec/policy"
)

var auditRoutes = []Route{
	read("audit.choices", listAuditChoices),
	read("audit.search", searchAudit),
	read("audit.verify", verifyAudit),
	duplex("audit.export", exportAudit),
}

const maxAuditLines = 1000

type auditChoices struct{ Actions, Kinds, Outcomes []string }

func listAuditChoices(context.Context, *caller, none) (auditChoices, error) {
	actions := slices.Sorted(slices.Values(audit.Actions()))
	return auditChoices{Actions: slices.Compact(actions), Kinds: audit.Kinds, Outcomes: audit.Outcomes}, nil
}

type auditSearch struct {
	Filter       audit.Filter
	Since, Until string // as typed, in the console's time zone
	Limit        int    // 1 to maxAuditLines
}

type auditLine struct {
	fleet.AuditRecord
	Person   string
	User     string `json:",omitempty"` // the real name of Person, if that does not spell it
	Account  string
	From     string
	Sentence string
	Request  string          `json:",omitempty"` // the request for approval that the line concerns
	Command  fleet.CommandID `json:",omitempty"` // the command or session that the line is about
}

func auditLineOf(r *fleet.AuditRecord, earlier audit.Requests) auditLine {
	line := auditLine{
		AuditRecord: *r,
		Person:      audit.Person(r),
		Account:     r.Account(),
		From:        audit.From(r),
		Sentence:    audit.Sentence(r, earlier),
		Request:     audit.RequestID(r),
	}

	aboutCommand := r.Detail["Document"] != "" || r.Action == "CancelCommand" || r.Kind == fleet.AuditSession
	if id, err := fleet.ParseCommandID(r.Target); err == nil && aboutCommand {
		line.Command = id
	}
	return line
}

type auditPage struct {
	Lines  []auditLine // newest first
	Period fleet.AuditPeriod
	Brief  bool // events are hidden
	Result fleet.ListAuditResult
	Gaps   []fleet.Warning
	Notes  []string
}

func searchAudit(ctx context.Context, c *caller, search auditSearch) (auditPage, error) {
	req, err := search.Filter.Request()
	if err != nil {
		return auditPage{}, err
	}
	req.Period, err = audit.ParsePeriod(search.Since, search.Until, now(ctx))
	if err != nil {
		return auditPage{}, err
	}
	req.Limit = min(max(search.Limit, 1), maxAuditLines)

	// Check locally first, because opening the page must not add a denial to the trail.
	access, err := targets.AccessOf(ctx, c.api)
	if err != nil {
		return auditPage{}, err
	}
	if !access.ReadsAll() {
		return auditPage{}, policy.Denied("the audit trail requires Read without limits, as in the role viewer")
	}

	var records []*fleet.AuditRecord
	var people audit.People
	found, err := audit.List(ctx, c.api, req, func(r *fleet.AuditRecord, _ []byte) error {
		people.Add(r)
		records = append(records, r)
		return nil
	})
	if err != nil {
		return auditPage{}, err
	}
	earlier, err := audit.EarlierRequests(ctx, c.api, records)
	if err != nil {
		return auditPage{}, err
	}
	realNames, err := people.RealNames(ctx, c.api)
	if err != nil {
		return auditPage{}, err
	}

	p := auditPage{Period: req.Period, Brief: req.Brief, Result: *found, Gaps: audit.Gaps(found)}
	for _, r := range slices.Backward(records) {
		line := auditLineOf(r, earlier)
		line.User = realNames[line.Person]
		p.Lines = append(p.Lines, line)
	}
	p.Notes, err = audit.OmittedAccess(ctx, c.api, req)
	if err != nil {
		return auditPage{}, err
	}
	if len(p.Lines) == 0 {
		p.Notes = append(p.Notes, audit.Misspellings(ctx, c.api, &req)...)
	}
	return p, nil
}

// An auditVerdict means that the trail is intact if it has neither Unverified nor Damage.
type auditVerdict struct {
	Result     fleet.VerifyAuditResult
	Unverified []fleet.Warning
	Damage     *problem `json:",omitempty"`
}

func verifyAudit(ctx context.Context, c *caller, _ none) (auditVerdict, error) {
	found, err := audit.VerifyVoters(ctx, c.api)
	if err != nil {
		return auditVerdict{}, err
	}
	unverified, damage := audit.Verdict(found)
	return auditVerdict{*found, unverified, problemOf(damage)}, nil
}

// maxAuditExport limits the bytes of an export, which the browser holds in memory.
const maxAuditExport = 256 << 20

// An auditExport describes a signed export that has been sent.
type auditExport struct {
	Lines      int
	FleetID    fleet.ID
	TrustFloor string
	Missing    string // the ranges of lines that the voter lacks
}

// exportAudit sends the bytes of a signed export, followed by one event that describes it.
func exportAudit(ctx context.Context, c *caller, req struct{ Since, Until string }, send func(auditExport) error, s *socket) error {
	go s.discardInput()

	period, err := audit.ParsePeriod(req.Since, req.Until, now(ctx))
	if err != nil {
		return err
	}
	tooLarge := fleet.Errorf(fleet.TooLarge, "the export is larger than %s", operator.Size(maxAuditExport)).
		WithHint("export a shorter period")

	report, err := audit.Export(ctx, c.api, period, &limitedDownload{to: s, left: maxAuditExport, tooLarge: tooLarge})
	if err != nil {
		return err
	}
	return send(auditExport{Lines: report.Lines, FleetID: report.FleetId, TrustFloor: report.TrustFloor, Missing: audit.Ranges(report.Gaps)})
}
