package patch

import (
	"strings"
	"testing"

	"fleet/node/lib/textlist"
	"fleet/node/system/service"
)

func TestServiceDown(t *testing.T) {
	const idle = "ActiveState=inactive TriggeredBy=a.socket "
	for properties, want := range map[string]bool{
		"ActiveState=active SubState=running":                        false,
		"ActiveState=active SubState=exited Type=forking":            true,
		"ActiveState=active SubState=exited Type=simple":             false,
		"ActiveState=inactive":                                       true,
		"ActiveState=inactive BusName=a":                             false,
		"ActiveState=inactive TriggeredBy=stopped.socket":            true,
		idle + "ExecMainCode=0":                                      false,
		idle + "ExecMainCode=1 UnitFileState=enabled":                false,
		idle + "ExecMainCode=2 UnitFileState=enabled":                true,
		idle + "ExecMainCode=1 BindsTo=runtime.service":              true,
		idle + "ExecMainCode=1 UnitFileState=enabled Restart=always": true,
	} {
		units := service.ParseUnits("Id=a.socket\nActiveState=active\n\nId=a\n" + strings.ReplaceAll(properties, " ", "\n"))
		same(t, properties, serviceDown(units["a"], units), want)
	}
}

const listedInhibitors = `a(ssssuu) 3 "sleep:shutdown" "backup --password x" "a \"reason\"" "block" 0 41 "shutdown" "upgrades" "" "delay" 0 42 "idle" "player" "" "block" 0 43`

func TestInhibitors(t *testing.T) {
	same(t, "holders", textlist.Abbreviate(parseInhibitors(listedInhibitors)), "backup (PID 41)")
}

func FuzzSystemdOutput(f *testing.F) {
	f.Add(listedInhibitors)
	f.Add("Id=a\nActiveState=failed\n\nId=b\n")
	f.Fuzz(func(t *testing.T, out string) {
		if len(parseInhibitors(out)) > strings.Count(out, `"block"`) || len(service.ParseUnits(out)) > strings.Count(out, "Id=") {
			t.Error("it finds more than there is")
		}
	})
}
