package cli

import (
	"cmp"
	"encoding/csv"
	"encoding/json"
	"fmt"
	"io"
	"time"

	"github.com/urfave/cli/v2"
)

// evidenceExport is the output of "fleet compliance --evidence".
type evidenceExport struct {
	Generated string         `json:"Generated"`
	AsOf      string         `json:"AsOf"` // the day of --at, or Generated
	Rules     []ruleEvidence `json:"Rules"`
}

type ruleEvidence struct {
	standing
	Version uint32        `json:"Version"`
	Query   string        `json:"Query,omitempty"`
	Hosts   []hostVerdict `json:"Hosts"`
}

// printEvidence prints every host's verdict for every rule.
func (e *env) printEvidence(c *cli.Context, list []*standing, failing []string) error {
	now := evidenceTime(e.now())
	x := evidenceExport{Generated: now, AsOf: cmp.Or(c.String("at"), now), Rules: []ruleEvidence{}}
	for _, s := range list {
		r := ruleEvidence{*s, s.version, s.query, []hostVerdict{}}
		for _, h := range s.hosts {
			h.Captured = h.Captured.UTC().Truncate(time.Second)
			r.Hosts = append(r.Hosts, h)
		}
		x.Rules = append(x.Rules, r)
	}
	if c.String("output") == formCSV {
		return x.writeCSV(e.out)
	}
	return e.print(c, result{value: x, names: failing, table: x.writeTable})
}

// writeCSV writes a record per offending row, because all of a host's rows may not fit
// into one spreadsheet cell. A host without such rows has one record.
func (x evidenceExport) writeCSV(w io.Writer) error {
	records := [][]string{{"host", "rule", "severity", "title", "status", "host_id", "rule_version", "reason", "captured", "as_of", "generated", "row"}}
	for _, r := range x.Rules {
		for _, h := range r.Hosts {
			cells := make([]string, max(1, len(h.Rows)))
			for i, row := range h.Rows {
				b, err := json.Marshal(row)
				if err != nil {
					return err
				}
				cells[i] = escapeJSON(string(b))
			}
			for _, cell := range cells {
				records = append(records, []string{
					h.Name, r.Rule, r.Severity, r.Title, h.Status, string(h.ID), fmt.Sprint(r.Version), h.Reason, evidenceTime(h.Captured), x.AsOf, x.Generated, cell,
				})
			}
		}
	}
	return writeRows(csv.NewWriter(w), records)
}

func (x evidenceExport) writeTable(w io.Writer) {
	fmt.Fprintf(w, "Evidence as of %s, generated %s\n\n", x.AsOf, x.Generated)
	t := newTable("RULE", "VERSION", "HOST", "ID", "STATUS", "CAPTURED", "ROWS", "REASON")
	for _, r := range x.Rules {
		for _, h := range r.Hosts {
			t.add(r.Rule, fmt.Sprint(r.Version), h.Name, string(h.ID), h.Status, evidenceTime(h.Captured), fmt.Sprint(len(h.Rows)), h.Reason)
		}
	}
	t.write(w)
}

func evidenceTime(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.UTC().Format(time.RFC3339)
}
