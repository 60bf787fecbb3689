package ansibleinventory

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/scripts/memcap"
)

// numbered repeats a text, in which # stands for 1 to n, and + for the number after that.
func numbered(n int, text string) string {
	var all strings.Builder
	for i := 1; i <= n; i++ {
		line := strings.ReplaceAll(text, "#", fmt.Sprint(i))
		all.WriteString(strings.ReplaceAll(line, "+", fmt.Sprint(i+1)))
	}
	return all.String()
}

// cpuLimit is a second, except under the race detector, which is many times slower.
func cpuLimit() time.Duration {
	info, ok := debug.ReadBuildInfo()
	if ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"}) {
		return 20 * time.Second
	}
	return time.Second
}

// Small files that multiply hosts by groups or variables are rejected before they use much time or memory.
func TestMultiplicationsAreRejected(t *testing.T) {
	memcap.Run(t, func(t *testing.T) {
		limit := cpuLimit()
		const (
			baseINI     = "[base]\nh[1:20000]\n"
			baseYAML    = "base:\n  hosts:\n    h[1:20000]:\n"
			memberships = "more than 2000000 group memberships"
			variables   = "more than 1000000 variables"
			depth       = "nested more than 100 levels deep"
		)
		for _, tc := range []struct{ name, text, want string }{
			{"many parents in INI", baseINI + numbered(3000, "[g#:children]\nbase\n"), memberships},
			{"many parents in YAML", baseYAML + numbered(3000, "g#:\n  children:\n    base:\n"), memberships},
			{
				"many parents in JSON",
				"{" + numbered(3000, `"g#": {"children": {"base": {}}},`) + `"base": {"hosts": {"h[1:20000]": {}}}}`,
				memberships,
			},
			{"one parent many times", baseINI + "[g:children]\n" + numbered(3000, "base\n"), memberships},

			{"chain in INI", numbered(5000, "[g#:children]\ng+\n") + "[g5001]\nh[1:20000]", depth},
			{"chain in the other direction", "[g1]\nh\n" + numbered(5000, "[g+:children]\ng#\n"), depth},
			{"chain in YAML", numbered(5000, "g#:\n  children:\n    g+:\n") + "g5001:\n  hosts: h[1:20000]", depth},
			{"chain in JSON", "{" + numbered(5000, `"g#": {"children": {"g+": {}}},`) + `"g5001": {"hosts": "h[1:20000]"}}`, depth},

			{"variables of a group", baseINI + "[all:vars]\n" + numbered(3000, "ansible_v#=1\n"), variables},
			{"variables in group_vars", baseINI + "-- group_vars/base --\n" + numbered(3000, "ansible_v#: 1\n"), variables},
			{"variables of a range in INI", "h[1:20000]" + numbered(3000, " ansible_v#=1"), variables},
			{"variables of a range in YAML", baseYAML + numbered(3000, "      ansible_v#: 1\n"), variables},

			{"product of ranges", "h[1:9999][1:9999][1:9999]", "more than 100000 hosts"},
			{"ranges of one value", "h[1:99999]" + strings.Repeat("[a:a]", 24) + "\ni[1:2]", "more than 100000 hosts"},
			{"long name of a group", "[" + strings.Repeat("g", 60_000) + "]\nh[1:20000]", "longer than 255 bytes"},
			{"many groups", numbered(100_000, "[g#]\n"), "more than 100000 groups"},
		} {
			var err error
			used := testcheck.CPUTime(func() { _, err = loadArchive(t, tc.text) })

			if fleet.KindOf(err) != fleet.Invalid || !strings.Contains(fmt.Sprint(err), tc.want) {
				t.Errorf("%s: got %.200v, want an error with %q", tc.name, err, tc.want)
			}
			if used > limit {
				t.Errorf("%s: used %s of CPU time, want at most %s", tc.name, used, limit)
			}
		}
	})
}

// An inventory with twice as many hosts as a fleet can have, each in 42 groups and with 30 variables, still loads.
func TestLargeInventory(t *testing.T) {
	memcap.Run(t, func(t *testing.T) {
		text := numbered(200, "[rack#]\nr#-[1:100] ansible_user=deploy\n") +
			"[site:children]\n" + numbered(200, "rack#\n") +
			numbered(40, "[service#:children]\nsite\n") +
			"[all:vars]\n" + numbered(29, "ansible_v#=1\n")

		hosts, err := loadArchive(t, text)
		testcheck.NoError(t, err)

		last := hosts[len(hosts)-1]
		if len(hosts) != 20_000 || len(last.Groups) != 42 || len(last.Vars) != 30 {
			t.Errorf("got %d hosts with %d groups and %d variables, want 20000, 42 and 30", len(hosts), len(last.Groups), len(last.Vars))
		}
	})
}

// An inventory that reaches the limits of hosts, memberships and variables at once fits into memory.
func TestInventoryAtTheLimits(t *testing.T) {
	memcap.Run(t, func(t *testing.T) {
		text := "[base]\nh[1:100000]" + numbered(10, " ansible_v#=1") + "\n" + numbered(19, "[g#:children]\nbase\n")

		hosts, err := loadArchive(t, text)

		if err != nil || len(hosts) != 100_000 {
			t.Errorf("got %d hosts and %v, want 100000", len(hosts), err)
		}
	})
}

// Each host would copy a long value into its ssh arguments. As with a template, it is an error only if it is needed.
func TestLongValueIsRejectedOnUse(t *testing.T) {
	hosts, err := loadArchive(t, "web1 ansible_ssh_args="+strings.Repeat("v", 100_000))
	testcheck.NoError(t, err)

	_, err = hosts[0].Var("ansible_ssh_args")

	testcheck.Error(t, err, fleet.Invalid, "longer than 4096 bytes")
}

// Two links on each of 30 levels make a billion paths to one directory of group_vars.
func TestLinkedDirectoriesAreLimited(t *testing.T) {
	target := t.TempDir()
	for range 30 {
		parent := t.TempDir()
		if err := os.Symlink(target, filepath.Join(parent, "a")); err != nil {
			t.Skip(err) // Windows requires a privilege
		}
		testcheck.NoError(t, os.Symlink(target, filepath.Join(parent, "b")))
		target = parent
	}

	reader := varsReader{paths: maxVarsPaths - 1000} // so that the test need not visit them all
	_, err := reader.read(varsDir{"all": target}, "all")

	if want := "more than 200000 files"; !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("got %v, want an error with %q", err, want)
	}
}
