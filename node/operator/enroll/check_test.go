package enroll

import (
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/protocol/bootstrap"
	"fleet/node/protocol/upgradeorder"
)

// expectError requires an error that contains want, or no error if want is empty.
func expectError(t *testing.T, what string, err error, want string) {
	t.Helper()
	if err == nil && want == "" {
		return
	}
	if err == nil || want == "" || !strings.Contains(err.Error(), want) {
		t.Errorf("%s: got %v, want %q", what, err, want)
	}
}

func TestIdentities(t *testing.T) {
	members := []fleet.NodeView{{InstanceId: "1", Name: "db1"}, {InstanceId: "2", Name: "db2"}, {InstanceId: "3", Name: "db3"}}
	cases := []struct {
		what, name, machine string
		facts               bootstrap.Facts
		member              bool
		want                string
	}{
		{what: "new", name: "web1"},
		{what: "renamed member", name: "old", machine: "a", facts: bootstrap.Facts{Fleet: "f", Node: "1"}, member: true},
		{what: "interrupted join", name: "db2", facts: bootstrap.Facts{Node: "2"}},
		{what: "removed", name: "web2", facts: bootstrap.Facts{Fleet: "f", Node: "4"}},
		{what: "reinstalled", name: "db3", want: "another host named db3"},
		{what: "clone", name: "web3", machine: "a", want: "same machine ID"},
		{what: "first namesake", name: "localhost", want: "would be named"},
		{what: "second namesake", name: "localhost", want: "would be named"},
		{what: "first with a key", name: "web4", facts: bootstrap.Facts{Node: "5"}, want: "same fleet identity"},
		{what: "second with a key", name: "web5", facts: bootstrap.Facts{Node: "5"}, want: "same fleet identity"},
	}

	var e enrollment
	for _, c := range cases {
		e.hosts = append(e.hosts, &host{nodeName: c.name, system: system{machineID: c.machine}, facts: c.facts})
	}
	e.checkIdentities(members)

	for i, c := range cases {
		expectError(t, c.what, e.hosts[i].Err, c.want)
		if e.hosts[i].wasMember != c.member {
			t.Errorf("%s: wasMember is %t", c.what, !c.member)
		}
	}
}

func TestRoutes(t *testing.T) {
	open := bootstrap.Route{Fleet: "f"}
	foreign := bootstrap.Route{Fleet: "other"}
	refused := bootstrap.Route{Refused: true, Error: "refused"}
	dropped := bootstrap.Route{Error: "timeout"}

	for _, c := range []struct {
		what    string
		planned bool
		routes  []bootstrap.Route
		want    string
	}{
		{what: "one voter is down", routes: []bootstrap.Route{dropped, open}},
		{what: "all are down", routes: []bootstrap.Route{refused, dropped}, want: "at a: refused"},
		{what: "another network", routes: []bootstrap.Route{foreign, foreign}, want: "another fleet"},
		{what: "new fleet", planned: true, routes: []bootstrap.Route{refused, refused}},
		{what: "new fleet with a firewall", planned: true, routes: []bootstrap.Route{refused, dropped}, want: "at b: timeout"},
	} {
		check := routeCheck{fleet: "f", addresses: []string{"a", "b"}, planned: c.planned}
		expectError(t, c.what, check.judge(&host{}, c.routes), c.want)
	}
}

// Three planned voters probe each other. Only a voter that no other host reaches is at fault itself.
func TestFirewallOfAVoterIsBlamed(t *testing.T) {
	refused := bootstrap.Route{Refused: true, Error: "refused"}
	dropped := bootstrap.Route{Error: "timeout"}

	for _, c := range []struct {
		what   string
		routes [3][]bootstrap.Route // from each voter to a, b and c
		want   [3]string
	}{
		{
			what:   "c lets nothing in",
			routes: [3][]bootstrap.Route{{refused, refused, dropped}, {refused, refused, dropped}, {refused, refused, refused}},
			want:   [3]string{"", "", "no other host reaches this voter at c"},
		},
		{
			what:   "c lets nothing out",
			routes: [3][]bootstrap.Route{{refused, refused, refused}, {refused, refused, refused}, {dropped, dropped, refused}},
			want:   [3]string{"", "", "cannot reach the voter at a"},
		},
	} {
		check := routeCheck{addresses: []string{"a", "b", "c"}, planned: true}
		var voters []*host
		for i, address := range check.addresses {
			voters = append(voters, &host{facts: bootstrap.Facts{Address: address}, routes: c.routes[i]})
		}

		check.blameVoters(voters, voters)

		for i, h := range voters {
			if !h.failed() {
				h.Err = check.judge(h, h.routes)
			}
			expectError(t, c.what+": "+h.facts.Address, h.Err, c.want[i])
		}
	}
}

func TestClock(t *testing.T) {
	sent := time.Unix(1_800_000_000, 0)
	received := sent.Add(4 * time.Minute)
	expectError(t, "slow connection", checkClock(sent.Add(2*time.Minute), sent, received), "")
	expectError(t, "early", checkClock(sent.Add(-2*time.Minute), sent, received), "behind")
	expectError(t, "late", checkClock(received.Add(2*time.Minute), sent, received), "ahead")
}

const armSurvey = "os=Linux\ncpu=aarch64\ninit=systemd\ntime=1800000000\nfree=1\n"

func TestBinaryForPlatform(t *testing.T) {
	arm, err := parseSystem(armSurvey)
	if err != nil {
		t.Fatal(err)
	}
	h := &host{system: arm}
	binary := Binary{Program: upgradeorder.Program{Size: 1024}}

	expectError(t, "other CPU", h.provideBinary(t.Context(), Binaries{"linux/amd64": binary}), "no fleet binary for linux/arm64")
	expectError(t, "full disk", h.provideBinary(t.Context(), Binaries{"linux/arm64": binary}), "disk space")
	h.system.installedDigest = binary.Digest.String()
	expectError(t, "installed", h.provideBinary(t.Context(), Binaries{"linux/arm64": binary}), "")
}

func TestCommandNeedsEvidence(t *testing.T) {
	results := []fleet.InvocationEvent{{InstanceId: "1", StatusDetails: "Success"}, {InstanceId: "2", StatusDetails: "Undeliverable"}}
	expectError(t, "success", testError("1", results), "")
	expectError(t, "offline", testError("2", results), "Undeliverable")
	expectError(t, "left out", testError("3", results), "no result")
}

func FuzzParseSystem(f *testing.F) {
	f.Add(armSurvey)
	f.Add(strings.ReplaceAll(armSurvey, "init=systemd\n", ""))
	f.Fuzz(func(t *testing.T, output string) {
		if _, err := parseSystem(output); err == nil && !strings.Contains(output, "init=systemd") {
			t.Error("accepted a host without systemd")
		}
	})
}
