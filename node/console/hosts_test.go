package console

import (
	"maps"
	"reflect"
	"slices"
	"testing"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/attention"
	"fleet/node/operator/condition"
	"fleet/node/operator/patching"
	"fleet/node/spec/warning"
)

// exampleHosts returns hosts that are sorted by name, and their conditions.
func exampleHosts() ([]fleet.NodeView, hostConditions) {
	host := func(name, status string, warnings ...string) fleet.NodeView {
		return fleet.NodeView{InstanceId: fleet.NodeID(name), Name: name, PingStatus: status, Warnings: warnings}
	}
	hosts := []fleet.NodeView{
		host("critical", fleet.PingOnline),
		host("full", fleet.PingOnline, warning.DiskFull.Code),
		host("healthy", fleet.PingOnline, warning.VersionSkew.Code),
		host("new", fleet.PingOnline),
		host("offline", fleet.PingConnectionLost),
		host("reboot", fleet.PingOnline, warning.ClockOff.Code),
	}

	nearlyFull := condition.Problem{Kind: condition.DiskFull, Title: "Disk nearly full"}
	return hosts, hostConditions{
		hosts: map[fleet.NodeID]*condition.Host{
			"critical": {System: "Debian 12"},
			"full":     {System: "Debian 12", Problems: []condition.Problem{nearlyFull}},
			"healthy":  {System: "Debian 9"},
			"offline":  {System: "Debian 12"}, // as read while it was still online
			"reboot":   {System: "Debian 12"},
		},
		patches: map[fleet.NodeID]*patching.HostDigest{
			"critical": {Verdict: patching.Unknown, LastVerdict: patching.NonCompliant, LastCritical: true}, // it has stopped reporting
			"full":     {Verdict: patching.Unknown},
			"healthy":  {Verdict: patching.Compliant},
			"offline":  {Verdict: patching.Compliant},
			"reboot":   {Verdict: patching.NonCompliant, LastVerdict: patching.NonCompliant, Reboot: true},
		},
	}
}

func TestHostsAreFilteredAndSorted(t *testing.T) {
	hosts, conditions := exampleHosts()
	for _, c := range []struct {
		search hostSearch
		want   []string
	}{
		{hostSearch{Only: "critical"}, []string{"critical"}},
		{hostSearch{Only: "unpatched"}, []string{"critical", "reboot"}},
		{hostSearch{Only: "reboot"}, []string{"reboot"}},
		{hostSearch{Only: "unscanned"}, []string{"full", "new", "offline"}},
		{hostSearch{Only: "problems"}, []string{"full", "offline", "reboot"}},
		{hostSearch{Only: "problems", Status: fleet.PingOnline, Reverse: true}, []string{"reboot", "full"}},
		{hostSearch{System: "Debian 9"}, []string{"healthy"}},
		{hostSearch{Sort: "problems"}, []string{"full", "offline", "reboot", "new", "critical", "healthy"}},
		{hostSearch{Sort: "patches"}, []string{"critical", "reboot", "full", "new", "offline", "healthy"}},
		{hostSearch{Sort: "system", Reverse: true}, []string{"critical", "full", "offline", "reboot", "healthy", "new"}},
	} {
		rows := new(hostPage).filter(hosts, conditions, c.search)
		c.search.sort(rows)

		if got := operator.Map(rows, func(r *hostRow) string { return r.host.Name }); !slices.Equal(got, c.want) {
			t.Errorf("%+v: got %v, want %v", c.search, got, c.want)
		}
	}
}

func TestCountsOfAFilterApplyTheOthers(t *testing.T) {
	hosts, conditions := exampleHosts()
	var page hostPage

	page.filter(hosts, conditions, hostSearch{Only: "problems", Status: fleet.PingOnline})

	if want := map[string]int{fleet.PingOnline: 2, fleet.PingConnectionLost: 1}; !maps.Equal(page.Statuses, want) {
		t.Errorf("statuses: got %v, want %v", page.Statuses, want)
	}
	if want := map[string]int{"problems": 2, "critical": 1, "unpatched": 2, "reboot": 1, "unscanned": 2}; !maps.Equal(page.Only, want) {
		t.Errorf("conditions: got %v, want %v", page.Only, want)
	}
}

func TestHostWithoutCurrentDataIsNotHealthy(t *testing.T) {
	hosts, conditions := exampleHosts()
	for _, n := range hosts {
		row := conditions.rowOf(&n)

		looksHealthy := row.Doubt == "" && len(row.Problems) == 0 && row.Patches == patchesComplete
		if looksHealthy != (n.Name == "healthy") {
			t.Errorf("%s: %+v", n.Name, row)
		}
	}
}

func TestFullDiskIsListedOnce(t *testing.T) {
	hosts, conditions := exampleHosts()

	got := conditions.rowOf(&hosts[1]).Problems

	if want := []condition.Problem{{Kind: condition.DiskFull, Title: "Disk nearly full", Severe: true}}; !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if conditions.hosts["full"].Problems[0].Severe {
		t.Error("the cached condition was changed")
	}
}

// A shared name would select both hosts, although the user chose one.
func TestSelectedSetNamesNamesakesByID(t *testing.T) {
	const firstID = "mi-0000000000000000a"
	hosts := []fleet.NodeView{{InstanceId: firstID, Name: "db"}, {InstanceId: "mi-0000000000000000b", Name: "db"}, {Name: "web1"}}
	chosen := []*hostRow{{host: &hosts[0]}, {host: &hosts[2]}}

	if got, want := hostWordsOf(hosts).setOf(chosen, len(hosts)), firstID+",web1"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestWarningGetsTheTitleOfItsCode(t *testing.T) {
	const refused = "notification mail has been failing since 09:00: dial tcp [::1]:2525: connection refused"
	for _, c := range []struct{ code, message, title, detail string }{
		{warning.NotificationFailing.Code, refused, "A notification is failing", refused},
		{warning.ClockOff.Code, "web1, web2: The host's clock is wrong", "The host's clock is wrong", "web1, web2"},
		{"FromTheFuture", "web1: FromTheFuture", "A warning from a newer release", "web1: FromTheFuture"},
	} {
		got := withShortTitle(attention.Item{Kind: attention.StatusWarning, WarningCode: c.code, Title: c.message})

		if got.Title != c.title || got.Detail != c.detail {
			t.Errorf("%s: got %q and %q, want %q and %q", c.code, got.Title, got.Detail, c.title, c.detail)
		}
	}
}
