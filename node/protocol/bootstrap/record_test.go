package bootstrap

import (
	"reflect"
	"strings"
	"testing"
)

const record060 = `{"version":1,"node":"mi-0123456789abcdef0","labels":{"group/web":{"value":"true","inventory":"hosts.ini"}},` +
	`"firewall":[{"firewall":"firewalld","port":7790,"zone":"public","protocol":"tcp","permanent":true}]}`

func TestRecordOfRelease060(t *testing.T) {
	want := Record{
		Version:  1,
		Node:     "mi-0123456789abcdef0",
		Labels:   map[string]Label{"group/web": {Value: "true", Inventory: "hosts.ini"}},
		Firewall: []FirewallRule{{Firewall: Firewalld, Port: 7790, Zone: "public", Protocol: "tcp", Permanent: true}},
	}

	for _, content := range []string{record060, "\ufeff" + record060 + "\r\n"} {
		if got, err := ParseRecord(content); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v and %v, want %+v", got, err, want)
		}
	}
}

func TestDamagedRecordIsNamed(t *testing.T) {
	for content, want := range map[string]string{
		record060[:40]:  "unexpected end",
		`{"version":2}`: "unknown version 2",
		strings.Replace(record060, "public", "a; reboot", 1): "invalid rule",
		record060 + strings.Repeat(" ", MaxRecord):           "larger than",
	} {
		_, err := ParseRecord(content)
		if err == nil || !strings.Contains(err.Error(), RecordFile) || !strings.Contains(err.Error(), want) {
			t.Errorf("%.60s: got %v, want the file's name and %q", content, err, want)
		}
	}
}

func FuzzParseRecord(f *testing.F) {
	f.Add(record060)
	f.Add(`{"version":1,"firewall":[{"firewall":"ufw","port":7790,"zone":"$(id)"}]}`)
	f.Fuzz(func(t *testing.T, content string) {
		record, _ := ParseRecord(content)
		for _, rule := range record.Firewall {
			if command := rule.RemoveCommand(); strings.ContainsAny(command, "$`;&|<>()'\"\\\n*?") {
				t.Errorf("the command %q has shell syntax", command)
			}
		}
	})
}
