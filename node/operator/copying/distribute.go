package copying

import (
	"cmp"
	"context"
	"net"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/run"
	"fleet/node/protocol/filecopy"
)

// distribute copies local files to the hosts.
func (c *Copy) distribute(ctx context.Context, nodes []fleet.NodeView) error {
	source, err := filecopy.Scan(ctx, c.Sources, c.Rules, func(read, total int64) {
		c.locked(func() { c.reading = Progress{Reading: true, Present: read, Total: total} })
	})
	if err != nil {
		return err
	}
	c.result.Files = source.Files
	c.result.Size = source.Size
	c.result.Notes = source.Notes

	if err := c.load(ctx, nodes); err != nil {
		return err
	}

	uplink := &filecopy.Uplink{Rate: c.Rate}
	return c.repeat(func([]*Host) ([]*Host, error) {
		return c.distributeOnce(ctx, source, uplink)
	})
}

// distributeOnce makes one attempt for the pending hosts, and returns the hosts on its route.
func (c *Copy) distributeOnce(ctx context.Context, source *filecopy.Source, uplink *filecopy.Uplink) ([]*Host, error) {
	var unreadable error // the first failure to read the source; guarded by c.mu during the attempt
	serve := func(ctx context.Context, h *Host, conn net.Conn) {
		err := source.Serve(ctx, conn, uplink, func(present int64) {
			c.mu.Lock()
			defer c.mu.Unlock()
			h.present = min(max(present, 0), source.Size)
			h.total = source.Size
		})
		c.locked(func() { unreadable = cmp.Or(unreadable, err) })
	}

	a := &attempt{Copy: c, order: c.order(), finished: c.record, connected: serve}
	a.order.Manifest = source.Digest()
	a.order.Route, a.hosts, a.attached = plan(c.result.Hosts, source.Fanout)
	err := a.run(ctx)
	c.result.Sent = uplink.Sent.Load()

	// The client cannot read its own files, so no host is retried.
	if unreadable != nil {
		for _, h := range c.pending() {
			c.locked(func() { h.fail(unreadable.Error(), giveUp) })
		}
	}
	return a.hosts, err
}

// record adds the result of one attempt to a host.
func (c *Copy) record(h *Host, result *fleet.InvocationEvent) {
	if h.Status != "" { // the host had already finished, and only served data to its site
		return
	}

	report, changes, unreadable := filecopy.ParseReport(run.Text(result.Stdout))
	if unreadable != nil && !c.DryRun {
		h.unreported = true
	}
	h.Changed += report.Changed
	h.Deleted += report.Deleted
	h.Changes = append(h.Changes, changes...)
	if len(report.Mounts) > 0 {
		c.result.Notes = append(c.result.Notes, h.Name+": --delete skips mount points: "+strings.Join(report.Mounts, ", "))
	}

	name := func(id fleet.NodeID) string {
		if peer := c.byID[id]; peer != nil {
			return peer.Name
		}
		return string(id)
	}
	h.Unreachable = operator.Map(report.Unreachable, name)
	for id, n := range report.From {
		if h.From == nil {
			h.From = map[string]int64{}
		}
		h.From[name(id)] += n
		h.Received += n
	}
	for _, id := range report.Corrupt {
		if peer := c.byID[id]; peer != nil && !slices.Contains(h.Corrupt, peer.Name) {
			h.Corrupt = append(h.Corrupt, peer.Name)
			peer.suspect = true
		}
	}

	switch {
	case result.StatusDetails != fleet.Success.Details():
		h.fail(h.failure(result))
	case c.DryRun && unreadable != nil:
		h.fail("the host's report is unavailable", giveUp)
	case c.DryRun && h.Changed > 0:
		h.Status, h.Reason = WouldChange, ""
	case unreadable != nil:
		h.Status, h.Reason = Copied, "the host succeeded, but its report is unavailable"
	default:
		h.present = h.total
		h.succeed()
	}
}
