package accesscmd

// This file renders a request for its approvers. An approver signs the request's subject, which
// lists everything that the approval permits, so nothing in it is truncated or omitted. The
// requester controls much of that text, so it is escaped and cannot spoof the surrounding lines.

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/approvals"
)

// escapeInvisible returns text as one line, replacing invisible characters and lookalike spaces with
// their code points.
func escapeInvisible(text string) string {
	var b strings.Builder
	for _, r := range text {
		const blankBraille = 0x2800
		blank := r == blankBraille || unicode.In(r, unicode.Variation_Selector, unicode.Other_Default_Ignorable_Code_Point)
		if unicode.IsPrint(r) && !blank {
			b.WriteRune(r)
		} else {
			fmt.Fprintf(&b, "<U+%04X>", r)
		}
	}
	return b.String()
}

// writeEscapedProperties writes alternating labels and values. It skips a label whose value is empty.
func writeEscapedProperties(w io.Writer, pairs ...string) {
	display.WriteProperties(w, operator.Map(pairs, escapeInvisible)...)
}

// writeQuoted writes each line of a text after a margin. It keeps tabs.
func writeQuoted(w io.Writer, indent, text string) {
	for line := range strings.Lines(text) {
		cells := strings.Split(strings.TrimSuffix(line, "\n"), "\t")
		fmt.Fprintf(w, "%s| %s\n", indent, strings.Join(operator.Map(cells, escapeInvisible), "\t"))
	}
}

// writeQuotedValues writes each item of each value, for example:
//
//	Services[0] = nginx
//	Services[1] is empty
//	commands =
//	  | cd /srv
//	  | make
func writeQuotedValues(w io.Writer, values map[string][]string) {
	for _, name := range slices.Sorted(maps.Keys(values)) {
		items := values[name]
		if len(items) == 0 {
			fmt.Fprintf(w, "  %s is an empty list\n", escapeInvisible(name))
		}
		for i, item := range items {
			label := escapeInvisible(name)
			if len(items) > 1 {
				label += fmt.Sprintf("[%d]", i)
			}
			switch {
			case item == "":
				fmt.Fprintf(w, "  %s is empty\n", label)
			case strings.Contains(item, "\n"):
				fmt.Fprintf(w, "  %s =\n", label)
				writeQuoted(w, "    ", item)
			default:
				fmt.Fprintf(w, "  %s = %s\n", label, escapeInvisible(item))
			}
		}
	}
}

// writeRequest writes the signed subject of a request, if it still has one, and then its answers.
func writeRequest(w io.Writer, r *approvals.Request) {
	run := &r.Execution
	approval := run.Approval

	var footer []string
	if r.Subject != nil {
		writeSubject(w, r.Subject)
		footer = []string{
			"expires", display.Date(approval.Expires),
			"you cannot answer", approval.Obstacle,
			"digest", r.Digest,
		}
	} else {
		writeEscapedProperties(w,
			"request", run.ExecutionId,
			"requester", string(approval.Requester),
			"for", requestText(run),
			"message", approval.Message)
		footer = []string{"status", string(run.Status), "reason", run.Reason}
	}

	// The answers and the footer are written together, so that their columns align.
	fmt.Fprintln(w)
	writeEscapedProperties(w, append(answerPairs(approval), footer...)...)
}

// answerPairs returns the alternating labels and values that show who may answer, and who has.
func answerPairs(a *fleet.ApprovalView) []string {
	pairs := []string{"approvers", approvals.Who(&a.Approvers), "approvals", approvalCount(a)}
	for _, answer := range a.Answers {
		var label string
		text := fmt.Sprintf("%s at %s", answer.Person, display.Date(answer.Time))
		switch {
		case answer.Lapsed != "": // the reason why an approval no longer counts
			label = "lapsed"
			text += " (" + answer.Lapsed + ")"
		case answer.Approved:
			label = "approved by"
		default:
			label = "denied by"
		}

		text = strings.TrimSuffix(text+": "+answer.Comment, ": ") // the comment is optional
		pairs = append(pairs, label, text)
	}
	return pairs
}

// subjectPairs returns the alternating labels and values that introduce a subject.
func subjectPairs(s *fleet.Subject) []string {
	kind := s.Type
	switch s.Type {
	case fleet.AccessType:
		kind = "a lease for"
	case fleet.RolloutType:
		kind = "a command by"
	case fleet.RunbookType:
		kind = "runbook"
	}

	pairs := []string{
		"request", s.Execution,
		"requester", string(s.Requester),
		"for", kind + " " + s.Name,
		"runs as", string(s.RunsAs),
	}
	if s.Step > 0 {
		pairs = append(pairs, "step", fmt.Sprint(s.Step))
	}
	if l := s.Lease; l != nil {
		var key fleet.PublicKey
		copy(key[:], l.PublicKey)
		duration := secondsText(l.Seconds) + " from the approval"
		if s.EndsWithLogin {
			duration += ", or until the requester's login ends"
		}
		pairs = append(pairs, "lease", l.Name, "duration", duration, "key", key.Text())
	}
	return pairs
}

func writeSubject(w io.Writer, s *fleet.Subject) {
	writeEscapedProperties(w, subjectPairs(s)...)
	if s.Message != "" {
		fmt.Fprintln(w, "\nmessage")
		writeQuoted(w, "  ", s.Message)
	}

	if s.Role != nil {
		fmt.Fprintf(w, "\nrole %s\n", escapeInvisible(s.Role.Name))
		writeEscapedProperties(w, termPairs(s.Role.RoleTerms)...)
		for i := range s.Role.Rules {
			const noMatchingHosts, noExcludedVoters = "", ""
			writeEscapedProperties(w, rulePairs(i, &s.Role.Rules[i], noMatchingHosts, noExcludedVoters)...)
		}
	}

	if len(s.Values) > 0 {
		fmt.Fprintln(w, "\nvalues")
		writeQuotedValues(w, s.Values)
	}

	for _, command := range s.Commands {
		fmt.Fprintf(w, "\nstep %s\n", escapeInvisible(command.Step))
		hosts := ""
		account := command.RunAs
		if command.HostCount > 0 || command.HostsDigest != "" {
			hosts = fmt.Sprintf("%s (%s)", command.Hosts, display.Count(command.HostCount, "host"))
			account = cmdenv.FirstOf(account, "root")
		}
		writeEscapedProperties(w,
			"  runs", command.Document,
			"  on", strings.TrimSpace(hosts),
			"  as", account,
			"  canaries", command.Canaries,
			"  at a time", command.MaxConcurrency,
			"  max errors", command.MaxErrors,
			"  not known yet", command.Unknown)
		writeQuotedValues(w, command.Parameters)
	}

	for _, d := range s.Definitions {
		fmt.Fprintf(w, "\n%s %s, version %d\n", escapeInvisible(strings.ToLower(d.Type)), escapeInvisible(d.Name), d.Version)
		writeQuoted(w, "  ", d.Content)
	}
}

// secondsText returns an exact duration, such as "1h30m".
func secondsText(seconds int64) (text string) {
	units := []struct {
		name string
		size time.Duration
	}{{"d", 24 * time.Hour}, {"h", time.Hour}, {"m", time.Minute}, {"s", time.Second}}

	for _, unit := range units {
		size := int64(unit.size.Seconds())
		if count := seconds / size; count != 0 {
			text += fmt.Sprint(count, unit.name)
			seconds %= size
		}
	}
	return cmdenv.FirstOf(text, "0s")
}
