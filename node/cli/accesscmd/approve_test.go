package accesscmd

import (
	"strings"
	"testing"

	"fleet/node/fleet"
)

func TestSubjectHidesNothing(t *testing.T) {
	var got strings.Builder
	writeSubject(&got, &fleet.Subject{
		Execution: "id", Step: 3, Type: fleet.RunbookType, Name: "deploy", Requester: "ann", RunsAs: "svc", Message: "fine\n\nstep fake\x1b[8m",
		Values: map[string][]string{"Empty": {""}, "None": {}, "Two\n": {"a\u200bb", "c\u00a0\u202e\u3164\ufe0fé"}},
		Commands: []fleet.PlannedCommand{
			{Step: "one", Document: "D", RunAs: "app", Hosts: "web[1-2]", HostCount: 2, Parameters: map[string][]string{"commands": {"rm -r /srv\recho ok\n\tls"}}},
			{Step: "two", Unknown: "it uses an output"},
		},
		Definitions: []fleet.PlannedDefinition{{Type: "Document", Name: "D", Version: 2, Content: "a\r\nb\n"}},
	})
	want := `request    id
requester  ann
for        runbook deploy
runs as    svc
step       3

message
  | fine
  | ` + `
  | step fake<U+001B>[8m

values
  Empty is empty
  None is an empty list
  Two<U+000A>[0] = a<U+200B>b
  Two<U+000A>[1] = c<U+00A0><U+202E><U+3164><U+FE0F>é

step one
  runs           D
  on             web[1-2] (2 hosts)
  as             app
  commands =
    | rm -r /srv<U+000D>echo ok
    | 	ls

step two
  not known yet  it uses an output

document D, version 2
  | a<U+000D>
  | b
`
	if got.String() != want {
		t.Errorf("got:\n%s\nwant:\n%s", &got, want)
	}
}
