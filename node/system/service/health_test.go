package service

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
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

// One service failed an hour ago. Another was stopped, which is no failure.
func TestFailedFor(t *testing.T) {
	anHourAgo := (monotonicNow() - time.Hour).Microseconds()
	systemctl := Client(func(context.Context, string, ...string) (string, error) {
		const unit = "Id=%s\nActiveState=%s\nInactiveEnterTimestampMonotonic=%d\n\n"
		return fmt.Sprintf(unit, "a", "failed", anHourAgo) + fmt.Sprintf(unit, "b", "inactive", anHourAgo), nil
	})

	ages, err := systemctl.FailedFor(t.Context(), []string{"a", "b"})

	if err != nil || len(ages) != 1 || ages["a"].Truncate(time.Hour) != time.Hour {
		t.Errorf("got %v and %v, want only a, for an hour", ages, err)
	}
}

// A change began ten minutes ago and ended five minutes ago. Only one failure can be blamed on it.
func TestCrashedAfter(t *testing.T) {
	unit := func(name string, started, failed time.Duration) string {
		return fmt.Sprintf("Id=%s\nActiveEnterTimestampMonotonic=%d\nInactiveEnterTimestampMonotonic=%d\n\n",
			name, (monotonicNow() - started).Microseconds(), (monotonicNow() - failed).Microseconds())
	}
	units := unit("crashed", 7*time.Minute, time.Minute) +
		unit("started-earlier", 20*time.Minute, time.Minute) +
		unit("started-later", 3*time.Minute, time.Minute) +
		unit("failed-during-the-change", 7*time.Minute, 6*time.Minute)
	systemctl := Client(func(context.Context, string, ...string) (string, error) { return units, nil })

	got, err := systemctl.CrashedAfter(t.Context(), 10*time.Minute, 5*time.Minute)

	if err != nil || !slices.Equal(got, []string{"crashed"}) {
		t.Errorf("got %q and %v, want only crashed", got, err)
	}
}
