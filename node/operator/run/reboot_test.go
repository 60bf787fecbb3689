package run

import (
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/ssm"
)

// These scripts are only classified, never run.
func TestAdviceAfterScriptedReboot(t *testing.T) {
	for script, reboots := range map[string]bool{
		"reboot":                                true,
		"sudo -n /sbin/reboot -f":               true,
		"apt-get -y upgrade && shutdown -r now": true,
		"sync\nsystemctl --no-wall reboot":      true,
		"if true; then init 6; fi":              true,
		"Restart-Computer -Force":               true,
		"nohup sh -c 'sleep 2; reboot' &":       true,
		"echo 'done; reboot needed'":            false,
		"grep -c '(reboot)' log":                false,
		"last reboot":                           false,
		"cat /run/reboot-required":              false,
		"reboot-notifier":                       false,
		"grep -E 'halt|reboot' log":             false,
		"shutdown -c; ls -r":                    false,
	} {
		d := Detail{
			Command:            ssm.Command{Parameters: map[string][]string{"commands": {script}}},
			CommandInvocations: []ssm.CommandInvocation{{InstanceName: "web1", Status: "Failed", StatusDetails: "Interrupted"}},
		}

		advice := d.Answers().Failures()[0].Remedy
		if strings.Contains(advice, "fleet reboot web1") != reboots || strings.Contains(advice, "rerun") == reboots {
			t.Errorf("%q: got the advice %q", script, advice)
		}
	}
}

func TestRebootWarnings(t *testing.T) {
	db := map[string]string{fleet.ClusterLabel: "db"}
	web := map[string]string{fleet.ClusterLabel: "web", fleet.MaxDownLabel: "1"}
	now := time.Now()
	fresh := fleet.InstantOf(now.UnixNano())
	overdue := fleet.InstantOf(now.Add(-24 * time.Second).UnixNano())
	all := []fleet.NodeView{
		{InstanceId: "db1", Labels: db, PingStatus: fleet.PingOnline, LastPing: fresh},
		{InstanceId: "web1", Labels: web, PingStatus: fleet.PingOnline, LastPing: fresh},
		{InstanceId: "voter1", Role: fleet.RoleNameVoter, PingStatus: fleet.PingOnline, LastPing: fresh},
		{InstanceId: "alone", PingStatus: fleet.PingOnline, LastPing: fresh},
		{Name: "db2", Labels: db, PingStatus: fleet.PingOnline, LastPing: overdue},
		{Name: "web2", Labels: web},
		{Name: "voter2", Role: fleet.RoleNameVoter},
	}

	for host, want := range map[fleet.NodeID][]string{
		"alone":  nil,
		"db1":    {"db2: offline; the rest of cluster db waits for it, unless cluster-max-down allows more"},
		"web1":   {"web2: offline; the rest of cluster web waits for it, unless cluster-max-down allows more"},
		"voter1": {"voter2: offline; a voter reboots only while all other voters are online"},
	} {
		if got := rebootWarnings(map[fleet.NodeID]string{host: ""}, all, now); !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", host, got, want)
		}
	}
}

func TestRebootOfTheOnlyVoter(t *testing.T) {
	now := time.Now()
	voter := fleet.NodeView{InstanceId: "id", Name: "ctl1", Role: fleet.RoleNameVoter, PingStatus: fleet.PingOnline, LastPing: fleet.InstantOf(now.UnixNano())}

	got := rebootWarnings(map[fleet.NodeID]string{"id": "ctl1"}, []fleet.NodeView{voter}, now)

	if want := []string{"ctl1: the only voter; the fleet accepts no commands until it is back"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
