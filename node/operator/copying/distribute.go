package copying

import (
	"cmp"
	"context"
	"net"
	"slices"
	"strings"

	"fleet/node/feature/transfer"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/run"
)

// distribute copies local files to the hosts.
func (c *Copy) distribute(ctx context.Context, nodes []fleet.NodeView) error {
	source, err := transfer.Scan(ctx, c.Sources, c.Rules, func(read, total int64) {
		c.locked(func() { c.reading = Progress{Reading: true, Present: read, Total: total} })
	})
	if err != nil {
		return err
	}
	c.result.Files, c.result.Size, c.result.Notes = source.Files, source.Size, source.Notes
	if err := c.load(ctx, nodes); err != nil {
		return err
	}
	uplink := &transfer.Uplink{Rate: c.Rate}
	return c.repeat(func([]*Host) ([]*Host, error) {
		var unreadable error
		a := &attempt{Copy: c, order: c.order(), finished: c.record, connected: func(ctx context.Context, h *Host, conn net.Conn) {
			err := source.Serve(ctx, conn, uplink, func(n int64) {
				c.locked(func() { h.present, h.total = min(max(n, 0), source.Size), source.Size })
			})
			c.locked(func() { unreadable = cmp.Or(unreadable, err) })
		}}
		a.order.Manifest = source.Digest()
		a.order.Route, a.hosts, a.attached = plan(c.result.Hosts, source.Fanout)
		err := a.run(ctx)
		if c.result.Sent = uplink.Sent.Load(); unreadable != nil {
			for _, h := range c.pending() {
				c.locked(func() { h.fail(unreadable.Error(), false) })
			}
		}
		return a.hosts, err
	})
}

// record adds the result of one attempt to a host.
func (c *Copy) record(h *Host, result *fleet.InvocationEvent) {
	if h.Status != "" { // the host had already finished, and only served data to its site
		return
	}
	report, changes, unreadable := transfer.ParseReport(run.Text(result.Stdout))
	h.unreported = h.unreported || unreadable != nil && !c.DryRun
	h.Deleted, h.Changes = h.Deleted+report.Deleted, append(h.Changes, changes...)
	if len(report.Mounts) > 0 {
		c.result.Notes = append(c.result.Notes, h.Name+": --delete skips mount points: "+strings.Join(report.Mounts, ", "))
	}
	name := func(id fleet.NodeID) string {
		if peer := c.byID[id]; peer != nil {
			return peer.Name
		}
		return string(id)
	}
	h.Changed, h.Unreachable = h.Changed+report.Changed, operator.Map(report.Unreachable, name)
	for id, n := range report.From {
		if h.From == nil {
			h.From = map[string]int64{}
		}
		h.From[name(id)] += n
		h.Received += n
	}
	for _, id := range report.Corrupt {
		if peer := c.byID[id]; peer != nil && !slices.Contains(h.Corrupt, peer.Name) {
			h.Corrupt, peer.suspect = append(h.Corrupt, peer.Name), true
		}
	}
	switch {
	case result.StatusDetails != fleet.Success.Details():
		h.fail(h.failure(result))
	case c.DryRun && unreadable != nil:
		h.fail("the host's report is unavailable", false)
	case c.DryRun && h.Changed > 0:
		h.Status, h.Reason = WouldChange, ""
	case unreadable != nil:
		h.Status, h.Reason = Copied, "the host succeeded, but its report is unavailable"
	default:
		h.present = h.total
		h.succeed()
	}
}
