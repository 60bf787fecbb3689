package service

import (
	"strings"
	"testing"
)

// An inactive service is down unless something will start it when it is needed.
func TestUnitDown(t *testing.T) {
	const idle = "ActiveState=inactive TriggeredBy=a.socket "
	for properties, want := range map[string]bool{
		"ActiveState=active SubState=running":                        false,
		"ActiveState=reloading SubState=reload":                      false,
		"ActiveState=active SubState=exited Type=forking":            true,
		"ActiveState=active SubState=exited Type=simple":             false,
		"ActiveState=inactive":                                       true,
		"ActiveState=inactive BusName=a":                             false,
		"ActiveState=inactive Type=oneshot":                          false,
		"ActiveState=inactive TriggeredBy=stopped.socket":            true,
		idle + "ExecMainCode=0":                                      false,
		idle + "ExecMainCode=1 UnitFileState=enabled":                false,
		idle + "ExecMainCode=2 UnitFileState=enabled":                true,
		idle + "ExecMainCode=1 BindsTo=runtime.service":              true,
		idle + "ExecMainCode=1 UnitFileState=enabled Restart=always": true,
	} {
		units := ParseUnits("Id=a.socket\nActiveState=active\n\nId=a\n" + strings.ReplaceAll(properties, " ", "\n"))
		if got := units["a"].down(units); got != want {
			t.Errorf("%s: down is %t, want %t", properties, got, want)
		}
	}
}
