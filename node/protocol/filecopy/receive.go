package filecopy

// This file is a host's side of the actions fleet:copy and fleet:copyV2.
//
// Hosts pass the data on to each other, so that the client need not upload it to each of them. A
// host fetches the manifest (the list of files) and its missing chunks from the peers before it on
// the order's Route. Meanwhile it publishes what it has as an offer, for the hosts after it. The
// client connects to the hosts that the route marks as attached, which can fall back on it.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/system/safelink"
	"fleet/node/transport"
)

const progressEvery = 500 * time.Millisecond

// receiver is one copy on one host.
type receiver struct {
	*Peer
	*Order
	command fleet.CommandID
	writer  string // distinguishes the partial files of hosts that share a file system
	offer   *offer
	report  Report
	present atomic.Int64 // bytes

	sources []fleet.NodeID           // senders that have not failed yet
	client  func() (net.Conn, error) // waits for the client's connection; nil unless attach was called
}

// Receive gets the files of a copy from peers or the client, installs them, and writes a Report.
func (p *Peer) Receive(ctx context.Context, t *Task, o *Order) error {
	site, stop, ok := o.Route.find(p.host.ID())
	if !ok {
		return errors.New("this host is not on the route of the copy")
	}

	r := &receiver{
		Peer:    p,
		Order:   o,
		command: t.Command,
		writer:  string(p.host.ID()),
		offer:   &offer{uplink: &Uplink{Rate: o.Rate}},
		report:  Report{From: map[fleet.NodeID]int64{}},
		sources: o.Route.Sources(site, stop),
	}
	if o.Route[site].Stops[stop].Attached {
		r.attach(ctx, t.Ticket)
	}
	finish := p.publish(t.Command, routedOffer{r.offer, o.Route})
	defer finish()

	err := r.run(ctx)
	if err != nil {
		r.offer.update(func() { r.offer.err = errors.New("the copy failed on that peer") })
	}
	return errors.Join(err, r.report.write(t.Stdout))
}

// attach accepts the client's connection in the background, and sends it the progress until ctx
// ends. It sets r.client.
//
// The copy can finish before the client connects. That connection would then hold a waiting slot
// that sessions need. So admit gets the host's context instead of ctx, and a late connection is
// accepted and closed.
func (r *receiver) attach(ctx context.Context, ticket []byte) {
	var conn net.Conn
	var err error
	admitted := make(chan struct{}) // closed once conn and err are set

	go func() { // ends with ctx, or when admit times out
		conn, err = r.admit(r.host.Life(), r.ClientKey, ticket)
		close(admitted)
		if err != nil {
			return
		}

		context.AfterFunc(ctx, func() { conn.Close() })
		for sleep.For(ctx, progressEvery) {
			if sendRequest(conn, &request{Present: r.present.Load()}) != nil {
				return
			}
		}
	}()

	r.client = func() (net.Conn, error) {
		select {
		case <-admitted:
			return conn, err
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// run fetches the manifest, compares the destination with it, and installs the files unless this
// is a dry run.
func (r *receiver) run(ctx context.Context) (err error) {
	want, err := lookUpPermissions(r.Owner, r.Mode)
	if err != nil {
		return err
	}

	var m *Manifest
	err = r.fromAnySource(ctx, func(conn net.Conn, _ fleet.NodeID) (err error) {
		m, err = fetchManifest(conn, r.command, r.Manifest)
		return err
	})
	if err != nil {
		return err
	}
	if r.Store && !m.isStorable() {
		return errors.New("a store accepts only files that are named by their SHA-256")
	}
	r.offer.update(func() { r.offer.m = m })

	d, err := r.openDestination(m, want)
	if err != nil {
		return err
	}
	if d == nil {
		return nil // a dry run into a missing folder, which openDestination has reported
	}

	// Data is first written to temporary "partial" files. Two copies of the same file use the same
	// partial file, so a copy must claim them. Until then they may belong to another copy. d.close
	// can delete them if it is given an error, so the early returns pass nil.
	if err := r.inspect(ctx, d); err != nil {
		d.close(nil)
		return err
	}
	if r.DryRun {
		d.close(nil)
		return nil
	}

	release, err := r.partials.claim(ctx, r.command, d)
	if err != nil {
		d.close(nil)
		return err
	}

	// The agent survives a panic in a step, so the claim is released in a defer. The result of
	// install decides whether the partial files stay for another attempt.
	finished := false // err is also nil during a panic
	defer func() {
		r.report.Changed += d.changed
		d.close(err)
		release(finished)
	}()
	err = r.install(ctx, d)
	finished = err == nil
	return err
}

// install gets the missing chunks, puts the files in place, and then deletes extra ones if the
// order asks for that. The caller must have claimed the partial files.
func (r *receiver) install(ctx context.Context, d *destination) error {
	// From here on, peers get each chunk as soon as this host has it.
	r.offer.update(func() { r.offer.content = d })
	if err := d.prepare(ctx); err != nil {
		return err
	}
	if d.missingChunkBitmap() != nil {
		err := r.fromAnySource(ctx, func(conn net.Conn, from fleet.NodeID) error {
			n, err := d.fetch(ctx, conn, r.command)
			if n > 0 {
				r.report.From[from] += n
			}
			return err
		})
		if err != nil {
			return err
		}
	}

	if err := d.commit(ctx); err != nil {
		return err
	}
	if !r.Delete {
		return nil
	}
	return d.deletion.run(ctx, d.m, d.folders.base())
}

// inspect does the read-only part of a copy, which is all of a dry run. It sets d.deletion.
func (r *receiver) inspect(ctx context.Context, d *destination) error {
	if r.Delete {
		exclude, err := parseExclusions(r.Exclude)
		if err != nil {
			return err
		}
		if d.m.hasContents() && isRoot(d.folders.base()) {
			return errors.New("refusing to delete from the root folder; check the destination")
		}
		d.deletion = &deletion{exclude: exclude, dryRun: r.DryRun, report: &r.report}
	}

	if !r.DryRun {
		return d.planReplacements(ctx, nil)
	}
	if r.Delete { // list deletions first, because the output may be truncated
		if err := d.deletion.run(ctx, d.m, d.folders.base()); err != nil {
			return err
		}
	}
	return d.planReplacements(ctx, &r.report)
}

// openDestination creates the folder that the manifest's paths are relative to. If a dry run
// finds it missing, it reports everything as new and returns nil.
func (r *receiver) openDestination(m *Manifest, want permissions) (*destination, error) {
	folder, name, err := r.splitDestination(m)
	if err != nil {
		return nil, err
	}

	base, err := openFolder(folder, func(dir *os.Root, name string, last bool) error {
		if r.DryRun {
			return fs.ErrNotExist
		}
		r.report.Changed++
		if last && m.hasContents() {
			return want.mkdir(dir, name, m.Mode)
		}
		return want.mkdir(dir, name, 0o755)
	})
	if r.DryRun && errors.Is(err, fs.ErrNotExist) {
		const rootIsFolder = true
		r.report.add(changeCreate, ".", rootIsFolder)
		for _, e := range m.entries {
			r.report.add(changeCreate, cmp.Or(name, e.Path), e.Kind == kindFolder)
		}
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	d := newDestination(m, base, want, func(n int64) {
		r.offer.update(func() { r.present.Add(n) }) // wakes the peers that wait for a chunk
	})
	d.rename = name
	d.writer = r.writer
	d.store = r.Store
	d.report = &r.report
	return d, nil
}

// splitDestination returns the folder to copy into, and the new name of a single file, if the destination
// gives one. If that name is a link, the result is the link's target.
func (r *receiver) splitDestination(m *Manifest) (folder, name string, _ error) {
	_, name = filepath.Split(r.Destination)
	info, err := os.Stat(r.Destination)
	existingFolder := err == nil && info.IsDir()
	namesFolder := existingFolder || name == "" || name == "." || name == ".."
	if !m.Single || namesFolder {
		return r.Destination, "", nil
	}

	file, err := safelink.Resolve(r.Destination)
	folder, name = filepath.Split(file)
	return folder, name, err
}

// A fetchFunc requests the manifest or chunks over a connection to one sender. It returns a
// sourceError if the sender or the connection is at fault.
type fetchFunc func(conn net.Conn, from fleet.NodeID) error

// fromAnySource calls fetch with each sender in turn, until it succeeds or returns a local error.
// A peer that fails is removed from r.sources, so that later calls skip it.
func (r *receiver) fromAnySource(ctx context.Context, fetch fetchFunc) error {
	const peerFailed = "cannot get the data from any peer; the last was %s: %w"
	last := errors.New("no peer is reachable")
	for len(r.sources) > 0 && ctx.Err() == nil {
		peer := r.sources[0]
		conn, err := r.dial(ctx, peer)
		if err != nil {
			r.report.Unreachable = append(r.report.Unreachable, peer)
			r.sources = r.filterReachable(ctx, r.sources[1:])
			last = fmt.Errorf(peerFailed, peer, err)
			continue
		}

		err = fetchAndClose(ctx, conn, peer, fetch)
		if err == nil {
			return nil
		}
		if !errors.As(err, new(sourceError)) {
			return err // a local problem, which another sender would not solve
		}

		if errors.Is(err, errMismatch) {
			r.report.Corrupt = append(r.report.Corrupt, peer)
			r.host.Log("copy").Warn("a peer's data does not match its checksum", "peer", peer, "command", r.command)
		}
		r.sources = r.sources[1:]
		last = fmt.Errorf(peerFailed, peer, err)
	}

	// The client is the sender of last resort.
	if r.client == nil {
		return sourceError{last}
	}
	conn, err := r.client()
	if err != nil {
		return sourceError{errors.New("no peer has the data, and the client did not connect")}
	}
	if err = fetch(conn, Client); errors.As(err, new(sourceError)) {
		return fmt.Errorf("cannot get the data from the client: %w", err)
	}
	return err
}

// fetchAndClose calls fetch, and then closes conn. If ctx ends first, it closes conn to interrupt fetch.
func fetchAndClose(ctx context.Context, conn net.Conn, peer fleet.NodeID, fetch fetchFunc) error {
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	err := fetch(conn, peer)
	stop()
	conn.Close()
	return err
}

func (r *receiver) dial(ctx context.Context, peer fleet.NodeID) (net.Conn, error) {
	return r.host.Dial(ctx, transport.Copy, fleet.RoleAgent, peer, fleet.RoleAgent)
}

// filterReachable returns the peers that accept a connection, in their original order. It dials
// them all at once, because a firewall that drops packets costs a timeout for each.
func (r *receiver) filterReachable(ctx context.Context, peers []fleet.NodeID) (reachable []fleet.NodeID) {
	connected := make([]bool, len(peers))
	var dials sync.WaitGroup
	for i, peer := range peers {
		dials.Go(func() {
			if conn, err := r.dial(ctx, peer); err == nil {
				connected[i] = true
				conn.Close()
			}
		})
	}
	dials.Wait()

	for i, peer := range peers {
		if connected[i] {
			reachable = append(reachable, peer)
		}
	}
	return reachable
}
