package runcmd

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"fleet/node/command/journal"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/system/process"
)

// grants fakes Config.WatchSecrets.
type grants struct {
	mu      sync.Mutex // guards what follows
	secrets [][]byte
	add     func(...[]byte) // of the latest command
}

func (g *grants) watch(_ process.Account, add func(...[]byte)) (stop func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.add = add
	add(g.secrets...)
	return func() {}
}

func (g *grants) grant(secret string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.secrets = append(g.secrets, []byte(secret))
	if g.add != nil {
		g.add(g.secrets...)
	}
}

func granting(secret string) *grants { return &grants{secrets: [][]byte{[]byte(secret)}} }

// withKeepers makes each process run under a keeper, or skips the test.
func withKeepers(t testing.TB) func(*Config) {
	groups := process.OpenCgroups()
	if !groups.Outlive() {
		t.Skip("no control groups that outlive a service: ", groups)
	}
	return func(c *Config) { c.Cgroups, c.Outlive = groups, true }
}

// withAndWithoutKeepers runs a test for both places in which output is masked.
func withAndWithoutKeepers(t *testing.T, test func(t *testing.T, configure func(*Config))) {
	t.Run("agent", func(t *testing.T) { test(t, func(*Config) {}) })
	t.Run("keeper", func(t *testing.T) { test(t, withKeepers(t)) })
}

func wantNoFileWith(t *testing.T, dir, secret string) {
	t.Helper()
	testcheck.NoError(t, filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error {
		if b, _ := os.ReadFile(path); bytes.Contains(b, []byte(secret)) {
			t.Errorf("%s contains %q", path, secret)
		}
		return nil
	}))
}

func TestLiveOutputIsMaskedAcrossWrites(t *testing.T) {
	withAndWithoutKeepers(t, func(t *testing.T, configure func(*Config)) {
		w, dir, g := newWorld(time.Now()), t.TempDir(), granting("hunter2")
		h := w.newHost(t, dir, func(c *Config) { configure(c); c.WatchSecrets = g.watch })
		h.start()
		awaitLive := func(want string) {
			t.Helper()
			until(t, "the live output is "+want, func() bool { return string(h.readNow(commandKey(1), Cursor{}, 1000, false).Stdout) == want })
		}

		h.deliver(t, w.delivery(w.shell(1, "cd "+dir+`; hold() { until [ -f $1 ]; do sleep 0.01; done; }
			printf 'a hun'; hold second; printf 'ter2 %sfish.' sword; hold end; printf hunt`)))
		awaitLive("a ")
		g.grant("swordfish") // as if the script had just read a new secret
		write(t, dir+"/second")
		awaitLive("a *** ***.")
		wantNoFileWith(t, dir, "hunter2")
		wantNoFileWith(t, dir, "swordfish")
		write(t, dir+"/end")

		results, details := h.reports(t, 1)
		if got := string(details[0].Steps[0].Stdout.Inline); got != "a *** ***.hunt" {
			t.Errorf("stored %q", got)
		}
		if got := results[0].ReasonCodes; !slices.Equal(got, []fleet.ReasonCode{fleet.StdoutMasked}) {
			t.Errorf("got the codes %v, want only StdoutMasked", got)
		}
	})
}

func TestTotalDigestAndTailAreOfMaskedOutput(t *testing.T) {
	withAndWithoutKeepers(t, func(t *testing.T, configure func(*Config)) {
		w := newWorld(time.Now())
		h := w.newHost(t, t.TempDir(), func(c *Config) {
			configure(c)
			c.WatchSecrets, c.StreamCap = granting("hunter2").watch, 8<<10
		})
		h.start()

		h.deliver(t, w.delivery(w.shell(1, "{ seq 5000; echo hunter2; } >&2")))
		results, details := h.reports(t, 1)

		var want []byte
		for i := range 5000 {
			want = fmt.Appendln(want, i+1)
		}
		want = append(want, "***\n"...)
		s := details[0].Steps[0].Stderr
		if s.Total != uint64(len(want)) || s.Digest != fleet.Sum(want) || !bytes.HasSuffix(s.Tail, []byte("5000\n***\n")) {
			t.Errorf("got %d bytes with the digest %s, want %d with %s, and a masked tail", s.Total, s.Digest, len(want), fleet.Sum(want))
		}
		if got := results[0].ReasonCodes; !slices.Equal(got, []fleet.ReasonCode{fleet.StderrMasked}) {
			t.Errorf("got the codes %v, want only StderrMasked", got)
		}
	})
}

func TestPluginOutputAndReasonsAreMasked(t *testing.T) {
	padding := strings.Repeat(".", maxReason-8) // truncation would split the secret
	plugin := pluginFunc(func(ctx context.Context, t *Task) Outcome {
		received, _, _ := t.OpenSecrets(ctx, document.SecretMark("/db", 1))
		t.Mask([]byte("one-off"))
		fmt.Fprint(t.Stdout, received, " one-off value-of-/other ")
		fmt.Fprint(t.Data(), "one-off")
		return failed("%s%s", padding, received)
	})
	w := newWorld(time.Now())
	h := w.newHost(t, t.TempDir(), func(c *Config) {
		c.Plugins = Plugins{ActionShell: plugin}
		c.Secret = func(_ context.Context, name string, _ uint32) (string, error) { return "value-of-" + name, nil }
	})
	h.start()

	h.deliver(t, w.delivery(w.shell(1, "unused")))
	results, details := h.reports(t, 1)

	step := details[0].Steps[0]
	if got, want := string(step.Stdout.Inline), "*** *** value-of-/other one-off"; got != want {
		t.Errorf("got the output %q, want %q", got, want)
	}
	if want := padding + "***"; step.Reason != want || results[0].Reason != want {
		t.Errorf("got the reasons %q and %q, want %q", step.Reason, results[0].Reason, want)
	}
}

// The first step receives a secret. The agent restarts during the second, and the third prints the secret.
func TestMaskingContinuesAfterARestart(t *testing.T) {
	configure := withKeepers(t)
	w, dir := newWorld(time.Now()), t.TempDir()
	start := func(g *grants) *host {
		h := w.newHost(t, dir, func(c *Config) {
			configure(c)
			c.WatchSecrets = g.watch
			c.Secret = func(context.Context, string, uint32) (string, error) { return "hunter2", nil }
			c.Plugins = Plugins{ActionShell: pluginFunc(func(ctx context.Context, t *Task) Outcome {
				if t.Number == 0 {
					value, _, _ := t.OpenSecrets(ctx, document.SecretMark("/db", 1))
					fmt.Fprint(t.Stderr, value)
				}
				return Shell{}.Run(ctx, t)
			})}
		})
		h.start()
		return h
	}
	script := func(text string) in { return in{"timeoutSeconds": "60", "runCommand": []string{"cd " + dir, text}} }

	h := start(&grants{})
	h.deliver(t, w.delivery(w.order(1, steps(
		script("true"),
		script("printf hun; echo $$ >pid; until [ -f go ]; do sleep 0.01; done; printf ter2"),
		script("printf hunter%d 2"),
	), nil)))
	pidIn(t, dir+"/pid")
	h.halt(t)
	wantNoFileWith(t, dir, "hunter2")
	h = start(&grants{})
	write(t, dir+"/go")
	results, details := h.reports(t, 1)

	for _, step := range details[0].Steps[1:] {
		if got := string(step.Stdout.Inline); got != "***" {
			t.Errorf("step %s printed %q, want ***", step.Name, got)
		}
	}
	if got := results[0].ReasonCodes; !slices.Equal(got, []fleet.ReasonCode{fleet.StderrMasked, fleet.StdoutMasked}) {
		t.Errorf("got the codes %v, want those of both streams", got)
	}
}

func TestLocalRunIsMasked(t *testing.T) {
	withAndWithoutKeepers(t, func(t *testing.T, configure func(*Config)) {
		h := newWorld(time.Now()).newHost(t, t.TempDir(), func(c *Config) { configure(c); c.WatchSecrets = granting("hunter2").watch })
		h.start()
		l := newLocalRun(t, "printf 'hunter2 hun'", "printf hunter2 >&2")

		until(t, "the run starts", func() bool {
			return h.RunLocal(t.Context(), Local{
				ID: commandID(1), Document: []byte(l.document), Observer: l.observer(),
				Starting: func() error { return nil }, Spawned: func(journal.Spawned) error { return nil },
			}) == nil
		})

		if want := "*** hun|***|"; l.output != want {
			t.Errorf("got %q, want %q", l.output, want)
		}
	})
}

// BenchmarkMaskedOutput runs a command that prints 100 MB under a keeper, alternately without and with
// granted secrets. It reports the ratios of the medians, of elapsed time and of all processes' CPU time.
func BenchmarkMaskedOutput(b *testing.B) {
	configure := withKeepers(b)
	random := rand.New(rand.NewPCG(1, 0))

	var log []byte
	for len(log) < 100e6 {
		log = fmt.Appendf(log, "level=info msg=\"request served\" id=%016x status=200 bytes=%d\n", random.Uint64(), random.IntN(1e6))
	}
	path := filepath.Join(b.TempDir(), "log")
	testcheck.NoError(b, os.WriteFile(path, log, 0o600))

	for _, c := range []struct{ secrets, length int }{{1, 6}, {1, 8}, {1, 12}, {1, 16}, {500, 16}, {500, 40}} {
		b.Run(fmt.Sprintf("%d secrets of %d bytes", c.secrets, c.length), func(b *testing.B) {
			secrets := make([][]byte, c.secrets)
			for i := range secrets {
				for range c.length {
					secrets[i] = append(secrets[i], byte('0'+random.IntN('z'-'0')))
				}
			}

			w, g, sent := newWorld(time.Now()), &grants{}, 0 // its tickets are valid for a minute
			h := w.newHost(b, b.TempDir(), func(c *Config) { configure(c); c.WatchSecrets = g.watch })
			h.start()
			run := func(secrets [][]byte, record *timings) {
				g.secrets = secrets
				sent++
				began, cpuBefore := time.Now(), cpuTime(b)
				h.deliver(b, w.delivery(w.shell(sent, "cat "+path)))
				if _, details := h.reports(b, sent); details[sent-1].Steps[0].Stdout.Total < 99e6 {
					b.Fatalf("the command printed too little: %+v", details[sent-1])
				}
				record.elapsed = append(record.elapsed, time.Since(began))

				time.Sleep(100 * time.Millisecond) // the keeper counts once it has been reaped
				record.cpu = append(record.cpu, cpuTime(b)-cpuBefore)
			}

			var plain, masked timings
			for b.Loop() {
				run(nil, &plain)
				run(secrets, &masked)
			}
			b.ReportMetric(medianSeconds(masked.elapsed)/medianSeconds(plain.elapsed), "elapsed-ratio")
			b.ReportMetric(medianSeconds(masked.cpu)/medianSeconds(plain.cpu), "cpu-ratio")
			b.ReportMetric(medianSeconds(plain.cpu), "plain-cpu-s")
		})
	}
}

type timings struct{ elapsed, cpu []time.Duration }

func medianSeconds(all []time.Duration) float64 {
	return slices.Sorted(slices.Values(all))[len(all)/2].Seconds()
}

// cpuTime returns the time that this process and its reaped descendants have used.
func cpuTime(b *testing.B) (total time.Duration) {
	for _, who := range []int{syscall.RUSAGE_SELF, syscall.RUSAGE_CHILDREN} {
		var usage syscall.Rusage
		testcheck.NoError(b, syscall.Getrusage(who, &usage))
		total += time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
	}
	return total
}
