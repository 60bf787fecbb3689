package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
)

// An event is a line of "go test -json": see "go doc test2json".
type event struct {
	Action  string
	Package string
	Test    string // empty for an event of the whole package
	Output  string
	Elapsed float64 // seconds

	OutputType string // "error" or "error-continue" for the message of t.Error or t.Fatal
}

type verbosity int

const (
	failuresOnly verbosity = iota
	allOutput
)

// A packageRun collects the events of one package.
type packageRun struct {
	name   string
	output []event
	tests  map[string]event // the last pass, fail or skip of each test and subtest

	result string // pass, fail or skip; empty while the package runs
	cached bool

	measured bool // whether cpu is known
	cpu      float64
}

// A reporter turns events into text.
type reporter struct {
	out       io.Writer
	verbosity verbosity
	packages  map[string]*packageRun
}

// report prints each package's result when it ends, and then the summary.
// It fails unless at least one test ran and every package that started passed.
func report(events io.Reader, out io.Writer, v verbosity) error {
	r := &reporter{out: out, verbosity: v, packages: map[string]*packageRun{}}

	lines := bufio.NewReader(events)
	for {
		line, err := lines.ReadBytes('\n')
		r.handleLine(line)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return fmt.Errorf("read the events: %w", err)
		}
	}

	// If go test was killed, the output of the packages that it was running shows where they were.
	for _, p := range r.packages {
		if p.result == "" {
			r.printResult(p)
		}
	}
	return summarize(out, r.packages)
}

func (r *reporter) handleLine(line []byte) {
	var e event
	if err := json.Unmarshal(line, &e); err != nil {
		fmt.Fprintf(r.out, "%s", line) // a message of the go command itself
		return
	}
	if e.Package == "" {
		fmt.Fprint(r.out, e.Output) // the compiler's errors
		return
	}

	p := r.packages[e.Package]
	if p == nil {
		p = &packageRun{name: e.Package, tests: map[string]event{}}
		r.packages[e.Package] = p
	}

	switch e.Action {
	case "output":
		r.handleOutput(p, e)
	case "pass", "fail", "skip":
		r.handleEnd(p, e)
	}
}

func (r *reporter) handleOutput(p *packageRun, e event) {
	if seconds, ok := parseCPU(e.Output); ok {
		p.cpu = seconds
		p.measured = true
		return
	}
	if isVerdict(e) && strings.Contains(e.Output, "\t(cached)") {
		p.cached = true
	}

	if r.verbosity == allOutput {
		fmt.Fprint(r.out, e.Output)
		return
	}
	p.output = append(p.output, e)
}

func (r *reporter) handleEnd(p *packageRun, e event) {
	if e.Test != "" {
		// With -count, one failure makes the test a failure, whatever follows.
		if p.tests[e.Test].Action != "fail" {
			p.tests[e.Test] = e
		}
		return
	}

	p.result = e.Action
	r.printResult(p)
	p.output = nil
}

// printResult prints one line for a package that passed. For any other, it prints all output
// except that of the tests that passed or were skipped. That keeps a panic or a timeout, whose
// test has no result.
func (r *reporter) printResult(p *packageRun) {
	reasons := map[string][]string{} // the error messages of each test
	lines := map[string]int{}        // how many lines each test has printed

	for _, e := range p.output {
		var wanted bool
		switch {
		case p.result == "pass":
			wanted = isVerdict(e)
		case isProgress(e):
			wanted = false
		default:
			result := p.tests[e.Test].Action
			wanted = result != "pass" && result != "skip"
		}
		if !wanted {
			continue
		}

		fmt.Fprint(r.out, e.Output)
		switch {
		case strings.HasPrefix(e.OutputType, "error"):
			reasons[e.Test] = append(reasons[e.Test], e.Output)
		case strings.HasPrefix(strings.TrimSpace(e.Output), "--- FAIL"):
			r.repeatReason(reasons[e.Test], lines[e.Test])
		}
		lines[e.Test]++
	}
}

// A test that has printed more than longLog lines has the first reasonLines of its errors repeated.
const (
	longLog     = 20
	reasonLines = 12
)

// repeatReason follows the verdict of a test with its errors, if its logs have buried them.
func (r *reporter) repeatReason(reason []string, printed int) {
	if printed <= longLog {
		return
	}
	for _, line := range reason[:min(len(reason), reasonLines)] {
		fmt.Fprint(r.out, line)
	}
}

// isVerdict reports whether e is the line with which go test ends a package that passed.
func isVerdict(e event) bool {
	return e.Test == "" && strings.HasPrefix(e.Output, "ok  \t")
}

// isProgress reports whether e is a line such as "=== RUN", which go test prints only with -v.
func isProgress(e event) bool {
	return strings.HasPrefix(e.Output, "=== ")
}
