package association

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

func sampleContent(tb testing.TB) []byte {
	tb.Helper()
	b, err := json.Marshal(&fleet.Association{
		Description: "text", Document: "Fleet-Service", Parameters: map[string][]string{"Name": {"ssh"}}, RunAs: "app", Targets: []fleet.WindowTarget{{All: true}},
		Schedule: "cron(0 2 * * ? *)", ScheduleTimezone: "UTC", ApplyOnlyAtCronInterval: true, ComplianceSeverity: "HIGH",
		Canary: new(0), MaxConcurrency: "5", MaxErrors: "1",
	})
	testcheck.NoError(tb, err)
	return b
}

func TestParse(t *testing.T) {
	testcheck.Golden(t, "association.json", sampleContent(t))
	a, err := Parse(sampleContent(t))
	if testcheck.NoError(t, err); Rollout(a).Tasks[0].Canary != 0 || Rollout(&fleet.Association{}).Tasks[0].Canary != 1 {
		t.Error("the default is one canary, and 0 means none")
	}
	const all = `"Targets":[{"All":true}]`
	for fields, part := range map[string]string{
		`"Script":"true"`: "Targets",
		all + `,"Patch":"Install","Schedule":"boot"`:                    "installing patches requires",
		all + `,"Script":"true","Unknown":1`:                            "Unknown",
		all + `,"Script":"true","Document":"d"`:                         "Script",
		all + `,"Script":"true","ComplianceSeverity":"big"`:             "ComplianceSeverity",
		all + `,"Script":"true","MaxErrors":"some"`:                     "MaxErrors",
		all + `,"Script":"true","Canary":1,"CanaryHosts":{"All":true} `: "Canary",
	} {
		_, err := Parse([]byte("{" + fields + "}"))
		if testcheck.Error(t, err, fleet.Invalid, part); strings.Contains(err.Error(), "task "+TaskName) {
			t.Errorf("the error names a task: %v", err)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add(sampleContent(f))
	f.Fuzz(func(t *testing.T, b []byte) {
		a, err := Parse(b)
		if err != nil {
			return
		}
		if tt, err := TimetableOf(ScheduleOf(a), since); err == nil && tt != nil {
			if next := tt.Next("host", "a", since.Add(time.Hour)); !next.IsZero() && !next.After(since.Add(time.Hour)) {
				t.Errorf("%q is next due at %s", a.Schedule, next)
			}
		}
	})
}
