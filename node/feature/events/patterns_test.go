package events

import (
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/findingspec"
	"fleet/node/spec/notification"
	"fleet/raftfsm/entry"
)

func eventsOf(t *testing.T, voter fleet.NodeID, a fleet.Activity) []Event {
	all, err := parseAll(webFleet(3).View, entry.EncodeLine(&fleet.AuditRecord{Time: sampleTime, Voter: voter, Activity: a}))
	testcheck.NoError(t, err)
	return all
}

func matches(t *testing.T, pattern string, e Event) bool {
	f, err := notification.NewFilter(&fleet.Notification{Pattern: pattern})
	testcheck.NoError(t, err)
	return f.Matches(&e.Event)
}

func TestOnePatternSelectsHostsInAllEvents(t *testing.T) {
	warning := fleet.Activity{Kind: fleet.AuditEvent, Action: fleet.ActionWarning, Hosts: webHosts(1, 2)}
	for _, e := range append(sampleEvents(t), eventsOf(t, webID(1), warning)...) {
		want := e.Host == webID(2) || e.Host == "" && slices.Contains(e.Record.Hosts, webHosts(2)[0])
		if matches(t, `{"detail": {"host-names": [{"prefix": "web2"}], "host-labels": {"env": ["prod"]}}}`, e) != want {
			t.Errorf("%q: want a match: %t", e.Summary(), want)
		}
	}
}

func TestCIDRMatchesOperators(t *testing.T) {
	for address, want := range map[string]bool{
		"10.1.2.3:4711": true, "10.1.2.3": true, "[::ffff:10.1.2.3]:1": true, "[fe80::1%eth0]:1": true, "192.0.2.1:4711": false, "": false,
	} {
		e := eventsOf(t, webID(1), fleet.Activity{Kind: fleet.AuditDenial, Action: "GetSecrets", Address: address})[0]
		if matches(t, `{"detail": {"source-ip": [{"cidr": "10.0.0.0/8"}, {"cidr": "fe80::/10"}]}}`, e) != want {
			t.Errorf("%q gives %q", address, e.Text("source-ip"))
		}
	}
}

func TestKnownKeysAreThoseOfEvents(t *testing.T) {
	all := append(sampleEvents(t), Event{Event: Test("f-1", sampleRun, "oncall", time.Unix(0, 0))})
	all = append(all, eventsOf(t, "", fleet.Activity{Kind: fleet.AuditRead, Address: "10.1.2.3:1"})...)
	for _, f := range []findingspec.Finding{{Rule: findingspec.PatchRule, Status: findingspec.NonCompliant, Patches: &findingspec.PatchSummary{Baseline: "b"}}, {Rule: findingspec.AssociationPrefix + "a", Status: findingspec.Failed}} {
		a := f.Activity(findingspec.Compliant)
		a.Hosts = webHosts(1)
		all = append(all, eventsOf(t, webID(1), a)...)
	}
	var envelope, details, record []string
	for _, e := range all {
		if i := slices.IndexFunc(notification.EventTypes, func(known notification.EventType) bool {
			return known.Name == e.DetailType && known.Source == e.Source &&
				(known.StatusKey == "" || slices.Contains(strings.Fields(known.Statuses), e.Text(known.StatusKey)))
		}); i < 0 {
			t.Errorf("node/spec/notification lacks the type or status of %s", jsonText(e.Event))
		}
		var decoded map[string]any
		testcheck.NoError(t, json.Unmarshal([]byte(jsonText(e.Event)), &decoded))
		checkTypes(t, decoded)
		envelope, details = slices.AppendSeq(envelope, maps.Keys(decoded)), slices.AppendSeq(details, maps.Keys(e.Detail))
	}
	for _, field := range reflect.VisibleFields(reflect.TypeFor[fleet.AuditRecord]()) {
		if name, _, _ := strings.Cut(field.Tag.Get("json"), ","); name != "" {
			record = append(record, name)
		}
	}
	for _, c := range [][2][]string{{envelope, notification.EnvelopeKeys}, {details, notification.DetailKeys}, {record, notification.RecordKeys}} {
		slices.Sort(c[0])
		if got := slices.Compact(c[0]); !slices.Equal(got, c[1]) {
			t.Errorf("events have the keys\n%s\nbut node/spec/notification lists\n%s", got, c[1])
		}
	}
}

// checkTypes compares a decoded value, and all below it, with the types that notes about patterns assume.
func checkTypes(t *testing.T, value any, path ...string) {
	switch value := value.(type) {
	case []any:
		for _, element := range value {
			checkTypes(t, element, path...)
		}
		return
	case map[string]any:
		for key, field := range value {
			checkTypes(t, field, append(slices.Clone(path), key)...)
		}
	}

	if len(path) == 0 {
		return
	}
	if got, want := notification.TypeOf(value), notification.FieldType(path...); want != "" && got != want {
		t.Errorf("%s has the type %q, but node/spec/notification lists %q", strings.Join(path, "."), got, want)
	}
}
