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
		c.withLock(func() { c.reading = Progress{Reading: true, Present: read, Total: total} })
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
	if c.Account != "" {
		return c.distributeInSessions(ctx, source, uplink)
	}
	return c.repeat(func([]*Host) ([]*Host, error) {
		return c.distributeOnce(ctx, source, uplink)
	})
}

// distributeOnce makes one attempt for the pending hosts, and returns the hosts on its route.
func (c *Copy) distributeOnce(ctx context.Context, source *filecopy.Source, uplink *filecopy.Uplink) ([]*Host, error) {
	var sourceErr error // the first failure to read the source; guarded by c.mu during the attempt
	serve := func(ctx context.Context, h *Host, conn net.Conn) {
		err := source.Serve(ctx, conn, uplink, func(present int64) {
			c.mu.Lock()
			defer c.mu.Unlock()
			h.present = min(max(present, 0), source.Size)
			h.total = source.Size
		})
		c.withLock(func() { sourceErr = cmp.Or(sourceErr, err) })
	}

	a := &attempt{Copy: c, order: c.order(), finished: c.record, connected: serve}
	a.order.Manifest = source.Digest()
	a.order.Route, a.hosts, a.attached = plan(c.result.Hosts, source.Fanout)
	runErr := a.run(ctx)

	// Update the result even if the attempt failed, because the caller reports what is known so far.
	c.result.Sent = uplink.Sent.Load()
	if sourceErr != nil {
		// The client cannot read its own files, so no host is retried.
		for _, h := range c.pending() {
			c.withLock(func() { h.fail(sourceErr.Error(), giveUp) })
		}
	}
	return a.hosts, runErr
}

// record adds the result of one attempt to a host. The caller holds c.mu.
func (c *Copy) record(h *Host, result *fleet.InvocationEvent) {
	if h.finished() { // it was on the route only to serve data to its site
		return
	}

	// A host prints what it did on stdout. A real copy can succeed without that report, but may
	// then have changed files that are not counted.
	report, changes, err := filecopy.ParseReport(run.Text(result.Stdout))
	noReport := err != nil
	if noReport && !c.DryRun {
		h.unreported = true
	}
	h.Changes = append(h.Changes, changes...)
	c.addReport(h, report)

	switch {
	case result.StatusDetails != fleet.Success.Details():
		reason, retry := h.failure(result)
		h.fail(reason, retry)
	case c.DryRun && noReport:
		h.fail("the host's report is unavailable", giveUp)
	case c.DryRun && h.Changed > 0:
		h.Status, h.Reason = WouldChange, ""
	case noReport:
		h.Status, h.Reason = Copied, "the host succeeded, but its report is unavailable"
	default:
		h.present = h.total
		h.succeed()
	}
}

// addReport adds a host's report to its totals. It marks the peers that sent it corrupt data as
// suspect, which moves them toward the end of the next route.
func (c *Copy) addReport(h *Host, report filecopy.Report) {
	h.Changed += report.Changed
	h.Deleted += report.Deleted
	if len(report.Mounts) > 0 {
		c.result.Notes = append(c.result.Notes, h.Name+": --delete skips mount points: "+strings.Join(report.Mounts, ", "))
	}
	for _, note := range report.Notes {
		c.result.Notes = append(c.result.Notes, h.Name+": "+note)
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
}
