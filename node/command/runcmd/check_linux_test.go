package runcmd

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/trust/ticket"
)

// resultOf runs a document with real processes.
func resultOf(t *testing.T, doc string, parameters map[string][]string) *ticket.SignedResult {
	t.Helper()
	w := newWorld(time.Now().Round(0))
	h := w.newHost(t, t.TempDir(), nil)
	h.start()
	h.deliver(t, w.delivery(w.order(1, doc, parameters)))
	results, _ := h.reports(t, 1)
	return results[0]
}

func TestCheckSkipsStepsThatIgnoreIt(t *testing.T) {
	const (
		declaresCheck = "parameters: {Check: {type: String, default: 'False'}}\n"
		script        = `action: "aws:runShellScript", inputs: {runCommand: ["touch FILE"]}`
		reportsDrift  = `action: "aws:runShellScript", inputs: {runCommand: ["[ {{ Check }} = False ] || echo would change: x"]}`
		otherMeaning  = `action: "aws:runShellScript", inputs: {runCommand: ["echo verify: {{ Check }}"]}`
		nested        = `action: "aws:runDocument", inputs: {documentType: LocalPath, documentPath: INNER`
	)
	for name, test := range map[string]struct {
		steps        []string
		check        string
		fromCLI      bool
		ran, omitted bool
	}{
		"no check":                        {steps: []string{script}, check: "False", ran: true},
		"the only step":                   {steps: []string{script}, check: "True", omitted: true},
		"beside a step with a check mode": {steps: []string{reportsDrift, script}, check: "True", omitted: true},
		"a false precondition":            {steps: []string{script + `, precondition: {StringEquals: ["{{ Check }}", "False"]}`}, check: "True"},
		"a step only for checks":          {steps: []string{script + `, precondition: {StringEquals: ["{{ Check }}", "True"]}`}, check: "True", ran: true},
		"a nested document":               {steps: []string{nested + "}"}, check: "True", omitted: true},
		"a nested document with Check":    {steps: []string{nested + `, documentParameters: {Check: "{{ Check }}"}}`}, check: "True", fromCLI: true, omitted: true},
		"another meaning, as in SSM":      {steps: []string{otherMeaning, script}, check: "True", ran: true},
		"another meaning, from the CLI":   {steps: []string{otherMeaning, script}, check: "True", fromCLI: true, omitted: true},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			file, inner := filepath.Join(dir, "file"), filepath.Join(dir, "inner.yaml")
			paths := strings.NewReplacer("FILE", fmt.Sprintf("'%s'", file), "INNER", fmt.Sprintf("'%s'", inner))
			testcheck.NoError(t, os.WriteFile(inner, []byte(paths.Replace(declaresCheck+documentWithSteps(script))), 0o600))
			doc := paths.Replace(declaresCheck + documentWithSteps(test.steps...))
			parameters := map[string][]string{"Check": {test.check}}
			if test.fromCLI {
				d, err := document.Parse([]byte(doc))
				testcheck.NoError(t, err)
				testcheck.NoError(t, document.MarkForHosts(d, parameters))
			}

			result := resultOf(t, doc, parameters)

			_, err := os.Stat(file)
			ran, omitted := err == nil, slices.Contains(result.ReasonCodes, fleet.StepOmitted)
			if result.State != fleet.Success || ran != test.ran || omitted != test.omitted {
				t.Errorf("got %v %q, ran %t, omitted %t; want Success, ran %t, omitted %t",
					result.State, result.Reason, ran, omitted, test.ran, test.omitted)
			}
		})
	}
}

func TestOnlyAnUnsupportedStepIsOmitted(t *testing.T) {
	for name, test := range map[string]struct {
		steps   []string
		omitted bool
	}{
		"the only step":          {steps: []string{msiStep}, omitted: true},
		"one of two steps":       {steps: []string{shellStep, msiStep}, omitted: true},
		"a false precondition":   {steps: []string{msiStep + onlyWindows}},
		"a step for each system": {steps: []string{shellStep, msiStep + onlyWindows}},
	} {
		result := resultOf(t, documentWithSteps(test.steps...), nil)
		if result.State != fleet.Success || slices.Contains(result.ReasonCodes, fleet.StepOmitted) != test.omitted {
			t.Errorf("%s: got %v with %v, want Success and omitted %t", name, result.State, result.ReasonCodes, test.omitted)
		}
	}
}
