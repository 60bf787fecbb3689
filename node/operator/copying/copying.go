// Package copying copies files to hosts, and collects files from them. It plans the route, sends the
// commands, serves or receives the data, and repeats what can be resumed. See node/feature/transfer.
package copying

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/run"
	"fleet/node/operator/targets"
	"fleet/node/protocol/filecopy"
	"fleet/node/spec/policy"
	"fleet/node/transport"
)

// maxAttached is how many hosts the client is connected to at once. A voter may relay all of
// them. Only tests change it.
var maxAttached = 32

// maxStalls is the limit on consecutive attempts in which no host finishes.
const maxStalls = 2

// Options describes a copy.
type Options struct {
	// Collect says that Sources are paths or patterns on the hosts, and Destination is a local folder.
	Collect     bool
	Sources     []string
	Destination string

	// Store says that Sources are named by their SHA-256, and go to the hosts' stores.
	Store bool

	// Account copies in sessions of that account, such as fleet.Personal, instead of as root. It is not for Store.
	Account string

	filecopy.Rules // not for Collect

	Owner, Mode string        // not for Collect
	Rate        int64         // bytes per second: per sender, or in total for Collect; 0 is unlimited
	Timeout     time.Duration // limit for each attempt; 0 means 24 hours
	Comment     string

	Dial transport.DialFunc
	Now  func() time.Time
}

// The status of a host.
const (
	Copied      = "copied"
	Unchanged   = "unchanged"
	Failed      = "failed"
	WouldChange = "would change" // in a dry run
)

// Result is the outcome of a copy.
type Result struct {
	Files    int      `json:"Files"` // files in the source, or from all hosts when collecting
	Size     int64    `json:"Size"`
	Sent     int64    `json:"Sent"` // bytes sent by the client
	Commands []string `json:"Commands"`
	Hosts    []*Host  `json:"Hosts"`
	Notes    []string `json:"Notes,omitempty"`
}

// Host is the outcome on one host.
type Host struct {
	InstanceId  fleet.NodeID     `json:"InstanceId"`
	Name        string           `json:"Name"`
	Status      string           `json:"Status"`
	Reason      string           `json:"Reason,omitempty"`
	Changed     int              `json:"Changed"`               // files, folders and links
	Deleted     int              `json:"Deleted,omitempty"`     // included in Changed
	Changes     []string         `json:"Changes,omitempty"`     // the first deletions, or all kinds of changes in a dry run
	Received    int64            `json:"Received"`              // bytes
	From        map[string]int64 `json:"From,omitempty"`        // bytes received per sender: a host or "client"
	Corrupt     []string         `json:"Corrupt,omitempty"`     // senders whose data this host rejected
	Unreachable []string         `json:"Unreachable,omitempty"` // senders that it could not connect to
	Path        string           `json:"Path,omitempty"`        // the local folder with its collected files, or the only file

	node           fleet.NodeView
	present, total int64 // bytes, if the client is connected
	dialErr        error // why the client last failed to connect
	suspect        bool  // another host rejected its data
	unreported     bool  // an attempt left no report, and may have changed files
}

func (h *Host) succeed() {
	h.Reason = ""
	h.Status = Unchanged
	if h.Changed > 0 || h.unreported {
		h.Status = Copied
	}
}

// Values for the retry argument of Host.fail.
const (
	tryAgain = true
	giveUp   = false
)

// fail records an attempt. A host that is to be retried keeps an empty status.
func (h *Host) fail(reason string, retry bool) {
	h.Reason = reason
	if !retry {
		h.Status = Failed
	}
}

// Progress is the state of a running copy.
type Progress struct {
	Reading         bool // the client is computing checksums
	Finished, Hosts int
	Present, Total  int64 // bytes: the average over connected hosts, or the sum when collecting
}

// Copy is one run of a copy.
type Copy struct {
	Options

	api *client.Client

	mu      sync.Mutex // guards what follows, and the hosts while a command runs
	result  Result
	byID    map[fleet.NodeID]*Host
	reading Progress
}

func (o *Options) order() *filecopy.Order {
	if o.Collect {
		return &filecopy.Order{Sources: o.Sources, Rate: o.Rate, Timeout: o.Timeout}
	}
	return &filecopy.Order{
		Store:       o.Store,
		Destination: o.Destination,
		Owner:       o.Owner,
		Mode:        o.Mode,
		Rules:       o.Rules,
		Rate:        o.Rate,
		Timeout:     o.Timeout,
	}
}

// Permission returns what the copy needs on each host.
func (o *Options) Permission() (policy.Request, error) {
	if o.Account != "" {
		return policy.Request{Operation: policy.StartSession, Account: o.Account}, nil
	}

	name, parameters := o.order().Command()
	command, err := run.BuiltIn(name, parameters, run.Options{})
	if err != nil {
		return policy.Request{}, err
	}
	return command.Permission(), nil
}

// Progress returns the copy's current progress. It is safe to call concurrently with Run.
func (c *Copy) Progress() Progress {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.reading.Present < c.reading.Total {
		return c.reading
	}

	p := Progress{Hosts: len(c.result.Hosts)}
	var connected int64
	for _, h := range c.result.Hosts {
		if h.Status != "" {
			p.Finished++
		}
		if h.total > 0 && h.Status != Failed {
			p.Present += h.present
			p.Total += h.total
			connected++
		}
	}

	if !c.Collect && connected > 0 {
		p.Present /= connected
		p.Total /= connected
	}
	return p
}

func (c *Copy) withLock(change func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change()
}

// Run copies to or from the hosts. Their failures are in the result. After an error, the result
// says what is known so far.
func (c *Copy) Run(ctx context.Context, api *client.Client, nodes []fleet.NodeView) (*Result, error) {
	c.api = api
	c.result.Commands = []string{}

	work := c.distribute
	if c.Collect {
		work = c.collect
	}
	err := work(ctx, nodes)

	c.withLock(func() {
		for _, h := range c.pending() {
			h.fail(cmp.Or(h.Reason, "the copy stopped before this host reported a result"), giveUp)
		}
	})
	return &c.result, err
}

// load reads the state of the hosts, and fails those that are offline.
func (c *Copy) load(ctx context.Context, nodes []fleet.NodeView) error {
	var req fleet.DescribeNodesRequest
	if len(nodes) <= maxAttached {
		req.Nodes = targets.IDs(nodes)
	}
	current, err := targets.Describe(ctx, c.api, req)
	if err != nil {
		return err
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	c.byID = map[fleet.NodeID]*Host{}
	for _, n := range slices.SortedFunc(slices.Values(nodes), targets.ByName) {
		h := &Host{InstanceId: n.InstanceId, Name: cmp.Or(n.Name, string(n.InstanceId)), node: n}
		c.result.Hosts = append(c.result.Hosts, h)
		c.byID[n.InstanceId] = h
	}

	for _, n := range current {
		if h := c.byID[n.InstanceId]; h != nil {
			h.node = n
			if n.PingStatus == fleet.PingConnectionLost {
				h.fail("the host is offline", giveUp)
			}
		}
	}
	return nil
}

func (c *Copy) pending() []*Host {
	return slices.DeleteFunc(slices.Clone(c.result.Hosts), func(h *Host) bool { return h.Status != "" })
}

// repeat calls attempt until each host has a status. attempt returns the hosts that it tried.
func (c *Copy) repeat(attempt func(pending []*Host) ([]*Host, error)) error {
	stalls := 0
	for pending := c.pending(); len(pending) > 0; pending = c.pending() {
		tried, err := attempt(pending)
		if err != nil {
			return err
		}
		if len(c.pending()) < len(pending) {
			stalls = 0
			continue
		}

		// Give up only on the hosts that were tried. Others may still be waiting for their turn.
		stalls++
		if stalls == maxStalls {
			stalls = 0
			for _, h := range tried {
				c.withLock(func() { h.Status = cmp.Or(h.Status, Failed) })
			}
		}
	}
	return nil
}
