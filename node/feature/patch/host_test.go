package patch

import (
	"fmt"
	"io"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"fleet/node/lib/textlist"
	"fleet/node/spec/definition"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgmanager/pkgtest"
	"fleet/node/system/pkgtool"
	"fleet/node/system/supportend"
)

// testHost is a folder in which a real package manager works as if it were a host.
type testHost struct {
	*pkgtool.Tools
	agent    agentLink
	t        *testing.T
	commands int
}

// newTestHost returns a host on which the programs in needs exist.
func newTestHost(t *testing.T, osRelease string, needs ...string) *testHost {
	t.Helper()
	pkgtest.NeedPrograms(t, needs...)
	h := &testHost{Tools: &pkgtool.Tools{Log: io.Discard, Root: t.TempDir()}, t: t}
	h.write("/etc/os-release", osRelease)
	h.write(supportend.OverrideFile, "* * none\n") // results must not depend on today's date
	h.write("/state/lock", "")
	return h
}

func (h *testHost) write(name, text string) {
	h.t.Helper()
	pkgtest.WriteFile(h.t, h.Path(name), text)
}

// program gives the host a real program, with options that confine it to the folder.
func (h *testHost) program(name, options string) {
	h.t.Helper()
	path, err := exec.LookPath(name)
	if err != nil {
		h.t.Fatal(err)
	}
	h.write("/usr/local/bin/"+name+".text", fmt.Sprintf("#!/bin/sh\nexec %s %s \"$@\"\n", path, options))
	// Create the executable with cp to avoid ETXTBSY: a process forked by a parallel test may have
	// inherited the descriptor of a file that this process wrote.
	h.sh("cp usr/local/bin/" + name + ".text usr/local/bin/" + name)
}

// sh runs a script in the folder, with the host's programs first on the PATH.
func (h *testHost) sh(script string) string {
	h.t.Helper()
	out, err := h.Read(h.t.Context(), "/bin/sh", "-ec", `cd "$0"; PATH="$0/usr/local/bin:$PATH"; `+script, h.Root)
	if err != nil {
		h.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return strings.TrimSpace(out)
}

// run executes an order, with the given baseline rules or the default baseline.
func (h *testHost) run(o Order, rules string) (r *patchspec.Report, restart bool) {
	h.commands++
	if o.Dir = h.Path("/state"); o.Command == "" {
		o.Command = fmt.Sprint("command-", h.commands)
	}
	if rules != "" {
		system, _ := pkgtool.ReadRelease(h.Path("/etc/os-release")).System()
		o.Baselines = []string{definition.Carry("test", nil, []byte("OperatingSystem: "+system+"\n"+rules))}
	}
	return work(h.t.Context(), h.Tools, h.agent, o)
}

func (h *testHost) scan(rules string) *patchspec.Report {
	r, _ := h.run(Order{Operation: patchspec.Scan}, rules)
	return r
}

// patch plans and installs. It requires that the package database changes by exactly the
// plan, and that the record says so. list prints a line "name.arch version" per package.
func (h *testHost) patch(list string, o Order, rules string) (plan, done *patchspec.Report) {
	h.t.Helper()
	want := strings.Split(h.sh(list), "\n")
	o.Operation, o.Preview = patchspec.Scan, true
	if plan, _ = h.run(o, rules); plan.Plan == nil {
		h.t.Fatalf("no plan: %s", plan.Error)
	}
	for _, s := range plan.Plan.Steps {
		want = slices.DeleteFunc(want, func(line string) bool {
			return patchspec.TargetsWithout([]string{line}, nil)[0].SameVersion(patchspec.Target{Name: s.Target().Name, Arch: s.Target().Arch, Version: s.From})
		})
		if s.To != "" {
			want = append(want, s.Name+" "+s.To)
		}
	}
	o.Operation, o.Preview = patchspec.Install, false
	done, _ = h.run(o, rules)
	got := strings.Split(h.sh(list), "\n")
	slices.Sort(got)
	if slices.Sort(want); !slices.Equal(got, want) {
		h.t.Errorf("plan: %s\nunplanned: %v\nnot done: %v\n%s", planned(plan), patchspec.TargetsWithout(got, want), patchspec.TargetsWithout(want, got), done.Problem())
	}
	var recorded []string
	for _, c := range done.Changes {
		if c.State == patchspec.Installed {
			recorded = append(recorded, patchspec.Step{Action: c.Action, Name: c.Name, From: c.From, To: c.To}.String())
		}
	}
	same(h.t, "record", strings.Join(recorded, ", "), planned(plan))
	return plan, done
}

// planned is the plan of a report on one line.
func planned(r *patchspec.Report) string {
	if r.Plan == nil {
		return "no plan: " + r.Error
	}
	var all []string
	for _, s := range r.Plan.Steps {
		all = append(all, s.String())
	}
	return strings.Join(all, ", ")
}

// states are the patches of a report on one line, by name.
func states(r *patchspec.Report) string {
	var all []string
	for _, p := range slices.SortedFunc(slices.Values(r.Patches), func(a, b patchspec.Patch) int { return strings.Compare(a.Name, b.Name) }) {
		all = append(all, textlist.OneSpace(p.String()))
	}
	return strings.Join(all, " | ")
}

func same[T comparable](t *testing.T, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("%s:\ngot  %+v\nwant %+v", what, got, want)
	}
}

// wantUnknown requires a failed, unknown result whose cause has all of some texts.
func wantUnknown(t *testing.T, r *patchspec.Report, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if r.Compliant() || r.Problem() == "" || !strings.Contains(r.Doubt(), text) {
			t.Errorf("compliant %v, problem %q, cause %q; want unknown because of %q", r.Compliant(), r.Problem(), r.Doubt(), text)
		}
	}
}
