package service

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/lib/testcheck"
)

// A timeline returns the properties of a service, separated by spaces, at each second of a test.
type timeline func(second int) string

const (
	upUnit   = "LoadState=loaded ActiveState=active SubState=running NRestarts=0 "
	deadUnit = "LoadState=loaded ActiveState=inactive SubState=dead NRestarts=0 "
)

func always(properties string) timeline { return func(int) string { return properties } }

// changesAt is a running service that gets other properties at some second.
func changesAt(at int, properties string) timeline {
	return func(second int) string {
		if second < at {
			return upUnit + "InvocationID=first"
		}
		return properties
	}
}

// restartsEvery is a service that is running at every poll. Something other than systemd restarts it,
// so NRestarts stays 0.
func restartsEvery(seconds int) timeline {
	return func(second int) string { return upUnit + fmt.Sprint("InvocationID=", second/seconds) }
}

// startedAgo returns the property of a service that has run for some time.
func startedAgo(age time.Duration) string {
	return fmt.Sprint(" ActiveEnterTimestampMonotonic=", (monotonicNow() - age).Microseconds())
}

// fakeSystemd has the given services, and the active socket a.socket, which starts idle.service.
func fakeSystemd(services map[string]timeline) Client {
	began := time.Now()
	return func(_ context.Context, _ string, args ...string) (out string, _ error) {
		if slices.Contains(args, "--type=socket") {
			return "a.socket\n", nil
		}

		second := int(time.Since(began).Seconds())
		for name, propertiesAt := range services {
			properties := strings.Fields(propertiesAt(second))
			if args[0] == "list-units" && slices.Contains(properties, "SubState=running") {
				out += name + "\n"
			} else if slices.Contains(args, name) {
				out += "Id=" + name + "\n" + strings.Join(properties, "\n") + "\n\n"
			}
		}
		if slices.Contains(args, "a.socket") {
			out += "Id=a.socket\nActiveState=active\nTriggers=idle.service\n"
		}
		return out, nil
	}
}

// After a change, a service has 90 seconds to begin a run of one minute.
func TestAwaitStable(t *testing.T) {
	const onDemand = "TriggeredBy=a.socket Restart=on-failure ExecMainCode=1 "
	for name, c := range map[string]struct {
		service timeline
		want    string // the problem's state
	}{
		"untouched":             {always(upUnit), ""},
		"restarted once":        {changesAt(30, upUnit+"InvocationID=second"), ""},
		"renamed with an alias": {always(upUnit + "Id=new.service"), ""},
		"now a oneshot":         {always(deadUnit + "Type=oneshot"), ""},
		"slow to start": {func(second int) string {
			if second < 80 {
				return "ActiveState=activating SubState=start"
			}
			return upUnit
		}, ""},
		"started for each request": {func(second int) string {
			states := []string{upUnit, "ActiveState=activating SubState=start NRestarts=0 ", deadUnit}
			return states[second%3] + onDemand + fmt.Sprint("InvocationID=", second)
		}, ""},

		"loop of 8 seconds":      {restartsEvery(8), Restarting},
		"loop of 55 seconds":     {restartsEvery(55), Restarting},
		"long pauses in a loop":  {changesAt(8, "ActiveState=activating SubState=auto-restart"), Restarting},
		"loop behind a socket":   {func(second int) string { return upUnit + onDemand + fmt.Sprint("NRestarts=", second/8) }, Restarting},
		"loop on an old systemd": {func(second int) string { return upUnit + fmt.Sprint("ActiveEnterTimestampMonotonic=", second/8) }, Restarting},
		"never finishes a start": {always("ActiveState=activating SubState=start " + onDemand), "start"},
		"fails late":             {changesAt(58, "ActiveState=failed SubState=failed"), "failed"},
		"its socket is gone":     {always(deadUnit + "TriggeredBy=b.socket ExecMainCode=0"), Dead},
		"stopped":                {always(deadUnit), Dead},
		"removed":                {always(deadUnit + "LoadState=not-found"), Removed},
		"removed while it runs":  {always(upUnit + "LoadState=not-found"), Removed},
	} {
		synctest.Test(t, func(t *testing.T) {
			systemd := fakeSystemd(map[string]timeline{"a.service": c.service})

			got, err := systemd.AwaitStable(t.Context(), Expectation{Services: []string{"a.service"}, Period: time.Minute, Grace: 90 * time.Second})

			var want []Problem
			if c.want != "" {
				want = []Problem{{"a.service", c.want}}
			}
			if err != nil || !slices.Equal(got, want) {
				t.Errorf("%s: got %v and error %v, want %v", name, got, err, want)
			}
		})
	}
}

// One service fails at once. The watch continues, and finds the crash loop of another.
func TestFailureDoesNotHideALoop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		systemd := fakeSystemd(map[string]timeline{"a": always("ActiveState=failed SubState=failed"), "b": restartsEvery(8), "c": always(upUnit)})

		got, err := systemd.AwaitStable(t.Context(), Expectation{Services: []string{"a", "b", "c"}, Period: time.Minute, Grace: 90 * time.Second})

		testcheck.NoError(t, err)
		if want := []Problem{{"a", "failed"}, {"b", Restarting}}; !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}

// A change is not blamed for services that were already looping, or that end by design.
func TestExpectLeavesOutWhatAChangeCannotPreserve(t *testing.T) {
	systemd := fakeSystemd(map[string]timeline{
		"steady":        always(upUnit),
		"crashed-once":  always(upUnit + "NRestarts=1" + startedAgo(time.Hour)),
		"just-started":  always(upUnit + startedAgo(time.Second)),
		"looping":       always(upUnit + "NRestarts=5" + startedAgo(time.Second)),
		"masked":        always(upUnit + "LoadState=masked"),
		"job":           always(upUnit + "Transient=yes"),
		"ssh@1.service": always(upUnit + "TriggeredBy=ssh.socket Restart=no"),
		"user@1000":     always(upUnit),
		guardName:       always(upUnit),
	})

	e, looping, err := systemd.Expect(t.Context(), time.Minute)

	testcheck.NoError(t, err)
	got := fmt.Sprint(e.Services, e.MayVanish, looping)
	if want := "[crashed-once job just-started steady a.socket] [job a.socket] [looping]"; got != want {
		t.Errorf("watched, may vanish, looping: got %s, want %s", got, want)
	}
}

// A service that waits behind its socket is available, so a change must preserve it, unless it was
// already broken.
func TestExpectIncludesServicesBehindSockets(t *testing.T) {
	for state, want := range map[string]string{
		deadUnit: "[idle.service a.socket]",
		"LoadState=loaded ActiveState=failed SubState=failed ": "[a.socket]",
		"LoadState=not-found ActiveState=inactive ":            "[a.socket]",
	} {
		systemd := fakeSystemd(map[string]timeline{"idle.service": always(state + "TriggeredBy=a.socket ExecMainCode=0")})

		e, _, err := systemd.Expect(t.Context(), time.Minute)

		testcheck.NoError(t, err)
		if got := fmt.Sprint(e.Services); got != want {
			t.Errorf("with %s: watched %s, want %s", state, got, want)
		}
	}
}

// Without a watch, only its uptime shows that a service has recovered.
func TestUnstable(t *testing.T) {
	systemd := fakeSystemd(map[string]timeline{"old": always(upUnit + startedAgo(time.Hour)), "young": always(upUnit + startedAgo(time.Second))})

	got, err := systemd.Unstable(t.Context(), []string{"old", "young"}, time.Minute)

	testcheck.NoError(t, err)
	if want := []Problem{{"young", Unproven}}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestStoppedSocketIsDown(t *testing.T) {
	systemd := fakeSystemd(map[string]timeline{
		"per-connection.socket": always(deadUnit),
		"replaced.socket":       always(deadUnit + "Triggers=replaced.service"),
		"replaced.service":      always(upUnit),
	})

	got, err := systemd.Unstable(t.Context(), []string{"per-connection.socket", "replaced.socket"}, time.Minute)

	testcheck.NoError(t, err)
	if want := []Problem{{"per-connection.socket", Dead}}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// Mounts and one-time services have no process. Only those that a boot activates must be there afterward.
func TestExpectIncludesWhatBootSetsUp(t *testing.T) {
	const units = `Id=data.mount SubState=mounted FragmentPath=/run/systemd/generator/data.mount RequiredBy=local-fs.target
Id=noauto.mount SubState=mounted FragmentPath=/run/systemd/generator/noauto.mount
Id=by-hand.mount SubState=mounted RequiredBy=local-fs.target
Id=firewall.service SubState=exited Type=oneshot FragmentPath=/lib/firewall.service WantedBy=sysinit.target
Id=init-script.service SubState=exited Type=forking FragmentPath=/run/init-script.service WantedBy=multi-user.target`
	systemd := Client(func(_ context.Context, _ string, args ...string) (string, error) {
		switch {
		case slices.Contains(args, "--type=service,mount"):
			return "data.mount\n", nil
		case args[0] == "show":
			return strings.NewReplacer("\n", "\n\n", " ", "\n").Replace(units), nil
		}
		return "", nil
	})

	e, _, err := systemd.Expect(t.Context(), time.Minute)

	testcheck.NoError(t, err)
	if want := []string{"data.mount", "firewall.service"}; !slices.Equal(e.Services, want) || !slices.Equal(e.MayVanish, want) {
		t.Errorf("watched %v, of which %v may vanish; want %v for both", e.Services, e.MayVanish, want)
	}
}
