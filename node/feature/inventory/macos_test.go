package inventory

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/inventoryspec"
)

// macOutput maps the last argument of a command to its output.
var macOutput = map[string]string{
	"/usr/bin/sw_vers":       "ProductName:\t\tmacOS\nProductVersion:\t\t15.1.1\nBuildVersion:\t\t24B91\n",
	"kern.boottime":          "kern.boottime: { sec = 1700000040, usec = 5 } Tue Nov 14 22:14:00 2023\n",
	"kern.hv_vmm_present":    "machdep.cpu.brand_string: Apple M2\nhw.physicalcpu: 8\nhw.logicalcpu: 8\nhw.packages: 1\nhw.memsize: 8589934592\nkern.hv_vmm_present: 0\n",
	"SPHardwareDataType":     `{"SPHardwareDataType": [{"machine_model": "Mac14,3", "number_processors": "proc 8:4:4", "serial_number": "S1"}]}`,
	"SPApplicationsDataType": `{"SPApplicationsDataType": [{"_name": "Safari", "arch_kind": "arch_arm_i64", "obtained_from": "apple", "version": "18.1"}, {"_name": "Bare"}]}`,
	"--pkgs":                 "org.my tool\n",
	"--pkg-info=org.my tool": "package-id: org.my tool\nversion: 2.10\nvolume: /\nlocation: \ninstall-time: 1700000040\n",
	"list":                   "PID\tStatus\tLabel\n71\t1\torg.web\n-\t-9\tidle\n-\t-11\tcrashed\n-\t78\tfailed job\n",
	"system":                 "\n\tdisabled services = {\n\t\t\"org.web\" => enabled\n\t\t\"org.off\" => disabled\n\t\t\"idle\" => true\n\t\t\"removed\" => disabled\n\t}\n",

	launchDaemons + "web.plist":     `{"Label": "org.web", "Disabled": true, "KeepAlive": {"SuccessfulExit": false}}`,
	launchDaemons + "off.plist":     `{"Label": "org.off", "RunAtLoad": true}`,
	launchDaemons + "demand.plist":  `{"Label": "org.demand", "KeepAlive": false}`,
	launchDaemons + "damaged.plist": "<",
}

func fakeMac(t *testing.T, output map[string]string) mac {
	files := maps.Clone(output)
	maps.DeleteFunc(files, func(name, _ string) bool { return !strings.HasPrefix(name, launchDaemons) })
	return mac{tree(t, files), func(_ context.Context, args []string) ([]byte, error) {
		if out, ok := output[args[len(args)-1]]; ok {
			return []byte(out), nil
		}
		return nil, errors.New("exit code 1")
	}}
}

func collectAll(t *testing.T, all nativeCollectors) (rows []string, errs error) {
	for _, typ := range slices.Sorted(maps.Keys(all)) {
		c, err := all[typ](t.Context())
		rows, errs = append(rows, lines(c.Rows, func(r []string) string { return strings.Join(r, "|") })...), errors.Join(errs, err)
	}
	return rows, errs
}

func TestMacRows(t *testing.T) {
	m := fakeMac(t, macOutput)
	var i inventoryspec.Instance
	testcheck.NoError(t, m.describe(t.Context(), &i))
	equal(t, []inventoryspec.Instance{i}, []inventoryspec.Instance{{PlatformId: "macos", PlatformName: "macOS", PlatformVersion: "15.1.1", StartTime: time.Unix(1700000040, 0)}})
	rows, err := collectAll(t, m.collectors())
	testcheck.NoError(t, err)
	equal(t, rows, []string{
		"Bare||||||||||||app|||", "Safari||apple|18.1||||universal|||18.1||app|||", "org.my tool|||2.10|||2023-11-14T22:14:00Z||||2.10||pkg|||",
		"Apple M2|8|8||1|false|8589934592||Apple Inc.|Mac14,3|S1|none",
		"crashed||Failed||", "damaged||Stopped||", "failed job||Failed||", "idle||Stopped|Disabled|",
		"org.demand||Stopped|Manual|", "org.off||Stopped|Disabled|", "org.web||Running|Automatic|",
	})
}

func TestMacToolFailures(t *testing.T) {
	for command := range macOutput {
		for _, out := range []string{"fails", "", `{"SPApplicationsDataType": []}`} {
			if strings.HasPrefix(command, launchDaemons) || command == "--pkgs" && out == "" {
				continue
			}
			output := maps.Clone(macOutput)
			if output[command] = out; out == "fails" {
				delete(output, command)
			}
			m := fakeMac(t, output)
			if _, err := collectAll(t, m.collectors()); err == nil && m.describe(t.Context(), &inventoryspec.Instance{}) == nil {
				t.Errorf("%s, %q: no error", command, out)
			}
		}
	}
}

func FuzzMacOutput(f *testing.F) {
	for command, out := range macOutput {
		f.Add(command, out)
	}
	f.Fuzz(func(t *testing.T, command, out string) {
		output := maps.Clone(macOutput)
		m := fakeMac(t, output)
		output[command] = out
		m.describe(t.Context(), &inventoryspec.Instance{})
		for typ, collect := range m.collectors() {
			if c, err := collect(t.Context()); err == nil && len(c.Rows) == 0 {
				t.Errorf("%s has neither rows nor an error", typ)
			}
		}
	})
}
