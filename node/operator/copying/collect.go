package copying

// To collect files, the client sends a command to a batch of hosts, and connects to each of them
// to receive its data. So a host has two outcomes: the result of its command, and the client's own
// error from receiving. Hosts whose transfer can be resumed stay pending for another attempt.

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"

	"fleet/node/fleet"
	"fleet/node/protocol/filecopy"
)

// collect copies files from the hosts into one local folder per host.
func (c *Copy) collect(ctx context.Context, nodes []fleet.NodeView) error {
	if err := os.MkdirAll(c.Destination, 0o777); err != nil {
		return fmt.Errorf("the destination must be a folder, which gets a subfolder for each host: %w", err)
	}
	dir, err := os.OpenRoot(c.Destination)
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := c.load(ctx, nodes); err != nil {
		return err
	}

	folders := folderNames(c.result.Hosts)
	if c.Account != "" {
		return c.collectInSessions(ctx, dir, folders)
	}
	return c.repeat(func(pending []*Host) ([]*Host, error) {
		batch := pending[:min(len(pending), maxAttached)]
		return batch, c.collectBatch(ctx, batch, dir, folders)
	})
}

// collectBatch makes one attempt to collect from hosts that the client connects to all at once.
func (c *Copy) collectBatch(ctx context.Context, batch []*Host, dir *os.Root, folders map[*Host]string) error {
	// A host's result and the end of its data arrive in either order, so keep both until the end.
	results := map[*Host]*fleet.InvocationEvent{}
	localErrs := map[*Host]error{}

	a := &attempt{Copy: c, order: c.order(), hosts: batch, attached: batch}
	// The hosts share the rate. Round up, because 0 would mean no limit.
	a.order.Rate = (c.Rate + int64(len(batch)) - 1) / int64(len(batch))
	a.finished = func(h *Host, result *fleet.InvocationEvent) { results[h] = result }
	a.connected = func(ctx context.Context, h *Host, conn net.Conn) {
		err := c.receive(ctx, h, conn, dir, folders[h])
		c.withLock(func() { localErrs[h] = err })
	}
	err := a.run(ctx)

	// Even if the attempt failed, record the results that did arrive.
	c.mu.Lock()
	defer c.mu.Unlock()
	for h, result := range results {
		h.recordCollectionResult(result, localErrs[h])
	}
	return err
}

// receive stores a host's files in a folder of dir. It records what has arrived, even if it fails.
func (c *Copy) receive(ctx context.Context, h *Host, conn net.Conn, dir *os.Root, folder string) error {
	got, err := filecopy.Collect(ctx, conn, dir, folder, func(present, total int64) {
		c.withLock(func() { h.present, h.total = present, total })
	})

	c.mu.Lock()
	defer c.mu.Unlock()
	h.Changed += got.Changed
	h.Received += got.Received
	if err == nil {
		h.Path = filepath.Join(c.Destination, folder, filepath.FromSlash(got.OnlyFile))
		h.succeed()
	}

	// Leave the totals to the retry, which would otherwise count the same files again.
	if !filecopy.Retryable(err) {
		c.result.Files += got.Files
		c.result.Size += got.Size
		for _, note := range got.Notes {
			c.result.Notes = append(c.result.Notes, h.Name+": "+note)
		}
	}
	return err
}

// recordCollectionResult records why collecting from h failed, if it did. local is the client's own error.
func (h *Host) recordCollectionResult(result *fleet.InvocationEvent, local error) {
	if h.finished() { // receive has already recorded a success
		return
	}

	// The client's error is usually the more specific one. The host's reason is the fallback.
	reason, retry := h.failure(result)
	hostRefused := errors.As(local, new(filecopy.Refusal))
	cannotResume := local != nil && !filecopy.Retryable(local)
	switch {
	case errors.Is(local, context.Canceled):
		h.fail(reason, giveUp)
	case hostRefused, cannotResume:
		h.fail(local.Error(), giveUp)
	case local != nil && result.ResponseCode > 0: // the host only saw the connection close
		h.fail(local.Error(), tryAgain)
	case result.StatusDetails == fleet.Success.Details():
		h.fail("the host reported success without sending the files", giveUp)
	default:
		h.fail(reason, retry)
	}
}

// folderNames gives each host its name, or its ID if that name is unsafe or not unique. Case is
// ignored, as some file systems do.
func folderNames(hosts []*Host) map[*Host]string {
	uses := map[string]int{}
	for _, h := range hosts {
		uses[strings.ToLower(h.Name)]++
		uses[string(h.InstanceId)]++
	}

	folders := map[*Host]string{}
	for _, h := range hosts {
		unique := uses[strings.ToLower(h.Name)] == 1
		safe := filepath.IsLocal(h.Name) && !strings.ContainsAny(h.Name, `/\`) && !strings.HasSuffix(h.Name, ".")
		if unique && safe {
			folders[h] = h.Name
		} else {
			folders[h] = string(h.InstanceId)
		}
	}
	return folders
}
