//go:build upgrade

package upgrade

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/ssm"
)

// load makes changes and commands until stop is closed, and remembers what was
// acknowledged.
type load struct {
	w    *world
	stop chan struct{}
	wg   sync.WaitGroup

	pause sync.RWMutex // lock it to suspend the load

	mu       sync.Mutex // guards what follows
	labels   int        // highest acknowledged label value
	commands []string   // IDs of acknowledged commands
	failed   []error    // requests that failed although the fleet had a quorum
}

// maxFailed is the number of failures after which the load stops.
const maxFailed = 10

// loadInterval is the least time between the requests of one client. Without it, the load takes
// every core that the machine has, and only slows down the upgrades that it should accompany.
const loadInterval = 50 * time.Millisecond

func (w *world) begin(node fleet.NodeID) *load {
	l := &load{w: w, stop: make(chan struct{})}
	each := func(f func(ctx context.Context, api *client.Client, n int) error) {
		l.wg.Go(func() {
			var api *client.Client
			ticker := time.NewTicker(loadInterval)
			defer ticker.Stop()

			for n := 1; ; n++ {
				select {
				case <-l.stop:
					return
				case <-ticker.C:
				}
				l.pause.RLock()
				ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
				err := error(nil)
				if api == nil {
					api, err = client.Open(ctx, w.cred, client.Options{})
				}
				if err == nil {
					err = f(ctx, api, n)
				}
				cancel()
				l.pause.RUnlock()
				if err != nil {
					l.mu.Lock()
					l.failed = append(l.failed, err)
					enough := len(l.failed) >= maxFailed
					l.mu.Unlock()
					if enough {
						return
					}
				}
			}
		})
	}
	each(func(ctx context.Context, api *client.Client, n int) error {
		err := api.Call(ctx, "AddTagsToResource", ssm.AddTagsToResourceRequest{
			ResourceType: "ManagedInstance", ResourceId: string(node), Tags: []ssm.Tag{{Key: "n", Value: strconv.Itoa(n)}}}, nil)
		if err == nil {
			l.mu.Lock()
			l.labels = n
			l.mu.Unlock()
		}
		return err
	})
	script, _, _ := document.Builtin("AWS-RunShellScript")
	each(func(ctx context.Context, api *client.Client, _ int) error {
		var sent ssm.SendCommandResult
		err := api.Call(ctx, "SendCommand", ssm.SendCommandRequest{
			DocumentName: "AWS-RunShellScript", Parameters: map[string][]string{
				"commands": {fmt.Sprintf("echo $FLEET_COMMAND_ID $FLEET_NODE_ID >>%s; echo done", filepath.Join(w.dir, "witness"))}},
			Targets: []ssm.Target{{Key: "InstanceIds", Values: []string{"*"}}}, TimeoutSeconds: 300, MaxConcurrency: "100%", MaxErrors: "100%",
			DocumentHash: fleet.Sum(script).String(), DocumentHashType: "Sha256",
		}, &sent)
		if err != nil {
			return err
		}
		l.mu.Lock()
		l.commands = append(l.commands, sent.Command.CommandId)
		l.mu.Unlock()
		ctx, cancel := context.WithTimeout(ctx, 50*time.Second)
		defer cancel()
		err = api.Watch(ctx, fleet.WatchCommandRequest{CommandId: fleet.CommandID(sent.Command.CommandId)}, func(fleet.WatchEvent) error { return nil })
		if errors.Is(err, context.DeadlineExceeded) {
			return nil // judge checks the result later
		}
		return err
	})
	return l
}

// equalStates waits until all voters serialize their states to the same bytes. Each read adds an
// audit line, which changes the state, so it reads all voters at once.
func (w *world) equalStates(l *load) {
	l.pause.Lock()
	defer l.pause.Unlock()
	w.await("equal states on all voters", func() bool {
		var clients []*client.Client
		for _, h := range w.hosts[:3] {
			clients = append(clients, w.connect(h))
		}
		var wg sync.WaitGroup
		var states [3][]byte
		var errs [3]error
		for i, api := range clients {
			wg.Go(func() {
				var r io.ReadCloser
				if r, errs[i] = api.State(w.t.Context()); errs[i] == nil {
					states[i], errs[i] = io.ReadAll(r)
					r.Close()
				}
			})
		}
		wg.Wait()
		voters := map[fleet.NodeID]bool{}
		for _, api := range clients {
			voters[api.Node()] = true
			api.Close()
		}
		check(w.t, errors.Join(errs[:]...))
		return bytes.Equal(states[0], states[1]) && bytes.Equal(states[0], states[2]) && len(voters) == 3
	})
}

// judge stops the load and checks that no acknowledged write or command was lost.
func (l *load) judge(node fleet.NodeID) {
	t := l.w.t
	t.Helper()
	close(l.stop)
	l.wg.Wait()
	for _, err := range l.failed {
		t.Errorf("refused during an upgrade: %v", err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	api, err := client.Open(ctx, l.w.cred, client.Options{})
	check(t, err)
	defer api.Close()
	var nodes fleet.DescribeNodesResult
	check(t, api.Call(ctx, "DescribeNodes", fleet.DescribeNodesRequest{Nodes: []string{string(node)}}, &nodes))
	if got, _ := strconv.Atoi(nodes.Nodes[0].Labels["n"]); got < l.labels {
		t.Errorf("label %d was acknowledged, the fleet has %d", l.labels, got)
	}
	witness := map[string]int{}
	b, err := os.ReadFile(filepath.Join(l.w.dir, "witness"))
	check(t, err)
	for line := range strings.Lines(string(b)) {
		witness[strings.TrimSpace(line)]++
	}
	states := map[string]int{}
	for _, id := range l.commands {
		// Every target must reach one final state.
		err := api.Watch(ctx, fleet.WatchCommandRequest{CommandId: fleet.CommandID(id)}, func(ev fleet.WatchEvent) error {
			i := ev.Invocation
			if i == nil || !i.Final {
				return nil
			}
			states[i.StatusDetails]++
			runs := witness[id+" "+string(i.InstanceId)]
			switch {
			case i.Name == oldHostName && i.Code() == fleet.HostTooOld:
				// If a former leader had sent the command, the reason says that it may have run.
				if runs > 1 || (runs == 1 && i.Reason == fleet.ReasonHostTooOld) {
					t.Errorf("%s on %s was refused (%s), and ran %d times", id, i.Name, i.Reason, runs)
				}
			case i.StatusDetails == "Success":
				if runs != 1 {
					t.Errorf("%s on %s succeeded and ran %d times", id, i.Name, runs)
				}
			case i.StatusDetails == "Interrupted":
				if runs > 1 {
					t.Errorf("%s on %s ran %d times", id, i.Name, runs)
				}
			default:
				t.Errorf("%s on %s: %s: %s", id, i.Name, i.StatusDetails, i.Reason)
			}
			return nil
		})
		if err != nil {
			t.Errorf("command %s was acknowledged: %v", id, err)
		}
	}
	for _, h := range l.w.hosts {
		b, err := os.ReadFile(h.log())
		check(t, err)
		for _, bad := range []string{"panic:", "fatal error:", "part ended", "component failed", "failed to restore snapshot"} {
			if i := bytes.Index(b, []byte(bad)); i >= 0 {
				t.Errorf("%s: %s", h.name, b[i:min(len(b), i+2000)])
			}
		}
	}
	t.Logf("acknowledged: %d labels, %d commands on all hosts: %v; refused: %d", l.labels, len(l.commands), states, len(l.failed))
}
