package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
)

// listed is the number of rows in each table of the summary.
const listed = 12

// A cost is a row of a table.
type cost struct {
	name    string
	seconds float64
}

// summarize prints the tables and the totals, and returns an error if the run did not pass.
func summarize(out io.Writer, packages map[string]*packageRun) error {
	var packageCPU, testTimes []cost
	var failed []string
	cached := 0
	results := map[string]int{}

	for _, name := range slices.Sorted(maps.Keys(packages)) {
		p := packages[name]
		if p.result != "pass" && p.result != "skip" {
			failed = append(failed, p.name)
		}
		if p.measured {
			packageCPU = append(packageCPU, cost{p.name, p.cpu})
		}
		if p.cached {
			cached++
		}

		for _, e := range p.tests {
			if isSubtest := strings.Contains(e.Test, "/"); isSubtest {
				continue
			}
			results[e.Action]++
			if !p.cached {
				testTimes = append(testTimes, cost{p.name + " " + e.Test, e.Elapsed})
			}
		}
	}

	printLargest(out, fmt.Sprintf("CPU seconds by package, of %.0f in all:", total(packageCPU)), packageCPU)
	printLargest(out, "Slowest tests, in seconds, including time spent waiting for a core:", testTimes)
	fmt.Fprintf(out, "\npackages: %d, of which %d cached\n", len(packages), cached)
	fmt.Fprintf(out, "tests: %d passed, %d failed, %d skipped\n", results["pass"], results["fail"], results["skip"])

	if len(failed) > 0 {
		return fmt.Errorf("failed: %s", strings.Join(failed, " "))
	}
	if len(results) == 0 {
		return errors.New("no test was selected")
	}
	return nil
}

func total(costs []cost) float64 {
	sum := 0.0
	for _, c := range costs {
		sum += c.seconds
	}
	return sum
}

// printLargest prints a table of the largest costs, or nothing if there are none.
func printLargest(out io.Writer, title string, costs []cost) {
	if len(costs) == 0 {
		return
	}
	slices.SortFunc(costs, func(a, b cost) int {
		return cmp.Or(cmp.Compare(b.seconds, a.seconds), cmp.Compare(a.name, b.name))
	})

	fmt.Fprintf(out, "\n%s\n", title)
	for _, c := range costs[:min(listed, len(costs))] {
		fmt.Fprintf(out, "%8.1f  %s\n", c.seconds, c.name)
	}
}
