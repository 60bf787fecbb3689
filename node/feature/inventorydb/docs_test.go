package inventorydb

import (
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/inventoryspec"
)

// The example queries in docs/observe/inventory.md find the matching host, and not the other one.
func TestDocumentedQueries(t *testing.T) {
	page, err := os.ReadFile("../../../docs/observe/inventory.md")
	testcheck.NoError(t, err)
	questions := regexp.MustCompile("(?m)^\\| ([^|]+\\?) \\| `([^`]+)` \\|$").FindAllStringSubmatch(string(page), -1)
	if len(questions) < 10 {
		t.Fatalf("%d questions on the page: the test does not see them", len(questions))
	}
	h := newQuorumHost(t)
	h.now = time.Now() // must match SQLite's datetime('now')
	f, _ := h.start(t)
	tell := func(name string, contents map[string]inventoryspec.Content) {
		t.Helper()
		h.enrol(t, name, map[string]string{"role": "web"})
		list, packed := h.report(t, name, contents)
		testcheck.NoError(t, f.Take(t.Context(), list, packed))
	}
	soon, later := h.now.Add(10*24*time.Hour), h.now.Add(300*24*time.Hour)
	tell("sick", map[string]inventoryspec.Content{
		"AWS:Application": inventoryspec.Rows([]inventoryspec.Application{
			{Name: "openssl", Version: "3.0.9", FullVersion: "3.0.9-1", InstalledTime: h.now.Add(-time.Hour)},
		}),
		"AWS:InstanceInformation": inventoryspec.Rows([]inventoryspec.Instance{{PlatformName: "Debian GNU/Linux", PlatformVersion: "12.9"}}),
		"AWS:Service":             inventoryspec.Rows([]inventoryspec.Service{{Name: "nginx.service", Status: "Failed"}}),
		"Fleet:Certificate":       inventoryspec.Rows([]inventoryspec.Certificate{{Path: "/etc/ssl/a.pem", NotAfter: soon}}),
		"Fleet:Kernel":            inventoryspec.Rows([]inventoryspec.Kernel{{Release: "6.1.0-9-amd64", Running: "1", Installed: "1"}, {Release: "6.1.0-41-amd64", Running: "0", Installed: "1"}}),
		"Fleet:Mount":             inventoryspec.Rows([]inventoryspec.Mount{{Path: "/var", UsedPercent: "97"}}),
		"Fleet:Port":              inventoryspec.Rows([]inventoryspec.Port{{Address: "0.0.0.0", Port: "5432", Program: "postgres"}}),
		"Fleet:User":              inventoryspec.Rows([]inventoryspec.User{{Name: "guest", Password: "none"}}),
	})
	tell("well", map[string]inventoryspec.Content{
		"AWS:Application": inventoryspec.Rows([]inventoryspec.Application{
			{Name: "openssl", Version: "3.0.17", FullVersion: "3.0.17-1~deb12u2", InstalledTime: h.now.Add(-72 * time.Hour)},
			{Name: "nginx", Version: "1.22.1", FullVersion: "1.22.1-9"},
		}),
		"AWS:InstanceInformation": inventoryspec.Rows([]inventoryspec.Instance{{PlatformName: "Debian GNU/Linux", PlatformVersion: "13.2"}}),
		"AWS:Service":             inventoryspec.Rows([]inventoryspec.Service{{Name: "nginx.service", Status: "Running"}}),
		"Fleet:Certificate":       inventoryspec.Rows([]inventoryspec.Certificate{{Path: "/etc/ssl/b.pem", NotAfter: later}}),
		"Fleet:Kernel": inventoryspec.Rows([]inventoryspec.Kernel{
			{Release: "4.18.0-553.el8_10.x86_64", Running: "0", Installed: "1"}, {Release: "4.18.0-553.8.1.el8_10.x86_64", Running: "1", Installed: "1"},
			{Release: "5.15.0-206.153.7.el8uek.x86_64", Running: "0", Installed: "1"}, {Release: "4.18.0-553.9.1.el8_10.x86_64+debug", Running: "0", Installed: "1"},
		}),
		"Fleet:Mount": inventoryspec.Rows([]inventoryspec.Mount{{Path: "/var", UsedPercent: "9"}}),
		"Fleet:Port":  inventoryspec.Rows([]inventoryspec.Port{{Address: "127.0.0.1", Port: "5432", Program: "postgres"}}),
		"Fleet:User":  inventoryspec.Rows([]inventoryspec.User{{Name: "guest", Password: "locked"}}),
	})
	for _, q := range questions {
		r, err := h.ask(f, strings.ReplaceAll(q[2], `\|`, "|"), "")
		if err == nil && r.Columns[0] == "node" {
			if verdicts, warnings := h.judge(t, f, q[2]); verdicts != "sick" || len(warnings) > 0 {
				t.Errorf("%s as a rule: got %q with the warnings %q, want the host sick alone", q[1], verdicts, warnings)
			}
		}
		switch {
		case err != nil:
			t.Errorf("%s %s: %v", q[1], q[2], err)
		case r.Columns[0] != "node": // an aggregate query
			if len(r.Rows) != 2 {
				t.Errorf("%s has the answer %v, want a row for each system", q[1], r.Rows)
			}
		case len(r.Rows) != 1 || r.Rows[0][0] != "sick" || len(r.Unknown) > 0:
			t.Errorf("%s has the answer %v, unknown %v; want the host sick alone", q[1], r.Rows, r.Unknown)
		}
	}
	rules, err := os.ReadFile("../../../docs/observe/compliance.md")
	testcheck.NoError(t, err)
	others := regexp.MustCompile(`(?m)^\$ fleet query "(.+)"$|^ *(SELECT .+)$`).FindAllStringSubmatch(string(page)+string(rules), -1)
	if len(others) != 4 {
		t.Errorf("%d other questions on the pages, want three and a rule", len(others))
	}
	tell("racked", map[string]inventoryspec.Content{"Custom:Rack": {Attributes: []string{"Room", "Unit"}, Rows: [][]string{{"B12", "7"}}}})
	for _, q := range others {
		if _, warnings := h.judge(t, f, q[1]+q[2]); len(warnings) > 0 {
			t.Errorf("%s: got the warnings %q, want none", q[0], warnings)
		}
	}
}
