package run

import (
	"cmp"
	"context"
	"crypto/sha256"
	"hash"
	"maps"
	"slices"
	"sync"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/spec/nodeset"
)

// Live follows the output of some hosts that are running a command. It is safe for concurrent use,
// except for Follow and Stop.
type Live struct {
	Command  fleet.CommandID
	MaxHosts int
	Keep     int // bytes of the latest output of each stream

	stop func() // ends the current watch

	mu    sync.Mutex // guards what follows
	hosts map[fleet.NodeID]*liveHost
	err   error // why the watch has failed
}

type liveHost struct {
	name string
	next fleet.OutputPlace // where a restarted watch resumes

	stdout, stderr liveStream
}

// liveStream keeps the end of a stream, and a hash of all of it for comparing hosts.
type liveStream struct {
	end   []byte
	total uint64 // bytes received
	sum   hash.Hash
}

// add appends output, and drops all but the last keep bytes.
func (s *liveStream) add(output []byte, keep int) {
	s.total += uint64(len(output))
	s.end = append(s.end, output...)
	s.end = s.end[max(0, len(s.end)-keep):]
	s.sum.Write(output)
}

func (s *liveStream) text() fleet.OutputText {
	return fleet.OutputText{Text: string(s.end), Total: s.total, Truncated: uint64(len(s.end)) < s.total}
}

// Follow stops following the hosts that are not in running, and adds others up to MaxHosts.
// changed is called after new output. Call it repeatedly, and Stop at the end.
func (l *Live) Follow(ctx context.Context, api *client.Client, running []fleet.InvocationEvent, changed func()) {
	// One watch request lists all followed hosts, so adding a host needs a restart, as a failure does.
	l.mu.Lock()
	restart := l.err != nil

	// Hosts that are already followed go first, so that a new one cannot displace them.
	old := l.hosts
	l.hosts = map[fleet.NodeID]*liveHost{}
	for _, i := range running {
		if h := old[i.InstanceId]; h != nil {
			l.hosts[i.InstanceId] = h
		}
	}
	for _, i := range running {
		if l.hosts[i.InstanceId] == nil && len(l.hosts) < l.MaxHosts {
			l.hosts[i.InstanceId] = &liveHost{
				name:   cmp.Or(i.Name, string(i.InstanceId)),
				next:   fleet.OutputPlace{InstanceId: i.InstanceId},
				stdout: liveStream{sum: sha256.New()},
				stderr: liveStream{sum: sha256.New()},
			}
			restart = true
		}
	}
	idle := len(l.hosts) == 0
	l.mu.Unlock()

	// The lock must be free here: Stop waits for the watch's goroutine, which takes it.
	if restart || idle {
		l.Stop()
	}
	if restart && !idle {
		l.watch(ctx, api, changed)
	}
}

// watch starts to read the output of the followed hosts in the background, until Stop.
func (l *Live) watch(ctx context.Context, api *client.Client, changed func()) {
	live := new(fleet.LiveOutput)
	l.mu.Lock()
	for id, h := range l.hosts {
		live.InstanceIds = append(live.InstanceIds, id)
		live.From = append(live.From, h.next)
	}
	l.mu.Unlock()

	ctx, cancel := context.WithCancel(ctx)
	var watching sync.WaitGroup
	l.stop = func() {
		cancel()
		watching.Wait()
	}

	watching.Go(func() {
		err := api.Watch(ctx, fleet.WatchCommandRequest{CommandId: l.Command, Live: live}, func(e fleet.WatchEvent) error {
			if e.Output != nil {
				l.add(e.Output)
				changed()
			}
			return nil
		})
		if ctx.Err() == nil {
			l.mu.Lock()
			l.err = err
			l.mu.Unlock()
			changed()
		}
	})
}

// Stop ends the watch.
func (l *Live) Stop() {
	if l.stop != nil {
		l.stop()
	}
}

func (l *Live) add(p *fleet.OutputPiece) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.err = nil // the watch is delivering output
	h := l.hosts[p.Next.InstanceId]
	if h == nil {
		return
	}

	h.next = p.Next
	h.stdout.add(p.Stdout, l.Keep)
	h.stderr.add(p.Stderr, l.Keep)
}

// Groups groups the followed hosts that have not finished in a by their output so far, the
// largest group first. Each example has the end of that output as its text.
func (l *Live) Groups(a *Answers) ([]Group, error) {
	l.mu.Lock()
	defer l.mu.Unlock()

	byOutput := map[string]Group{}
	for _, id := range slices.Sorted(maps.Keys(l.hosts)) {
		example, open := a.Open[id]
		if !open {
			continue
		}

		h := l.hosts[id]
		example.Stdout = h.stdout.text()
		example.Stderr = h.stderr.text()

		key := string(h.stdout.sum.Sum(nil)) + string(h.stderr.sum.Sum(nil)) + example.OutputError
		byOutput[key] = Group{Example: example, Hosts: append(byOutput[key].Hosts, h.name)}
	}

	for _, g := range byOutput {
		slices.SortFunc(g.Hosts, nodeset.Compare)
	}
	return slices.SortedFunc(maps.Values(byOutput), largestFirst), l.err
}
