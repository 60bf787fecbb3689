package attention

import (
	"errors"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/operator/compliance"
	"fleet/node/operator/patching"
	"fleet/node/spec/warning"
	"fleet/node/ssm"
)

const now fleet.Instant = 1_800_000_000

// healthyFacts describes a fleet with three voters and a backup schedule.
func healthyFacts() *facts {
	status := &fleet.GetStatusResult{Time: now, Voters: 3, Reachable: 3, Leader: "a", Backups: make([]fleet.BackupScheduleView, 1)}
	return &facts{status: status, readsAll: true}
}

// goOffline makes the host web1 absent for some seconds.
func (f *facts) goOffline(seconds fleet.Instant) {
	f.absent = []fleet.NodeView{{InstanceId: "web1", Name: "web1", PingStatus: fleet.PingConnectionLost, LastPing: now - seconds}}
}

// Each case changes one thing in a healthy fleet, and names the line that monitoring then gets.
func TestJudge(t *testing.T) {
	unknownPatches := patching.HostDigest{ID: "web1", Verdict: patching.Unknown, Scanned: true}
	unknownRule := &compliance.Standing{Rule: "r", Hosts: []compliance.Verdict{{ID: "web1", Status: patching.Unknown}}}
	unknownAssociation := fleet.AssociationView{Name: "a", Hosts: fleet.SyncCounts{Unknown: 1}}
	allUnknown := func(f *facts) {
		f.patches = []patching.HostDigest{unknownPatches}
		f.patches[0].LastVerdict = patching.Compliant
		f.rules = []*compliance.Standing{unknownRule}
		f.associations = []fleet.AssociationView{unknownAssociation}
		f.unknownOn = map[string][]fleet.NodeID{"a": {"web1"}}
	}

	tests := []struct {
		name   string
		change func(*facts)
		want   string
	}{
		{"healthy", func(*facts) {}, "OK: nothing needs attention"},
		{"a stale read without a quorum", func(f *facts) { f.status.Reachable = 1 }, "CRITICAL: 1 problem: no quorum"},
		{"no backups", func(f *facts) { f.status.Backups = nil }, "OK: nothing needs attention; notices: no backup is scheduled"},
		{"a warning of a newer release", func(f *facts) {
			f.status.Warnings = []fleet.Warning{warning.OnHosts("Novel", "web1")}
		}, "WARNING: 1 problem: web1: Novel"},
		{"a voter reboots while a disk is full", func(f *facts) {
			f.status.VoterRestarting = true
			f.status.Warnings = []fleet.Warning{warning.VoterUnreachable.With("a"), warning.OnHosts("DiskFull", "web1")}
		}, "WARNING: 1 problem: web1: The disk is full or nearly full"},
		{"a voter stays away", func(f *facts) {
			f.status.Warnings = []fleet.Warning{warning.VoterUnreachable.With("a")}
		}, "WARNING: 1 problem: quorum member a is unreachable"},

		{"an online host has no results", allUnknown, "WARNING: 3 problems: 1 host without a current patch scan, " +
			"1 host without current data for r, association a is unknown on 1 host"},
		{"a rebooting host has no results", func(f *facts) {
			allUnknown(f)
			f.goOffline(599)
		}, "OK: nothing needs attention; notices: 1 host offline for less than 10 minutes"},
		{"a lost host is silenced", func(f *facts) {
			allUnknown(f)
			f.goOffline(600)
			f.status.Silences = []fleet.Silence{{Code: "HostOffline", Subject: "web1"}}
		}, "OK: nothing needs attention; 1 silenced"},
		{"a host had problems before it rebooted", func(f *facts) {
			allUnknown(f)
			f.goOffline(60)
			f.patches[0].LastVerdict = patching.NonCompliant
			f.associations[0].Hosts.LastNonCompliant = 1
		}, "WARNING: 2 problems: 1 host not fully patched, association a is unknown on 1 host"},

		{"a patched host stays drained", func(f *facts) {
			f.patches = []patching.HostDigest{{Verdict: patching.Compliant, Scanned: true, OutOfService: true}}
		}, "WARNING: 1 problem: 1 host drained or with a stopped service after patching"},
		{"patching is not in use", func(f *facts) {
			f.patches = []patching.HostDigest{{Verdict: patching.Unknown}}
		}, "OK: nothing needs attention; notices: 1 host never scanned for patches"},
		{"one host was never scanned", func(f *facts) {
			f.patches = []patching.HostDigest{{Verdict: patching.Unknown}, {Verdict: patching.Compliant, Scanned: true}}
		}, "WARNING: 1 problem: 1 host without a current patch scan"},
		{"a rule is broken", func(f *facts) {
			f.rules = []*compliance.Standing{{Rule: "r", Problem: "no such table"}}
		}, "WARNING: 1 problem: rule r cannot be evaluated"},
		{"a first rollout is under way", func(f *facts) {
			f.associations = []fleet.AssociationView{{Name: "a", Pending: true, Hosts: fleet.SyncCounts{Unknown: 9}}}
		}, "OK: nothing needs attention; notices: association a is being rolled out"},
		{"a rollout has failed, and hosts keep the old version", func(f *facts) {
			f.associations = []fleet.AssociationView{{Name: "a", Version: 2, ActiveVersion: 1}}
		}, "WARNING: 1 problem: association a did not pass its rollout"},
		{"a runbook left work undone", func(f *facts) {
			f.runbooks = []fleet.RunbookView{{Last: &fleet.ExecutionView{Name: "b", Status: fleet.ExecutionIncomplete}}}
		}, "WARNING: 1 problem: last run of runbook b: incomplete"},
		{"a command failed", func(f *facts) {
			f.commands = make([]ssm.Command, 1)
		}, "OK: nothing needs attention; notices: 1 command failed in the last 24 hours"},
	}
	for _, tt := range tests {
		f, r := healthyFacts(), new(Report)
		tt.change(f)

		f.judge(r)

		if got := r.Status() + ": " + r.Summary(); got != tt.want {
			t.Errorf("%s:\n got %s\nwant %s", tt.name, got, tt.want)
		}
	}
}

// A report that could not see everything is never OK, and its line says what is missing.
func TestIncompleteReport(t *testing.T) {
	tests := []struct {
		report       *Report
		status, want string
	}{
		{&Report{Unchecked: []Gap{{"rules", "too\nslow"}}}, StatusUnknown, "not checked: rules (too slow)"},
		{&Report{Hidden: []string{"other hosts"}}, StatusUnknown, "outside your roles: other hosts"},
		{Unreachable(errors.New("no credential")), StatusUnknown, "not checked: the fleet (no credential)"},
		{Unreachable(fleet.Errorf(fleet.Unavailable, "refused")), fleet.HealthCritical, "no quorum; not checked: the fleet (refused)"},
	}
	for _, tt := range tests {
		status, summary := tt.report.Status(), tt.report.Summary()
		if status != tt.status || !strings.Contains(summary, tt.want) {
			t.Errorf("got %s: %s, want %s with %q", status, summary, tt.status, tt.want)
		}
	}
}
