package year

// The year simulation runs months of mixed operations and faults, and compares the fleet with a
// model. This file generates, runs and shortens the lists of steps; see docs/internals/reliability.md.

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"os/signal"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"

	"fleet/node/lib/testcheck"
)

// A yearStep is an action and its arguments, such as "crash n2". A step that does not apply is
// skipped, so any part of a list of steps is valid too.
type yearStep []string

const stepsPerSeed = 120

func parseSteps(text string) (steps []yearStep) {
	for one := range strings.SplitSeq(text, ";") {
		if words := strings.Fields(one); len(words) > 0 {
			steps = append(steps, words)
		}
	}
	return steps
}

func formatSteps(steps []yearStep) string {
	var all []string
	for _, s := range steps {
		all = append(all, strings.Join(s, " "))
	}
	return strings.Join(all, "; ")
}

// stepsOf generates the steps of a seed. Each seed omits a quarter of the actions, so that
// the others meet more often.
func stepsOf(seed uint64) (steps []yearStep) {
	r := rand.New(rand.NewPCG(seed, 1))
	var menu []action
	for _, a := range allActions() {
		if r.IntN(4) > 0 || a.always {
			menu = append(menu, slices.Repeat([]action{a}, a.weight)...)
		}
	}

	if r.IntN(4) == 0 {
		steps = append(steps, yearStep{previousRelease})
	}

	// add draws one of the choices for each word of a pattern.
	add := func(pattern string) {
		var s yearStep
		for choices := range strings.FieldsSeq(pattern) {
			all := strings.Split(choices, "|")
			s = append(s, all[r.IntN(len(all))])
		}
		steps = append(steps, s)
	}
	add("window w1 alice " + anyZone + " ok|reboot|patch") // so that early faults meet some standing work
	add("associate s1 alice " + anyZone + " ok|slow")
	for len(steps) < stepsPerSeed {
		a := menu[r.IntN(len(menu))]
		add(a.name + " " + a.arguments)
	}
	return steps
}

const childVariable = "FLEET_YEAR_STEPS"

// TestYearProcess is the child process of play.
func TestYearProcess(t *testing.T) {
	text, isChild := os.LookupEnv(childVariable)
	if !isChild {
		t.Skip("only TestYear runs this")
	}

	// Under nohup, starting a process calls signal.Notify. The first such call must be outside the bubble.
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGUSR1)
	signal.Stop(signals)

	synctest.Test(t, func(t *testing.T) { runYear(t, parseSteps(text)) })
}

// play runs steps in a process of their own, so that its memory and files can be counted. In its
// mount namespace, each host has a disk that can be filled.
func play(t *testing.T, steps []yearStep) (output string, passed bool) {
	t.Helper()
	self, err := os.Executable()
	testcheck.NoError(t, err)

	asRoot := &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS}
	asUser := &syscall.SysProcAttr{
		Cloneflags:   syscall.CLONE_NEWUSER,
		Unshareflags: syscall.CLONE_NEWNS,
		UidMappings:  []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}},
		GidMappings:  []syscall.SysProcIDMap{{HostID: os.Getgid(), Size: 1}},
	}
	for _, attr := range []*syscall.SysProcAttr{asRoot, asUser} {
		cmd := exec.CommandContext(t.Context(), self, "-test.run=^TestYearProcess$", "-test.v", "-test.timeout=10m")
		cmd.SysProcAttr = attr
		cmd.Env = append(os.Environ(), childVariable+"="+formatSteps(steps), "TMPDIR="+t.TempDir())
		cmd.Env = append(cmd.Env, "GOMAXPROCS=1", "GOGC=400", "GODEBUG=tlsmlkem=0") // these save CPU time

		out, err := cmd.CombinedOutput()
		if cmd.ProcessState != nil { // otherwise it could not start in these namespaces
			return string(out), err == nil
		}
	}

	t.Skip("needs root or user namespaces")
	return "", false
}

// playAll plays steps that must all apply and succeed, and returns the output.
func playAll(t *testing.T, steps []yearStep) string {
	t.Helper()
	output, passed := play(t, steps)
	if !passed {
		t.Fatalf("the simulation failed, want no violation:\n%s", output)
	}
	if strings.Contains(output, notDone) {
		t.Fatalf("a step is marked %s, want all steps done:\n%s", notDone, output)
	}
	return output
}

// These match lines in the output of runYear.
var (
	stepLine    = regexp.MustCompile(`(?m)^ *STEP (\d+) `)
	summaryLine = regexp.MustCompile(`SUMMARY .*`)
	violation   = regexp.MustCompile(`(?m)VIOLATION (\w+): .*$|^panic: .*$`)
)

// failure returns the first violation in an output, and the name of its check.
func failure(output string) (line, check string) {
	if m := violation.FindStringSubmatch(output); m != nil {
		return m[0], cmp.Or(m[1], "panic")
	}
	return "the simulation failed", ""
}

// shorten removes ever smaller ranges of steps while the rest still fails, within a number of tries.
func shorten(steps []yearStep, tries int, fails func([]yearStep) bool) []yearStep {
	for size := (len(steps) + 1) / 2; size > 0; size /= 2 {
		for end := len(steps); end > 0 && tries > 0; end -= size {
			tries--
			rest := slices.Concat(steps[:max(0, end-size)], steps[end:])
			if fails(rest) {
				steps = rest
			}
		}
	}
	return steps
}

// numberFrom returns the number in an environment variable.
func numberFrom(t *testing.T, variable string, otherwise int) int {
	t.Helper()
	n, err := strconv.Atoi(cmp.Or(os.Getenv(variable), strconv.Itoa(otherwise)))
	testcheck.NoError(t, err)
	return n
}

// No random mix of operations and faults may make the fleet break a guarantee.
//
// TestYear runs FLEET_SEEDS seeds from FLEET_SEED, or the list FLEET_STEPS. The order of
// goroutines is not seeded, so a failure may need several runs to repeat.
func TestYear(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	if text := os.Getenv("FLEET_STEPS"); text != "" {
		output, passed := play(t, parseSteps(text))
		t.Log(output)
		if !passed {
			t.Error("the simulation of FLEET_STEPS failed, want no violation")
		}
		return
	}

	first := numberFrom(t, "FLEET_SEED", 1)
	for seed := first; seed < first+numberFrom(t, "FLEET_SEEDS", 3); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			playSeed(t, seed)
		})
	}
}

// playSeed plays the steps of a seed. If they fail, it reports a shorter list that fails the same check.
func playSeed(t *testing.T, seed int) {
	steps := stepsOf(uint64(seed))
	output, passed := play(t, steps)
	if passed {
		t.Log(summaryLine.FindString(output))
		return
	}

	// The steps after the failure never ran, so they cannot be its cause.
	line, check := failure(output)
	if done := len(stepLine.FindAllString(output, -1)); done < len(steps) {
		steps = steps[:done]
	}

	steps = shorten(steps, numberFrom(t, "FLEET_SHORTEN", 40), func(rest []yearStep) bool {
		out, passed := play(t, rest)
		if _, again := failure(out); passed || again != check {
			return false
		}
		output = out
		return true
	})
	t.Errorf("%s\nFLEET_SEED=%d FLEET_SEEDS=1\nFLEET_STEPS='%s'\n%s", line, seed, formatSteps(steps), output)
}

// TestYearTour takes every action on a healthy fleet. An action that always failed would
// leave the seeds with nothing to check.
func TestYearTour(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	steps := parseSteps(`
		previous-release; upgrade n1; upgrade n2; upgrade n3; upgrade n4; wait 20s;
		label n4 b; grant alice b; fire bob; hire bob; parameter; secret;
		rotate secret; rotate gossip; rotate issuers; rotate root; rotate certificates;
		publish; snapshot; run alice b ok; cancel;
		window w1 alice b ok; window w2 tester all fail; start w1;
		associate s1 tester all reboot; settle; drift n5 s1; once;
		runbook bob a; wait 5s; answer approve;
		patch tester all prod; settle; scan; night; audit;
		pause w2; resume w2; pause s1; resume s1; remove w2; freeze; thaw; backup;
		apply value alone; settle; apply value rival; apply value,large killed; settle;
		apply rename,fail alone; settle; apply label,fail alone; settle;
		crash n4; boot; reboot n2; wait 20s; isolate n1; cut n2 n3; heal; fill n5; skew n6 10m; clone n4; audit;
		replace n2 n4; days 40; audit;
		damage n1 trust.json half; damage n6 journal half; destroy n5 trust.json empty; destroy n3 quorum/raft.db zeros; audit;
		restore n5 paused; audit; recover n5; safe; blackout n6 twice`)
	for _, a := range allActions() {
		if !slices.ContainsFunc(steps, func(s yearStep) bool { return s[0] == a.name }) {
			t.Errorf("the tour lacks the action %s, want a step for every action", a.name)
		}
	}

	output := playAll(t, steps)

	// The summary counts the processes of each kind, such as "window:3".
	for _, kind := range []jobKind{commandJob, windowJob, associationJob, onceJob, runbookJob, patchJob, commitJob} {
		if !regexp.MustCompile(`SUMMARY .*\b` + string(kind) + `:[1-9]`).MatchString(output) {
			t.Errorf("no host ran a job of the kind %s, want at least one:\n%s", kind, output)
		}
	}
}

// Host n4 joins an association whose script reboots, just as a new version is rolled out to it.
// The last audit must find that version in effect, or a warning.
func TestYearRolloutBehindReboot(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	steps := parseSteps(`label n4 a; associate s1 tester b reboot; settle; audit; label n4 b; associate s1 tester all ok; audit`)
	playAll(t, steps)
}

// Three steps cause a failure, and are hidden among 71 others. The default of 40 tries is enough to find them.
func TestShorten(t *testing.T) {
	t.Parallel()
	const want = "crash n1; wait 5s; boot"
	steps := parseSteps(strings.Repeat("scan; ", 30) + "crash n1; " + strings.Repeat("heal; ", 40) + "wait 5s; boot; scan")
	cause := regexp.MustCompile(`crash.*wait.*boot`)

	shortened := shorten(steps, 40, func(rest []yearStep) bool { return cause.MatchString(formatSteps(rest)) })

	if got := formatSteps(shortened); got != want {
		t.Errorf("shortened to %q, want %q", got, want)
	}
}
