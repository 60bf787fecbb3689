//go:build faults && disks && linux

package faults

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/scripts/history"
)

// disks controls the hosts' simulated disks. Disk N belongs to host N+1. See scripts/faults/disk.
type disks struct {
	t       *testing.T
	mu      sync.Mutex // serializes commands
	in      io.Writer
	answers *bufio.Scanner
}

// mount puts every host's data directory on a fault-injecting disk.
func (f *processes) mount(seed uint64) *disks {
	t := f.t
	t.Helper()
	bin := filepath.Join(f.dir, "disk")
	build := exec.Command("go", "build", "-C", "disk", "-o", bin, ".")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build: %v\n%s", err, out)
	}
	args := []string{"-seed", fmt.Sprint(seed)}
	for _, h := range f.hosts {
		if err := os.Mkdir(h.data(), 0o700); err != nil {
			t.Fatal(err)
		}
		args = append(args, h.data())
	}
	cmd := exec.Command(bin, args...)
	cmd.Stderr = os.Stderr
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	d := &disks{t: t, in: in, answers: bufio.NewScanner(out)}
	t.Cleanup(func() {
		f.stop() // stop the disks' users; a process on a hung disk exits once the disk recovers
		_ = in.Close()
		if err := cmd.Wait(); err != nil {
			t.Errorf("disks: %v", err)
		}
		for _, h := range f.hosts {
			_ = syscall.Unmount(h.data(), syscall.MNT_DETACH) // in case the disk process crashed
		}
	})
	d.hear()
	return d
}

func (d *disks) tell(format string, args ...any) string {
	d.t.Helper()
	d.mu.Lock()
	defer d.mu.Unlock()
	if _, err := fmt.Fprintf(d.in, format+"\n", args...); err != nil {
		d.t.Fatalf("disks: %v", err)
	}
	return d.hear()
}

func (d *disks) hear() string {
	d.t.Helper()
	if !d.answers.Scan() || !strings.HasPrefix(d.answers.Text(), "ok") {
		d.t.Fatalf("disks: %q %v", d.answers.Text(), d.answers.Err())
	}
	return d.answers.Text()
}

// needDisks checks the prerequisites for simulated disks.
func needDisks(t *testing.T) {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("needs root, to mount disks that fall ill")
	}
	if f, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0); err != nil {
		t.Skipf("needs /dev/fuse, for disks that fall ill: %v", err)
	} else {
		_ = f.Close()
	}
}

// powerCutOverlay returns a build overlay in which Raft snapshots and truncates its log every few
// seconds. Each start of an agent is also a new boot, as it is after a power cut: the progress of
// commands is not synced, because it is valid only within one boot.
func powerCutOverlay(t *testing.T) string {
	t.Helper()
	dir, replace := t.TempDir(), map[string]string{}
	for file, edits := range map[string][][2]string{
		"raftfsm/quorum/quorum.go": {
			{"snapshotThreshold = 8192", "snapshotThreshold = 16"},
			{"snapshotInterval  = 2 * time.Minute", "snapshotInterval  = time.Second"},
			{"trailingLogs      = 8192", "trailingLogs      = 8"},
		},
		"node/system/process/tree_linux.go": {{"return strings.TrimSpace(string(b)), nil", `return fmt.Sprintf("%.28s%08x", b, os.Getpid()), nil`}},
	} {
		source, err := filepath.Abs("../../" + file)
		testcheck.NoError(t, err)
		b, err := os.ReadFile(source)
		testcheck.NoError(t, err)
		text := string(b)
		for _, edit := range edits {
			if strings.Count(text, edit[0]) != 1 {
				t.Fatalf("%s does not contain %q once", source, edit[0])
			}
			text = strings.Replace(text, edit[0], edit[1], 1)
		}
		replace[source] = filepath.Join(dir, filepath.Base(file))
		testcheck.NoError(t, os.WriteFile(replace[source], []byte(text), 0o600))
	}
	b, err := json.Marshal(map[string]map[string]string{"Replace": replace})
	testcheck.NoError(t, err)
	testcheck.NoError(t, os.WriteFile(filepath.Join(dir, "overlay.json"), b, 0o600))
	return filepath.Join(dir, "overlay.json")
}

// waitHealthy waits until every voter participates again.
func (f *processes) waitHealthy(limit time.Duration) {
	f.t.Helper()
	c := f.client()
	defer c.Close()
	var q fleet.DescribeQuorumResult
	f.until("every voter takes part", limit, func() bool {
		ctx, cancel := context.WithTimeout(f.t.Context(), 3*time.Second)
		defer cancel()
		q = fleet.DescribeQuorumResult{}
		if err := c.Call(ctx, "DescribeQuorum", fleet.DescribeQuorumRequest{}, &q); err != nil || q.Leader == "" {
			return false
		}
		for _, m := range q.Members {
			if !m.Reachable || m.AppliedIndex == 0 {
				return false
			}
		}
		return true
	})
}

// waitCaughtUp waits until every voter has applied what the leader has applied by now. A voter
// answers before that, but a fault on another voter would then be the second one at once.
func (f *processes) waitCaughtUp(limit time.Duration) {
	f.t.Helper()
	f.waitHealthy(limit)

	appliedIndexes := func() (indexes []uint64) {
		var q fleet.DescribeQuorumResult
		f.call("DescribeQuorum", fleet.DescribeQuorumRequest{}, &q)
		for _, m := range q.Members {
			indexes = append(indexes, m.AppliedIndex)
		}
		return indexes
	}
	newest := slices.Max(appliedIndexes())
	f.until("every voter has caught up", limit, func() bool { return slices.Min(appliedIndexes()) >= newest })
}

// TestPowerCuts cuts power to one or all voters at a random write, sync or rename, under a
// load of reads, writes and commands. The disks keep synced data and a random part of the
// rest. It runs for FLEET_MINUTES, 10 by default.
func TestPowerCuts(t *testing.T) {
	needDisks(t)
	seed := seedOf(t)
	f := prepare(t, 3, "-overlay", powerCutOverlay(t))
	d := f.mount(seed.Uint64())
	f.bootstrap(3)
	keys := history.Keys{Node: f.hosts[0].id, Labels: 12, Targets: 7}
	var rec history.Recorder
	probe := f.client()
	defer probe.Close()
	rec.Process().Do(history.Op{Key: "name", Verb: history.Write, Value: "h1"}, func() history.Result {
		return history.Result{Unknown: probe.Call(t.Context(), "RenameNode", fleet.RenameNodeRequest{InstanceId: string(keys.Node), Name: "h1"}, nil) != nil}
	})
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var work sync.WaitGroup
	var answered atomic.Int64
	for i := range 6 {
		c, own := f.client(f.hosts[i%len(f.hosts)].addr), rand.New(rand.NewPCG(seed.Uint64(), 0))
		work.Go(func() {
			defer c.Close()
			rec.Work(ctx, slow{c}, keys, own, &answered)
		})
	}
	defer work.Wait()
	defer stop()
	var commands []fleet.CommandID
	cuts, rooms := 0, 0
	began, end := time.Now(), time.Now().Add(time.Duration(number("FLEET_MINUTES", 10))*time.Minute)
	for round := 0; time.Now().Before(end); round++ {
		commands = append(commands, f.order("0.1"))
		var struck []*host
		var numbers, pids []string
		first := seed.IntN(3)
		for i := range f.hosts {
			n := (first + i) % 3
			struck = append(struck, f.hosts[n])
			numbers, pids = append(numbers, fmt.Sprint(n)), append(pids, fmt.Sprint(f.hosts[n].pid()))
			if i == 0 && round%2 == 0 {
				break // cut only one voter
			}
		}
		d.tell("cut %s %d %s", strings.Join(numbers, ","), 1+seed.IntN(200), strings.Join(pids, ","))
		for _, h := range struck {
			select {
			case <-h.done:
			case <-time.After(time.Minute):
				t.Fatalf("round %d: the power of %s did not go", round, h.name)
			}
		}
		cuts += len(struck)
		if len(struck) > 1 {
			rooms++
		}
		lost := d.tell("on %s", strings.Join(numbers, ","))
		t.Logf("%s: %s: %s", time.Since(began).Round(time.Millisecond), strings.Join(numbers, ","), lost)
		for _, h := range struck {
			h.start()
		}
		f.waitHealthy(time.Minute)
	}
	for _, id := range commands {
		f.ended(id)
		for _, h := range f.hosts {
			if n := f.runs(id, h.id); n > 1 {
				t.Errorf("%s ran %d times on %s", id, n, h.name)
			}
		}
	}
	stop()
	work.Wait()
	rec.Settle(t.Context(), probe, keys)
	v := rec.Check(time.Minute)
	for _, key := range v.Illegal {
		t.Errorf("what was said of %q cannot have been:\n%s", key, rec.Of(key))
	}
	if len(v.Undecided) > 0 || answered.Load() == 0 {
		t.Errorf("there was no time to decide %v; %d operations were answered", v.Undecided, answered.Load())
	}
	t.Logf("%d power cuts, %d times of all voters at once, in %s: %s; %d commands", cuts, rooms, time.Since(began).Round(time.Second), v, len(commands))
}

// writeLoad is a fleet of three voters on fault-injecting disks, under continuous writes.
type writeLoad struct {
	*processes
	*disks
	acknowledged atomic.Int64 // last acknowledged value
}

func startDecides(t *testing.T) *writeLoad {
	t.Helper()
	needDisks(t)
	f := prepare(t, 3)
	s := &writeLoad{processes: f, disks: f.mount(1)}
	f.bootstrap(3)
	c, ctx := f.client(), t.Context()
	var work sync.WaitGroup
	work.Go(func() {
		defer c.Close()
		for n := int64(1); ctx.Err() == nil; n++ {
			ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
			if c.Call(ctx, "PutTarget", fleet.PutTargetRequest{Name: fleet.TargetName(fmt.Sprint("n", n%50)), Description: fmt.Sprint(n), NodeSet: "web1"}, nil) == nil {
				s.acknowledged.Store(n)
			}
			cancel()
		}
	})
	t.Cleanup(work.Wait)
	return s
}

// injectFault applies a fault to the leader's disk, and returns the time until a new leader
// commits a write.
func (s *writeLoad) injectFault(fault string) (struck *host, gap time.Duration) {
	s.processes.t.Helper()
	struck = s.leader(nil)
	s.tell("%s %d", fault, s.number(struck))
	began := time.Now()
	var others []string
	for _, h := range s.hosts {
		if h != struck {
			others = append(others, h.addr)
		}
	}
	c := s.client(others...)
	defer c.Close()
	s.until("a committed write", time.Minute, func() bool {
		ctx, cancel := context.WithTimeout(s.processes.t.Context(), time.Second)
		defer cancel()
		probe := fleet.PutTargetRequest{Name: "probe", Description: time.Now().String(), NodeSet: "web1"}
		return c.Call(ctx, "PutTarget", probe, nil) == nil
	})
	gap = time.Since(began)

	// DescribeQuorum waits for voters that do not answer, so it is not part of the gap.
	var q fleet.DescribeQuorumResult
	testcheck.NoError(s.processes.t, c.Call(s.processes.t.Context(), "DescribeQuorum", fleet.DescribeQuorumRequest{}, &q))
	if q.Leader == struck.id {
		s.processes.t.Errorf("%s committed a write on a %s disk", struck.name, fault)
	}
	return struck, gap
}

func (s *writeLoad) number(h *host) int { return slices.Index(s.hosts, h) }

// waitExit waits for a host's process to exit by itself, and returns the end of its log.
func (s *writeLoad) waitExit(h *host, limit time.Duration) string {
	s.processes.t.Helper()
	select {
	case <-h.done:
	case <-time.After(limit):
		s.processes.t.Fatalf("%s is still running on a failed disk", h.name)
	}
	b, err := os.ReadFile(h.log.Name())
	if err != nil {
		s.processes.t.Fatal(err)
	}
	return string(b[max(0, len(b)-2000):])
}

// checkDurable checks that the last acknowledged write, or a later one, is stored.
func (s *writeLoad) checkDurable() {
	s.processes.t.Helper()
	last := s.acknowledged.Load()
	name := fleet.TargetName(fmt.Sprint("n", last%50))
	var list fleet.DescribeTargetsResult
	s.call("DescribeTargets", fleet.DescribeTargetsRequest{Names: []string{string(name)}}, &list)
	var n int64
	if len(list.Targets) == 1 {
		n, _ = strconv.ParseInt(list.Targets[0].Description, 10, 64) // a parse error yields 0, which fails the check
	}
	if n < last {
		s.processes.t.Errorf("%s was %d when that was acknowledged, and now there is %+v", name, last, list.Targets)
	}
}

// TestFullDisk fills the leader's disk.
func TestFullDisk(t *testing.T) {
	s := startDecides(t)
	for range number("FLEET_FAULTS", 5) {
		h, gap := s.injectFault("full")
		if gap > 2*time.Second {
			t.Errorf("another leader after %s, at most 2 s are promised", gap)
		}
		if words := s.waitExit(h, 10*time.Second); !strings.Contains(words, "free some space") {
			t.Errorf("%s does not say what to do: %s", h.name, words)
		}
		for range 3 { // simulate restarts by the service manager
			h.start()
			time.Sleep(2 * time.Second)
			h.kill()
		}
		s.tell("well %d", s.number(h))
		h.start()
		healed := time.Now()
		s.waitCaughtUp(time.Minute)
		s.checkDurable()
		t.Logf("%s was full: another leader after %s; it has caught up %s after there is room", h.name, gap.Round(time.Millisecond),
			time.Since(healed).Round(time.Millisecond))
	}
}

// restartAfterHang starts a host again after its hung disk has recovered. Until then, the process
// could not exit.
//
// A hung disk can also freeze the whole process, because the store is mapped into its memory. The
// other voters then elect a leader as after a crash, and the host continues as after a pause. It
// must exit only if it has declared its disk failed since the given number of reports.
func (s *writeLoad) restartAfterHang(h *host, earlierReports int) {
	s.processes.t.Helper()
	select {
	case <-h.done:
		h.start()
	case <-time.After(10 * time.Second):
		if s.hangReports(h) > earlierReports {
			s.processes.t.Fatalf("%s is still running on a disk that it declared failed", h.name)
		}
		s.processes.t.Logf("%s was frozen while its disk hung", h.name)
	}
}

// hangReports counts how often a host has logged that its disk hangs.
func (s *writeLoad) hangReports(h *host) int {
	s.processes.t.Helper()
	log, err := os.ReadFile(h.log.Name())
	testcheck.NoError(s.processes.t, err)
	return strings.Count(string(log), "the disk has not responded")
}

// TestHungDisk makes the leader's disk hang, or fail every sync.
func TestHungDisk(t *testing.T) {
	s := startDecides(t)
	for i := range number("FLEET_FAULTS", 4) {
		fault, limit := "hung", 15*time.Second
		if i%2 == 1 {
			fault, limit = "broken", 2*time.Second
		}
		earlierReports := s.hangReports(s.leader(nil))
		h, gap := s.injectFault(fault)
		if gap > limit {
			t.Errorf("%s: another leader after %s, at most %s are promised", fault, gap, limit)
		}
		if fault == "broken" {
			s.waitExit(h, 10*time.Second)
			s.tell("well %d", s.number(h))
			h.start()
		} else {
			s.tell("well %d", s.number(h))
			s.restartAfterHang(h, earlierReports)
		}
		s.waitCaughtUp(time.Minute)
		s.checkDurable()
		t.Logf("the disk of %s was %s: another leader after %s", h.name, fault, gap.Round(time.Millisecond))
	}
}

// TestSlowDisk delays every sync on every voter by 700 ms, for FLEET_MINUTES (10).
func TestSlowDisk(t *testing.T) {
	s := startDecides(t)
	elections := func() (n int) {
		for _, h := range s.hosts {
			b, err := os.ReadFile(h.log.Name())
			if err != nil {
				t.Fatal(err)
			}
			n += strings.Count(string(b), "leadership acquired")
		}
		return n
	}
	before, decided := elections(), s.acknowledged.Load()
	for i := range s.hosts {
		s.tell("slow %d 700ms", i)
	}
	minutes := number("FLEET_MINUTES", 10)
	select {
	case <-time.After(time.Duration(minutes) * time.Minute):
	case <-t.Context().Done():
	}
	n, more := elections()-before, s.acknowledged.Load()-decided
	old := s.leader(nil)
	old.kill()
	began := time.Now()
	s.until("another leader", 2*time.Minute, func() bool { return elections() > before+n })
	gap := time.Since(began)
	if gap > 30*time.Second {
		t.Errorf("another leader %s after the first was killed", gap)
	}
	old.start()
	if n > 3 || more < int64(minutes) {
		t.Errorf("%d elections, at most 3 are promised; %d requests were decided", n, more)
	}
	for i := range s.hosts {
		s.tell("well %d", i)
	}
	s.waitHealthy(time.Minute)
	s.checkDurable()
	t.Logf("syncs of 700 ms: %d elections and %d requests decided in %d minutes; another leader %s after the first was killed", n, more, minutes,
		gap.Round(time.Millisecond))
}

// TestPausedVoter checks that a pause longer than the disk timeout is not mistaken for a hung
// disk. Each voter is paused during a write.
func TestPausedVoter(t *testing.T) {
	s := startDecides(t)
	for i := range s.hosts {
		s.tell("slow %d 200ms", i)
	}
	for range number("FLEET_FAULTS", 3) {
		for _, h := range s.hosts {
			_ = h.cmd.Process.Signal(syscall.SIGSTOP)
		}
		time.Sleep(12 * time.Second)
		for _, h := range s.hosts {
			_ = h.cmd.Process.Signal(syscall.SIGCONT)
		}
		s.waitHealthy(time.Minute)
		time.Sleep(time.Second)
		for _, h := range s.hosts {
			select {
			case <-h.done:
				t.Fatalf("%s ended: %s", h.name, s.waitExit(h, 0))
			default:
			}
		}
	}
	s.checkDurable()
}
